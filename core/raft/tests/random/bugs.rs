//! Checks that the random clusters find each planted bug.
//!
//! `seeds.txt` has the seed of each. `RAFT_BUG=R01,R02` selects bugs. A shallow search has time for only the first one.

use std::{env, panic};

use tribune_base::bug::{self, Bug};
use tribune_golden::depth;
use tribune_golden::seeds::RecordedSeeds;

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
        Bug::R44, Bug::R45, Bug::R46, Bug::R47, Bug::R48, Bug::R49, Bug::R51, Bug::M01, Bug::M02,
        Bug::M03, Bug::M04, Bug::M05, Bug::M06, Bug::M07, Bug::M08, Bug::M10, Bug::S01, Bug::S02, Bug::S03,
        Bug::S04, Bug::S05,
    ];
    // The panics that show a planted bug are expected.
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if !Bug::ALL.iter().any(|it| bug::is_planted(*it)) {
            report(info);
        }
    }));
    let mut seeds = RecordedSeeds::open("tests/random/seeds.txt");
    for bug in bugs {
        let is_selected = match env::var("RAFT_BUG") {
            Ok(ids) => ids.split(',').any(|it| it == bug.id()),
            Err(_) => bug == bugs[0] || !depth::is_shallow(),
        };
        if !is_selected {
            seeds.skip(bug.id());
            continue;
        }
        let scenarios: Vec<_> = SCENARIOS.iter().filter(|it| suits(it.0, bug)).collect();
        let candidates = crate::chosen_seeds(RUNS_MAX / scenarios.len() as u64);
        seeds.find(bug.id(), candidates, |seed| {
            for (name, run) in &scenarios {
                if let Some(failure) = bug::violation_with(bug, seed, |it| failure_of(*run, it)) {
                    println!("planted {} | {name} {seed}", bug.id());
                    println!("    {}: {failure}", bug.title());
                    return Some(());
                }
            }
            None
        });
    }
    seeds.finish();
}

/// A bug that needs many seeds is searched only in the scenario that shows it.
fn suits(scenario: &str, bug: Bug) -> bool {
    match bug.id() {
        "R10" => scenario == "contested",
        "R11" | "R32" | "M02" | "M03" | "M04" => scenario == "swarm",
        _ => true,
    }
}

/// The first line of the message with which a run panics.
fn failure_of(run: fn(u64), seed: u64) -> Option<String> {
    let payload = panic::catch_unwind(|| run(seed)).err()?;
    let failure = payload.downcast_ref::<String>().map(String::as_str);
    let failure = failure.or_else(|| payload.downcast_ref::<&str>().copied());
    Some(failure.unwrap_or_default().lines().next().unwrap_or_default().to_owned())
}
