//! What a template can read, and how its functions spell that.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tribune_api::delivery;
use tribune_client::kv::cleaned;

/// Something that is read as a whole.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct Source {
    pub(crate) place: Place,
    pub(crate) what: What,
}

/// Places are read independently, so that one that is down delays no other.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum Place {
    Machine,
    /// The name is empty for the agent's own.
    Datacenter(String),
}

#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum What {
    Key(String),
    Prefix(String),
    /// All instances of a service. `near` is empty, or names the node by whose distance they are sorted.
    Health {
        service: String,
        near: String,
    },
    Services,
    /// The name is empty for the agent's node.
    Node(String),
    Nodes {
        near: String,
    },
    Datacenters {
        only_reachable: bool,
    },
    /// The file must be below `sandbox`.
    File {
        path: PathBuf,
        sandbox: Option<PathBuf>,
    },
}

impl Place {
    pub(crate) const HOME: Self = Self::Datacenter(String::new());
}

impl Source {
    /// Parses `name?options@datacenter`.
    pub(crate) fn parse(text: &str, what: impl FnOnce(&str) -> What) -> Result<Self, String> {
        let (rest, datacenter) = text.split_once('@').unwrap_or((text, ""));
        let is_name = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
        if text.ends_with('@') || !datacenter.chars().all(is_name) {
            return Err(format!("{text:?} has no name of a datacenter after the @"));
        }
        let (name, options) = rest.split_once('?').unwrap_or((rest, ""));
        let is_default = |it: &&str| ["", "ns=default", "partition=default"].contains(it);
        if let Some(option) = options.split('&').find(|it| !is_default(it)) {
            return Err(format!("{option:?}: Tribune has no namespaces, partitions or peers"));
        }
        Ok(Self { place: Place::Datacenter(datacenter.to_owned()), what: what(name) })
    }

    pub(crate) fn key(text: &str) -> Result<Self, String> {
        let source = Self::parse(text, |it| What::Key(cleaned(it)))?;
        if source.what == What::Key(String::new()) {
            return Err(format!("{text:?} names no key"));
        }
        Ok(source)
    }

    pub(crate) fn prefix(text: &str) -> Result<Self, String> {
        Self::parse(text, |it| What::Prefix(cleaned(it)))
    }
}

impl What {
    /// The key or the prefix.
    pub(crate) fn path(&self) -> Option<&str> {
        if let Self::Key(path) | Self::Prefix(path) = self { Some(path) } else { None }
    }

    /// Whether the answer would contain this key.
    pub(crate) fn covers(&self, key: &str) -> bool {
        let Self::Prefix(prefix) = self else { return self.path() == Some(key) };
        delivery::covers(prefix, key)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.what {
            What::Key(key) => write!(f, "the key {key:?}"),
            What::Prefix(prefix) => write!(f, "the keys under {prefix:?}"),
            What::Health { service, .. } => write!(f, "the service {service:?}"),
            What::Services => f.write_str("the list of services"),
            What::Node(name) if name.is_empty() => f.write_str("the agent's node"),
            What::Node(name) => write!(f, "the node {name:?}"),
            What::Nodes { .. } => f.write_str("the list of nodes"),
            What::Datacenters { .. } => f.write_str("the list of datacenters"),
            What::File { path, .. } => write!(f, "the file {}", path.display()),
        }?;
        match &self.place {
            Place::Datacenter(name) if !name.is_empty() => write!(f, " in {name}"),
            Place::Datacenter(_) | Place::Machine => Ok(()),
        }
    }
}
