//! The autopilot: the health of the servers, votes for new servers, and the removal of dead ones.
//!
//! The leader checks all servers every two seconds. A server is *healthy* if it is alive, has answered a
//! moment ago, and its log is close to the leader's and grows while it lacks entries.
//! A server without a vote gets one after it was healthy
//! for long enough. A dead server is removed if enough voters remain. Otherwise it would still count for
//! the size of the quorum, and the cluster would survive fewer failures. Each check decides on one change
//! at most.
//!
//! A new vote beside a dead voter would raise the quorum, and the next failure would stop the cluster. So a promotion
//! waits until each silent voter has answered, or counts as dead. Its removal then comes first, if it is possible.

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_base::id::{Index, LogId, ServerId};
use tribune_base::time::{Duration, Instant};
use tribune_state::Autopilot as Settings;

/// What the leader knows about a server at one moment.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::server) struct ServerObservation {
    /// The server.
    pub(in crate::server) id: ServerId,
    /// Whether it has a vote.
    pub(in crate::server) voter: bool,
    /// Whether the server is alive. Always true for the leader.
    pub(in crate::server) alive: bool,
    /// Whether the gossip pool expects the server back after a failure. Not so after `leave` or `force-leave`.
    pub(in crate::server) may_return: bool,
    /// Whether it must not get a vote.
    pub(in crate::server) read_replica: bool,
    /// The time since its last response to the leader. Zero for the leader, `None` if there was none.
    pub(in crate::server) last_contact: Option<Duration>,
    /// The last entry of its log that the leader knows of.
    pub(in crate::server) last_log: LogId,
}

/// A change of the Raft configuration for the leader to make.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::server) enum Decision {
    /// Give the server a vote.
    Promote(ServerId),
    /// Remove the server.
    Remove(ServerId),
}

/// The health of a server, and since when.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::server) struct Health {
    /// Whether the server is healthy.
    pub(in crate::server) healthy: bool,
    /// When `healthy` last changed, or when this leader first checked the server.
    pub(in crate::server) since: Instant,
    /// When the leader found that the server is not alive. `None` if it is alive.
    missing_since: Option<Instant>,
    /// The end of the server's log at the last check.
    last: Index,
}

/// The health of all servers. A new leader starts without any.
#[derive(Debug)]
pub(in crate::server) struct Autopilot {
    /// A healthy server may be silent for this long beyond the threshold: at least between two heartbeats.
    silence_allowance: Duration,
    servers: BTreeMap<ServerId, Health>,
    healthy: bool,
    failure_tolerance: usize,
    /// The end of the leader's log at the last check. Healthy servers may still miss later entries.
    expected: Option<Index>,
    next_check: Instant,
}

impl Autopilot {
    /// The state of a new leader. The first check is due at `now`.
    pub(in crate::server) fn new(now: Instant, silence_allowance: Duration) -> Self {
        Self {
            silence_allowance,
            servers: BTreeMap::new(),
            healthy: false,
            failure_tolerance: 0,
            expected: None,
            next_check: now,
        }
    }

    /// Checks all servers, including the leader, whose log ends at `leader`. Returns a change to make, if
    /// any. Returns none before the next check is due. If the caller cannot make the change, a later check
    /// returns it again.
    pub(in crate::server) fn check(
        &mut self,
        now: Instant,
        settings: &Settings,
        leader: LogId,
        servers: &[ServerObservation],
    ) -> Option<Decision> {
        // A server can lose its log, leave and return between two checks. Its earlier health says nothing then.
        self.servers.retain(|id, health| {
            servers.iter().any(|it| it.id == *id && health.last <= it.last_log.index)
        });
        if now < self.next_check {
            return None;
        }
        self.next_check = now + CHECK_INTERVAL;
        for server in servers {
            let healthy = self.is_healthy_now(settings, leader, server);
            self.update(now, server, healthy);
        }
        self.expected = Some(leader.index);
        self.summarize(servers);
        self.decide(now, settings, servers)
    }

    /// The change to make, by the health at the last check.
    pub(super) fn decide(
        &self,
        now: Instant,
        settings: &Settings,
        servers: &[ServerObservation],
    ) -> Option<Decision> {
        let removal = self.server_to_remove(now, settings, servers).map(Decision::Remove);
        removal.or_else(|| self.server_to_promote(now, settings, servers).map(Decision::Promote))
    }

    /// When the next check is due.
    pub(in crate::server) const fn poll_timeout(&self) -> Instant {
        self.next_check
    }

    /// The health of a server. `None` if it was not a member at the last check.
    pub(in crate::server) fn server(&self, id: ServerId) -> Option<Health> {
        self.servers.get(&id).copied()
    }

    /// Whether all servers are healthy.
    pub(in crate::server) const fn is_healthy(&self) -> bool {
        self.healthy
    }

    /// How many more voters may fail while the others still have a quorum.
    pub(in crate::server) const fn failure_tolerance(&self) -> usize {
        self.failure_tolerance
    }

    fn is_healthy_now(
        &self,
        settings: &Settings,
        leader: LogId,
        server: &ServerObservation,
    ) -> bool {
        let expected = self.expected.unwrap_or(leader.index).min(leader.index);
        let enough = expected.0.saturating_sub(settings.max_trailing_logs);
        let last = server.last_log.index;
        let is_stuck = last < expected && self.server(server.id).is_some_and(|it| last <= it.last);
        server.alive
            && !is_stuck
            && !self.is_silent(settings, server)
            && server.last_log.term == leader.term
            && enough <= last.0
    }

    fn is_silent(&self, settings: &Settings, server: &ServerObservation) -> bool {
        let silence_max = settings.last_contact_threshold.saturating_add(self.silence_allowance);
        server.last_contact.is_none_or(|it| silence_max < it)
    }

    /// Whether one of all `servers` has been missing for too long. If another one waits for its vote, the time counts
    /// from the last response.
    fn is_dead(
        &self,
        now: Instant,
        settings: &Settings,
        server: &ServerObservation,
        servers: &[ServerObservation],
    ) -> bool {
        let since = self.server(server.id).and_then(|it| it.missing_since);
        let Some(since) = since.filter(|_| !server.alive) else { return false };
        let may_vote = servers.iter().filter(|it| it.voter || !it.read_replica).count();
        let is_needed = server.voter && server.may_return && may_vote == 3;
        let wait = if is_needed { THIRD_DEAD_AFTER } else { DEAD_AFTER };
        let has_successor = servers.iter().any(|it| self.is_stable(now, settings, it));
        since + wait <= now || has_successor && server.last_contact.is_some_and(|it| wait <= it)
    }

    /// Whether a server without a vote was healthy for long enough to get one.
    fn is_stable(&self, now: Instant, settings: &Settings, server: &ServerObservation) -> bool {
        let health = self.server(server.id).filter(|it| it.healthy);
        !server.voter
            && !server.read_replica
            && health.is_some_and(|it| it.since + settings.server_stabilization_time <= now)
    }

    fn update(&mut self, now: Instant, server: &ServerObservation, healthy: bool) {
        let last = server.last_log.index;
        let new = Health { healthy, since: now, missing_since: None, last };
        let health = self.servers.entry(server.id).or_insert(new);
        if health.healthy != healthy {
            *health = Health { healthy, since: now, ..*health };
        }
        health.last = last;
        health.missing_since = (!server.alive).then(|| health.missing_since.unwrap_or(now));
    }

    fn summarize(&mut self, servers: &[ServerObservation]) {
        let is_healthy = |it: &&ServerObservation| self.servers[&it.id].healthy;
        let voters = servers.iter().filter(|it| it.voter);
        let quorum = voters.clone().count() / 2 + 1;
        self.failure_tolerance = voters.filter(is_healthy).count().saturating_sub(quorum);
        self.healthy = servers.iter().all(|it| self.servers[&it.id].healthy);
    }

    /// Returns a dead server that can be removed safely.
    fn server_to_remove(
        &self,
        now: Instant,
        settings: &Settings,
        servers: &[ServerObservation],
    ) -> Option<ServerId> {
        if !settings.cleanup_dead_servers {
            return None;
        }
        let mut dead = servers.iter().filter(|it| self.is_dead(now, settings, it, servers));
        if let Some(server) = dead.clone().find(|it| !it.voter) {
            return Some(server.id);
        }
        // Remove all dead voters or none. After removing only some of them, the cluster would survive fewer
        // failures than its size suggests.
        let voter_count = servers.iter().filter(|it| it.voter).count();
        let dead_count = dead.clone().count();
        let few = dead_count <= voter_count.saturating_sub(1) / 2;
        let stay = (voter_count - dead_count) as u64;
        dead.next().filter(|_| few && settings.min_quorum <= stay).map(|it| it.id)
    }

    /// Whether a voter is silent, and may soon count as dead.
    fn has_voter_in_doubt(
        &self,
        now: Instant,
        settings: &Settings,
        servers: &[ServerObservation],
    ) -> bool {
        let is_recent = |health: Health| health.healthy || now < health.since + DOUBT_MAX;
        let is_in_doubt = |it: &ServerObservation| {
            it.voter
                && self.is_silent(settings, it)
                && !self.is_dead(now, settings, it, servers)
                && self.server(it.id).is_none_or(is_recent)
        };
        servers.iter().any(is_in_doubt) && !bug!(I25)
    }

    /// Returns a server that may get a vote now.
    fn server_to_promote(
        &self,
        now: Instant,
        settings: &Settings,
        servers: &[ServerObservation],
    ) -> Option<ServerId> {
        if bug!(M17) || self.has_voter_in_doubt(now, settings, servers) {
            return None;
        }
        servers.iter().find(|it| self.is_stable(now, settings, it)).map(|it| it.id)
    }
}

/// The time between two checks of the servers.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a server must be missing to count as dead. The leader only knows that a missing server is
/// silent, and so is one that restarts.
const DEAD_AFTER: Duration = Duration::from_secs(10);

/// The same for one of three servers. Its removal does not make the quorum smaller, but the cluster would
/// survive no failure until the server has returned and got its vote again.
const THIRD_DEAD_AFTER: Duration = Duration::from_secs(600);

/// How long a promotion waits for a silent voter. One that gossip still sees never counts as dead.
const DOUBT_MAX: Duration = Duration::from_secs(40);

#[cfg(test)]
mod tests;
