//! Rare cases that an oracle has to accept, as written plans.

use tribune_base::time::Duration;
use tribune_sim::oracle::Outcome::{self, Done, Unknown};
use tribune_sim::plan::{Change, Direction, FOREVER, Fault, Item, Mode, Plan, Target};
use tribune_sim::workload::{Action, Coordination, Op, Script, SessionOptions};
use tribune_sim::world::Operation;
use tribune_state::kv_history::Rule;

use super::{SECONDS, item, run};

/// The first leader has no room in its log for the rule, so the history begins after the restores.
#[test]
fn the_history_of_a_key_begins_with_a_ttl_that_restores_have_renewed() {
    let mut plan = Plan::calm(0, 3, Duration::from_secs(10));
    plan.knobs.raft.uncommitted_entries_max = 3;
    let age_max = Duration::from_secs(600);
    plan.knobs.history = Some(Rule { prefix: "x".into(), versions_max: 10, age_max });
    plan.items = vec![restore(4_000), restore(5_000), item(6_000, Fault::Transfer { to: None })];
    let action = Action::Coordination(Coordination::SetTtl(10, Duration::from_secs(60)));
    let set = |(serial, secs)| Op { serial, gap: Duration::from_secs(secs), server: None, action };
    let ops = [(0, 3), (1, 5)].map(set).into();
    plan.scripts = vec![Script { ops, session: SessionOptions::default() }];
    let outcome = run(&plan);
    assert!(outcome.restored_at.is_some());
    assert!(outcome.history[..2].iter().all(|it| it.observation.outcome == Done(true)));
}

#[test]
fn writes_may_wait_behind_restores_while_the_log_takes_one_entry_in_each_round_trip() {
    for window in [(1, 8 << 20), (64, 1)] {
        let mut plan = Plan::calm(0, 3, Duration::from_secs(4));
        (plan.knobs.raft.window_messages_max, plan.knobs.raft.window_bytes_max) = window;
        plan.knobs.raft.append_entries_max = 1;
        plan.knobs.quantum = Duration::from_millis(10);
        plan.items = vec![restore(3_990); 200];
        run(&plan);
    }
}

#[test]
fn writes_may_wait_for_a_snapshot_that_is_sent_in_small_chunks() {
    run(&Plan::in_mode(Mode::Open, 9_108_774, None, None));
}

#[test]
fn a_cached_read_that_no_view_serves_may_lack_an_own_write() {
    run(&Plan::in_mode(Mode::Open, 9_203_280, None, None));
}

#[test]
fn a_new_leader_may_exceed_the_quota_until_it_has_applied_its_log() {
    run(&Plan::in_mode(Mode::Open, 9_201_444, None, None));
}

/// The servers restart during a write. The agent's namesake reaches them first, so they refuse the agent.
#[test]
fn a_write_may_stay_unknown_at_an_agent_that_has_lost_its_name() {
    let mut plan = Plan::calm_with(0, 3, 2, SECONDS * 15);
    plan.duplicate_name = true;
    plan.items = vec![
        item(0, isolate(4, Direction::Both, SECONDS * 3)),
        item(4_900, isolate(3, Direction::To, SECONDS)),
        item(5_500, isolate(3, Direction::Both, SECONDS * 9)),
        item(5_500, Fault::Move { down: SECONDS / 10 }),
    ];
    assert_eq!(outcome_of_write(plan, 3), Unknown);
}

/// The leader removes a server, but the confirmation does not reach that server. So it keeps running.
#[test]
fn a_removed_server_asks_the_others_what_became_of_its_write() {
    let mut plan = Plan::calm_with(0, 3, 0, SECONDS * 15);
    plan.items = vec![
        item(3_500, Fault::Transfer { to: Some(0) }),
        item(4_700, Fault::Stall { target: Target::Host(1), length: SECONDS / 2 }),
        item(4_700, Fault::Leave { target: Target::Host(2), down: SECONDS }),
        item(4_990, isolate(2, Direction::To, SECONDS * 6)),
    ];
    assert_eq!(outcome_of_write(plan, 2), Done(true));
}

#[test]
fn a_single_server_finishes_a_write_although_an_unreachable_server_is_added() {
    let mut plan = Plan::calm(0, 2, SECONDS * 12);
    plan.items = vec![
        item(3_500, Fault::Transfer { to: Some(0) }),
        item(3_800, Fault::Leave { target: Target::Host(1), down: SECONDS * 6 }),
        item(4_990, isolate(1, Direction::Both, SECONDS * 6)),
        item(4_990, Fault::Stall { target: Target::Host(0), length: SECONDS / 2 }),
        item(5_010, Fault::Change { change: Change::AddVoter, server: 1 }),
    ];
    assert_eq!(outcome_of_write(plan, 0), Done(true));
}

/// A vote at an address where the server has never run would make its only disk look outdated.
#[test]
fn a_server_that_moves_twice_while_it_is_down_completes_the_quorum() {
    let mut plan = Plan::calm(0, 3, SECONDS * 15);
    let exchange = Fault::Rotate { servers: 0b011, down: SECONDS };
    plan.items = vec![
        item(3_000, Fault::Crash { target: Target::Host(0), down: FOREVER }),
        item(4_000, exchange),
        item(9_000, Fault::Change { change: Change::AddVoter, server: 0 }),
        item(10_000, Fault::Change { change: Change::Remove, server: 1 }),
        item(12_000, exchange),
    ];
    assert_eq!(outcome_of_write(plan, 2), Done(true));
}

#[test]
fn a_server_that_is_down_gets_a_vote_at_its_last_address() {
    let mut plan = Plan::calm(0, 3, SECONDS * 10);
    plan.items = vec![item(3_000, Fault::Crash { target: Target::Host(0), down: FOREVER })];
    let changes = [Change::Demote, Change::Promote, Change::Remove, Change::AddVoter];
    for (second, change) in (6..).zip(changes) {
        plan.items.push(item(second * 1_000, Fault::Change { change, server: 0 }));
    }
    assert_eq!(run(&plan).counts[&Operation::ChangeGroup.check()], 4);
}

/// The write is lost on its way to a server, and its agent learns that ten seconds later.
#[test]
fn a_write_stays_unknown_only_if_the_clock_jumps_ahead_by_more_than_a_minute() {
    for (ahead_ms, wanted) in [(-3_600_000, Done(true)), (3_600_000, Unknown), (60_000, Done(true))]
    {
        let mut plan = Plan::calm_with(0, 3, 1, SECONDS * 20);
        plan.items = vec![
            item(4_990, isolate(3, Direction::From, SECONDS * 10)),
            item(5_500, Fault::Step { host: 3, ahead_ms }),
        ];
        assert_eq!(outcome_of_write(plan, 3), wanted, "{ahead_ms}");
    }
}

const fn isolate(host: usize, direction: Direction, length: Duration) -> Fault {
    Fault::Isolate { target: Target::Host(host), direction, length }
}

/// Runs a plan in which a write reaches `host` after five seconds.
fn outcome_of_write(mut plan: Plan, host: u32) -> Outcome {
    // With this serial number, the client waits as long as its agent.
    let ops = vec![Op { serial: 1, gap: SECONDS * 5, server: Some(host), action: Action::Set(0) }];
    plan.scripts = vec![Script { ops, session: SessionOptions::default() }];
    let outcome = run(&plan);
    let write = outcome.history.iter().min_by_key(|it| it.request.sent).expect("a write was sent");
    write.observation.outcome
}

fn restore(millis: u64) -> Item {
    item(millis, Fault::Restore { host: 0, age: 0, is_damaged: false })
}
