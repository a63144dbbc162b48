//! The services that clients cannot use, with the likely cause.
//!
//! ```text
//!   state ──> DownServices ──┬──> OutageTracker ──> findings
//!   lookups without a result ┘
//! ```
//!
//! Each server has its own watch, so an election loses nothing. These are faults of applications, and the cluster works. So
//! the findings are notices, which fail neither `diagnose` nor a readiness probe.
//!
//! A service that has had a healthy instance is reported after 10 seconds, and one with only new instances after a
//! minute. One that has lost all its instances is reported after a minute, and only while clients look it up by its
//! name, over DNS or HTTP. Blocking queries, templates, xDS and prepared queries do not count as such lookups, because
//! they also follow services that are meant to be absent. The finding ends within five seconds after an instance
//! passes, or half a minute after the last one is removed. It names the service only to a token that may read it, but
//! its metric always has the name.

mod cause;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::percent_decode_str;
use tribune_acl::{Access, Permissions, Resource};
use tribune_base::bug;
use tribune_base::time::{Duration, Instant};
use tribune_base::tree::Tree;
use tribune_state::catalog::{Name, Position, fold};
use tribune_state::{Reader, Snapshot, Status};

use self::cause::Cause;
pub(super) use self::cause::{first_line, shortened};
use super::Severity::Notice;
use super::{Finding, REGISTRATION_REFUSED, list};
use crate::cached::is_local;
use crate::endpoint::Listing;
use crate::plan::Context;
use crate::wire::http::Request;

/// The services that have critical instances and no healthy one, at one moment.
#[derive(Debug)]
pub struct DownServices<'a> {
    state: &'a Snapshot,
    /// Each with the time for which that is no problem.
    grace: BTreeMap<Name, Duration>,
}

/// Knows for how long each service has been unusable. Cloning takes constant time.
#[derive(Clone, Debug, Default)]
pub struct OutageTracker {
    outages: Tree<Name, Outage>,
    /// When each mass failure was first seen.
    mass_failures: Tree<Name, Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    /// Grows while the service is down or missed, and shrinks while it is absent and no client needs it. So a crash loop adds
    /// up, and a job that runs now and then does not.
    length: Duration,
    /// That length is up to date until this time.
    counted: Instant,
    /// Until then, clients count as needing the service.
    needed: Instant,
    /// Whether it has lasted longer than a deployment takes.
    is_due: bool,
}

/// What clients can get of a service.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Availability {
    /// A healthy instance, or nothing because the operator has put all into maintenance.
    AsIntended,
    Down,
    NoInstances,
}

impl<'a> DownServices<'a> {
    /// Examines the services that have a critical check. This can take long.
    pub fn find(state: &'a Snapshot) -> Self {
        let rows = state.all();
        let (mut names, mut on_failed_node) = (BTreeSet::new(), BTreeSet::new());
        for check in rows.checks_from(Some(Status::Critical), Position::default()) {
            if check.is_of_node() {
                let services =
                    rows.node_services(&check.node).1.into_iter().flat_map(|it| it.services);
                on_failed_node.extend(services.map(|it| fold(&it.name)));
            } else {
                names.insert(fold(&check.service_name));
            }
        }
        let mut grace = BTreeMap::new();
        for name in names.union(&on_failed_node) {
            if availability(rows, name) == Availability::Down {
                let has_failed =
                    on_failed_node.contains(name) || cause::has_failed_instance(rows, name);
                grace.insert(name.clone(), if has_failed { RESTART_MAX } else { START_MAX });
            }
        }
        Self { state, grace }
    }
}

impl OutageTracker {
    /// Call this every few seconds, with the services whose lookups have found no instance since the last call.
    pub fn update(&mut self, now: Instant, down: &DownServices<'_>, missed: &BTreeSet<Name>) {
        let rows = down.state.all();
        for (name, grace) in &down.grace {
            self.extend(now, name, *grace, Instant::START);
        }
        for name in missed.iter().filter(|it| has_lost_all_instances(down.state, it)) {
            self.extend(now, name, START_MAX, now + LOOKUP_MEMORY);
        }
        for (name, outage) in self.outages.clone().iter() {
            match availability(rows, name) {
                Availability::AsIntended => _ = self.outages.remove(name),
                Availability::NoInstances if outage.needed <= now => {
                    self.shorten(now, name, *outage);
                }
                Availability::NoInstances | Availability::Down => {}
            }
        }
        let with_start =
            |name: &str| (name.into(), self.mass_failures.get(name).copied().unwrap_or(now));
        self.mass_failures = rows.mass_failure_names().map(with_start).collect();
    }

    fn extend(&mut self, now: Instant, name: &Name, grace: Duration, needed: Instant) {
        let new = Outage { length: Duration::ZERO, counted: now, needed, is_due: false };
        let old = self.outages.get(name).copied().unwrap_or(new);
        let length = old.length + now.since(old.counted);
        let (needed, is_due) = (needed.max(old.needed), old.is_due || grace <= length);
        self.outages.insert(name.clone(), Outage { length, counted: now, needed, is_due });
    }

    fn shorten(&mut self, now: Instant, name: &Name, old: Outage) {
        let length = if old.is_due { old.length.min(SEEN_MEMORY) } else { old.length };
        let length = length.saturating_sub(now.since(old.counted));
        if length.is_zero() {
            self.outages.remove(name);
        } else {
            self.outages.insert(name.clone(), Outage { length, counted: now, ..old });
        }
    }

    /// The findings `service_down` and `mass_failure`.
    pub fn findings(&self, now: Instant, state: &Snapshot) -> Vec<Finding> {
        let rows = state.all();
        let mut down = Vec::new();
        for (name, outage) in self.outages.iter() {
            if outage.is_due && availability(rows, name) != Availability::AsIntended && !bug!(C07) {
                down.push(&**name);
            }
        }
        let has_lasted =
            |name: &&str| self.mass_failures.get(*name).is_some_and(|it| *it + RESTART_MAX <= now);
        let mass_failures: Vec<_> = rows.mass_failure_names().filter(has_lasted).collect();
        let mut findings = Vec::new();
        findings.extend(down.iter().take(FINDINGS_MAX).map(|it| service_down(rows, it)));
        findings.extend(rest(SERVICE_DOWN, &down, "have no healthy instance either"));
        findings.extend(mass_failures.iter().take(FINDINGS_MAX).map(|it| mass_failure(rows, it)));
        findings.extend(rest(MASS_FAILURE, &mass_failures, "have a mass failure too"));
        findings
    }
}

impl Finding {
    /// Whether this is about an application, and not about the cluster.
    pub fn is_about_service(&self) -> bool {
        [SERVICE_DOWN, MASS_FAILURE].contains(&self.kind.as_str())
    }

    /// The finding for a caller with these permissions. The cause of a service's failure quotes its checks.
    #[must_use]
    pub fn shown_to(self, permissions: &Permissions) -> Self {
        if self.kind == REGISTRATION_REFUSED && !permissions.reads_all(&[Resource::Service]) {
            let problem = format!("The servers refuse changes of {}.", self.subject);
            let advice = "`tribune services list` shows those of the services that you may read.";
            return self.severity.finding(&self.kind, &self.subject, problem, advice);
        }
        if !self.is_about_service() {
            return self;
        }
        let reads_service = match self.subject.as_bytes() {
            b"" => permissions.reads_all(&[Resource::Service]),
            name => Access::Read <= permissions.access(Resource::Service, name),
        };
        if reads_service && permissions.reads_all(&[Resource::Node]) {
            return self;
        }
        let subject = if reads_service { &self.subject } else { "" };
        let name = if subject.is_empty() { "a service" } else { subject };
        let problem = format!("Most or all instances of {name} have failed.");
        let advice = "To see the cause, use a token that may read the service and all nodes.";
        self.severity.finding(&self.kind, subject, problem, advice)
    }
}

impl Request<'_> {
    /// The service of this datacenter whose instances the request asks for. A blocking query does not count, because a watcher
    /// also follows a service that is meant to be absent.
    pub fn looked_up_service(&self, context: &Context) -> Option<Name> {
        let route = self.route();
        let is_lookup = matches!(route.cached, Some(Listing::Health | Listing::Instances))
            && !route.may_block(self.query)
            && is_local(self, context);
        is_lookup.then(|| fold(&percent_decode_str(route.remainder(self.path)).decode_utf8_lossy()))
    }
}

/// Whether a service has had instances, as far as the history goes back, and has none now.
pub fn has_lost_all_instances(state: &Snapshot, name: &str) -> bool {
    let rows = state.all();
    rows.statuses(name).next().is_none() && rows.service_history(name).next().is_some()
}

fn availability(rows: Reader<'_>, name: &str) -> Availability {
    let mut found = Availability::NoInstances;
    for (_, status) in rows.statuses(name) {
        match status {
            Status::Passing | Status::Warning => return Availability::AsIntended,
            Status::Critical => found = Availability::Down,
            Status::Maintenance if found == Availability::Down => {}
            Status::Maintenance => found = Availability::AsIntended,
        }
    }
    found
}

fn service_down(rows: Reader<'_>, name: &str) -> Finding {
    let Some(cause) = Cause::find(rows, name) else {
        let problem = format!(
            "The service {name} has lost all its instances, and clients may still need it."
        );
        let advice = "Start its instances, or check why they were deregistered: the page of the service has its history. \
                      If it is meant to be gone, this notice ends when no client looks it up.";
        return Notice.finding(SERVICE_DOWN, name, problem, advice);
    };
    let problem = format!(
        "The service {name} has no healthy instance. {cause} {}",
        effect(rows, name, "no instance")
    );
    Notice.finding(SERVICE_DOWN, name, problem, cause.advice())
}

fn mass_failure(rows: Reader<'_>, name: &str) -> Finding {
    let cause = Cause::find(rows, name);
    let problem = format!(
        "Most instances of the service {name} have failed together. {}{}",
        cause.as_ref().map(|it| format!("{it} ")).unwrap_or_default(),
        effect(rows, name, "no failed instance"),
    );
    let advice = cause.map_or("Check the instances that are in maintenance.", |it| it.advice());
    Notice.finding(MASS_FAILURE, name, problem, advice)
}

/// What clients get. `usually` is that unless failed instances are kept.
fn effect(rows: Reader<'_>, name: &str, usually: &str) -> String {
    unusual_effect(rows, name).map_or_else(|| format!("Clients get {usually}."), str::to_owned)
}

pub(super) fn unusual_effect(rows: Reader<'_>, name: &str) -> Option<&'static str> {
    if rows.is_failing_open(name) {
        return Some("It fails open, so clients get failed instances.");
    }
    let keeps = rows.mass_failure(name).is_some_and(|it| it.keeps);
    keeps.then_some("Clients still get the failed instances, for a limited time.")
}

/// One finding for the services that get none of their own.
fn rest(kind: &str, names: &[&str], predicate: &str) -> Option<Finding> {
    let rest = names.get(FINDINGS_MAX..).filter(|it| !it.is_empty())?;
    let problem = format!("Further services {predicate}: {}.", list(rest));
    let advice =
        "Look for a cause that they share, such as the network, failed nodes or a dependency.";
    Some(Notice.finding(kind, "", problem, advice))
}

const SERVICE_DOWN: &str = "service_down";
const MASS_FAILURE: &str = "mass_failure";

/// For so long, an instance that has been healthy may be restarting.
pub(super) const RESTART_MAX: Duration = Duration::from_secs(10);

/// For so long, a deployment may have removed the old instances before the new ones pass.
pub(super) const START_MAX: Duration = Duration::from_secs(60);

/// After the removal of its failed instances, the lookups of a service have this time to reach a server.
pub(super) const SEEN_MEMORY: Duration = Duration::from_secs(30);

/// For so long after a lookup, clients count as needing the service.
const LOOKUP_MEMORY: Duration = Duration::from_secs(90);

/// Each finding is also a series of a metric.
const FINDINGS_MAX: usize = 32;
