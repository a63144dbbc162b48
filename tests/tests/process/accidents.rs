//! Operators' accidents in a secure datacenter.

mod clusters;
mod copies;
mod diagnosis;
mod divergence;
pub(crate) mod failover;
mod generations;
pub(crate) mod keys;
mod recoveries;
mod replacements;
mod splits;
mod successors;

use std::fs;
use std::path::Path;

use tribune_tests::agent::{Agent, Place, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};

/// Starts a datacenter with a key, and with a service at its client agent.
pub(crate) fn start() -> Datacenter {
    let all = Datacenter::start(Mode::Secure);
    fill(&all);
    all
}

fn fill(all: &Datacenter) {
    all.client.run(&["kv", "put", "config/colour", "blue"]);
    all.client.run(&["services", "register", "-name=web"]);
    eventually("the catalog has the service", || has_service(&all.client));
}

fn has_service(agent: &Agent) -> bool {
    agent.get("/v1/health/service/web?passing").text().contains(r#""Node":"c1""#)
}

pub(crate) fn has_key(agent: &Agent) -> bool {
    agent.try_call("GET", "/v1/kv/config/colour?raw", b"").is_ok_and(|it| it.text() == "blue")
}

/// The status of a member in the pool of an agent.
fn status(agent: &Agent, member: &str) -> Option<u64> {
    let members = agent.get(&format!("/v1/agent/members?filter=Name=={member}"));
    (members.status == 200).then(|| members.json()[0]["Status"].as_u64())?
}

/// Waits until the diagnosis at an agent has a finding of this kind. Returns it as JSON.
#[track_caller]
pub(crate) fn finding(agent: &Agent, kind: &str) -> String {
    let mut found = None;
    eventually(&format!("the diagnosis has {kind}"), || {
        let diagnosis =
            agent.try_call("GET", "/v1/operator/diagnose", b"").ok().filter(|it| it.status == 200);
        let all =
            diagnosis.and_then(|it| it.json()["Findings"].as_array().cloned()).unwrap_or_default();
        found = all.into_iter().find(|it| it["Kind"] == kind);
        found.is_some()
    });
    found.unwrap().to_string()
}

/// The arguments of an agent that begin with one of these flags.
fn flags<'a>(agent: &'a Agent, names: &[&str]) -> Vec<&'a str> {
    let all = agent.arguments.iter().map(String::as_str);
    all.filter(|it| names.iter().any(|name| it.starts_with(name))).collect()
}

/// Prepares an agent with a copy of the data directory and of the settings of one that does not write meanwhile.
fn prepare_successor(original: &Agent, place: Place, name: &str) -> Agent {
    let names = ["-retry-join", "-cluster-key-file", "-bootstrap-expect", "-hcl=autopilot"];
    let mut arguments = flags(original, &names);
    let bind = format!("-bind={}", place.ip);
    let http = format!(r#"-hcl=addresses {{ http = "{}" }}"#, place.ip);
    arguments.extend([&bind, &http, "-https-port=-1", "-hcl=performance { raft_multiplier = 1 }"]);
    arguments.extend(original.arguments.iter().map(String::as_str).filter(|it| *it == "-server"));
    let mut successor = Agent::prepare_at(place, name, &arguments);
    successor.token.clone_from(&original.token);
    copy_directory(&original.data(), &successor.data());
    successor
}

/// Replaces the directory `to` by a copy of `from`.
fn copy_directory(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    assert!(clean_command("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Writes twenty keys into a folder.
#[track_caller]
fn write_keys(agent: &Agent, folder: &str) {
    for n in 0..20 {
        eventually("a write succeeds", || {
            agent.put(&format!("/v1/kv/{folder}/{n}"), "").status == 200
        });
    }
}

/// Waits until the agent reads those keys.
#[track_caller]
fn expect_keys(agent: &Agent, folder: &str) {
    eventually(&format!("all keys of {folder} are there"), || {
        let keys = agent.try_call("GET", &format!("/v1/kv/{folder}/?keys"), b"");
        keys.is_ok_and(|it| it.status == 200 && it.json().as_array().unwrap().len() == 20)
    });
}

/// Waits until the diagnosis at an agent has no critical finding.
#[track_caller]
fn expect_no_problem(agent: &Agent) {
    eventually("the diagnosis has no critical finding", || {
        let diagnosis = agent.try_call("GET", "/v1/operator/diagnose", b"");
        diagnosis.is_ok_and(|it| it.status == 200 && !it.text().contains(r#""critical""#))
    });
}

/// Restarts a server with a `peers.json` that lists only itself, and waits until it leads.
fn recover_from(server: &mut Agent) {
    let peers = peers_file(std::slice::from_ref(server));
    start_recovery(server, &peers);
    server.wait_until_ready();
}

/// The content of a `peers.json` that lists these servers.
fn peers_file(servers: &[Agent]) -> String {
    let peer = |server: &Agent| {
        let id = fs::read_to_string(server.data().join("node-id")).unwrap();
        serde_json::json!({ "id": id.trim(), "address": server.server })
    };
    serde_json::Value::from_iter(servers.iter().map(peer)).to_string()
}

/// Starts a server again, with this `peers.json`.
fn start_recovery(server: &mut Agent, peers: &str) {
    if server.is_running() {
        server.kill();
    }
    fs::write(server.data().join("raft/peers.json"), peers).unwrap();
    server.spawn();
}

/// The flag with the recovery token of an agent, which needs no server.
fn recovery_token(agent: &Agent) -> String {
    format!("-token-file={}", agent.data().join("recovery.token").display())
}

/// Runs a command that has to fail, and returns its errors.
#[track_caller]
fn failure(agent: &Agent, arguments: &[&str]) -> String {
    let output = agent.cli(arguments);
    assert!(!output.status.success(), "{arguments:?} succeeds");
    [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap()).concat()
}

/// Gives up the side of a split cluster that a server belongs to. Returns the file with its backup.
fn abandon(server: &Agent) -> String {
    eventually("the finding has the remedy", || {
        finding(server, "split_cluster").contains("raft abandon")
    });
    let backup = server.dir().join("abandoned.snap").display().to_string();
    server.run(&["operator", "raft", "abandon", &backup]);
    backup
}

/// Starts servers again with empty data directories, and waits until the datacenter has no problem.
fn replace(all: &mut Datacenter, servers: &[usize]) {
    for &n in servers {
        if all.servers[n].is_running() {
            all.servers[n].kill();
        }
        all.wipe(n);
    }
    for &n in servers {
        all.servers[n].spawn();
    }
    all.wait_until_ready();
    all.wait_for_voters(3);
    expect_no_problem(&all.client);
}

fn restart(agent: &mut Agent) {
    agent.kill();
    agent.spawn();
    eventually("the agent runs", || agent.try_call("GET", "/", b"").is_ok());
}

/// Prepares the only server of another cluster, which has the cluster key of `all`.
fn prepare_lone_server(all: &Datacenter, name: &str) -> Agent {
    let own = ["-server", "-secure", "-bootstrap-expect=1", "-bind=127.0.0.1", "-https-port=-1"];
    let mut server = Agent::prepare_as(
        name,
        &[&own[..], &flags(&all.servers[0], &["-cluster-key-file"])].concat(),
    );
    server.token.clone_from(&all.client.token);
    server
}

/// Starts the only server of `dc2`, which copies the tokens of `all` and its keys below `config/`.
fn start_secondary(all: &Datacenter) -> Agent {
    start_secondary_with(all, all.client.token.as_ref().unwrap(), None)
}

/// The same with a token for the replication, and perhaps a gossip key that does not come from the cluster key.
pub(crate) fn start_secondary_with(
    all: &Datacenter,
    token: &str,
    gossip_key: Option<String>,
) -> Agent {
    let mut server = prepare_lone_server(all, "r1");
    server.arguments.extend(gossip_key.map(|it| format!("-encrypt={it}")));
    server.add_argument(format!(
        r#"-hcl=datacenter = "dc2" primary_datacenter = "dc1" retry_interval_wan = "1s"
           acl {{ tokens {{ replication = {token:?} }} }}
           kv_replication {{ source_datacenter = "dc1" prefixes = ["config/"] token = {token:?} }}"#
    ));
    server.arguments.extend(all.servers.iter().map(|it| format!("-retry-join-wan={}", it.wan)));
    server.spawn();
    eventually("dc2 has the key", || {
        server.assert_runs();
        has_key(&server)
    });
    server
}

const ALIVE: Option<u64> = Some(1);
const FAILED: Option<u64> = Some(4);
