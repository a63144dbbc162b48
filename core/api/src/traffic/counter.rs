//! The numbers of one caller, target or consumer.

use minicbor::{Decode, Encode};
use tribune_base::time::{Duration, Instant};

/// The seconds over which `top` measures rates. Other answers use [`MINUTE`].
pub(super) const RECENT: u64 = 5;
pub(super) const MINUTE: u64 = 60;

#[derive(Debug)]
pub(super) struct Counter {
    first: Instant,
    last: Instant,
    /// The open blocking queries and streams.
    watches: u64,
    recent: SlidingWindow<RECENT>,
    minute: SlidingWindow<MINUTE>,
}

/// The numbers of a counter in one window.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[cbor(map)]
pub(super) struct Counts {
    #[n(1)]
    pub(super) requests: u64,
    #[n(2)]
    pub(super) bytes: u64,
    #[n(3)]
    pub(super) watches: u64,
}

/// Which counters a full table keeps: the greatest.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum RetentionRank {
    /// It has had no request for an hour.
    Idle,
    /// All its requests came at one moment, as in a flood of distinct names or addresses.
    Once,
    Repeated,
}

/// A sliding window of `SECONDS`. It assumes that the requests of the previous period were spread evenly.
#[derive(Debug, Default)]
struct SlidingWindow<const SECONDS: u64> {
    /// The number of the current period.
    period: u64,
    current: WindowCounts,
    previous: WindowCounts,
}

#[derive(Clone, Copy, Debug, Default)]
struct WindowCounts {
    requests: u64,
    bytes: u64,
}

impl Counter {
    pub(super) fn new(now: Instant) -> Self {
        let (recent, minute) = Default::default();
        Self { first: now, last: now, watches: 0, recent, minute }
    }

    pub(super) fn add(&mut self, now: Instant, requests: u64, bytes: u64) {
        // Another thread may have read the clock later, and got here first.
        self.last = self.last.max(now);
        let second = self.last.since_start().as_secs();
        self.recent.add(second, WindowCounts { requests, bytes });
        self.minute.add(second, WindowCounts { requests, bytes });
    }

    pub(super) fn open(&mut self, now: Instant) {
        (self.watches, self.last) = (self.watches + 1, self.last.max(now));
    }

    pub(super) fn close(&mut self, now: Instant) {
        (self.watches, self.last) = (self.watches - 1, self.last.max(now));
    }

    pub(super) const fn last(&self) -> Instant {
        self.last
    }

    /// The time since the last request has ended.
    pub(super) fn idle_time(&self, now: Instant) -> Duration {
        if self.watches == 0 { now.max(self.last).since(self.last) } else { Duration::ZERO }
    }

    /// `None`: a request is open, so the counter must stay.
    pub(super) fn activity(&self, now: Instant) -> Option<RetentionRank> {
        if self.watches != 0 {
            None
        } else if Duration::from_hours(1) <= self.idle_time(now) {
            Some(RetentionRank::Idle)
        } else if self.last.since(self.first) < Duration::from_secs(1) {
            Some(RetentionRank::Once)
        } else {
            Some(RetentionRank::Repeated)
        }
    }

    /// The numbers of the last [`RECENT`] seconds.
    pub(super) fn recent(&self, now: Instant) -> Counts {
        self.recent.counts(now.max(self.last), self.watches)
    }

    /// The numbers of the last [`MINUTE`].
    pub(super) fn minute(&self, now: Instant) -> Counts {
        self.minute.counts(now.max(self.last), self.watches)
    }
}

impl Counts {
    /// Other agents send these numbers, so they may be any.
    pub(super) const fn add(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.watches = self.watches.saturating_add(other.watches);
    }
}

impl<const SECONDS: u64> SlidingWindow<SECONDS> {
    fn add(&mut self, second: u64, amount: WindowCounts) {
        let period = second / SECONDS;
        (self.previous, self.current) = self.amounts_in(period);
        self.period = period;
        self.current.requests += amount.requests;
        self.current.bytes += amount.bytes;
    }

    /// The amounts of the period before this one, and of this one.
    fn amounts_in(&self, period: u64) -> (WindowCounts, WindowCounts) {
        match period - self.period {
            0 => (self.previous, self.current),
            1 => (self.current, WindowCounts::default()),
            _ => Default::default(),
        }
    }

    fn counts(&self, now: Instant, watches: u64) -> Counts {
        let time = now.since_start();
        let period = time.as_secs() / SECONDS;
        let (previous, current) = self.amounts_in(period);
        let overlap = (period + 1) as f64 - time.as_secs_f64() / SECONDS as f64;
        let inside = |count: u64| (count as f64 * overlap).round() as u64;
        Counts {
            requests: current.requests + inside(previous.requests),
            bytes: current.bytes + inside(previous.bytes),
            watches,
        }
    }
}

#[test]
fn a_steady_rate_is_measured_at_each_moment_and_ends_with_its_requests() {
    let at = |tenths: u64| Instant::START + Duration::from_millis(100 * tenths);
    let mut counter = Counter::new(at(0));
    for tenths in 0..1_300 {
        counter.add(at(tenths), 1, 10);
        let (recent, minute) = (counter.recent(at(tenths)), counter.minute(at(tenths)));
        assert!(tenths < 50 || recent.requests.abs_diff(50) <= 1, "{recent:?} at {tenths}");
        assert!(tenths < 600 || minute.bytes.abs_diff(6_000) <= 10, "{minute:?} at {tenths}");
    }
    assert_eq!([counter.recent(at(1_400)), counter.minute(at(2_500))], [Counts::default(); 2]);
}
