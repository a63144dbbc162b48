//! The catalog: nodes, their services, and the checks of both.
//!
//! The entry of a node contains its services and checks, so that they are found and removed together.
//! A group lists the instances of one service on all nodes. Entries and groups contain the indexes of their
//! newest changes, which are the indexes of the queries for them.

mod changes;
mod checks;
mod classes;
mod conditions;
mod copies;
mod definition;
mod derived;
mod excerpt;
mod fail_open;
mod health;
mod instance;
mod integrity;
mod item;
mod locality;
pub(crate) mod needs;
mod read;
mod register;
mod resolve;
mod restore;
mod row;
mod session_check;
mod write;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::Needs;
use tribune_base::id::{Index, NodeId};
use tribune_base::tree::Tree;

pub(crate) use self::changes::FormerNodes;
pub use self::changes::{Changes, NodeState};
pub use self::classes::InstanceClass;
pub(crate) use self::conditions::{FormerIndexes, compared_index};
pub(crate) use self::copies::Copies;
pub use self::copies::copied_len;
pub use self::definition::Definition;
pub use self::derived::Critical;
pub use self::fail_open::Condition;
pub use self::health::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX, aggregate};
pub use self::instance::OwnedInstance;
pub use self::item::{Row, RowName};
pub(crate) use self::item::{put, remove};
pub use self::locality::Locality;
pub use self::read::{HealthInstance, Instance, NodeServices, Position};
pub use self::register::{SERF_HEALTH, SERVERS_SERVICE};
pub(crate) use self::restore::Record;
pub(crate) use self::row::named;
pub use self::row::{
    Check, Mesh, Name, Node, Service, ServiceAddress, Status, StatusError, Weights, fold,
};
pub(crate) use self::session_check::follow_session;
use crate::format::Format;
use crate::outcome::{Outcome, Reply};
use crate::shared::Shared;
use crate::table::{self, Snapshot, Tx};
pub use needs::is_reserved_check;
pub(crate) use write::Notified;

/// A change of the catalog.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Adds or updates a node with services and checks: all of them or, if one is refused, none.
    #[n(1)]
    Register(#[n(0)] Registration),
    /// Removes a node, a service or a check.
    #[n(2)]
    Deregister(#[n(0)] Deregistration),
}

impl Command {
    /// The name of the node whose rows the command changes.
    pub fn node(&self) -> &str {
        match self {
            Self::Register(it) => &it.node,
            Self::Deregister(it) => &it.node,
        }
    }
}

/// A node with some of its services and checks.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/catalog/register`.
pub struct Registration {
    /// Without an id, the node keeps the one it has.
    #[n(0)]
    pub id: Option<NodeId>,
    #[n(1)]
    pub node: String,
    #[n(2)]
    pub address: String,
    #[n(3)]
    pub datacenter: String,
    #[n(4)]
    pub tagged_addresses: Option<BTreeMap<String, String>>,
    #[n(5)]
    pub node_meta: Option<BTreeMap<String, String>>,
    #[n(6)]
    pub services: Vec<Service>,
    #[n(7)]
    pub checks: Vec<Check>,
    /// Do not change the row of a node that exists.
    #[n(8)]
    pub skip_node_update: bool,
}

/// Removes a service with its checks, or else a check, or else a node with all its services.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Deregistration {
    /// The name of the node.
    #[n(0)]
    pub node: String,
    /// Empty: no service.
    #[n(1)]
    pub service_id: String,
    /// Empty: no check. Ignored if there is a service.
    #[n(2)]
    pub check_id: String,
    /// Whether to keep those sessions of a removed node that depend on none of its checks. The leader sets
    /// this, because a session that only has a TTL does not need the agent.
    #[n(3)]
    pub keep_sessions: bool,
}

/// A change that other tables react to.
#[derive(Clone, Debug)]
pub enum Change {
    /// A node no longer exists.
    NodeRemoved(Name),
    /// The node was deregistered together with all its sessions.
    NodeDeregistered(Name),
    /// A check has become critical, or no longer exists.
    CheckFailed {
        /// The node.
        node: Name,
        /// The id of the check.
        id: Name,
    },
    /// An instance of a service no longer exists.
    InstanceRemoved {
        /// Its node.
        node: Arc<Node>,
        /// The instance before its removal.
        service: Arc<Service>,
    },
    /// The status of a check has changed.
    Health {
        /// The check as it is now, or as it was before its removal.
        check: Arc<Check>,
        /// `None`: the check did not exist.
        old: Option<Status>,
        /// `None`: the check no longer exists.
        new: Option<Status>,
    },
}

/// A part of the catalog that blocking queries wait for. The constructors take names in any case.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Topic {
    /// All nodes, services and checks: for queries that join them.
    All,
    /// The rows of all nodes.
    Nodes,
    /// The rows of all services.
    Services,
    /// The instances of a service, and the rows of their nodes. A new proxy touches it too, but leaves its index.
    Service(Name),
    /// The instances of a service, the rows of their nodes, and the checks of both.
    Health(Name),
    /// The row of a node, and its services.
    NodeServices(Name),
    /// The checks of a node and of its services.
    NodeChecks(Name),
    /// The checks of a service's instances, without those of their nodes.
    ServiceChecks(Name),
    /// The checks with one status, or all checks.
    Status(Option<Status>),
}

#[allow(missing_docs)] // See the variants.
impl Topic {
    pub fn service(name: &str) -> Self {
        Self::Service(fold(name))
    }

    pub fn health(name: &str) -> Self {
        Self::Health(fold(name))
    }

    pub fn node_services(name: &str) -> Self {
        Self::NodeServices(fold(name))
    }

    pub fn node_checks(name: &str) -> Self {
        Self::NodeChecks(fold(name))
    }

    pub fn service_checks(name: &str) -> Self {
        Self::ServiceChecks(fold(name))
    }
}

/// The registration of a node without services and checks.
impl From<Node> for Registration {
    fn from(node: Node) -> Self {
        Self {
            id: node.id,
            node: node.name,
            address: node.address,
            datacenter: node.datacenter,
            tagged_addresses: node.tagged_addresses,
            node_meta: node.meta,
            ..Self::default()
        }
    }
}

impl From<Registration> for crate::Command {
    fn from(registration: Registration) -> Self {
        Command::Register(registration).into()
    }
}

impl From<Deregistration> for crate::Command {
    fn from(deregistration: Deregistration) -> Self {
        Command::Deregister(deregistration).into()
    }
}

/// All nodes, services and checks. Names of nodes and services are keys in lower case.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Table {
    nodes: Tree<Name, Arc<Entry>>,
    /// Services by name. Invariants: no group is empty, and each instance is in exactly one.
    groups: Tree<Name, Arc<Group>>,
    newest: Newest,

    // Indexes over the rows in `nodes`.
    ids: Tree<NodeId, Name>,
    /// The [size](crate::size) of the rows.
    size: usize,
    /// The checks with each status, by node and id.
    by_status: Shared<[Tree<(Name, Name), ()>; 4]>,
    node_addresses: Tree<(IpAddr, Name), ()>,
    /// The nodes, by the hashes of each key and its value in their metadata.
    node_meta: Tree<(u64, u64, Name), ()>,
    /// The nodes with the check [`SERF_HEALTH`].
    agents: Tree<Name, ()>,
    service_addresses: Tree<(IpAddr, Name, Name), ()>,
    /// The instances in the service mesh, by their destination, node and id.
    destinations: Tree<(Name, Name, Name), ()>,
    /// Replaced with each change of a service or a check.
    critical: Arc<derived::Derived<Critical>>,

    changes: Changes,
}

/// A node with its services and checks.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Entry {
    node: Arc<Node>,
    /// By their ids.
    services: Tree<Name, Arc<Service>>,
    /// By their ids. Invariant: the service of a check is in `services`.
    checks: checks::Checks,
    /// The newest change to the node's row or its services.
    newest: Index,
    /// The newest change to the checks. Zero: the node never had one.
    newest_check: Index,
}

/// The instances of one service.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
struct Group {
    /// By node and id.
    instances: Tree<Position, Weights>,
    /// The newest change to an instance or the row of its node.
    newest: Index,
    /// The newest change to an instance, the row of its node, or a check of either.
    newest_health: Index,
    /// The newest change to a check of an instance.
    newest_check: Index,
    /// `instances` as a list. Emptied with each change of them.
    positions: derived::List<Position>,
    /// Emptied with each change of `instances`.
    has_equal_weights: derived::Derived<bool>,
    /// Emptied with each change of `newest_health`.
    statuses: derived::Statuses,
    /// Emptied with each change of `newest`.
    tag_samples: derived::List<Arc<Service>>,
}

impl Group {
    /// Adds or replaces an instance with these weights, or removes it.
    fn set_instance(&mut self, position: &Position, weights: Option<Weights>) {
        let old = match weights {
            Some(weights) => self.instances.insert(position.clone(), weights),
            None => self.instances.remove(position),
        };
        if old != weights {
            (self.positions, self.has_equal_weights) = Default::default();
        }
    }
}

/// The newest changes in the whole catalog.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub(crate) struct Newest {
    #[n(0)]
    nodes: Index,
    #[n(1)]
    services: Index,
    #[n(2)]
    checks: Index,
    /// When a service last lost its last instance.
    #[n(3)]
    service_removal: Index,
    /// The newest change of a check from or to each status.
    #[n(4)]
    status: [Index; 4],
}

impl Table {
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn stored_check(&self, node: &str, id: &str) -> Option<&Check> {
        self.nodes.get(&fold(node))?.checks.get(id).map(|it| &**it)
    }

    pub(crate) fn stored_service(&self, node: &str, id: &str) -> Option<&Service> {
        self.nodes.get(&fold(node))?.services.get(id).map(|it| &**it)
    }
}

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(state: &Snapshot, command: &Command, needs: &mut Needs<'_>) {
        match command {
            Command::Register(it) => needs::register(state, it, needs),
            Command::Deregister(it) => needs::deregister(state, it, needs),
        }
    }

    fn format(command: &Command) -> Format {
        let Command::Register(registration) = command else { return Format::FIRST };
        registration.checks.iter().map(Check::format).max().unwrap_or_default()
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        let (catalog, effects) = (&mut tx.state.catalog, &mut tx.effects);
        match command {
            Command::Register(it) => catalog.register(it, effects)?,
            Command::Deregister(it) => catalog.deregister(it, effects),
        }
        Ok(Reply::Done)
    }

    fn index(&self, topic: &Topic) -> Option<Index> {
        Some(self.index_of(topic))
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        self.save_records(out);
    }

    fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        self.restore_record(record)
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        state.catalog.check_invariants(state.index)
    }
}

impl Snapshot {
    /// The number of nodes.
    pub fn node_count(&self) -> usize {
        self.catalog.nodes.len()
    }

    /// The number of services with different names.
    pub fn service_count(&self) -> usize {
        self.catalog.groups.len()
    }

    /// The number of instances of all services.
    pub fn instance_count(&self) -> usize {
        self.catalog.groups.values().map(|it| it.instances.len()).sum()
    }
}

#[cfg(test)]
mod tests;
