//! The deadlines of requests in progress.

use std::collections::{BTreeSet, VecDeque};

use tribune_base::time::Instant;

/// An ordered set of deadlines. Most are added after all others and removed first, for which a queue is enough.
#[derive(Debug)]
pub(crate) struct Deadlines<K> {
    /// Invariant: ascending, and at most [`QUEUED_MAX`].
    queued: VecDeque<(Instant, K)>,
    others: BTreeSet<(Instant, K)>,
}

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self { queued: VecDeque::new(), others: BTreeSet::new() }
    }
}

impl<K: Copy + Ord> Deadlines<K> {
    /// Adds the deadline of an `id` that has none.
    pub(crate) fn insert(&mut self, at: Instant, id: K) {
        if self.queued.len() < QUEUED_MAX && self.queued.back().is_none_or(|it| *it < (at, id)) {
            self.queued.push_back((at, id));
        } else {
            self.others.insert((at, id));
        }
    }

    pub(crate) fn remove(&mut self, at: Instant, id: K) {
        if self.queued.pop_front_if(|it| *it == (at, id)).is_none()
            && !self.others.remove(&(at, id))
            && let Ok(position) = self.queued.binary_search(&(at, id))
        {
            self.queued.remove(position);
        }
    }

    /// The earliest deadline.
    pub(crate) fn first(&self) -> Instant {
        let at = |it: Option<&(Instant, K)>| it.map_or(Instant::NEVER, |it| it.0);
        at(self.queued.front()).min(at(self.others.first()))
    }

    /// The id with the earliest deadline, if that has passed.
    pub(crate) fn first_due(&self, now: Instant) -> Option<K> {
        let first = self.queued.front().into_iter().chain(self.others.first()).min();
        first.filter(|it| it.0 <= now).map(|it| it.1)
    }
}

/// A removal from the middle of the queue moves up to half of it.
const QUEUED_MAX: usize = 1_024;

#[test]
fn deadlines_pass_in_the_order_of_a_sorted_set() {
    use tribune_base::time::Duration;

    let mut rng = tribune_base::rng::Rng::stream(1, "deadlines");
    let (mut deadlines, mut sorted) = (Deadlines::default(), BTreeSet::new());
    for id in 0..6_000_u64 {
        let jitter = if id < 3_000 { 1 } else { 5_000 };
        let at = Instant::START + Duration::from_millis(1 + id / 2 + rng.below(jitter));
        deadlines.insert(at, id);
        sorted.insert((at, id));
        if id % 3 == 0 {
            let (at, id) = *sorted.iter().nth(rng.below(sorted.len() as u64) as usize).unwrap();
            deadlines.remove(at, id);
            sorted.remove(&(at, id));
        }
    }
    for (at, id) in sorted {
        assert_eq!((deadlines.first(), deadlines.first_due(at)), (at, Some(id)));
        assert_eq!(deadlines.first_due(at - Duration::from_nanos(1)), None);
        deadlines.remove(at, id);
    }
    assert_eq!(deadlines.first(), Instant::NEVER);
}
