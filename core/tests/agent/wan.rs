//! Several datacenters: the WAN pool, and requests that are forwarded between them.

use tribune_api::agent::AgentCall;
use tribune_api::http::Method::{Get, Put};
use tribune_api::http::Response;
use tribune_base::time::Duration;

use crate::world::{ALIVE, FAILED, LEFT, World, kv_get, kv_set, value_of};

/// Datacenters whose first servers have joined the WAN pool through `n1`.
fn world(counts: &[u128]) -> World {
    let mut world = World::of_datacenters(counts);
    for datacenter in (b'b'..).map(char::from).take(counts.len() - 1) {
        world.join_wan(&format!("{datacenter}1"), "n1");
    }
    world.run(Duration::from_secs(12));
    world
}

fn text(response: &Response) -> &str {
    std::str::from_utf8(&response.body).unwrap()
}

/// Sends a GET request, and waits long enough for a response from another datacenter.
fn ask(world: &mut World, at: &str, target: &str) -> Response {
    let asked = world.ask(at, Get, target, "");
    world.run(Duration::from_millis(500));
    world.reply(asked)
}

fn names(world: &mut World, at: &str) -> Vec<String> {
    world.members_wan(at).into_iter().map(|(name, _)| name).collect()
}

const UNREACHABLE: &str = "Remote DC has no server currently reachable";

#[test]
fn the_wan_pool_contains_all_servers_and_no_client_agents() {
    let mut world = world(&[3, 2]);
    let client = world.add_client(9);
    world.join(&client, "n1");
    world.misrouting = true;
    world.run(Duration::from_secs(20));
    let all = ["b1.dc2", "b2.dc2", "n1.dc1", "n2.dc1", "n3.dc1"];
    for at in ["n1", "n2", "n3", "b1", "b2"] {
        assert_eq!(names(&mut world, at), all, "{at}");
    }
    // The LAN pools stay separate.
    let lan: Vec<_> = world.members("b1").into_iter().map(|(name, _)| name).collect();
    assert_eq!(lan, ["b1", "b2"]);
    assert_eq!(world.members("n1").len(), 4);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_mixes_lan_and_wan_packets_is_detected() {
    tribune_base::bug::with(tribune_base::bug::Bug::G12, || {
        let mut world = world(&[3, 1]);
        let client = world.add_client(9);
        world.join(&client, "n1");
        world.run(Duration::from_secs(20));
        let names = names(&mut world, "n1");
        assert!(names.contains(&client), "{names:?}");
    });
}

#[test]
fn a_request_with_dc_is_executed_only_in_that_datacenter() {
    let mut world = world(&[3, 3]);
    for (at, key) in [("n1", "a"), ("n2", "b"), ("n3", "c")] {
        let written = world.ask(at, Put, &format!("/v1/kv/{key}?dc=dc2"), "there");
        world.run(Duration::from_millis(200));
        assert_eq!(text(&world.reply(written)), "true");
        let read = ask(&mut world, at, &format!("/v1/kv/{key}?raw&dc=dc2"));
        assert_eq!(text(&read), "there");
    }
    for name in ["n1", "n2", "n3"] {
        let here = world.read(name, kv_get("a"));
        world.run(Duration::from_millis(50));
        assert_eq!(value_of(&world.reply(here)), None, "dc1 does not have the key");
    }
    let leader = world.address(&world.leader_of(2).unwrap());
    let response = ask(&mut world, "n1", "/v1/status/leader?dc=dc2");
    assert_eq!(text(&response), format!("{leader:?}"));
    let refused = ask(&mut world, "n1", "/v1/kv/a?dc=dc9");
    assert_eq!((refused.status, text(&refused)), (500, "No path to datacenter"));
}

#[test]
fn a_client_agent_reaches_other_datacenters_through_its_server() {
    let mut world = world(&[3, 1]);
    let client = world.add_client(9);
    world.join(&client, "n2");
    world.run(Duration::from_secs(1));
    let written = world.ask(&client, Put, "/v1/kv/a?dc=dc2", "x");
    world.run(Duration::from_millis(200));
    assert_eq!(text(&world.reply(written)), "true");
    let read = world.ask(&client, Get, "/v1/kv/a?raw&dc=dc2", "");
    world.run(Duration::from_millis(200));
    assert_eq!(text(&world.reply(read)), "x");
}

#[test]
fn a_request_from_another_datacenter_is_not_forwarded_again() {
    let mut world = world(&[1, 1, 1]);
    let before = world.forwards;
    // The first request has reached the wrong datacenter. The second names a third one in its parameter.
    for (datacenter, target) in [("dc2", "/v1/kv/a"), ("dc1", "/v1/kv/a?dc=dc3")] {
        world.deliver_forwarded("n1", "b1", datacenter, target);
        world.run(Duration::from_secs(1));
    }
    assert_eq!(world.forwards, before);
}

/// A client cannot cause this request. It needs a server with wrong information about another server.
#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_forwards_a_request_twice_is_detected() {
    tribune_base::bug::with(tribune_base::bug::Bug::D02, || {
        let mut world = world(&[1, 1, 1]);
        let before = world.forwards;
        world.deliver_forwarded("n1", "b1", "dc1", "/v1/kv/a?dc=dc3");
        world.run(Duration::from_secs(1));
        assert!(before < world.forwards);
    });
}

#[test]
fn an_isolated_datacenter_does_not_slow_down_the_others() {
    let mut world = world(&[3, 3]);
    world.isolate(2);
    let asked = world.ask("n1", Get, "/v1/kv/a?dc=dc2", "");
    let changed = world.ask("n1", Put, "/v1/kv/a?dc=dc2", "x");
    for round in 0..5 {
        let key = format!("round/{round}");
        let written = world.write("n2", kv_set(&key, "x"));
        world.run(Duration::from_millis(50));
        assert_eq!(world.reply(written).status, 200, "dc1 still accepts writes");
        world.run(Duration::from_secs(2));
    }
    let answer = world.reply(asked);
    assert_eq!((answer.status, text(&answer)), (500, UNREACHABLE));
    assert!(!world.is_answered(&changed), "the write may still arrive");
    world.run(Duration::from_secs(25));
    let unknown = world.reply(changed);
    assert!(text(&unknown).contains("may still take effect"), "{}", text(&unknown));

    world.reconnect(2);
    world.run(Duration::from_secs(1));
    assert_eq!(ask(&mut world, "n1", "/v1/kv/a?dc=dc2").status, 404, "dc2 is reachable at once");
}

#[test]
fn a_datacenter_is_reachable_through_its_remaining_servers() {
    let mut world = world(&[1, 3]);
    world.stop("b1");
    world.run(Duration::from_secs(5));
    for _ in 0..3 {
        assert_eq!(ask(&mut world, "n1", "/v1/kv/a?dc=dc2").status, 404);
    }
    world.stop("b2");
    world.stop("b3");
    let refused = ask(&mut world, "n1", "/v1/kv/a?dc=dc2");
    assert_eq!((refused.status, text(&refused)), (500, UNREACHABLE), "without a timeout");
    // The error is the same after the pool has declared the servers dead.
    world.run(Duration::from_secs(200));
    assert_eq!(world.members_wan("n1")[0], ("b1.dc2".to_owned(), FAILED));
    let refused = ask(&mut world, "n1", "/v1/kv/a?dc=dc2");
    assert_eq!((refused.status, text(&refused)), (500, UNREACHABLE));
    for name in ["b1", "b2", "b3"] {
        world.start(name);
    }
    world.run(Duration::from_secs(5));
    assert_eq!(ask(&mut world, "n1", "/v1/kv/a?dc=dc2").status, 404);
}

/// The write may have arrived before the connection broke, so a retry could apply it twice.
#[test]
fn after_a_lost_connection_a_read_is_retried_and_a_write_is_asked_about() {
    let mut world = world(&[1, 2]);
    for (method, want) in [(Put, "true"), (Get, "x")] {
        let before = world.forwards;
        let asked = world.ask("n1", method, "/v1/kv/a?raw&cas=0&dc=dc2", "x");
        world.run(Duration::from_millis(11));
        for server in ["b1", "b2"] {
            world.break_connection("n1", server);
        }
        world.run(Duration::from_millis(200));
        let answer = world.reply(asked);
        assert_eq!((text(&answer), world.forwards - before), (want, 2));
    }
}

/// Failure detection has false positives, so it must not abort a write in flight.
#[test]
fn a_write_at_a_server_that_is_declared_dead_is_answered() {
    let mut world = world(&[1, 1]);
    world.pause("b1");
    world.run(Duration::from_secs(20));
    let written = world.ask("n1", Put, "/v1/kv/a?dc=dc2", "1");
    let failed =
        |world: &mut World| world.members_wan("n1").contains(&("b1.dc2".to_owned(), FAILED));
    while !failed(&mut world) {
        world.run(Duration::from_secs(1));
    }
    assert!(!world.is_answered(&written));
    world.resume("b1");
    world.run(Duration::from_secs(1));
    assert_eq!(world.reply(written).status, 200);
}

#[test]
fn a_forwarded_blocking_query_waits_in_the_remote_datacenter() {
    let mut world = world(&[1, 1]);
    let written = world.ask("n1", Put, "/v1/kv/a?dc=dc2", "1");
    world.run(Duration::from_millis(100));
    assert_eq!(world.reply(written).status, 200);
    let index = world.index("b1", &kv_get("a")).0;
    let target = format!("/v1/kv/a?raw&dc=dc2&index={index}&wait=60s");
    let forwards = world.forwards;
    let waiting = world.ask("n1", Get, &target, "");
    let also_waiting = world.ask("n1", Get, &target, "");
    let cancelled = world.ask("n1", Get, &target, "");
    world.run(Duration::from_secs(30));
    assert!(!world.is_answered(&waiting));
    assert_eq!(world.forwards, forwards + 3, "each query is forwarded once");
    world.cancel(&cancelled);
    let changed = world.write("b1", kv_set("a", "2"));
    world.run(Duration::from_millis(50));
    assert_eq!(world.reply(changed).status, 200);
    assert_eq!(text(&world.reply(waiting)), "2");
    assert_eq!(text(&world.reply(also_waiting)), "2");
    // Without a change, the query returns after its wait time.
    let target = format!("/v1/kv/a?raw&dc=dc2&index={}&wait=5s", index + 1);
    let waiting = world.ask("n1", Get, &target, "");
    world.run(Duration::from_secs(4));
    assert!(!world.is_answered(&waiting));
    world.run(Duration::from_secs(2));
    assert_eq!(world.reply(waiting).status, 200);
}

/// The other datacenter declares the forwarding server dead during the pause.
#[test]
fn a_blocking_query_survives_a_pause_of_the_server_that_forwarded_it() {
    let mut world = world(&[3, 1]);
    let index = world.index("b1", &kv_get("a")).0;
    let target = format!("/v1/kv/a?raw&dc=dc2&index={index}&wait=10m");
    let waiting = world.ask("n1", Get, &target, "");
    world.run(Duration::from_secs(1));
    world.pause("n1");
    let status = |world: &mut World| {
        let all = world.members_wan("b1");
        all.into_iter().find(|(name, _)| name == "n1.dc1").map(|it| it.1)
    };
    for _ in 0..120 {
        world.run(Duration::from_secs(1));
    }
    assert!(status(&mut world) != Some(ALIVE), "the other datacenter has not noticed the pause");
    world.resume("n1");
    world.run(Duration::from_secs(20));
    assert_eq!(status(&mut world), Some(ALIVE));
    assert!(!world.is_answered(&waiting));
    let changed = world.write("b1", kv_set("a", "2"));
    world.run(Duration::from_millis(100));
    assert_eq!(world.reply(changed).status, 200);
    assert_eq!(text(&world.reply(waiting)), "2");
}

#[test]
fn datacenters_are_sorted_by_distance() {
    let mut world = World::of_datacenters(&[1, 1, 1, 1]);
    for name in ["b1", "c1", "d1"] {
        world.join_wan(name, "n1");
    }
    world.run(Duration::from_secs(120));
    for (at, want) in [("n1", "dc1 dc2 dc3 dc4"), ("d1", "dc4 dc3 dc2 dc1")] {
        let view = world.agent(at).view();
        let names: Vec<_> = view.coordinates.datacenters.iter().map(|it| &*it.name).collect();
        assert_eq!(names.join(" "), want);
    }
    // A datacenter whose servers have failed stays in the list.
    world.stop("c1");
    world.run(Duration::from_secs(120));
    assert_eq!(world.agent("n1").view().coordinates.datacenters.len(), 4);
}

#[test]
fn a_server_leaves_both_pools() {
    let mut world = world(&[2, 1]);
    let left = world.call_agent("b1", AgentCall::Leave);
    world.run(Duration::from_secs(20));
    assert_eq!(world.reply(left).status, 200);
    assert!(world.has_stopped("b1"));
    assert_eq!(world.members_wan("n1")[0], ("b1.dc2".to_owned(), LEFT));
    let refused = ask(&mut world, "n1", "/v1/kv/a?dc=dc2");
    assert_eq!(text(&refused), "No path to datacenter");
}
