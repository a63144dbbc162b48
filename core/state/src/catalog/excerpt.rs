//! The catalog of an [excerpt](crate::excerpt). Its rows keep the indexes that they have at the servers, and it has
//! no indexes over them.

use std::sync::Arc;

use tribune_base::id::Index;

use super::{
    Check, Entry, Group, HealthInstance, Name, Node, OwnedInstance, Position, SERF_HEALTH, Status,
    Table, Weights, fold,
};
use crate::size;

impl Group {
    /// Adds, replaces or removes an instance, and drops what was derived from it.
    fn copy_instance(group: &mut Arc<Self>, position: &Position, weights: Option<Weights>) {
        let group = Arc::make_mut(group);
        (group.statuses, group.tag_samples) = Default::default();
        group.set_instance(position, weights);
    }
}

impl Table {
    /// The instance at a position, if it belongs to this service.
    pub(crate) fn instance_of(&self, service: &str, at: &Position) -> Option<HealthInstance<'_>> {
        let (entry, instance) = self.instance(at)?;
        instance.name.eq_ignore_ascii_case(service).then(|| entry.health(instance))
    }

    /// Adds or replaces the row of a node.
    pub(crate) fn copy_node(&mut self, node: Node) {
        let (key, node) = (fold(&node.name), Arc::new(node));
        let old = self.nodes.get(&key).map(|it| size::of_node(&it.node));
        size::replace(&mut self.size, old, Some(size::of_node(&node)));
        match self.entry_mut(&key) {
            Some(entry) => entry.node = node,
            None => _ = self.nodes.insert(key, Arc::new(Entry::new(node))),
        }
    }

    /// Adds or replaces an instance with its checks, and those of its node.
    pub(crate) fn copy_instance(&mut self, OwnedInstance { node, service, checks }: OwnedInstance) {
        let (key, id) = (fold(&node.name), Name::from(&*service.id));
        let (name, position) = (fold(&service.name), (Arc::clone(&key), Arc::clone(&id)));
        // An instance that is replaced keeps its place in the group.
        let mut group = self.groups.remove(&name).unwrap_or_default();
        self.drop_instance(&position);
        self.copy_node(node);
        self.drop_checks(&key, "");
        self.size += size::of_service(&service) + checks.iter().map(size::of_check).sum::<usize>();
        Group::copy_instance(&mut group, &position, Some(service.weights));
        self.groups.insert(name, group);
        let entry = self.entry_mut(&key).expect("the node was copied");
        entry.services.insert(id, Arc::new(service));
        // A check may have belonged to another instance.
        let replaced = checks
            .into_iter()
            .filter_map(|it| entry.checks.insert(it.id.as_str().into(), it.into()));
        let replaced: usize = replaced.map(|it| size::of_check(&it)).sum();
        self.size -= replaced;
    }

    /// Removes an instance with its checks, and its node unless that has another one.
    pub(crate) fn drop_instance(&mut self, position: &Position) {
        let (key, id) = position;
        let Some(service) = self.entry_mut(key).and_then(|it| it.services.remove(id)) else {
            return;
        };
        self.size -= size::of_service(&service);
        self.drop_checks(key, id);
        let name = fold(&service.name);
        if let Some(mut group) = self.groups.remove(&name).filter(|it| 1 < it.instances.len()) {
            Group::copy_instance(&mut group, position, None);
            self.groups.insert(name, group);
        }
        if self.nodes.get(key).is_some_and(|it| it.services.is_empty()) {
            self.drop_checks(key, "");
            self.size -= self.nodes.remove(key).map_or(0, |it| size::of_node(&it.node));
        }
    }

    /// Removes the checks of an instance. With an empty `id`, those of the node itself.
    fn drop_checks(&mut self, key: &Name, id: &str) {
        let Some(entry) = self.nodes.get_mut(key).map(Arc::make_mut) else { return };
        let checks = entry.checks.clone();
        for check in checks.of_service(id) {
            self.size -= size::of_check(check);
            entry.checks.remove(&check.id.as_str().into());
        }
    }

    /// Sets the indexes of the queries for the health, the instances and the checks of a service.
    pub(crate) fn copy_indexes(&mut self, service: &Name, [health, rows, checks]: [Index; 3]) {
        // This is the index of a service without instances.
        self.newest.service_removal = health;
        if let Some(group) = self.groups.get_mut(service).map(Arc::make_mut) {
            (group.newest_health, group.newest, group.newest_check) = (health, rows, checks);
            // Other instances may be kept now, although no row has changed.
            group.statuses.classes = Default::default();
        }
    }

    /// Makes the check for the agent of a node critical. Returns whether that is a change.
    pub(crate) fn fail_agent(&mut self, node: &str, output: &str) -> bool {
        let Some(old) = self.stored_check(node, SERF_HEALTH) else { return false };
        if old.status == Status::Critical {
            return false;
        }
        let check = Check { status: Status::Critical, output: output.to_owned(), ..old.clone() };
        if let Some(entry) = self.entry_mut(&fold(node)) {
            entry.checks.insert(SERF_HEALTH.into(), check.into());
        }
        let forget = |(name, it): (&Name, &Arc<Group>)| {
            (Arc::clone(name), Arc::new(Group { statuses: Default::default(), ..Group::clone(it) }))
        };
        self.groups = self.groups.iter().map(forget).collect();
        true
    }
}
