//! The pace of the responses to [signals](tribune_api::plan::Query::signal).
//!
//! During steady writes, the index of a signal has moved again when its client returns. Answered at once, these
//! clients would take all processor time. So responses go out in rounds, and a larger round earns a longer pause.

use tribune_base::time::{Duration, Instant};

/// The rounds of one server.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// When the latest round was.
    round: Instant,
    /// The earliest time of the next one.
    next_round: Instant,
}

impl Pace {
    /// Counts a response if it may go out now. The error is the time of the next round.
    pub(super) fn admit(&mut self, now: Instant) -> Result<(), Instant> {
        if self.round < now && now < self.next_round {
            return Err(self.next_round);
        }
        self.count(now);
        Ok(())
    }

    /// Counts a response that has waited for its round.
    pub(super) fn count(&mut self, now: Instant) {
        *self = Self { round: now, next_round: self.next_round.max(now) + PAUSE };
    }
}

/// The pause for each response of a round: at most 5,000 responses per second.
const PAUSE: Duration = Duration::from_micros(200);

#[test]
fn a_round_has_any_size_and_earns_a_pause_in_proportion() {
    let (mut pace, at) = (Pace::default(), |millis| Instant::START + Duration::from_millis(millis));
    assert!((0..2_000).all(|_| pace.admit(at(100)).is_ok()));
    assert_eq!(pace.admit(at(101)), Err(at(500)));
    assert_eq!(pace.admit(at(500)), Ok(()));
    assert_eq!(pace.admit(at(501)), Ok(()), "one client hardly waits");
}
