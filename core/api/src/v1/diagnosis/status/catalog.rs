//! Groups the failing instances by their cause: a node, or a check of their own.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::time::{Duration, WallTime};
use tribune_state::catalog::{
    NODE_MAINTENANCE, Name, Position, SERF_HEALTH, SERVERS_SERVICE, SERVICE_MAINTENANCE_PREFIX,
    fold,
};
use tribune_state::{Check, Reader, Status, aggregate};

use super::facts::Quorum;
use super::{DetailsLink, Problem, Sources};
use crate::v1::diagnosis::Severity::{self, Critical, Notice, Warning};
use crate::v1::diagnosis::list;
use crate::v1::diagnosis::services::{RESTART_MAX, START_MAX, first_line, unusual_effect};

/// The services and nodes that are not well.
#[derive(Debug, Default)]
pub(super) struct CatalogHealth {
    /// Those without a usable instance, in lower case.
    pub(super) down: BTreeSet<Name>,
    /// Those that have usable instances, and also some that fail or have a warning.
    pub(super) degraded: BTreeSet<Name>,
    /// Those whose agents have failed outside of maintenance.
    pub(super) failed_nodes: BTreeSet<String>,
}

/// Why instances of many services can fail together.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum SharedCause<'a> {
    Servers,
    Agents,
    /// The check of their nodes with this id.
    NodeCheck(&'a str),
}

/// All that a shared cause explains.
#[derive(Debug, Default)]
struct Effects<'a> {
    /// One for each node.
    checks: Vec<&'a Check>,
    down: Vec<Name>,
    degraded: Vec<Name>,
}

/// The instances of a service that are not in maintenance, and have had a result.
#[derive(Debug, Default)]
struct Instances<'a> {
    total: usize,
    usable: usize,
    /// The worst check of each instance that does not pass.
    failing: Vec<&'a Check>,
}

impl CatalogHealth {
    /// Also returns one problem for each cause.
    pub(super) fn examine<'a>(sources: &Sources<'a>, quorum: &Quorum<'_>) -> (Self, Vec<Problem>) {
        let (rows, mut this) = (sources.rows, Self::default());
        let cause_of = |check: &'a Check| match &*check.id {
            SERF_HEALTH if quorum.servers.contains(&&*check.node) => SharedCause::Servers,
            SERF_HEALTH => SharedCause::Agents,
            id => SharedCause::NodeCheck(id),
        };
        let (mut shared, mut names) = (BTreeMap::<_, Effects<'_>>::new(), BTreeSet::new());
        for check in failing_checks(rows) {
            if !check.is_of_node() {
                names.insert(fold(&check.service_name));
            } else if is_current(rows, check) {
                shared.entry(cause_of(check)).or_default().checks.push(check);
                let services = rows.node_services(&check.node).1.into_iter();
                names.extend(services.flat_map(|it| it.services).map(|it| fold(&it.name)));
                this.failed_nodes.extend((check.id == SERF_HEALTH).then(|| check.node.clone()));
            }
        }
        let mut own = Vec::new();
        for name in names {
            let instances = Instances::of(rows, &name);
            if instances.failing.is_empty() {
                continue;
            }
            let of_nodes = instances.failing.iter().filter(|it| it.is_of_node());
            let causes: BTreeSet<_> = of_nodes.map(|it| cause_of(it)).collect();
            for cause in causes.into_iter().filter(|_| &*name != SERVERS_SERVICE) {
                let Effects { down, degraded, .. } = shared.entry(cause).or_default();
                (if instances.usable == 0 { down } else { degraded }).push(name.clone());
            }
            own.extend(instances.problem(&name, sources));
            (if instances.usable == 0 { &mut this.down } else { &mut this.degraded }).insert(name);
        }
        let shared = shared.iter().filter_map(|(cause, it)| it.problem(*cause, quorum, sources));
        (this, shared.chain(own).collect())
    }
}

impl Effects<'_> {
    fn problem(
        &self,
        cause: SharedCause<'_>,
        quorum: &Quorum<'_>,
        sources: &Sources<'_>,
    ) -> Option<Problem> {
        let (sample, nodes) =
            (self.checks.first()?, Vec::from_iter(self.checks.iter().map(|it| &it.node)));
        let failed = |noun| match nodes[..] {
            [node] => format!("The {noun} {node} has failed."),
            _ => format!("{} {noun}s have failed: {}.", nodes.len(), list(&nodes)),
        };
        let (kind, mut problem, advice, details) = match cause {
            SharedCause::Servers => {
                ("servers_failed", failed("server"), RESTART, DetailsLink::FailedNodes)
            }
            SharedCause::Agents => {
                ("nodes_failed", failed("node"), RESTART, DetailsLink::FailedNodes)
            }
            SharedCause::NodeCheck(id) => {
                let problem =
                    format!("The check {id} does not pass on {}{}", list(&nodes), output(sample));
                (
                    "node_check",
                    problem,
                    "It counts for all instances on a node.",
                    DetailsLink::Services,
                )
            }
        };
        let has_effects = !self.down.is_empty() || !self.degraded.is_empty();
        if cause == SharedCause::Servers && quorum.leader.is_none() && !has_effects {
            // The outage names them.
            return None;
        }
        if cause == SharedCause::Servers && sources.is_operator() && quorum.is_at_risk() {
            problem += " One more failure stops the cluster.";
        }
        for (label, names) in [("Down", &self.down), ("Degraded", &self.degraded)] {
            if !names.is_empty() {
                problem += &format!(" {label}: {}.", list(names));
            }
        }
        let severity = if self.down.is_empty() { Warning } else { Critical };
        let subject = if let [node] = nodes[..] { node.as_str() } else { "" };
        Some(Problem { finding: severity.finding(kind, subject, problem, advice), details })
    }
}

impl<'a> Instances<'a> {
    fn of(rows: Reader<'a>, service: &str) -> Self {
        let mut this = Self::default();
        for (instance, status) in rows.statuses(service).filter(|it| it.1 != Status::Maintenance) {
            if status != Status::Passing {
                let checks = rows.health_of(instance).into_iter().flat_map(|it| it.checks);
                // The other checks of a failed agent are out of date.
                let rank = |it: &&Check| {
                    (it.status != Status::Critical, it.id != SERF_HEALTH, !it.is_of_node())
                };
                let worst = checks.filter(|it| is_failing(it)).min_by_key(rank);
                // Otherwise it is critical only because a check has no result yet.
                let Some(worst) = worst.filter(|it| it.status == status) else { continue };
                this.failing.push(worst);
            }
            this.total += 1;
            this.usable += usize::from(status != Status::Critical);
        }
        this
    }

    /// The problem with the instances that fail a check of their own.
    fn problem(&self, name: &str, sources: &Sources<'_>) -> Option<Problem> {
        let own: Vec<_> = self.failing.iter().copied().filter(|it| !it.is_of_node()).collect();
        let sample = own.iter().min_by_key(|it| it.status != Status::Critical)?;
        let count = own.iter().filter(|it| it.status == sample.status).count();
        let state = if self.usable == 0 { "down" } else { "degraded" };
        let verb = match (sample.status, count) {
            (Status::Critical, 1) => "fails,",
            (Status::Critical, _) => "fail, for example",
            (_, 1) => "has a warning,",
            (_, _) => "have a warning, for example",
        };
        let (shown, total, node) = (&sample.service_name, self.total, &sample.node);
        let noun = if total == 1 { "instance" } else { "instances" };
        let mut problem = format!(
            "{shown} is {state}: {count} of {total} {noun} {verb} on {node}{}",
            output(sample)
        );
        problem.extend(unusual_effect(sources.rows, name).map(|it| format!(" {it}")));
        let severity = self.severity(name, &own, sources);
        let advice = if severity == Notice {
            "This has just begun, as in a restart or a deployment."
        } else {
            ""
        };
        let finding = severity.finding(&format!("service_{state}"), shown, problem, advice);
        Some(Problem { finding, details: DetailsLink::Service(shown.clone()) })
    }

    fn severity(&self, name: &str, own: &[&Check], sources: &Sources<'_>) -> Severity {
        // The diagnosis also adds up the short outages of a crash loop.
        if sources.diagnosis.findings.iter().any(|it| it.is_about_service() && it.subject == name) {
            return Critical;
        }
        let (severity, grace) =
            if self.usable == 0 { (Critical, RESTART_MAX) } else { (Warning, START_MAX) };
        let recent = recent_changes(sources.rows, name, sources.now, grace);
        // A failure during maintenance counts from its end.
        let is_recent = |it: &&Check| {
            let maintenance = format!("{SERVICE_MAINTENANCE_PREFIX}{}", it.service_id);
            let mut of_node = sources.rows.node_history(&it.node);
            recent.contains(&(&*it.node, &*it.id))
                || recent.contains(&(&*it.node, &*maintenance))
                || of_node.any(|it| it.check == NODE_MAINTENANCE && sources.now < it.at + grace)
        };
        // A service is down since the failure of its last instance, and degraded since that of the first.
        let is_new =
            if self.usable == 0 { own.iter().any(is_recent) } else { own.iter().all(is_recent) };
        if is_new { Notice } else { severity }
    }
}

/// The checks of a service that have changed within `grace`, or whose instances may still be starting.
fn recent_changes<'a>(
    rows: Reader<'a>,
    service: &str,
    now: WallTime,
    grace: Duration,
) -> BTreeSet<(&'a str, &'a str)> {
    let mut recent = BTreeSet::new();
    for change in rows.service_history(service) {
        let check = (&*change.node, &*change.check);
        if now < change.at + if change.old.is_none() { START_MAX } else { grace } {
            recent.insert(check);
        } else {
            recent.remove(&check);
        }
    }
    recent
}

fn failing_checks(rows: Reader<'_>) -> impl Iterator<Item = &Check> {
    let in_state = move |status| rows.checks_from(Some(status), Position::default());
    in_state(Status::Critical).chain(in_state(Status::Warning)).filter(|it| is_failing(it))
}

fn is_failing(check: &Check) -> bool {
    matches!(aggregate([check]), Status::Critical | Status::Warning) && !check.is_starting()
}

/// Whether the check of a node says something: the node is in use, and the check is that of its agent or has one that runs.
fn is_current(rows: Reader<'_>, check: &Check) -> bool {
    let agent = rows.node_check(&check.node, SERF_HEALTH);
    rows.node_check(&check.node, NODE_MAINTENANCE).is_none()
        && (check.id == SERF_HEALTH || agent.is_none_or(|it| it.status != Status::Critical))
}

/// The end of a sentence about a check.
fn output(check: &Check) -> String {
    match first_line(check).trim_end_matches('.') {
        "" => ".".to_owned(),
        line => format!(": {line}."),
    }
}

const RESTART: &str = "Check the machine, its agent and its network. If it is gone for good, remove it with `tribune force-leave`.";
