//! Thousands of seeds of the core simulation, and checks of the simulation itself.

#![allow(clippy::print_stderr)] // Failed tests print their seeds.

#[cfg(feature = "planted-bugs")]
use tribune_golden::seeds::RecordedSeeds;
use tribune_sim::depth;
use tribune_sim::plan::{Mode, Plan};
use tribune_sim::shrink::{self, ReducedPlan};
use tribune_sim::swarm::{Swarm, processors};
use tribune_sim::world;

#[test]
fn no_seed_breaks_an_invariant_and_each_operation_occurs_in_each_mode() {
    let seeds = depth::seeds(3_000);
    let threads = processors();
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
    if seeds < depth::FULL / 5 {
        return;
    }
    assert_eq!(summary.missing(), [], "these operations have never succeeded");
    let inquiries = summary.counts.iter().filter(|it| it.0.0 == "KV-4").flat_map(|it| it.1);
    assert_eq!(
        inquiries.filter(|it| 20 < **it).count(),
        6,
        "each mode needs both answers to an inquiry"
    );
    let limits = summary.counts.iter().filter(|it| ["AD-3", "VW-5"].contains(&it.0.0));
    assert_eq!(
        limits.flat_map(|it| it.1).filter(|it| 20 < **it).count(),
        9,
        "each mode needs granted claims, refused ones, and stored answers"
    );
    for (first, group, count) in [
        (Mode::Open, "DN", 2),
        (Mode::Open, "KR", 2),
        (Mode::Open, "ID", 2),
        (Mode::Tokens, "AC", 10),
        (Mode::Secure, "SE", 7),
    ] {
        for id in (1..=count).map(|it| format!("{group}-{it}")) {
            let counts = summary.counts.iter().filter(|it| it.0.0 == id).map(|it| it.1);
            let first = if id == "DN-2" { Mode::Tokens } else { first };
            for mode in Mode::ALL.into_iter().filter(|it| first <= *it) {
                let count: u64 = counts.clone().map(|it| it[mode as usize]).sum();
                assert!(20 < count, "{id} was checked {count} times in the mode {mode}");
            }
        }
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

/// In the first plan, a client agent reads its node after a recovery without comparing it. In the second one, a follower
/// needs two slow snapshots.
#[test]
fn the_oracles_allow_reads_after_a_recovery_and_slow_snapshots() {
    for (mode, seed) in [(Mode::Open, 1_054_902_526_122), (Mode::Tokens, 968_423_633_782)] {
        let outcome = world::run(&Plan::in_mode(mode, seed, None, None), false);
        assert_eq!(outcome.violation, None, "`sim run --seed {seed}`");
    }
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
    let plan = Plan::in_mode(Mode::Tokens, 17, Some(5), None);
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

/// `SIM_BUGS=K02,L01` selects bugs.
#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn every_planted_bug_without_a_test_of_its_own_breaks_an_invariant() {
    use tribune_base::bug::{Bug, BugStatus};
    use tribune_sim::bugs;

    let (tested, only) = (bugs::own_tests().expect("the sources"), std::env::var("SIM_BUGS").ok());
    let mut seeds = RecordedSeeds::open("tests/seeds/catalogue.txt");
    for &bug in Bug::ALL {
        let is_recorded = bug.status() == BugStatus::Planted && !tested.contains_key(&bug);
        let is_selected = only.as_ref().map(|it| it.split(',').any(|it| it == bug.id()));
        let run = |seed| bugs::try_seed(bug, seed);
        match (is_recorded, is_selected) {
            (true, Some(false)) => seeds.skip(bug.id()),
            (true, _) => eprintln!("{bug:?}: {:?}", seeds.find(bug.id(), 0..depth::FULL, run)),
            (false, Some(true)) => assert!((0..depth::FULL).any(|it| run(it).is_some()), "{bug:?}"),
            (false, _) => {}
        }
    }
    seeds.finish();
}

/// The bugs that need a mode or a kind of fault, each with the invariant that it must break.
#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn each_planted_bug_of_a_mode_or_of_an_operation_breaks_its_invariant() {
    use Mode::{Open, Secure, Tokens};
    use tribune_base::bug::Bug;
    use tribune_sim::plan::{Errand, Fault};

    let restores: Kind = |it| it.has(|it| matches!(it, Fault::Restore { .. }));
    let damages: Kind = |it| it.has(|it| matches!(it, Fault::Damage { .. }));
    let leaves: Kind = |it| it.has(|it| matches!(it, Fault::Leave { .. }));
    let cases: &[(Bug, Mode, Kind, &str)] = &[
        (Bug::R52, Open, damages, "LV-3"),
        (Bug::R53, Open, damages, "RI-4"),
        (Bug::M12, Tokens, |it| it.has(|it| matches!(it, Fault::Move { .. })), "JN-1"),
        (Bug::M13, Secure, |it| it.has(|it| matches!(it, Fault::Stop { .. })), "ST-2"),
        (Bug::M14, Secure, leaves, "ST-4"),
        (Bug::M16, Secure, leaves, "ST-4"),
        (Bug::V09, Secure, |it| it.agents != 0, "OW-1"),
        (Bug::K17, Tokens, |it| it.agents != 0, "BQ-5"),
        (Bug::V10, Open, |it| it.agents != 0 && it.servers == 1, "OW-2"),
        (Bug::K18, Tokens, |_| true, "KV-3"),
        (Bug::R56, Tokens, |it| it.has(|it| matches!(it, Fault::Transfer { .. })), "RI-15"),
        (Bug::M17, Secure, leaves, "ST-3"),
        (Bug::M17, Tokens, |it| it.has(|it| matches!(it, Fault::Wipe { .. })), "WD-2"),
        (Bug::M18, Open, |it| it.has(|it| matches!(it, Fault::Recover { .. })), "PR-1"),
        (Bug::M19, Open, |it| it.has(|it| matches!(it, Fault::Stop { .. })), "ST-1"),
        (Bug::M09, Secure, |it| it.has(|it| matches!(it, Fault::Wipe { .. })), "WD-1"),
        (Bug::R54, Tokens, restores, "RS-1"),
        (Bug::R55, Secure, restores, "RS-1"),
        (Bug::M15, Secure, |it| it.has(|it| matches!(it, Fault::Recover { .. })), "PR-2"),
        (Bug::D07, Open, |it| it.setup.has_users, "DN-1"),
        (Bug::D08, Tokens, |it| it.setup.secondary != 0, "DN-2"),
        (Bug::D09, Open, |it| it.setup.replicated_prefix.is_some(), "KR-3"),
        (Bug::S08, Secure, |_| true, "SE-1"),
        (Bug::S09, Secure, |_| true, "SE-2"),
        (Bug::S10, Secure, |it| it.has(|it| *it == Fault::Errand(Errand::CutForGood)), "SE-3"),
        (
            Bug::S11,
            Secure,
            |it| it.has(|it| *it == Fault::Errand(Errand::RotateClusterKey)),
            "SE-4",
        ),
        (
            Bug::S12,
            Secure,
            |it| it.has(|it| *it == Fault::Errand(Errand::ReplaceGossipKey)),
            "SE-7",
        ),
    ];
    assert_found("tests/seeds/operations.txt", cases);
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn each_planted_bug_of_identity_breaks_its_invariant() {
    use tribune_base::bug::Bug;
    use tribune_sim::plan::{Accident, Fault};

    let mutes: Kind = |it| it.has(|it| matches!(it, Fault::Accident(Accident::Mute { .. })));
    let copies: Kind = |it| it.has(|it| matches!(it, Fault::Accident(Accident::Copy { .. })));
    let reuses: Kind =
        |it| it.has(|it| matches!(it, Fault::Accident(Accident::ReuseAddress { .. })));
    let rebuilds: Kind = |it| it.has(|it| matches!(it, Fault::Accident(Accident::Rebuild { .. })));
    let mut cases = Vec::new();
    for mode in Mode::ALL {
        cases.extend([
            (Bug::I01, mode, mutes, "ID-3"),
            (Bug::I02, mode, copies, "ID-1"),
            (Bug::I04, mode, reuses, "ID-2"),
            (Bug::I08, mode, reuses, "ID-2"),
            (Bug::I05, mode, rebuilds, "ID-4"),
            (Bug::I06, mode, rebuilds, "KR-1"),
        ]);
    }
    assert_found("tests/seeds/identity.txt", &cases);
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn each_planted_bug_of_a_lasting_fault_breaks_its_invariant() {
    use tribune_base::bug::Bug;
    use tribune_sim::plan::{Accident, Fault};

    let lasts: Kind = |it| it.has(|it| matches!(it, Fault::Accident(Accident::Lasting { .. })));
    let cases = [
        (Bug::A17, Mode::Secure, lasts, "AC-11"),
        (Bug::A18, Mode::Secure, lasts, "AC-12"),
        (Bug::V17, Mode::Secure, lasts, "VW-8"),
        (Bug::C07, Mode::Secure, lasts, "DG-1"),
        (Bug::A19, Mode::Open, lasts, "DG-1"),
        (Bug::A19, Mode::Secure, lasts, "DG-1"),
        (Bug::A20, Mode::Secure, lasts, "KR-1"),
        (Bug::A21, Mode::Secure, lasts, "DG-1"),
        (Bug::A22, Mode::Secure, lasts, "DG-2"),
    ];
    assert_found("tests/seeds/lasting.txt", &cases);
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn each_planted_bug_of_admission_or_of_the_fallback_breaks_its_invariant() {
    use tribune_base::bug::Bug;

    let has_budget: Kind = |it| it.setup.budget.is_some();
    let cases = [
        (Bug::O01, Mode::Secure, has_budget, "AD-1"),
        (Bug::O02, Mode::Secure, has_budget, "AD-2"),
        (Bug::O03, Mode::Secure, has_budget, "AD-3"),
        (Bug::O04, Mode::Secure, has_budget, "AD-4"),
        (Bug::V15, Mode::Secure, has_budget, "VW-5"),
    ];
    assert_found("tests/seeds/budget.txt", &cases);
}

/// Selects plans.
#[cfg(feature = "planted-bugs")]
type Kind = fn(&Plan) -> bool;

/// Checks that each bug breaks its invariant in a plan of its mode and kind, whose seed is in the file at `path`.
#[cfg(feature = "planted-bugs")]
fn assert_found(path: &str, cases: &[(tribune_base::bug::Bug, Mode, Kind, &str)]) {
    let mut seeds = RecordedSeeds::open(path);
    for &(bug, mode, kind, id) in cases {
        let run = |seed| {
            let plan = Some(Plan::in_mode(mode, seed, None, None)).filter(kind)?;
            world::run(&plan, false).violation
        };
        seeds.find(&format!("{bug:?} {mode} {id}"), 0..12_000, |seed| {
            tribune_base::bug::violation_with(bug, seed, run).filter(|it| it.id == id)
        });
    }
    seeds.finish();
}
