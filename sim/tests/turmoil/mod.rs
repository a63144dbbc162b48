//! The production driver in the network simulator turmoil.

#![allow(clippy::print_stderr)] // Failed tests print their seeds.

use std::env;

use tribune_sim::depth;
use tribune_sim::turmoil::scenario::Outcome;

mod cluster;
mod crash;
mod datacenter;
mod files;
mod impatient;
mod outage;
mod overload;
mod wan;
mod xds;

/// Checks that two runs have the same trace.
fn assert_repeats(run: impl Fn() -> Outcome) {
    let (first, second) = (run(), run());
    assert_eq!(first.lines.iter().zip(&second.lines).find(|(one, other)| one != other), None);
    assert_eq!(first.hash, second.hash);
}

/// Runs `count` seeds at full depth, or only the one in `SIM_SEED`.
fn for_each_seed(count: u64, run: impl Fn(u64)) {
    let wanted = env::var("SIM_SEED").ok().and_then(|it| it.parse::<u64>().ok());
    for seed in wanted.map_or_else(|| 0..depth::seeds(count), |it| it..it + 1) {
        // Setting this variable repeats a failed run.
        eprintln!("SIM_SEED={seed}");
        run(seed);
    }
}

/// Checks that each bug breaks its invariant in one of the first seeds, which is in the file at `path`.
#[cfg(feature = "planted-bugs")]
fn assert_caught(path: &str, run: fn(u64) -> Outcome, bugs: &[(tribune_base::bug::Bug, &str)]) {
    let violation = |seed| {
        let panicked = std::panic::catch_unwind(|| run(seed)).err()?;
        Some(panicked.downcast_ref::<String>().cloned().unwrap_or_default())
    };
    let mut seeds = tribune_golden::seeds::RecordedSeeds::open(path);
    for &(bug, id) in bugs {
        seeds.find(&format!("{bug:?} {id}"), 0..20, |seed| {
            tribune_base::bug::violation_with(bug, seed, violation).filter(|it| it.contains(id))
        });
    }
    seeds.finish();
}
