//! Decides which responses are changes, which index to wait after, and how long to pause after failures.
//! Does no I/O.

use std::time::Duration;

use serde_json::Value;

/// The state of a watch between requests.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Progress {
    /// The index and the value of the last response.
    seen: Option<(u64, Value)>,
    /// The number of consecutive failures.
    failures: u32,
}

/// A change to pass to the handler.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The index of the response with the change.
    pub index: u64,
    pub value: Value,
}

impl Progress {
    /// Returns the index for the next blocking query. `None` means a query that does not block, because no
    /// value is known.
    pub(crate) fn index(&self) -> Option<u64> {
        // A query with index 0 would not block, and the watch would send requests in a tight loop.
        self.seen.as_ref().map(|it| it.0.max(1))
    }

    /// Processes a response. It is a change if both its index and its value differ from those of the last
    /// one.
    ///
    /// If the index went back, as after restoring a snapshot, the watch continues from the new index.
    pub(crate) fn answered(&mut self, index: u64, value: Value) -> Option<Change> {
        self.failures = 0;
        if let Some((before, last)) = &mut self.seen {
            if *before == index {
                return None;
            }
            *before = index;
            if *last == value {
                return None;
            }
        }
        self.seen = Some((index, value.clone()));
        Some(Change { index, value })
    }

    /// Processes a failure and returns the pause before the next request. Forgets the last response,
    /// because the next one may come from another agent, or from one with other data. That next response
    /// therefore counts as a change.
    pub(crate) fn failed(&mut self) -> Duration {
        self.seen = None;
        self.failures = self.failures.saturating_add(1);
        let square = self.failures.saturating_mul(self.failures);
        PAUSE.saturating_mul(square).min(PAUSE_MAX)
    }
}

const PAUSE: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(180);

#[cfg(test)]
mod tests {
    use super::*;

    /// A response, or `None` for a failure; whether it is a change; the index to wait after.
    type Row = (Option<(u64, &'static str)>, bool, Option<u64>);

    #[track_caller]
    fn check(rows: &[Row]) {
        let mut progress = Progress::default();
        for (n, (response, is_change, next)) in rows.iter().enumerate() {
            let change = match response {
                Some((index, value)) => progress.answered(*index, (*value).into()),
                None => {
                    progress.failed();
                    None
                }
            };
            let want = response
                .filter(|_| *is_change)
                .map(|(index, it)| Change { index, value: it.into() });
            assert_eq!((change, progress.index()), (want, *next), "row {n}");
        }
    }

    #[test]
    fn a_response_is_a_change_if_its_index_and_its_value_differ() {
        check(&[
            (Some((5, "a")), true, Some(5)),
            // Another key was written.
            (Some((6, "a")), false, Some(6)),
            // The blocking query timed out.
            (Some((6, "a")), false, Some(6)),
            (Some((7, "b")), true, Some(7)),
        ]);
    }

    #[test]
    fn a_response_with_the_same_index_is_not_a_change() {
        check(&[(Some((6, "a")), true, Some(6)), (Some((6, "b")), false, Some(6))]);
        // A change with an unchanged index is reported with the next index.
        check(&[
            (Some((6, "a")), true, Some(6)),
            (Some((6, "b")), false, Some(6)),
            (Some((7, "b")), true, Some(7)),
        ]);
    }

    #[test]
    fn a_watch_continues_from_an_index_that_went_back() {
        check(&[
            (Some((7, "b")), true, Some(7)),
            (Some((3, "c")), true, Some(3)),
            (Some((4, "c")), false, Some(4)),
            (Some((2, "c")), false, Some(2)),
        ]);
    }

    #[test]
    fn an_index_of_zero_does_not_cause_a_tight_loop() {
        check(&[(Some((0, "d")), true, Some(1)), (Some((0, "d")), false, Some(1))]);
    }

    #[test]
    fn the_first_response_after_a_failure_is_a_change() {
        check(&[
            (Some((5, "a")), true, Some(5)),
            (None, false, None),
            (Some((5, "a")), true, Some(5)),
        ]);
    }

    #[test]
    fn the_pause_grows_with_each_failure_until_a_response() {
        let mut progress = Progress::default();
        let pauses: Vec<_> = (0..7).map(|_| progress.failed().as_secs()).collect();
        assert_eq!(pauses, [5, 20, 45, 80, 125, 180, 180]);
        progress.answered(1, Value::Null);
        assert_eq!(progress.failed().as_secs(), 5);
        progress.failures = u32::MAX;
        assert_eq!(progress.failed().as_secs(), 180);
    }
}
