//! What frequent reads derive from many rows: the statuses of instances for DNS, their tags for the list of services, and
//! the numbers of failures for each web page. The first reader after a change derives what it needs, and later ones reuse it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};

use tribune_acl::Resource;
use tribune_base::rng::Rng;
use tribune_base::visits::counted;

use super::classes::Members;
use super::fail_open::Condition;
use super::{
    Check, Entry, Group, HealthInstance, Instance, Node, Position, Service, Status, Table,
    aggregate, fold, named,
};
use crate::reader::Reader;

/// What is derived from rows, if a reader has needed it. It is no part of the state's value.
#[derive(Clone)]
pub(super) struct Derived<T>(OnceLock<T>);

pub(super) type List<T> = Derived<Arc<[T]>>;

/// What is derived from the health of a service's instances.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Statuses {
    /// In the order of the group's positions.
    rows: List<OnceLock<StatusRow>>,
    pub(super) best: Derived<Condition>,
    pub(super) classes: List<Members>,
}

/// An instance with its status.
type StatusRow = (Arc<Node>, Arc<Service>, Status);

/// How much of the catalog has failed. Neither maintenance nor a check without a result is a failure.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Critical {
    /// The number of services with a critical instance and no usable one.
    pub services: usize,
    /// The number of nodes of which an own check is critical.
    pub nodes: usize,
}

impl<'a> Reader<'a> {
    /// The instances of a service, by node and id, each with the worst status of its checks and those of its node.
    pub fn statuses(self, service: &str) -> impl Iterator<Item = (Instance<'a>, Status)> {
        let group = named(&self.state.catalog.groups, service);
        (0..group.map_or(0, |it| it.instances.len())).filter_map(move |n| self.status(group?, n))
    }

    /// The same in random order. Only the instances that are taken are read.
    pub fn draw_statuses(
        self,
        service: &str,
        seed: u64,
    ) -> impl Iterator<Item = (Instance<'a>, Status)> + use<'a> {
        let group = named(&self.state.catalog.groups, service);
        let order = Rng::new(seed).permutation(group.map_or(0, |it| it.instances.len()));
        order.filter_map(move |n| self.status(group?, n))
    }

    /// Adds its checks to an instance of this state.
    pub fn health_of(self, instance: Instance<'a>) -> Option<HealthInstance<'a>> {
        Some(self.entry(&instance.node.name)?.health(instance.service))
    }

    /// The instance with this number in a group, if the caller may see it.
    pub(super) fn status(self, group: &'a Group, number: usize) -> Option<(Instance<'a>, Status)> {
        let (instance @ Instance { node, service }, status) =
            self.state.catalog.status(group, number);
        let is_visible =
            self.sees(Resource::Service, &service.name) && self.sees(Resource::Node, &node.name);
        is_visible.then_some((instance, status))
    }

    /// How much of the catalog has failed.
    pub fn critical(self) -> Critical {
        if self.permissions().reads_all(&[Resource::Node, Resource::Service]) {
            *self.state.catalog.critical.get_or_init(|| self.count_critical())
        } else {
            self.count_critical()
        }
    }

    fn count_critical(self) -> Critical {
        let is_failure = |it: &Check| aggregate([it]) == Status::Critical && !it.is_starting();
        let checks = self.checks_from(Some(Status::Critical), Position::default());
        let (mut places, mut nodes) = (BTreeSet::new(), BTreeSet::new());
        for check in checks.filter(|it| is_failure(it)) {
            places.insert(&check.node);
            if check.is_of_node() {
                nodes.insert(&check.node);
            }
        }
        let entries = places.iter().filter_map(|it| self.entry(it));
        let instances =
            entries.flat_map(|entry| entry.services.values().map(|it| entry.health(it)));
        let failed = instances.filter(|it| {
            aggregate(it.checks.iter().copied()) == Status::Critical
                && it.checks.iter().any(|it| is_failure(it))
        });
        let names =
            failed.map(|it| &*it.service.name).filter(|it| self.sees(Resource::Service, it));
        let is_usable = |it: (_, Status)| matches!(it.1, Status::Passing | Status::Warning);
        let mut names: BTreeSet<_> = names.map(fold).collect();
        names.retain(|it| !self.statuses(it).any(is_usable));
        Critical { services: names.len(), nodes: nodes.len() }
    }
}

impl Table {
    /// The instance with this number in a group.
    pub(super) fn status<'a>(&self, group: &'a Group, number: usize) -> (Instance<'a>, Status) {
        let empty_rows = || (0..group.instances.len()).map(|_| OnceLock::new()).collect();
        let rows = group.statuses.rows.get_or_init(empty_rows);
        let (node, service, status) = counted(&rows[number]).get_or_init(|| {
            let all_positions = || group.instances.iter().map(|it| it.0.clone()).collect();
            let instance = self.instance(&group.positions.get_or_init(all_positions)[number]);
            let (entry, service) = instance.expect("a group has only existing instances");
            (Arc::clone(&entry.node), Arc::clone(service), aggregate(entry.health(service).checks))
        });
        (Instance { node, service }, *status)
    }

    /// Enough instances of a group to have all its tags, in each spelling of its name.
    pub(super) fn tag_samples<'a>(&self, group: &'a Group) -> &'a [Arc<Service>] {
        group.tag_samples.get_or_init(|| {
            let (services, mut seen) = (self.instances_of(group).map(|it| it.1), BTreeSet::new());
            services.filter(|&it| seen.insert((&it.name, &it.tags))).cloned().collect()
        })
    }

    fn instances_of(&self, group: &Group) -> impl Iterator<Item = (&Entry, &Arc<Service>)> {
        group.instances.iter().filter_map(|(key, _)| self.instance(key))
    }
}

impl<T> Derived<T> {
    pub(super) fn get_or_init(&self, derive: impl FnOnce() -> T) -> &T {
        self.0.get_or_init(derive)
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
    fn what_is_derived_follows_each_change(
        entries in proptest::collection::vec(crate::script::entry(), 0..40),
    ) {
        let mut store = crate::Store::default();
        for entry in entries {
            store.next(entry);
            let mut scanned = std::collections::BTreeMap::<&str, BTreeSet<&str>>::new();
            for service in store.view().catalog.nodes.values().flat_map(|it| it.services.values()) {
                scanned.entry(&service.name).or_default().extend(service.tags.iter().map(String::as_str));
            }
            let rows = store.view().all();
            assert_eq!(rows.services().1, scanned);
            assert_eq!(rows.critical(), rows.count_critical());
            for name in scanned.keys() {
                let instances = rows.health_service(name).1.into_iter();
                let want = instances.map(|it| (it.node, it.service, aggregate(it.checks)));
                assert!(rows.statuses(name).map(|(it, status)| (it.node, it.service, status)).eq(want));
                let weights = rows.statuses(name).map(|it| it.0.service.weights);
                let weights: BTreeSet<_> = weights.flat_map(|it| [it.passing, it.warning]).collect();
                assert_eq!(rows.has_equal_weights(name), weights.len() == 1);
                let in_classes: usize = rows.classes(name).iter().map(|it| it.size()).sum();
                assert_eq!(in_classes, rows.statuses(name).count());
            }
        }
    }
}
