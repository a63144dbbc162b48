//! Promotions among three datacenters.

use tribune_sim::swarm::processors;
use tribune_sim::{depth, federation, turmoil};

#[test]
fn no_promotion_breaks_an_invariant() {
    let seeds = depth::seeds(2_000);
    let summary = federation::swarm(0..seeds, processors());
    assert!(summary.failures.is_empty(), "`sim federation --seed`: {:#?}", summary.failures);
    let rare = [
        "applied changes",
        "discarded changes",
        "drains",
        "forced promotions",
        "forced steps before a record",
        "planned promotions",
        "restores",
        "retirements",
        "revoked tokens that have returned",
        "splits that were reported",
        "writes that fill a page",
        "writes with cas",
    ];
    let expected = if seeds < 200 { &["writes in the primary"][..] } else { &rare };
    for kind in expected {
        assert!(summary.counts.contains_key(kind), "no {kind} in {:?}", summary.counts);
    }
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn no_promotion_breaks_an_invariant_under_turmoil() {
    for seed in 0..depth::seeds(40) {
        let violation = turmoil::federation::run(seed).violation;
        assert_eq!(violation, None, "`sim run --scenario federation --seed {seed}`");
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn each_planted_bug_of_a_federation_breaks_its_invariant() {
    use tribune_base::bug::{Bug, violation_with};
    use tribune_golden::seeds::RecordedSeeds;

    let cases = [
        (Bug::F01, "FD-1"),
        (Bug::F10, "FD-1"),
        (Bug::F02, "FD-2"),
        (Bug::F04, "FD-3"),
        (Bug::F18, "FD-3"),
        (Bug::F11, "FD-4"),
        (Bug::F04, "FD-5"),
        (Bug::F05, "FD-6"),
        (Bug::F03, "FD-7"),
        (Bug::F12, "FD-8"),
        (Bug::F13, "FD-9"),
        (Bug::F14, "FD-10"),
        (Bug::F15, "FD-11"),
        (Bug::F16, "FD-12"),
        (Bug::F17, "FD-13"),
        (Bug::F20, "FD-14"),
        (Bug::F19, "FD-15"),
    ];
    let mut seeds = RecordedSeeds::open("tests/seeds/federation.txt");
    for (bug, id) in cases {
        let run = |seed| federation::run(seed, false).violation.filter(|it| it.id == id);
        let candidates = (0..2_000).filter(|it| federation::may_show(bug, *it));
        seeds.find(&format!("{bug:?} {id}"), candidates, |seed| violation_with(bug, seed, run));
    }
    seeds.finish();
}
