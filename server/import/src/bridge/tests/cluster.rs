//! A model of one side: its catalog, what its leader and its agents do there, and its transactions.

use std::collections::{BTreeMap, BTreeSet};

use tribune_state::catalog::SERF_HEALTH;

use super::super::catalog::{Catalog, Check, Head, Node, Row, Service, Side};
use super::super::machine::Outcome;
use super::super::work::{Operation, Work};

pub(super) struct Cluster {
    side: Side,
    pub(super) catalog: Catalog,
    index: u64,
    /// The indexes of the bridge's transactions. They tell its rows from others, without a look at marks.
    made: BTreeSet<u64>,
    /// The members of the pool that have left.
    pub(super) left: BTreeSet<String>,
    /// The nodes and services that the bridge's token can neither see nor write.
    pub(super) hidden: BTreeSet<String>,
    pub(super) is_down: bool,
    /// The number of transactions that a rate limit still permits.
    pub(super) allowance: Option<usize>,
    snapshot: Catalog,
}

/// The ids of services, and whether each is healthy.
pub(super) type Services = BTreeMap<String, bool>;

impl Cluster {
    pub(super) fn new(side: Side) -> Self {
        let (catalog, made, left, hidden, snapshot) = Default::default();
        let mut it = Self {
            side,
            catalog,
            index: 0,
            made,
            left,
            hidden,
            is_down: false,
            allowance: None,
            snapshot,
        };
        it.catalog.servers.insert(side.to_string());
        it.join("server");
        it.register("server", &[("consul".to_owned(), true)].into(), true);
        it
    }

    /// The leader registers a member, and keeps the other rows of its node.
    pub(super) fn join(&mut self, name: &str) {
        self.index += 1;
        let head = &mut self.catalog.nodes.entry(name.to_owned()).or_default().head;
        (head.id, head.name, head.address) = ("id".into(), name.into(), self.side.to_string());
        head.modify_index = self.index;
        self.left.remove(name);
        self.catalog.pool.extend((self.side == Side::Consul).then(|| name.to_owned()));
        self.set_alive(name, true);
    }

    pub(super) fn set_alive(&mut self, name: &str, is_alive: bool) {
        let check = self.check(SERF_HEALTH, "", is_alive);
        self.catalog.nodes.get_mut(name).unwrap().checks.insert(SERF_HEALTH.into(), check);
    }

    pub(super) fn leave(&mut self, name: &str) {
        self.index += 1;
        self.catalog.nodes.remove(name);
        self.left.extend(self.catalog.pool.get(name).cloned());
    }

    /// Consul's leader deletes the nodes with the names of members that have left.
    pub(super) fn reconcile(&mut self) {
        let count = self.catalog.nodes.len();
        self.catalog.nodes.retain(|name, _| !self.left.contains(name));
        self.index += u64::from(self.catalog.nodes.len() != count);
    }

    /// An agent or another program writes its node. If it `cleans`, it also removes the rows of the bridge.
    pub(super) fn register(&mut self, name: &str, services: &Services, cleans: bool) {
        let mut node = self.catalog.nodes.remove(name).unwrap_or_default();
        node.services.retain(|_, it| !cleans && self.made.contains(&it.modify_index));
        node.checks
            .retain(|id, it| id == SERF_HEALTH || !cleans && self.made.contains(&it.modify_index));
        for (id, is_healthy) in services {
            node.checks
                .insert(format!("{id}-check"), self.check(&format!("{id}-check"), id, *is_healthy));
            node.services.insert(id.clone(), self.service(id));
        }
        self.index += 1;
        let (address, modify_index) = (self.side.to_string(), self.index);
        let (id, name) = (node.head.id, name.to_owned());
        node.head = Head { id, name: name.clone(), address, modify_index, ..Head::default() };
        self.catalog.nodes.insert(name, node);
    }

    /// Registers a service, and leaves the row of its node as it is.
    pub(super) fn add_service(&mut self, name: &str, id: &str) {
        let service = self.service(id);
        if let Some(node) = self.catalog.nodes.get_mut(name) {
            node.services.insert(id.to_owned(), service);
        }
    }

    /// Registers the hidden service `vault`, whose passing check takes the id of the check of `db`.
    pub(super) fn obstruct(&mut self, name: &str) {
        self.add_service(name, "vault");
        self.hidden.insert("vault".to_owned());
        let check = self.check("db-check", "vault", true);
        self.catalog.nodes.get_mut(name).unwrap().checks.insert(check.id.clone(), check);
    }

    /// Changes the real services of a node, and gives their checks a status.
    pub(super) fn edit(&mut self, name: &str, passes: bool, change: impl Fn(&mut Service)) {
        let Some(mut node) = self.catalog.nodes.remove(name) else { return };
        for (id, mut service) in std::mem::take(&mut node.services) {
            if !self.is_made(service.modify_index) {
                change(&mut service);
                node.checks.retain(|_, it| it.service != id);
                let check =
                    self.check(&format!("{}-check", id.to_lowercase()), &service.id, passes);
                service.modify_index = self.index;
                node.checks.insert(check.id.clone(), check);
            }
            node.services.insert(service.id.clone(), service);
        }
        self.catalog.nodes.insert(name.to_owned(), node);
    }

    /// Restores some nodes, with their indexes, as they were before the previous call.
    pub(super) fn restore(&mut self, which: impl Fn(&str) -> bool) {
        let old = std::mem::replace(&mut self.snapshot, self.catalog.clone());
        self.catalog.nodes.retain(|name, _| !which(name));
        self.catalog.nodes.extend(old.nodes.into_iter().filter(|it| which(&it.0)));
    }

    /// Consul ignores the case of ids.
    fn service_id(&self, node: &Node, id: &str) -> Option<String> {
        let matches =
            |it: &&String| *it == id || self.side == Side::Consul && it.eq_ignore_ascii_case(id);
        node.services.keys().find(matches).cloned()
    }

    /// The addresses of originals name their side.
    pub(super) fn service(&mut self, id: &str) -> Service {
        self.index += 1;
        let (address, modify_index) = (self.side.to_string(), self.index);
        Service { id: id.into(), name: id.into(), address, modify_index, ..Service::default() }
    }

    fn check(&mut self, id: &str, service: &str, passes: bool) -> Check {
        self.index += 1;
        let status = if passes { "passing" } else { "critical" }.into();
        let (id, service, name) = (id.into(), service.into(), self.side.to_string());
        Check { id, service, status, name, modify_index: self.index, ..Check::default() }
    }

    pub(super) fn is_made(&self, index: u64) -> bool {
        self.made.contains(&index)
    }

    pub(super) fn visible(&self) -> Catalog {
        let mut catalog = self.catalog.clone();
        catalog.nodes.retain(|name, _| !self.hidden.contains(name));
        catalog.pool.retain(|name| !self.hidden.contains(name));
        for node in catalog.nodes.values_mut() {
            node.services.retain(|id, _| !self.hidden.contains(id));
            node.checks.retain(|_, it| !self.hidden.contains(&it.service));
        }
        catalog
    }

    pub(super) fn confirms(&self, node: &str, row: &Row) -> bool {
        let node = self.catalog.nodes.get(node);
        let exists = |node: &Node, row: &Row| match row {
            Row::Node => true,
            Row::Service(id) => self.service_id(node, id).is_some(),
            Row::Check(id) => node.checks.contains_key(id),
        };
        !self.is_down && node.is_none_or(|it| !exists(it, row))
    }

    /// The bridge asks for this immediately before it deletes a node.
    pub(super) fn is_empty(&self, name: &str) -> bool {
        self.catalog.nodes.get(name).is_none_or(|it| it.services.is_empty())
    }

    /// Applies all operations or none. Panics if they change a row of others, or copy a copy.
    pub(super) fn apply(&mut self, work: &Work) -> Outcome {
        assert!(work.operations().count() <= 64);
        let old = self.catalog.nodes.get(&work.node);
        let mut new = old.cloned();
        if self.allowance == Some(0) {
            return Outcome::Limited;
        }
        self.allowance = self.allowance.map(|it| it - 1);
        // The bridge cannot tell a hidden check from one that has just been written.
        let is_hidden = |id| {
            old.and_then(|it| it.checks.get(id)).is_some_and(|it| self.hidden.contains(&it.service))
        };
        if work.operations().any(
            |it| matches!(it, Operation::PutCheck(it) if it.modify_index == 0 && is_hidden(&it.id)),
        ) {
            return Outcome::Sent;
        } else if self.is_down
            || self.hidden.contains(&work.node)
            || work.operations().try_for_each(|it| self.operate(&mut new, it)).is_none()
        {
            return Outcome::Failed(String::new());
        } else if new.as_ref() == old {
            return Outcome::Sent;
        }
        let foreign = |node: Option<&Node>| -> Vec<_> {
            let rows = node.into_iter().flat_map(|it| {
                let services = it.services.values().map(|it| it.modify_index);
                services
                    .chain(it.checks.values().map(|it| it.modify_index))
                    .chain([it.head.modify_index])
            });
            rows.filter(|it| *it <= self.index && !self.is_made(*it)).collect()
        };
        assert_eq!(foreign(old), foreign(new.as_ref()), "a foreign row has changed: {work:?}");
        let is_taken = old.is_some_and(Node::has_agent);
        for operation in work.operations() {
            let from = match operation {
                Operation::PutNode(it) => &it.address,
                Operation::PutService(it) if it.name == "consul" => panic!("a copy of a server"),
                Operation::PutService(it) => &it.address,
                Operation::PutCheck(it) if it.id == SERF_HEALTH => panic!("a copy of serfHealth"),
                Operation::PutCheck(it) => &it.name,
                Operation::DeleteNode(_)
                | Operation::DeleteService(_)
                | Operation::DeleteCheck(_) => continue,
            };
            assert!(!is_taken, "a write to the node of an agent: {work:?}");
            assert_eq!(*from, self.side.other().to_string(), "a copy of a copy: {work:?}");
        }
        self.index += 1;
        self.made.insert(self.index);
        self.catalog.nodes.remove(&work.node);
        self.catalog.nodes.extend(new.map(|it| (work.node.clone(), it)));
        Outcome::Sent
    }

    fn operate(&self, node: &mut Option<Node>, operation: &Operation) -> Option<()> {
        let modify_index = self.index + 1;
        match operation {
            Operation::PutNode(it) | Operation::DeleteNode(it) => {
                (node.as_ref().map_or(0, |it| it.head.modify_index) == it.modify_index)
                    .then_some(())?;
                let head = &mut node.get_or_insert_default().head;
                if matches!(operation, Operation::DeleteNode(_)) {
                    *node = None;
                } else if head != it {
                    *head = Head { modify_index, ..it.clone() };
                }
            }
            Operation::PutService(it) | Operation::DeleteService(it) => {
                let node = node.as_mut().filter(|_| !self.hidden.contains(&it.id))?;
                let old = self.service_id(node, &it.id).and_then(|it| node.services.remove(&it));
                (old.map_or(0, |it| it.modify_index) == it.modify_index && it.meta.len() <= 64)
                    .then_some(())?;
                if matches!(operation, Operation::PutService(_)) {
                    node.services.insert(it.id.clone(), Service { modify_index, ..it.clone() });
                    for check in node.checks.values_mut().filter(|check| check.service == it.id) {
                        if self.side == Side::Tribune {
                            check.modify_index = modify_index;
                        }
                    }
                } else {
                    node.checks.retain(|_, check| check.service != it.id);
                }
            }
            Operation::PutCheck(it) | Operation::DeleteCheck(it) => {
                let node = node.as_mut().filter(|_| !self.hidden.contains(&it.service))?;
                let old = node.checks.remove(&it.id).map_or(0, |it| it.modify_index);
                let has_service = it.service.is_empty() || node.services.contains_key(&it.service);
                (old == it.modify_index && has_service).then_some(())?;
                if matches!(operation, Operation::PutCheck(_)) {
                    let service_name = it.service.clone();
                    node.checks
                        .insert(it.id.clone(), Check { modify_index, service_name, ..it.clone() });
                }
            }
        }
        Some(())
    }
}
