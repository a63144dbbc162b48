//! Operators' accidents in pairs.

use tribune_sim::{accidents, depth};

#[test]
fn no_pair_of_accidents_breaks_an_invariant() {
    let seeds = depth::seeds(2_000);
    let outcomes = accidents::swarm(0..seeds, accidents::run);
    for (seed, outcome) in &outcomes {
        assert_eq!(outcome.violation, None, "`sim accidents --seed {seed}`");
        assert!(0 < outcome.acknowledged, "seed {seed} has no writes");
    }
    let halts: u64 = outcomes.iter().map(|it| it.1.halts).sum();
    assert!(seeds / 4 <= halts, "only {halts} servers have halted");
}

/// In the first seed, the old machine of a client agent has the incarnation of the new one. In the second, it has a lower one.
#[test]
fn a_copy_stops_although_its_incarnation_is_not_newer() {
    for seed in [9_016_102, 865_845_895_867] {
        assert_eq!(accidents::run(seed, false).violation, None, "`sim accidents --seed {seed}`");
    }
}

/// In the first seed, the recovered server was replaced under its name. In the second one, it has recovered since.
#[test]
fn no_client_agent_follows_what_gossip_has_once_said_about_a_server() {
    for seed in [9_008_226, 9_003_346] {
        assert_eq!(accidents::run(seed, false).violation, None, "`sim accidents --seed {seed}`");
    }
}

#[test]
fn more_servers_than_expected_begin_one_cluster() {
    for seed in 0..depth::seeds(1_000) {
        assert_eq!(accidents::bootstrap(seed, false).violation, None, "seed {seed}");
    }
}

#[test]
fn damaged_files_lose_no_write_and_those_of_a_minority_need_no_operator() {
    for (seed, outcome) in accidents::swarm(0..depth::seeds(500), accidents::damage) {
        assert_eq!(outcome.violation, None, "`sim accidents --damage --seed {seed}`");
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn each_planted_bug_of_damaged_files_breaks_its_invariant() {
    use tribune_base::bug::{Bug, violation_with};

    for (bug, id) in [
        (Bug::I32, "ID-17"),
        (Bug::I33, "ID-17"),
        (Bug::I34, "ID-12"),
        (Bug::I35, "ID-12"),
        (Bug::R53, "ID-8"),
    ] {
        let found = |seed| violation_with(bug, seed, |it| accidents::damage(it, false).violation);
        assert!((0..500).filter_map(found).any(|it| it.id == id), "{bug:?}");
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn each_planted_bug_of_a_pair_of_accidents_breaks_its_invariant() {
    use accidents::Accident::{Corrupt, MoveClient, MoveServer, Recover, Replace, Restore, Revert};
    use tribune_base::bug::{Bug, violation_with};
    use tribune_golden::seeds::RecordedSeeds;

    let cases = [
        (Bug::I09, MoveServer, "ID-1"),
        (Bug::I09, MoveClient, "ID-1"),
        (Bug::I10, MoveServer, "ID-7"),
        (Bug::I20, MoveServer, "ID-9"),
        (Bug::I11, Revert, "ID-10"),
        (Bug::I12, Revert, "ID-10"),
        (Bug::I18, Revert, "ID-10"),
        (Bug::I21, Revert, "ID-10"),
        (Bug::I19, Recover, "ID-8"),
        (Bug::I13, Recover, "ID-11"),
        (Bug::I14, Recover, "ID-11"),
        (Bug::I22, Recover, "ID-7"),
        (Bug::I23, Recover, "ID-8"),
        (Bug::I24, Recover, "ID-14"),
        (Bug::I27, Recover, "ID-15"),
        (Bug::I28, Recover, "ID-16"),
        (Bug::I29, Recover, "ID-15"),
        (Bug::I30, Recover, "ID-15"),
        (Bug::I31, Recover, "ID-15"),
        (Bug::I25, Replace, "ID-13"),
        (Bug::I26, Corrupt, "ID-7"),
        (Bug::I15, Restore, "ID-11"),
        // The servers find the wrong value themselves, so one halts without an accident.
        (Bug::I16, Replace, "ID-7"),
        (Bug::I17, Corrupt, "ID-10"),
    ];
    let mut seeds = RecordedSeeds::open("tests/seeds/accidents.txt");
    for (bug, accident, id) in cases {
        let run = |seed| {
            (accidents::plan(seed)[0] == accident).then(|| accidents::run(seed, false).violation)?
        };
        seeds.find(&format!("{bug:?} {accident:?} {id}"), 0..3_000, |seed| {
            violation_with(bug, seed, run).filter(|it| it.id == id)
        });
    }
    seeds.finish();
}
