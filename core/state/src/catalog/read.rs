//! Look-ups in the catalog, and their indexes.

#![allow(single_use_lifetimes, reason = "derived code has them")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use minicbor::Encode;
use tribune_acl::Resource;
use tribune_base::id::{Index, NodeId, Uuid};

use super::row::{Check, Name, Node, Service, Status, fold};
use super::{Entry, Group, SERF_HEALTH, Table, Topic, write};
use crate::reader::Reader;

/// A service on a node.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub struct Instance<'a> {
    pub node: &'a Node,
    pub service: &'a Service,
}

/// A service on a node, with its health. Other datacenters receive it as an
/// [`OwnedInstance`](crate::OwnedInstance).
#[derive(Clone, Debug, Encode)]
#[allow(missing_docs)]
pub struct HealthInstance<'a> {
    #[n(0)]
    pub node: &'a Node,
    #[n(1)]
    pub service: &'a Service,
    /// The checks of the node, and then those of the service, by their ids.
    #[n(2)]
    pub checks: Vec<&'a Check>,
}

/// A node with its services.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct NodeServices<'a> {
    pub node: &'a Node,
    /// By their ids.
    pub services: Vec<&'a Service>,
}

/// A position in a list: the name of a node in lower case, and the id of a service or check on that node.
pub type Position = (Name, Name);

/// The catalog. Names of nodes and services may be in any case.
///
/// An instance is visible if its service and its node are.
impl<'a> Reader<'a> {
    /// All nodes, by name. Their topic is [`Topic::Nodes`].
    pub fn nodes(self) -> (Index, impl DoubleEndedIterator<Item = &'a Node>) {
        (self.state.index_of(&Topic::Nodes.into()), self.nodes_from(Name::default()))
    }

    /// The nodes from this name in lower case on.
    pub fn nodes_from(self, name: Name) -> impl DoubleEndedIterator<Item = &'a Node> {
        let nodes = self.state.catalog.nodes.range::<_, Name>(name..).map(|(_, it)| &*it.node);
        nodes.filter(move |it| self.sees(Resource::Node, &it.name))
    }

    /// Those of them with this pair in their metadata. `None`: the caller may not see all rows. It would learn from the
    /// report of a hidden node what metadata that has.
    pub fn nodes_with_meta(
        self,
        key: &str,
        value: &str,
        from: Name,
    ) -> Option<impl Iterator<Item = &'a Node>> {
        let (catalog, hashes) = (&self.state.catalog, (write::hash(key), write::hash(value)));
        let entries = catalog.node_meta.iter_from(&(hashes.0, hashes.1, from)).map(|it| it.0);
        let entries = entries.take_while(move |it| (it.0, it.1) == hashes);
        let nodes = entries.filter_map(|it| Some(&*catalog.nodes.get(&it.2)?.node));
        let has_pair = move |it: &&Node| {
            it.meta.as_ref().and_then(|it| it.get(key)).is_some_and(|it| it == value)
        };
        self.sees_all().then(|| nodes.filter(has_pair))
    }

    /// The nodes with any of these keys in their metadata, by name.
    pub fn nodes_with_meta_keys(self, keys: &[&str]) -> Vec<&'a Node> {
        let (index, mut names) = (&self.state.catalog.node_meta, BTreeSet::new());
        for hash in keys.iter().copied().map(write::hash) {
            let entries = index.iter_from(&(hash, 0, Name::default())).map(|it| it.0);
            names.extend(entries.take_while(|it| it.0 == hash).map(|it| &*it.2));
        }
        // The report of a hidden node would show what metadata that has.
        let entries = names.into_iter().filter_map(|it| self.without_report().entry(it));
        let has_key = |it: &&Node| {
            it.meta.as_ref().is_some_and(|meta| keys.iter().any(|it| meta.contains_key(*it)))
        };
        entries.map(|it| &*it.node).filter(has_key).collect()
    }

    /// The node with this name. Its topic is [`Topic::NodeServices`].
    pub fn node(self, name: &str) -> (Index, Option<&'a Node>) {
        let node = self.entry(name).map(|it| &*it.node);
        (self.state.index_of(&Topic::node_services(name).into()), node)
    }

    /// The node with the name `text`, or else with that id, or else the only node whose id starts
    /// with these two or more characters.
    pub fn resolve_node(self, text: &str) -> Option<&'a Node> {
        if let Some(entry) = self.entry(text) {
            return Some(&entry.node);
        }
        let (low, high) = id_range(text)?;
        let found = self.state.catalog.ids.range::<_, NodeId>(low..=high);
        // The report of a hidden node would confirm a guess about its id.
        let mut found = found.filter_map(|(_, name)| self.without_report().entry(name));
        let entry = found.next()?;
        found.next().is_none().then_some(&*entry.node)
    }

    /// The names of all services, each with the tags of all its instances. Their topic is
    /// [`Topic::Services`].
    pub fn services(self) -> (Index, BTreeMap<&'a str, BTreeSet<&'a str>>) {
        let mut services: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        let catalog = &self.state.catalog;
        for service in catalog.groups.values().flat_map(|it| catalog.tag_samples(it)) {
            if self.sees(Resource::Service, &service.name) {
                let tags = services.entry(&service.name).or_default();
                tags.extend(service.tags.iter().map(String::as_str));
            }
        }
        (self.state.index_of(&Topic::Services.into()), services)
    }

    /// The names of all services in lower case, in order, each with the number of its instances. Their
    /// topic is [`Topic::Services`].
    pub fn service_sizes(self) -> impl Iterator<Item = (&'a Name, usize)> {
        let sizes = self.state.catalog.groups.iter().map(move |(name, it)| match self.sees_all() {
            true => (name, it.instances.len()),
            false => (name, self.instances_from(name, Position::default()).count()),
        });
        sizes.filter(|it| it.1 != 0)
    }

    /// The instances of a service, by node and id. Their topic is [`Topic::Service`].
    pub fn service(self, name: &str) -> (Index, Vec<Instance<'a>>) {
        let instances = self.service_from(name, Position::default());
        (self.state.index_of(&Topic::service(name).into()), instances.collect())
    }

    /// The instances of a service with their health, by node and id. Their topic is
    /// [`Topic::Health`].
    pub fn health_service(self, name: &str) -> (Index, Vec<HealthInstance<'a>>) {
        let instances = self.health_from(name, Position::default()).collect();
        (self.state.index_of(&Topic::health(name).into()), instances)
    }

    /// The instances of a service with their health, from a position on.
    pub fn health_from(
        self,
        name: &str,
        from: Position,
    ) -> impl Iterator<Item = HealthInstance<'a>> {
        self.instances_from(name, from).map(|(entry, service)| entry.health(service))
    }

    /// The instances of all services with their health, by node and id. That is the order in which they are stored, so it
    /// is much faster than to read one service after the other. Their topic is [`Topic::All`].
    pub fn all_health(self) -> impl Iterator<Item = HealthInstance<'a>> {
        self.state.catalog.nodes.values().flat_map(move |entry| {
            let of_node: Vec<_> = entry.checks.of_service("").collect();
            let mut of_services: Vec<&Check> = entry.checks.values().map(|it| &**it).collect();
            of_services.retain(|it| !it.is_of_node());
            of_services.sort_by_key(|it| &it.service_id);
            let services = entry.services.values().filter(move |it| {
                self.sees(Resource::Service, &it.name)
                    && self.sees(Resource::Node, &entry.node.name)
            });
            services.map(move |service| {
                let first = of_services.partition_point(|it| it.service_id < service.id);
                let own = of_services[first..].iter().take_while(|it| it.service_id == service.id);
                let checks = of_node.iter().chain(own).copied().collect();
                HealthInstance { node: &entry.node, service, checks }
            })
        })
    }

    /// The instances of a service, from a position on.
    pub fn service_from(self, name: &str, from: Position) -> impl Iterator<Item = Instance<'a>> {
        self.instances_from(name, from)
            .map(|(entry, service)| Instance { node: &entry.node, service })
    }

    /// The proxies of a service, and its instances that need none. Their topic is [`Topic::All`].
    pub(crate) fn proxies(self, name: &str) -> Vec<HealthInstance<'a>> {
        let found = self.destined_for(name).filter_map(|(_, node, id)| {
            let entry = self.entry(node)?;
            let service = entry.services.get(id)?;
            self.sees(Resource::Service, &service.name).then(|| entry.health(service))
        });
        found.collect()
    }

    /// The names of the services that these instances belong to.
    pub(crate) fn proxy_names(self, name: &str) -> impl Iterator<Item = &'a str> {
        let nodes = &self.state.catalog.nodes;
        self.destined_for(name)
            .filter_map(|(_, node, id)| Some(&*nodes.get(node)?.services.get(id)?.name))
    }

    fn destined_for(self, name: &str) -> impl Iterator<Item = &'a (Name, Name, Name)> {
        let first = (fold(name), Name::default(), Name::default());
        let keys = self.state.catalog.destinations.iter_from(&first).map(|it| it.0);
        keys.take_while(move |it| it.0 == first.0)
    }

    /// A node with its services. Their topic is [`Topic::NodeServices`].
    pub fn node_services(self, name: &str) -> (Index, Option<NodeServices<'a>>) {
        let node = self.entry(name).map(|it| {
            let services = it.services.values().map(|it| &**it);
            let services = services.filter(|it| self.sees(Resource::Service, &it.name));
            NodeServices { node: &it.node, services: services.collect() }
        });
        (self.state.index_of(&Topic::node_services(name).into()), node)
    }

    /// The checks of a node and of its services. Their topic is [`Topic::NodeChecks`].
    pub fn node_checks(self, name: &str) -> (Index, Vec<&'a Check>) {
        let checks = self.entry(name).into_iter().flat_map(|it| it.checks.values());
        (self.state.index_of(&Topic::node_checks(name).into()), self.visible(checks))
    }

    /// The check of a node with this id.
    pub fn node_check(self, node: &str, id: &str) -> Option<&'a Check> {
        self.entry(node)?.checks.get(id).map(|it| &**it).filter(|it| self.sees_check(it))
    }

    /// The check with this id on each node that has one. Any id but [`SERF_HEALTH`] visits all nodes.
    pub fn checks_with_id(self, id: &str) -> impl Iterator<Item = &'a Check> {
        let Table { nodes, agents, .. } = &self.state.catalog;
        let indexed =
            (id == SERF_HEALTH).then(|| agents.iter().filter_map(move |it| nodes.get(it.0)));
        let all = indexed.is_none().then(|| nodes.values());
        let entries = indexed.into_iter().flatten().chain(all.into_iter().flatten());
        let checks = entries.filter_map(move |it| it.checks.get(id));
        checks.map(|it| &**it).filter(move |it| self.sees_check(it))
    }

    /// The checks of the instances of a service. Their topic is [`Topic::ServiceChecks`].
    pub fn service_checks(self, name: &str) -> (Index, Vec<&'a Check>) {
        let checks = self.service_checks_from(name, Position::default()).collect();
        (self.state.index_of(&Topic::service_checks(name).into()), checks)
    }

    /// The checks of the instances of a service, from the position of an instance on.
    pub fn service_checks_from(
        self,
        name: &str,
        from: Position,
    ) -> impl Iterator<Item = &'a Check> {
        self.instances_from(name, from)
            .flat_map(|(entry, service)| entry.checks.of_service(&service.id))
    }

    /// The checks with one status, or all checks, by node and id. Their topic is [`Topic::Status`].
    pub fn checks_in_state(self, status: Option<Status>) -> (Index, Vec<&'a Check>) {
        let checks = self.checks_from(status, Position::default()).collect();
        (self.state.index_of(&Topic::Status(status).into()), checks)
    }

    /// The checks with one status, or all checks, from a position on.
    pub fn checks_from(
        self,
        status: Option<Status>,
        from: Position,
    ) -> impl Iterator<Item = &'a Check> {
        let catalog = &self.state.catalog;
        let checks: Box<dyn Iterator<Item = &Arc<Check>>> = if let Some(status) = status {
            let keys = catalog.by_status[status as usize].range(from..);
            Box::new(keys.filter_map(|((node, id), ())| catalog.nodes.get(node)?.checks.get(id)))
        } else {
            Box::new(catalog.nodes.range::<_, Name>(Arc::clone(&from.0)..).flat_map(
                move |(name, node)| {
                    let first = if *name == from.0 { Arc::clone(&from.1) } else { Name::default() };
                    node.checks.range::<_, Name>(first..).map(|(_, it)| it)
                },
            ))
        };
        checks.map(|it| &**it).filter(move |it| self.sees_check(it))
    }

    /// The nodes with this IP address, for reverse DNS.
    pub fn node_by_address(self, address: &str) -> Vec<&'a Node> {
        let Some(ip) = write::ip(address) else { return Vec::new() };
        let addresses = &self.state.catalog.node_addresses;
        let keys = addresses.range((ip, Name::from(""))..).map(|(key, ())| key);
        let names = keys.take_while(|it| it.0 == ip).map(|it| &it.1);
        names.filter_map(|it| self.entry(it)).map(|it| &*it.node).collect()
    }

    /// The instances with this IP address of their own, for reverse DNS.
    pub fn service_by_address(self, address: &str) -> Vec<Instance<'a>> {
        let Some(ip) = write::ip(address) else { return Vec::new() };
        let from = (ip, Name::from(""), Name::from(""));
        let keys = self.state.catalog.service_addresses.range(from..).map(|(key, ())| key);
        let found = keys.take_while(|it| it.0 == ip).filter_map(|(_, node, id)| {
            let entry = self.entry(node)?;
            let service = entry.services.get(id)?;
            let visible = self.sees(Resource::Service, &service.name);
            visible.then_some(Instance { node: &entry.node, service })
        });
        found.collect()
    }

    pub(super) fn entry(self, name: &str) -> Option<&'a Entry> {
        let entry = self.state.catalog.nodes.get(&fold(name))?;
        self.sees(Resource::Node, &entry.node.name).then_some(entry)
    }

    fn instances_from(
        self,
        name: &str,
        from: Position,
    ) -> impl Iterator<Item = (&'a Entry, &'a Service)> {
        let catalog = &self.state.catalog;
        let keys = catalog.groups.get(&fold(name)).map(|it| it.instances.range(from..));
        keys.into_iter().flatten().filter_map(move |(key, _)| {
            let (entry, service) = catalog.instance(key)?;
            let visible = self.sees(Resource::Service, &service.name)
                && self.sees(Resource::Node, &entry.node.name);
            visible.then_some((entry, &**service))
        })
    }

    fn visible(self, checks: impl Iterator<Item = &'a Arc<Check>>) -> Vec<&'a Check> {
        checks.map(|it| &**it).filter(|it| self.sees_check(it)).collect()
    }
}

impl Table {
    pub(super) fn index_of(&self, topic: &Topic) -> Index {
        let newest = &self.newest;
        match topic {
            Topic::All => newest.nodes.max(newest.services).max(newest.checks),
            Topic::Nodes => newest.nodes,
            Topic::Services => newest.services,
            Topic::Service(name) => self.group_index(name, |it| it.newest),
            Topic::Health(name) => self.group_index(name, |it| it.newest_health),
            Topic::ServiceChecks(name) => self.group_index(name, |it| it.newest_check),
            Topic::NodeServices(name) => self.nodes.get(name).map_or(newest.nodes, |it| it.newest),
            Topic::NodeChecks(name) => {
                let own = self.nodes.get(name).map(|it| it.newest_check);
                own.filter(|it| *it != Index(0)).unwrap_or(newest.checks)
            }
            Topic::Status(None) => newest.checks,
            Topic::Status(Some(status)) => newest.status[*status as usize],
        }
    }

    pub(super) fn instance(&self, (node, id): &Position) -> Option<(&Entry, &Arc<Service>)> {
        let entry = self.nodes.get(node)?;
        Some((entry, entry.services.get(id)?))
    }

    /// The status of a check on the node with this name in lower case.
    fn check_status(&self, node: &Name, id: &str) -> Option<Status> {
        self.nodes.get(node)?.checks.get(id).map(|it| it.status)
    }

    /// The checks of a node itself, and those of one of its services.
    pub(crate) fn checks_about(&self, node: &str, id: &str) -> impl Iterator<Item = &Check> {
        let checks = self.nodes.get(&fold(node)).map(|it| &it.checks);
        checks.into_iter().flat_map(move |it| it.of_service("").chain(it.of_service(id)))
    }

    /// The number of instances of a service.
    pub(crate) fn service_size(&self, name: &Name) -> usize {
        self.groups.get(name).map_or(0, |it| it.instances.len())
    }

    /// Whether a service has the instance with this node and id.
    pub(crate) fn has_instance(&self, name: &Name, instance: &(Name, Name)) -> bool {
        self.groups.get(name).is_some_and(|it| it.instances.contains_key(instance))
    }

    /// Whether a check exists and is not critical.
    pub(crate) fn is_healthy(&self, node: &Name, id: &str) -> bool {
        self.check_status(node, id).is_some_and(|it| it != Status::Critical)
    }

    /// Services without instances share one index: when a service last lost all instances.
    fn group_index(&self, name: &Name, of: impl Fn(&Group) -> Index) -> Index {
        match self.groups.get(name) {
            Some(group) => of(group),
            None if self.newest.service_removal != Index(0) => self.newest.service_removal,
            None => self.newest.services,
        }
    }
}

impl Entry {
    /// A service of this node with its health.
    pub(super) fn health<'a>(&'a self, service: &'a Service) -> HealthInstance<'a> {
        let mut checks: Vec<_> = self.checks.of_service("").collect();
        checks.extend(self.checks.of_service(&service.id).filter(|it| !it.is_of_node()));
        HealthInstance { node: &self.node, service, checks }
    }
}

/// The ids that start with `text`, which has at least two characters of `8-4-4-4-12`.
fn id_range(text: &str) -> Option<(NodeId, NodeId)> {
    if text.len() < 2 || 36 < text.len() {
        return None;
    }
    let mut low = String::from("00000000-0000-0000-0000-000000000000");
    let mut high = String::from("ffffffff-ffff-ffff-ffff-ffffffffffff");
    low.replace_range(..text.len(), text);
    high.replace_range(..text.len(), text);
    let parse = |it: &str| it.parse::<Uuid>().ok().map(NodeId);
    Some((parse(&low)?, parse(&high)?))
}
