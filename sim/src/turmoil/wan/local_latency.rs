//! Checks that faults elsewhere do not slow down requests within a datacenter.

use std::fmt;

use tribune_base::time::Duration;

use super::verdict::Verdicts;

/// The durations of requests that stayed within their datacenter.
#[derive(Debug, Default)]
pub(super) struct LocalLatency {
    without_faults: Vec<Duration>,
    during_faults: Vec<Duration>,
}

/// The median and the maximum of some durations.
#[derive(Clone, Copy, Debug)]
struct Summary {
    median: Duration,
    longest: Duration,
}

impl LocalLatency {
    /// Records the duration of a request. `faulty` says whether there was a fault anywhere.
    pub(super) fn record(&mut self, took: Duration, faulty: bool) {
        if faulty { &mut self.during_faults } else { &mut self.without_faults }.push(took);
    }

    /// Compares the durations during faults with those without.
    pub(super) fn check(&mut self, verdicts: &Verdicts) {
        let usual = Summary::of(&mut self.without_faults);
        let during_faults = Summary::of(&mut self.during_faults);
        let similar = |usual: Duration, during_faults: Duration, margin: Duration| {
            during_faults <= (usual + usual / 2).max(usual + margin)
        };
        let holds = similar(usual.median, during_faults.median, MEDIAN_MARGIN)
            && similar(usual.longest, during_faults.longest, LONGEST_MARGIN);
        verdicts.check("MD-2", holds, || {
            format!(
                "requests within a datacenter took {usual}, and {during_faults} during faults \
                 elsewhere"
            )
        });
    }
}

impl Summary {
    fn of(all: &mut [Duration]) -> Self {
        all.sort_unstable();
        let median = all.get(all.len() / 2).copied().unwrap_or_default();
        Self { median, longest: all.last().copied().unwrap_or_default() }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, at most {:?}", self.median, self.longest)
    }
}

/// A difference of the medians that comes from the steps of simulated time.
const MEDIAN_MARGIN: Duration = Duration::from_millis(2);

/// How much longer the slowest request may take, because it met an election in its own datacenter or a
/// full queue.
const LONGEST_MARGIN: Duration = Duration::from_millis(100);

#[test]
fn slower_requests_during_faults_are_detected() {
    let is_detected = |during_faults: &[u64]| {
        let (mut local_latency, verdicts) = (LocalLatency::default(), Verdicts::default());
        for took in [10, 12, 14, 40] {
            local_latency.record(Duration::from_millis(took), false);
        }
        for took in during_faults {
            local_latency.record(Duration::from_millis(*took), true);
        }
        local_latency.check(&verdicts);
        verdicts.are_broken()
    };
    assert!(!is_detected(&[]), "there were no faults");
    assert!(!is_detected(&[11, 12, 15, 60]));
    assert!(is_detected(&[22, 22, 22, 22]), "most requests are slower");
    assert!(is_detected(&[10, 12, 14, 200]), "one request is much slower");
}
