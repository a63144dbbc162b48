//! The admission of rows. Each check contains the name of its node, and the name and the tags of its service, so a
//! short registration can write much.
//!
//! Rows that the catalog has already stay writable: a service from before a limit still gets its health updates.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Check, Entry, NODE_MAINTENANCE, Name, Registration, Row, SERVICE_MAINTENANCE_PREFIX, Service,
    Table, fold,
};
use crate::limits::{Exceeded, Limits};
use crate::table::Snapshot;

/// The memory of a check without its own texts, for a service with these texts and tags.
pub fn copied_len(texts: &[&str], tags: &[String]) -> usize {
    let texts = texts.iter().map(|it| it.len());
    ROW_LEN + texts.chain(tags.iter().map(|it| TAG_LEN + it.len())).sum::<usize>()
}

/// What the commands of one log entry would write.
pub(crate) struct Copies<'a> {
    catalog: &'a Table,
    limits: &'a Limits,
    /// The copies so far, in bytes.
    pub(crate) total: usize,
    /// The nodes that the commands name, in lower case.
    nodes: BTreeMap<Name, NodePlan<'a>>,
    /// Whether a command has changed the spelling of a node.
    has_renamed: bool,
}

/// A node after the commands so far.
#[derive(Default)]
struct NodePlan<'a> {
    spelling: Option<&'a str>,
    new_services: usize,
    /// By the id of the service. The empty id stands for the node.
    services: BTreeMap<&'a str, ServicePlan>,
    written_checks: BTreeSet<&'a str>,
}

/// A service after the commands so far.
struct ServicePlan {
    checks: usize,
    /// The [`copied_len`].
    len: usize,
    has_changed: bool,
}

impl<'a> Copies<'a> {
    pub(crate) const fn new(state: &'a Snapshot, limits: &'a Limits) -> Self {
        Self {
            catalog: &state.catalog,
            limits,
            total: 0,
            nodes: BTreeMap::new(),
            has_renamed: false,
        }
    }

    pub(crate) fn register(&mut self, it: &'a Registration) -> Result<(), Exceeded> {
        self.node(&it.node, &it.address, it.tagged_addresses.as_ref())?;
        it.services.iter().try_for_each(|service| self.service(&it.node, service))?;
        it.checks.iter().try_for_each(|check| self.check(&it.node, check))
    }

    pub(crate) fn put(&mut self, row: &'a Row) -> Result<(), Exceeded> {
        match row {
            Row::Node(it) => self.node(&it.name, &it.address, it.tagged_addresses.as_ref()),
            Row::Service { node, service } => self.service(node, service),
            Row::Check(it) => self.check(&it.node, it),
        }
    }

    fn node(
        &mut self,
        name: &'a String,
        address: &String,
        tagged: Option<&BTreeMap<String, String>>,
    ) -> Result<(), Exceeded> {
        let limits = self.limits;
        let (stored, plan) = self.plan(name);
        limits.check_names(
            [name, address].into_iter().chain(tagged.into_iter().flat_map(BTreeMap::values)),
        )?;
        let Some(stored) = stored else { return Ok(()) };
        let is_renamed = plan.spelling.replace(name).unwrap_or(&stored.node.name) != name;
        // Another spelling rewrites all checks of the node. One such change is always possible.
        if is_renamed && std::mem::replace(&mut self.has_renamed, true) {
            let len = |it: &Check| copied_len(&[&it.notes, &it.output], &it.service_tags);
            return self.add(stored.checks.values().map(|it| len(it)).sum());
        }
        Ok(())
    }

    fn service(&mut self, node: &str, service: &'a Service) -> Result<(), Exceeded> {
        let limits = self.limits;
        let (stored, plan) = self.plan(node);
        let old = stored.and_then(|it| it.services.get(&*service.id));
        let has_changed = plan.services.get(&*service.id).is_some_and(|it| it.has_changed);
        if old.is_none_or(|it| !it.same(service)) {
            let tagged = service.tagged_addresses.iter().flatten().map(|it| &it.1.address);
            limits.check_names(
                [&service.id, &service.name, &service.address].into_iter().chain(tagged),
            )?;
        }
        if !has_changed && old.is_some_and(|it| it.name == service.name && it.tags == service.tags)
        {
            return Ok(());
        }
        if !has_changed && old.is_none() {
            plan.new_services += 1;
            plan.check(stored, limits)?;
        }
        let planned = plan.service(stored, &service.id);
        planned.len = copied_len(&[node, &service.id, &service.name], &service.tags);
        planned.has_changed = true;
        limits.check_copies(planned.checks, planned.len)?;
        let len = planned.checks * planned.len;
        self.add(len)
    }

    fn check(&mut self, node: &str, check: &'a Check) -> Result<(), Exceeded> {
        let limits = self.limits;
        let (stored, plan) = self.plan(node);
        let old = stored.and_then(|it| it.checks.get(&*check.id));
        if old.is_none_or(|it| it.name != check.name) {
            limits.check_names([&check.id, &check.name])?;
        }
        let is_first = plan.written_checks.insert(&check.id);
        // An operator can always take a service out of use.
        let is_maintenance = check.id == NODE_MAINTENANCE && check.is_of_node()
            || check.id.strip_prefix(SERVICE_MAINTENANCE_PREFIX) == Some(&check.service_id);
        let is_known = old.is_some_and(|it| it.service_id == check.service_id);
        if is_first && (is_known || is_maintenance) {
            return Ok(());
        }
        let planned = plan.service(stored, &check.service_id);
        planned.checks += usize::from(!is_known);
        let len = planned.len;
        limits.check_copies(planned.checks, len)?;
        if check.is_of_node() {
            plan.check(stored, limits)?;
        }
        self.add(len)
    }

    fn plan(&mut self, node: &str) -> (Option<&'a Entry>, &mut NodePlan<'a>) {
        let key = fold(node);
        (self.catalog.nodes.get(&key).map(|it| &**it), self.nodes.entry(key).or_default())
    }

    fn add(&mut self, len: usize) -> Result<(), Exceeded> {
        self.total += len;
        // A registration that replaces all checks of a service is counted twice.
        self.limits.copies.check("The checks that the request writes", self.total / 2)
    }
}

impl<'a> NodePlan<'a> {
    fn service(&mut self, stored: Option<&Entry>, id: &'a str) -> &mut ServicePlan {
        self.services.entry(id).or_insert_with(|| {
            let node = stored.map_or("", |it| &it.node.name);
            let len = match stored.and_then(|it| it.services.get(id)) {
                Some(service) => copied_len(&[node, id, &service.name], &service.tags),
                None => copied_len(&[node], &[]),
            };
            let checks = stored.map_or(0, |it| it.checks.of_service(id).count());
            ServicePlan { checks, len, has_changed: false }
        })
    }

    fn check(&mut self, stored: Option<&Entry>, limits: &Limits) -> Result<(), Exceeded> {
        let services = stored.map_or(0, |it| it.services.len()) + self.new_services;
        limits.check_node(services, self.service(stored, "").checks)
    }
}

/// The memory of a check whose texts are empty, with its indexes, and of an empty tag, in bytes.
const ROW_LEN: usize = 1 << 10;
const TAG_LEN: usize = 32;
