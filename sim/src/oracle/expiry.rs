//! Sessions, lock delays and keys with a TTL end neither early (EX-1) nor late (EX-2).
//!
//! **Not early.** The model ends them by the clock in the log entries. So it is enough that this clock is
//! never faster than the fastest server's, and that a session outlives each acknowledged renewal by its TTL.
//!
//! **Not late.** Each has a [`Countdown`] here, which runs only while a leader could commit its end at once.

use std::collections::BTreeMap;

use bytes::Bytes;
use tribune_base::id::{Index, LogId, SessionId, Term};
use tribune_base::time::{Duration, Instant, LeaderTime};
use tribune_state::{Command, Entry, session};

use super::model::{State, lifetime, ttl};
use super::{After, Report};
use crate::plan::Knobs;
use crate::time::SimTime;

#[derive(Debug, Default)]
pub(crate) struct Expiry {
    /// The highest speed of any clock, in thousandths.
    rate_max: u32,
    /// Whether a leader with a lease is the only one, so that the next one covers its renewals.
    trusts_leases: bool,
    /// When a leader's log first ended with this term and index.
    proposed: BTreeMap<(Term, Index), SimTime>,
    /// The largest lag so far of the log's clock behind the fastest possible clock.
    lag: Duration,
    sessions: BTreeMap<SessionId, SessionTimes>,
    countdowns: BTreeMap<Expiring, Countdown>,
    leader: Leader,
}

#[derive(Debug)]
struct SessionTimes {
    ttl: Duration,
    /// When the client sent the last renewal that was acknowledged.
    renewed: Option<SimTime>,
    expired: Option<SimTime>,
}

#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Expiring {
    Session(SessionId),
    LockDelay(Bytes, LeaderTime),
    Key(Bytes, LeaderTime),
}

#[derive(Debug)]
struct Countdown {
    length: Duration,
    elapsed: Duration,
    /// The part of `elapsed` that no log entry has recorded.
    unsaved: Duration,
    /// Whether only the current leader knows the last renewal, so that the next one may start from zero.
    may_restart: bool,
}

/// The newest leader, after its last step.
#[derive(Debug, Default)]
struct Leader {
    term: Term,
    local: Instant,
    /// Whether it has applied its whole log.
    is_idle: bool,
    /// Whether its log takes no entries, and when it tries again at the latest.
    is_blocked: bool,
    retry_at: Instant,
}

impl Expiry {
    pub(crate) fn new(knobs: &Knobs) -> Self {
        Self { rate_max: knobs.rate_max, trusts_leases: !knobs.drift_exceeded, ..Self::default() }
    }

    /// Forgets the leaders of the terms after `term`, which are lost.
    pub(crate) fn forget_after(&mut self, term: Term) {
        self.proposed.retain(|it, _| it.0 <= term);
        self.leader = Leader::default();
    }

    /// Advances the countdowns by the time since the leader's last step.
    pub(crate) fn on_leader_step(
        &mut self,
        report: &mut Report,
        it: &After<'_>,
        refuses_entries: bool,
    ) {
        let (raft, leader) = (it.agent.raft(), &mut self.leader);
        let (term, last) = (raft.term(), raft.last().index);
        self.proposed.entry((term, last)).or_insert(report.now);
        if term < leader.term {
            return;
        }
        if leader.term < term {
            *leader = Leader { term, ..Leader::default() };
            self.countdowns.values_mut().for_each(Countdown::on_election);
        }
        if leader.is_blocked {
            leader.retry_at = it.local + RETRY;
        }
        let passed = it.local.since(leader.local).min(STEP_MAX);
        if leader.is_idle && leader.retry_at <= leader.local {
            for (what, countdown) in &mut self.countdowns {
                countdown.elapsed += passed;
                countdown.unsaved += passed;
                let is_saved =
                    countdown.may_restart || countdown.unsaved <= countdown.loss_max() + LATE_MAX;
                report.require(is_saved, "EX-2", || {
                    format!("an election would delay {what:?} too much: {countdown:?}")
                });
                report.require(countdown.elapsed <= countdown.length + LATE_MAX, "EX-2", || {
                    format!("{what:?} has not ended in term {term}: {countdown:?}")
                });
            }
        }
        let is_log_full = raft.config().uncommitted_entries_max <= last.0 - raft.commit().0;
        leader.is_blocked = refuses_entries || is_log_full || raft.transferring_to().is_some();
        (leader.local, leader.is_idle) = (it.local, it.version.applied == last);
    }

    /// Checks a committed entry. `model` has applied it.
    pub(crate) fn on_committed(
        &mut self,
        report: &mut Report,
        id: LogId,
        entry: &Entry,
        model: &State,
    ) {
        self.check_clock(report, id, model.clock);
        for id in &model.effects.sessions {
            if let Some(ttl) = model.sessions.get(id).and_then(|it| ttl(&it.0)) {
                self.sessions.insert(*id, SessionTimes { ttl, renewed: None, expired: None });
            } else if entry.commands.contains(&session::Command::Expire.into()) {
                let now = report.now;
                self.update_session(report, *id, |it| it.expired = Some(now));
            }
        }
        self.update_countdowns(model);
        if let [Command::Session(session::Command::Renew(id))] = entry.commands[..] {
            self.on_renewed(id);
        }
    }

    /// Records that a leader has renewed a session.
    pub(crate) fn on_renewed(&mut self, id: SessionId) {
        if let Some(it) = self.countdowns.get_mut(&Expiring::Session(id)) {
            (it.elapsed, it.may_restart) = (Duration::ZERO, true);
        }
    }

    /// Checks the acknowledgement of a renewal that a client sent at `sent`.
    pub(crate) fn on_acknowledged(&mut self, report: &mut Report, id: SessionId, sent: SimTime) {
        if self.trusts_leases {
            self.update_session(report, id, |it| it.renewed = Some(sent));
        }
    }

    fn update_session(
        &mut self,
        report: &mut Report,
        id: SessionId,
        update: impl FnOnce(&mut SessionTimes),
    ) {
        let Some(it) = self.sessions.get_mut(&id) else { return };
        update(it);
        if let (Some(renewed), Some(expired)) = (it.renewed, it.expired) {
            report.require(
                it.ttl <= expired.since(renewed) * self.rate_max / 1_000,
                "EX-1",
                || format!("session {id} has expired early: {it:?}"),
            );
        }
    }

    fn check_clock(&mut self, report: &mut Report, id: LogId, clock: LeaderTime) {
        // The leader may have stepped down in the step in which it proposed the entry.
        let mut later = self.proposed.range((id.term, id.index)..=(id.term, Index(u64::MAX)));
        let Some((_, proposed)) = later.next() else { return };
        let fastest = Duration::from_nanos(proposed.0) * self.rate_max / 1_000;
        let clock = clock.since(LeaderTime(0));
        report.require(clock + self.lag <= fastest + ROUNDING, "EX-1", || {
            format!("the clock of the log jumps ahead to {clock:?} at {id}, proposed at {proposed}")
        });
        self.lag = self.lag.max(fastest.saturating_sub(clock));
    }

    fn update_countdowns(&mut self, model: &State) {
        let mut old = std::mem::take(&mut self.countdowns);
        let mut keep = |what, length, is_saved| {
            let new = Countdown {
                length,
                elapsed: Duration::ZERO,
                unsaved: Duration::ZERO,
                may_restart: false,
            };
            let mut countdown = old.remove(&what).unwrap_or(new);
            if is_saved {
                countdown.unsaved = Duration::ZERO;
            }
            self.countdowns.insert(what, countdown);
        };
        for (id, (session, due)) in &model.sessions {
            if let Some(length) = lifetime(session) {
                keep(Expiring::Session(*id), length, due.is_some());
            }
        }
        for (key, due) in &model.delays {
            keep(Expiring::LockDelay(key.clone(), *due), due.since(model.clock), true);
        }
        for (key, due) in model.rows.iter().filter_map(|(key, it)| Some((key, it.expiry?.due))) {
            keep(Expiring::Key(key.clone(), due), due.since(model.clock), true);
        }
    }
}

impl Countdown {
    fn on_election(&mut self) {
        let lost =
            if std::mem::take(&mut self.may_restart) { self.elapsed } else { self.loss_max() };
        (self.elapsed, self.unsaved) = (self.elapsed.saturating_sub(lost), Duration::ZERO);
    }

    /// Returns how much time an election may lose: the longest time between two log entries.
    fn loss_max(&self) -> Duration {
        (self.length / 8).max(Duration::from_secs(1)) + STEP_MAX
    }
}

/// The time between two steps counts up to this limit, because the leader may have been paused.
const STEP_MAX: Duration = Duration::from_millis(100);

/// How much longer than its length a countdown may run.
const LATE_MAX: Duration = Duration::from_millis(500);

/// How long a leader waits after its log has refused an entry.
const RETRY: Duration = Duration::from_secs(1);

/// The clock of the log counts whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);
