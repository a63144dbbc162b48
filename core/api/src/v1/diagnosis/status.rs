//! The status of a datacenter: its problems, the worst first, and a few numbers.
//!
//! ```text
//!   the periodic Diagnosis ─────────────┐
//!   failing checks, grouped by cause ───┼──> problems
//!   halted rollouts, the newest backup ─┘
//! ```
//!
//! Only what a person should act on is more than a notice. A restart or a deployment is a notice until it lasts too long.
//!
//! The end of maintenance begins that time again. A service that loses its last instance while it is down is a warning
//! for up to a minute, and critical if clients go on looking it up. `block_endpoints` blocks the status together with
//! keys, health, the catalog or the diagnosis.

mod catalog;
mod facts;
mod json;

use tribune_acl::{Access, Resource};
use tribune_base::time::{Duration, WallTime};
use tribune_state::Reader;
use tribune_ui::{HaltedRollout, Links, Section, period};

use self::catalog::CatalogHealth;
pub(crate) use self::facts::Fact;
use self::facts::Quorum;
use super::Severity::{Critical, Notice, Warning};
use super::services::SEEN_MEMORY;
use super::{BackupRecord, Diagnosis, Finding, Severity, list};
use crate::plan::Context;
use crate::sort;
use crate::v1::operator::{Health, SerfStatus, ServerHealth};

/// What a server knows about its datacenter.
#[derive(Clone, Copy)]
pub(crate) struct Sources<'a> {
    pub(crate) now: WallTime,
    /// The rows that the caller may see.
    pub(crate) rows: Reader<'a>,
    pub(crate) context: &'a Context,
    pub(crate) diagnosis: &'a Diagnosis,
    pub(crate) servers: &'a Health,
    /// Only the leader knows more about the servers than gossip does.
    pub(crate) leads: bool,
    pub(crate) rollouts: &'a [HaltedRollout],
}

/// The status, as far as the caller may see it.
pub(crate) struct Status<'a> {
    sources: Sources<'a>,
    quorum: Quorum<'a>,
    catalog: CatalogHealth,
    /// The worst first. Among equal ones, causes come before their effects.
    pub(crate) problems: Vec<Problem>,
    /// The number of further ones.
    pub(crate) omitted: usize,
}

/// A finding, and where to read more about it.
pub(crate) struct Problem {
    pub(crate) finding: Finding,
    pub(crate) details: DetailsLink,
}

/// A page, and the command that shows the same.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum DetailsLink {
    Diagnosis,
    Servers,
    Services,
    Service(String),
    Nodes,
    FailedNodes,
    Maintenance,
    Rollout { application: String, folder: String },
    Backup,
    Usage,
    Token,
}

impl<'a> Status<'a> {
    /// `None`: the caller may see nothing, so no answer would mean that all is well.
    pub(crate) fn new(sources: Sources<'a>) -> Option<Self> {
        let resources = [Resource::Operator, Resource::Node, Resource::Key];
        if !resources.into_iter().any(|it| sources.may_read_some(it)) {
            return None;
        }
        let quorum = Quorum::new(&sources);
        let (catalog, of_catalog) = CatalogHealth::examine(&sources, &quorum);
        let mut this = Self { sources, quorum, catalog, problems: Vec::new(), omitted: 0 };
        this.add_findings();
        this.add_outage();
        this.add_rollouts();
        this.problems.extend(of_catalog);
        this.add_services_without_instances();
        if sources.is_operator() {
            this.add_unhealthy_servers();
            this.add_overdue_backup();
        }
        sort::by_key(&mut this.problems, |it| it.finding.severity);
        this.omitted = this.problems.len().saturating_sub(PROBLEMS_MAX);
        this.problems.truncate(PROBLEMS_MAX);
        Some(this)
    }

    /// That of the worst problem. `None`: there are only notices.
    pub(crate) fn severity(&self) -> Option<Severity> {
        self.problems.first().map(|it| it.finding.severity).filter(|it| *it != Notice)
    }

    /// The name of the leader. Only operators may see it.
    pub(crate) fn leader(&self) -> Option<&str> {
        self.quorum.leader
    }

    /// The answer in one line.
    pub(crate) fn headline(&self) -> &str {
        match self.severity() {
            Some(_) => &self.problems[0].finding.problem,
            None if self.is_complete() => "All is well.",
            None => "All that this token may see is well.",
        }
    }

    fn is_complete(&self) -> bool {
        let all = [Resource::Operator, Resource::Node, Resource::Service, Resource::Key];
        self.sources.rows.permissions().reads_all(&all)
    }

    /// Adds the findings of the diagnosis that the catalog does not explain.
    fn add_findings(&mut self) {
        let permissions = self.sources.rows.permissions();
        for finding in &self.sources.diagnosis.findings {
            let Finding { kind, subject, .. } = finding;
            let is_repeated = kind == "clients_failed" && self.sources.may_read_all(Resource::Node)
                || kind == "server_down" && self.catalog.failed_nodes.contains(subject);
            // The diagnosis may be older than the last election.
            let is_over = finding.is_outage() && self.quorum.leader.is_some();
            if self.sources.is_operator() && !finding.is_about_service() && !is_repeated && !is_over
            {
                self.add(finding.clone().shown_to(permissions), DetailsLink::Diagnosis);
            }
        }
    }

    /// Only the diagnosis knows that clients still look up a service which the catalog no longer has.
    fn add_services_without_instances(&mut self) {
        let Sources { rows, now, diagnosis, .. } = self.sources;
        let (mut names, mut is_needed) = (Vec::new(), false);
        for Finding { subject, .. } in diagnosis.findings.iter().filter(|it| it.is_about_service())
        {
            let is_gone = rows.snapshot().all().statuses(subject).next().is_none();
            if let Some(last) = rows.service_history(subject).last().filter(|_| is_gone) {
                names.push(subject);
                // Without lookups, the finding would have ended by now.
                is_needed |= last.at + SEEN_MEMORY + DIAGNOSIS_DELAY_MAX < now;
            }
        }
        let problem = match names[..] {
            [] => return,
            [name] => format!("The service {name} has lost all its instances."),
            _ => format!("These services have lost all their instances: {}.", list(&names)),
        };
        let (severity, advice) = match is_needed {
            true => (
                Critical,
                "Clients still look them up. Start the instances, or stop those clients.",
            ),
            false => {
                (Warning, "If you have removed them on purpose, this warning ends within a minute.")
            }
        };
        let subject = if let [name] = names[..] { name.as_str() } else { "" };
        self.add(
            severity.finding("service_down", subject, problem, advice),
            DetailsLink::Service(names[0].clone()),
        );
    }

    /// A diagnosis takes some seconds to notice that there is no leader, and only operators see it.
    fn add_outage(&mut self) {
        if self.quorum.leader.is_some() || self.problems.iter().any(|it| it.finding.is_outage()) {
            return;
        }
        let mut problem = "There is no leader, so only stale reads work.".to_owned();
        if self.sources.is_operator() && !self.quorum.unhealthy.is_empty() {
            problem += &format!(" These servers do not answer: {}.", list(&self.quorum.unhealthy));
        }
        let advice = "An election takes some seconds. If this lasts, start the missing servers.";
        let finding = Critical.finding("no_leader", "", problem, advice);
        self.problems.insert(0, Problem { finding, details: DetailsLink::Diagnosis });
    }

    fn add_rollouts(&mut self) {
        for HaltedRollout { application, instance, reason, is_running, folder, .. } in
            self.sources.rollouts
        {
            let reason = super::services::shortened(reason).trim_end_matches('.');
            let problem = format!(
                "The rollout of {application} is halted, because {instance} has failed with the current keys: {reason}."
            );
            let advice = "Correct the keys, or resume the rollout if the cause lay elsewhere.";
            let severity = if *is_running { Critical } else { Warning };
            let details =
                DetailsLink::Rollout { application: application.clone(), folder: folder.clone() };
            self.add(severity.finding("rollout_halted", application, problem, advice), details);
        }
    }

    /// Names the servers that no other problem names yet.
    fn add_unhealthy_servers(&mut self) {
        for name in self.quorum.unhealthy.clone() {
            let is_named = self.problems.iter().any(|it| it.finding.subject == name);
            if self.quorum.leader.is_some()
                && !is_named
                && !self.catalog.failed_nodes.contains(name)
            {
                let problem = format!("The server {name} is not healthy at the moment.");
                let advice = "That is normal while it restarts.";
                self.add(
                    Notice.finding("server_unhealthy", name, problem, advice),
                    DetailsLink::Servers,
                );
            }
        }
    }

    fn add_overdue_backup(&mut self) {
        let (now, has_cause) =
            (self.sources.now, |it: &Problem| it.finding.kind == "backup_failed");
        let is_explained =
            |it: &BackupRecord| it.path.is_some() && self.problems.iter().any(has_cause);
        let mut all = self.sources.diagnosis.backups.iter();
        let Some(record) = all.find(|it| it.is_overdue(now) && !is_explained(it)) else { return };
        let (age, interval) =
            (period(record.age(now)), period(record.interval.unwrap_or_default()));
        let (source, advice) = if record.path.is_some() {
            ("the servers", "Check that each server has the block backup.")
        } else {
            ("the snapshot agent", "Start it again.")
        };
        let problem = format!(
            "The backups of {source} have stopped: the last one is {age} old, and one is due every {interval}."
        );
        let advice = &format!(
            "{advice} If you have ended them on purpose, `tribune snapshot save` ends this warning."
        );
        self.add(Warning.finding("backup_overdue", "", problem, advice), DetailsLink::Backup);
    }

    fn add(&mut self, finding: Finding, details: DetailsLink) {
        self.problems.push(Problem { finding, details });
    }

    fn backup(&self) -> Option<&'a BackupRecord> {
        self.sources.diagnosis.backups.first().filter(|_| self.sources.is_operator())
    }
}

impl Sources<'_> {
    fn is_operator(&self) -> bool {
        self.may_read_all(Resource::Operator)
    }

    fn may_read_all(&self, resource: Resource) -> bool {
        self.rows.permissions().reads_all(&[resource])
    }

    fn may_read_some(&self, resource: Resource) -> bool {
        Access::Read <= self.rows.permissions().most(resource, b"")
    }

    fn is_healthy(&self, server: &ServerHealth) -> bool {
        if self.leads { server.healthy } else { server.status == SerfStatus::Alive }
    }
}

impl DetailsLink {
    /// The command without `tribune`, and its argument.
    pub(crate) fn command(&self) -> (&'static str, &str) {
        match self {
            Self::Diagnosis => ("operator diagnose", ""),
            Self::Servers => ("operator autopilot health", ""),
            Self::Services => ("services list -failing", ""),
            Self::Service(name) => ("services show", name),
            Self::Nodes => ("members", ""),
            Self::FailedNodes => ("members -status=failed", ""),
            Self::Maintenance => ("maint -all", ""),
            Self::Rollout { application, .. } => ("delivery status", application),
            Self::Backup => ("snapshot save", "FILE"),
            Self::Usage => ("operator usage instances", ""),
            Self::Token => ("acl token read -self", ""),
        }
    }

    pub(crate) fn link(&self, links: &Links) -> String {
        match self {
            Self::Diagnosis | Self::Servers | Self::Backup | Self::Usage => {
                links.section(Section::Cluster)
            }
            Self::Services | Self::Token => links.section(Section::Services),
            Self::Service(name) => links.service(name),
            Self::Nodes | Self::FailedNodes | Self::Maintenance => links.section(Section::Nodes),
            Self::Rollout { folder, .. } => links.key(folder.as_bytes()),
        }
    }
}

/// How long a finding can outlast its problem.
const DIAGNOSIS_DELAY_MAX: Duration = Duration::from_secs(20);

const PROBLEMS_MAX: usize = 100;
