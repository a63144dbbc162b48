//! Scenarios with client agents.

use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_sim::depth;
use tribune_sim::oracle::Outcome as RequestOutcome;
use tribune_sim::plan::{Direction, Errand, Fault, Mode, Plan, Target};
use tribune_sim::trace::Place;
use tribune_sim::workload::Action;

use super::{SECONDS, for_each_seed, item, run};

#[test]
fn services_of_client_agents_are_registered_and_found() {
    let (mut changed, mut seen) = (0, 0);
    let seeds = depth::seeds(SEEDS).max(4);
    for seed in 0..seeds {
        let outcome = run(&Plan::calm_with(seed, 3, 3, SECONDS * 15));
        let answered = |wanted: fn(&Action) -> bool| {
            let requests = outcome.history.iter().filter(|it| wanted(&it.request.action));
            requests.filter(|it| it.observation.outcome != RequestOutcome::Unknown).count() as u64
        };
        changed += answered(|it| matches!(it, Action::Local(_)));
        seen += answered(|it| matches!(it, Action::Lookup(..)));
    }
    // The operations are random, so some seeds have few of one kind.
    assert!(5 * seeds < changed && 5 * seeds < seen, "{changed} changes, {seen} queries");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_client_agent_continues_a_query_whose_server_no_leader_reaches() {
    use tribune_base::bug::{self, Bug};
    use tribune_sim::workload::{Mode, Op, Script, SessionOptions, WaitTime};

    let watch = Action::Watch(0, Mode::Default, WaitTime { wait: SECONDS * 10, disconnects: None });
    let ops = [(0, 3, Action::Get(0, Mode::Default)), (1, 0, watch)]
        .map(|(serial, gap, action)| Op { serial, gap: SECONDS * gap, server: Some(3), action });
    // The query waits at one of the servers.
    let broken = (0..3).filter_map(|to| {
        let mut plan = Plan::calm_with(0, 3, 1, SECONDS * 16);
        let clog = |from| item(3_500, Fault::Clog { from, to, length: SECONDS * 12 });
        plan.items = (0..3).map(clog).collect();
        plan.scripts = vec![Script { ops: ops.into(), session: SessionOptions::default() }];
        assert_eq!(run(&plan).history[1].observation.outcome, RequestOutcome::Read);
        bug::with(Bug::K19, || tribune_sim::world::run(&plan, false).violation)
    });
    assert_eq!(broken.map(|it| it.id).collect::<Vec<_>>(), ["BQ-6"]);
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn a_killed_client_agent_keeps_its_acknowledged_registrations() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm_with(seed, 3, 2, SECONDS * 20);
        let crash = |at: u64, agent: usize| {
            let (target, down) = (Target::Host(3 + agent), Duration::from_millis(700));
            item(at * 1_000, Fault::Crash { target, down })
        };
        plan.items = vec![crash(4, 0), crash(7, 1), crash(11, 0), crash(15, 1)];
        let outcome = run(&plan);
        assert!(4 <= outcome.crashes, "seed {seed}: fewer crashes than planned");
    });
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn an_isolated_client_agent_becomes_critical_and_recovers() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm_with(seed, 3, 2, SECONDS * 60);
        let (target, direction) = (Target::Host(3), Direction::Both);
        plan.items = vec![item(5_000, Fault::Isolate { target, direction, length: SECONDS * 40 })];
        run(&plan);
    });
}

/// The agent restarts while only one server runs, so it knows only that server. Then that server stops
/// permanently, and the other servers do not know the agent.
#[test]
fn a_client_agent_joins_again_after_its_only_known_server_is_gone() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm_with(seed, 3, 1, SECONDS * 50);
        plan.quorum_only = true;
        let crash = |at: u64, host: usize, down: Duration| {
            item(at, Fault::Crash { target: Target::Host(host), down })
        };
        let last = last_server(seed);
        plan.items = (0..3)
            .filter(|it| *it != last)
            .map(|it| crash(4_000, it, SECONDS * 36))
            // This server restarts while the others are down, so it does not know them either.
            .chain([crash(20_000, last, SECONDS * 2), crash(21_000, 3, SECONDS * 4)])
            .chain([crash(35_000, last, Duration::MAX)])
            .collect();
        run(&plan);
    });
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn two_agents_with_the_same_name_do_not_replace_each_other_repeatedly() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm_with(seed, 3, 3, SECONDS * 30);
        plan.duplicate_name = true;
        run(&plan);
    });
}

/// A new leader registers all members at once, but its limit of uncommitted entries is lower.
#[test]
fn registrations_that_exceed_the_log_limit_are_retried_soon() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm_with(seed, 5, 5, SECONDS * 5);
        plan.knobs.raft.uncommitted_entries_max = 2;
        let outcome = run(&plan);
        // The next full comparison of members and catalog would come a minute later.
        assert!(outcome.simulated < SECONDS * 60, "seed {seed}: {:?}", outcome.simulated);
    });
}

/// A server that has missed the new key restarts, and learns of the voters from one that still sends with the old key.
#[test]
fn a_server_gives_its_gossip_keys_away_only_after_most_voters_have_answered_it() {
    run(&Plan::in_mode(Mode::Secure, 9_105_791, None, None));
}

/// The first agent has the new gossip key but sends with the old one. The second one keeps the old key too, so it
/// passes on the probes of the first, to which the servers look alive.
fn plan_with_two_missed_commands(seed: u64) -> Plan {
    let mut plan = Plan::calm_with(seed, 3, 2, SECONDS * 30);
    (plan.setup.mode, plan.scripts) = (Mode::Secure, Vec::new());
    plan.items = vec![item(10_000, Fault::Errand(Errand::ReplaceGossipKey))];
    let lines = run(&plan).lines;
    let mut commands = lines.iter().filter(|it| it.kind == "keyring" && it.place == Place::Host(3));
    let installed = commands.next().expect("the agent installs the key").at.0 / 1_000_000;
    let isolate = |after: u64, host: usize| {
        let (target, direction) = (Target::Host(host), Direction::Both);
        let length = Duration::from_millis(18_000 - after);
        item(installed + after, Fault::Isolate { target, direction, length })
    };
    plan.items.extend([isolate(10, 3), isolate(3_000, 4)]);
    plan
}

#[test]
fn a_client_agent_asks_for_the_gossip_keys_if_only_other_members_reach_the_servers() {
    for_each_seed(SEEDS, |seed| _ = run(&plan_with_two_missed_commands(seed)));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn with_a_planted_bug_that_agent_keeps_the_old_gossip_key() {
    use tribune_base::bug::{self, Bug};

    let mut seeds = tribune_golden::seeds::RecordedSeeds::open("tests/seeds/gossip-key.txt");
    seeds.find("S13 SE-7", 0..SEEDS, |seed| {
        let plan = plan_with_two_missed_commands(seed);
        let run = |_| tribune_sim::world::run(&plan, false).violation;
        bug::violation_with(Bug::S13, seed, run).filter(|it| it.id == "SE-7")
    });
    seeds.finish();
}

/// The moved servers know no client agent, so their key changes at once. To probe each of them would take an agent
/// up to 45 seconds.
#[test]
fn a_client_agent_soon_asks_for_the_gossip_keys_if_the_servers_move_and_change_them() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm_with(seed, 5, 2, SECONDS * 16);
        (plan.setup.mode, plan.scripts) = (Mode::Secure, Vec::new());
        let moves = item(10_000, Fault::Move { down: Duration::from_millis(1) });
        // Otherwise the agents find the servers before the key has changed.
        let cut = |n| {
            item(
                10_000,
                Fault::Isolate {
                    target: Target::Host(n),
                    direction: Direction::Both,
                    length: SECONDS * 6,
                },
            )
        };
        plan.items = vec![
            moves.clone(),
            cut(5),
            cut(6),
            item(10_500, Fault::Errand(Errand::ReplaceGossipKey)),
        ];
        let lines = run(&plan).lines;
        for agent in [5, 6].map(Place::Host) {
            let mut answers = lines.iter().filter(|it| it.kind == "answer" && it.place == agent);
            let granted = answers.find(|it| moves.at < it.at).expect("the agent gets the keys");
            assert!(granted.at < moves.at + SECONDS * 30, "seed {seed}: {:?}", granted.at);
        }
    });
}

/// The agent begins to renew its certificate at the former addresses.
#[test]
fn a_renewal_does_not_wait_for_each_former_address_of_the_servers() {
    for_each_seed(SEEDS, |seed| {
        let mut plan = Plan::calm_with(seed, 5, 1, SECONDS * 40);
        (plan.setup.mode, plan.scripts) = (Mode::Secure, Vec::new());
        let moves = Fault::Move { down: Duration::from_millis(1) };
        plan.items = vec![item(10_000, moves), item(10_001, Fault::Errand(Errand::Age(40)))];
        let lines = run(&plan).lines;
        let in_vain = lines.iter().filter(|it| it.kind == "apply" && it.text.contains(" at None"));
        assert_eq!(in_vain.count(), 1, "seed {seed}");
    });
}

/// The agent starts with an expired certificate, and with two former addresses of each server.
#[test]
fn a_client_agent_looks_the_servers_up_again_if_they_move_while_it_applies_for_a_certificate() {
    let mut plan = Plan::calm_with(0, 5, 1, SECONDS * 12);
    (plan.setup.mode, plan.scripts) = (Mode::Secure, Vec::new());
    let (target, length) = (Target::Host(5), SECONDS * 3);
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
    assert_eq!(
        in_vain.count(),
        0,
        "the first request is lost, and the second has a current address"
    );
}

/// Returns the one of three servers that is not healed at the end.
fn last_server(seed: u64) -> usize {
    let mut servers = [0, 1, 2];
    Rng::stream(seed, "core").shuffle(&mut servers);
    servers[2]
}

const SEEDS: u64 = 20;
