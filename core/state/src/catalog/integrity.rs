//! The invariants of the catalog. Checking them takes O(size): for tests and restored snapshots.

use std::sync::Arc;

use tribune_base::id::Index;

use super::row::{Name, fold};
use super::{Entry, SERF_HEALTH, Table, write};

impl Table {
    pub(super) fn check_invariants(&self, applied: Index) -> Result<(), &'static str> {
        let newest = &self.newest;
        let tables = [newest.nodes, newest.services, newest.checks, newest.service_removal];
        ensure(tables.iter().all(|it| *it <= applied), "a table is newer than the state")?;
        ensure(
            newest.service_removal <= newest.services,
            "a service lost its last instance after all changes of services",
        )?;
        ensure(
            newest.status.iter().all(|it| *it <= newest.checks),
            "a status is newer than all checks",
        )?;
        for (key, entry) in self.nodes.iter() {
            self.check_entry(key, entry)?;
        }
        for group in self.groups.values() {
            ensure(!group.instances.is_empty(), "a group has no instance")?;
            ensure(
                group.newest <= group.newest_health,
                "the index of a group's health is older than its rows",
            )?;
            ensure(
                group.newest_check <= group.newest_health,
                "the index of a group's health is older than its checks",
            )?;
            ensure(group.newest_health <= applied, "a group is newer than the state")?;
        }
        self.check_sizes()
    }

    fn check_entry(&self, key: &Name, entry: &Entry) -> Result<(), &'static str> {
        let node = &entry.node;
        ensure(fold(&node.name) == *key, "a node has another key than its name")?;
        ensure(node.create <= node.modify, "a node changed before it was created")?;
        ensure(node.modify <= self.newest.nodes, "a node is newer than its table")?;
        ensure(node.modify <= entry.newest, "a node's index is older than its row")?;
        let index = self.newest.nodes.max(self.newest.services);
        ensure(entry.newest <= index, "a node's index is newer than its tables")?;
        ensure(
            entry.newest_check <= self.newest.checks,
            "a node's checks are newer than all checks",
        )?;
        if let Some(id) = node.id {
            ensure(self.ids.get(&id) == Some(key), "the index of ids is wrong")?;
        }
        if let Some(ip) = write::ip(&node.address) {
            let is_indexed = self.node_addresses.contains_key(&(ip, Arc::clone(key)));
            ensure(is_indexed, "a node is not in the index of addresses")?;
        }
        self.check_services(key, entry)?;
        self.check_checks(key, entry)
    }

    fn check_services(&self, key: &Name, entry: &Entry) -> Result<(), &'static str> {
        for (id, service) in entry.services.iter() {
            ensure(service.id == **id, "a service has another key than its id")?;
            ensure(service.create <= service.modify, "a service changed before it was created")?;
            ensure(service.modify <= self.newest.services, "a service is newer than its table")?;
            ensure(service.modify <= entry.newest, "a node's index is older than a service")?;
            let group = self.groups.get(&fold(&service.name)).ok_or("a service is in no group")?;
            let instance = (Arc::clone(key), Arc::clone(id));
            ensure(group.instances.contains_key(&instance), "a service is not in its group")?;
            let rows = service.modify.max(entry.node.modify);
            ensure(rows <= group.newest, "a group's index is older than its rows")?;
            if let Some(ip) = write::ip(&service.address) {
                let address = (ip, Arc::clone(key), Arc::clone(id));
                let is_indexed = self.service_addresses.contains_key(&address);
                ensure(is_indexed, "a service is not in the index of addresses")?;
            }
        }
        Ok(())
    }

    fn check_checks(&self, key: &Name, entry: &Entry) -> Result<(), &'static str> {
        for (id, check) in entry.checks.iter() {
            ensure(check.id == **id, "a check has another key than its id")?;
            ensure(check.node == entry.node.name, "a check names another node")?;
            ensure(check.create <= check.modify, "a check changed before it was created")?;
            ensure(check.modify <= entry.newest_check, "a node's index is older than a check")?;
            let status = check.status as usize;
            ensure(check.modify <= self.newest.status[status], "a check is newer than its status")?;
            let check_key = (Arc::clone(key), Arc::clone(id));
            ensure(
                self.by_status[status].contains_key(&check_key),
                "a check is not in the index of its status",
            )?;
            if check.is_of_node() {
                continue;
            }
            let service = entry.services.get(&*check.service_id).ok_or("a check has no service")?;
            ensure(check.service_name == service.name, "a check names another service")?;
            ensure(check.service_tags == service.tags, "a check has other tags than its service")?;
            let group = self.groups.get(&fold(&service.name)).ok_or("a service is in no group")?;
            ensure(check.modify <= group.newest_check, "a group's index is older than a check")?;
        }
        Ok(())
    }

    /// The other checks found each row in its indexes. Equal sizes mean that the indexes contain
    /// nothing else.
    fn check_sizes(&self) -> Result<(), &'static str> {
        let entries = || self.nodes.values();
        let services = || entries().flat_map(|it| it.services.values());
        let ids = entries().filter(|it| it.node.id.is_some()).count();
        ensure(self.ids.len() == ids, "the index of ids contains an unknown node")?;
        let pairs = self.nodes.iter().flat_map(|(key, it)| write::meta_keys(key, &it.node));
        ensure(
            self.node_meta == pairs.map(|it| (it, ())).collect(),
            "the index of metadata is wrong",
        )?;
        let agents = self.nodes.iter().filter(|it| it.1.checks.contains_key(SERF_HEALTH));
        ensure(
            self.agents.iter().map(|it| it.0).eq(agents.map(|it| it.0)),
            "the index of agents is wrong",
        )?;
        let instances: usize = self.groups.values().map(|it| it.instances.len()).sum();
        ensure(instances == services().count(), "a group contains an unknown service")?;
        let in_mesh = services().filter_map(|it| it.mesh_destination()).count();
        ensure(self.destinations.len() == in_mesh, "the index of destinations is wrong")?;
        let checks: usize = entries().map(|it| it.checks.len()).sum();
        let by_status: usize = self.by_status.iter().map(|it| it.len()).sum();
        ensure(by_status == checks, "the index of statuses contains an unknown check")?;
        let addresses = entries().filter(|it| write::ip(&it.node.address).is_some()).count();
        ensure(
            self.node_addresses.len() == addresses,
            "the index of addresses contains an unknown node",
        )?;
        let addresses = services().filter(|it| write::ip(&it.address).is_some()).count();
        ensure(
            self.service_addresses.len() == addresses,
            "the index of addresses contains an unknown service",
        )
    }
}

fn ensure(holds: bool, otherwise: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(otherwise) }
}
