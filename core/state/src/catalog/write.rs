//! Changes of rows, which also update indexes and groups, and touch topics.
//!
//! Each function changes one row with its indexes, or nothing if the new row equals the old one.
//! [`register`](super::register) decides which registrations are valid.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use tribune_base::bug;
use tribune_base::hash::fnv1a;
use tribune_base::id::Index;

use super::row::{Check, Name, Node, Service, Status, fold};
use super::{Change, Entry, Group, SERF_HEALTH, Table, Topic};
use crate::size;
use crate::table::Effects;

/// The kind of change that affects a service.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Aspect {
    /// An instance, or its node's row.
    Rows,
    /// A check of an instance.
    Check,
    /// A check of an instance's node.
    NodeCheck,
}

/// The changes of nodes that all their services know of. An entry can change a node thousands of times.
#[derive(Debug, Default)]
pub(crate) struct Notified(BTreeSet<(Index, Name, Aspect)>);

impl Table {
    /// Adds or replaces the row of a node.
    pub(super) fn put_node(&mut self, mut node: Node, effects: &mut Effects) {
        let key = fold(&node.name);
        let old = self.nodes.get(&key).map(|it| Arc::clone(&it.node));
        if old.as_ref().is_some_and(|it| it.same(&node)) {
            return;
        }
        effects.former_nodes.add(&key, self);
        let moved = old.as_ref().is_some_and(|it| it.address != node.address);
        node.create = old.as_ref().map_or(effects.at, |it| it.create);
        node.modify = effects.at;
        let node = Arc::new(node);
        let renamed = old.as_ref().is_some_and(|it| it.name != node.name);
        self.index_node(&key, old.as_deref(), Some(&node));
        match self.entry_mut(&key) {
            Some(entry) => entry.node = Arc::clone(&node),
            None => {
                let entry = Entry::new(Arc::clone(&node));
                self.nodes.insert(Arc::clone(&key), Arc::new(entry));
            }
        }
        if !(moved && bug!(C04)) {
            self.node_changed(&key, effects);
        }
        if renamed {
            // Each check contains the name of its node, in the same spelling.
            let checks = self.nodes.get(&key).map(|it| it.checks.clone()).unwrap_or_default();
            for check in checks.values().map(|it| Check::clone(it)) {
                self.update_copies(&key, Check { node: node.name.clone(), ..check }, effects);
            }
        }
    }

    /// Removes a node with its services and checks.
    pub(super) fn remove_node(&mut self, key: &Name, effects: &mut Effects) {
        let Some(entry) = self.nodes.get(key).cloned() else { return };
        effects.former_nodes.add(key, self);
        for (id, _) in entry.services.iter() {
            self.remove_service(key, id, effects);
        }
        for (id, _) in entry.checks.iter() {
            self.remove_check(key, id, effects);
        }
        self.index_node(key, Some(&entry.node), None);
        self.nodes.remove(key);
        self.node_changed(key, effects);
        effects.change(Change::NodeRemoved(Arc::clone(key)));
    }

    /// Adds or replaces a service of an existing node. Its checks get its name and tags, except for
    /// `rewritten`, which the caller replaces next.
    pub(super) fn put_service(
        &mut self,
        key: &Name,
        mut service: Service,
        rewritten: &[Check],
        effects: &mut Effects,
    ) {
        let entry = self.nodes.get(key).expect("services belong to existing nodes");
        let id = Name::from(service.id.as_str());
        let old = entry.services.get(&id).cloned();
        if old.as_ref().is_some_and(|it| it.same(&service)) {
            return;
        }
        effects.former_nodes.add(key, self);
        service.create = old.as_ref().map_or(effects.at, |it| it.create);
        service.modify = effects.at;
        let service = Arc::new(service);
        self.index_service(key, &id, old.as_deref(), Some(&service));
        if let Some(entry) = self.entry_mut(key) {
            entry.services.insert(Arc::clone(&id), Arc::clone(&service));
        }
        self.regroup(key, &id, old.as_deref(), Some(&service), effects);
        self.service_changed(key, effects);
        if let Some(destination) = service.mesh_destination() {
            effects.touch(Topic::service(destination));
        }

        let Some(old) = old else { return };
        if old.name != service.name || old.tags != service.tags {
            let rewritten: BTreeSet<_> = rewritten.iter().map(|it| &it.id).collect();
            let is_outdated = |it: &Check| !rewritten.contains(&it.id);
            for check in self.checks_of(key, &id, is_outdated) {
                let (service_name, service_tags) = (service.name.clone(), service.tags.clone());
                self.update_copies(key, Check { service_name, service_tags, ..check }, effects);
            }
        }
    }

    /// Removes a service with its checks.
    pub(super) fn remove_service(&mut self, key: &Name, id: &Name, effects: &mut Effects) {
        let Some(old) = self.nodes.get(key).and_then(|it| it.services.get(id)).cloned() else {
            return;
        };
        effects.former_nodes.add(key, self);
        for check in self.checks_of(key, id, |_| !bug!(C02)) {
            self.remove_check(key, &check.id.into(), effects);
        }
        self.index_service(key, id, Some(&old), None);
        if let Some(entry) = self.entry_mut(key) {
            entry.services.remove(id);
            let (node, service) = (Arc::clone(&entry.node), Arc::clone(&old));
            effects.change(Change::InstanceRemoved { node, service });
        }
        self.regroup(key, id, Some(&old), None, effects);
        self.service_changed(key, effects);
    }

    /// Adds or replaces a check of an existing node, and of an existing service or none.
    pub(super) fn put_check(&mut self, key: &Name, mut check: Check, effects: &mut Effects) {
        let entry = self.nodes.get(key).expect("checks belong to existing nodes");
        let id = Name::from(check.id.as_str());
        let old = entry.checks.get(&id).cloned();
        effects.former_indexes.remove(key, &id);
        if old.as_ref().is_some_and(|it| it.same(&check)) {
            return;
        }
        effects.former_nodes.add(key, self);
        check.create = old.as_ref().map_or(effects.at, |it| it.create);
        check.modify = effects.at;
        let check = Arc::new(check);
        self.index_check(key, &id, old.as_deref(), Some(&check));
        if let Some(entry) = self.entry_mut(key) {
            entry.checks.insert(id, Arc::clone(&check));
        }
        self.check_changed(key, old.as_ref(), Some(&check), effects);
    }

    /// Removes a check.
    pub(super) fn remove_check(&mut self, key: &Name, id: &Name, effects: &mut Effects) {
        let Some(old) = self.nodes.get(key).and_then(|it| it.checks.get(id)).cloned() else {
            return;
        };
        effects.former_nodes.add(key, self);
        self.index_check(key, id, Some(&old), None);
        if let Some(entry) = self.entry_mut(key) {
            entry.checks.remove(id);
        }
        self.check_changed(key, Some(&old), None, effects);
    }

    pub(super) fn entry_mut(&mut self, key: &Name) -> Option<&mut Entry> {
        self.nodes.get_mut(key).map(Arc::make_mut)
    }

    /// Copies of some checks of the service `id`.
    fn checks_of(&self, key: &Name, id: &str, which: impl Fn(&Check) -> bool) -> Vec<Check> {
        let checks = self.nodes.get(key).into_iter().flat_map(|it| it.checks.of_service(id));
        checks.filter(|it| which(it)).cloned().collect()
    }
}

/// Updates the newest indexes and touches topics after a change.
impl Table {
    /// Wakes the queries for the health of a service, whose answers have changed without a change of a row.
    pub(crate) fn touch_health(&mut self, name: &Name, effects: &mut Effects) {
        self.newest.checks = effects.at;
        effects.touch(Topic::All);
        self.group_changed(name, Aspect::NodeCheck, effects);
    }

    /// Raises the same indexes, but wakes no query for the service, because their answers stay as they are.
    pub(crate) fn raise_health_index(&mut self, name: &Name, effects: &mut Effects) {
        self.newest.checks = effects.at;
        effects.touch(Topic::All);
        if let Some(group) = self.groups.get_mut(name) {
            Arc::make_mut(group).newest_health = effects.at;
        }
    }

    fn node_changed(&mut self, key: &Name, effects: &mut Effects) {
        self.newest.nodes = effects.at;
        effects.touch(Topic::Nodes);
        effects.touch(Topic::All);
        effects.touch(Topic::NodeServices(Arc::clone(key)));
        if let Some(entry) = self.entry_mut(key) {
            entry.newest = effects.at;
        }
        self.groups_changed(key, Aspect::Rows, effects);
    }

    /// Marks all services on a node. One that the entry adds later is marked then.
    fn groups_changed(&mut self, key: &Name, aspect: Aspect, effects: &mut Effects) {
        if !effects.notified.0.insert((effects.at, Arc::clone(key), aspect)) {
            return;
        }
        let services = self.nodes.get(key).into_iter().flat_map(|it| it.services.values());
        for name in services.map(|it| fold(&it.name)).collect::<BTreeSet<_>>() {
            self.group_changed(&name, aspect, effects);
        }
    }

    fn service_changed(&mut self, key: &Name, effects: &mut Effects) {
        self.newest.services = effects.at;
        self.critical = Arc::default();
        effects.touch(Topic::Services);
        effects.touch(Topic::All);
        effects.touch(Topic::NodeServices(Arc::clone(key)));
        if let Some(entry) = self.entry_mut(key) {
            entry.newest = effects.at;
        }
    }

    fn check_changed(
        &mut self,
        key: &Name,
        old: Option<&Arc<Check>>,
        new: Option<&Arc<Check>>,
        effects: &mut Effects,
    ) {
        if let Some(check) = old.filter(|it| it.status != Status::Critical)
            && new.is_none_or(|it| it.status == Status::Critical)
        {
            let (node, id) = (Arc::clone(key), check.id.as_str().into());
            effects.change(Change::CheckFailed { node, id });
        }
        let (old_status, new_status) = (old.map(|it| it.status), new.map(|it| it.status));
        // Adding or removing a passing check does not change any health. But with the check of an agent, a
        // member joins or leaves.
        let is_changed =
            old_status.unwrap_or(Status::Passing) != new_status.unwrap_or(Status::Passing);
        if let Some(check) = new.or(old)
            && (is_changed || check.id == SERF_HEALTH && old_status != new_status)
        {
            let check = Arc::clone(check);
            effects.change(Change::Health { check, old: old_status, new: new_status });
        }
        self.newest.checks = effects.at;
        self.critical = Arc::default();
        effects.touch(Topic::Status(None));
        effects.touch(Topic::All);
        effects.touch(Topic::NodeChecks(Arc::clone(key)));
        if let Some(entry) = self.entry_mut(key) {
            entry.newest_check = effects.at;
        }
        for check in [old, new].into_iter().flatten() {
            self.newest.status[check.status as usize] = effects.at;
            effects.touch(Topic::Status(Some(check.status)));
            if check.is_of_node() {
                self.groups_changed(key, Aspect::NodeCheck, effects);
            } else {
                self.group_changed(&fold(&check.service_name), Aspect::Check, effects);
            }
        }
    }

    fn group_changed(&mut self, name: &Name, aspect: Aspect, effects: &mut Effects) {
        let at = effects.at;
        // A group that has just lost its last instance has no index, but queries may wait for it.
        if let Some(group) = self.groups.get_mut(name).map(Arc::make_mut) {
            group.newest_health = at;
            group.statuses = Default::default();
            match aspect {
                Aspect::Rows => (group.newest, group.tag_samples) = (at, Default::default()),
                Aspect::Check => group.newest_check = at,
                Aspect::NodeCheck => {}
            }
        }
        effects.touch(Topic::Health(Arc::clone(name)));
        match aspect {
            Aspect::Rows => effects.touch(Topic::Service(Arc::clone(name))),
            Aspect::Check => effects.touch(Topic::ServiceChecks(Arc::clone(name))),
            Aspect::NodeCheck => {}
        }
    }

    /// Moves an instance from the group of its old name to that of its new one.
    fn regroup(
        &mut self,
        key: &Name,
        id: &Name,
        old: Option<&Service>,
        new: Option<&Service>,
        effects: &mut Effects,
    ) {
        let instance = (Arc::clone(key), Arc::clone(id));
        let weights = new.map(|it| it.weights);
        let old = old.map(|it| fold(&it.name));
        let new = new.map(|it| fold(&it.name));
        if let Some(name) = &old
            && new.as_ref() != Some(name)
        {
            let group = self.groups.get_mut(name).map(Arc::make_mut);
            let group = group.expect("each instance is in a group");
            group.set_instance(&instance, None);
            if group.instances.is_empty() {
                self.groups.remove(name);
                self.newest.service_removal = effects.at;
            }
            self.group_changed(name, Aspect::Rows, effects);
        }
        let Some(name) = new else { return };
        if !self.groups.contains_key(&name) {
            // The service is new. Its list of checks changes from absent to empty.
            let group = Group { newest_check: effects.at, ..Group::default() };
            self.groups.insert(Arc::clone(&name), Arc::new(group));
        }
        if let Some(group) = self.groups.get_mut(&name).map(Arc::make_mut) {
            group.set_instance(&instance, weights);
        }
        self.group_changed(&name, Aspect::Rows, effects);
    }
}

/// The indexes over the rows.
impl Table {
    pub(super) fn index_node(&mut self, key: &Name, old: Option<&Node>, new: Option<&Node>) {
        size::replace(&mut self.size, old.map(size::of_node), new.map(size::of_node));
        if let Some(old) = old {
            meta_keys(key, old).for_each(|it| _ = self.node_meta.remove(&it));
            if let Some(id) = &old.id {
                self.ids.remove(id);
            }
            if let Some(ip) = ip(&old.address) {
                self.node_addresses.remove(&(ip, Arc::clone(key)));
            }
        }
        if let Some(new) = new {
            meta_keys(key, new).for_each(|it| _ = self.node_meta.insert(it, ()));
            if let Some(id) = new.id {
                self.ids.insert(id, Arc::clone(key));
            }
            if let Some(ip) = ip(&new.address) {
                self.node_addresses.insert((ip, Arc::clone(key)), ());
            }
        }
    }

    pub(super) fn index_service(
        &mut self,
        key: &Name,
        id: &Name,
        old: Option<&Service>,
        new: Option<&Service>,
    ) {
        size::replace(&mut self.size, old.map(size::of_service), new.map(size::of_service));
        let destination =
            |it: &Service| Some((fold(it.mesh_destination()?), Arc::clone(key), Arc::clone(id)));
        if let Some(old) = old.and_then(destination) {
            self.destinations.remove(&old);
        }
        if let Some(new) = new.and_then(destination) {
            self.destinations.insert(new, ());
        }
        let entry = |ip| (ip, Arc::clone(key), Arc::clone(id));
        if let Some(ip) = old.and_then(|it| ip(&it.address)) {
            self.service_addresses.remove(&entry(ip));
        }
        if let Some(ip) = new.and_then(|it| ip(&it.address)) {
            self.service_addresses.insert(entry(ip), ());
        }
    }

    pub(super) fn index_check(
        &mut self,
        key: &Name,
        id: &Name,
        old: Option<&Check>,
        new: Option<&Check>,
    ) {
        size::replace(&mut self.size, old.map(size::of_check), new.map(size::of_check));
        let (old, new) = (old.map(|it| it.status), new.map(|it| it.status));
        if old == new {
            return;
        }
        if **id == *SERF_HEALTH {
            if old.is_none() {
                self.agents.insert(Arc::clone(key), ());
            } else if new.is_none() {
                self.agents.remove(key);
            }
        }
        let check = (Arc::clone(key), Arc::clone(id));
        if let Some(status) = old {
            self.by_status[status as usize].remove(&check);
        }
        if let Some(status) = new {
            self.by_status[status as usize].insert(check, ());
        }
    }
}

impl Entry {
    pub(super) fn new(node: Arc<Node>) -> Self {
        let (newest, newest_check) = (node.modify, Index(0));
        Self {
            node,
            services: Default::default(),
            checks: Default::default(),
            newest,
            newest_check,
        }
    }
}

/// The entries of a node in the index of metadata.
pub(super) fn meta_keys(key: &Name, node: &Node) -> impl Iterator<Item = (u64, u64, Name)> {
    node.meta.iter().flatten().map(|(name, value)| (hash(name), hash(value), Arc::clone(key)))
}

pub(super) const fn hash(text: &str) -> u64 {
    fnv1a(text.as_bytes())
}

/// Addresses are compared as numbers, because IPv6 has many spellings.
pub(super) fn ip(address: &str) -> Option<IpAddr> {
    address.parse().ok()
}
