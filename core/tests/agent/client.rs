//! Client agents, which have no replicated state and forward requests to servers.

use tribune_api::http::Method::{Delete, Get, Put};
use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::Duration;
use tribune_state::{Check, Command, Registration, Service, Status};

use crate::world::{ALIVE, FAILED, LEFT, World, kv_get, kv_set, secs};

/// Three servers and two client agents that have joined.
fn datacenter() -> World {
    let mut world = World::of(3);
    world.run(secs(3));
    for number in [1, 2] {
        let client = world.add_client(number);
        let joined = world.join(&client, "n1");
        world.run(secs(1));
        assert_eq!(world.reply(joined).status, 200);
    }
    // An agent's first anti-entropy run starts within three seconds.
    world.run(secs(5));
    world
}

#[test]
fn every_agent_sees_all_members_as_alive() {
    let mut world = datacenter();
    let all: Vec<_> = ["c1", "c2", "n1", "n2", "n3"].map(|it| (it.to_owned(), ALIVE)).into();
    for name in world.names() {
        assert_eq!(world.members(&name), all, "at {name}");
    }
    for name in ["c1", "c2", "n1", "n2", "n3"] {
        assert_eq!(world.health("n2", name).as_deref(), Some("passing"), "{name}");
    }
}

/// Operators often give all agents the same list of addresses.
#[test]
fn joining_the_agents_own_address_succeeds() {
    let mut world = datacenter();
    for name in ["n1", "c1"] {
        let joined = world.join(name, name);
        assert_eq!(world.reply(joined).status, 200);
    }
}

#[test]
fn a_client_agent_answers_as_a_server_does() {
    let mut world = datacenter();
    let written = world.ask("c1", Put, "/v1/kv/a", "hello");
    world.run(secs(1));
    let written = world.reply(written);
    assert_eq!((written.status, &written.body[..]), (200, &b"true"[..]));
    for at in ["c1", "c2"] {
        for target in ["/v1/kv/a?raw", "/v1/kv/a?raw&consistent"] {
            let read = world.ask(at, Get, target, "");
            world.run(secs(1));
            assert_eq!(&world.reply(read).body[..], b"hello", "{target} at {at}");
        }
    }
    let leader = world.ask("c2", Get, "/v1/status/leader", "");
    world.run(secs(1));
    let name = world.leader().unwrap();
    let address = format!("{:?}", world.address(&name));
    assert_eq!(world.reply(leader).body, address);
}

#[test]
fn a_service_registered_at_a_client_agent_is_in_the_catalog_before_the_response() {
    let mut world = datacenter();
    let registered = world.register("c1", "web");
    world.run(secs(1));
    assert_eq!(world.reply(registered).status, 200);
    let found = world.ask("c2", Get, "/v1/health/service/web?passing", "");
    world.run(secs(1));
    let body = world.reply(found).body;
    assert!(body.starts_with(br#"[{"Node":{"ID""#), "{}", String::from_utf8_lossy(&body));
}

#[test]
fn a_crashed_client_agent_is_critical_until_it_rejoins() {
    let mut world = datacenter();
    world.stop("c1");
    world.run(secs(30));
    assert_eq!(world.health("n1", "c1").as_deref(), Some("critical"));
    world.start("c1");
    let joined = world.join("c1", "n2");
    world.run(secs(2));
    assert_eq!(world.reply(joined).status, 200);
    assert_eq!(world.health("n1", "c1").as_deref(), Some("passing"));
}

/// The agent may rejoin while the entry that marks it critical is uncommitted.
#[test]
fn a_client_agent_that_rejoins_while_it_is_declared_dead_becomes_passing() {
    let is_declared_dead = |world: &mut World| {
        let leader = world.leader().unwrap();
        world.members(&leader).contains(&("c1".to_owned(), FAILED))
    };
    let mut world = datacenter();
    world.stop("c1");
    let mut millis = 0;
    while !is_declared_dead(&mut world) {
        world.run(Duration::from_millis(1));
        millis += 1;
    }
    // One of these restarts coincides with the leader's comparison of the pool and the catalog.
    for early in 1..6 {
        let mut world = datacenter();
        world.stop("c1");
        world.run(Duration::from_millis(millis - early));
        world.start("c1");
        world.join("c1", "n2");
        world.run(secs(3));
        assert_eq!(world.health("n1", "c1").as_deref(), Some("passing"), "{early}");
    }
}

#[test]
fn a_client_agent_that_leaves_is_deregistered_without_becoming_critical() {
    let mut world = datacenter();
    let left = world.call_agent("c1", tribune_api::agent::AgentCall::Leave);
    for _ in 0..100 {
        world.run(Duration::from_millis(100));
        assert_ne!(world.health("n1", "c1").as_deref(), Some("critical"));
    }
    assert_eq!(world.reply(left).status, 200);
    assert!(world.has_stopped("c1"));
    assert_eq!(world.health("n1", "c1"), None);
    assert!(world.members("n1").contains(&("c1".to_owned(), LEFT)));
}

#[test]
fn a_client_agent_switches_servers_when_its_server_fails() {
    let mut world = datacenter();
    let leader = world.leader().unwrap();
    let others: Vec<_> =
        ["n1", "n2", "n3"].into_iter().filter(|it| *it != leader).map(str::to_owned).collect();
    world.stop(&others[0]);
    world.run(secs(40));
    for at in ["c1", "c2"] {
        let read = world.ask(at, Get, "/v1/kv/none", "");
        world.run(secs(2));
        assert_eq!(world.reply(read).status, 404, "at {at}");
    }
}

/// A container without a volume restarts before the pool has detected its failure.
#[test]
fn a_client_agent_uses_a_server_that_restarts_at_once_with_a_new_id() {
    let mut world = World::of(1);
    world.run(secs(3));
    let client = world.add_client(1);
    let joined = world.join(&client, "n1");
    world.run(secs(6));
    assert_eq!(world.reply(joined).status, 200);
    let registered = world.register("c1", "web");
    world.run(secs(1));
    assert_eq!(world.reply(registered).status, 200);

    world.stop("n1");
    world.wipe("n1");
    world.change_id("n1");
    world.start("n1");
    world.run(secs(10));
    let written = world.ask("c1", Put, "/v1/kv/a", "1");
    world.run(secs(1));
    assert_eq!(&world.reply(written).body[..], b"true");
    assert_eq!(world.health("n1", "c1").as_deref(), Some("passing"));
    let found = world.ask("c1", Get, "/v1/catalog/service/web", "");
    world.run(secs(1));
    assert_ne!(&world.reply(found).body[..], b"[]", "the service is registered again");
}

/// The pool declares the agent dead although it is only paused.
#[test]
fn a_blocking_query_survives_a_pause_of_the_client_agent() {
    let mut world = datacenter();
    let written = world.ask("c1", Put, "/v1/kv/a", "1");
    world.run(secs(1));
    assert_eq!(world.reply(written).status, 200);
    let index = world.index("n1", &kv_get("a"));
    let target = format!("/v1/kv/a?raw&index={index}&wait=10m");
    let waiting = world.ask("c1", Get, &target, "");
    world.run(secs(1));
    world.pause("c1");
    world.run(secs(40));
    assert_eq!(world.health("n1", "c1").as_deref(), Some("critical"));
    world.resume("c1");
    world.run(secs(2));
    assert!(!world.is_answered(&waiting));
    let changed = world.write("n1", kv_set("a", "2"));
    world.run(secs(1));
    assert_eq!(world.reply(changed).status, 200);
    assert_eq!(&world.reply(waiting).body[..], b"2");
}

/// A server has received the write and may still apply it. "No cluster leader" would claim that it failed.
#[test]
fn an_unanswered_write_is_reported_as_having_an_unknown_outcome() {
    let mut world = datacenter();
    for server in ["n1", "n2", "n3"] {
        world.pause(server);
    }
    let written = world.ask("c1", Put, "/v1/kv/a", "1");
    let read = world.ask("c1", Get, "/v1/kv/a", "");
    world.run(secs(11));
    let read = world.reply(read);
    assert!(read.body.ends_with(b"too busy to answer this read"), "{read:?}");
    world.run(secs(23));
    let written = world.reply(written);
    assert!(written.body.ends_with(b"read back before repeating it"), "{written:?}");
}

/// A container without a volume restarts before the pool has detected its failure.
#[test]
fn a_client_agent_that_restarts_at_once_with_a_new_id_can_register_services() {
    let mut world = datacenter();
    world.stop("c1");
    world.wipe("c1");
    world.change_id("c1");
    world.start("c1");
    let joined = world.join("c1", "n1");
    world.run(secs(5));
    assert_eq!(world.reply(joined).status, 200);
    let registered = world.register("c1", "web");
    world.run(secs(5));
    assert_eq!(world.reply(registered).status, 200);
    let found = world.ask("c2", Get, "/v1/catalog/service/web", "");
    world.run(secs(1));
    assert_ne!(&world.reply(found).body[..], b"[]");
}

/// A server that was removed from the Raft configuration is alive in the pool, but cannot serve requests.
#[test]
fn a_server_without_a_leader_is_not_asked_twice() {
    let mut world = datacenter();
    let mut clients = vec!["c1".to_owned(), "c2".to_owned()];
    for number in 3..=8 {
        clients.push(world.add_client(number));
        world.join(&clients[clients.len() - 1], "n1");
    }
    world.run(secs(5));
    let follower = world.follower();
    let leader = world.leader().unwrap();
    let target = format!("/v1/operator/raft/peer?address={}", world.address(&follower));
    let removed = world.ask(&leader, Delete, &target, "");
    world.run(secs(3));
    assert_eq!(world.reply(removed).status, 200);

    for client in &clients {
        for (target, method) in [("/v1/kv/a", Put), ("/v1/kv/a?raw", Get)] {
            let asked = world.ask(client, method, target, "1");
            world.run(secs(5));
            assert_eq!(world.reply(asked).status, 200, "{target} at {client}");
            let asked = world.ask(client, method, target, "1");
            world.run(Duration::from_millis(100));
            assert_eq!(world.reply(asked).status, 200, "{target} at {client}, again");
        }
    }
}

/// There may be new servers at the configured join addresses.
#[test]
fn client_agents_rejoin_when_no_server_is_left_in_the_pool() {
    let mut world = datacenter();
    assert!(!world.needs_rejoin("c1"));
    for name in ["n1", "n2", "n3"] {
        world.stop(name);
    }
    world.run(secs(60));
    assert!(
        world.members("c1").contains(&("c2".to_owned(), ALIVE)),
        "the other client agent is alive"
    );
    assert!(world.needs_rejoin("c1"));
}

#[test]
fn a_client_agent_without_servers_reports_no_known_servers() {
    let mut world = World::of(1);
    let client = world.add_client(1);
    world.run(secs(1));
    let read = world.ask(&client, Get, "/v1/kv/a", "");
    world.run(secs(1));
    let answer = world.reply(read);
    assert_eq!((answer.status, &answer.body[..]), (500, &b"No known Consul servers"[..]));
}

/// No member fails or joins here, so no membership event triggers the synchronization.
#[test]
fn a_service_registered_without_a_leader_reaches_the_catalog_after_the_election() {
    let mut world = datacenter();
    for name in ["n1", "n2", "n3"] {
        world.stop(name);
        world.start(name);
    }
    let registered = world.register("c1", "web");
    world.run(secs(5));
    assert_eq!(world.reply(registered).status, 200);
    assert!(world.leader().is_some());
    let found = world.ask("c2", Get, "/v1/health/service/web?passing", "");
    world.run(secs(1));
    assert!(world.reply(found).body.starts_with(br#"[{"Node":{"ID""#));
}

#[test]
fn registrations_survive_a_restart_of_all_servers() {
    let mut world = datacenter();
    let registered = world.register("c1", "web");
    world.run(secs(1));
    assert_eq!(world.reply(registered).status, 200);
    for name in ["n1", "n2", "n3"] {
        world.stop(name);
    }
    world.run(secs(20));
    for name in ["n1", "n2", "n3"] {
        world.start(name);
    }
    world.run(secs(60));
    assert_eq!(world.health("n1", "c1").as_deref(), Some("passing"));
    let found = world.ask("c2", Get, "/v1/health/service/web?passing", "");
    world.run(secs(1));
    assert!(world.reply(found).body.starts_with(br#"[{"Node":{"ID""#));
}

/// The catalog shows the previous owner of the name as alive, because no leader has recorded its failure.
/// The pool decides which agent has the name.
#[test]
fn a_new_member_replaces_the_catalog_node_that_had_its_name() {
    let mut world = World::of(3);
    world.run(secs(3));
    let owner = NodeId(Uuid(77));
    let (id, status) = ("serfHealth".to_owned(), Status::Passing);
    let registration = Registration {
        id: Some(owner),
        node: "c1".into(),
        address: "10.0.9.9".into(),
        services: vec![Service { id: "old".into(), name: "old".into(), ..Service::default() }],
        checks: vec![Check { id, status, ..Check::default() }],
        ..Registration::default()
    };
    let written = world.write("n1", Command::from(registration));
    world.run(secs(1));
    assert_eq!(world.reply(written).status, 200);

    let client = world.add_client(1);
    world.join(&client, "n1");
    world.run(secs(1));
    let registered = world.register(&client, "web");
    // The first synchronization fails because the name is taken. The next follows within two minutes.
    world.run(secs(130));
    world.reply(registered);
    let snapshot = world.agent("n1").view().snapshot;
    let (_, node) = snapshot.all().node("c1");
    assert!(node.is_some_and(|it| it.id != Some(owner)), "{node:?}");
    let services = snapshot.all().node_services("c1").1.unwrap().services;
    let ids: Vec<_> = services.into_iter().map(|it| it.id.as_str()).collect();
    assert_eq!(ids, ["web"], "the previous owner's services are removed");
    assert_eq!(world.health("n1", "c1").as_deref(), Some("passing"));
}

/// Each piece of a stream is a request of its own, which another server may answer.
#[test]
fn a_stream_of_changes_continues_when_a_server_fails() {
    for failing in ["n1", "n2", "n3"] {
        let mut world = datacenter();
        let first = world.ask("c1", Get, "/v1/changes/kv/a", "");
        world.run(secs(1));
        let next = world.reply(first).next.expect("a stream has no end");
        let second = world.ask("c1", Get, &format!("/v1/changes/kv/a?{next}"), "");
        world.run(secs(1));
        world.stop(failing);
        world.run(secs(5));
        let written = world.ask("c2", Put, "/v1/kv/a", "1");
        world.run(secs(1));
        assert_eq!(world.reply(written).status, 200);
        let body = String::from_utf8(world.reply(second).body.to_vec()).unwrap();
        assert!(body.contains(r#""Op":"create","Key":"a""#), "without {failing}: {body}");
    }
}
