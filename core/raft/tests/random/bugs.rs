//! Checks that the random clusters find each planted bug.
//!
//! `SIM_SEEDS=5000 cargo test --profile sim -p tribune-raft --all-features --test random bugs -- --nocapture` prints
//! which seed finds which bug. `RAFT_BUG=R01,R02` selects bugs. A shallow search has time for only the first ones.

use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::{env, thread};

use tribune_base::bug::{self, Bug};
use tribune_golden::depth;

use crate::world::Faults;
use crate::{
    early_election, equal_timers, forgotten_promise, isolation, late_response, missing_entries,
    rejected_heartbeat, run, stale_log,
};

/// A name, and a test that takes a seed.
type Scenario = (&'static str, fn(u64));

const SCENARIOS: &[Scenario] = &[
    ("swarm", |seed| run(seed, Faults::swarm(seed))),
    ("steady group", |seed| run(seed, Faults { changes: false, ..Faults::swarm(seed) })),
    ("contested", |seed| run(seed, Faults::contested())),
    ("handovers", |seed| run(seed, Faults::handovers())),
    ("pauses", |seed| run(seed, Faults::pauses())),
    ("firewalls", |seed| run(seed, Faults::firewalls(seed))),
    ("forgotten promise", |_| forgotten_promise()),
    ("early election", |_| early_election()),
    ("isolation", isolation),
    ("equal timers", equal_timers),
    ("late response", |_| late_response()),
    ("stale log", |_| stale_log()),
    ("rejected heartbeat", |_| rejected_heartbeat()),
    ("missing entries", |_| missing_entries()),
];

const RUNS_MAX: u64 = 2_800;

#[test]
#[allow(clippy::print_stdout, reason = "the table is the result of a long run")]
fn planted_bugs_are_caught() {
    // The others need clocks that drift, disks that lose confirmed writes, addresses or a real state.
    #[rustfmt::skip]
    let bugs = [
        Bug::R01, Bug::R02, Bug::R03, Bug::R04, Bug::R05, Bug::R06, Bug::R07, Bug::R08, Bug::R09, Bug::R10,
        Bug::R11, Bug::R12, Bug::R13, Bug::R14, Bug::R15, Bug::R16, Bug::R19, Bug::R20, Bug::R20Even, Bug::R21,
        Bug::R22, Bug::R23, Bug::R24, Bug::R25, Bug::R26, Bug::R27, Bug::R28, Bug::R29, Bug::R31, Bug::R32,
        Bug::R33, Bug::R34, Bug::R35, Bug::R36, Bug::R37, Bug::R38, Bug::R40, Bug::R41, Bug::R42, Bug::R43,
        Bug::R44, Bug::R45, Bug::R46, Bug::R47, Bug::R48, Bug::R49, Bug::R50, Bug::R51, Bug::M01, Bug::M02,
        Bug::M03, Bug::M04, Bug::M05, Bug::M06, Bug::M07, Bug::M08, Bug::M10, Bug::S01, Bug::S02, Bug::S03,
        Bug::S04, Bug::S05,
    ];
    panic::set_hook(Box::new(|_| {}));
    let mut missed = Vec::new();
    for (bug, found) in find_all(&bugs) {
        if let Some(found) = found {
            let Found { scenario, seed, failure, cpu } = found;
            println!("planted {} | {scenario} {seed} | {cpu:.3}", bug.id());
            println!("    {}: {failure}", bug.title());
        } else {
            println!("{:7} was not found", bug.id());
            missed.push(bug.id());
        }
    }
    drop(panic::take_hook());
    assert!(missed.is_empty(), "no run has found {missed:?}");
}

/// Runs the bugs in parallel. A bug is planted in one thread only.
fn find_all(bugs: &[Bug]) -> Vec<(Bug, Option<Found>)> {
    let count = depth::seeds(bugs.len() as u64) as usize;
    let bugs: Vec<_> = match env::var("RAFT_BUG") {
        Ok(ids) => {
            bugs.iter().copied().filter(|bug| ids.split(',').any(|it| it == bug.id())).collect()
        }
        Err(_) => bugs.iter().copied().take(count).collect(),
    };
    let threads = thread::available_parallelism().map_or(1, Into::into);
    let (next, (sender, results)) = (AtomicUsize::new(0), mpsc::channel());
    thread::scope(|scope| {
        for _ in 0..threads {
            let (sender, next, bugs) = (sender.clone(), &next, &bugs);
            scope.spawn(move || {
                while let Some(bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    sender.send((*bug, find(*bug))).expect("the test waits for all");
                }
            });
        }
    });
    drop(sender);
    results.into_iter().collect()
}

/// A bug that needs many seeds is searched only in the scenario that shows it.
fn suits(scenario: &str, bug: Bug) -> bool {
    match bug.id() {
        "R10" => scenario == "contested",
        "R11" | "R32" | "M02" | "M03" | "M04" => scenario == "swarm",
        _ => true,
    }
}

/// Finds the first run that fails with `bug`.
fn find(bug: Bug) -> Option<Found> {
    let start = thread_time();
    let scenarios: Vec<_> = SCENARIOS.iter().filter(|it| suits(it.0, bug)).collect();
    for seed in crate::chosen_seeds(RUNS_MAX / scenarios.len() as u64) {
        for (scenario, run) in &scenarios {
            let failed = panic::catch_unwind(AssertUnwindSafe(|| bug::with(bug, || run(seed))));
            let Err(payload) = failed else { continue };
            let failure = payload.downcast_ref::<String>().map(String::as_str);
            let failure = failure.or_else(|| payload.downcast_ref::<&str>().copied());
            let failure = failure.unwrap_or_default().lines().next().unwrap_or_default().to_owned();
            return Some(Found { seed, scenario, failure, cpu: thread_time() - start });
        }
    }
    None
}

struct Found {
    seed: u64,
    scenario: &'static str,
    failure: String,
    /// Processor seconds.
    cpu: f64,
}

/// The processor time of this thread in seconds, if the system reports it.
fn thread_time() -> f64 {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    stat.split(' ').next().and_then(|it| it.parse::<f64>().ok()).unwrap_or(0.0) / 1e9
}
