//! The frame around the content of all pages, and the health of services and nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use tribune_state::{Check, Reader, Status, aggregate, catalog};
use tribune_ui::page::{Absent, Agent, Role};
use tribune_ui::{Counts, Event, Frame, Health, Links, Page, Problem, Section};

use super::datacenters::datacenter;
use super::{Place, rollouts};
use crate::evaluate::QueryContext;
use crate::sort;

/// The unhealthy instances and nodes of the catalog.
#[derive(Debug)]
pub(super) struct Unhealthy<'a> {
    /// The unhealthy instances, by the name of their service in lower case, and then by node and id.
    services: BTreeMap<catalog::Name, BTreeMap<(&'a str, &'a str), Health>>,
    /// The failing checks of the instances and their nodes, by the name of the service in lower case.
    checks: BTreeMap<catalog::Name, Vec<&'a Check>>,
    /// The worst health of each node's own checks, without those that pass.
    pub(super) nodes: BTreeMap<&'a str, Health>,
}

impl<'a> Unhealthy<'a> {
    /// Reads the failing checks only, because most checks pass.
    pub(super) fn new(snapshot: Reader<'a>) -> Self {
        let mut it =
            Self { services: BTreeMap::new(), checks: BTreeMap::new(), nodes: BTreeMap::new() };
        for status in [Status::Warning, Status::Critical] {
            for check in snapshot.checks_in_state(Some(status)).1 {
                let health = check_health(check);
                if !check.is_of_node() {
                    it.add(&check.service_name, check, &check.service_id, health);
                    continue;
                }
                let worst = it.nodes.entry(&check.node).or_insert(health);
                *worst = health.max(*worst);
                let services = snapshot.node_services(&check.node).1;
                for service in services.into_iter().flat_map(|it| it.services) {
                    it.add(&service.name, check, &service.id, health);
                }
            }
        }
        it
    }

    fn add(&mut self, service: &str, check: &'a Check, id: &'a str, health: Health) {
        let (service, node) = (catalog::fold(service), check.node.as_str());
        self.checks.entry(Arc::clone(&service)).or_default().push(check);
        let instances = self.services.entry(service).or_default();
        let worst = instances.entry((node, id)).or_insert(health);
        // Maintenance explains all other failures of an instance.
        if *worst != Health::Maintenance {
            *worst = if health == Health::Maintenance { health } else { health.max(*worst) };
        }
    }

    /// The health of the `len` instances of a service.
    pub(super) fn counts(&self, service: &str, len: usize) -> Counts {
        let mut counts = Counts::default();
        let unhealthy = self.services.get(service).into_iter().flat_map(BTreeMap::values);
        unhealthy.for_each(|it| counts.add(*it, 1));
        counts.add(Health::Passing, len.saturating_sub(counts.total()));
        counts
    }

    /// The checks that make instances of a service unhealthy.
    pub(super) fn checks(&self, service: &str) -> &[&'a Check] {
        self.checks.get(service).map_or(&[], Vec::as_slice)
    }
}

/// The frame of a page in `section`.
pub(super) fn frame<'a>(place: Place, section: Section, cx: &QueryContext<'a>) -> Frame<'a> {
    let context = cx.context;
    let datacenters = cx.coordinates.datacenter_names(context);
    let (mut last_change, mut failed_servers) = (None, Vec::new());
    if place.is_unconfirmed {
        last_change = cx.snapshot.time_of(cx.snapshot.snapshot().index());
        let failed = cx.coordinates.nodes.iter().filter(|(_, it)| it.server && it.failed);
        failed_servers.extend(failed.filter_map(|(name, _)| cx.server_name(name)));
    }
    let critical = cx.snapshot.critical();
    let keeps = cx.snapshot.snapshot().mass_failure_settings().is_some_and(|it| it.keeps);
    let mass_failures =
        cx.snapshot.mass_failure_names().filter(|it| !cx.snapshot.is_failing_open(it));
    Frame {
        links: Links::new(place.depth, &context.datacenter),
        section,
        datacenter: &context.datacenter,
        datacenters: datacenters.into_iter().map(|it| datacenter(it, cx)).collect(),
        server: cx.server_name(&context.node).unwrap_or_default(),
        critical_services: critical.services,
        mass_failures: mass_failures.map(|it| (it, keeps)).collect(),
        failing_open: cx.snapshot.failing_open().collect(),
        critical_nodes: critical.nodes,
        is_unconfirmed: place.is_unconfirmed,
        last_change,
        failed_servers,
        done: place.done,
        permissions: cx.snapshot.permissions(),
        has_acl: context.acl.is_on(),
    }
}

/// Renders a page, below the notes about halted rollouts.
pub(super) fn document(page: &impl Page, cx: &QueryContext<'_>) -> String {
    tribune_ui::render_with_rollouts(page, &rollouts::halted(cx))
}

/// The page about an object that does not exist. `names` are those of the objects that do.
#[allow(single_use_lifetimes, reason = "an iterator's item needs a name")]
pub(super) fn absent<'a>(
    frame: Frame<'_>,
    cx: &QueryContext<'_>,
    title: String,
    history: Vec<Event<'_>>,
    wanted: &str,
    names: impl Iterator<Item = &'a str>,
    link: impl Fn(&Links, &str) -> String,
) -> (u16, String) {
    let wanted = wanted.to_lowercase();
    let start = wanted.chars().take(3).collect::<String>();
    let similar =
        names.filter(|it| !start.is_empty() && it.to_lowercase().contains(&start)).take(9);
    let similar = similar.map(|it| (it, link(&frame.links, it))).collect();
    (404, document(&Absent { frame, title, similar, history }, cx))
}

/// The agent on a node.
pub(super) fn agent<'a>(node: &str, cx: &QueryContext<'a>) -> Agent<'a> {
    let check =
        cx.snapshot.node_checks(node).1.into_iter().find(|it| it.id == catalog::SERF_HEALTH);
    let has_failed = check.is_some_and(|it| it.status == Status::Critical);
    let there = cx.coordinates.nodes.get(node);
    let here = cx
        .coordinates
        .nodes
        .get(&*cx.context.node)
        .filter(|_| node != cx.context.node && !has_failed);
    // A new member has no coordinate yet.
    let is_server = || cx.snapshot.service("consul").1.iter().any(|it| it.node.name == node);
    let role = match there {
        None if check.is_none() => Role::External,
        _ if there.map_or_else(is_server, |it| it.server) => Role::Server,
        _ => Role::Client,
    };
    Agent {
        role,
        has_failed,
        version: there.and_then(|it| it.build.as_deref()?.split(':').next()).unwrap_or_default(),
        distance: here.zip(there).map(|(here, there)| here.coordinate.distance(&there.coordinate)),
    }
}

pub(super) const fn health(status: Status) -> Health {
    match status {
        Status::Passing => Health::Passing,
        Status::Warning => Health::Warning,
        Status::Critical => Health::Critical,
        Status::Maintenance => Health::Maintenance,
    }
}

pub(super) fn check_health(check: &Check) -> Health {
    if check.is_starting() { Health::Starting } else { health(aggregate([check])) }
}

/// The health of an instance with these checks. Maintenance explains all other failures.
pub(crate) fn instance_health(checks: &[&Check]) -> Health {
    if aggregate(checks.iter().copied()) == Status::Maintenance {
        return Health::Maintenance;
    }
    checks.iter().copied().map(check_health).max().unwrap_or(Health::Passing)
}

/// The failing checks, joined if their output is the same. Each check comes with the name of its node or
/// instance.
pub(super) fn problems<'a>(checks: impl Iterator<Item = (&'a str, &'a Check)>) -> Vec<Problem<'a>> {
    let mut problems: BTreeMap<&str, Problem<'_>> = BTreeMap::new();
    for (place, check) in checks.filter(|it| it.1.status != Status::Passing) {
        let (output, health) = (reason(check), check_health(check));
        let new = || Problem { places: Vec::new(), health, output };
        let problem = problems.entry(output).or_insert_with(new);
        problem.health = problem.health.max(health);
        if problem.places.last() != Some(&place) {
            problem.places.push(place);
        }
    }
    let mut problems: Vec<_> = problems.into_values().collect();
    sort::by_key(&mut problems, |it| Reverse((it.health, it.places.len())));
    problems
}

/// The first line of a check's output, or else its name. For maintenance, what the operator wrote.
pub(crate) fn reason(check: &Check) -> &str {
    if aggregate([check]) == Status::Maintenance {
        return &check.notes;
    }
    let line = check.output.lines().map(str::trim).find(|it| !it.is_empty());
    line.unwrap_or(if check.name.is_empty() { &check.id } else { &check.name })
}
