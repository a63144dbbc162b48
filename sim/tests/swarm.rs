//! Thousands of seeds of the core simulation, and checks of the simulation itself.

#![allow(clippy::print_stderr)] // Failed tests print their seeds.

use std::thread;

use tribune_sim::depth;
use tribune_sim::plan::Plan;
use tribune_sim::shrink::{self, ReducedPlan};
use tribune_sim::swarm::Swarm;
use tribune_sim::world;

#[test]
fn no_seed_breaks_an_invariant() {
    let seeds = depth::seeds(depth::FULL);
    let threads = thread::available_parallelism().map_or(1, Into::into);
    let swarm = Swarm {
        first: 0,
        seeds,
        servers: None,
        agents: None,
        threads,
        failures_max: 3,
        longest: None,
    };
    let summary = swarm.run(|_| {});
    for (seed, it) in &summary.failures {
        eprintln!("seed {seed}: {} at {}: {}", it.id, it.at, it.text);
    }
    assert!(summary.failures.is_empty(), "`sim run --seed {}`", summary.failures[0].0);
    // The oracles need enough crashes, writes and reads.
    assert!(seeds < summary.crashes, "crashes: {}", summary.crashes);
    assert!(seeds * 10 < summary.acknowledged, "writes: {}", summary.acknowledged);
    assert!(seeds * 10 < summary.read, "reads: {}", summary.read);
}

/// Two restores renew a TTL before the history has the key, and a new leader learns of two moved servers at once.
#[test]
fn no_seed_of_a_rare_case_breaks_an_invariant() {
    for seed in [7_416, 8_453, 19_800] {
        assert_eq!(world::run(&Plan::new(seed), false).violation.map(|it| it.id), None, "{seed}");
    }
}

#[test]
fn the_oracles_detect_disks_that_confirm_writes_before_they_are_durable() {
    let detected = (0..20).filter(|seed| {
        let mut plan = Plan::with_servers(*seed, 5);
        plan.knobs.lying_disks = true;
        let violation = world::run(&plan, false).violation;
        violation.is_some_and(|it| it.id == "RI-7" || it.id == "RI-6")
    });
    assert_eq!(detected.count(), 20, "the oracles must detect all 20");
}

#[test]
fn equal_plans_give_equal_runs_with_and_without_a_trace() {
    for seed in 0..depth::seeds(30) {
        let plan = Plan::new(seed);
        let (hashed, traced) = (world::run(&plan, false), world::run(&plan, true));
        assert_eq!(hashed.hash, traced.hash, "seed {seed}: recording a trace changes the run");
        assert_eq!(hashed.checkpoints, traced.checkpoints, "seed {seed}");
        assert_ne!(hashed.hash, world::run(&Plan::new(seed + 1_000), false).hash);
    }
}

#[test]
fn a_shrunk_plan_breaks_the_same_invariant_without_needless_faults_and_requests() {
    let plan = Plan::with_servers(17, 5);
    let play = |it: &Plan| {
        let mut plan = it.clone();
        plan.knobs.lying_disks = true;
        world::run(&plan, false).violation
    };
    let small =
        shrink::shrink_with(&plan, 1_000, |_| {}, play).expect("the run violates an invariant");
    assert!(small.items.is_empty(), "no fault is needed: {small}");
    assert!(small.ops.is_empty(), "no client is needed: {small}");
    let parsed: ReducedPlan = small.to_string().parse().expect("a shrunk plan can be parsed");
    assert_eq!(play(&parsed.plan()).map(|it| it.id), Some(small.breaks));
    assert_eq!(
        shrink::shrink(&plan, 10, |_| {}),
        None,
        "a plan without a violation cannot be shrunk"
    );
}

#[test]
fn no_seed_with_access_control_breaks_an_invariant_and_all_ten_are_checked() {
    let seeds = depth::seeds(300).max(30);
    let summary = world::access::swarm(0..seeds, 2, |_| {});
    assert_eq!(summary.failures.first_key_value(), None, "repeat it with `sim access --seed`");
    for id in (1..=10).map(|it| format!("AC-{it}")) {
        assert!(
            summary.counts.iter().any(|(check, count)| check.0 == id && seeds < *count),
            "{id}"
        );
    }
    assert_eq!(world::access::run(1, false).hash, world::access::run(1, true).hash);
}

/// `SIM_BUGS=K02,L01` selects bugs.
#[cfg(feature = "planted-bugs")]
#[test]
fn every_planted_bug_without_a_test_of_its_own_breaks_an_invariant() {
    use tribune_base::bug::{Bug, BugStatus};
    use tribune_sim::bugs;

    let (tested, only) = (bugs::own_tests().expect("the sources"), std::env::var("SIM_BUGS").ok());
    let is_wanted = |bug: &Bug| match &only {
        Some(only) => only.split(',').any(|it| it == bug.id()),
        None => bug.status() == BugStatus::Planted && !tested.contains_key(bug),
    };
    let is_missed = |bug: &Bug| {
        let found = (0..depth::FULL).find_map(|seed| bugs::try_seed(*bug, seed));
        eprintln!("{bug:?}: {found:?}");
        found.is_none()
    };
    let missed: Vec<_> = Bug::ALL.iter().copied().filter(is_wanted).filter(is_missed).collect();
    assert!(missed.is_empty(), "no test catches {missed:?}: see `Adding a bug` in src/bugs.rs");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bugs_of_access_control_are_caught() {
    for bug in tribune_sim::bugs::select(None).into_iter().filter(|it| it.id().starts_with('A')) {
        let search =
            || (0..3_000).find_map(|seed| world::access::run(seed, false).failures.pop_first());
        let found = tribune_base::bug::with(bug, search);
        assert!(found.as_ref().is_some_and(|it| it.1.id.starts_with("AC-")), "{bug:?}: {found:?}");
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn damaged_logs_and_exchanged_addresses_show_their_planted_bugs() {
    use tribune_base::bug::{self, Bug};
    use tribune_sim::plan::Fault;

    type Kind = fn(&Fault) -> bool;
    let damage: Kind = |it| matches!(it, Fault::Damage { .. });
    let rotate: Kind = |it| matches!(it, Fault::Rotate { .. });
    for (bug, kind, id) in
        [(Bug::R52, damage, "LV-3"), (Bug::R53, damage, "RI-4"), (Bug::M11, rotate, "RI-17")]
    {
        let mut plans =
            (0..5_000).map(Plan::new).filter(|it| it.items.iter().any(|it| kind(&it.what)));
        let breaks = |plan: Plan| world::run(&plan, false).violation.is_some_and(|it| it.id == id);
        assert!(bug::with(bug, || plans.any(breaks)), "{bug:?} does not break {id}");
    }
}
