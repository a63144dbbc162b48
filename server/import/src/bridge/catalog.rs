//! The rows of a catalog, and the marks that tell copies from originals.
//!
//! The notes of a copied check begin with `[tribune-copy]`, and `serfHealth` is named `serfHealth-copy`. Copies lack
//! `Connect.Native`, and have only the first 64 KiB of a check's output and notes. Consul 1.8 also drops the tagged
//! addresses of a copied service. A service with 64 pairs of metadata has no room for the mark, and `-status` names its
//! node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use serde::{Deserialize, Deserializer, Serialize};
use tribune_api::v1::diagnosis::{COPY_MARK, COPY_NOTE};
use tribune_local::definition::META_COUNT_MAX;
use tribune_state::catalog::{SERF_HEALTH, SERVERS_SERVICE};

use crate::object::AGENT_HEALTH;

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
    pub(super) servers: Servers,
}

/// The addresses of a cluster's servers, and the beginnings of their ids. Consul has no id of a cluster, so a cluster
/// counts as the same while one of these remains.
pub(super) type Servers = BTreeSet<String>;

/// A row of a node, by its id.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) enum Row {
    Node,
    Service(String),
    Check(String),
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
    pub(super) enable_tag_override: bool,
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
    /// Consul updates it only when the check is written.
    #[serde(skip_serializing)]
    pub(super) service_name: String,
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

impl Catalog {
    /// Whether both are of one cluster. A token may hide the ids of servers.
    pub(super) fn is_same_cluster(&self, other: &Self) -> bool {
        self.servers.is_subset(&other.servers) || other.servers.is_subset(&self.servers)
    }

    /// The copies from other clusters than `source`.
    pub(super) fn foreign(&self, source: &Self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|it| it.is_foreign(&source.servers))
    }
}

impl Node {
    /// Adds a failing check beside the real one with its id.
    pub(super) fn add_failure(&mut self, check: &Check) {
        let failure = check.failure();
        self.checks.insert(failure.id.clone(), failure);
    }

    /// Whether it is a copy from another cluster. A copy that names no source is adopted.
    pub(super) fn is_foreign(&self, source: &Servers) -> bool {
        self.is_copy() && self.head.source().is_some_and(|it| it.is_disjoint(source))
    }

    /// The rows without a mark, with their ids in lower case.
    pub(super) fn real_rows(&self) -> BTreeSet<Row> {
        let services = self.mirrored().map(Service::row);
        let checks = self.checks.values().filter(|it| !it.is_copy()).map(Check::row);
        services.chain(checks).chain((!self.is_copy()).then_some(Row::Node)).collect()
    }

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
    /// Whether the real rows of both sides agree.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|it| (&it.address, &it.tagged_addresses, &it.meta));
        own == others
    }

    fn source(&self) -> Option<Servers> {
        self.meta.get(SOURCE_MARK).map(|it| it.split(' ').map(str::to_owned).collect())
    }

    pub(super) fn copy(&self, name: &str, source: &Servers, old: &Self) -> Self {
        let (mut meta, modify_index) = (self.meta.clone(), old.modify_index);
        // Agents describe themselves with these keys.
        meta.retain(|key, _| !key.starts_with("consul-"));
        meta.insert(COPY_MARK.to_owned(), self.name.clone());
        if meta.len() < META_COUNT_MAX {
            // The token of a second bridge may see more servers.
            let known = old.source().filter(|it| it.is_superset(source));
            let servers = Vec::from_iter(known.unwrap_or_else(|| source.clone()));
            meta.insert(SOURCE_MARK.to_owned(), servers.join(" "));
        }
        Self { id: String::new(), name: name.to_owned(), meta, modify_index, ..self.clone() }
    }
}

impl Service {
    pub(super) fn row(&self) -> Row {
        Row::Service(self.id.to_lowercase())
    }

    /// Whether the real rows of both sides agree.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|it| (&it.weights, &it.tagged_addresses));
        own == others && self.resolves_like(other)
    }

    /// Whether clients find both in the same way.
    pub(super) fn resolves_like(&self, other: &Self) -> bool {
        let pairs = [self, other].map(|it| it.meta.iter().filter(|it| it.0 != COPY_MARK));
        let [own, others] = pairs;
        (&self.name, &self.tags, &self.address, self.port)
            == (&other.name, &other.tags, &other.address, other.port)
            && own.eq(others)
    }

    pub(super) fn is_copy(&self) -> bool {
        self.meta.contains_key(COPY_MARK)
    }

    /// The mark of its copy. Copies are also compared by this checksum, because a side may drop a field: the
    /// transactions of Consul 1.8 drop the tagged addresses.
    fn mark(&self) -> String {
        let Self { name, tags, address, port, tagged_addresses, meta, weights, .. } = self;
        let content = (name, tags, address, port, tagged_addresses, meta, weights);
        format!("{:016x}", BuildHasherDefault::<DefaultHasher>::new().hash_one(content))
    }

    /// The row that has to replace `old`, unless that is up to date or no copy.
    pub(super) fn copy(&self, old: Option<&Self>) -> Option<Self> {
        let mark = self.mark();
        let is_current = |it: &Self| {
            it.meta.get(COPY_MARK) == Some(&mark)
                && it.resolves_like(self)
                && it.enable_tag_override == self.enable_tag_override
        };
        old.is_none_or(|it| it.is_copy() && !is_current(it)).then(|| {
            let mut new =
                Self { modify_index: old.map_or(0, |it| it.modify_index), ..self.clone() };
            new.meta.insert(COPY_MARK.to_owned(), mark);
            new
        })
    }
}

impl Check {
    pub(super) fn row(&self) -> Row {
        Row::Check(self.id.to_lowercase())
    }

    pub(super) fn is_copy(&self) -> bool {
        self.notes.starts_with(COPY_NOTE)
    }

    /// The id of its copy. Leaders remove a node with `serfHealth` that their pool does not have.
    pub(super) fn copy_id(&self) -> &str {
        if self.id == SERF_HEALTH { AGENT_HEALTH } else { &self.id }
    }

    /// The same check under an id that no real check has.
    pub(super) fn failure(&self) -> Self {
        Self { id: format!("{}{FAILURE_SUFFIX}", self.id), ..self.clone() }
    }

    /// The id of its original.
    pub(super) fn original_id(&self) -> &str {
        if self.id == AGENT_HEALTH { SERF_HEALTH } else { self.id.trim_end_matches(FAILURE_SUFFIX) }
    }

    /// Its copy in the place of `old`, unless that is no copy.
    pub(super) fn copy(&self, old: Option<&Self>) -> Option<Self> {
        old.is_none_or(Self::is_copy).then(|| Self {
            id: self.copy_id().to_owned(),
            notes: format!("{COPY_NOTE}{}", shorten(&self.notes)),
            service_name: old.map(|it| it.service_name.clone()).unwrap_or_default(),
            output: shorten(&self.output).to_owned(),
            modify_index: old.map_or(0, |it| it.modify_index),
            ..self.clone()
        })
    }
}

fn shorten(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_LEN_MAX)]
}

/// Reads `null` as an empty collection.
pub(super) fn or_empty<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// The key in the metadata of a copied node that has the [`Servers`] of its original.
pub(super) const SOURCE_MARK: &str = "tribune-source";
/// Ends the id of a check that shows a failure beside real rows.
pub(super) const FAILURE_SUFFIX: &str = ":tribune-copy";
/// For the output and the notes of a copied check. A transaction has at most 512 KiB.
const TEXT_LEN_MAX: usize = 64 << 10;
