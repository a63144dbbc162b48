//! What frequent reads derive from all instances of a service: their statuses for DNS, and their tags for the list
//! of services. The first reader after a change of the service derives them, and later ones reuse the result.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use tribune_acl::Resource;

use super::{Entry, Group, Instance, Node, Service, Status, Table, aggregate, fold};
use crate::reader::Reader;

/// Rows that are derived from a group, if a reader has needed them. They are no part of the state's value.
#[derive(Clone)]
pub(super) struct Derived<T>(OnceLock<Arc<[T]>>);

/// An instance with its status.
pub(super) type StatusRow = (Arc<Node>, Arc<Service>, Status);

impl<'a> Reader<'a> {
    /// The instances of a service, by node and id, each with the worst status of its checks and those of its node.
    pub fn statuses(self, service: &str) -> impl Iterator<Item = (Instance<'a>, Status)> {
        let catalog = &self.state.catalog;
        let group = catalog.groups.get(&fold(service));
        let rows = group.map(|it| &**it.statuses.0.get_or_init(|| catalog.statuses(it)));
        rows.unwrap_or_default().iter().filter_map(move |(node, service, status)| {
            let is_visible = self.sees(Resource::Service, &service.name)
                && self.sees(Resource::Node, &node.name);
            is_visible.then_some((Instance { node, service }, *status))
        })
    }
}

impl Table {
    /// Enough instances of a group to have all its tags, in each spelling of its name.
    pub(super) fn tag_samples<'a>(&self, group: &'a Group) -> &'a [Arc<Service>] {
        group.tag_samples.0.get_or_init(|| {
            let (services, mut seen) = (self.instances_of(group).map(|it| it.1), BTreeSet::new());
            services.filter(|&it| seen.insert((&it.name, &it.tags))).cloned().collect()
        })
    }

    fn statuses(&self, group: &Group) -> Arc<[StatusRow]> {
        let rows = self.instances_of(group).map(|(entry, service)| {
            (Arc::clone(&entry.node), Arc::clone(service), aggregate(entry.health(service).checks))
        });
        rows.collect()
    }

    fn instances_of(&self, group: &Group) -> impl Iterator<Item = (&Entry, &Arc<Service>)> {
        group.instances.iter().filter_map(|(key, ())| self.instance(key))
    }
}

impl<T> Default for Derived<T> {
    fn default() -> Self {
        Self(OnceLock::new())
    }
}

impl<T> PartialEq for Derived<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Derived<T> {}

impl<T> fmt::Debug for Derived<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Derived").finish_non_exhaustive()
    }
}

#[cfg(test)]
proptest::proptest! {
    #[test]
    fn the_list_of_services_follows_each_change(
        entries in proptest::collection::vec(crate::script::entry(), 0..40),
    ) {
        let mut store = crate::Store::default();
        for entry in entries {
            store.next(entry);
            let mut scanned = std::collections::BTreeMap::<&str, BTreeSet<&str>>::new();
            for service in store.view().catalog.nodes.values().flat_map(|it| it.services.values()) {
                scanned.entry(&service.name).or_default().extend(service.tags.iter().map(String::as_str));
            }
            assert_eq!(store.view().all().services().1, scanned);
        }
    }
}
