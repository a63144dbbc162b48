//! Exponential backoff.

use crate::time::Duration;

/// Pauses that double with each failure.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The longest pause.
    pub max: Duration,
}

impl Backoff {
    /// The pause after this number of failures in a row.
    pub fn pause(self, failures: u32) -> Duration {
        self.first.saturating_mul(1 << failures.saturating_sub(1).min(20)).min(self.max)
    }
}

#[test]
fn pauses_double_up_to_the_longest() {
    let backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(5) };
    assert_eq!([1, 2, 3, 4, u32::MAX].map(|it| backoff.pause(it).as_secs()), [1, 2, 4, 5, 5]);
}
