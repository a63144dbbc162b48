//! Nodes that have moved or were replaced, and whose old machines return.

use std::time::{Duration, Instant};

use tribune_tests::agent::{Agent, Place, eventually};
use tribune_tests::datacenter::Datacenter;

use super::{
    ALIVE, FAILED, expect_keys, finding, has_service, prepare_successor, start, status, write_keys,
};

fn elsewhere() -> Place {
    Place { ip: [127, 0, 0, 9].into(), namespace: None }
}

/// Waits until a server lists another one as a voter at its address.
#[track_caller]
fn expect_vote(at: &Agent, server: &Agent) {
    eventually("the server has a vote", || {
        at.get("/v1/status/peers").text().contains(&server.server.to_string())
    });
}

/// Freezes a follower and starts its disk elsewhere. Only that successor and the leader then get some writes, and the
/// leader is killed. Returns the old machine, and the positions of the successor and the other follower.
fn move_and_write(all: &mut Datacenter) -> (Agent, usize, usize) {
    let (leader, moved) = (all.leader(), all.follower());
    let behind = 3 - leader - moved;
    all.servers[moved].signal("STOP");
    let mut successor =
        prepare_successor(&all.servers[moved], elsewhere(), &format!("n{}", moved + 1));
    successor.spawn();
    let old = std::mem::replace(&mut all.servers[moved], successor);
    expect_vote(&all.servers[behind], &all.servers[moved]);
    all.servers[behind].kill();
    write_keys(&all.servers[leader], "late");
    all.servers[leader].kill();
    (old, moved, behind)
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_frozen_server_stops_when_it_wakes_and_its_successor_keeps_the_writes() {
    let mut all = start();
    let (mut old, moved, behind) = move_and_write(&mut all);
    old.signal("CONT");
    all.servers[behind].spawn();
    all.wait_until_ready();
    expect_keys(&all.client, "late");
    assert_eq!(old.wait(), Some(1));
    old.expect_log("the cluster has granted it to that process");
    all.servers[moved].assert_runs();
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_old_machine_gets_no_vote_while_its_successor_is_down() {
    let mut all = start();
    let (mut old, moved, behind) = move_and_write(&mut all);
    all.servers[moved].kill();
    old.kill();
    old.spawn();
    all.servers[behind].spawn();
    assert!(finding(&all.servers[behind], "disk_outdated").contains(&old.server.to_string()));
    finding(&all.servers[behind], "no_quorum");
    assert_eq!(old.put("/v1/kv/stray", "").status, 500);

    all.servers[moved].spawn();
    expect_keys(&all.client, "late");
    assert_eq!(old.wait(), Some(1));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_leader_takes_an_old_disk_back_when_the_current_one_is_lost() {
    let mut all = start();
    let (leader, moved) = (all.leader(), all.follower());
    all.servers[moved].kill();
    let mut successor =
        prepare_successor(&all.servers[moved], elsewhere(), &format!("n{}", moved + 1));
    successor.spawn();
    expect_vote(&all.servers[leader], &successor);
    write_keys(&all.client, "late");
    successor.kill();

    all.servers[moved].spawn();
    finding(&all.client, "disk_outdated");
    expect_vote(&all.servers[leader], &all.servers[moved]);
    expect_keys(&all.servers[moved], "late");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_frozen_client_agent_stops_when_it_wakes() {
    let mut all = start();
    all.client.signal("STOP");
    let mut successor = prepare_successor(&all.client, elsewhere(), "c1");
    successor.spawn();
    let has_moved =
        |it: &Agent| it.get("/v1/catalog/node/c1").json()["Node"]["Address"] == "127.0.0.9";
    eventually("the catalog has the successor", || has_moved(&all.servers[0]));
    std::thread::sleep(Duration::from_secs(4));

    all.client.signal("CONT");
    eventually("one of the two stops", || {
        all.client.ended().is_some() || successor.ended().is_some()
    });
    successor.assert_runs();
    eventually("the catalog keeps the successor", || {
        has_moved(&all.servers[0]) && has_service(&successor)
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_successor_waits_for_a_predecessor_that_is_stopping() {
    let mut all = start();
    let follower = all.follower();
    let name = format!("n{}", follower + 1);
    for (old, name) in [(&mut all.client, "c1"), (&mut all.cluster.servers[follower], &name)] {
        old.signal("STOP");
        let mut successor = prepare_successor(old, elsewhere(), name);
        old.signal("TERM");
        old.signal("CONT");
        successor.spawn();
        assert_eq!(old.wait(), Some(0));
        successor.wait_until_ready();
        *old = successor;
    }
    expect_vote(&all.servers[all.leader()], &all.servers[follower]);
    eventually("the catalog has the service", || has_service(&all.client));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_replaced_server_does_not_take_its_name_back_while_its_successor_restarts() {
    let mut all = start();
    let (leader, old) = (all.leader(), all.follower());
    let name = format!("n{}", old + 1);
    all.servers[old].kill();
    let new = all.prepare_server();
    all.servers[new].add_argument(format!("-node={name}"));
    all.servers[new].spawn();
    expect_vote(&all.servers[leader], &all.servers[new]);
    all.wait_for_voters(3);
    let peers = all.servers[leader].get("/v1/status/peers").json();

    // The leader's pool first refuses the name, and then grants it.
    for _ in 0..2 {
        all.servers[old].spawn();
        assert_eq!(all.servers[old].wait(), Some(1));
        all.servers[old].expect_log("another server has replaced it");
        if all.servers[new].is_running() {
            all.servers[new].kill();
        }
    }
    all.servers[new].spawn();
    all.wait_until_ready();
    eventually("the client agent knows the successor", || {
        let member = all.client.get(&format!("/v1/agent/members?filter=Name=={name}")).json();
        member[0]["Port"] == all.servers[new].lan.port() && status(&all.client, &name) == ALIVE
    });
    assert_eq!(all.servers[all.leader()].get("/v1/status/peers").json(), peers);
}

/// Starts a client agent `c1` with an empty data directory, and registers a service there.
fn start_client(server: &Agent, place: Place) -> Agent {
    let (bind, http) = (format!("-bind={}", place.ip), format!("-client={}", place.ip));
    let join = format!("-retry-join={}", server.lan);
    let mut client = Agent::prepare_at(place, "c1", &[&bind, &http, &join, "-retry-interval=1s"]);
    client.spawn();
    client.wait_until_ready();
    client.run(&["services", "register", "-name=web"]);
    eventually("the catalog has the service", || has_service(server));
    client
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_leave_of_a_frozen_client_agent_takes_nothing_from_its_successor() {
    let server = Agent::durable();
    let mut old = start_client(&server, Place::here());
    old.signal("STOP");
    eventually("the old agent has failed", || status(&server, "c1") == FAILED);
    let mut new = start_client(&server, elsewhere());
    assert_eq!(new.put("/v1/session/create", "").status, 200);
    let sessions = server.get("/v1/session/list").json();

    old.signal("TERM");
    old.signal("CONT");
    assert_eq!(old.wait(), Some(0));
    assert_eq!(server.get("/v1/session/list").json(), sessions);
    assert!(has_service(&server) && !server.log().contains("member left"), "{}", server.log());

    new.signal("TERM");
    assert_eq!(new.wait(), Some(0));
    eventually("the node is gone", || server.get("/v1/catalog/node/c1").json().is_null());
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_that_was_forced_to_leave_registers_its_services_when_it_wakes() {
    let server = Agent::durable();
    let client = start_client(&server, Place::here());
    for command in [&["force-leave", "c1"][..], &["force-leave", "-prune", "c1"]] {
        client.signal("STOP");
        eventually("the agent has failed", || status(&server, "c1") == FAILED);
        server.run(command);
        eventually("the node is gone", || server.get("/v1/catalog/node/c1").json().is_null());
        client.signal("CONT");
        let woken = Instant::now();
        eventually("the catalog has the service again", || has_service(&server));
        assert!(woken.elapsed() < Duration::from_secs(15), "{:?}", woken.elapsed());
    }
}
