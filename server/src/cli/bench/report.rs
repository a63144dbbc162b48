//! Counts the results of a workload, and formats them.

use std::ops::AddAssign;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde::Serialize;
use tokio::runtime::Handle;

use super::Workload;
use super::run::BenchError;
use crate::cli::table::titled;

/// The results of a workload so far. Its size does not grow with their number.
pub(super) struct Tally(Mutex<Counts>);

struct Counts {
    latencies_us: Histogram<u64>,
    errors: u64,
    first_error: Option<String>,
}

/// The summary of a workload. Only successful requests count for the rate and the latencies.
#[derive(Serialize)]
pub(super) struct Row {
    workload: Workload,
    successes: u64,
    pub(super) errors: u64,
    per_second: f64,
    p50_ms: Option<f64>,
    p90_ms: Option<f64>,
    p99_ms: Option<f64>,
    p999_ms: Option<f64>,
    max_ms: Option<f64>,
    busy_percent: f64,
    pub(super) first_error: Option<String>,
}

impl Tally {
    pub(super) fn new() -> Self {
        let latencies_us = Histogram::new(3).expect("up to five digits are supported");
        Self(Mutex::new(Counts { latencies_us, errors: 0, first_error: None }))
    }

    pub(super) fn record(&self, result: Result<Duration, BenchError>) {
        let mut counts = self.lock();
        match result {
            Ok(latency) => counts.latencies_us += latency.as_micros() as u64,
            Err(error) => {
                counts.errors += 1;
                counts.first_error.get_or_insert_with(|| error.to_string());
            }
        }
    }

    pub(super) fn row(&self, workload: Workload, times: Times) -> Row {
        let Counts { latencies_us, errors, first_error } = &*self.lock();
        let (successes, seconds) = (latencies_us.len(), times.elapsed.as_secs_f64().max(1e-9));
        let quantile =
            |share| (0 < successes).then(|| latencies_us.value_at_quantile(share) as f64 / 1e3);
        Row {
            workload,
            successes,
            errors: *errors,
            per_second: (successes as f64 / seconds * 10.0).round() / 10.0,
            p50_ms: quantile(0.5),
            p90_ms: quantile(0.9),
            p99_ms: quantile(0.99),
            p999_ms: quantile(0.999),
            max_ms: quantile(1.0),
            busy_percent: (times.busy.as_secs_f64() / seconds * 100.0).round().min(100.0),
            first_error: first_error.clone(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().expect("counting does not panic")
    }
}

pub(super) struct Stopwatch {
    start: Instant,
    busy: Duration,
}

/// The length of a measurement, and for how much of it the average thread of the generator had work.
#[derive(Clone, Copy, Default)]
pub(super) struct Times {
    elapsed: Duration,
    busy: Duration,
}

impl Stopwatch {
    pub(super) fn start() -> Self {
        let metrics = Handle::current().metrics();
        let busy: Duration =
            (0..metrics.num_workers()).map(|it| metrics.worker_total_busy_duration(it)).sum();
        Self { start: Instant::now(), busy: busy / metrics.num_workers() as u32 }
    }

    pub(super) fn stop(self) -> Times {
        Times { elapsed: self.start.elapsed(), busy: Self::start().busy - self.busy }
    }
}

impl AddAssign for Times {
    fn add_assign(&mut self, other: Self) {
        self.elapsed += other.elapsed;
        self.busy += other.busy;
    }
}

pub(super) fn json(rows: &[Row]) -> String {
    serde_json::to_string_pretty(rows).expect("rows have only numbers and texts")
}

pub(super) fn table(rows: &[Row]) -> String {
    let titles = [
        "Workload",
        "Successes",
        "Errors",
        "Rate/s",
        "p50 ms",
        "p90",
        "p99",
        "p99.9",
        "Max",
        "Busy",
    ];
    let cells = |row: &Row| {
        let mut cells =
            vec![row.workload.name(), row.successes.to_string(), row.errors.to_string()];
        cells.push(format!("{:.0}", row.per_second));
        let latencies = [row.p50_ms, row.p90_ms, row.p99_ms, row.p999_ms, row.max_ms];
        cells
            .extend(latencies.map(|it| it.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.2}"))));
        cells.push(format!("{}%", row.busy_percent));
        cells
    };
    titled(&titles, rows.iter().map(cells))
}

#[test]
fn errors_count_neither_for_the_rate_nor_for_the_latencies() {
    let (tally, times) =
        (Tally::new(), Times { elapsed: Duration::from_secs(4), busy: Duration::from_secs(1) });
    tally.record(Err(BenchError::Timeout));
    let failed = tally.row(Workload::Dns, times);
    for (count, micros) in [(600, 100), (350, 200), (45, 300), (4, 400), (1, 2_000)] {
        (0..count).for_each(|_| tally.record(Ok(Duration::from_micros(micros))));
    }
    let want = "\
Workload  Successes  Errors  Rate/s  p50 ms  p90   p99   p99.9  Max   Busy
dns       0          1       0       -       -     -     -      -     25%
read      1000       1       250     0.10    0.20  0.30  0.40   2.00  25%";
    assert_eq!(table(&[failed, tally.row(Workload::Read, times)]), want);
}
