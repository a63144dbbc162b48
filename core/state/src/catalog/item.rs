//! Single rows of the catalog, as transactions read and write them.

use std::fmt;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::Resource;
use tribune_base::cbor;
use tribune_base::id::{Index, NodeId};

use super::row::{Check, Node, Service, fold};
use super::{Deregistration, Registration};
use crate::outcome::Refusal;
use crate::reader::Reader;
use crate::table::{Snapshot, Tx};

/// A row of the catalog.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
#[allow(missing_docs)]
pub enum Row {
    #[n(1)]
    Node(#[cbor(n(0), with = "cbor::shared")] Arc<Node>),
    #[n(2)]
    Service {
        /// The name of its node.
        #[n(0)]
        node: String,
        #[cbor(n(1), with = "cbor::shared")]
        service: Arc<Service>,
    },
    #[n(3)]
    Check(#[cbor(n(0), with = "cbor::shared")] Arc<Check>),
}

/// The key of a row of the catalog. Names of nodes may be in any case.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(flat)]
#[allow(missing_docs)]
pub enum RowName {
    #[n(1)]
    Node {
        #[n(0)]
        name: String,
        /// If present, it identifies the node, and `name` is ignored.
        #[n(1)]
        id: Option<NodeId>,
    },
    #[n(2)]
    Service {
        #[n(0)]
        node: String,
        #[n(1)]
        id: String,
    },
    #[n(3)]
    Check {
        #[n(0)]
        node: String,
        #[n(1)]
        id: String,
    },
}

impl Row {
    /// The key of the row.
    pub fn name(&self) -> RowName {
        match self {
            Self::Node(it) => RowName::Node { name: it.name.clone(), id: None },
            Self::Service { node, service } => {
                RowName::Service { node: node.clone(), id: service.id.clone() }
            }
            Self::Check(it) => RowName::Check { node: it.node.clone(), id: it.id.clone() },
        }
    }

    /// When the row was last changed.
    pub fn modify(&self) -> Index {
        match self {
            Self::Node(it) => it.modify,
            Self::Service { service, .. } => service.modify,
            Self::Check(it) => it.modify,
        }
    }
}

impl fmt::Display for RowName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { name, .. } => write!(f, "node {name:?}"),
            Self::Service { node, id } => write!(f, "service {id:?} on node {node:?}"),
            Self::Check { node, id } => write!(f, "check {id:?} on node {node:?}"),
        }
    }
}

impl Reader<'_> {
    /// One row of the catalog.
    pub fn catalog_row(self, name: &RowName) -> Option<Row> {
        Some(match name {
            RowName::Node { id: Some(id), .. } => {
                Row::Node(Arc::clone(&self.entry(self.state.catalog.ids.get(id)?)?.node))
            }
            RowName::Node { name, id: None } => Row::Node(Arc::clone(&self.entry(name)?.node)),
            RowName::Service { node, id } => {
                let service = self.entry(node)?.services.get(id.as_str());
                let service = service.filter(|it| self.sees(Resource::Service, &it.name))?;
                Row::Service { node: node.clone(), service: Arc::clone(service) }
            }
            RowName::Check { node, id } => {
                let check = self.entry(node)?.checks.get(id.as_str());
                Row::Check(Arc::clone(check.filter(|it| self.sees_check(it))?))
            }
        })
    }
}

impl Snapshot {
    /// When a row of the catalog was last changed, if it exists.
    pub(crate) fn modify_index(&self, name: &RowName) -> Option<Index> {
        self.all().catalog_row(name).map(|it| it.modify())
    }
}

/// Adds or replaces a row. The node of a service or check must exist, and so must a check's service.
pub(crate) fn put(tx: &mut Tx<'_>, row: &Row) -> Result<(), Refusal> {
    let catalog = &mut tx.state.catalog;
    let mut registration = Registration { skip_node_update: true, ..Registration::default() };
    match row {
        Row::Node(node) => registration = Node::clone(node).into(),
        Row::Service { node, service } => {
            registration.node.clone_from(node);
            registration.services.push(Service::clone(service));
        }
        Row::Check(check) => {
            registration.node.clone_from(&check.node);
            registration.checks.push(Check::clone(check));
        }
    }
    if registration.skip_node_update {
        let entry = catalog.nodes.get(&fold(&registration.node));
        let entry = entry.ok_or_else(|| Refusal::new("Missing node registration"))?;
        let has_service =
            |it: &Check| it.is_of_node() || entry.services.contains_key(it.service_id.as_str());
        if !registration.checks.iter().all(has_service) {
            return Err(Refusal::new("Missing service registration"));
        }
    }
    catalog.register(&registration, &mut tx.effects)
}

/// Removes a row with the rows that belong to it, if it exists.
pub(crate) fn remove(tx: &mut Tx<'_>, row: &RowName) {
    let deregistration = match row {
        RowName::Node { name, id: None } => {
            Deregistration { node: name.clone(), ..Deregistration::default() }
        }
        RowName::Node { id: Some(id), .. } => {
            let Some(name) = tx.state.catalog.ids.get(id) else { return };
            Deregistration { node: name.to_string(), ..Deregistration::default() }
        }
        RowName::Service { node, id } if !id.is_empty() => {
            let (node, service_id) = (node.clone(), id.clone());
            Deregistration { node, service_id, ..Deregistration::default() }
        }
        RowName::Check { node, id } if !id.is_empty() => {
            let (node, check_id) = (node.clone(), id.clone());
            Deregistration { node, check_id, ..Deregistration::default() }
        }
        // A deregistration without an id would remove the node.
        RowName::Service { .. } | RowName::Check { .. } => return,
    };
    tx.state.catalog.deregister(&deregistration, &mut tx.effects);
}
