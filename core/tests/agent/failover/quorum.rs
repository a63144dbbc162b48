//! Queries with failover in a datacenter without a leader.

use tribune_api::http::Effective;
use tribune_api::http::Method::{Get, Post};

use super::{CLIENT, answer, create, found, get, register, resolve};
use crate::world::{World, secs};

/// The client agent with the instance of `web` in dc1.
const HOST: &str = "c8";

const QUERY: &str = "/v1/query/q/execute";

/// `web` runs in dc1 and dc2. The query `q` has failover, and `plain` has none.
fn world() -> World {
    let mut world = super::world();
    world.add_client(8);
    world.join(HOST, "n1");
    world.run(secs(5));
    register(&mut world, HOST);
    register(&mut world, "b1");
    create(&mut world, "q", r#"{"Datacenters":["dc2"]}"#);
    create(&mut world, "plain", "{}");
    world
}

/// Stops all servers of dc1 but one.
fn keep_only(world: &mut World, server: &str) {
    for name in ["n1", "n2", "n3"].into_iter().filter(|it| *it != server) {
        world.stop(name);
    }
}

fn follower(world: &World) -> String {
    let leader = world.leader_of(1).unwrap();
    ["n1", "n2"].into_iter().find(|it| *it != leader).unwrap().to_owned()
}

#[test]
fn a_query_fails_over_without_a_quorum_and_returns_with_it() {
    for keeps_leader in [false, true] {
        let mut world = world();
        let last = if keeps_leader { world.leader_of(1).unwrap() } else { follower(&world) };
        keep_only(&mut world, &last);
        world.stop(HOST);
        world.run(secs(30));
        for at in [&last, CLIENT] {
            for parameter in ["", "stale", "cached"] {
                let response = get(&mut world, at, &format!("{QUERY}?{parameter}"));
                assert_eq!(found(&response), answer("dc2", 1, &["b1"]), "{at} {parameter}");
                let meta = response.meta.unwrap();
                assert_eq!((meta.known_leader, meta.effective), (false, Some(Effective::Stale)));
                assert!(secs(25) < meta.last_contact);
            }
        }
        assert_eq!(resolve(&mut world, &last, "q.query.consul"), ["b1.node.dc2"]);

        for name in ["n1", "n2", "n3", HOST].into_iter().filter(|it| *it != last) {
            world.start(name);
        }
        world.join(HOST, &last);
        world.run(secs(30));
        let response = get(&mut world, CLIENT, QUERY);
        assert_eq!(found(&response), answer("dc1", 0, &[HOST]));
        assert_eq!(response.meta.unwrap().effective, Some(Effective::Leader));
    }
}

#[test]
fn consistent_reads_and_queries_without_failover_stay_as_they_are() {
    let mut world = world();
    keep_only(&mut world, "n1");
    world.stop(HOST);
    world.run(secs(30));
    for at in ["n1", CLIENT] {
        for target in ["q/execute?consistent", "q/execute?max_stale=5s", "plain/execute"] {
            let response = get(&mut world, at, &format!("/v1/query/{target}"));
            assert_eq!((response.status, &response.body[..]), (500, &b"No cluster leader"[..]));
        }
        let response = get(&mut world, at, "/v1/query/plain/execute?stale");
        assert_eq!(found(&response), answer("dc1", 0, &[HOST]));
    }
    assert_eq!(resolve(&mut world, "n1", "plain.query.consul"), ["c8.node.dc1"]);
}

#[test]
fn running_instances_keep_the_traffic_without_a_quorum() {
    let mut world = world();
    register(&mut world, CLIENT);
    keep_only(&mut world, "n1");
    world.stop(HOST);
    world.run(secs(30));
    for at in ["n1", CLIENT] {
        let response = get(&mut world, at, QUERY);
        assert_eq!(found(&response), answer("dc1", 0, &[CLIENT]));
        assert!(!response.meta.unwrap().known_leader);
    }
    assert_eq!(resolve(&mut world, "n1", "q.query.consul"), ["c9.node.dc1"]);
}

#[test]
fn gossip_alone_empties_no_answer() {
    let mut world = world();
    create(&mut world, "empty", r#"{"Datacenters":["dc3"]}"#);
    keep_only(&mut world, "n1");
    world.stop(HOST);
    world.run(secs(30));
    let response = get(&mut world, CLIENT, "/v1/query/empty/execute");
    assert_eq!(found(&response), answer("dc1", 1, &[HOST]));
    assert_eq!(resolve(&mut world, "n1", "empty.query.consul"), ["c8.node.dc1"]);
}

#[test]
fn a_query_that_ignores_the_check_of_the_agent_ignores_gossip_too() {
    let mut world = world();
    let body = r#"{"Name":"deaf","Service":{"Service":"web","IgnoreCheckIDs":["serfHealth"],
        "Failover":{"Datacenters":["dc2"]}}}"#;
    world.ask("n1", Post, "/v1/query", body);
    world.run(secs(1));
    keep_only(&mut world, "n1");
    world.stop(HOST);
    world.run(secs(30));
    let response = get(&mut world, CLIENT, "/v1/query/deaf/execute");
    assert_eq!(found(&response), answer("dc1", 0, &[HOST]));
}

#[test]
fn a_server_that_is_cut_off_moves_no_traffic() {
    let mut world = world();
    let alone = follower(&world);
    world.set_cut_off(&alone, true);
    world.run(secs(60));
    let members = world.members(&alone);
    assert_eq!(members.iter().filter(|it| it.1 == 1).count(), 1, "all have failed: {members:?}");
    let response = get(&mut world, &alone, &format!("{QUERY}?stale"));
    assert_eq!(found(&response), answer("dc1", 0, &[HOST]));
    assert_eq!(resolve(&mut world, &alone, "q.query.consul"), ["c8.node.dc1"]);
    assert_eq!(get(&mut world, &alone, QUERY).status, 500);
    assert_eq!(found(&get(&mut world, CLIENT, QUERY)), answer("dc1", 0, &[HOST]));

    world.set_cut_off(&alone, false);
    for _ in 0..100 {
        world.run(secs(1) / 10);
        assert_eq!(resolve(&mut world, &alone, "q.query.consul"), ["c8.node.dc1"]);
    }
}

/// Whether all default reads in an election wait for the next leader, and get the local instance.
fn reads_wait_for_an_election() -> bool {
    let mut world = world();
    let server = follower(&world);
    let leader = world.leader_of(1).unwrap();
    let slow = ["n1", "n2", "n3"].into_iter().find(|it| *it != leader && *it != server).unwrap();
    world.stop(&leader);
    // The election takes some rounds.
    world.pause(slow);
    let mut asked = Vec::new();
    for step in 0..100 {
        if step == 70 {
            world.resume(slow);
        }
        asked.extend([&server, CLIENT].map(|at| world.ask(at, Get, QUERY, "")));
        assert_eq!(resolve(&mut world, &server, "q.query.consul"), ["c8.node.dc1"]);
        world.run(secs(1) / 20);
    }
    world.run(secs(10));
    asked.into_iter().map(|it| world.reply(it)).all(|response| {
        assert_eq!(found(&response), answer("dc1", 0, &[HOST]));
        response.meta.unwrap().effective == Some(Effective::Leader)
    })
}

#[test]
fn an_election_changes_no_answer() {
    assert!(reads_wait_for_an_election());
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_takes_an_election_for_an_outage_is_detected() {
    use tribune_base::bug::{Bug, with};
    assert!(!with(Bug::D11, reads_wait_for_an_election));
}
