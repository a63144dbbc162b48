//! What the book promises a client, with three servers and a client agent at a follower.

use std::process::Output;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tribune_tests::agent::{Agent, Response, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::{dns, in_both_modes};

in_both_modes!(
    #[ignore = "use .ci/run processes"]
    a_server_that_has_left_has_no_vote,
    #[ignore = "use .ci/run processes"]
    a_server_that_cannot_leave_says_why_and_keeps_running,
    #[ignore = "use .ci/run processes"]
    a_server_whose_vote_is_needed_cannot_be_removed,
    #[ignore = "use .ci/run processes"]
    a_program_sees_its_own_writes,
    #[ignore = "use .ci/run processes"]
    a_blocking_query_sees_a_change_after_its_server_was_removed,
    #[ignore = "use .ci/run processes"]
    a_blocking_query_ends_within_its_wait_when_its_server_restarts,
);

fn a_server_that_has_left_has_no_vote(mode: Mode) {
    let mut all = Datacenter::start(mode);
    for choose in [Datacenter::server_of_client, |it: &Datacenter| it.leader()] {
        let leaving = choose(&all);
        assert_eq!(all.servers[leaving].run(&["leave"]), "Graceful leave complete\n");
        let peers = all.client.run(&["operator", "raft", "list-peers"]);
        assert!(!peers.contains(&all.servers[leaving].server.to_string()), "{peers}");
        assert_eq!(all.servers[leaving].wait(), Some(0));
    }
    all.client.run(&["kv", "put", "a", "1"]);
}

fn a_server_that_cannot_leave_says_why_and_keeps_running(mode: Mode) {
    let mut all =
        Datacenter::start_with(mode, |it| it.add_argument("-hcl=leave_on_terminate = true"));
    let (leader, dead) = (all.leader(), all.follower());
    all.servers[dead].kill();
    eventually("the pool has noticed the failure", || {
        all.servers[leader].run(&["members"]).contains("failed")
    });
    let needed = all.follower();
    let refused = all.servers[needed].cli(&["leave"]);
    let reason = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && reason.contains("would have no quorum"), "{refused:?}");
    all.servers[needed].run(&["kv", "put", "a", "1"]);

    // A signal ends the process, but the server keeps its vote for the next start.
    let server = &mut all.servers[needed];
    server.signal("TERM");
    assert_eq!(server.wait(), Some(0));
    assert!(server.log().contains("The agent stops, and stays a member"), "{}", server.log());
    server.spawn();
    all.wait_until_ready();
    assert_eq!(all.voters(needed), 3);
}

fn remove_peer(all: &Datacenter, server: usize) -> Output {
    let address = format!("-address={}", all.servers[server].server);
    all.servers[all.leader()].cli(&["operator", "raft", "remove-peer", &address])
}

fn a_server_whose_vote_is_needed_cannot_be_removed(mode: Mode) {
    let mut all = Datacenter::start_with(mode, make_patient);
    let dead = all.follower();
    all.servers[dead].kill();
    let refused = remove_peer(&all, all.follower());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("no quorum"), "{refused:?}");
    all.client.run(&["kv", "put", "a", "1"]);
}

fn a_blocking_query_sees_a_change_after_its_server_was_removed(mode: Mode) {
    let all = Datacenter::start_with(mode, make_patient);
    let server = all.put_client_at_follower();
    all.client.run(&["kv", "put", "k", "old"]);
    let path = format!("/v1/kv/k?raw&index={}&wait=30s", all.client.get("/v1/kv/k").index());
    let client = all.client.caller();
    let query = thread::spawn(move || client.call("GET", &path, b"").unwrap());
    eventually("the query waits", || {
        all.servers.iter().any(|it| 0.0 < it.gauge("rpc.queries_blocking"))
    });
    assert!(remove_peer(&all, server).status.success());
    all.servers[all.leader()].run(&["kv", "put", "k", "new"]);
    assert_eq!(query.join().unwrap().text(), "new");
}

/// With this setting, a busy machine causes no election.
fn make_patient(agent: &mut Agent) {
    agent.add_argument("-hcl=performance { raft_multiplier = 3 }");
}

/// Checks that the read of each numbered round sees its write. The promise ends where a server lags, or a lookup has
/// waited too long, so the rounds go on until ten of them were quick.
#[track_caller]
fn assert_seen(write: impl Fn(u16) -> Response, is_seen: impl Fn(u16) -> bool) {
    let (mut round, mut quick) = (0, 0);
    eventually("ten rounds were quick enough to count", || {
        round += 1;
        let began = Instant::now();
        assert_eq!(write(round).status, 200);
        let is_seen = is_seen(round);
        if began.elapsed() < Duration::from_millis(500) {
            assert!(is_seen, "the read lacks the write of round {round}");
            quick += 1;
        }
        quick == 10
    });
}

fn a_program_sees_its_own_writes(mode: Mode) {
    let all = Datacenter::start(mode);
    let (client, question) = (&all.client, dns::question("web.service.consul"));
    for agent in [client, &all.servers[all.server_of_client()]] {
        let value = |n| format!("{n} at {}", agent.http);
        let is_seen = |n| agent.get("/v1/kv/k?stale&raw").text() == value(n);
        assert_seen(|n| agent.put("/v1/kv/k", value(n)), is_seen);
    }
    let register = |n| {
        let node = json!({ "Node": format!("x{n}"), "Address": format!("10.0.0.{n}"), "Service": { "Service": "web" } });
        client.put("/v1/catalog/register", node.to_string())
    };
    assert_seen(register, |n| dns::answer_count(&client.dns_tcp(&question)) == n);
}

fn a_blocking_query_ends_within_its_wait_when_its_server_restarts(mode: Mode) {
    const WAIT: Duration = Duration::from_secs(16);
    let mut all = Datacenter::start(mode);
    let server = all.server_of_client();
    all.client.put("/v1/kv/k", "1");
    let path = format!("/v1/kv/k?index={}&wait=16s", all.client.get("/v1/kv/k").index());
    let (client, began) = (all.client.caller(), Instant::now());
    let query = thread::spawn(move || (client.call("GET", &path, b"").unwrap(), began.elapsed()));
    eventually("most of the wait has passed", || WAIT * 3 / 4 < began.elapsed());
    all.servers[server].kill();
    all.servers[server].spawn();
    let (answer, took) = query.join().unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    // A wait that began again would end after 28 seconds.
    assert!(
        WAIT - WAIT / 16 < took && took < WAIT + WAIT / 16 + Duration::from_secs(3),
        "{took:?}"
    );
}
