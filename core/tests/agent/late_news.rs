//! Servers whose knowledge of each other is out of date: old member tags, old addresses, and old heartbeats.

use tribune_api::plan::Consistency;
use tribune_base::id::{Index, NodeId, Uuid};
use tribune_base::time::Duration;
use tribune_core::view::TlsStatus;
use tribune_core::{Agent, PoolKind, ServerMessage};
use tribune_raft::{Change, Entry, Message, Payload};

use crate::world::{Sent, World, alive, kv_set, secs};

/// Runs a test without TLS, and with TLS that proves roles. The servers have just started.
pub fn in_both_modes(servers: u128, test: impl Fn(World)) {
    let proving = TlsStatus { verify_server_hostname: true, ..TlsStatus::default() };
    for tls in [None, Some(proving)] {
        let mut world = World::with_bootstrap_expect(servers, 3);
        world.tls = tls;
        world.reset_and_join("n1");
        test(world);
    }
}

/// The leader and the two other servers.
pub fn roles(world: &World) -> [String; 3] {
    let leader = world.leader().expect("a leader is elected");
    let mut names = world.names();
    names.sort_by_key(|it| *it != leader);
    names.try_into().unwrap()
}

fn has_key(agent: &Agent, key: &str) -> bool {
    agent.view().snapshot.all().kv_get(key.as_bytes()).1.is_some()
}

/// Starts a cluster in which gossip has not told the servers that the others have a log.
fn bootstrap_without_packets(world: &mut World) {
    world.losses.packets = true;
    world.run(secs(5));
    let [leader, follower, _] = roles(world);
    let member = world.agent(&leader).members().find(|it| *it.name == *follower).unwrap();
    assert!(member.tags.contains_key("fresh"), "{member:?}");
}

#[test]
fn a_server_that_stalls_keeps_its_vote_although_its_tags_say_that_it_has_no_log() {
    for role in 0..3 {
        in_both_modes(3, |mut world| {
            bootstrap_without_packets(&mut world);
            let stalled = &roles(&world)[role];
            world.pause(stalled);
            world.run(secs(4));
            world.resume(stalled);
            world.run(secs(2));
            let leader = world.leader().unwrap();
            assert_eq!(world.agent(&leader).raft().configuration_index(), Index(1), "{role}");
        });
    }
}

#[test]
fn a_server_that_loses_its_disk_is_added_again_although_its_tags_have_not_changed() {
    in_both_modes(3, |mut world| {
        bootstrap_without_packets(&mut world);
        let [leader, follower, _] = roles(&world);
        world.stop(&follower);
        world.wipe(&follower);
        world.start(&follower);
        world.run(secs(4));
        assert!(world.configuration(&leader).non_voters.contains_key(&world.id(&follower)));
        assert_eq!(world.agent(&follower).raft().last(), world.agent(&leader).raft().last());
    });
}

#[test]
fn one_of_three_servers_keeps_its_vote_although_the_leader_has_never_reached_it() {
    for is_running in [true, false] {
        in_both_modes(3, |mut world| {
            world.run(secs(5));
            let [leader, third, other] = roles(&world);
            if is_running {
                world.losses.deaf = Some(world.address(&third));
            } else {
                world.stop(&third);
                world.run(secs(10));
            }
            for name in [&leader, &other] {
                world.stop(name);
                world.start(name);
                world.join(&leader, &other);
                world.run(secs(3));
            }
            world.run(secs(20));
            assert_eq!(world.configuration(&world.leader().unwrap()).voters.len(), 3);
        });
    }
}

/// The leader gets all of it in one exchange, in which the new server comes first.
#[test]
fn a_server_that_has_moved_keeps_its_vote_although_a_new_one_has_its_address() {
    in_both_modes(4, |mut world| {
        world.stop("n4");
        world.run(secs(5));
        let leader = world.leader().unwrap();
        let moved = if leader == "n3" { "n2" } else { "n3" };
        world.stop(moved);
        world.run(secs(10));
        world.losses.packets = true;
        world.exchange_addresses(moved, "n4");
        world.rename("n4", "a");
        world.start("n4");
        world.start(moved);
        world.set_cut_off(&leader, true);
        world.join("n4", moved);
        world.run(Duration::from_millis(50));
        world.set_cut_off(&leader, false);
        world.join(&leader, "n4");
        world.run(secs(3));
        let configuration = world.configuration(&leader);
        assert_eq!(configuration.voters.get(&world.id(moved)), Some(&world.address(moved)));
        assert!(configuration.is_member(world.id("n4")));
    });
}

/// `n4` learns of all servers in one exchange, in which the one with a log comes last.
#[test]
fn new_servers_begin_no_second_cluster_beside_one_without_a_leader() {
    let mut world = World::with_bootstrap_expect(6, 3);
    let new = ["n4", "n5", "n6"];
    new.iter().for_each(|it| world.stop(it));
    world.run(secs(5));
    world.stop("n2");
    world.stop("n3");
    world.run(Duration::from_millis(3_100));
    // An exchange lists the members by name.
    new.iter().zip(["a", "b", "c"]).for_each(|(it, node)| world.rename(it, node));
    new.iter().for_each(|it| world.start(it));
    for (name, other) in [("n5", "n6"), ("n5", "n1"), ("n6", "n1")] {
        world.join(name, other);
        world.run(Duration::from_millis(10));
    }
    world.join("n4", "n5");
    world.join("n4", "n6");
    world.run(secs(4));
    assert_eq!(new.map(|it| world.configuration(it).cluster()), [None; 3]);
}

#[test]
fn a_server_catches_up_soon_after_the_others_have_exchanged_their_addresses_without_it() {
    for cut in [4, 6, 9, 14, 20] {
        in_both_modes(3, |mut world| {
            world.run(secs(5));
            let [old, one, other] = roles(&world);
            world.end_retry_joins();
            world.set_cut_off(&old, true);
            world.stop(&one);
            world.stop(&other);
            world.exchange_addresses(&one, &other);
            world.start(&one);
            world.start(&other);
            world.join(&one, &other);
            world.run(secs(cut));
            assert_eq!(world.put(&one, "/v1/kv/x", "1").0, 200);
            world.set_cut_off(&old, false);
            world.run(secs(4));
            assert!(has_key(world.agent(&old), "x"), "after a partition of {cut} s");
        });
    }
}

/// An agent that has missed the move of all servers spreads their former addresses, with greater incarnations.
#[test]
fn servers_stay_together_although_each_hears_of_the_former_addresses_of_the_others() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        world.end_retry_joins();
        let [leader, follower, _] = roles(&world);
        let addresses = |world: &World, at: &str| -> Vec<_> {
            world.agent(at).members().map(|it| (it.addr, it.status)).collect()
        };
        let before = addresses(&world, &leader);
        let members: Vec<_> = world.agent(&leader).members().cloned().collect();
        world.losses.packets = true;
        for (host, it) in (70..).zip(members) {
            world.forge(PoolKind::Lan, &alive(&it.name, it.id, [10, 0, 0, host].into(), &it.tags));
        }
        world.losses.packets = false;
        for pause in [3, 60] {
            world.run(secs(pause));
            let case = format!("after {pause} s with {:?}", world.tls);
            assert_eq!(world.leader().as_ref(), Some(&leader), "{case}");
            assert_eq!(addresses(&world, &follower), before, "{case}");
            assert_eq!(world.put(&follower, "/v1/kv/x", "1").0, 200, "{case}");
        }
    });
}

/// An agent that has missed the replacement of the servers is the first to reach them after a move.
#[test]
fn servers_find_each_other_although_they_hear_of_their_predecessors_first() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        world.end_retry_joins();
        let names = world.names();
        let members: Vec<_> = world.agent("n1").members().cloned().collect();
        for action in [World::stop, World::change_address, World::start] {
            names.iter().for_each(|it| action(&mut world, it));
        }
        for (id, it) in (70..).zip(&members) {
            world.forge(PoolKind::Lan, &alive(&it.name, NodeId(Uuid(id)), it.addr.ip(), &it.tags));
        }
        for name in &names {
            names.iter().for_each(|it| _ = world.join(name, it));
        }
        for pause in [3, 60] {
            world.run(secs(pause));
            let case = format!("after {pause} s with {:?}", world.tls);
            assert!(world.leader().is_some(), "{case}");
            for name in &names {
                let known = world.agent(name).members().map(|it| (it.id, it.status));
                assert!(known.eq(members.iter().map(|it| (it.id, it.status))), "{name} {case}");
                assert_eq!(world.put(name, "/v1/kv/x", "1").0, 200, "{name} {case}");
            }
        }
    });
}

#[test]
fn a_server_takes_its_name_from_its_predecessor_in_the_wan_pool_too() {
    let mut world = World::of_datacenters(&[3, 1]);
    world.run(secs(5));
    let address_of_n2 = |world: &mut World| {
        let rows = world.member_rows("n1", true);
        rows.iter().find(|it| it["Name"] == "n2.dc1").unwrap()["Addr"].clone()
    };
    let current = address_of_n2(&mut world);
    let tags = world.agent("n1").members().find(|it| &*it.name == "n2").unwrap().tags.clone();
    world.stop("n1");
    world.set_cut_off("n1", true);
    world.start("n1");
    world.forge(PoolKind::Wan, &alive("n2.dc1", NodeId(Uuid(70)), [10, 0, 0, 70].into(), &tags));
    assert_eq!(address_of_n2(&mut world), "10.0.0.70");
    world.set_cut_off("n1", false);
    world.join_wan("n2", "n1");
    for pause in [1, 60] {
        world.run(secs(pause));
        assert_eq!(address_of_n2(&mut world), current, "after {pause} s");
        assert!(world.members_wan("n1").contains(&("n2.dc1".into(), 1)), "after {pause} s");
    }
}

#[test]
fn a_server_of_the_raft_configuration_loses_its_name_to_no_other_server() {
    for is_new in [false, true] {
        in_both_modes(3, |mut world| {
            world.run(secs(5));
            let [leader, holder, claimant] = roles(&world);
            world.stop(&claimant);
            // The id of a live member would be refused under any other name.
            world.run(secs(20));
            if is_new {
                world.wipe(&claimant);
                world.change_id(&claimant);
            }
            world.rename(&claimant, &holder);
            world.start(&claimant);
            world.join(&claimant, &leader);
            world.run(Duration::from_millis(50));
            let known = world.agent(&leader).members().find(|it| *it.name == *holder).unwrap();
            assert_eq!(world.id(&holder), known.id.into());
        });
    }
}

#[test]
fn a_follower_is_not_current_by_heartbeats_that_have_waited_for_it() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        let [leader, follower, _] = roles(&world);
        let is_current = |world: &World| {
            world.agent(&follower).view().satisfies(world.now, Consistency::Stale, Some(secs(1)))
        };
        world.pause(&follower);
        world.run(secs(2));
        // The follower has not yet read the messages after this moment when it answers.
        world.set_cut_off(&follower, true);
        assert_eq!(world.put(&leader, "/v1/kv/x", "1").0, 200);
        world.run(secs(2));
        world.resume(&follower);
        assert!(!is_current(&world) && !has_key(world.agent(&follower), "x"));
        world.set_cut_off(&follower, false);
        world.run(Duration::from_millis(400));
        assert!(is_current(&world) && has_key(world.agent(&follower), "x"));
    });
}

#[test]
fn a_server_that_is_removed_during_its_first_copy_after_a_recovery_is_added_again() {
    in_both_modes(3, |mut world| {
        world.run(secs(5));
        // A message has at most two of these values.
        for key in 0..5 {
            world.write("n1", kv_set(&key.to_string(), &"v".repeat(500_000)));
        }
        world.run(secs(1));
        world.stop("n2");
        world.stop("n3");
        world.recover(&["n1"]);
        world.run(secs(2));
        world.wipe("n2");
        world.change_id("n2");
        world.losses.messages = Some(|_, it| is_later_part_of_a_copy(it));
        world.start("n2");
        world.run(secs(3));
        let id = world.id("n2");
        assert!(world.configuration("n1").is_member(id) && !has_key(world.agent("n2"), "4"));
        world.stop("n2");
        // The leader would add a member again at once that it takes for alive.
        world.run(secs(12));
        world.change_configuration("n1", Change::Remove(id));
        assert!(!world.configuration("n1").is_member(id));
        world.losses.messages = None;
        world.start("n2");
        world.run(secs(25));
        assert!(world.configuration("n1").is_voter(id) && has_key(world.agent("n2"), "4"));
    });
}

fn is_later_part_of_a_copy(sent: &Sent) -> bool {
    let Sent::Message(ServerMessage::Raft(_, message) | ServerMessage::Vote(_, message, _)) = sent
    else {
        return false;
    };
    let is_large = |it: &Entry| matches!(&it.payload, Payload::Command(it) if 100_000 < it.len());
    matches!(message, Message::InstallSnapshot { offset: 1.., .. })
        || matches!(message, Message::AppendEntries { prev_log, entries, .. }
            if prev_log.index != Index(0) && entries.iter().any(is_large))
}
