//! Simulated time, and the clocks of the servers, which may deviate from it.

use tribune_base::time::{Duration, Instant};
pub use tribune_shell::SimTime;

/// The clock of one host. It starts at zero with the agent, and may run fast or slow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// A point in simulated time, and the reading of the clock at that time in nanoseconds.
    anchor: (SimTime, u64),
    /// The speed of the clock, in thousandths of the true speed.
    rate: u64,
}

impl Clock {
    /// Returns a clock that reads zero at `now`.
    pub(crate) const fn start(now: SimTime, rate: u64) -> Self {
        Self { anchor: (now, 0), rate }
    }

    /// Sets the reading of the clock to zero.
    pub(crate) const fn restart(&mut self, now: SimTime) {
        self.anchor = (now, 0);
    }

    /// Changes the speed of the clock. Its reading does not jump.
    pub(crate) const fn set_rate(&mut self, now: SimTime, rate: u64) {
        self.anchor = (now, self.nanos(now));
        self.rate = rate;
    }

    const fn nanos(&self, now: SimTime) -> u64 {
        let elapsed = (now.0 - self.anchor.0.0) as u128 * self.rate as u128 / 1_000;
        self.anchor.1 + elapsed as u64
    }

    /// Returns the reading of the clock at `now`.
    pub(crate) const fn local(&self, now: SimTime) -> Instant {
        Instant::from_start(Duration::from_nanos(self.nanos(now)))
    }

    /// Returns the first simulated time at which the clock reads `local` or later.
    pub(crate) fn global(&self, local: Instant) -> SimTime {
        let Ok(nanos) = u64::try_from(local.since_start().as_nanos()) else {
            return SimTime::NEVER;
        };
        let left = nanos.saturating_sub(self.anchor.1);
        let elapsed = (u128::from(left) * 1_000).div_ceil(u128::from(self.rate));
        SimTime(self.anchor.0.0.saturating_add(u64::try_from(elapsed).unwrap_or(u64::MAX)))
    }
}

#[test]
fn the_clock_has_reached_a_deadline_at_the_time_computed_for_it() {
    for rate in [500, 999, 1_000, 1_001, 2_000] {
        let mut clock = Clock::start(SimTime(17), rate);
        clock.set_rate(SimTime(1_000_003), rate);
        for nanos in [0, 1, 2, 333, 1_000_000, 123_456_789_123] {
            let deadline = Instant::from_start(Duration::from_nanos(nanos));
            let at = clock.global(deadline);
            assert!(deadline <= clock.local(at.max(SimTime(1_000_003))), "{rate} {nanos}");
        }
    }
    assert_eq!(Clock::start(SimTime(1), 1_000).global(Instant::NEVER), SimTime::NEVER);
}
