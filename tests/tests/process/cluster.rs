//! Tests of three servers as processes: each of them accepts every request, and the cluster survives the
//! failure of one.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::{dns, in_both_modes};

in_both_modes!(a_write_at_any_agent_is_read_at_any_other);

fn a_write_at_any_agent_is_read_at_any_other(mode: Mode) {
    let cluster = Datacenter::start(mode);
    let agents = || cluster.servers.iter().chain([&cluster.client]);
    for (n, writer) in agents().enumerate() {
        writer.run(&["kv", "put", &format!("k{n}"), "value"]);
        let anonymous = Agent::call_at(writer.http, "GET", "/v1/kv/k0", b"").unwrap();
        assert_eq!(anonymous.status, if mode == Mode::Secure { 403 } else { 200 });
        for reader in agents() {
            // The default read is linearizable at every agent.
            assert_eq!(reader.get(&format!("/v1/kv/k{n}?raw")).text(), "value");
        }
    }
    eventually("the client agent resolves a server", || {
        dns::answer_count(&cluster.client.dns(&dns::question("n1.node.consul"))) == 1
    });
    let follower = &cluster.servers[cluster.follower()];
    let stale = follower.get("/v1/kv/k0?stale");
    assert_eq!(stale.header("x-consul-knownleader"), Some("true"));
    let contact: u64 = stale.header("x-consul-lastcontact").unwrap().parse().unwrap();
    assert!(contact < 1_000, "the last contact with the leader was {contact} ms ago");
}

#[test]
fn followers_find_a_killed_leader_unreachable_and_replace_it() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    cluster.servers[leader].kill();
    cluster.wait_until_ready();
    eventually("a follower reports the failed probe", || {
        cluster.servers.iter().any(|it| it.log().contains("the leader is unreachable"))
    });
}

#[test]
fn a_service_registered_at_a_follower_is_found_at_every_server() {
    let cluster = Cluster::start(3);
    let follower = &cluster.servers[cluster.follower()];
    let registered = follower.put("/v1/agent/service/register", r#"{"Name":"web","Port":80}"#);
    assert_eq!(registered.status, 200, "{}", registered.text());
    for server in &cluster.servers {
        let found = server.get("/v1/health/service/web?passing");
        let found: Vec<serde_json::Value> = serde_json::from_slice(&found.body).unwrap();
        assert_eq!(found.len(), 1);
    }
}

#[test]
fn no_acknowledged_write_is_lost_when_the_leader_is_killed_under_load() {
    let mut cluster = Cluster::start(3);
    let acknowledged = Mutex::new(Vec::new());
    for round in 0..3 {
        let leader = cluster.leader();
        let pause = kill_under_load(&mut cluster, leader, round, &acknowledged);
        // An election takes one or two seconds. The limit is ten times as long, because this test is no
        // benchmark.
        assert!(pause < Duration::from_secs(20), "no write was acknowledged for {pause:?}");
        cluster.servers[leader].spawn();
        cluster.wait_until_ready();
        let acknowledged = acknowledged.lock().unwrap();
        for server in &cluster.servers {
            check(server, &acknowledged);
        }
    }
}

/// Lets four clients write to the other servers, and kills the leader in the meantime. Returns how long no
/// write was acknowledged.
fn kill_under_load(
    cluster: &mut Cluster,
    leader: usize,
    round: u64,
    acknowledged: &Mutex<Vec<String>>,
) -> Duration {
    let stop = AtomicBool::new(false);
    let addrs = cluster.http_addrs();
    let others: Vec<_> = (0..3).filter(|it| *it != leader).map(|it| addrs[it]).collect();
    let before = acknowledged.lock().unwrap().len();
    thread::scope(|scope| {
        for client in 0..4 {
            let (stop, http) = (&stop, others[client % others.len()]);
            scope.spawn(move || {
                for n in 0.. {
                    if stop.load(Ordering::SeqCst) {
                        return;
                    }
                    let key = format!("{round}/{client}/{n}");
                    let path = format!("/v1/kv/{key}");
                    let answer = Agent::call_at(http, "PUT", &path, key.as_bytes());
                    if answer.is_ok_and(|it| it.status == 200 && it.text() == "true") {
                        acknowledged.lock().unwrap().push(key);
                    }
                }
            });
        }
        eventually("writes are acknowledged", || before + 50 < acknowledged.lock().unwrap().len());
        cluster.servers[leader].kill();
        let killed = Instant::now();
        // Wait for the responses that the old leader has sent before it was killed.
        thread::sleep(Duration::from_millis(100));
        let after_kill = acknowledged.lock().unwrap().len();
        eventually("writes are acknowledged again", || {
            after_kill + 20 < acknowledged.lock().unwrap().len()
        });
        let pause = killed.elapsed();
        stop.store(true, Ordering::SeqCst);
        pause
    })
}

fn check(server: &Agent, acknowledged: &[String]) {
    let rows = server.get("/v1/kv/?recurse");
    let rows: Vec<serde_json::Value> = serde_json::from_slice(&rows.body).unwrap();
    let rows: BTreeMap<_, _> = rows.iter().map(|it| (it["Key"].as_str().unwrap(), it)).collect();
    for key in acknowledged {
        let row = rows.get(key.as_str()).unwrap_or_else(|| panic!("{key} is lost"));
        assert_eq!(row["CreateIndex"], row["ModifyIndex"], "{key} was applied twice");
    }
}

#[test]
fn a_leader_that_was_paused_returns_no_old_value() {
    let cluster = Cluster::start(3);
    let paused = cluster.leader();
    assert_eq!(cluster.servers[paused].put("/v1/kv/x", "old").text(), "true");
    cluster.servers[paused].signal("STOP");
    let other = &cluster.servers[(paused + 1) % 3];
    eventually("the other servers accept writes", || {
        other.try_call("PUT", "/v1/kv/x", b"new").is_ok_and(|it| it.status == 200)
    });
    cluster.servers[paused].signal("CONT");
    // The default read must not return the old value, even if this server still considers itself the
    // leader.
    assert_eq!(cluster.servers[paused].get("/v1/kv/x?raw").text(), "new");
}

#[test]
fn a_server_that_lost_its_disk_becomes_a_voter_again() {
    let mut cluster = Cluster::start(3);
    let lost = cluster.follower();
    assert_eq!(cluster.servers[lost].put("/v1/kv/x", "value").text(), "true");
    cluster.servers[lost].kill();
    cluster.wipe(lost);
    cluster.servers[lost].spawn();
    eventually("the server has the data of the others", || {
        cluster.servers[lost]
            .try_call("GET", "/v1/kv/x?raw&stale", b"")
            .is_ok_and(|it| it.status == 200 && it.text() == "value")
    });
    eventually("the server is a voter again", || cluster.voters(cluster.leader()) == 3);
}

#[test]
fn the_other_servers_accept_writes_after_the_leader_has_left() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let left = cluster.servers[leader].cli(&["leave"]);
    assert!(left.status.success(), "{left:?}");
    assert_eq!(cluster.servers[leader].wait(), Some(0));
    let other = (leader + 1) % 3;
    assert_eq!(cluster.servers[other].put("/v1/kv/x", "value").text(), "true");
    assert_eq!(cluster.voters(other), 2);
    let nodes = cluster.servers[other].get("/v1/catalog/nodes");
    assert!(!nodes.text().contains(&format!("\"n{}\"", leader + 1)), "{}", nodes.text());
}

#[test]
fn one_server_continues_alone_after_recovery_with_peers_json() {
    let mut cluster = Cluster::start(3);
    // With two servers left, an acknowledged write is on the disks of both.
    let follower = if cluster.leader() == 1 { 2 } else { 1 };
    cluster.servers[follower].kill();
    assert_eq!(cluster.servers[0].put("/v1/kv/x", "value").text(), "true");
    cluster.servers.iter_mut().for_each(Agent::kill);
    let only = &mut cluster.servers[0];
    let id = std::fs::read_to_string(only.data().join("node-id")).unwrap();
    let peers = format!(r#"[{{ "id": "{}", "address": "{}" }}]"#, id.trim(), only.server);
    let file = only.data().join("raft/peers.json");
    std::fs::write(&file, peers).unwrap();
    only.spawn();
    only.wait_until_ready();
    assert_eq!(only.get("/v1/kv/x?raw").text(), "value");
    eventually("the server has deleted peers.json", || !file.exists());
}
