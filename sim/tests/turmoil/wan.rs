//! Several datacenters with faults between them.

use tribune_sim::depth;
use tribune_sim::turmoil::tap::Tap;
use tribune_sim::turmoil::wan::{Run, Size, WAN_SCENARIOS, WanScenario};

use super::for_each_seed;

const SMALL: Size = Size { servers: 3, agents: 1 };

fn run(name: &str, seed: u64) -> Run {
    WanScenario::find(name).expect("the scenario exists").run(
        seed,
        SMALL,
        &Tap::default(),
        &mut |_| {},
    )
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn invariants_between_datacenters_hold_in_the_scenarios() {
    // A shallow search has time for only some of them.
    for scenario in
        WAN_SCENARIOS.iter().rev().take(depth::seeds(WAN_SCENARIOS.len() as u64) as usize)
    {
        for_each_seed(1, |seed| {
            let run = run(scenario.name, seed);
            let broken = run.verdicts.violations();
            assert!(broken.is_empty(), "{} {seed}: {broken:?}", scenario.name);
            assert!(0 < run.acknowledged, "{} {seed}: nothing was written", scenario.name);
            // Each invariant must have been checked often enough.
            for id in ["MD-1", "MD-2", "MD-3", "MD-4", "MD-5", "MD-6", "KV-2", "CH-2", "LV-2"] {
                assert!(
                    10 < run.verdicts.count(id),
                    "{} {seed}: {id} is not tested",
                    scenario.name
                );
            }
        });
    }
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn runs_of_equal_seeds_have_equal_journals() {
    let (first, second) = (run("dark", 3), run("dark", 3));
    let (one, other) = (first.journal.events(0), second.journal.events(0));
    assert_eq!(one.iter().zip(&other).find(|(one, other)| one != other), None);
    assert_eq!(first.journal.hash(), second.journal.hash());
    assert!(one.iter().any(|it| it.kind == "leads"), "the journal has elections");
    assert!(one.iter().any(|it| it.kind == "wan-found"), "the journal has events of the WAN pool");
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn many_clients_that_arrive_at_once_get_responses() {
    assert!(100 < run("storm", 1).verdicts.count("LV-3"));
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn planted_bugs_between_datacenters_are_caught() {
    use tribune_base::bug::Bug;

    let mut seeds = tribune_golden::seeds::RecordedSeeds::open("tests/seeds/wan.txt");
    for bug in [Bug::D01, Bug::D03, Bug::D04] {
        seeds.find(bug.id(), 0..50, |seed| tribune_sim::bugs::try_seed(bug, seed));
    }
    seeds.finish();
}
