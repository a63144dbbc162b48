//! Copies, namesakes and successors of servers.

use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::Duration;
use tribune_core::PoolKind;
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
