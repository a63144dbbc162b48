//! The judge of regressions: it runs each workload with two binaries at the same time, and fails if an outcome of the
//! new one is worse. A workload has no expected values. It only counts what is bad, and measures what should be small.
//!
//! | Variable | Meaning |
//! | --- | --- |
//! | `TRIBUNE_OLD_BINARY`, `TRIBUNE_BINARY` | the last release, and the new binary |
//! | `TRIBUNE_SEED` | determines the clients and the faults |
//! | `TRIBUNE_WORKLOADS` | selects the workloads whose names contain one of these texts, which commas separate |
//! | `TRIBUNE_JOBS` | how many workloads run at once, at most |
//!
//! `tests/check-release judge` builds both binaries. To compare two others, which must be dynamic and equally optimised,
//! set the variables and run `cargo test --test histories last_release -- --ignored --nocapture`. The whole table, and
//! the logs of failed workloads, stay in `target/tmp`.

mod accepted;
mod commands;
mod files;
mod lookups;
mod outcome;
mod pace;
mod recoveries;
mod report;
mod restarts;
mod rollouts;
mod sessions;
mod trial;
mod writes;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, process, thread};

use tribune_tests::agent::binary;

use crate::{dir_of, number};
use accepted::ACCEPTED;
use pace::Pace;
use report::Report;
use trial::Trial;

#[test]
#[ignore = "needs the last release: use tests/check-release judge"]
#[allow(clippy::print_stdout, reason = "the test prints its table")]
fn no_outcome_is_worse_than_with_the_last_release() {
    let old = env::var_os("TRIBUNE_OLD_BINARY").expect("TRIBUNE_OLD_BINARY names the last release");
    let binaries = [Path::new(&old), binary()].map(|it| fs::canonicalize(it).unwrap());
    let seed = number("TRIBUNE_SEED").unwrap_or(1);
    let dir = dir_of(&format!("regressions-{seed}-{}", process::id()));
    let judge = Judge { binaries, seed, dir, pace: Pace::default() };
    let filter = env::var("TRIBUNE_WORKLOADS").unwrap_or_default();
    let mut selected = workloads();
    for text in filter.split(',') {
        assert!(selected.iter().any(|it| it.name.contains(text)), "no workload has {text:?}");
    }
    selected.retain(|it| filter.split(',').any(|text| it.name.contains(text)));

    let reports = judge.compare_all(&selected);
    let table = |is_whole| String::from_iter(reports.iter().map(|it| it.table(is_whole)));
    fs::create_dir_all(&judge.dir).unwrap();
    fs::write(judge.dir.join("outcomes"), table(true)).unwrap();
    let [old, new] = judge.binaries.each_ref().map(|it| it.display());
    println!("\nSeed {seed}, old {old}, new {new}. The outcomes that differ:\n{}", table(false));
    println!("All outcomes, and the logs of workloads that have failed: {}", judge.dir.display());
    let failed = Vec::from_iter(reports.iter().filter(|it| it.has_failed()).map(Report::summary));
    assert!(failed.is_empty(), "{failed:#?}");
}

/// Clients and faults, which run once for each binary.
struct Workload {
    name: String,
    run: Box<dyn Fn(&Trial) + Sync>,
}

impl Workload {
    fn new(name: impl Into<String>, run: impl Fn(&Trial) + Sync + 'static) -> Self {
        Self { name: name.into(), run: Box::new(run) }
    }
}

/// All workloads. The kinds take turns, because some compute more than others.
fn workloads() -> Vec<Workload> {
    let kinds = [
        recoveries::workloads,
        rollouts::workloads,
        sessions::workloads,
        writes::workloads,
        restarts::workloads,
        commands::workloads,
        lookups::workloads,
        files::workloads,
    ];
    let mut all = Vec::from_iter(kinds.iter().flat_map(|it| it().into_iter().enumerate()));
    all.sort_by_key(|it| it.0);
    all.into_iter().map(|it| it.1).collect()
}

struct Judge {
    /// The old one and the new one.
    binaries: [PathBuf; 2],
    seed: u64,
    dir: PathBuf,
    pace: Pace,
}

impl Judge {
    /// Returns the reports in the order of their names.
    #[allow(clippy::print_stdout, reason = "the test shows its progress")]
    fn compare_all(&self, workloads: &[Workload]) -> Vec<Report> {
        let processors = thread::available_parallelism().unwrap().get() as u64;
        let workers = number("TRIBUNE_JOBS").unwrap_or(JOBS_PER_PROCESSOR * processors);
        let (began, next) = (Instant::now(), AtomicUsize::new(0));
        let reports = in_parallel(0..workers, |_| {
            let mut reports = Vec::new();
            while let Some(workload) = workloads.get(next.fetch_add(1, Ordering::Relaxed)) {
                let (start, report) = (began.elapsed().as_secs(), self.compare(workload));
                println!("{start:>4} to {:>4} s  {}", began.elapsed().as_secs(), report.summary());
                reports.push(report);
            }
            reports
        });
        let mut reports = Vec::from_iter(reports.into_iter().flatten());
        reports.sort_by_key(Report::summary);
        reports
    }

    /// Runs a workload with both binaries, and again while an outcome is suspect.
    fn compare(&self, workload: &Workload) -> Report {
        let dir = self.dir.join(workload.name.replace([' ', '/'], "-"));
        let mut report = Report::new(&workload.name, ACCEPTED);
        let mut suspects = None;
        while suspects.as_ref().is_none_or(|it: &BTreeSet<_>| !it.is_empty()) {
            report.runs += 1;
            let dir = dir.join(report.runs.to_string());
            let trials = Trial::pair(&self.binaries, self.seed, &dir, suspects.as_ref());
            let results = self.pace.run(|| in_parallel(trials, |it| it.run(&workload.run)));
            match <[_; 2]>::try_from(results).unwrap() {
                [Ok(old), Ok(new)] => report.comparisons.add(old, new, suspects.as_ref()),
                sides => {
                    report.errors.extend(sides.into_iter().filter_map(Result::err));
                    break;
                }
            }
            suspects = Some(report.comparisons.suspects());
        }
        if !report.has_failed() {
            _ = fs::remove_dir_all(dir);
        }
        report
    }
}

/// Does the work for each item in a thread of its own, which has the network namespace of the caller.
fn in_parallel<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    thread::scope(|scope| {
        let threads = Vec::from_iter(items.into_iter().map(|it| scope.spawn(|| work(it))));
        let results = threads.into_iter().map(thread::ScopedJoinHandle::join);
        results.map(|it| it.unwrap_or_else(|it| std::panic::resume_unwind(it))).collect()
    })
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Workloads mostly wait, but the idle servers of one take a tenth of a processor.
const JOBS_PER_PROCESSOR: u64 = 3;
