//! `/v1/operator/diagnose`: what is wrong with a datacenter, and what the operator can do.
//!
//! ```text
//!   incidents, samples ──> Journal ──> Report of this agent ──┐
//!   Reports of the servers, or their silence ──> Contacts ────┴──> Diagnosis
//! ```
//!
//! An agent finds the problems of its own machine itself (`own.rs`). Problems between agents follow from the
//! reports of all servers (`cluster.rs`). No step needs a leader. Servers also watch the services (`services.rs`).
//! `docs/findings.md` lists all kinds. `status.rs` joins the findings with the health of the catalog.

mod backup;
mod bridge;
mod cluster;
mod damage;
mod journal;
mod lasting;
mod login;
mod own;
mod services;
pub(crate) mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use minicbor::{Decode, Encode};
use tribune_base::id::LogId;
use tribune_base::time::{Duration, WallTime};

use crate::wire::http::Response;
use crate::wire::json::{Json, object};

pub use backup::BackupRecord;
pub use bridge::{BRIDGE_SESSION, COPY_MARK, COPY_NOTE, SYNC_MARK, Writer, written_nodes};
pub use cluster::{Contact, SPLIT_ADVICE, contacts, diagnose};
pub use journal::{Exclusion, Incident, Journal};
pub use lasting::Lasting;
pub use own::engine_unreachable;
pub use own::gossip_blocked;
pub use services::{DownServices, OutageTracker, has_lost_all_instances};

/// The problems that an agent has found.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Diagnosis {
    /// The name of that agent.
    pub node: String,
    /// The most severe one first. No two have the same kind and subject.
    pub findings: Vec<Finding>,
    /// The servers that have answered, by name, with their [flush time](Report::flush).
    pub servers: BTreeMap<String, Option<Duration>>,
    /// Those with a [pass of the scrub](Report::scrub_age), and its age.
    pub scrub_ages: BTreeMap<String, Duration>,
    /// The newest backups, the newer one first. The process adds them when it publishes a diagnosis.
    pub backups: Vec<BackupRecord>,
}

/// A problem.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(map)]
pub struct Finding {
    /// How urgent it is.
    #[n(1)]
    pub severity: Severity,
    /// A name for alerts, such as `disk_full`. It is a text, so that an agent can pass on the findings of a
    /// newer release.
    #[n(2)]
    pub kind: String,
    /// The node or datacenter that has the problem. Empty: this datacenter.
    #[n(3)]
    pub subject: String,
    /// What is wrong, in whole sentences.
    #[n(4)]
    pub problem: String,
    /// What the operator can do, in whole sentences.
    #[n(5)]
    pub advice: String,
}

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(index_only)]
pub enum Severity {
    /// Requests fail, or will fail soon.
    #[n(1)]
    Critical,
    /// The cluster works, but slowly or with less reserve.
    #[n(2)]
    Warning,
    /// This also occurs in normal operation.
    #[n(3)]
    Notice,
}

/// What an agent says about itself.
#[derive(Clone, Debug, Default, Eq, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Report {
    /// The name of the agent.
    #[n(1)]
    pub node: String,
    /// The clock of its machine.
    #[n(2)]
    pub time: WallTime,
    /// Whether it is a server that leads or follows a leader.
    #[n(3)]
    pub has_leader: bool,
    /// The voters of its Raft configuration. Empty if it has no log, or has halted.
    #[n(4)]
    pub voters: Vec<SocketAddr>,
    /// The median time to make a batch of the log durable: in the last minute, or else since the start.
    #[n(5)]
    pub flush: Option<Duration>,
    /// The problems that only this agent can see.
    #[n(6)]
    pub findings: Vec<Finding>,
    /// The end of the log of a server.
    #[n(7)]
    pub last: Option<LogId>,
    /// The newest backups that it has heard of.
    #[n(8)]
    pub backups: Option<Vec<BackupRecord>>,
    /// The time since a server has last read all its files. Releases up to 0.4.0 never do.
    #[n(9)]
    pub scrub_age: Option<Duration>,
}

impl Report {
    /// The part that each agent of the datacenter may see. Gossip and `/v1/status` show as much.
    #[must_use]
    pub fn without_problems(self) -> Self {
        let problem = format!("{} has not shown its own problems.", self.node);
        let advice =
            "Use a token of the cluster with operator:read, or run the diagnosis at a server.";
        let findings = vec![Severity::Notice.finding("withheld", &self.node, problem, advice)];
        Self { flush: None, findings, backups: None, scrub_age: None, ..self }
    }
}

impl Diagnosis {
    /// The response of the endpoint.
    pub fn response(&self, pretty: bool) -> Response {
        let servers: Vec<_> = self.servers.keys().collect();
        Json::of(&object! { "Node": self.node, "Servers": servers, "Findings": self.findings })
            .response(pretty)
    }
}

object! { Finding, it =>
    "Severity": it.severity.name(),
    "Kind": it.kind,
    "Subject": it.subject,
    "Problem": it.problem,
    "Advice": it.advice,
}

impl Finding {
    /// Whether this explains why the agent has no leader.
    pub fn is_outage(&self) -> bool {
        ["no_cluster", "no_leader", "no_quorum", "no_servers"].contains(&self.kind.as_str())
    }

    /// Whether the subject takes no part in its cluster, and so cannot tell whether that works.
    pub fn is_exclusion(&self) -> bool {
        ["evicted", "cluster_key"].contains(&self.kind.as_str()) || self.is_halt()
    }

    /// Whether the subject is a server that runs, but does not vote or answer until an operator acts.
    fn is_halt(&self) -> bool {
        ["server_diverged", "server_superseded"].contains(&self.kind.as_str())
    }

    /// Whether this stands for the findings that a server has not shown.
    pub fn is_withheld(&self) -> bool {
        self.kind == "withheld"
    }

    /// Whether this is about a port of a server that another agent cannot reach.
    pub fn is_closed_port(&self) -> bool {
        self.kind == "port_closed"
    }

    /// Whether both describe the same problem, perhaps with other numbers.
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.kind, &self.subject) == (&other.kind, &other.subject)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.problem, self.advice)
    }
}

impl Severity {
    /// The name in JSON and in the labels of metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Notice => "notice",
        }
    }

    /// A finding of this severity.
    pub fn finding(self, kind: &str, subject: &str, problem: String, advice: &str) -> Finding {
        let (kind, subject, advice) = (kind.to_owned(), subject.to_owned(), advice.to_owned());
        // Names come from other agents, and must not control a terminal or forge lines of the log.
        let [problem, advice] =
            [problem, advice].map(|it| it.replace(tribune_base::text::is_control_or_bidi, " "));
        Finding { severity: self, kind, subject, problem, advice }
    }
}

/// Joins the first names with commas, and counts the others.
pub fn list(names: &[impl AsRef<str>]) -> String {
    let first: Vec<_> = names.iter().take(NAMES_MAX).map(AsRef::as_ref).collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        others => format!("{} and {others} more", first.join(", ")),
    }
}

/// The kind of the finding about an agent whose changes the servers refuse. Its text names services and checks.
pub const REGISTRATION_REFUSED: &str = "registration_refused";

/// The member tag of a client agent that has problems.
pub const PROBLEMS_TAG: &str = "problems";

/// The maximum number of names in a sentence, and of one agent's findings about members of one kind.
const NAMES_MAX: usize = 8;
