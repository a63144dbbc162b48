//! Saves the catalog in snapshots, and restores it.

use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_base::cbor;
use tribune_base::id::Index;

use super::row::{Check, Name, Node, Service, fold};
use super::{Changes, Entry, Newest, Table, Topic};

/// A record of a snapshot. Nodes come in order, each followed by its services and then its checks.
/// Services by name come last, without their instances.
#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(1)]
    Table(#[n(0)] Newest),
    #[n(2)]
    Node {
        #[cbor(n(0), with = "cbor::shared")]
        node: Arc<Node>,
        #[n(1)]
        newest: Index,
        #[n(2)]
        newest_check: Index,
    },
    #[n(3)]
    Service(#[cbor(n(0), with = "cbor::shared")] Arc<Service>),
    #[n(4)]
    Check(#[cbor(n(0), with = "cbor::shared")] Arc<Check>),
    #[n(5)]
    Group {
        #[cbor(n(0), with = "cbor::shared")]
        name: Name,
        #[n(1)]
        newest: Index,
        #[n(2)]
        newest_health: Index,
        #[n(3)]
        newest_check: Index,
    },
}

impl Table {
    pub(super) fn save_records(&self, out: &mut dyn FnMut(Record)) {
        if self.newest == Newest::default() {
            return;
        }
        out(Record::Table(self.newest));
        for Entry { node, services, checks, newest, newest_check } in
            self.nodes.values().map(|it| &**it)
        {
            let (newest, newest_check) = (*newest, *newest_check);
            out(Record::Node { node: Arc::clone(node), newest, newest_check });
            services.values().for_each(|it| out(Record::Service(Arc::clone(it))));
            checks.values().for_each(|it| out(Record::Check(Arc::clone(it))));
        }
        for (name, group) in self.groups.iter() {
            out(Record::Group {
                name: Arc::clone(name),
                newest: group.newest,
                newest_health: group.newest_health,
                newest_check: group.newest_check,
            });
        }
    }

    pub(super) fn restore_record(&mut self, record: Record) -> Result<(), &'static str> {
        match record {
            Record::Table(newest) => {
                self.newest = newest;
                self.changes = Changes::new(self.index_of(&Topic::All));
            }
            Record::Node { node, newest, newest_check } => {
                let key = fold(&node.name);
                if self.nodes.last().is_some_and(|(last, _)| key <= *last) {
                    return Err("nodes are out of order");
                }
                self.index_node(&key, None, Some(&node));
                let entry = Entry { newest, newest_check, ..Entry::new(node) };
                self.nodes.insert(key, Arc::new(entry));
            }
            Record::Service(service) => self.restore_service(service)?,
            Record::Check(check) => {
                let key = self.last_node()?;
                let id = Name::from(check.id.as_str());
                self.index_check(&key, &id, None, Some(&check));
                let entry = self.entry_mut(&key).ok_or("a check has no node")?;
                if entry.checks.insert(id, check).is_some() {
                    return Err("two checks have the same id");
                }
            }
            Record::Group { name, newest, newest_health, newest_check } => {
                let group = self.groups.get_mut(&name).map(Arc::make_mut);
                let group = group.ok_or("a group has no instance")?;
                (group.newest, group.newest_health) = (newest, newest_health);
                group.newest_check = newest_check;
            }
        }
        Ok(())
    }

    fn restore_service(&mut self, service: Arc<Service>) -> Result<(), &'static str> {
        let key = self.last_node()?;
        let (id, name) = (Name::from(service.id.as_str()), fold(&service.name));
        let weights = service.weights;
        self.index_service(&key, &id, None, Some(&service));
        let entry = self.entry_mut(&key).ok_or("a service has no node")?;
        if entry.services.insert(Arc::clone(&id), service).is_some() {
            return Err("two services have the same id");
        }
        if !self.groups.contains_key(&name) {
            self.groups.insert(Arc::clone(&name), Arc::default());
        }
        if let Some(group) = self.groups.get_mut(&name).map(Arc::make_mut) {
            group.instances.insert((key, id), weights);
        }
        Ok(())
    }

    /// The node that the next services and checks belong to.
    fn last_node(&self) -> Result<Name, &'static str> {
        self.nodes.last().map(|(key, _)| Arc::clone(key)).ok_or("a service or check has no node")
    }
}
