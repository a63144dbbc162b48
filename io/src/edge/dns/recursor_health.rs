//! The recursors that do not respond.
//!
//! Their order matters, because the first one may know names that the others lack. So a recursor is asked last only after
//! several failures in a row, and a single response of any kind gives it its place back.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;

use tokio::time::Instant;
use tracing::warn;
use tribune_base::time::Duration;

use crate::admission::lock;
use crate::throttle::LogThrottle;

/// The failures of each recursor since its last response.
#[derive(Debug, Default)]
pub(super) struct RecursorHealth {
    failures: Mutex<BTreeMap<SocketAddr, Failures>>,
    throttle: LogThrottle,
}

#[derive(Debug)]
struct Failures {
    count: u32,
    /// When one question tries the recursor in its usual place again.
    trial_at: Instant,
}

impl RecursorHealth {
    /// Puts the silent recursors after the others.
    pub(super) fn move_to_end(&self, addrs: &mut [SocketAddr]) {
        let (now, mut failures) = (Instant::now(), lock(&self.failures));
        let mut silent = Vec::new();
        for (addr, it) in failures.iter_mut().filter(|it| FAILURES_MIN <= it.1.count) {
            if it.trial_at <= now {
                it.trial_at = now + TRIAL_INTERVAL;
            } else {
                silent.push(*addr);
            }
        }
        addrs.sort_by_key(|it| silent.contains(it));
    }

    pub(super) fn on_response(&self, addr: SocketAddr) {
        lock(&self.failures).remove(&addr);
    }

    pub(super) fn on_failure(&self, addr: SocketAddr, error: &io::Error) {
        let mut failures = lock(&self.failures);
        let count = failures.get(&addr).map_or(1, |it| it.count.saturating_add(1));
        failures.insert(addr, Failures { count, trial_at: Instant::now() + TRIAL_INTERVAL });
        if self.throttle.is_due(&addr.to_string()) {
            warn!(recursor = %addr, %error, "a recursor does not respond");
        }
    }
}

/// A recursor also takes long for a name whose own servers are down.
const FAILURES_MIN: u32 = 10;

const TRIAL_INTERVAL: Duration = Duration::from_secs(5);

#[tokio::test(start_paused = true)]
async fn a_silent_recursor_comes_last_except_for_trials_until_it_responds() {
    let (health, both) =
        (RecursorHealth::default(), [1, 2].map(|it| SocketAddr::from(([10, 0, 0, it], 53))));
    let is_first = || {
        let mut addrs = both;
        health.move_to_end(&mut addrs);
        addrs == both
    };
    for _ in 0..FAILURES_MIN {
        assert!(is_first());
        tokio::time::sleep(Duration::from_secs(2)).await;
        health.on_failure(both[0], &io::ErrorKind::TimedOut.into());
    }
    assert!(!is_first());
    tokio::time::sleep(TRIAL_INTERVAL).await;
    assert_eq!([is_first(), is_first()], [true, false]);
    health.on_response(both[0]);
    assert!(is_first());
}
