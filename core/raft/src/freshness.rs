//! How current a follower's commit index is.
//!
//! A message from the leader does not make a follower current. After a restart, a follower does not know
//! which of its entries are committed, and after a partition, it lacks entries. Until then its state is
//! old, although it has just received a message from the leader.
//!
//! The message itself may be old too: it has waited in the network, or while the follower was suspended. So a
//! follower first asks its leader for the end of the log. The next heartbeat was sent after that request, and its
//! time stamp relates the leader's clock to the follower's. Heartbeats count while they keep up with that
//! relation. After a late one, the follower asks again.

use tribune_base::bug;
use tribune_base::id::{Index, ServerId, Term};
use tribune_base::time::Instant;

use crate::message::{Message, Round};
use crate::node::{Node, RoleState};
use crate::repair::ASKS_FOR_END;

/// What a follower knows about the delay of its leader's heartbeats.
#[derive(Clone, Copy, Debug)]
enum Delay {
    /// It has first sent the request with this number at this time.
    Asked { batch: u64, at: Instant },
    /// The leader has answered the request of this time.
    Answered(Instant),
    /// The leader's clock showed `sent` about when the follower's showed `at`.
    Known { at: Instant, sent: Instant },
}

impl Node {
    /// Whether this leader has heard no quorum for the length of a lease. Another one may commit entries then, long
    /// before this one steps down, so it must not tell the followers that it still reaches that they are current.
    pub(crate) fn may_be_replaced(&self) -> bool {
        let RoleState::Leader(leader) = &self.role else { return false };
        let heard_at = self.configuration().agreed(|id| match leader.progress.get(&id) {
            Some(peer) => peer.contact.unwrap_or(leader.elected_at),
            None => self.now,
        });
        self.config.lease < self.now.since(heard_at)
    }

    /// The leader had no committed entry after `horizon` when it began `round`.
    pub(crate) fn on_horizon(&mut self, leader: ServerId, round: Round, horizon: Index) {
        let (now, term) = (self.now, self.hard_state.term);
        let (at, sent) = match self.delay_in(term) {
            Some(Delay::Known { sent, .. }) if round.sent < sent => return,
            Some(Delay::Known { at, sent }) => (now.min(at + round.sent.since(sent)), round.sent),
            Some(Delay::Answered(at)) => (at, round.sent),
            Some(Delay::Asked { batch, .. }) => return self.ask_for_round_trip(leader, batch),
            None => return self.begin_round_trip(leader),
        };
        if self.config.heartbeat_interval * LATE_INTERVALS < now.since(at) {
            return self.begin_round_trip(leader);
        }
        self.commit_freshness.delay = Some((term, Delay::Known { at, sent }));
        self.commit_freshness.on_leader_commit(now, horizon, self.commit);
    }

    fn begin_round_trip(&mut self, leader: ServerId) {
        let batch = self.reads.unique_number(self.now) | ASKS_FOR_END | MEASURES_DELAY;
        self.commit_freshness.delay =
            Some((self.hard_state.term, Delay::Asked { batch, at: self.now }));
        self.ask_for_round_trip(leader, batch);
    }

    fn ask_for_round_trip(&mut self, leader: ServerId, batch: u64) {
        self.send(leader, Message::ReadIndex { term: self.hard_state.term, batch, leased: true });
    }

    /// The leader has answered the request with the number `answered`. It had no committed entry after `end`.
    pub(crate) fn on_round_trip(&mut self, answered: u64, end: Option<Index>) {
        let term = self.hard_state.term;
        if let (Some(Delay::Asked { batch, at }), Some(end)) = (self.delay_in(term), end)
            && batch == answered
        {
            self.commit_freshness.delay = Some((term, Delay::Answered(at)));
            self.commit_freshness.on_leader_commit(at, end, self.commit);
        }
    }

    fn delay_in(&self, term: Term) -> Option<Delay> {
        self.commit_freshness.delay.filter(|it| it.0 == term).map(|it| it.1)
    }
}

/// The latest time at which this server had committed everything that was committed in the group.
#[derive(Debug, Default)]
pub(crate) struct CommitFreshness {
    current_as_of: Option<Instant>,
    /// A limit for the leader's commit index, and when this server received it. When this server has
    /// committed up to there, it is current as of that time.
    awaited: Option<(Instant, Index)>,
    /// The delay of the heartbeats in a term.
    delay: Option<(Term, Delay)>,
}

impl CommitFreshness {
    /// The leader has no committed entry after `horizon` at `now`. This server has committed up to
    /// `commit`.
    pub(crate) fn on_leader_commit(&mut self, now: Instant, horizon: Index, commit: Index) {
        let commit = if bug!(R46) { horizon.max(commit) } else { commit };
        // Keep the smaller index, because this server reaches it sooner.
        if self.awaited.is_none_or(|(_, it)| horizon <= it) {
            self.awaited = Some((now, horizon));
        }
        self.on_committed(commit);
    }

    /// This server has committed up to `commit`.
    pub(crate) fn on_committed(&mut self, commit: Index) {
        if let Some((at, _)) = self.awaited.take_if(|(_, it)| *it <= commit) {
            self.set_at_least(at);
        }
    }

    /// This server was current at `at`.
    pub(crate) fn set_at_least(&mut self, at: Instant) {
        self.current_as_of = self.current_as_of.max(Some(at));
    }

    pub(crate) const fn current_as_of(&self) -> Option<Instant> {
        self.current_as_of
    }
}

/// A heartbeat is late after this many intervals. The first one after a round trip may come after one.
const LATE_INTERVALS: u32 = 2;

/// The bit that tells the number of such a request from that of a repair.
pub(crate) const MEASURES_DELAY: u64 = 1 << 62;

#[test]
fn a_follower_is_current_as_of_the_last_commit_index_that_it_has_reached() {
    let at = |ms| Instant::from_start(tribune_base::time::Duration::from_millis(ms));
    let mut freshness = CommitFreshness::default();
    freshness.on_leader_commit(at(1), Index(5), Index(3));
    assert_eq!(freshness.current_as_of(), None, "it has just started");
    freshness.on_leader_commit(at(2), Index(7), Index(4));
    freshness.on_committed(Index(5));
    assert_eq!(freshness.current_as_of(), Some(at(1)), "it has not reached the later index");
    freshness.on_leader_commit(at(3), Index(9), Index(5));
    freshness.on_leader_commit(at(4), Index(6), Index(5));
    freshness.on_committed(Index(6));
    assert_eq!(freshness.current_as_of(), Some(at(4)), "a new leader has a smaller commit index");
}
