//! The newest changes of nodes, services and checks, for clients that request all changes after an index.

use std::collections::BTreeSet;
use std::ptr;
use std::sync::Arc;

use minicbor::Encode;
use tribune_acl::Resource;
use tribune_base::id::Index;

use super::row::{Name, Node, Service};
use super::{Entry, HealthInstance, Table};
use crate::change_log::{BeforeAfter, Change, ChangeLog};
use crate::limits::measure;
use crate::reader::Reader;
use crate::table::Snapshot;

/// The newest changes of the catalog. They use up to 16 MiB of memory.
pub type Changes = ChangeLog<NodeState, { 16 << 20 }>;

/// A node with its services and checks, before or after a change of any of these.
#[derive(Clone, Debug)]
pub struct NodeState(pub(super) Arc<Entry>);

/// The states that nodes had before the changes of a log entry, by name. Most entries change none, and an
/// empty vector costs nothing.
#[derive(Debug, Default)]
pub(crate) struct FormerNodes(Vec<(Name, Option<Arc<Entry>>)>);

impl FormerNodes {
    /// Stores the state of a node before its first change. Call this before each change.
    pub(super) fn add(&mut self, name: &Name, catalog: &Table) {
        if let Err(at) = self.0.binary_search_by(|it| it.0.cmp(name)) {
            self.0.insert(at, (Arc::clone(name), catalog.nodes.get(name).cloned()));
        }
    }
}

impl Table {
    /// Adds the changes of a log entry to the change log.
    pub(crate) fn record_changes(&mut self, at: Index, former: FormerNodes) {
        for (name, old) in former.0 {
            let new = self.nodes.get(&name).cloned();
            // An entry may create a node and remove it again.
            if old.is_some() || new.is_some() {
                let len =
                    old.as_ref().map_or(0, |it| replaced_len(it, new.as_deref())).max(STATE_LEN);
                self.changes.push(at, old.map(NodeState), new.map(NodeState), len);
            }
        }
    }
}

/// An estimate of the memory of the rows that only one of two states of a node has, in bytes.
fn replaced_len(old: &Entry, new: Option<&Entry>) -> usize {
    fn len(row: &impl Encode<()>) -> usize {
        // Each text has two parts, and takes an allocation.
        measure(row, |it| it.len() + 12)
    }
    let removed = Entry::new(Arc::clone(&old.node));
    let node = new.is_none_or(|it| !Arc::ptr_eq(&it.node, &old.node)).then(|| len(&*old.node));
    let new = new.unwrap_or(&removed);
    let services = old.services.differences(&new.services).map(|it| len(&**it));
    let checks = old.checks.differences(&new.checks).map(|it| len(&**it));
    services.chain(checks).chain(node).sum()
}

impl Snapshot {
    /// The newest changes of the catalog.
    pub const fn catalog_changes(&self) -> &Changes {
        &self.catalog.changes
    }
}

impl Change<NodeState> {
    /// The name of the node that has changed.
    pub fn node_name(&self) -> &str {
        let state = self.new.as_ref().or(self.old.as_ref());
        &state.expect("a change has a state before it or after it").0.node.name
    }
}

/// A change, as the caller of a reader may see it.
impl Change<NodeState> {
    /// The row of the node, if it has changed.
    pub fn node(&self, reader: Reader<'_>) -> Option<BeforeAfter<&Node>> {
        let rows = self.states(reader).map(|it| it.map(|it| &*it.node));
        match rows {
            [Some(old), Some(new)] if ptr::eq(old, new) => None,
            _ => Some(rows),
        }
    }

    /// The `wanted` instances of services with another row, or on a node with another row.
    pub fn services(
        &self,
        reader: Reader<'_>,
        wanted: impl Fn(&Service) -> bool,
    ) -> Vec<BeforeAfter<HealthInstance<'_>>> {
        self.instances(reader, wanted, false)
    }

    /// As [`services`](Self::services), and also those with other checks.
    pub fn health(
        &self,
        reader: Reader<'_>,
        wanted: impl Fn(&Service) -> bool,
    ) -> Vec<BeforeAfter<HealthInstance<'_>>> {
        self.instances(reader, wanted, true)
    }

    fn instances(
        &self,
        reader: Reader<'_>,
        wanted: impl Fn(&Service) -> bool,
        with_checks: bool,
    ) -> Vec<BeforeAfter<HealthInstance<'_>>> {
        let states = self.states(reader);
        let wanted = |it: &Service| wanted(it) && reader.sees(Resource::Service, &it.name);
        let instances = changed_services(states, with_checks).into_iter().map(|id| {
            states.map(|it| {
                let (entry, service) = (it?, it?.services.get(id)?);
                wanted(service).then(|| entry.health(service))
            })
        });
        instances.filter(|rows| rows.iter().any(Option::is_some)).collect()
    }

    fn states(&self, reader: Reader<'_>) -> BeforeAfter<&Entry> {
        let visible = |it: &&Entry| reader.sees(Resource::Node, &it.node.name);
        [&self.old, &self.new].map(|it| it.as_ref().map(|it| &*it.0).filter(visible))
    }
}

/// The ids of the services with another row, or on a node with another row. With `with_checks`, also those
/// with other checks. A node may have thousands of services, and most changes concern only one.
fn changed_services(states: BeforeAfter<&Entry>, with_checks: bool) -> BTreeSet<&str> {
    if let [Some(old), Some(new)] = states
        && Arc::ptr_eq(&old.node, &new.node)
    {
        let checks = with_checks.then(|| old.checks.differences(&new.checks));
        let checks: Vec<_> = checks.into_iter().flatten().collect();
        if !checks.iter().any(|it| it.is_of_node()) {
            let services = old.services.differences(&new.services).map(|it| it.id.as_str());
            return services.chain(checks.into_iter().map(|it| it.service_id.as_str())).collect();
        }
    }
    let services = states.into_iter().flatten().flat_map(|it| it.services.values());
    services.map(|it| it.id.as_str()).collect()
}

/// The least memory that the state of a node keeps from being released, in bytes: its rows, and nodes of
/// persistent trees that later states do not share.
const STATE_LEN: usize = 4 << 10;
