//! Checks that the random clusters find each planted bug.
//!
//! `cargo test -p tribune-raft --features planted-bugs --test random bugs -- --nocapture` prints
//! which seed finds which bug. `RAFT_BUG=R01,R02` selects bugs.

use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::{env, thread};

use tribune_base::bug::{self, Bug, BugStatus};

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

/// Planted bugs that do not show in these clusters.
const FOUND_ELSEWHERE: &[(Bug, &str)] = &[
    (Bug::R39, "the clocks of all simulated servers run at the same rate"),
    (Bug::R52, "these disks lose no confirmed write: see `tribune-sim`"),
    (Bug::R53, "these disks lose no confirmed write: see `tribune-sim`"),
    (Bug::R54, "these servers restore no backups: see `tribune-sim`"),
    (Bug::R55, "these servers restore no backups: see `tribune-sim`"),
    (Bug::M09, "these servers keep their disks: see `tribune-sim`"),
    (Bug::M11, "Raft does not use addresses: see `tribune-sim`"),
    (Bug::M12, "Raft does not use addresses: see `tribune-sim`"),
    (Bug::M13, "these servers only crash: see `tribune-sim`"),
    (Bug::M14, "these servers only crash: see `tribune-sim`"),
    (Bug::M15, "these servers have no `peers.json`: see `tribune-sim`"),
    (Bug::S07, "the replicated state of these servers is a list: see `tribune-state`"),
    (Bug::S08, "these servers have no keys: see `tribune-sim`"),
    (Bug::S09, "these servers have no keys: see `tribune-sim`"),
    (Bug::S10, "these servers have no keys: see `tribune-sim`"),
    (Bug::S11, "these servers have no keys: see `tribune-sim`"),
    (Bug::S12, "these servers have no keys: see `tribune-sim`"),
];

const SEEDS_MAX: u64 = 200;

#[test]
#[allow(clippy::print_stdout, reason = "the table is the result of a long run")]
fn planted_bugs_are_caught() {
    panic::set_hook(Box::new(|_| {}));
    let mut missed = Vec::new();
    for (bug, found) in find_all() {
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
fn find_all() -> Vec<(Bug, Option<Found>)> {
    let bugs: Vec<_> = Bug::ALL.iter().copied().filter(|it| is_ours(*it)).collect();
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

fn is_ours(bug: Bug) -> bool {
    let chosen = env::var("RAFT_BUG").ok();
    let chosen = chosen.is_none_or(|it| it.split(',').any(|it| it == bug.id()));
    let here =
        bug.id().starts_with(['R', 'M', 'S']) && !FOUND_ELSEWHERE.iter().any(|it| it.0 == bug);
    chosen && here && bug.status() == BugStatus::Planted
}

/// Finds the first run that fails with `bug`.
fn find(bug: Bug) -> Option<Found> {
    let start = thread_time();
    for seed in crate::seeds(SEEDS_MAX) {
        for (scenario, run) in SCENARIOS {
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
