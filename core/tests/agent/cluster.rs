//! Clusters of several servers: bootstrap, replication, membership changes and recovery.

mod stored_settings;

use tribune_api::agent::AgentCall;
use tribune_api::http::Method;
use tribune_api::http::Method::Get;
use tribune_api::plan::Consistency;
use tribune_base::id::NodeId;
use tribune_base::time::Duration;
use tribune_core::ServerMessage;
use tribune_core::message::BootstrapMessage;
use tribune_core::rpc::Call;

use crate::world::{self, Sent, World, kv_get, kv_set, secs, value_of};

#[test]
fn three_servers_with_one_join_address_bootstrap_a_cluster() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let leader = world.leader().expect("a leader is elected");
    for name in ["n1", "n2", "n3"] {
        let view = world.agent(name).view();
        assert_eq!(view.peers.len(), 3, "{name}");
        assert_eq!(view.leader_addr.as_deref(), Some(world.address(&leader).as_str()), "{name}");
    }
}

/// The server with the lowest id starts the bootstrap, and may know only one other server at first.
#[test]
fn bootstrap_is_fast_with_any_server_as_the_join_address() {
    for known in ["n1", "n2", "n3"] {
        let mut world = World::of(3);
        world.reset_and_join(known);
        world.run(Duration::from_secs(3));
        assert!(world.leader().is_some(), "all servers join {known}");
    }
}

#[test]
fn bootstrap_succeeds_although_servers_start_late_and_messages_are_lost() {
    for pause in [1, 130, 700, 1_900, 6_300] {
        let mut world = World::of(3);
        // Drop a pseudo-random quarter of the bootstrap messages.
        world.losses.messages = Some(|sent, message| {
            let is_lost = sent.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 62 == 0;
            matches!(message, Sent::Message(ServerMessage::Bootstrap(_))) && is_lost
        });
        world.reset_and_join("n1");
        world.stop("n2");
        world.stop("n3");
        for name in ["n2", "n3"] {
            world.run(Duration::from_millis(pause));
            world.start(name);
        }
        world.run(Duration::from_secs(20));
        let leader = world.leader().expect("the servers agree in the end");
        assert_eq!(world.configuration(&leader).members().count(), 3, "{pause}");
    }
}

/// Their promises and their first entries were only in memory when they crashed.
#[test]
fn bootstrap_succeeds_although_two_of_three_servers_lose_their_promises() {
    let mut world = World::of(3);
    world.losses.messages = Some(|_, message| {
        let Sent::Message(message) = message else { return false };
        matches!(
            message,
            ServerMessage::Bootstrap(BootstrapMessage::Begin { .. })
                | ServerMessage::Raft(..)
                | ServerMessage::Vote(..)
        )
    });
    world.run(Duration::from_secs(2));
    assert!(world.configuration("n1").cluster().is_some(), "n1 has bootstrapped");
    for name in ["n2", "n3"] {
        assert_eq!(world.configuration(name).cluster(), None);
        world.stop(name);
        world.start(name);
    }
    world.losses.messages = None;
    world.run(Duration::from_secs(5));
    let leader = world.leader().expect("all three servers bootstrap");
    assert_eq!(world.configuration(&leader).voters.len(), 3);
}

#[test]
fn bootstrap_waits_for_the_expected_number_of_servers() {
    let mut world = World::of(3);
    world.stop("n3");
    world.run(Duration::from_secs(20));
    assert_eq!(world.leader(), None);
    let about_itself =
        world.call_agent("n1", AgentCall::Itself { pretty: false, runtime: Default::default() });
    assert_eq!(world.reply(about_itself).status, 200, "/v1/agent/self needs no cluster");
    world.start("n3");
    world.run(Duration::from_secs(4));
    assert!(world.leader().is_some());
}

#[test]
fn a_server_beyond_bootstrap_expect_joins_after_the_bootstrap() {
    let mut world = World::with_bootstrap_expect(4, 3);
    world.run(Duration::from_secs(10));
    let leader = world.leader().expect("a leader is elected");
    assert_eq!(world.agent(&leader).view().peers.len(), 3);
    let answer = world.write("n4", kv_set("x", "1"));
    world.run(Duration::from_secs(1));
    assert_eq!(world.reply(answer).status, 200);
}

#[test]
fn a_write_at_a_follower_is_read_at_every_server() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let follower = world.follower();
    let answer = world.write(&follower, kv_set("x", "1"));
    world.run(Duration::from_millis(20));
    assert_eq!(&world.reply(answer).body[..], b"true");
    for name in ["n1", "n2", "n3"] {
        let read = world.read(name, kv_get("x"));
        world.run(Duration::from_millis(200));
        assert_eq!(value_of(&world.reply(read)), Some("1".into()), "{name}");
    }
}

#[test]
fn a_follower_queues_many_large_writes_and_loses_none() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let follower = world.follower();
    let value = "v".repeat(500_000);
    let writes: Vec<_> =
        (0..100).map(|it| world.write(&follower, kv_set(&format!("x/{it}"), &value))).collect();
    world.run(Duration::from_secs(1));
    for write in writes {
        assert_eq!(world.reply(write).status, 200);
    }
}

#[test]
fn writes_for_a_failed_leader_succeed_whether_or_not_it_has_received_them() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let leader = world.leader().unwrap();
    let follower = world.follower();
    let value = "v".repeat(500_000);
    let writes: Vec<_> =
        (0..30).map(|it| world.write(&follower, kv_set(&format!("x/{it}"), &value))).collect();
    // The leader has received the first ones, and has not answered.
    world.run(Duration::from_millis(2));
    world.stop(&leader);
    world.run(Duration::from_secs(4));
    let answers: Vec<_> = writes.into_iter().map(|it| world.reply(it).status).collect();
    assert_eq!(answers, [200; 30]);
}

#[test]
fn writes_continue_after_the_leader_fails_and_none_is_lost() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let old = world.leader().unwrap();
    let follower = world.follower();
    let before = world.write(&follower, kv_set("x", "1"));
    world.run(Duration::from_millis(20));
    assert_eq!(world.reply(before).status, 200);

    world.stop(&old);
    let during = world.write(&follower, kv_set("y", "2"));
    world.run(Duration::from_secs(2));
    let leader = world.leader().expect("the others elect one of them");
    assert_ne!(leader, old);
    // The old leader refused the connection, so it was safe to send the write to the new one.
    assert_eq!(world.reply(during).status, 200);
    let after = world.write(&follower, kv_set("z", "3"));
    let read = world.read(&follower, kv_get("x"));
    world.run(Duration::from_millis(200));
    assert_eq!(world.reply(after).status, 200);
    assert_eq!(value_of(&world.reply(read)), Some("1".into()));

    world.start(&old);
    world.run(Duration::from_secs(3));
    let read = world.read(&old, kv_get("z"));
    world.run(Duration::from_millis(200));
    assert_eq!(value_of(&world.reply(read)), Some("3".into()), "the old leader follows");
}

#[test]
fn without_a_quorum_writes_time_out_and_stale_reads_succeed() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let leader = world.leader().unwrap();
    let write = world.write(&leader, kv_set("x", "1"));
    world.run(Duration::from_millis(100));
    assert_eq!(world.reply(write).status, 200);
    for name in world.names() {
        if name != leader {
            world.stop(&name);
        }
    }
    world.run(Duration::from_secs(5));
    assert_eq!(world.leader(), None, "a leader without a quorum steps down");
    let write = world.write(&leader, kv_set("x", "2"));
    let stale = world.read(&leader, world::stale(kv_get("x")));
    world.run(Duration::from_secs(8));
    assert_eq!(value_of(&world.reply(stale)), Some("1".into()));
    let refused = world.reply(write);
    assert_eq!((refused.status, &refused.body[..]), (500, &b"No cluster leader"[..]));
}

#[test]
fn a_server_that_lost_its_disk_rejoins_as_a_non_voter() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let follower = world.follower();
    let write = world.write(&follower, kv_set("x", "1"));
    world.run(Duration::from_millis(100));
    assert_eq!(world.reply(write).status, 200);

    world.stop(&follower);
    world.wipe(&follower);
    world.start(&follower);
    world.run(Duration::from_secs(5));
    let leader = world.leader().unwrap();
    let configuration = world.configuration(&leader);
    let id = world.id(&follower);
    assert!(configuration.non_voters.contains_key(&id), "{configuration:?}");
    let read = world.read(&follower, world::stale(kv_get("x")));
    world.run(Duration::from_millis(200));
    assert_eq!(value_of(&world.reply(read)), Some("1".into()), "the server has received the log");
}

#[test]
fn a_server_with_a_new_id_replaces_the_member_at_its_address() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let follower = world.follower();
    let before = world.id(&follower);
    world.stop(&follower);
    world.wipe(&follower);
    world.change_id(&follower);
    world.start(&follower);
    world.run(Duration::from_secs(25));
    let leader = world.leader().unwrap();
    let configuration = world.configuration(&leader);
    assert!(!configuration.is_member(before), "{configuration:?}");
    assert!(configuration.is_voter(world.id(&follower)), "{configuration:?}");
}

/// Membership events report the new addresses of other servers, but not the leader's own.
#[test]
fn a_leader_with_a_new_address_updates_the_raft_configuration() {
    let mut world = World::of(1);
    world.run(Duration::from_secs(4));
    let name = world.leader().unwrap();
    let before = world.address(&name);
    world.stop(&name);
    world.change_address(&name);
    world.start(&name);
    world.run(Duration::from_secs(12));
    let address = world.address(&name);
    assert_ne!(address, before);
    let view = world.agent(&name).view();
    assert_eq!(view.leader_addr.as_deref(), Some(address.as_str()));
    assert_eq!(view.peers[..], [address]);
}

/// Two servers bootstrap separately and then meet, through a reused address or a mistaken join. Each has
/// committed entries that the other lacks.
#[test]
fn two_clusters_in_one_pool_do_not_merge() {
    let mut world = World::with_bootstrap_expect(2, 1);
    let value = |world: &World, name: &str| {
        world.agent(name).view().snapshot.all().kv_get(b"a").1.map(|it| it.value().to_vec())
    };
    for _ in 0..3 {
        world.run(Duration::from_secs(20));
        let leads = |it: &str| world.agent(it).view().freshness.leads;
        assert!(leads("n1") && leads("n2"), "both servers remain leaders");
        for name in ["n1", "n2"] {
            assert_eq!(world.configuration(name).members().collect::<Vec<_>>(), [world.id(name)]);
            let written = world.write(name, kv_set("a", name));
            world.run(Duration::from_secs(1));
            assert_eq!(world.reply(written).status, 200);
        }
        assert_eq!(value(&world, "n1").as_deref(), Some(&b"n1"[..]));
        assert_eq!(value(&world, "n2").as_deref(), Some(&b"n2"[..]));
        assert_eq!(
            world.health("n1", "n2"),
            None,
            "the catalog has the servers of its own cluster"
        );
    }
}

#[test]
fn a_server_that_is_far_behind_installs_a_snapshot() {
    let mut world = World::of(3);
    world.snapshots_every(20);
    world.run(Duration::from_secs(4));
    let (follower, leader) = (world.follower(), world.leader().unwrap());
    let write = world.write(&leader, kv_set("k99", "old"));
    world.run(Duration::from_millis(200));
    assert_eq!(world.reply(write).status, 200);
    let index = world.index(&follower, &kv_get("k99"));
    world.stop(&follower);
    for n in 0..100 {
        let write = world.write(&leader, kv_set(&format!("k{n}"), "v"));
        world.run(Duration::from_millis(20));
        assert_eq!(world.reply(write).status, 200);
    }
    world.start(&follower);
    let watch = world.watch(&follower, kv_get("k99"), index);
    let changes = world.ask(&follower, Get, &format!("/v1/changes/kv/k5?stale&index={index}"), "");
    world.run(Duration::from_secs(3));
    assert_eq!(world.snapshots_installed(&follower), 1, "the missing entries were compacted");
    assert_eq!(
        value_of(&world.reply(watch)),
        Some("v".into()),
        "the snapshot wakes blocking queries"
    );
    assert_eq!(world.reply(changes).status, 410, "the changes in the snapshot are unknown");
}

#[test]
fn a_leader_transfers_leadership_before_it_stops() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let old = world.leader().unwrap();
    world.ask_to_stop(&old);
    world.run(Duration::from_millis(100));
    let leader = world.leader().expect("the transfer needs no election timeout");
    assert_ne!(leader, old);
    world.run(Duration::from_millis(200));
    assert!(world.has_stopped(&old));
}

#[test]
fn a_write_waits_after_a_leader_with_a_full_disk_has_failed_to_hand_over() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let leader = world.leader().unwrap();
    let dead = world.follower();
    world.stop(&dead);
    let transfer =
        format!("/v1/operator/raft/transfer-leader?id={}", NodeId::from(world.id(&dead)));
    world.ask(&leader, Method::Put, &transfer, "");
    world.input(&leader, tribune_core::Input::NoSpace("free some".into()));
    let write = world.ask(&leader, Method::Put, "/v1/kv/a", "1");
    world.run(Duration::from_secs(2));
    assert!(!world.is_answered(&write));
    world.ask(&leader, Method::Put, "/v1/operator/raft/transfer-leader", "");
    world.run(Duration::from_secs(1));
    assert_eq!(world.reply(write).status, 200);
}

#[test]
fn the_catalog_shows_which_servers_are_alive() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(6));
    let follower = world.follower();
    let leader = world.leader().unwrap();
    assert_eq!(world.health(&leader, &follower), Some("passing".into()));
    world.stop(&follower);
    world.run(Duration::from_secs(8));
    assert_eq!(world.health(&leader, &follower), Some("critical".into()));
    world.start(&follower);
    world.run(Duration::from_secs(3));
    assert_eq!(world.health(&leader, &follower), Some("passing".into()));
}

#[test]
fn a_new_server_becomes_a_voter_after_the_stabilization_time() {
    let mut world = World::with_bootstrap_expect(4, 3);
    world.run(Duration::from_secs(8));
    let leader = world.leader().unwrap();
    assert_eq!(world.configuration(&leader).voters.len(), 3);
    world.run(Duration::from_secs(20));
    assert_eq!(world.configuration(&leader).voters.len(), 4);
}

#[test]
fn autopilot_removes_a_dead_server_and_adds_it_again_when_it_returns() {
    let mut world = World::with_bootstrap_expect(4, 3);
    world.run(Duration::from_secs(28));
    let follower = world.follower();
    world.stop(&follower);
    world.run(Duration::from_secs(25));
    let leader = world.leader().unwrap();
    assert_eq!(world.configuration(&leader).voters.len(), 3);
    world.start(&follower);
    world.run(Duration::from_secs(25));
    assert_eq!(world.configuration(&leader).voters.len(), 4);
}

#[test]
fn a_server_that_leaves_is_removed_at_once_without_an_outage() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(6));
    for leaving in [world.follower(), world.leader().unwrap()] {
        let answer = world.call_agent(&leaving, AgentCall::Leave);
        world.run(Duration::from_millis(400));
        let leader = world.leader().expect("the cluster still has a leader");
        assert!(!world.configuration(&leader).is_member(world.id(&leaving)));
        // The server gossips its leave intent before it stops.
        world.run(Duration::from_secs(9));
        assert!(world.has_stopped(&leaving));
        assert_eq!(world.reply(answer).status, 200);
        world.stop(&leaving);
        assert_eq!(world.health(&leader, &leaving), None, "the node is deregistered");
    }
    let last = world.leader().unwrap();
    let write = world.write(&last, kv_set("x", "1"));
    world.run(Duration::from_millis(100));
    assert_eq!(world.reply(write).status, 200, "the last server is a quorum");
}

#[test]
fn a_service_registered_at_a_follower_is_in_the_catalog_before_the_response() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(6));
    let follower = world.follower();
    let registered = world.register(&follower, "web");
    world.run(Duration::from_millis(200));
    assert_eq!(world.reply(registered).status, 200);
    for name in ["n1", "n2", "n3"] {
        let read = world.read(name, world::health("web"));
        world.run(Duration::from_millis(10));
        assert!(String::from_utf8_lossy(&world.reply(read).body).contains("web"), "{name}");
    }
}

#[test]
fn every_server_accepts_a_request_to_transfer_leadership() {
    const TRANSFER: &str = "/v1/operator/raft/transfer-leader";
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    // The request goes to the leader, to a follower that is not the target, and to the target.
    for (at, to) in [(0, None), (1, Some(2)), (1, Some(1))] {
        let leader = world.leader().unwrap();
        let names = world.names();
        let others = names.iter().filter(|it| **it != leader);
        let servers: Vec<_> = std::iter::once(&leader).chain(others).collect();
        let target = match to {
            Some(to) => format!("{TRANSFER}?id={}", NodeId::from(world.id(servers[to]))),
            None => TRANSFER.to_owned(),
        };
        let answer = world.ask(servers[at], Method::Put, &target, "");
        world.run(Duration::from_millis(500));
        let answer = world.reply(answer);
        assert_eq!((answer.status, &answer.body[..]), (200, &br#"{"Success":true}"#[..]));
        let now = world.leader().unwrap();
        assert_ne!(now, leader);
        assert!(to.is_none_or(|it| *servers[it] == now), "{to:?}");
    }
    let own = NodeId::from(world.id(&world.leader().unwrap()));
    let answer = world.ask("n1", Method::Put, &format!("{TRANSFER}?id={own}"), "");
    world.run(Duration::from_millis(500));
    let answer = world.reply(answer);
    let text = "there is no such other voter to transfer leadership to";
    assert_eq!((answer.status, &answer.body[..]), (500, text.as_bytes()));
}

#[test]
fn a_transfer_to_a_dead_server_says_why_it_fails() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let (leader, dead) = (world.leader().unwrap(), world.follower());
    world.stop(&dead);
    let path = format!("/v1/operator/raft/transfer-leader?id={}", NodeId::from(world.id(&dead)));
    let answer = world.exchange(&leader, Method::Put, &path, "");
    assert!(String::from_utf8_lossy(&answer.body).contains("may be down"), "{answer:?}");
}

#[test]
fn a_client_agent_soon_restores_the_service_that_a_recovery_has_lost() {
    let mut world = crate::own_writes::cluster();
    let survivor = world.follower();
    world.losses.entries_for = Some(world.address(&survivor));
    world.register("c1", "web");
    world.run(Duration::from_secs(10));
    let has_service = |world: &World, at: &str| {
        let snapshot = world.agent(at).view().snapshot;
        snapshot.all().node_services("c1").1.is_some_and(|it| !it.services.is_empty())
    };
    assert!(has_service(&world, &world.leader().unwrap()) && !has_service(&world, &survivor));
    ["n1", "n2", "n3"].into_iter().filter(|it| *it != survivor).for_each(|it| world.stop(it));
    world.losses.entries_for = None;
    world.recover(&[&survivor]);
    world.run(Duration::from_secs(8));
    assert!(has_service(&world, &survivor));
}

#[test]
fn the_state_of_an_isolated_leader_also_ages_during_a_transfer() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let leader = world.leader().unwrap();
    world.losses.messages = Some(|_, _| true);
    world.ask(&leader, Method::Put, "/v1/operator/raft/transfer-leader", "");
    world.run(Duration::from_millis(800));
    let freshness = world.agent(&leader).view().freshness;
    assert_eq!((freshness.leads, freshness.lease_until), (true, None));
    let accepts =
        |ms| freshness.satisfies(world.now, Consistency::Stale, Some(Duration::from_millis(ms)));
    assert_eq!([200, 1_000].map(accepts), [false, true]);
}

#[test]
fn a_request_for_the_raft_configuration_is_retried_at_the_next_leader() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let follower = world.follower();
    world.stop(&world.leader().unwrap());
    // The follower has not noticed the failure, and forwards the request to the old leader.
    let answer = world.ask(&follower, Get, "/v1/operator/raft/configuration", "");
    world.run(Duration::from_secs(4));
    let answer = world.reply(answer);
    assert_eq!(answer.status, 200);
    let text = String::from_utf8_lossy(&answer.body).into_owned();
    assert_eq!(text.matches("\"Voter\":true").count(), 3, "{text}");
    assert_eq!(text.matches("\"Leader\":true").count(), 1, "{text}");
}

#[test]
fn a_server_that_returns_at_another_address_keeps_its_vote() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let follower = world.follower();
    let (id, before) = (world.id(&follower), world.address(&follower));
    world.stop(&follower);
    world.change_address(&follower);
    world.start(&follower);
    world.run(Duration::from_secs(5));
    let leader = world.leader().unwrap();
    let configuration = world.configuration(&leader);
    let address = world.address(&follower);
    assert_ne!(address, before);
    assert_eq!(configuration.voters.get(&id), Some(&address), "{configuration:?}");
    let write = world.write(&follower, kv_set("x", "1"));
    world.run(Duration::from_millis(100));
    assert_eq!(world.reply(write).status, 200);
}

/// Addresses follow from the pool, so no server has to be reachable at its old one.
#[test]
fn a_cluster_elects_a_leader_after_all_addresses_have_changed() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    for name in ["n1", "n2", "n3"] {
        world.stop(name);
        world.change_address(name);
    }
    for name in ["n1", "n2", "n3"] {
        world.start(name);
    }
    world.run(Duration::from_secs(10));
    let leader = world.leader().expect("the servers find each other");
    let configuration = world.configuration(&leader);
    for name in ["n1", "n2", "n3"] {
        assert_eq!(configuration.address(world.id(name)), Some(world.address(name).as_str()));
    }
}

#[test]
fn a_cluster_keeps_its_quorum_while_gossip_is_blocked() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    world.losses.packets = true;
    world.losses.messages =
        Some(|_, message| matches!(message, Sent::Call { call: Call::Exchange { .. }, .. }));
    for round in 0..3 {
        world.run(Duration::from_secs(40));
        let leader = world.leader().expect("Raft does not need gossip");
        assert_eq!(world.configuration(&leader).voters.len(), 3);
        let written = world.write("n1", kv_set("x", "1"));
        world.run(Duration::from_secs(1));
        assert_eq!(world.reply(written).status, 200);
        if round == 1 {
            // After this restart, no server knows another one from gossip.
            for name in ["n1", "n2", "n3"] {
                world.stop(name);
                world.start(name);
            }
        }
    }
}

#[test]
fn bootstrap_succeeds_while_all_udp_packets_are_lost() {
    let mut world = World::of(3);
    world.losses.packets = true;
    world.reset_and_join("n2");
    world.run(Duration::from_secs(10));
    assert!(world.leader().is_some());
}

#[test]
fn servers_left_out_of_a_recovery_count_as_a_foreign_cluster() {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    let leader = world.leader().unwrap();
    let written = world.write(&leader, kv_set("x", "before"));
    world.run(Duration::from_millis(100));
    assert_eq!(world.reply(written).status, 200);
    world.stop("n2");
    world.stop("n3");
    world.recover(&["n1"]);
    world.run(Duration::from_secs(5));
    let written = world.write("n1", kv_set("x", "after"));
    world.run(Duration::from_millis(100));
    assert_eq!(world.reply(written).status, 200, "one server is enough from now on");

    // The two return with their logs, and are a majority of their old configuration.
    world.start("n2");
    world.start("n3");
    world.run(Duration::from_secs(30));
    assert!(world.agent("n1").view().freshness.leads);
    assert_eq!(world.configuration("n1").members().collect::<Vec<_>>(), [world.id("n1")]);
    let snapshot = world.agent("n1").view().snapshot;
    assert_eq!(
        snapshot.all().kv_get(b"x").1.map(|it| it.value().to_vec()),
        Some(b"after".to_vec())
    );

    // With empty disks, they are admitted.
    for name in ["n2", "n3"] {
        world.stop(name);
        world.wipe(name);
    }
    world.start("n2");
    world.run(Duration::from_secs(30));
    assert!(world.configuration("n1").is_voter(world.id("n2")));
    world.stop("n2");
    world.start("n2");
    world.run(Duration::from_secs(5));
    let read = world.read("n2", kv_get("x"));
    world.run(Duration::from_millis(200));
    assert_eq!(value_of(&world.reply(read)), Some("after".into()));
}

/// The server compares its services as soon as it hears of a leader, which can be long before it has the log.
#[test]
fn a_server_removes_rows_that_it_has_not_seen_at_its_first_comparison() {
    let mut world = World::of(3);
    world.run(secs(5));
    let (leader, follower) = (world.leader().unwrap(), world.follower());
    world.stop(&follower);
    let address = world.address(&follower);
    let row = format!(
        r#"{{"Node":"{follower}","Address":"x","SkipNodeUpdate":true,"Service":{{"Service":"old"}}}}"#
    );
    assert_eq!(world.put(&leader, "/v1/catalog/register", &row).0, 200);
    world.losses.entries_for = Some(address);
    world.start(&follower);
    world.run(secs(3));
    world.losses.entries_for = None;
    world.run(secs(10));
    assert_eq!(world.agent(&leader).store().view().all().statuses("old").count(), 0);
}
