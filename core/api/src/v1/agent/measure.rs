//! The measurements of an agent's process.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribune_base::time::{Duration, WallTime};

use super::Telemetry;
use crate::memory::Ledger;
use crate::v1::diagnosis::Diagnosis;

/// Events that the process counts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The table in `metrics.rs` explains them.
pub enum Counter {
    ClientRpc,
    ClientRpcFailed,
    FanOut,
    GossipSent,
    GossipUnreadable,
    HttpErrors,
    MemberFailed,
    MemberJoin,
    MemberLeft,
    MemberUpdate,
    MemberSuspected,
    Probes,
    ProbesFailed,
    ProbesIndirect,
    RaftApply,
    RaftCandidate,
    RaftLeader,
    RateLimited,
    AuditDropped,
    RpcCrossDc,
    RpcOverLimit,
    RpcDroppedFull,
    RpcDroppedLate,
    RpcDroppedLong,
    RpcMisplaced,
    RpcQuery,
    RpcRequest,
    RpcInvalid,
    RpcUnknown,
    MemoryRefused,
}

/// Durations that the process measures.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The table in `metrics.rs` explains them.
pub enum Timer {
    CatalogDeregister,
    CatalogRegister,
    DnsQuery,
    KvsApply,
    RaftCommit,
    RaftContact,
    RaftPersist,
    RaftSnapshot,
    Render,
    SessionApply,
    TxnApply,
}

impl Counter {
    /// The number of counters.
    pub const COUNT: usize = Self::MemoryRefused as usize + 1;
}

impl Timer {
    /// The number of timers.
    pub const COUNT: usize = Self::TxnApply as usize + 1;
}

/// The numbers of a process, since its start or in an interval.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Measures {
    /// By [`Counter`].
    pub counters: Vec<u64>,
    /// By [`Timer`].
    pub timers: Vec<Distribution>,
    /// The HTTP requests, by the number of their [endpoint](crate::endpoint::number).
    pub requests: Vec<Distribution>,
}

/// The measurements and the resource usage of a process.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ProcessStats {
    /// Since the start.
    pub total: Measures,
    /// In the last interval that has ended.
    pub interval: Measures,
    /// When that interval ended.
    pub ended: WallTime,
    /// The clock of the machine.
    pub time: WallTime,
    /// What the process uses of its machine.
    pub resources: Resources,
    /// Concurrent tasks, most of them connections.
    pub tasks: usize,
    /// The batches of the log that are not durable yet.
    pub flush_queue_len: u64,
    /// How long the oldest of them has waited.
    pub flush_wait: Duration,
    /// The last periodic diagnosis.
    pub diagnosis: Arc<Diagnosis>,
    /// The settings of the metrics.
    pub telemetry: Arc<Telemetry>,
}

/// What a process uses of its machine.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Resources {
    /// The memory in use, in bytes.
    pub memory_used: u64,
    /// The address space, in bytes.
    pub memory_mapped: u64,
    /// Open files and sockets.
    pub open_files: u64,
    /// Their limit, if there is one.
    pub open_files_max: Option<u64>,
    /// The CPU time of the running threads, by their name.
    pub cpu: BTreeMap<String, Duration>,
    /// The file system of the data directory, if there is one.
    pub disk: Option<DiskSpace>,
    /// The memory budget.
    pub account: Ledger,
}

/// The space of a file system, in bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The names say it.
pub struct DiskSpace {
    pub free: u64,
    pub total: u64,
}

/// How often durations of each size have occurred. The error of a duration is at most 1/8.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Distribution {
    /// By [`Distribution::bucket`]. The empty ones at the end may be missing.
    pub buckets: Vec<u64>,
    /// The sum of all durations, in microseconds.
    pub sum: u64,
}

impl Measures {
    pub(crate) fn count(&self, counter: Counter) -> u64 {
        self.counters.get(counter as usize).copied().unwrap_or_default()
    }

    pub(crate) fn times(&self, timer: Timer) -> &Distribution {
        self.timers.get(timer as usize).unwrap_or(&NO_TIMES)
    }

    /// The durations of the requests for the endpoint with this number.
    pub(super) fn request_times(&self, number: usize) -> &Distribution {
        self.requests.get(number).unwrap_or(&NO_TIMES)
    }

    /// The difference from `earlier`, which the same process has measured.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let counters = self.counters.iter().enumerate();
        let added = |now: &[Distribution], earlier: &[Distribution]| {
            now.iter().enumerate().map(|(n, now)| now.since(earlier.get(n))).collect()
        };
        Self {
            counters: counters
                .map(|(n, now)| now.saturating_sub(*earlier.counters.get(n).unwrap_or(&0)))
                .collect(),
            timers: added(&self.timers, &earlier.timers),
            requests: added(&self.requests, &earlier.requests),
        }
    }
}

impl Distribution {
    /// The bucket of a duration. Each power of two has eight.
    pub fn bucket(duration: Duration) -> usize {
        let micros = duration.as_micros().clamp(1, u128::from(u32::MAX)) as u64;
        let power = micros.ilog2() as usize;
        let eighth = (micros << 3 >> power) as usize & 7;
        power * 8 + eighth
    }

    /// The number of buckets.
    pub const BUCKET_COUNT: usize = 32 * 8;

    fn since(&self, earlier: Option<&Self>) -> Self {
        let Some(earlier) = earlier else { return self.clone() };
        let mut buckets = self.buckets.clone();
        buckets
            .iter_mut()
            .zip(&earlier.buckets)
            .for_each(|(now, before)| *now = now.saturating_sub(*before));
        Self { buckets, sum: self.sum.saturating_sub(earlier.sum) }
    }

    /// The number of durations.
    pub(crate) fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The number of durations below two to the power of `power` microseconds. It is exact.
    pub(super) fn count_below(&self, power: usize) -> u64 {
        self.buckets.iter().take(power * 8).sum()
    }

    pub(crate) fn median(&self) -> Option<Duration> {
        self.quantile(0.5).map(|it| Duration::from_secs_f64(it / 1e3))
    }

    /// The sum of all durations in milliseconds.
    pub(super) fn sum_ms(&self) -> f64 {
        self.sum as f64 / 1e3
    }

    /// The duration in milliseconds that a share of all durations does not exceed. `None`: there are none.
    pub(super) fn quantile(&self, share: f64) -> Option<f64> {
        let rank = (share * self.count() as f64).ceil().max(1.0) as u64;
        let mut count = 0;
        let bucket = self.buckets.iter().position(|it| {
            count += it;
            rank <= count
        });
        bucket.map(middle_ms)
    }

    /// The standard deviation in milliseconds.
    pub(super) fn deviation_ms(&self) -> f64 {
        let count = self.count().max(1) as f64;
        let mean = self.sum_ms() / count;
        let squares = self.buckets.iter().enumerate().filter(|it| *it.1 != 0);
        let squares = squares.map(|(n, it)| (middle_ms(n) - mean).powi(2) * *it as f64);
        (squares.sum::<f64>() / count).sqrt()
    }
}

static NO_TIMES: Distribution = Distribution { buckets: Vec::new(), sum: 0 };

/// The middle of a bucket in milliseconds.
fn middle_ms(bucket: usize) -> f64 {
    let (power, eighth) = (bucket / 8, bucket % 8);
    (1_u64 << power) as f64 * (1.0 + (eighth as f64 + 0.5) / 8.0) / 1e3
}

#[test]
fn a_quantile_is_close_to_the_duration_of_its_rank() {
    let mut all = Distribution { buckets: vec![0; Distribution::BUCKET_COUNT], sum: 0 };
    assert_eq!(all.quantile(0.5), None);
    for micros in 1..=10_000 {
        all.buckets[Distribution::bucket(Duration::from_micros(micros))] += 1;
        all.sum += micros;
    }
    for (share, want) in [(0.0, 0.001), (0.5, 5.0), (0.9, 9.0), (0.99, 9.9), (1.0, 10.0)] {
        let got = all.quantile(share).unwrap();
        assert!((got / want - 1.0).abs() < 0.125, "{share}: {got}");
    }
    assert!((all.deviation_ms() / 2.887 - 1.0).abs() < 0.02, "{}", all.deviation_ms());
    assert_eq!(Distribution::bucket(Duration::MAX), Distribution::BUCKET_COUNT - 1);
    assert_eq!(all.count_below(10), 1_023);

    let half = Distribution { sum: 4, ..all.clone() };
    assert_eq!(all.since(Some(&half)).count(), 0);
    assert_eq!(all.since(None), all);
}
