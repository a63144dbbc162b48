//! What a rolling upgrade needs: stops that fail no request, and no data that a server cannot read.

use std::collections::BTreeMap;

use tribune_api::http::Method::Put;
use tribune_base::cbor;
use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::Duration;
use tribune_core::{PoolKind, ServerMessage};
use tribune_gossip::message::{Alive, Message};
use tribune_raft::Message::RequestVote;
use tribune_state::{Format, restore};

use crate::world::{ALIVE, Sent, World, secs};

#[test]
fn no_write_at_another_agent_fails_while_each_server_restarts() {
    for count in [3, 5] {
        let mut world = World::of(count);
        world.run(secs(4));
        let servers = world.names();
        let client = world.add_client(1);
        world.join(&client, "n1");
        world.run(secs(1));
        for server in servers {
            stop_under_load(&mut world, &server);
            world.start(&server);
            world.run(secs(2));
        }
    }
}

/// The first message to a server that has restarted is lost with the old connection.
#[test]
fn no_untracked_write_fails_at_a_follower_that_misses_the_election_of_a_transfer() {
    const fn is_vote_request(sent: &Sent) -> bool {
        matches!(sent, Sent::Message(ServerMessage::Raft(_, RequestVote { .. })))
    }
    let even: fn(u64, &Sent) -> bool = |n, it| n % 2 == 0 && is_vote_request(it);
    for loses in [even, |n, it| n % 2 == 1 && is_vote_request(it)] {
        let mut world = World::of(3);
        world.tracks_writes = false;
        for server in world.names() {
            world.stop(&server);
            world.start(&server);
        }
        world.run(secs(6));
        world.losses.messages = Some(loses);
        let leader = world.leader().unwrap();
        stop_under_load(&mut world, &leader);
    }
}

fn stop_under_load(world: &mut World, server: &str) {
    let mut writes = Vec::new();
    for ms in 0..20 {
        if ms == 8 {
            world.ask_to_stop(server);
        }
        for name in world.names().iter().filter(|it| *it != server) {
            writes.push(world.ask(name, Put, "/v1/kv/a", "value"));
        }
        world.run(Duration::from_millis(1));
    }
    world.run(secs(1));
    assert!(world.has_stopped(server));
    world.stop(server);
    for write in writes {
        assert_eq!(world.reply(write.clone()).body, "true", "{write:?} while {server} stops");
    }
}

#[test]
fn a_command_of_an_unsupported_format_does_not_enter_the_log() {
    let mut world = World::of(3);
    world.run(secs(4));
    for name in world.names() {
        let bytes = cbor::encode(&[Format::NEWEST.0 + 1]);
        let write =
            world.write(&name, restore::Command::Chunk { id: Uuid(1), number: 0, bytes }.into());
        world.run(secs(1));
        let response = world.reply(write);
        assert!(response.body.starts_with(b"this request needs a later release"), "{response:?}");
        assert_eq!(world.agent(&name).store().view().format(), Format::SECOND);
    }
}

#[test]
fn the_leader_adds_only_servers_that_support_the_format_of_the_state() {
    for (format, is_added) in [("1", false), ("2", true), ("3", true)] {
        let mut world = World::of(3);
        world.run(secs(4));
        let tags = [("role", "consul"), ("dc", "dc1"), ("port", "8300"), ("format", format)];
        let (id, tags) = (NodeId(Uuid(9)), cbor::encode(&BTreeMap::from(tags)));
        let addr = ([10, 0, 0, 9], 8_301).into();
        world.forge(
            PoolKind::Lan,
            &Message::Alive(Alive { incarnation: 1, name: "n9".into(), id, addr, tags }),
        );
        world.run(Duration::from_millis(100));
        assert_eq!(world.configuration("n1").is_member(id.into()), is_added, "format {format}");
    }
}

/// Restarts an agent with another release, and lets it join the other servers.
fn restart_as(world: &mut World, name: &str, release: &'static str) {
    world.stop(name);
    world.releases.insert(name.to_owned(), release);
    world.start(name);
    for other in world.names().iter().filter(|it| *it != name) {
        world.join(name, other);
    }
    world.run(secs(1));
}

#[test]
fn a_server_stops_if_its_majority_needs_servers_before_0_4_0() {
    let mut world = World::of(3);
    world.run(secs(4));
    world.stop("n1");
    restart_as(&mut world, "n2", "0.3.0");
    restart_as(&mut world, "n3", "0.3.0");
    restart_as(&mut world, "n1", "0.5.0");
    assert!(world.has_stopped("n1"));
}

#[test]
fn a_minority_of_servers_before_0_4_0_is_refused_and_stops_no_other_server() {
    let mut world = World::of(3);
    world.run(secs(4));
    for name in ["n3", "n2"] {
        let alive = (name.to_owned(), ALIVE);
        restart_as(&mut world, name, "0.3.0");
        assert!(!world.members("n1").contains(&alive));
        assert!(world.names().iter().all(|it| !world.has_stopped(it)));
        restart_as(&mut world, name, "0.4.0");
        world.run(secs(5));
        assert!(world.members("n1").contains(&alive));
    }
}
