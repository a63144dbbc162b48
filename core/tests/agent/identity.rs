//! Copies, namesakes and successors of agents.

use tribune_api::agent::AgentCall;
use tribune_api::http::Method;
use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::Duration;
use tribune_core::PoolKind;
use tribune_gossip::message::{Message as Gossip, SuspectMessage};
use tribune_raft::{Change, Message};

use crate::late_news::{in_both_modes, roles};
use crate::world::{LEFT, Sent, World, alive, secs};

#[track_caller]
fn assert_votes_at_its_address(world: &World, name: &str) {
    let configuration = world.configuration(&world.leader().unwrap());
    assert_eq!(configuration.voters.get(&world.id(name)), Some(&world.address(name)));
    assert_eq!(world.agent(name).refusal(), None);
}

#[test]
fn a_copy_of_a_server_stops_while_the_original_runs() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        for original in roles(&world) {
            let copy = world.start_copy(&original);
            world.run(secs(1));
            assert!(world.agent(&copy).refusal().is_some_and(|it| it.contains("node_name")));
            world.stop(&copy);
            assert_votes_at_its_address(&world, &original);
        }
    });
}

/// Machines are often stopped or suspended for a clone.
#[test]
fn a_server_whose_copy_has_got_its_vote_stops_when_it_returns() {
    for is_restarted in [false, true] {
        in_both_modes(3, |mut world| {
            world.run(secs(5));
            let [leader, original, _] = roles(&world);
            if is_restarted {
                world.stop(&original);
            } else {
                world.pause(&original);
            }
            let copy = world.start_copy(&original);
            world.run(secs(20));
            assert_votes_at_its_address(&world, &copy);
            assert_eq!(world.put(&leader, "/v1/kv/x", "1").0, 200);
            if is_restarted {
                world.start(&original);
            } else {
                world.resume(&original);
            }
            world.run(secs(5));
            assert!(world.agent(&original).refusal().is_some());
            world.stop(&original);
            world.run(secs(10));
            assert_votes_at_its_address(&world, &copy);
            assert!(world.agent(&copy).view().snapshot.all().kv_get(b"x").1.is_some());
        });
    }
}

/// Its log has no address for it, and lacks the entry that adds it again.
#[test]
fn a_removed_server_that_has_got_a_vote_again_keeps_it_after_a_move() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        let [moved, one, other] = roles(&world);
        let (id, address) = (world.id(&moved), world.address(&moved));
        world.change_configuration(&moved, Change::Remove(id));
        while !world.agent(&moved).raft().is_configuration_settled() {
            world.run(Duration::from_millis(1));
        }
        assert!(!world.configuration(&moved).is_member(id));
        world.stop(&moved);
        world.run(secs(3));
        let leader = world.leader().unwrap();
        world.change_configuration(&leader, Change::AddVoter { id, address });
        world.run(Duration::from_millis(100));
        assert!(world.configuration(&leader).is_voter(id));
        world.stop(if leader == one { &other } else { &one });
        world.change_address(&moved);
        world.start(&moved);
        world.run(secs(12));
        assert_votes_at_its_address(&world, &moved);
    });
}

#[test]
fn a_server_that_announces_the_address_of_another_one_is_reported_and_ignored() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        let [leader, follower, _] = roles(&world);
        let holder =
            world.agent(&leader).members().find(|it| *it.name == *follower).unwrap().clone();
        world.forge(
            PoolKind::Lan,
            &alive("other", NodeId(Uuid(70)), holder.addr.ip(), &holder.tags),
        );
        world.run(secs(20));
        assert_eq!(world.conflicts(&leader), 1);
        assert_eq!(world.configuration(&leader).members().count(), 3);
        assert_votes_at_its_address(&world, &follower);
    });
}

#[test]
fn a_successor_votes_within_fifteen_seconds() {
    for change in ["disk", "id", "name", "address"] {
        in_both_modes(3, |mut world| {
            world.run(secs(5));
            let [leader, server, _] = roles(&world);
            world.stop(&server);
            world.wipe(&server);
            match change {
                "name" => world.rename(&server, "new"),
                "address" => world.change_address(&server),
                _ => {}
            }
            if change != "disk" {
                world.change_id(&server);
            }
            world.start(&server);
            world.join(&server, &leader);
            world.run(secs(15));
            assert!(world.configuration(&server).is_voter(world.id(&server)), "{change}");
            assert_eq!(world.members(&leader).contains(&(server, LEFT)), change == "name");
        });
    }
}

/// Each member that it joins tells it of the old address.
#[test]
fn an_agent_with_an_empty_disk_waits_only_once_for_its_old_address() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        let [leader, original, other] = roles(&world);
        world.pause(&original);
        let copy = world.start_copy(&original);
        world.stop(&copy);
        world.wipe(&copy);
        world.start(&copy);
        world.join(&copy, &leader);
        world.join(&copy, &other);
        world.run(secs(1));
        assert!(!world.agent(&copy).is_acting());
        world.run(secs(2));
        assert!(world.agent(&copy).is_acting());
    });
}

#[test]
fn a_server_gets_no_vote_while_it_repairs_its_log() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        let [leader, server, _] = roles(&world);
        world.losses.messages = Some(
            |_, sent| matches!(sent, Sent::Message(it) if matches!(it.raft(), Some(Message::ReadIndexResponse { .. }))),
        );
        world.repair_log(&server);
        world.change_configuration(&leader, Change::Demote(world.id(&server)));
        world.run(secs(40));
        assert!(!world.configuration(&leader).is_voter(world.id(&server)));
        world.losses.messages = None;
        world.run(secs(4));
        assert_votes_at_its_address(&world, &server);
    });
}

/// Whether all five servers vote at each moment, while two of them exchange their addresses.
fn keep_their_votes_in_an_exchange_of_addresses() -> bool {
    let mut world = World::of(5);
    world.run(secs(5));
    let leader = world.leader().unwrap();
    let followers: Vec<_> = world.names().into_iter().filter(|it| *it != leader).collect();
    let (one, other) = (&followers[0], &followers[1]);
    world.stop(one);
    world.stop(other);
    world.exchange_addresses(one, other);
    for name in [one, other] {
        world.start(name);
        world.join(name, &leader);
    }
    for _ in 0..1_000 {
        world.run(Duration::from_millis(10));
        if world.configuration(&leader).voters.len() != 5 {
            return false;
        }
    }
    assert_votes_at_its_address(&world, one);
    assert_votes_at_its_address(&world, other);
    true
}

#[test]
fn servers_that_exchange_their_addresses_keep_their_votes() {
    assert!(keep_their_votes_in_an_exchange_of_addresses());
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_removes_a_server_which_has_moved_is_detected() {
    use tribune_base::bug::{Bug, with};
    assert!(!with(Bug::M11, keep_their_votes_in_an_exchange_of_addresses));
}

/// Starts a client agent on a new host, with the node name `c` and the service `web`. Returns the host.
fn start_c(world: &mut World, number: u128) -> String {
    let host = world.add_client(number);
    world.stop(&host);
    world.rename(&host, "c");
    world.start(&host);
    world.join(&host, "n1");
    world.run(secs(10));
    world.register(&host, "web");
    world.run(secs(5));
    host
}

fn has_service(world: &World) -> bool {
    let snapshot = world.agent("n1").view().snapshot;
    snapshot.all().node_services("c").1.is_some_and(|it| !it.services.is_empty())
}

#[test]
fn the_leave_of_a_client_agent_takes_nothing_from_its_successor() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        let old = start_c(&mut world, 1);
        world.pause(&old);
        world.run(secs(30));
        let new = start_c(&mut world, 2);
        // Both refute this, and so get the same incarnation.
        let suspicion = SuspectMessage { incarnation: 9, name: "c".into(), from: "n1".into() };
        world.forge(PoolKind::Lan, &Gossip::Suspect(suspicion));
        world.run(secs(5));
        assert_eq!(world.put(&new, "/v1/session/create", "").0, 200);
        let index = |it: &World| it.agent("n1").view().snapshot.all().node_services("c").0;
        let before = index(&world);

        world.call_agent(&old, AgentCall::Leave);
        world.resume(&old);
        world.run(secs(20));
        assert!(world.has_stopped(&old));
        let sessions = world.exchange(&new, Method::Get, "/v1/session/node/c", "");
        assert_ne!(&sessions.body[..], b"[]", "the session has ended");
        assert_eq!((has_service(&world), index(&world)), (true, before));

        world.call_agent(&new, AgentCall::Leave);
        world.run(secs(20));
        assert_eq!(world.health("n1", "c"), None);
    });
}

#[cfg(feature = "planted-bugs")]
#[test]
#[should_panic(expected = "the session has ended")]
fn the_planted_bug_that_applies_a_leave_to_a_namesake_is_detected() {
    let test = the_leave_of_a_client_agent_takes_nothing_from_its_successor;
    tribune_base::bug::with(tribune_base::bug::Bug::G20, test);
}

#[test]
fn an_agent_registers_its_services_again_after_a_leave_without_an_id() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        let host = start_c(&mut world, 1);
        // The leader removes the node before the agent can refute.
        world.pause(&host);
        let left = SuspectMessage { incarnation: 9, name: "c".into(), from: "c".into() };
        world.forge(PoolKind::Lan, &Gossip::Dead(left));
        world.run(Duration::from_millis(200));
        assert!(!has_service(&world));
        world.resume(&host);
        world.run(secs(3));
        assert!(has_service(&world));
        assert_eq!(world.health("n1", "c").as_deref(), Some("passing"));
    });
}
