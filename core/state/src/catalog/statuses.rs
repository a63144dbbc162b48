//! The instances of a service with their statuses, which every DNS question needs. The first reader after a change
//! joins the rows, and later ones reuse the result.

use std::fmt;
use std::sync::{Arc, OnceLock};

use tribune_acl::Resource;

use super::{Group, Instance, Node, Service, Status, Table, aggregate, fold};
use crate::reader::Reader;

/// The joined rows of a group, if a reader has needed them. They are no part of the state's value.
#[derive(Clone, Default)]
pub(super) struct Statuses(OnceLock<Arc<[Row]>>);

type Row = (Arc<Node>, Arc<Service>, Status);

impl<'a> Reader<'a> {
    /// The instances of a service, by node and id, each with the worst status of its checks and those of its node.
    pub fn statuses(self, service: &str) -> impl Iterator<Item = (Instance<'a>, Status)> {
        let catalog = &self.state.catalog;
        let group = catalog.groups.get(&fold(service));
        let rows = group.map(|it| &**it.statuses.0.get_or_init(|| catalog.join(it)));
        rows.unwrap_or_default().iter().filter_map(move |(node, service, status)| {
            let is_visible = self.sees(Resource::Service, &service.name)
                && self.sees(Resource::Node, &node.name);
            is_visible.then_some((Instance { node, service }, *status))
        })
    }
}

impl Table {
    fn join(&self, group: &Group) -> Arc<[Row]> {
        let rows = group.instances.iter().filter_map(|((node, id), ())| {
            let entry = self.nodes.get(node)?;
            let service = entry.services.get(id)?;
            Some((
                Arc::clone(&entry.node),
                Arc::clone(service),
                aggregate(entry.health(service).checks),
            ))
        });
        rows.collect()
    }
}

impl PartialEq for Statuses {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Statuses {}

impl fmt::Debug for Statuses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Statuses").finish_non_exhaustive()
    }
}
