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

in_both_modes!(
    #[ignore = "use .ci/run processes"]
    a_write_at_any_agent_is_read_at_any_other,
);

fn a_write_at_any_agent_is_read_at_any_other(mode: Mode) {
    let cluster = Datacenter::start(mode);
    let agents = || cluster.servers.iter().chain([&cluster.client]);
    for (n, writer) in agents().enumerate() {
        writer.run(&["kv", "put", &format!("k{n}"), "value"]);
        let anonymous = Agent::call_at(writer.http, "GET", "/v1/kv/k0", b"").unwrap();
        assert_eq!(
            anonymous.status,
            if mode == Mode::Secure { 403 } else { 200 },
            "{}",
            anonymous.text()
        );
        for reader in agents() {
            // The default read is linearizable at every agent.
            assert_eq!(reader.get(&format!("/v1/kv/k{n}?raw")).text(), "value");
        }
    }
    eventually("the client agent resolves a server", || {
        dns::answer_count(&cluster.client.dns(&dns::question("n1.node.consul"))) == 1
    });
    let follower = &cluster.servers[cluster.follower()];
    eventually("a follower reports a recent contact with the leader", || {
        let stale = follower.get("/v1/kv/k0?stale");
        let contact: u64 = stale.header("x-consul-lastcontact").unwrap().parse().unwrap();
        stale.header("x-consul-knownleader") == Some("true") && contact < 1_000
    });
}

#[test]
#[ignore = "use .ci/run processes"]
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
#[ignore = "use .ci/run processes"]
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
        // At most four further responses are those of the old leader.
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
#[ignore = "use .ci/run processes"]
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
