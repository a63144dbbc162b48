//! The expiry of sessions, lock delays, and keys with a TTL.
//!
//! The state contains their deadlines, and the leader commits a command when one has come. The deadlines
//! are [`LeaderTime`]s, which every log entry carries. If no client writes anything, this duty writes an
//! entry now and then, so that the next leader knows how far the countdowns are.
//!
//! The countdowns of sessions that are renewed in time are only here. A new leader puts all countdowns into
//! the state at once, because it may not lead long enough to see which sessions are late.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::operator::OperatorReply;
use tribune_api::session::{Status, unknown};
use tribune_base::bug;
use tribune_base::id::{Index, SessionId};
use tribune_base::time::{Duration, Instant, LeaderTime};
use tribune_state::session::Command;
use tribune_state::{Session, Snapshot};

use super::LeaderContext;
use crate::contract::reply::Reply;
use crate::cx::pending::{Pending, Proposer};
use crate::server::consensus::LeaderClock;
use crate::view::render::RequestId;

/// The timers of a leader.
#[derive(Debug)]
pub(crate) struct Expiry {
    clock: LeaderClock,
    /// When this server began to lead.
    began: LeaderTime,
    /// The sessions whose countdown is not in the state.
    renewals: BTreeMap<SessionId, Renewal>,
    /// Invariant: for each of `renewals`, when the session is late.
    late: BTreeSet<(Instant, SessionId)>,
    /// When the next deadline of the state comes, or an entry must carry the time.
    next: Instant,
    /// The last entry of this duty. The next one follows after it was applied.
    proposed: Index,
    is_proposing: bool,
}

/// The last renewal of a session.
#[derive(Clone, Copy, Debug)]
struct Renewal {
    at: Instant,
    late_at: Instant,
    /// The entry that ended the countdown in the state. Until it is applied, each renewal needs one.
    logged: Index,
}

impl Expiry {
    /// The timers of a new leader. The sessions that are not counted down in the state may have been renewed
    /// until the last moment of the earlier leader.
    pub(super) fn new(state: &Snapshot, clock: LeaderClock, now: Instant) -> Self {
        let mut this = Self {
            clock,
            began: clock.time(now),
            renewals: BTreeMap::new(),
            late: BTreeSet::new(),
            next: now,
            proposed: Index(0),
            is_proposing: false,
        };
        let sessions = state.all().sessions().1.filter(|it| state.session_due(it.id).is_none());
        sessions.filter(|_| !bug!(K02)).for_each(|it| this.take_over(it, now));
        this.schedule(state);
        this
    }

    /// Treats a session of the earlier leader as renewed now, and as late.
    fn take_over(&mut self, session: &Session, now: Instant) {
        if let Some(late_after) = session.late_after() {
            self.renewed(
                session.id,
                now,
                if bug!(L20) { late_after } else { Duration::ZERO },
                Index(0),
            );
        }
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        if self.is_proposing {
            return Instant::NEVER;
        }
        self.late.first().map_or(self.next, |(at, _)| self.next.min(*at))
    }

    /// Finds the next deadline, after the state has changed.
    pub(super) fn schedule(&mut self, state: &Snapshot) {
        self.is_proposing = state.log_index() < self.proposed;
        let due = state.expiries().map(|(at, _)| at).min();
        self.next = due.map_or(Instant::NEVER, |due| {
            let saved = state.clock();
            // An election loses the time since the last entry: at most half of this leadership.
            let interval = (due.since(saved) / 8).min(saved.since(self.began));
            let save_at = saved + interval.max(SAVE_INTERVAL_MIN);
            self.clock.instant(if bug!(L03) { due } else { due.min(save_at) })
        });
    }

    /// Commits what is due.
    pub(super) fn handle_timeout(&mut self, leader: &mut LeaderContext<'_>) {
        let now = leader.cx.now();
        if now < self.poll_timeout() {
            return;
        }
        let time = self.clock.time(now);
        let due = leader.replica.view().expiries().filter(|(at, _)| *at <= time);
        let mut commands: Vec<_> = due.map(|(_, it)| it).collect();
        let late = self.late_sessions(now);
        if !late.is_empty() {
            commands.push(Command::CountDown(late.clone()).into());
        }
        // Without commands, the entry carries the time.
        let proposed =
            if leader.consensus.is_disk_full() { None } else { leader.propose(commands).ok() };
        match proposed {
            Some(index) => {
                (self.proposed, self.is_proposing) = (index, true);
                late.into_iter().for_each(|(id, _)| self.forget(id));
            }
            None => self.postpone(now),
        }
    }

    /// The log accepts no entry now.
    fn postpone(&mut self, now: Instant) {
        self.next = now + RETRY;
        // Late sessions would be due at once.
        let late: Vec<_> = self.late.iter().take_while(|(at, _)| *at <= now).copied().collect();
        for (at, id) in late {
            self.late.remove(&(at, id));
            self.late.insert((self.next, id));
            if let Some(renewal) = self.renewals.get_mut(&id) {
                renewal.late_at = self.next;
            }
        }
    }

    fn renewed(&mut self, id: SessionId, now: Instant, late_after: Duration, logged: Index) {
        if bug!(L01) && self.renewals.contains_key(&id) {
            return;
        }
        self.forget(id);
        let late_at = now + late_after;
        self.renewals.insert(id, Renewal { at: now, late_at, logged });
        self.late.insert((late_at, id));
        debug_assert_eq!(self.late.len(), self.renewals.len(), "a renewal has not one timer");
    }

    fn forget(&mut self, id: SessionId) {
        if let Some(before) = self.renewals.remove(&id) {
            self.late.remove(&(before.late_at, id));
        }
    }

    /// The sessions that are late, with their last renewals.
    fn late_sessions(&self, now: Instant) -> Vec<(SessionId, LeaderTime)> {
        let late = self.late.iter().take_while(|(at, _)| *at <= now).take(LATE_MAX);
        let renewed = |it: &(Instant, SessionId)| {
            let renewal = self.renewals.get(&it.1)?;
            Some((it.1, self.clock.time(renewal.at)))
        };
        late.filter_map(renewed).collect()
    }

    /// How long a session lives without a renewal.
    pub(crate) fn remaining(
        &self,
        now: Instant,
        state: &Snapshot,
        session: &Session,
    ) -> Option<Duration> {
        let lifetime = session.lifetime()?;
        Some(match (state.session_due(session.id), self.renewals.get(&session.id)) {
            (Some(due), _) => due.since(self.clock.time(now)),
            (None, Some(renewal)) => (renewal.at + lifetime).since(now),
            (None, None) => lifetime,
        })
    }

    /// The time on the clock that deadlines in the state refer to.
    pub(crate) fn time(&self, now: Instant) -> LeaderTime {
        self.clock.time(now)
    }

    /// Renews a session for a client. The lease or a quorum has confirmed this leader, so the countdowns of a
    /// later one begin after the request has arrived.
    pub(crate) fn renew(
        &mut self,
        leader: &mut LeaderContext<'_>,
        client: RequestId,
        session: SessionId,
        pretty: bool,
    ) {
        let (now, state) = (leader.cx.now(), leader.replica.view());
        let Some(row) = state.all().session(session).1 else {
            return leader.cx.fail(client, unknown(session));
        };
        let Some(late_after) = row.late_after() else {
            let reply = self.describe(now, state, session);
            return leader.cx.reply(client, Reply::Operator { reply, pretty });
        };
        let applied = leader.replica.applied();
        let known = self.renewals.get(&session).filter(|it| it.logged <= applied);
        if let Some(logged) = known.map(|it| it.logged).or_else(|| bug!(L02).then_some(applied)) {
            self.renewed(session, now, late_after, logged);
            let reply = self.describe(now, state, session);
            return leader.cx.reply(client, Reply::Operator { reply, pretty });
        }
        // The state has a countdown for this session. Commit the renewal, or a later leader would end it.
        let (command, proposer) = (Command::Renew(session), Proposer::Client(client));
        match leader.propose_for(command, proposer) {
            Ok(index) => {
                self.renewed(session, now, late_after, index);
                let deadline = now + leader.cx.config().write_max;
                leader.cx.pending.wait(client, Pending::Renewal { session, pretty }, deadline);
            }
            Err(error) => leader.cx.fail(client, error.into()),
        }
    }

    /// Describes a session, with the time that only the leader knows.
    pub(crate) fn describe(&self, now: Instant, state: &Snapshot, id: SessionId) -> OperatorReply {
        let (index, session) = state.all().session(id);
        let remaining = session.and_then(|it| self.remaining(now, state, it));
        OperatorReply::Session(Status { session: session.cloned(), remaining, index })
    }
}

/// Entries carry the time at least this often while something has a deadline soon.
const SAVE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// One entry starts at most this many countdowns.
const LATE_MAX: usize = 1_000;

/// When to try again if the log takes no entry.
const RETRY: Duration = Duration::from_secs(1);
