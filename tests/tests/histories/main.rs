//! Tests of linearizability: clients use three servers and a client agent while faults occur. They read, write and
//! lock several keys, also in transactions, and some give up. The recorded results must be those of a single server.
//! `locks` has the histories of a lock with a queue, a TTL and a lock delay, and `regressions` compares two binaries.
//! All of them have the agents of `setup` and the faults of `nemesis`.
//!
//! The seed determines the operations and the faults. Their exact timing depends on the machine, so that a
//! seed does not reproduce a run exactly. `TRIBUNE_HISTORIES` sets the number of histories, and
//! `TRIBUNE_SEED` the first seed.

#![allow(clippy::unwrap_used)]

mod clients;
mod judge;
mod locks;
mod nemesis;
#[path = "../../checker/src/operation.rs"]
mod operation;
mod regressions;
mod setup;

use std::env;
use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use tribune_tests::agent::{Agent, target};
use tribune_tests::datacenter::Mode;
use tribune_tests::in_both_modes;

use crate::clients::{History, Workload};
use crate::nemesis::Plan;
use crate::setup::Setup;

in_both_modes!(
    #[ignore = "use .ci/run processes"]
    operations_on_keys_are_linearizable_while_servers_are_killed_and_paused,
    #[ignore = "needs root and ip, for partitions: use .ci/run processes"]
    operations_on_keys_are_linearizable_during_faults_with_partitions,
);

fn operations_on_keys_are_linearizable_while_servers_are_killed_and_paused(mode: Mode) {
    check_histories(mode, 1, false);
}

fn operations_on_keys_are_linearizable_during_faults_with_partitions(mode: Mode) {
    check_histories(mode, 2, true);
}

fn check_histories(mode: Mode, count: u64, has_network: bool) {
    let count = number("TRIBUNE_HISTORIES").unwrap_or(count);
    let first = number("TRIBUNE_SEED").unwrap_or(1);
    let mut failed = Vec::new();
    for seed in first..first + count {
        let violations = run(mode, seed, has_network);
        if !violations.is_empty() {
            failed.push((seed, violations));
        }
    }
    assert!(failed.is_empty(), "{} of {count} histories: {failed:#?}", failed.len());
}

/// Runs one history and returns its violations.
#[allow(clippy::print_stdout, reason = "the test prints the results of each history")]
fn run(mode: Mode, seed: u64, has_network: bool) -> Vec<String> {
    let mut all = Setup::start(mode, has_network);
    let plan = Plan::new(seed, has_network);
    let agents: Vec<_> = all.agents().map(Agent::caller).collect();
    let workload = Workload::new(seed, CLIENTS, &agents[0]);
    let mut history = History::default();
    let recovered = thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|id| {
                let (workload, agent) = (&workload, &agents[id as usize % agents.len()]);
                scope.spawn(move || clients::run(id, agent, workload))
            })
            .collect();
        plan.run(&mut all);
        let recovered = workload.wait_until_writable(&agents, LIVENESS_MAX);
        workload.stop();
        for client in clients {
            history.append(client.join().unwrap());
        }
        recovered
    });
    workload.read_all_folders(&agents, &mut history);
    let name = format!("history-{mode:?}-{seed}{}", if has_network { "-partitions" } else { "" });
    let mut violations = judge::check(&history, &dir_of(&name));
    if let Err(agent) = recovered {
        violations.push(format!("{} accepts no writes after the last fault", setup::name(agent)));
    }
    violations.extend(all.stopped_agents());
    println!(
        "seed {seed}: {}, longest pause {:?}, all write after {:?}; {plan}: {}",
        judge::figures(&history),
        judge::longest_pause(&history),
        recovered.unwrap_or(LIVENESS_MAX),
        if violations.is_empty() { "linearizable" } else { "FAILED" },
    );
    if violations.is_empty() {
        let falsified = judge::falsify(&history).expect("a key was written twice, and then read");
        let found = judge::impossible_orders(&falsified, &dir_of(&name));
        assert!(found.concat().contains("not linearizable"), "a falsified read passes: {found:?}");
        fs::remove_dir_all(dir_of(&name)).unwrap();
    } else {
        save(&name, &all, history.refusals.into_iter(), &violations);
    }
    violations
}

/// The number in an environment variable.
fn number(name: &str) -> Option<u64> {
    env::var(name).ok().map(|it| it.parse().expect(name))
}

/// The directory for the files of a history.
fn dir_of(name: &str) -> PathBuf {
    target().join("tmp").join(name)
}

/// Stores the history, its violations and the logs of the agents.
fn save(name: &str, all: &Setup, lines: impl Iterator<Item = String>, violations: &[String]) {
    let dir = dir_of(name);
    fs::create_dir_all(&dir).unwrap();
    let lines: Vec<_> = lines.collect();
    fs::write(dir.join("history"), lines.join("\n")).unwrap();
    fs::write(dir.join("violations"), violations.join("\n")).unwrap();
    all.save_logs(&dir);
}

/// The start of the history, from which all clients measure time.
#[derive(Clone, Copy, Debug)]
struct Clock(Instant);

impl Clock {
    fn now(self) -> Duration {
        self.0.elapsed()
    }
}

/// The number of clients, three per agent.
const CLIENTS: u32 = 12;

/// The time after the last fault within which all agents must accept writes. An election takes one or two
/// seconds, and the machine may be busy.
const LIVENESS_MAX: Duration = Duration::from_secs(20);
