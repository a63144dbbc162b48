//! Reaping tombstones. The tombstone of a deleted key keeps the index of lists from going back. When it is
//! old enough, the leader removes it on all servers by a log entry.

use std::collections::VecDeque;

use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};
use tribune_state::kv::Command;
use tribune_state::{Snapshot, quota};

use super::LeaderContext;

/// The approximate age of log entries, and so of tombstones. A new leader counts it from its election.
#[derive(Debug)]
pub(super) struct Tombstones {
    /// Times, and the last applied index at each. Invariant: both increase.
    marks: VecDeque<(Instant, Index)>,
    next: Instant,
    /// While old tombstones remain: when to reap the next ones, and the last index that is old enough.
    reaping: Option<(Instant, Index)>,
}

impl Tombstones {
    pub(super) fn new(now: Instant) -> Self {
        Self { marks: VecDeque::new(), next: now + GRANULARITY, reaping: None }
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.reaping.map_or(self.next, |(at, _)| at.min(self.next))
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

    /// Returns the index up to which to reap now.
    fn poll(&mut self, now: Instant, state: &Snapshot, ttl: Duration) -> Option<Index> {
        if let Some(through) = self.advance(now, state.index(), ttl) {
            self.reaping = Some((now, through));
        }
        let (_, through) = self.reaping.take_if(|(at, _)| *at <= now)?;
        let step = state.reapable(through, STEP_COUNT)?;
        self.reaping = (step < through).then_some((now + STEP_PAUSE, through));
        Some(step)
    }

    /// Reaps the tombstones that are old enough.
    pub(super) fn handle_timeout(&mut self, leader: &mut LeaderContext<'_>) {
        let (now, config) = (leader.cx.now(), leader.cx.config());
        // A deletion must free its room soon if the state is almost full.
        let is_tight = quota::is_tight(leader.replica.view().size(), config.context.state_max);
        let ttl = if is_tight { Duration::ZERO } else { config.tombstone_ttl };
        let Some(through) = self.poll(now, leader.replica.view(), ttl) else { return };
        if leader.consensus.is_disk_full()
            || leader.propose(Command::ReapTombstones { through }).is_err()
        {
            // A later round reaps them.
            self.reaping = None;
        }
    }
}

/// The time between two records, and so the maximum delay of a reaping.
const GRANULARITY: Duration = Duration::from_secs(30);

/// One log entry reaps about this many tombstones. Writes wait while it is applied.
const STEP_COUNT: usize = 10_000;

/// The pause between two such entries.
const STEP_PAUSE: Duration = Duration::from_millis(500);

#[test]
fn many_tombstones_are_reaped_in_steps() {
    let mut store = tribune_state::Store::default();
    for n in 0..STEP_COUNT + 5 {
        let key = bytes::Bytes::from(n.to_string());
        let set = Command::Set { key: key.clone(), value: "".into(), flags: 0 };
        store.apply(store.index().next(), &vec![set.into(), Command::Delete { key }.into()].into());
    }
    let (mut tombstones, mut left) = (Tombstones::new(Instant::START), Vec::new());
    while let now = tombstones.poll_timeout()
        && let Some(through) = tombstones.poll(now, store.view(), Duration::ZERO)
    {
        store.apply(store.index().next(), &Command::ReapTombstones { through }.into());
        left.push((now.since_start(), store.view().tombstone_count()));
    }
    assert_eq!(left, [(GRANULARITY, 5), (GRANULARITY + STEP_PAUSE, 0)]);
}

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
