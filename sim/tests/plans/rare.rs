//! Rare cases that an oracle has to accept, as written plans.

use tribune_base::time::Duration;
use tribune_sim::oracle::Outcome::Done;
use tribune_sim::plan::{Direction, Errand, Fault, Item, Mode, Plan, Target};
use tribune_sim::workload::{Action, Coordination, Op, Script, SessionOptions};
use tribune_state::kv_history::Rule;

use super::{item, run};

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
    let mut plan = Plan::calm(0, 3, Duration::from_secs(4));
    (plan.knobs.raft.window_messages_max, plan.knobs.raft.append_entries_max) = (1, 1);
    plan.knobs.quantum = Duration::from_millis(10);
    plan.items = vec![restore(3_990); 200];
    run(&plan);
}

/// The agent starts with an expired certificate, and with two former addresses of each server.
#[test]
#[cfg_attr(unoptimised, ignore = "needs `--profile sim`")]
fn a_client_agent_joins_late_if_all_servers_move_while_it_applies_for_a_certificate() {
    let mut plan = Plan::calm_with(0, 5, 1, Duration::from_secs(12));
    (plan.setup.mode, plan.scripts) = (Mode::Secure, Vec::new());
    let (target, length) = (Target::Host(5), Duration::from_secs(3));
    let moves = Fault::Move { down: Duration::from_millis(1) };
    plan.items = vec![
        item(6_000, Fault::Crash { target, down: length }),
        item(6_500, Fault::Errand(Errand::Age(100))),
        item(7_000, moves),
        item(8_500, Fault::Isolate { target, direction: Direction::Both, length }),
        item(9_500, moves),
    ];
    let lines = run(&plan).lines;
    let in_vain = lines.iter().filter(|it| it.kind == "apply" && it.text.contains(" at None"));
    assert_eq!(in_vain.count(), 19, "each address is asked twice, and only the first still exists");
}

fn restore(millis: u64) -> Item {
    item(millis, Fault::Restore { host: 0, age: 0, is_damaged: false })
}
