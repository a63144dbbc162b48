//! Rare cases that an oracle has to accept, as written plans.

use tribune_base::time::Duration;
use tribune_sim::oracle::Outcome::Done;
use tribune_sim::plan::{Fault, Item, Plan};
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
    for window in [(1, 8 << 20), (64, 1)] {
        let mut plan = Plan::calm(0, 3, Duration::from_secs(4));
        (plan.knobs.raft.window_messages_max, plan.knobs.raft.window_bytes_max) = window;
        plan.knobs.raft.append_entries_max = 1;
        plan.knobs.quantum = Duration::from_millis(10);
        plan.items = vec![restore(3_990); 200];
        run(&plan);
    }
}

fn restore(millis: u64) -> Item {
    item(millis, Fault::Restore { host: 0, age: 0, is_damaged: false })
}
