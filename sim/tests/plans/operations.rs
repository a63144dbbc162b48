//! What operators do to a cluster: stops, leaves, moves, new disks, restores and recoveries.

use tribune_base::time::Duration;
use tribune_sim::oracle::Outcome as RequestOutcome;
use tribune_sim::plan::{Fault, Item, Mode, Plan, Target};
use tribune_sim::time::SimTime;
use tribune_sim::trace::Place;
use tribune_sim::world::Outcome;

const AT: SimTime = SimTime(4_000_000_000);
const DOWN: Duration = Duration::from_secs(1);
const LEADER: Target = Target::Leader(0);

/// Runs a plan whose only fault is `what`, in the mode of the seed.
fn play(seed: u64, what: Fault) -> Outcome {
    let mut plan = Plan::calm_with(seed, 3, 1, Duration::from_secs(10));
    (plan.setup.mode, plan.items) = (Mode::of(seed), vec![Item { at: AT, what }]);
    super::run(&plan)
}

fn count(outcome: &Outcome, kind: &str) -> usize {
    outcome.lines.iter().filter(|it| it.kind == kind).count()
}

#[test]
fn a_leader_that_stops_leaves_no_write_without_an_outcome() {
    for seed in 0..3 {
        let outcome = play(seed, Fault::Stop { target: LEADER, down: DOWN });
        assert!(0 < outcome.crashes, "seed {seed}");
        let mut writes = outcome.history.iter().filter(|it| it.request.action.is_about_keys());
        let unknown = writes.find(|it| {
            !it.request.value.is_empty() && it.observation.outcome == RequestOutcome::Unknown
        });
        assert!(unknown.is_none(), "seed {seed}: {unknown:?}");
    }
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn a_server_gets_its_vote_again_after_a_leave_and_with_an_empty_disk() {
    let wipe = |keeps_id| (Fault::Wipe { target: LEADER, keeps_id, down: DOWN }, 1);
    let cases = [(Fault::Leave { target: LEADER, down: DOWN }, 0), wipe(true), wipe(false)];
    for (seed, (what, wipes)) in (0..3).flat_map(|seed| cases.map(|it| (seed, it))) {
        let outcome = play(seed, what);
        assert_eq!(count(&outcome, "wipe"), wipes);
        let is_removal = |text: &str| {
            let voters = text.split("voters [").nth(1).and_then(|it| it.split(']').next());
            voters.is_some_and(|it| it.split(' ').count() == 2)
        };
        assert!(outcome.lines.iter().any(|it| is_removal(&it.text)), "{what:?}");
    }
}

/// The first server learns the new id of the second by gossip, but cannot call it to confirm that id.
#[test]
fn a_new_leader_does_not_replace_a_server_by_its_predecessor() {
    let mut plan = Plan::calm(0, 3, Duration::from_secs(20));
    (plan.setup.mode, plan.scripts) = (Mode::Secure, Vec::new());
    plan.items = vec![
        super::item(3_000, Fault::Transfer { to: Some(2) }),
        super::item(4_000, Fault::Bridge { middle: 2, length: Duration::from_secs(15) }),
        super::item(4_100, Fault::Wipe { target: Target::Host(1), keeps_id: false, down: DOWN }),
        super::item(14_000, Fault::Transfer { to: Some(0) }),
    ];
    assert_eq!(count(&super::run(&plan), "wipe"), 1);
}

#[test]
fn a_client_agent_calls_servers_that_have_all_moved_within_seconds() {
    for seed in 0..3 {
        let outcome = play(seed, Fault::Move { down: DOWN });
        let mut lines = outcome.lines.iter().skip_while(|it| it.kind != "crash");
        let call = lines.find(|it| {
            it.from.is_some_and(|(from, sent)| from == Place::Host(3) && AT + DOWN < sent)
        });
        assert!(call.is_some_and(|it| it.at < AT + DOWN * 8), "seed {seed}: {call:?}");
    }
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn only_an_intact_backup_is_restored() {
    for (seed, is_damaged) in (0..3).flat_map(|it| [(it, false), (it, true)]) {
        let outcome = play(seed, Fault::Restore { host: 3, age: 20, is_damaged });
        assert_eq!(outcome.restored_at.is_none(), is_damaged);
        assert_eq!(count(&outcome, "upload"), 8, "a probe, two chunks and the last step");
    }
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn one_survivor_recovers_the_cluster() {
    for seed in 0..3 {
        let outcome = play(seed, Fault::Recover { survivors: [LEADER; 2], down: DOWN });
        assert_eq!((count(&outcome, "recover"), count(&outcome, "wipe")), (1, 2), "seed {seed}");
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn a_plan_with_a_planted_bug_shrinks_to_its_operation_and_is_replayed() {
    use tribune_base::bug::{self, Bug};
    use tribune_sim::shrink::{self, ReducedPlan};
    use tribune_sim::world;

    let violation = |plan: &Plan| world::run(plan, false).violation.map(|it| it.id);
    let recovers = |it: &Item| matches!(it.what, Fault::Recover { .. });
    let mut seeds = tribune_golden::seeds::RecordedSeeds::open("tests/seeds/shrink.txt");
    let plan = seeds.find("M15", 0..3_000, |seed| {
        let plan = Some(Plan::new(seed)).filter(|it| it.items.iter().any(recovers))?;
        bug::violation_with(Bug::M15, seed, |_| violation(&plan)).map(|_| plan)
    });
    seeds.finish();
    let plan = plan.expect("a seed shows the bug");
    bug::with(Bug::M15, || {
        let small = shrink::shrink(&plan, 40, |_| {}).expect("the plan breaks an invariant");
        let replayed = small.to_string().parse::<ReducedPlan>().expect("it can be parsed").plan();
        assert!(replayed.items.iter().any(recovers) && replayed.items.len() < plan.items.len());
        assert_eq!(violation(&replayed).as_deref(), Some("PR-2"));
    });
}
