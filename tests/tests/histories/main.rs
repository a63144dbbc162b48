//! Tests of linearizability: clients use three servers and a client agent while faults occur. They read, write and
//! lock several keys, also in transactions, and some give up. The recorded results must be those of a single server.
//! Blocking queries and streams of changes must miss and reorder nothing. `disks` has the histories with faults of disks,
//! `locks` has the histories of a lock with a queue, a TTL and a lock delay, and `regressions` compares two binaries.
//! All of them have the agents of `setup`.
//!
//! The seed determines the operations and the faults. Their exact timing depends on the machine, so that a
//! seed does not reproduce a run exactly. `TRIBUNE_HISTORIES` sets the number of histories, and
//! `TRIBUNE_SEED` the first seed.

#![allow(clippy::unwrap_used)]

mod clients;
mod disks;
mod judge;
mod locks;
mod nemesis;
#[path = "../../checker/src/operation.rs"]
mod operation;
mod regressions;
mod run;
mod setup;
mod streams;

use std::env;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tribune_tests::agent::target;
use tribune_tests::datacenter::Mode;
use tribune_tests::in_both_modes;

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

#[allow(clippy::print_stdout, reason = "the test prints the faults of each history")]
fn check_histories(mode: Mode, count: u64, has_network: bool) {
    let count = number("TRIBUNE_HISTORIES").unwrap_or(count);
    let first = number("TRIBUNE_SEED").unwrap_or(1);
    let mut failed = Vec::new();
    for seed in first..first + count {
        let name =
            format!("history-{mode:?}-{seed}{}", if has_network { "-partitions" } else { "" });
        let plan = Plan::new(seed, has_network);
        println!("{name}: {plan}");
        let violations = run::run(&name, seed, Setup::start(mode, has_network), |it| plan.run(it));
        if !violations.is_empty() {
            failed.push((seed, violations));
        }
    }
    assert!(failed.is_empty(), "{} of {count} histories: {failed:#?}", failed.len());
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

/// The time after the last fault within which all agents must accept writes. An election takes one or two
/// seconds, and the machine may be busy.
const LIVENESS_MAX: Duration = Duration::from_secs(20);
