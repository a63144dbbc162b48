//! Decides when instances that report to be well have also shown that they live.
//!
//! A new leader restarts only the final wait for the reports to expire.

use std::collections::BTreeSet;
use std::time::Duration;

/// The report of a killed instance stays until its session expires. So a report proves that its instance has outlived the
/// soak only if it is still there one expiry later.
#[derive(Debug)]
pub struct Soak {
    time: Duration,
    report_expiry: Duration,
    /// Since when all instances have been well.
    since: Option<Duration>,
    /// The sessions of those that were there then.
    counted: BTreeSet<String>,
    leader: String,
    /// A new leader gives each session its whole TTL again.
    leader_since: Duration,
}

impl Soak {
    /// `report_expiry` is how long the report of a killed instance can stay.
    pub const fn new(time: Duration, report_expiry: Duration) -> Self {
        Self {
            time,
            report_expiry,
            since: None,
            counted: BTreeSet::new(),
            leader: String::new(),
            leader_since: Duration::ZERO,
        }
    }

    /// All instances are healthy, and have these sessions. Returns whether the soak is over.
    pub fn observe(&mut self, sessions: BTreeSet<&str>, leader: &str, now: Duration) -> bool {
        if self.counted.iter().any(|it| !sessions.contains(it.as_str())) {
            self.reset();
        }
        if self.since.is_none() {
            self.counted = sessions.into_iter().map(str::to_owned).collect();
        }
        if self.leader != leader {
            (self.leader, self.leader_since) = (leader.to_owned(), now);
        }
        let end = *self.since.get_or_insert(now) + self.time;
        end.max(self.leader_since) + self.report_expiry <= now
    }

    /// An instance is not well, or the instances are unknown.
    pub const fn reset(&mut self) {
        self.since = None;
    }

    /// When the soak has begun. `None`: it has not.
    pub const fn since(&self) -> Option<Duration> {
        self.since
    }
}
