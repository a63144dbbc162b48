//! Tests of linearizability: clients use a real cluster while faults occur. For each key, the recorded
//! results must be those of a single register. `locks` has the histories of a lock.
//!
//! The seed determines the operations and the faults. Their exact timing depends on the machine, so that a
//! seed does not reproduce a run exactly. `TRIBUNE_HISTORIES` sets the number of histories, and
//! `TRIBUNE_SEED` the first seed.

#![allow(clippy::unwrap_used)]

mod clients;
mod judge;
mod locks;
mod nemesis;

use std::env;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use tribune_tests::cluster::Cluster;
use tribune_tests::network::Network;

use crate::clients::Workload;
use crate::nemesis::Plan;

#[test]
fn operations_on_a_key_are_linearizable_while_servers_are_killed_and_paused() {
    check_histories(1, None);
}

#[test]
#[cfg_attr(lacks = "root", ignore = "needs root and ip, for partitions")]
fn operations_on_a_key_are_linearizable_during_faults_with_partitions() {
    check_histories(2, Some(&Network::create(SERVERS)));
}

fn check_histories(count: u64, network: Option<&Network>) {
    let count = number("TRIBUNE_HISTORIES").unwrap_or(count);
    let first = number("TRIBUNE_SEED").unwrap_or(1);
    let mut failed = Vec::new();
    for seed in first..first + count {
        let violations = run(seed, network);
        if !violations.is_empty() {
            failed.push((seed, violations));
        }
    }
    assert!(failed.is_empty(), "{} of {count} histories: {failed:#?}", failed.len());
}

/// Runs one history and returns its violations.
#[allow(clippy::print_stdout, reason = "the test prints the results of each history")]
fn run(seed: u64, network: Option<&Network>) -> Vec<String> {
    let mut cluster = start_cluster(network);
    let plan = Plan::new(seed, network.is_some());
    let workload = Workload::new(seed);
    let addrs = cluster.http_addrs();
    let (mut records, recovered) = thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|id| {
                let (workload, http) = (&workload, addrs[id as usize % addrs.len()]);
                scope.spawn(move || clients::run(id, http, workload))
            })
            .collect();
        plan.run(&mut cluster, network);
        let recovered = workload.wait_until_writable(&addrs, LIVENESS_MAX);
        workload.stop();
        let records: Vec<_> = clients.into_iter().flat_map(|it| it.join().unwrap()).collect();
        (records, recovered)
    });
    records.extend(workload.read_all_keys(&addrs, &records));
    let mut violations = judge::check(&records);
    if let Err(server) = recovered {
        violations.push(format!("n{} accepts no writes after the last fault", server + 1));
    }
    violations.extend(stopped_servers(&mut cluster));
    println!(
        "seed {seed}: {}, longest pause {:?}, all write after {:?}; {plan}: {}",
        judge::Figures::of(&records),
        judge::longest_pause(&records),
        recovered.unwrap_or(LIVENESS_MAX),
        if violations.is_empty() { "linearizable" } else { "FAILED" },
    );
    if !violations.is_empty() {
        save(
            &format!("history-{seed}{}", if network.is_some() { "-partitions" } else { "" }),
            &cluster,
            records.iter().map(ToString::to_string),
            &violations,
        );
    }
    violations
}

/// The number in an environment variable.
fn number(name: &str) -> Option<u64> {
    env::var(name).ok().map(|it| it.parse().expect(name))
}

fn start_cluster(network: Option<&Network>) -> Cluster {
    match network {
        Some(network) => Cluster::start_at(&network.places),
        None => Cluster::start(SERVERS.into()),
    }
}

/// A violation for each server that has stopped by itself.
fn stopped_servers(cluster: &mut Cluster) -> Vec<String> {
    let servers = cluster.servers.iter_mut().zip(1..);
    servers.filter_map(|(it, n)| Some(format!("n{n} stopped with {}", it.ended()?))).collect()
}

/// Stores the history, its violations and the logs of the servers.
fn save(name: &str, cluster: &Cluster, lines: impl Iterator<Item = String>, violations: &[String]) {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::create_dir_all(&dir).unwrap();
    let lines: Vec<_> = lines.collect();
    fs::write(dir.join("history"), lines.join("\n")).unwrap();
    fs::write(dir.join("violations"), violations.join("\n")).unwrap();
    for (n, server) in cluster.servers.iter().enumerate() {
        fs::write(dir.join(format!("n{}.log", n + 1)), server.log()).unwrap();
    }
}

/// The start of the history, from which all clients measure time.
#[derive(Clone, Copy, Debug)]
struct Clock(Instant);

impl Clock {
    fn now(self) -> Duration {
        self.0.elapsed()
    }
}

const SERVERS: u8 = 3;

/// The number of clients, three per server.
const CLIENTS: u32 = 9;

/// The time after the last fault within which all servers must accept writes. An election takes one or two
/// seconds, and the machine may be busy.
const LIVENESS_MAX: Duration = Duration::from_secs(20);
