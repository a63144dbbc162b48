//! Clocks. Only this module reads them.

use std::fs;
use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::time::Instant as TokioInstant;
use tribune_base::time::{Duration, Instant, WallTime};

/// Converts between the clock of the runtime and the time of the core. In a simulation, the runtime
/// has a simulated clock, and this code is the same.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: TokioInstant,
    has_wall: bool,
}

impl Clock {
    /// Returns a clock that starts at zero now, and also has the wall clock of the system.
    pub fn start() -> Self {
        Self { start: TokioInstant::now(), has_wall: true }
    }

    /// Returns a clock that starts at zero now, and never reads the wall clock of the system.
    pub fn simulated() -> Self {
        Self { has_wall: false, ..Self::start() }
    }

    /// Returns the time of the core and the wall-clock time, if this clock has one.
    pub(crate) fn both(&self) -> Option<(Instant, WallTime)> {
        // In this order, a pause between the two readings cannot make anything expire early.
        let wall = self.has_wall.then(wall)?;
        Some((self.now(), wall))
    }

    /// Returns the current time of the core.
    #[inline]
    pub fn now(&self) -> Instant {
        Instant::from_start(self.start.elapsed())
    }

    /// Waits until `deadline` in the time of the core. [`Instant::NEVER`] never arrives.
    pub async fn sleep_until(&self, deadline: Instant) {
        match self.start.checked_add(deadline.since_start()) {
            Some(at) if deadline != Instant::NEVER => tokio::time::sleep_until(at).await,
            _ => std::future::pending().await,
        }
    }
}

/// Returns the wall-clock time, which may jump in both directions.
pub fn wall() -> WallTime {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

/// Returns the time since a file was last written, or zero if its timestamp is in the future.
///
/// # Errors
///
/// The file does not exist, or its metadata cannot be read.
pub fn age(path: &Path) -> io::Result<Duration> {
    let written = fs::metadata(path)?.modified()?;
    Ok(SystemTime::now().duration_since(written).unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn timers_still_wait_after_the_agent_has_run_for_years() {
    let clock = Clock::start();
    tokio::time::advance(Duration::from_secs(3 * 365 * 86_400)).await;
    let deadline = clock.now() + Duration::from_secs(1);
    clock.sleep_until(deadline).await;
    assert!(deadline <= clock.now());
}
