//! How current a follower's commit index is.
//!
//! A message from the leader does not make a follower current. After a restart, a follower does not know
//! which of its entries are committed, and after a partition, it lacks entries. Until then its state is
//! old, although it has just received a message from the leader.

use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::time::Instant;

/// The latest time at which this server had committed everything that was committed in the group.
#[derive(Debug, Default)]
pub(crate) struct CommitFreshness {
    current_as_of: Option<Instant>,
    /// A limit for the leader's commit index, and when this server received it. When this server has
    /// committed up to there, it is current as of that time.
    awaited: Option<(Instant, Index)>,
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
