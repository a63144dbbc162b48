//! Where TLS proves roles, forged gossip changes neither the servers nor the addresses in the catalog.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use tribune_api::agent::AgentCall;
use tribune_base::id::{NodeId, Uuid};
use tribune_core::PoolKind::{Lan, Wan};
use tribune_core::rpc::Call;
use tribune_core::view::TlsStatus;
use tribune_gossip::message::{Message, SuspectMessage};
use tribune_gossip::{Member, Tags};
use tribune_state::{Command, Registration};

use crate::world::{Sent, World, alive, kv_set, secs};

const SERVERS: [&str; 3] = ["n1", "n2", "n3"];
const ATTACKER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 66));
const OTHER_ID: NodeId = NodeId(Uuid(66));

/// Three servers and a client agent. `is_renewed`: the cluster is its own certificate authority.
fn cluster(is_renewed: bool) -> World {
    let mut world = World::of(3);
    world.tls =
        Some(TlsStatus { is_renewed, verify_server_hostname: true, ..TlsStatus::default() });
    world.reset_and_join("n1");
    world.run(secs(4));
    world.add_client(1);
    world.join("c1", "n1");
    world.run(secs(5));
    assert_complete(&world);
    world
}

/// All servers are voters, and all agents are passing, with their true ids and addresses.
#[track_caller]
fn assert_complete(world: &World) {
    let leader = world.leader().expect("there is a leader");
    let voters = SERVERS.map(|it| (world.id(it), world.address(it)));
    assert_eq!(world.configuration(&leader).voters, voters.into());
    for name in world.names() {
        let own = member(world, &name);
        assert_eq!(node(world, &name), Some((own.id, own.addr.ip())), "{name}");
        assert_eq!(world.health(&leader, &name).as_deref(), Some("passing"), "{name}");
    }
}

fn member(world: &World, name: &str) -> Member {
    world.agent(name).members().find(|it| *it.name == *name).unwrap().clone()
}

/// The id and the address of a node in the catalog.
fn node(world: &World, name: &str) -> Option<(NodeId, IpAddr)> {
    let snapshot = world.agent(&world.leader().unwrap()).view().snapshot;
    snapshot.all().node(name).1.map(|it| (it.id.unwrap(), it.address.parse().unwrap()))
}

fn server_tags(name: &str, value: &str) -> Tags {
    let tags = [("role", "consul"), ("port", "8300"), (name, value)];
    BTreeMap::<Arc<str>, Arc<str>>::from(tags.map(|it| (it.0.into(), it.1.into()))).into()
}

fn dead(incarnation: u64, name: &str, from: &str) -> Message {
    Message::Dead(SuspectMessage { incarnation, name: name.into(), from: from.into() })
}

#[test]
fn forged_addresses_of_servers_do_not_interrupt_raft() {
    let mut world = cluster(true);
    for (host, it) in (66..).zip(SERVERS.map(|it| member(&world, it))) {
        world.forge(Lan, &alive(&it.name, it.id, [10, 0, 0, host].into(), &it.tags));
    }
    let write = world.write(&world.follower(), kv_set("a", "1"));
    world.run(secs(1));
    assert_eq!(world.reply(write).status, 200);
    assert_complete(&world);
}

#[test]
fn the_ids_of_servers_in_an_invented_datacenter_do_not_interrupt_raft() {
    let mut world = World::of_datacenters(&[3, 1]);
    world.tls = Some(TlsStatus { verify_server_hostname: true, ..TlsStatus::default() });
    world.reset_and_join("n1");
    world.run(secs(6));
    for (host, name) in (66..).zip(SERVERS) {
        let (id, ip) = (member(&world, name).id, [10, 0, 0, host].into());
        world.forge(Wan, &dead(100, &format!("{name}.dc1"), "x"));
        world.forge(Wan, &alive(&format!("{name}.x"), id, ip, &server_tags("dc", "x")));
    }
    let write = world.write("n1", kv_set("a", "1"));
    world.run(secs(1));
    assert_eq!(world.reply(write).status, 200);
}

#[test]
fn an_invented_server_neither_joins_nor_replaces_a_voter() {
    let mut world = cluster(true);
    let (leader, victim) = (world.leader().unwrap(), member(&world, &world.follower()));
    let before = world.configuration(&leader);
    world.forge(Lan, &dead(100, &victim.name, &victim.name));
    world.forge(Lan, &alive("x", OTHER_ID, victim.addr.ip(), &victim.tags));
    world.forge(Lan, &alive("y", NodeId(Uuid(67)), ATTACKER, &victim.tags));
    // The victim cannot refute.
    world.losses.packets = true;
    world.losses.messages =
        Some(|_, it| matches!(it, Sent::Call { call: Call::Exchange { .. }, .. }));
    for _ in 0..30 {
        world.run(secs(1));
        assert_eq!(world.configuration(&leader), before);
    }
    assert_eq!([node(&world, "x"), node(&world, "y")], [None, None]);
}

#[test]
fn a_forged_tag_does_not_turn_on_access_control() {
    let mut world = cluster(false);
    let server = member(&world, "n1");
    let tags = server_tags("acl_mode", "deny");
    world.forge(Lan, &alive("n1", server.id, server.addr.ip(), &tags));
    world.run(secs(1));
    for name in world.names() {
        assert!(!world.agent(&name).view().context.acl.is_on(), "{name}");
    }
}

#[test]
fn gossip_does_not_change_the_address_the_id_or_the_name_of_a_node() {
    for is_renewed in [false, true] {
        for (name, keeps_id) in [("c1", true), ("C1", false), ("x", true)] {
            let mut world = cluster(is_renewed);
            let (victim, before) = (member(&world, "c1"), node(&world, "c1"));
            world.pause("c1");
            world.forge(Lan, &dead(50, "c1", "n1"));
            world.forge(
                Lan,
                &alive(name, if keeps_id { victim.id } else { OTHER_ID }, ATTACKER, &victim.tags),
            );
            world.run(secs(1));
            assert_eq!(node(&world, "c1"), before, "{name}");
        }
    }
}

#[test]
fn gossip_does_not_register_a_node_in_a_secure_cluster() {
    for is_renewed in [false, true] {
        let mut world = cluster(is_renewed);
        world.forge(Lan, &alive("x", OTHER_ID, ATTACKER, &Tags::default()));
        world.run(secs(1));
        assert_eq!(node(&world, "x").is_none(), is_renewed);
    }
}

#[test]
fn gossip_does_not_change_an_external_node() {
    let address = IpAddr::from([10, 0, 0, 77]);
    for claimed in [ATTACKER, address] {
        let mut world = cluster(true);
        let external = Registration {
            id: Some(OTHER_ID),
            node: "db".into(),
            address: address.to_string(),
            ..Registration::default()
        };
        world.write("n1", Command::from(external));
        world.run(secs(1));
        for message in [
            alive("db", OTHER_ID, claimed, &Tags::default()),
            dead(100, "db", "n1"),
            dead(100, "db", "db"),
        ] {
            world.forge(Lan, &message);
            world.run(secs(1));
            assert_eq!(node(&world, "db"), Some((OTHER_ID, address)));
            assert_eq!(world.health("n1", "db"), None);
        }
    }
}

#[test]
fn honest_agents_return_with_new_addresses_disks_and_ids() {
    let replace = |world: &mut World, name: &str| {
        world.wipe(name);
        world.change_id(name);
    };
    let mut world = cluster(true);
    let mut restart = |names: &[&str], change: fn(&mut World, &str)| {
        for name in names {
            world.stop(name);
            change(&mut world, name);
        }
        names.iter().for_each(|it| world.start(it));
        world.join("c1", "n1");
        world.run(secs(30));
        assert_complete(&world);
    };
    restart(&["n2", "c1"], World::change_address);
    restart(&["n2", "c1"], World::wipe);
    restart(&["n2", "c1"], replace);
    restart(&SERVERS, World::change_address);
}

#[test]
fn a_server_is_removed_after_a_leave_or_a_force_leave() {
    for is_forced in [false, true] {
        let mut world = cluster(true);
        let (leader, follower) = (world.leader().unwrap(), world.follower());
        if is_forced {
            world.stop(&follower);
            world.put(&leader, &format!("/v1/agent/force-leave/{follower}"), "");
        } else {
            world.call_agent(&follower, AgentCall::Leave);
        }
        world.run(secs(50));
        assert!(!world.configuration(&leader).is_member(world.id(&follower)));
        assert_eq!(node(&world, &follower), None);
    }
}

#[test]
fn a_claim_is_confirmed_although_the_first_calls_are_lost() {
    let mut world = cluster(true);
    world.losses.messages = Some(|_, it| matches!(it, Sent::Call { call: Call::Identify, .. }));
    world.reset_and_join("n1");
    world.run(secs(6));
    assert_eq!(world.leader(), None);
    world.losses.messages = None;
    world.run(secs(10));
    assert!(world.leader().is_some());
}
