//! What has happened to an agent in the last minutes.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use tribune_base::time::{Duration, Instant};

use super::{BackupRecord, Finding};
use crate::v1::agent::{Counter, Measures};

/// The recent past of an agent.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    /// The oldest first.
    incidents: VecDeque<(Instant, Incident)>,
    /// The numbers of the process in the last [`WINDOW`], the oldest first.
    samples: VecDeque<(Instant, Measures)>,
    /// The ports of servers that this agent could not reach in its last diagnosis.
    pub(super) closed_ports: Vec<Finding>,
    /// Why the last scheduled backup has failed.
    pub(super) backup_error: Option<String>,
    /// Why this client agent cannot save the certificate that it uses.
    pub(super) certificate_error: Option<String>,
    /// The newest one of each kind.
    pub(super) backups: Vec<BackupRecord>,
    /// That of this server's schedule.
    pub(super) backup_interval: Option<Duration>,
    /// When and why the issuer of each auth method has failed, unless a login has worked since. Names are in lower case.
    pub(super) issuer_errors: BTreeMap<String, (Instant, String)>,
    /// Why the other agents refuse this one.
    pub(super) exclusion: Option<Exclusion>,
    /// Whether this server may lack entries that it has acknowledged.
    pub(super) is_log_incomplete: bool,
    /// When this server has last found damage on its disk, and where.
    pub(super) damage: Option<(Instant, String)>,
    /// When the last pass of the scrub has ended.
    pub(super) scrubbed_at: Option<Instant>,
    /// When the agent at each address has last shown a certificate of an unknown authority.
    pub(super) foreign_authorities: BTreeMap<SocketAddr, Instant>,
    /// A sentence about the heaviest caller of the last minute.
    pub(super) heaviest_caller: Option<String>,
}

/// Why the other agents refuse an agent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Exclusion {
    /// An operator has evicted it.
    Evicted,
    /// It is a server whose cluster key is not the one that its log names.
    ForeignKey,
}

/// An event that may be a sign of a problem.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Incident {
    /// The member of the LAN pool with this name has failed.
    MemberFailed(String),
    /// This server has become the leader, or follows one again.
    NewLeader,
    /// This agent and another one do not accept each other.
    Refused {
        /// The address of the other agent.
        address: String,
        /// The reason, for operators.
        reason: String,
    },
}

impl Journal {
    /// Adds an incident.
    pub fn record(&mut self, now: Instant, incident: Incident) {
        if self.incidents.len() == INCIDENTS_MAX {
            self.incidents.pop_front();
        }
        self.incidents.push_back((now, incident));
    }

    /// Adds the numbers of the process since its start. The caller does so every few seconds.
    pub fn sample(&mut self, now: Instant, total: Measures) {
        while self.samples.pop_front_if(|it| WINDOW < now.since(it.0)).is_some() {}
        self.samples.push_back((now, Measures { requests: Vec::new(), ..total }));
    }

    /// Stores whether the other agents refuse this one.
    pub const fn set_exclusion(&mut self, exclusion: Option<Exclusion>) {
        self.exclusion = exclusion;
    }

    /// Stores the result of [`Traffic::heaviest_caller`](crate::traffic::Traffic::heaviest_caller).
    pub fn set_heaviest_caller(&mut self, sentence: Option<String>) {
        self.heaviest_caller = sentence;
    }

    /// The agent at `address` has shown a certificate of an unknown authority.
    pub fn on_foreign_authority(&mut self, now: Instant, address: SocketAddr) {
        self.foreign_authorities.retain(|_, at| now.since(*at) <= WINDOW);
        self.foreign_authorities.insert(address, now);
    }

    /// A scheduled backup has ended, with this error if it failed.
    pub fn on_backup(&mut self, error: Option<String>) {
        self.backup_error = error;
    }

    /// This client agent has tried to save its certificate, with this error if it failed.
    pub fn on_certificate_saved(&mut self, error: Option<String>) {
        self.certificate_error = error;
    }

    /// The incidents that are at most `age` old.
    pub(super) fn incidents(&self, now: Instant, age: Duration) -> impl Iterator<Item = &Incident> {
        self.incidents.iter().filter(move |it| now.since(it.0) <= age).map(|it| &it.1)
    }

    /// The part of `total` that belongs to the last [`WINDOW`].
    pub(super) fn recent(&self, total: &Measures) -> Measures {
        self.samples.front().map_or_else(|| total.clone(), |it| total.since(&it.1))
    }

    /// Whether the last probes of other members have all needed a detour, and most have succeeded with it.
    pub(super) fn loses_packets(&self, total: &Measures) -> bool {
        let mut periods = self.samples.iter().rev().map(|it| total.since(&it.1));
        periods.find(|it| PROBES_MIN <= it.count(Counter::Probes)).is_some_and(|it| {
            let probes = it.count(Counter::Probes);
            // One probe may be in progress.
            probes <= it.count(Counter::ProbesIndirect) + 1
                && it.count(Counter::ProbesFailed) < probes / 2
        })
    }
}

/// How long measurements count as recent.
const WINDOW: Duration = Duration::from_secs(60);

/// Fewer lost probes in a row may be chance.
const PROBES_MIN: u64 = 10;

/// The oldest incident is discarded at this number.
const INCIDENTS_MAX: usize = 4_096;
