//! Scenarios with a cluster of servers.

use tribune_base::time::Duration;
use tribune_sim::depth;
use tribune_sim::oracle::Outcome::{Done, Refused};
use tribune_sim::plan::{Accident, Direction, Errand, Fault, Item, Mode, Plan, Target};
use tribune_sim::time::SimTime;
use tribune_sim::trace::{Line, Place};
use tribune_sim::workload::{Action, Coordination, Op, Script, SessionOptions};
use tribune_sim::world::{Check, Outcome};
use tribune_state::kv_history::Rule;

use super::{SECONDS, for_each_seed, item, run};

#[test]
fn a_cluster_without_faults_elects_one_leader_and_answers_all_requests() {
    for_each_seed(SEEDS, |seed| {
        let outcome = play(Plan::calm(seed, 5, SECONDS * 10));
        assert_eq!(outcome.crashes, 0);
        assert!(
            outcome
                .history
                .iter()
                .all(|it| it.returned.is_some() || may_disconnect(it.request.action))
        );
        assert_eq!(elections(&outcome).len(), 1, "there was an unnecessary election");
    });
}

/// Its log has the other servers at its own new address, and it has missed a new gossip key.
#[test]
fn a_server_asks_for_the_gossip_keys_at_its_former_address() {
    run(&Plan::in_mode(Mode::Secure, 1_971, None, None));
}

/// The disk is copied just after a leader has replaced the end of the log by an older entry.
#[test]
fn a_server_whose_log_has_become_shorter_does_not_yield_to_its_copy() {
    run(&Plan::in_mode(Mode::Secure, 9_201_797, None, None));
}

#[test]
fn a_single_server_recovers_from_repeated_crashes() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm(seed, 1, SECONDS * 10);
        let crash = Fault::Crash { target: Target::Host(0), down: Duration::from_millis(200) };
        plan.items = (1..10).map(|at| item(at * 1_000, crash)).collect();
        assert_eq!(play(plan).crashes, 9);
    });
}

#[test]
fn an_isolated_leader_is_replaced_and_its_acknowledged_writes_remain() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm(seed, 5, SECONDS * 12);
        let target = Target::Leader(0);
        let length = SECONDS * 4;
        let isolate = Fault::Isolate { target, direction: Direction::Both, length };
        plan.items = vec![item(3_000, isolate)];
        let outcome = play(plan);
        assert!(2 <= elections(&outcome).len(), "no other server became leader");
    });
}

#[test]
fn a_one_way_partition_of_the_leader_breaks_no_invariant() {
    for direction in [Direction::From, Direction::To] {
        for_each_seed(SEEDS, |seed| {
            let mut plan = Plan::calm(seed, 3, SECONDS * 12);
            let (target, length) = (Target::Leader(0), SECONDS * 5);
            plan.items = vec![item(3_000, Fault::Isolate { target, direction, length })];
            play(plan);
        });
    }
}

#[test]
fn a_follower_that_returns_from_a_partition_causes_no_election() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm(seed, 5, SECONDS * 20);
        let first = elections(&run(&Plan::calm(seed, 5, SECONDS * 3))).first().map(|it| it.place);
        let leader = (0..5).find(|it| first == Some(Place::Host(*it))).unwrap_or(0);
        let target = Target::Host((leader + 1) % 5);
        let length = SECONDS * 10;
        let isolate = Fault::Isolate { target, direction: Direction::Both, length };
        plan.items = vec![item(4_000, isolate)];
        let outcome = play(plan);
        assert_eq!(elections(&outcome).len(), 1, "the returning follower caused an election");
    });
}

#[test]
fn acknowledged_writes_survive_a_crash_of_all_servers() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm(seed, 3, SECONDS * 10);
        let crash = |server| {
            let target = Target::Host(server);
            Fault::Crash { target, down: Duration::from_millis(100 + 300 * server as u64) }
        };
        plan.items = (0..3).map(|it| item(5_000, crash(it))).collect();
        assert_eq!(play(plan).crashes, 3);
    });
}

#[test]
fn a_leader_with_a_full_disk_refuses_writes_and_recovers() {
    for_each_seed(SEEDS, |seed| {
        let [group, mut alone] = [3, 1].map(|servers| {
            let full = Fault::Full { target: Target::Leader(0), length: SECONDS * 3 };
            Plan { items: vec![item(4_000, full)], ..Plan::calm(seed, servers, SECONDS * 12) }
        });
        // In a group, another server takes over, and may do so before the next write.
        play(group);
        let gap = Duration::from_millis(230);
        let ops = (0..48).map(|serial| Op { serial, gap, server: None, action: Action::Set(0) });
        alone.scripts = vec![Script { ops: ops.collect(), session: SessionOptions::default() }];
        let history = play(alone).history;
        for (millis, wanted) in [(4_100..6_900, Refused), (7_100..12_000, Done(true))] {
            let at = |millis| SimTime::default() + Duration::from_millis(millis);
            let period = at(millis.start)..at(millis.end);
            let sent = history.iter().filter(|it| period.contains(&it.request.sent));
            let mut outcomes: Vec<_> = sent.map(|it| it.observation.outcome).collect();
            outcomes.dedup();
            assert_eq!(outcomes, [wanted], "seed {seed}");
        }
    });
}

#[test]
fn a_frozen_leader_is_replaced_within_two_seconds_and_a_busy_one_is_not() {
    let (target, length) = (Target::Leader(0), SECONDS * 4);
    for_each_seed(SEEDS, |seed| {
        let replaced_after = |what| {
            let (mut plan, fault) = (Plan::calm(seed, 3, SECONDS * 18), item(12_000, what));
            let start = fault.at;
            plan.knobs.raft = tribune_raft::Config::lan(5).with_fast_failover();
            plan.items = vec![fault];
            elections(&play(plan)).get(1).map(|it| it.at.since(start))
        };
        let frozen = replaced_after(Fault::Freeze { target, length });
        assert!(frozen.is_some_and(|it| it < SECONDS * 2), "seed {seed}: {frozen:?}");
        assert_eq!(replaced_after(Fault::Pause { target, length }), None, "seed {seed}");
    });
}

#[test]
fn a_leader_that_was_paused_serves_no_stale_reads() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm(seed, 3, SECONDS * 15);
        let pause = Fault::Pause { target: Target::Leader(0), length: SECONDS * 5 };
        plan.items = vec![item(4_000, pause)];
        play(plan);
    });
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_keeps_a_query_at_an_isolated_server_is_detected() {
    use tribune_base::bug::{self, Bug};
    use tribune_sim::workload::{Mode, WaitTime};

    let mut plan = Plan::calm(0, 3, SECONDS * 16);
    let (target, direction) = (Target::Host(0), Direction::Both);
    plan.items = vec![item(3_500, Fault::Isolate { target, direction, length: SECONDS * 12 })];
    let watch = Action::Watch(0, Mode::Default, WaitTime { wait: SECONDS * 10, disconnects: None });
    let ops = [(0, 3, Action::Get(0, Mode::Default)), (1, 0, watch)]
        .map(|(serial, gap, action)| Op { serial, gap: SECONDS * gap, server: Some(0), action });
    plan.scripts = vec![Script { ops: ops.into(), session: SessionOptions::default() }];
    run(&plan);
    let violation = bug::with(Bug::K19, || tribune_sim::world::run(&plan, false).violation);
    assert_eq!(violation.map(|it| it.id).as_deref(), Some("BQ-6"));
}

#[test]
fn leadership_can_be_transferred_repeatedly() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm(seed, 5, SECONDS * 15);
        let transfer = |n: u64| Fault::Transfer { to: Some(n as usize % 5) };
        plan.items = (3..12).map(|it| item(it * 1_000, transfer(it))).collect();
        let outcome = play(plan);
        assert!(5 < elections(&outcome).len(), "too few transfers succeeded");
    });
}

#[test]
fn a_session_without_renewals_ends_although_no_leader_lasts_half_its_ttl() {
    for (seed, ttl) in [(0, 8), (1, 8), (2, 20)] {
        let mut plan = Plan::calm(seed, 3, SECONDS * (ttl * 4 + 6));
        let transfer = |n: u32| item(u64::from(n) * 2_900, Fault::Transfer { to: None });
        plan.items = (2..ttl * 2).map(transfer).collect();
        let session = SessionOptions { ttl: SECONDS * ttl, ..SessionOptions::default() };
        let requests = [
            (0, 3, Coordination::Create(session)),
            (1, 1, Coordination::Renew),
            (2, ttl * 4, Coordination::Renew),
        ];
        let ops = requests.map(|(serial, gap, it)| Op {
            serial,
            gap: SECONDS * gap,
            server: None,
            action: Action::Coordination(it),
        });
        plan.scripts = vec![Script { ops: ops.into(), session }];
        let outcomes: Vec<_> = play(plan).history.iter().map(|it| it.observation.outcome).collect();
        assert_eq!(outcomes[..3], [Done(true), Done(true), Done(false)], "seed {seed}");
    }
}

#[test]
fn a_leader_is_replaced_early_after_a_crash_or_a_partition_but_not_during_a_pause() {
    let (target, length) = (Target::Leader(0), Duration::from_millis(900));
    let cases = [
        (Fault::Crash { target, down: length }, Some(300)),
        (Fault::Isolate { target, direction: Direction::Both, length }, Some(850)),
        (Fault::Pause { target, length }, None),
        (Fault::Stall { target, length }, None),
    ];
    for (fault, limit) in cases {
        for seed in 0..depth::seeds(4) {
            let mut plan = Plan::calm(seed, [3, 5][seed as usize % 2], SECONDS * 5);
            plan.knobs.raft = plan.knobs.raft.with_fast_failover();
            plan.items = vec![item(3_000, fault)];
            let failed = plan.items[0].at;
            let took = elections(&play(plan)).get(1).map(|it| it.at.since(failed).as_millis());
            assert!(
                took.is_some() == limit.is_some() && took <= limit,
                "{fault:?}, seed {seed}: {took:?}"
            );
        }
    }
}

/// Runs a plan, and checks that no invariant broke and that clients got writes acknowledged.
#[track_caller]
fn play(plan: Plan) -> Outcome {
    let outcome = run(&plan);
    assert!(20 <= outcome.acknowledged, "seed {}", plan.seed);
    outcome
}

/// Returns the lines of the trace in which a server becomes the leader.
fn elections(outcome: &Outcome) -> Vec<&Line> {
    outcome.lines.iter().filter(|it| it.kind == "role" && it.text.starts_with('L')).collect()
}

/// Whether the client may disconnect before it gets a response.
fn may_disconnect(action: Action) -> bool {
    action.wait_time().is_some_and(|it| it.disconnects.is_some())
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn late_entries_neither_stop_a_rotation_nor_lose_a_secret() {
    let rotate = item(5_020, Fault::Errand(Errand::RotateClusterKey));
    // A client agent's request waits at a paused server, while the agent confirms a newer key at another one.
    let pause = item(5_020, Fault::Pause { target: Target::Host(1), length: SECONDS * 20 });
    run_until(("SE-5", "confirmations after a newer one"), |seed| {
        secure(Plan::calm_with(seed, 3, 1, SECONDS * 30), 0, &[rotate.clone(), pause.clone()])
    });
    // A follower's write with a secret for the old key is lost, and is sent again after the rotation.
    let (direction, length) = (Direction::From, SECONDS / 100);
    let cut = |n| item(5_002, Fault::Isolate { target: Target::Host(n), direction, length });
    run_until(("SE-5", "secrets for a former key"), |seed| {
        secure(Plan::calm(seed, 3, SECONDS * 12), 40, &[cut(1), cut(2), rotate.clone()])
    });
}

/// A follower applies a change of permissions together with a restore that undoes it.
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn a_reader_may_keep_waiting_if_a_restore_brings_its_permissions_back() {
    let faults = [
        item(5_000, Fault::Clog { from: 0, to: 1, length: Duration::from_millis(600) }),
        item(5_000, Fault::Restore { host: 0, age: 0, is_damaged: false }),
    ];
    run_until(("AC-3", "parked readers with restored permissions"), |seed| {
        secure(Plan::calm(seed, 3, SECONDS * 7), 30, &faults)
    });
}

/// The secondary datacenter is cut off, so its calls stay open until the primary one is replaced.
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn a_query_that_outlasts_the_primary_datacenter_gets_the_answer_of_the_new_servers() {
    let (target, direction) = (Target::Host(1), Direction::Both);
    let faults = [
        item(3_000, Fault::Accident(Accident::Rebuild { leaves_one: false })),
        item(4_990, Fault::Isolate { target, direction, length: SECONDS }),
    ];
    run_until(("AC-1", "answers of a rebuilt primary"), |seed| {
        let mut plan = secure(Plan::calm(seed, 1, SECONDS * 6), 30, &faults);
        (plan.setup.mode, plan.setup.secondary) = (Mode::of(seed), 1);
        plan
    });
}

#[test]
fn a_quorum_at_exchanged_addresses_needs_no_retry_join_if_its_logs_have_them() {
    for seed in 0..3 {
        let mut plan = Plan::calm(seed, 3, SECONDS * 6);
        plan.quorum_only = true;
        plan.items = vec![item(5_000, Fault::Rotate { servers: u64::MAX, down: SECONDS * 5 })];
        let counts = play(plan).counts;
        assert_eq!(counts.get(&("LV-1", "quorums that need a `retry_join`")), None, "seed {seed}");
    }
}

/// Makes a plan secure. Its first server leads, and users send random requests after five seconds.
fn secure(mut plan: Plan, requests: u64, faults: &[Item]) -> Plan {
    (plan.setup.mode, plan.setup.has_users, plan.scripts) = (Mode::Secure, true, Vec::new());
    // With any history, each entry names its user.
    plan.knobs.history = Some(Rule { prefix: "unused/".into(), versions_max: 1, age_max: SECONDS });
    plan.items = [&[item(3_000, Fault::Transfer { to: Some(0) })], faults].concat();
    // A request is drawn from its time.
    let request = |n| Item { at: SimTime(5_000_000_000 + n), what: Fault::Errand(Errand::Request) };
    plan.items.extend((0..requests).map(request));
    plan.items.sort_by_key(|it| it.at);
    plan
}

/// Runs a plan with one seed after another, until a run has reached this case.
#[track_caller]
fn run_until(case: Check, plan: impl Fn(u64) -> Plan) {
    let is_reached = (0..1_000).any(|seed| run(&plan(seed)).counts.contains_key(&case));
    assert!(is_reached, "no seed reaches {case:?}");
}

const SEEDS: u64 = 10;
