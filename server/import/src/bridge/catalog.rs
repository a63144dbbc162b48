//! The rows of a catalog, and the marks that tell copies from originals.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use serde::{Deserialize, Deserializer, Serialize};
use tribune_api::v1::diagnosis::COPY_MARK;
use tribune_state::catalog::{SERF_HEALTH, SERVERS_SERVICE};

use crate::object::{AGENT_HEALTH, COPY_NOTE};

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Side {
    Consul,
    Tribune,
}

/// What a side shows. All names of nodes are in lower case.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Catalog {
    pub(super) nodes: BTreeMap<String, Node>,
    /// The members of Consul's gossip pool, including those that have left.
    pub(super) pool: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Node {
    pub(super) head: Head,
    pub(super) services: BTreeMap<String, Service>,
    pub(super) checks: BTreeMap<String, Check>,
}

/// The row of a node itself.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Head {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(rename = "Node")]
    pub(super) name: String,
    pub(super) address: String,
    #[serde(deserialize_with = "or_empty")]
    pub(super) tagged_addresses: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_empty")]
    pub(super) meta: BTreeMap<String, String>,
    pub(super) modify_index: u64,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Service {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(rename = "Service")]
    pub(super) name: String,
    #[serde(skip_serializing)]
    pub(super) kind: String,
    #[serde(deserialize_with = "or_empty")]
    pub(super) tags: Vec<String>,
    pub(super) address: String,
    pub(super) port: i64,
    #[serde(deserialize_with = "or_empty")]
    pub(super) tagged_addresses: BTreeMap<String, Address>,
    #[serde(deserialize_with = "or_empty")]
    pub(super) meta: BTreeMap<String, String>,
    pub(super) weights: Option<BTreeMap<String, i64>>,
    pub(super) modify_index: u64,
}

#[derive(Clone, Debug, Default, Deserialize, Hash, PartialEq, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Address {
    address: String,
    port: i64,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Check {
    #[serde(rename = "CheckID")]
    pub(super) id: String,
    pub(super) name: String,
    pub(super) status: String,
    pub(super) notes: String,
    pub(super) output: String,
    /// Empty: it is a check of the node.
    #[serde(rename = "ServiceID")]
    pub(super) service: String,
    pub(super) modify_index: u64,
}

impl Side {
    pub(super) const BOTH: [Self; 2] = [Self::Consul, Self::Tribune];

    pub(super) const fn other(self) -> Self {
        match self {
            Self::Consul => Self::Tribune,
            Self::Tribune => Self::Consul,
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl Node {
    /// The name of its original, if it is a copy. An agent that takes the name of a copy gives the node its id
    /// first, and removes the mark later.
    pub(super) fn origin(&self) -> Option<&str> {
        let mark = self.head.meta.get(COPY_MARK);
        mark.filter(|_| self.head.id.is_empty() && !self.has_agent()).map(String::as_str)
    }

    pub(super) fn is_copy(&self) -> bool {
        self.origin().is_some()
    }

    pub(super) fn has_agent(&self) -> bool {
        self.checks.contains_key(SERF_HEALTH)
    }

    /// Whether it is an original without an agent.
    pub(super) fn is_external(&self) -> bool {
        !self.has_agent() && !self.is_copy()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.checks.get(SERF_HEALTH).is_some_and(|it| it.status == "critical")
    }

    /// The services that get a copy. Proxies and gateways are useless outside of their own mesh.
    pub(super) fn mirrored(&self) -> impl Iterator<Item = &Service> {
        let all = self.services.values();
        all.filter(|it| !it.is_copy() && it.name != SERVERS_SERVICE && it.kind.is_empty())
    }
}

impl Head {
    pub(super) fn copy(&self, name: &str, modify_index: u64) -> Self {
        let mut meta = self.meta.clone();
        // Agents describe themselves with these keys.
        meta.retain(|key, _| !key.starts_with("consul-"));
        meta.insert(COPY_MARK.to_owned(), self.name.clone());
        Self { id: String::new(), name: name.to_owned(), meta, modify_index, ..self.clone() }
    }
}

impl Service {
    pub(super) fn is_copy(&self) -> bool {
        self.meta.contains_key(COPY_MARK)
    }

    /// The mark of its copy. Copies are compared by this checksum, because a side may drop a field: the
    /// transactions of Consul 1.8 drop the tagged addresses.
    fn mark(&self) -> String {
        let Self { name, tags, address, port, tagged_addresses, meta, weights, .. } = self;
        let content = (name, tags, address, port, tagged_addresses, meta, weights);
        format!("{:016x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(content))
    }

    /// The row that has to replace `old`, unless that is up to date or no copy.
    pub(super) fn copy(&self, old: Option<&Self>) -> Option<Self> {
        let mark = self.mark();
        old.is_none_or(|it| it.meta.get(COPY_MARK).is_some_and(|it| *it != mark)).then(|| {
            let mut new =
                Self { modify_index: old.map_or(0, |it| it.modify_index), ..self.clone() };
            new.meta.insert(COPY_MARK.to_owned(), mark);
            new
        })
    }
}

impl Check {
    pub(super) fn is_copy(&self) -> bool {
        self.notes.starts_with(COPY_NOTE)
    }

    /// The id of its copy. Leaders remove a node with `serfHealth` that their pool does not have.
    pub(super) fn copy_id(&self) -> &str {
        if self.id == SERF_HEALTH { AGENT_HEALTH } else { &self.id }
    }

    /// The id of its original.
    pub(super) fn original_id(&self) -> &str {
        if self.id == AGENT_HEALTH { SERF_HEALTH } else { &self.id }
    }

    /// The row that has to replace `old`, unless that is up to date or no copy.
    pub(super) fn copy(&self, old: Option<&Self>) -> Option<Self> {
        let differs = |it: &Self| {
            it.notes.strip_prefix(COPY_NOTE).is_some_and(|notes| {
                [&it.name, &it.status, &it.output, &it.service, notes]
                    != [&self.name, &self.status, &self.output, &self.service, &*self.notes]
            })
        };
        old.is_none_or(differs).then(|| Self {
            id: self.copy_id().to_owned(),
            notes: format!("{COPY_NOTE}{}", self.notes),
            modify_index: old.map_or(0, |it| it.modify_index),
            ..self.clone()
        })
    }
}

/// Reads `null` as an empty collection.
pub(super) fn or_empty<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}
