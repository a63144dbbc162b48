//! Clusters of servers with faults.

use std::panic::{self, AssertUnwindSafe};
use std::thread;

use tribune_sim::depth;
use tribune_sim::turmoil::cluster::{SCENARIOS, Scenario};
use tribune_sim::turmoil::disk::Disk;

use super::{assert_repeats, for_each_seed};

#[test]
fn acknowledged_writes_survive_a_partition() {
    assert!(0 < Scenario::find("split3").expect("the scenario exists").run(42).acknowledged);
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn acknowledged_writes_survive_in_the_scenarios() {
    for scenario in SCENARIOS.iter().take(depth::seeds(SCENARIOS.len() as u64) as usize) {
        for_each_seed(3, |seed| {
            let outcome = scenario.run(seed);
            assert!(0 < outcome.acknowledged, "{} {seed}: nothing was written", scenario.name);
        });
    }
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn some_runs_install_a_snapshot_on_another_server() {
    let scenario = Scenario::find("split5").expect("the scenario exists");
    assert!((0..20).any(|seed| 0 < scenario.run(seed).installed));
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn equal_seeds_give_equal_runs() {
    let scenario = Scenario::find("all5").expect("the scenario exists");
    for_each_seed(2, |seed| assert_repeats(|| scenario.run(seed)));
}

/// The runtime numbers tasks across the whole process, which must not influence a run.
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn parallel_runs_do_not_influence_each_other() {
    let scenario = Scenario::find("crash3").expect("the scenario exists");
    let seeds = depth::seeds(12).max(2);
    let alone: Vec<_> = (0..seeds).map(|seed| scenario.run(seed).hash).collect();
    let parallel: Vec<_> = thread::scope(|scope| {
        let runs: Vec<_> = (0..seeds).map(|seed| scope.spawn(move || scenario.run(seed))).collect();
        runs.into_iter().map(|it| it.join().expect("the run did not panic").hash).collect()
    });
    assert_eq!(alone, parallel);
}

/// Such disks have the same effect as the planted bug W05. It is visible only if a majority loses power.
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn the_oracle_detects_disks_that_confirm_writes_before_they_are_durable() {
    let scenario = Scenario::find("crash3").expect("the scenario exists");
    let detected = (0..10).any(|seed| {
        let run = AssertUnwindSafe(|| scenario.run_on(seed, Disk::confirm_early));
        panic::catch_unwind(run).is_err()
    });
    assert!(detected, "ten runs on such disks without a violation");
}
