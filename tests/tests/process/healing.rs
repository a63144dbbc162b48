//! Servers whose logs have lost their ends, and servers that return at other addresses.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use serde_json::Value;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;

fn start() -> Cluster {
    start_with(&[])
}

fn start_with(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster { servers: Vec::new() };
    for _ in 0..3 {
        let n = cluster.prepare(&[&["-bootstrap-expect=3"], flags].concat());
        cluster.servers[n].limit_memory(512 << 20);
        cluster.servers[n].spawn();
    }
    cluster.wait_until_ready();
    eventually("all servers are healthy", || tolerance(&cluster.servers[0]) == Some(1));
    cluster
}

fn tolerance(agent: &Agent) -> Option<u64> {
    let health = agent.get("/v1/operator/autopilot/health");
    serde_json::from_slice::<Value>(&health.body).ok()?["FailureTolerance"].as_u64()
}

/// Waits until the agent's own copy of the state has the marker.
fn wait_for_marker(agent: &Agent) {
    eventually("the server has the marker", || {
        agent.try_call("GET", "/v1/kv/m?stale&raw", b"").is_ok_and(|it| it.body == MARKER)
    });
}

/// Changes the last entry in the log of a stopped server, which has the marker, and removes all later writes. The
/// server may have added some before it was killed. `leaves_trace`: flip one bit, instead of erasing the write.
fn damage(agent: &Agent, leaves_trace: bool) {
    let segments = fs::read_dir(agent.data().join("raft/wal")).unwrap();
    let path = segments.map(|it| it.unwrap().path()).min().unwrap();
    let file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut bytes = vec![0; 1 << 20];
    file.read_exact_at(&mut bytes, 0).unwrap();
    let marker = bytes.windows(MARKER.len()).position(|it| it == MARKER).unwrap();
    // A frame has a header of 16 bytes with its length and its kind. Kind 5 ends a write.
    let (mut at, mut write) = (0, 0..0);
    while write.end < marker {
        let len = u32::from_le_bytes(*bytes[at + 4..].first_chunk().unwrap()) as usize;
        let end = (at + 16 + len).next_multiple_of(8);
        if bytes[at + 8] == 5 {
            write = write.end..end;
        }
        at = end;
    }
    bytes[marker] ^= 1;
    bytes[if leaves_trace { write.end } else { write.start }..].fill(0);
    file.write_all_at(&bytes, 0).unwrap();
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_leader_repairs_a_follower_whose_last_entry_is_damaged_or_erased() {
    for leaves_trace in [true, false] {
        let mut cluster = start();
        let (leader, follower) = (cluster.leader(), cluster.follower());
        // A follower applies an entry before it has stored it. Without the third server, the write waits for that.
        cluster.servers[3 - leader - follower].signal("STOP");
        assert_eq!(cluster.servers[leader].put("/v1/kv/m", MARKER).status, 200);
        cluster.servers[3 - leader - follower].signal("CONT");
        let term = |it: &Agent| it.log().rsplit("term=").next().and_then(|it| it.chars().next());
        let server = &mut cluster.servers[follower];
        wait_for_marker(server);
        let before = term(server);
        server.kill();
        damage(server, leaves_trace);
        server.spawn();
        wait_for_marker(server);
        // After an election in the meantime, nothing shows that an erased entry was there.
        let is_reported = server.log().contains("the end of the log was torn");
        assert!(is_reported || !leaves_trace && before != term(server), "{}", server.log());
        let mark = server.data().join("raft/wal/incomplete");
        eventually("the repair ends", || !mark.exists());

        cluster.servers[3 - leader - follower].kill();
        cluster.wait_until_ready();
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_that_has_lost_an_acknowledged_write_elects_no_leader_without_it() {
    let mut cluster = start();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let behind = 3 - leader - follower;
    cluster.servers[behind].kill();
    assert_eq!(cluster.servers[leader].put("/v1/kv/m", MARKER).status, 200);
    cluster.servers.iter_mut().for_each(Agent::kill);
    damage(&cluster.servers[follower], true);

    // The second start finds no damage any more.
    for starts in 1..=2 {
        let server = &mut cluster.servers[follower];
        server.kill();
        server.spawn();
        eventually("the server reports the loss", || {
            server.log().matches("the end of the log was torn").count() == starts
        });
    }
    let server = &mut cluster.servers[behind];
    server.spawn();
    eventually("the server listens", || server.try_call("GET", "/v1/status/leader", b"").is_ok());
    // The read waits for a leader for several election timeouts.
    assert_eq!(server.get("/v1/kv/m").text(), "No cluster leader");
    let diagnosis = server.get("/v1/operator/diagnose");
    assert!(diagnosis.text().contains("log_incomplete"), "{}", diagnosis.text());

    cluster.servers[leader].spawn();
    cluster.servers.iter().for_each(wait_for_marker);
}

/// Writes enough to reach the second segment of a log with [`SMALL_SEGMENTS`].
fn fill_first_segment(server: &Agent) {
    for n in 0..4 {
        assert_eq!(server.put(&format!("/v1/kv/large/{n}"), vec![7; 300_000]).status, 200);
    }
}

fn second_segment(server: &Agent) -> PathBuf {
    server.data().join("raft/wal/0000000000000002.wal")
}

const SMALL_SEGMENTS: &str = "-hcl=raft_logstore { wal { segment_size_mb = 1 } }";

#[test]
#[ignore = "use .ci/run processes"]
fn a_server_that_has_lost_its_newest_segment_elects_no_leader_without_it_and_is_repaired() {
    let mut cluster = start_with(&[SMALL_SEGMENTS]);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let behind = 3 - leader - follower;
    fill_first_segment(&cluster.servers[leader]);
    cluster.servers[behind].kill();
    assert_eq!(cluster.servers[leader].put("/v1/kv/m", MARKER).status, 200);
    cluster.servers.iter_mut().for_each(Agent::kill);
    fs::remove_file(second_segment(&cluster.servers[follower])).unwrap();

    cluster.servers[follower].spawn();
    let server = &mut cluster.servers[behind];
    server.spawn();
    eventually("the server listens", || server.try_call("GET", "/v1/status/leader", b"").is_ok());
    assert_eq!(server.get("/v1/kv/m").text(), "No cluster leader");

    cluster.servers[leader].spawn();
    cluster.servers.iter().for_each(wait_for_marker);
    let mark = cluster.servers[follower].data().join("raft/wal/incomplete");
    eventually("the repair ends", || !mark.exists());
    cluster.servers[leader].kill();
    cluster.wait_until_ready();
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_single_server_that_has_lost_its_newest_segment_names_it_and_changes_nothing() {
    let mut server =
        Agent::start(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", SMALL_SEGMENTS]);
    fill_first_segment(&server);
    assert_eq!(server.put("/v1/kv/m", MARKER).status, 200);
    server.kill();
    let (segment, moved) = (second_segment(&server), server.dir().join("moved"));
    fs::rename(&segment, &moved).unwrap();
    server.spawn();
    server.expect_log("has lost its end: it reached to 0000000000000002.wal");
    assert_eq!(server.wait(), Some(1));

    fs::rename(&moved, &segment).unwrap();
    server.spawn();
    wait_for_marker(&server);

    // The operator accepts the loss.
    server.kill();
    fs::remove_file(&segment).unwrap();
    fs::remove_file(server.data().join("raft/wal/witness")).unwrap();
    server.spawn();
    server.wait_until_ready();
    assert_eq!(["large/0", "m"].map(|it| server.get(&format!("/v1/kv/{it}")).status), [200, 404]);
}

#[test]
#[ignore = "needs strace, and the right to attach it: use .ci/run processes"]
fn a_follower_that_answers_but_stores_nothing_is_unhealthy() {
    let mut cluster = start();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.servers[follower].delay_flushes(std::time::Duration::from_secs(30));
    let leader = &cluster.servers[leader];
    eventually("the autopilot notices", || {
        std::thread::sleep(std::time::Duration::from_millis(200));
        leader.put("/v1/kv/a", "").status == 200 && tolerance(leader) == Some(0)
    });
    eventually("the diagnosis notices", || {
        leader.get("/v1/operator/diagnose").text().contains("server_lagging")
    });
    cluster.servers[follower].end_flush_delay();
}

/// Stops some servers, and starts each of them at the ports of the next one.
fn rotate(cluster: &mut Cluster, servers: &[usize]) {
    let ports = |n: &usize| (cluster.servers[*n].server, cluster.servers[*n].lan);
    let mut ports: Vec<_> = servers.iter().map(ports).collect();
    ports.rotate_left(1);
    servers.iter().for_each(|it| cluster.servers[*it].kill());
    for (n, (rpc, lan)) in servers.iter().zip(ports) {
        let server = &mut cluster.servers[*n];
        (server.server, server.lan) = (rpc, lan);
        server.add_argument(format!("-server-port={}", rpc.port()));
        server.add_argument(format!("-serf-lan-port={}", lan.port()));
        server.spawn();
    }
    cluster.wait_until_ready();
}

#[test]
#[ignore = "use .ci/run processes"]
fn servers_that_exchange_their_addresses_keep_their_votes() {
    let mut cluster = start();
    for all in [true, false] {
        let leader = cluster.leader();
        let moving: Vec<_> = (0..3).filter(|it| all || *it != leader).collect();
        rotate(&mut cluster, &moving);
        eventually("the configuration has the new addresses", || {
            let peers = cluster.servers[0].cli(&["operator", "raft", "list-peers"]).stdout;
            let peers = String::from_utf8(peers).unwrap();
            cluster.servers.iter().zip(["n1 ", "n2 ", "n3 "]).all(|(server, name)| {
                let address = server.server.to_string();
                peers.lines().any(|it| it.starts_with(name) && it.contains(&address))
            })
        });
        let logs: String = cluster.servers.iter().map(Agent::log).collect();
        assert!(!logs.contains("server removed"), "{logs}");
        assert_eq!(cluster.voters(0), 3);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_finds_moved_servers_without_waiting_for_its_retry_interval() {
    let mut server = Agent::start_server("n1", "dc1", &[]);
    let joins = [1, 2].map(|it| format!("-retry-join=127.0.0.{it}:{}", server.lan.port()));
    let flags = ["-bind=127.0.0.1", "-retry-interval=1h", &joins[0], &joins[1]];
    let mut client = Agent::start_as("c1", &flags);
    // The agent checks its pool once, a second after it has joined.
    std::thread::sleep(std::time::Duration::from_millis(1_500));
    server.kill();
    // In a large pool, a server stores only some of the members.
    _ = fs::remove_dir_all(server.data().join("serf"));
    server.add_argument("-bind=127.0.0.2");
    server.spawn();
    client.wait_until_ready();
}

const MARKER: &[u8] = b"MARKER";
