//! The times in which this agent did not run. Writes have waited in their sockets then, for a time that it cannot see.

use std::collections::VecDeque;
use std::ops::Range;

use tribune_base::time::{Duration, Instant};

/// The last stalls, with the newest one at the end.
#[derive(Debug, Default)]
pub(crate) struct Stalls(VecDeque<Range<Instant>>);

impl Stalls {
    /// Adds a stall, or moves the end of the last one.
    pub(crate) fn record(&mut self, stall: Range<Instant>) {
        self.0.pop_back_if(|it| it.start == stall.start);
        if self.0.len() == STALLS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(stall);
    }

    /// The earliest time at which a client may have sent a write that has `arrived`. That is the start of the first stall
    /// after which the agent has run for less than [`BACKLOG_MAX`].
    pub(crate) fn earliest(&self, arrived: Instant) -> Instant {
        self.go_back(arrived, BACKLOG_MAX).0
    }

    /// The agent reads a backlog in any order, so the writes that it has read since this time may be later ones.
    /// `None`: no backlog has the write that has `arrived`.
    pub(crate) fn overtaken_since(&self, arrived: Instant) -> Option<Instant> {
        let earliest = Some(self.earliest(arrived)).filter(|it| *it < arrived)?;
        let (reached, left) = self.go_back(arrived, REORDER_MAX);
        Some(earliest.max(reached - left))
    }

    /// Goes back to the start of each stall within this running time. Returns the time reached, and the running time left.
    fn go_back(&self, mut reached: Instant, mut left: Duration) -> (Instant, Duration) {
        for stall in self.0.iter().rev() {
            let running = reached.since(stall.end);
            if left <= running {
                break;
            }
            left -= running;
            reached = reached.min(stall.start);
        }
        (reached, left)
    }
}

/// After a stall, an agent reads the requests that have waited within this much running time. It has room for another stall
/// that goes unnoticed, because it ends before the next timer of an idle agent, which is at most a second away.
const BACKLOG_MAX: Duration = Duration::from_millis(1_500);

/// A request of a backlog is read within this much running time after a later one.
const REORDER_MAX: Duration = Duration::from_millis(250);

/// An agent that stalls after each step has read the backlog of the first stall by then.
const STALLS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::START + Duration::from_millis(millis)
    }

    fn stalls(ranges: impl IntoIterator<Item = (u64, u64)>) -> Stalls {
        let mut stalls = Stalls::default();
        for (start, end) in ranges {
            stalls.record(at(start)..at(end));
        }
        stalls
    }

    #[test]
    fn a_write_counts_from_each_stall_whose_backlog_may_be_unread() {
        let stalls = stalls([(500, 3_000), (3_001, 9_000), (10_000, 20_000)]);
        for (arrived, earliest) in [(20_010, 500), (20_499, 3_001), (20_500, 10_000)] {
            assert_eq!(stalls.earliest(at(arrived)), at(earliest), "{arrived}");
        }
        assert_eq!(stalls.earliest(at(21_500)), at(21_500));
    }

    #[test]
    fn a_later_stall_changes_nothing_for_a_write_that_has_waited_through_it() {
        let stalls = stalls([(500, 3_000), (8_000, 9_000)]);
        for (arrived, earliest) in [(400, 400), (3_010, 500), (7_000, 7_000)] {
            assert_eq!(stalls.earliest(at(arrived)), at(earliest), "{arrived}");
        }
    }

    #[test]
    fn only_a_write_of_a_backlog_is_overtaken_and_only_by_those_just_before_it() {
        let stalls = stalls([(500, 3_000), (4_000, 9_000)]);
        let cases =
            [(3_010, Some(500)), (3_900, Some(3_650)), (9_050, Some(3_800)), (10_500, None)];
        for (arrived, since) in cases {
            assert_eq!(stalls.overtaken_since(at(arrived)), since.map(at), "{arrived}");
        }
    }

    #[test]
    fn a_stall_that_is_reported_again_displaces_no_other() {
        let again = (0..100).map(|it| (3_001, 4_000 + it));
        let stalls = stalls([(500, 3_000)].into_iter().chain(again));
        assert_eq!(stalls.earliest(at(4_100)), at(500));
    }

    #[test]
    fn an_overload_of_an_hour_makes_no_write_that_old() {
        for (running, age) in [(200, 3_000), (0, 12_800)] {
            let period = running + 200;
            let stalls =
                stalls((1..=3_600_000 / period).map(|it| (it * period - 200, it * period)));
            assert_eq!(stalls.earliest(at(3_600_000)), at(3_600_000 - age), "{running}");
        }
    }
}
