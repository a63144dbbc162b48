//! Rows of the catalog, with the fields of the API.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_base::id::{Index, NodeId};
use tribune_base::tree::Tree;

use super::definition::Definition;
use crate::format::fields::UNUSUAL_STATUS;

/// A name in the spelling that look-ups use. Names of nodes and services that differ in case only are
/// equal, as in DNS.
pub type Name = Arc<str>;

/// The spelling of `name` that look-ups use.
pub fn fold(name: &str) -> Name {
    if name.bytes().any(|it| it.is_ascii_uppercase()) {
        name.to_ascii_lowercase().into()
    } else {
        name.into()
    }
}

/// The value for a name in any case. This does not allocate for a name in lower case.
pub(crate) fn named<'a, V: Clone>(tree: &'a Tree<Name, V>, name: &str) -> Option<&'a V> {
    if name.bytes().any(|it| it.is_ascii_uppercase()) {
        tree.get(&*name.to_ascii_lowercase())
    } else {
        tree.get(name)
    }
}

/// A machine, or another host of services.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/catalog/nodes`.
pub struct Node {
    /// Absent for nodes without an agent.
    #[n(0)]
    pub id: Option<NodeId>,
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub address: String,
    #[n(3)]
    pub datacenter: String,
    #[n(4)]
    pub tagged_addresses: Option<BTreeMap<String, String>>,
    #[n(5)]
    pub meta: Option<BTreeMap<String, String>>,
    #[n(6)]
    pub create: Index,
    #[n(7)]
    pub modify: Index,
}

/// One instance of a service.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/catalog/service/:name`.
pub struct Service {
    /// Unique on its node, and compared exactly.
    #[n(0)]
    pub id: String,
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub tags: Vec<String>,
    #[n(3)]
    pub address: String,
    #[n(4)]
    pub tagged_addresses: Option<BTreeMap<String, ServiceAddress>>,
    #[n(5)]
    pub meta: Option<BTreeMap<String, String>>,
    /// Not a `u16`, because the API accepts other numbers.
    #[n(6)]
    pub port: i64,
    #[n(7)]
    pub weights: Weights,
    #[n(8)]
    pub enable_tag_override: bool,
    #[n(9)]
    pub kind: Box<str>,
    /// Ignored in a registration.
    #[n(10)]
    pub create: Index,
    /// Ignored in a registration.
    #[n(11)]
    pub modify: Index,
    /// Absent for a service outside the service mesh.
    #[n(12)]
    pub mesh: Option<Box<Mesh>>,
}

/// The part of a registration that concerns the service mesh.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Mesh {
    /// The name of the service behind a proxy. Empty for other services.
    #[n(0)]
    pub destination: String,
    /// Whether the service accepts connections of the mesh without a proxy.
    #[n(1)]
    pub native: bool,
    /// The field `Proxy` of the API, as JSON.
    #[n(2)]
    pub proxy: Option<String>,
    /// The field `Locality` of the API, as JSON. The object also holds the service's `SocketPath` and `Ports`,
    /// as in format 1.
    #[n(3)]
    pub locality: Option<String>,
}

/// Another address of a service.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API.
pub struct ServiceAddress {
    #[n(0)]
    pub address: String,
    #[n(1)]
    pub port: i64,
}

/// The share of the load that an instance should get, by its health.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API.
pub struct Weights {
    #[n(0)]
    pub passing: i64,
    #[n(1)]
    pub warning: i64,
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

/// A health check of a node or a service, with its result.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/health/node/:node`.
pub struct Check {
    /// In a registration: empty, or the node that is registered.
    #[n(0)]
    pub node: String,
    /// Unique on its node, and compared exactly.
    #[n(1)]
    pub id: String,
    #[n(2)]
    pub name: String,
    #[n(3)]
    pub status: Status,
    #[n(4)]
    pub notes: String,
    #[n(5)]
    pub output: String,
    /// Empty for a check of the node as a whole.
    #[n(6)]
    pub service_id: String,
    /// Follows from the service. Ignored in a registration.
    #[n(7)]
    pub service_name: String,
    /// Follows from the service. Ignored in a registration.
    #[n(8)]
    pub service_tags: Vec<String>,
    /// How it is checked: `ttl`, `http`, …, or empty. An [unusual status](Self::set_status_word) follows, as in
    /// format 1.
    #[n(9)]
    pub kind: String,
    /// Stored for monitors, which read it back. Agents store none.
    #[n(10)]
    pub definition: Option<Box<Definition>>,
    /// Ignored in a registration.
    #[n(11)]
    pub create: Index,
    /// Ignored in a registration.
    #[n(12)]
    pub modify: Index,
}

/// The status of a check, or the aggregate of several; ordered from best to worst.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(index_only)]
#[allow(missing_docs)] // The words are those of the API.
pub enum Status {
    #[n(0)]
    Passing,
    #[n(1)]
    Warning,
    /// The status of a check before its first result.
    #[default]
    #[n(2)]
    Critical,
    /// An operator has put the node or service into maintenance. Only an aggregate has this status.
    #[n(3)]
    Maintenance,
}

impl Node {
    /// Whether all fields but the indexes are equal.
    pub fn same(&self, other: &Self) -> bool {
        self.id == other.id
            && self.name == other.name
            && self.address == other.address
            && self.datacenter == other.datacenter
            && self.tagged_addresses == other.tagged_addresses
            && self.meta == other.meta
    }
}

impl Service {
    /// Whether all fields but the indexes are equal.
    pub fn same(&self, other: &Self) -> bool {
        self.id == other.id
            && self.name == other.name
            && self.tags == other.tags
            && self.address == other.address
            && self.tagged_addresses == other.tagged_addresses
            && self.meta == other.meta
            && self.port == other.port
            && self.weights == other.weights
            && self.enable_tag_override == other.enable_tag_override
            && self.kind == other.kind
            && self.mesh == other.mesh
    }

    /// The name of the service for which this instance accepts connections of the mesh.
    pub fn mesh_destination(&self) -> Option<&str> {
        let mesh = self.mesh.as_ref()?;
        let name = if mesh.native { &self.name } else { &mesh.destination };
        (!name.is_empty()).then_some(name)
    }
}

impl Check {
    /// Whether all fields but the indexes are equal.
    pub fn same(&self, other: &Self) -> bool {
        self.node == other.node
            && self.id == other.id
            && self.name == other.name
            && self.status == other.status
            && self.notes == other.notes
            && self.output == other.output
            && self.service_id == other.service_id
            && self.service_name == other.service_name
            && self.service_tags == other.service_tags
            && self.kind == other.kind
            && self.definition == other.definition
    }

    /// Sets the status that a client has registered. One such as `unknown` counts as critical, and keeps its word.
    pub fn set_status_word(&mut self, word: &str) {
        self.kind.truncate(self.kind_word().len());
        self.status = word.parse().unwrap_or(Status::Critical);
        if !word.is_empty() && word != self.status.as_str() {
            self.kind = format!("{}{UNUSUAL_STATUS}{word}", self.kind);
        }
    }

    /// The field `Status` of the API.
    pub fn status_word(&self) -> &str {
        let unusual = || Some(self.kind.split_once(UNUSUAL_STATUS)?.1);
        (self.status == Status::Critical).then(unusual).flatten().unwrap_or(self.status.as_str())
    }

    /// The field `Type` of the API.
    pub fn kind_word(&self) -> &str {
        self.kind.split_once(UNUSUAL_STATUS).map_or(&self.kind, |it| it.0)
    }

    /// Whether it is critical only because it has no result yet. The catalog can tell that only of the kinds whose
    /// failures always have an output.
    pub fn is_starting(&self) -> bool {
        self.status == Status::Critical
            && self.create == self.modify
            && self.output.is_empty()
            && ["grpc", "h2ping", "http", "tcp", "udp"].contains(&self.kind_word())
    }

    /// Whether the check is about the node as a whole, and so about every service on it.
    pub const fn is_of_node(&self) -> bool {
        self.service_id.is_empty()
    }
}

impl Status {
    /// The word of the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::Maintenance => "maintenance",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A word is not the status of a check.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("not a status of a check")]
pub struct StatusError;

impl FromStr for Status {
    type Err = StatusError;

    /// Reads the status of a check, which is never `maintenance`.
    fn from_str(word: &str) -> Result<Self, StatusError> {
        match word {
            "passing" => Ok(Self::Passing),
            "warning" => Ok(Self::Warning),
            "critical" => Ok(Self::Critical),
            _ => Err(StatusError),
        }
    }
}

#[test]
fn names_that_differ_in_ascii_case_only_are_equal() {
    assert_eq!(&*fold("Web-1"), "web-1");
    assert_eq!(&*fold("Ünit"), "Ünit");
}

#[test]
fn maintenance_is_no_status_of_a_check() {
    assert_eq!("maintenance".parse::<Status>(), Err(StatusError));
    assert_eq!(Status::Warning.as_str().parse(), Ok(Status::Warning));
}
