//! The times in which this agent did not run, and how long a write may have waited in its socket.

use std::collections::VecDeque;
use std::ops::Range;

use tribune_base::time::{Duration, Instant};

use crate::wire::tracking::{TRANSIT_MAX, WriteOrder};

/// What this agent knows about the arrival of a write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Timing {
    /// It has not arrived after this time.
    pub(crate) arrived: Instant,
    /// Its client has not sent it before this time.
    pub(crate) earliest: Instant,
    /// The agent reads waiting requests in any order, so the writes that have arrived since this time may be later ones.
    /// `None`: it has not waited in its socket.
    pub(crate) overtaken_since: Option<Instant>,
}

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

    /// Returns `None` for a write that may follow any other.
    pub(crate) fn timing(&self, now: Instant, order: WriteOrder) -> Option<Timing> {
        let (read, reception) = match order {
            WriteOrder::New(reception) => (now, reception),
            WriteOrder::Since(read, reception) => (read, reception),
            WriteOrder::Any => return None,
        };
        let earliest = self.earliest(read);
        let Some(reception) = reception else {
            let (reached, left) = self.go_back(read, REORDER_MAX);
            let overtaken_since = (earliest < read).then(|| earliest.max(reached - left));
            return Some(Timing { arrived: read, earliest, overtaken_since });
        };
        let has_met_stall = self.0.iter().any(|it| reception.earliest < it.end && it.end <= read);
        if !has_met_stall && read <= reception.earliest + TRANSIT_MAX {
            return Some(Timing { arrived: read, earliest, overtaken_since: None });
        }
        Some(Timing {
            arrived: reception.latest.min(read),
            // A frozen virtual machine receives nothing, so its stalls count too.
            earliest: self.earliest(reception.earliest),
            overtaken_since: Some(reception.earliest),
        })
    }

    /// The earliest time at which a client may have sent a write that has `arrived`. That is the start of the first stall
    /// after which the agent has run for less than [`BACKLOG_MAX`].
    fn earliest(&self, arrived: Instant) -> Instant {
        self.go_back(arrived, BACKLOG_MAX).0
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
/// that goes unnoticed, because it ends before the next timer of an idle agent, which is usually a second away.
const BACKLOG_MAX: Duration = Duration::from_millis(1_500);

/// Without a reception, a request of a backlog counts as read within this much running time after a later one.
const REORDER_MAX: Duration = Duration::from_millis(250);

/// An agent that stalls after each step has read the backlog of the first stall by then.
const STALLS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::tracking::Reception;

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
            let timing = stalls.timing(at(arrived), WriteOrder::New(None)).unwrap();
            assert_eq!(timing.overtaken_since, since.map(at), "{arrived}");
        }
    }

    #[test]
    fn a_write_counts_from_its_reception_only_if_it_may_have_waited() {
        let stalls = stalls([(500, 3_000)]);
        let cases = [
            ((2_000, 3_010), (2_000, 500, Some(1_980))),
            ((3_005, 3_010), (3_005, 500, Some(2_985))),
            ((3_050, 3_060), (3_060, 500, None)),
            ((8_000, 9_000), (8_000, 7_980, Some(7_980))),
            ((8_950, 9_000), (9_000, 9_000, None)),
        ];
        for ((received, read), (arrived, earliest, since)) in cases {
            let reception = Some(Reception { earliest: at(received - 20), latest: at(received) });
            let (arrived, earliest, overtaken_since) = (at(arrived), at(earliest), since.map(at));
            let expected = Some(Timing { arrived, earliest, overtaken_since });
            assert_eq!(stalls.timing(at(read), WriteOrder::New(reception)), expected);
            let held = WriteOrder::Since(at(read), reception);
            assert_eq!(stalls.timing(at(20_000), held), expected);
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
