//! The current limits on requests per second, with their [`RateCounters`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use arc_swap::ArcSwap;
use tribune_core::admission::{RateCounters, Rates};

use crate::throttle::LogThrottle;

/// The limits and the counters of an agent.
#[derive(Debug)]
pub struct RateLimiter {
    pub(super) rates: ArcSwap<Rates>,
    /// Whether there has ever been a limit.
    pub(super) is_used: AtomicBool,
    pub(super) counters: RateCounters,
    pub(super) throttle: LogThrottle,
}

impl RateLimiter {
    /// `salt` must be unpredictable.
    pub fn new(rates: Rates, salt: u64) -> Self {
        let (is_used, rates) =
            (AtomicBool::new(rates != Rates::default()), ArcSwap::from_pointee(rates));
        Self { rates, is_used, counters: RateCounters::new(salt), throttle: LogThrottle::default() }
    }

    /// Changes the limits.
    pub fn set(&self, rates: Rates) {
        self.is_used.fetch_or(rates != Rates::default(), Relaxed);
        if *self.rates.swap(Arc::new(rates)) != rates {
            self.counters.reset();
        }
    }
}
