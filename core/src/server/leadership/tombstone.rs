//! Reaping tombstones. The tombstone of a deleted key keeps the index of lists from going back. When it is
//! old enough, the leader removes it on all servers by a log entry.

use std::collections::VecDeque;

use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};
use tribune_state::kv::Command;

use super::LeaderContext;

/// The approximate age of log entries, and so of tombstones. A new leader counts it from its election.
#[derive(Debug)]
pub(super) struct Tombstones {
    /// Times, and the last applied index at each. Invariant: both increase.
    marks: VecDeque<(Instant, Index)>,
    next: Instant,
}

impl Tombstones {
    pub(super) fn new(now: Instant) -> Self {
        Self { marks: VecDeque::new(), next: now + GRANULARITY }
    }

    pub(super) const fn poll_timeout(&self) -> Instant {
        self.next
    }

    /// Records that the last applied entry at `now` is `index`. Returns the last index that is older than
    /// `ttl`, if it is time to reap.
    fn advance(&mut self, now: Instant, index: Index, ttl: Duration) -> Option<Index> {
        if now < self.next {
            return None;
        }
        self.next = now + GRANULARITY;
        if self.marks.back().is_none_or(|(_, last)| *last < index) {
            self.marks.push_back((now, index));
        }
        let mut through = None;
        while let Some((_, index)) = self.marks.pop_front_if(|(at, _)| *at + ttl <= now) {
            through = Some(index);
        }
        through
    }

    /// Reaps the tombstones that are old enough.
    pub(super) fn handle_timeout(&mut self, leader: &mut LeaderContext<'_>) {
        let (now, ttl) = (leader.cx.now(), leader.cx.config().tombstone_ttl);
        let Some(through) = self.advance(now, leader.replica.view().index(), ttl) else { return };
        if leader.replica.view().tombstone_count() != 0 && !leader.consensus.is_disk_full() {
            // This fails only if the log is full or the server no longer leads. A later round reaps them.
            _ = leader.propose(Command::ReapTombstones { through });
        }
    }
}

/// The time between two records, and so the maximum delay of a reaping.
const GRANULARITY: Duration = Duration::from_secs(30);

#[test]
fn a_tombstone_is_reaped_after_its_ttl_and_not_before() {
    let at = |secs| Instant::from_start(Duration::from_secs(secs));
    let ttl = Duration::from_secs(60);
    let mut tombstones = Tombstones::new(at(0));
    assert_eq!(tombstones.advance(at(10), Index(5), ttl), None);
    assert_eq!(tombstones.advance(at(30), Index(7), ttl), None);
    assert_eq!(tombstones.advance(at(60), Index(9), ttl), None);
    assert_eq!(tombstones.advance(at(90), Index(9), ttl), Some(Index(7)));
    assert_eq!(tombstones.advance(at(120), Index(9), ttl), Some(Index(9)));
    assert_eq!(tombstones.advance(at(150), Index(9), ttl), None);
}
