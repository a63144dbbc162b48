//! The services and checks of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use tribune_state::{Check, Locality, Node, Service, ServiceAddress, Weights};

use crate::check::{CheckSource, LocalCheck};
use crate::config::Config;
use crate::definition::{AddressDefinition, ServiceDefinition};
use crate::memory::{self, Memory};
use crate::sync::Key;

/// The registered services and checks. Add and remove checks only by the methods, which update the indexes.
#[derive(Debug, Default)]
pub(crate) struct Tables {
    pub(crate) node: Node,
    pub(crate) services: BTreeMap<String, LocalService>,
    /// Rows may be changed in place, except for the ids of the check and of its service.
    pub(crate) checks: BTreeMap<String, LocalCheck>,
    /// Invariant: the ids of `checks` by the id of their service. Checks of the node are under the empty
    /// id.
    by_service: BTreeMap<String, BTreeSet<String>>,
    /// Invariant: the targets and ids of the alias checks in `checks`.
    aliases: BTreeSet<(String, String)>,
    /// Invariant: has the memory of each service and check.
    pub(crate) memory: Memory,
}

/// A registered service.
#[derive(Debug)]
pub(crate) struct LocalService {
    pub(crate) definition: ServiceDefinition,
    pub(crate) origin: Origin,
    /// The row for the API and the catalog.
    pub(crate) row: Service,
    /// Whether the registration is from before the start of the agent, and so older than the tags in the catalog.
    pub(crate) is_restored: bool,
}

/// The source of a registration.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Origin {
    /// A request. The registration survives a restart if [`Config::persist`] is set.
    Api,
    /// A configuration file, which the agent reads again after a restart.
    Config,
    /// The labels and variables of a container.
    Container,
}

impl Tables {
    /// The tables of a node without services and checks.
    pub(crate) fn new(config: &Config) -> Self {
        let node = Node {
            id: Some(config.node_id),
            name: config.node.clone(),
            address: config.address.clone(),
            datacenter: config.datacenter.clone(),
            tagged_addresses: Some(config.tagged_addresses.clone()),
            meta: Some(config.meta.clone()),
            ..Node::default()
        };
        Self { node, ..Self::default() }
    }

    /// Adds a check, with the name and the tags of its service. Returns the one that had this id.
    pub(crate) fn insert_check(&mut self, mut check: LocalCheck) -> Option<LocalCheck> {
        if let Some(LocalService { row, .. }) = self.services.get(&check.row.service_id) {
            check.row.service_name.clone_from(&row.name);
            check.row.service_tags.clone_from(&row.tags);
        }
        let id = check.row.id.clone();
        let old = self.remove_check(&id);
        self.aliases.extend(alias_key(&check));
        self.by_service.entry(check.row.service_id.clone()).or_default().insert(id.clone());
        self.memory.set(Key::Check(id.clone()), memory::of_local_check(&check));
        self.checks.insert(id, check);
        old
    }

    /// Removes a check and returns it.
    pub(crate) fn remove_check(&mut self, id: &str) -> Option<LocalCheck> {
        let check = self.checks.remove(id)?;
        alias_key(&check).map(|it| self.aliases.remove(&it));
        self.memory.set(Key::Check(id.to_owned()), 0);
        if let Some(ids) = self.by_service.get_mut(&check.row.service_id) {
            ids.remove(id);
            if ids.is_empty() {
                self.by_service.remove(&check.row.service_id);
            }
        }
        Some(check)
    }

    /// The ids of the checks of a service, or of the node if `service` is empty.
    pub(crate) fn check_ids(&self, service: &str) -> impl Iterator<Item = &String> {
        self.by_service.get(service).into_iter().flatten()
    }

    /// The number of these checks.
    pub(crate) fn check_count(&self, service: &str) -> usize {
        self.by_service.get(service).map_or(0, BTreeSet::len)
    }

    /// The checks that determine the health of a service: its own and those of the node.
    pub(crate) fn checks_about(&self, service: &str) -> impl Iterator<Item = &LocalCheck> {
        let own = (!service.is_empty()).then(|| self.check_ids(service)).into_iter().flatten();
        self.check_ids("").chain(own).map(|id| &self.checks[id])
    }

    /// The ids of the alias checks that follow one of these services, also through other aliases, or that belong to one.
    /// All follow the node, which has the empty id.
    pub(crate) fn aliases_of(&self, services: &BTreeSet<String>) -> BTreeSet<String> {
        let (mut found, mut waiting) = (BTreeSet::new(), Vec::from_iter(services));
        while let Some(target) = waiting.pop() {
            if target.is_empty() {
                return self.aliases.iter().map(|it| it.1.clone()).collect();
            }
            let aliases = self.aliases.range((target.clone(), String::new())..);
            let new =
                aliases.take_while(|it| it.0 == *target).filter(|it| found.insert(it.1.clone()));
            waiting.extend(new.map(|it| &self.checks[&it.1].row.service_id));
        }
        let own = services.iter().flat_map(|it| self.check_ids(it));
        found.extend(own.filter(|it| alias_key(&self.checks[*it]).is_some()).cloned());
        found
    }

    /// Copies the current name and tags of a service to its checks.
    pub(crate) fn refresh_checks_of(&mut self, service: &str) {
        let Some(LocalService { row, .. }) = self.services.get(service) else { return };
        for id in self.by_service.get(service).into_iter().flatten() {
            let check = self.checks.get_mut(id).expect("the index contains only existing checks");
            check.row.service_name.clone_from(&row.name);
            check.row.service_tags.clone_from(&row.tags);
            self.memory.set(Key::Check(id.clone()), memory::of_local_check(check));
        }
    }

    /// Checks the invariants. For `debug_assert`, because it visits all rows.
    pub(crate) fn is_consistent(&self) -> bool {
        let indexed: usize = self.by_service.values().map(BTreeSet::len).sum();
        let orphaned = |check: &Check| {
            !check.service_id.is_empty() && !self.services.contains_key(&check.service_id)
        };
        indexed == self.checks.len()
            && self.aliases == self.checks.values().filter_map(alias_key).collect()
            && self.checks.iter().all(|(id, check)| {
                *id == check.row.id
                    && self.by_service.get(&check.row.service_id).is_some_and(|it| it.contains(id))
                    && !orphaned(&check.row)
            })
    }
}

/// The target and the id of an alias check.
fn alias_key(check: &LocalCheck) -> Option<(String, String)> {
    let CheckSource::Alias(target) = &check.source else { return None };
    Some((target.clone(), check.row.id.clone()))
}

/// The row for `definition`, which must be valid.
pub(crate) fn service_row(definition: &ServiceDefinition, agent: Option<&Locality>) -> Service {
    let written = definition.weights.as_ref();
    let weights = written.map(|it| Weights { passing: it.passing, warning: it.warning });
    let address =
        |it: &AddressDefinition| ServiceAddress { address: it.address.clone(), port: it.port };
    let mut tagged: BTreeMap<_, _> =
        definition.tagged_addresses.iter().map(|(tag, it)| (tag.clone(), address(it))).collect();
    // Some clients look for the address of one family, so add the address under these tags too.
    if let Ok(ip) = definition.address.parse::<IpAddr>() {
        let family = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
        for network in ["lan", "wan"] {
            tagged.entry(format!("{network}_{family}")).or_insert_with(|| ServiceAddress {
                address: definition.address.clone(),
                port: definition.port,
            });
        }
    }
    Service {
        id: definition.id().to_owned(),
        name: definition.name.clone(),
        tags: definition.tags.clone(),
        address: definition.address.clone(),
        tagged_addresses: (!tagged.is_empty()).then_some(tagged),
        meta: Some(definition.meta.clone()),
        port: definition.port,
        weights: weights.unwrap_or_default(),
        enable_tag_override: definition.enable_tag_override,
        kind: definition.kind.as_str().into(),
        mesh: definition.mesh.row_at(&definition.kind, agent),
        ..Service::default()
    }
}
