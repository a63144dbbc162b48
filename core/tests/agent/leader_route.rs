//! A busy client agent sends its requests straight to the leader.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::http::Method::{self, Get, Put};
#[cfg(feature = "planted-bugs")]
use tribune_base::bug::{Bug, with};
use tribune_base::time::Duration;

use crate::own_writes::cluster;
use crate::world::{World, secs};

const KEY: &str = "/v1/kv/k";

impl World {
    /// The server to which `c1` sends this request.
    fn recipient_of(&mut self, method: Method, target: &str) -> String {
        self.recipients.clear();
        let sent = self.ask("c1", method, target, "1");
        self.run(Duration::from_millis(20));
        self.cancel(&sent);
        self.recipients["c1"].clone()
    }

    /// Lets each of these agents make so many reads, and returns the server of the last one.
    fn read_at(&mut self, clients: &[String], count: usize) -> BTreeMap<String, String> {
        for _ in 0..count {
            let sent: Vec<_> = clients.iter().map(|it| self.ask(it, Get, KEY, "")).collect();
            self.run(Duration::from_millis(10));
            for ticket in sent {
                assert!(self.reply(ticket).status < 500);
            }
        }
        clients.iter().map(|it| (it.clone(), self.recipients[it].clone())).collect()
    }
}

/// A cluster whose agent `c1` uses the leader. Returns its follower too.
fn busy_cluster() -> (World, String) {
    let mut world = cluster();
    let follower = world.follower_of_client();
    world.read_at(&["c1".to_owned()], 12);
    assert_eq!(Some(world.recipient_of(Put, KEY)), world.leader());
    (world, follower)
}

#[test]
fn only_requests_that_need_the_leader_go_there_and_only_while_the_agent_is_busy() {
    let (mut world, follower) = busy_cluster();
    assert_eq!(Some(world.recipient_of(Get, KEY)), world.leader());
    assert_eq!(world.recipient_of(Get, "/v1/kv/k?index=999999"), follower);
    assert_eq!(world.recipient_of(Get, "/v1/kv/k?dc=dc2"), follower);
    assert_eq!(world.recipient_of(Get, "/v1/session/list?stale"), follower);
    world.run(secs(70));
    assert_eq!(world.recipient_of(Put, KEY), world.server_of_client());
    assert_eq!(world.recipient_of(Put, KEY), follower);
}

#[test]
fn an_agent_that_cannot_reach_the_leader_keeps_using_its_follower() {
    let mut world = cluster();
    let follower = world.follower_of_client();
    world.losses.calls_to = Some((world.id("c1"), world.address(&world.leader().unwrap())));
    for _ in 0..30 {
        let sent: Vec<_> = (0..2).map(|_| world.ask("c1", Put, KEY, "1")).collect();
        world.run(Duration::from_millis(500));
        assert!(sent.into_iter().all(|it| world.reply(it).status == 200));
        assert_eq!(world.recipients["c1"], follower);
    }
}

/// Whether a stale read has a write that the agent's follower lacks.
fn sees_own_write() -> bool {
    let (mut world, follower) = busy_cluster();
    world.losses.entries_for = Some(world.address(&follower));
    assert_eq!(world.exchange("c1", Put, "/v1/session/create", r#"{"Name":"own"}"#).status, 200);
    let sent = world.ask("c1", Get, "/v1/session/list?stale", "");
    world.run(Duration::from_millis(20));
    world.losses.entries_for = None;
    world.run(secs(2));
    let sessions = world.reply(sent);
    String::from_utf8_lossy(&sessions.body).contains("own")
}

#[test]
fn a_stale_read_has_what_the_leader_has_answered() {
    assert!(sees_own_write());
}

#[test]
fn a_stale_read_does_not_wait_for_a_leader_that_hangs() {
    let (mut world, _) = busy_cluster();
    let (leader, start) = (world.leader().unwrap(), world.now);
    world.pause(&leader);
    assert_eq!(world.exchange("c1", Get, "/v1/session/list?stale", "").status, 200);
    assert!(world.now.since(start) < Duration::from_millis(10));
}

#[test]
fn a_watcher_at_the_follower_sees_a_write_to_the_leader_at_once() {
    let (mut world, _) = busy_cluster();
    for value in ["2", "3", "4"] {
        let index = world.exchange("c1", Get, KEY, "").meta.unwrap().index;
        let watch = world.ask("c1", Get, &format!("{KEY}?index={index}"), "");
        world.read_at(&["c1".to_owned()], 8);
        world.run(secs(9));
        world.exchange("c1", Put, KEY, value);
        assert_eq!(Some(&world.recipients["c1"]), world.leader().as_ref());
        world.run(Duration::from_millis(5));
        assert_eq!(world.reply(watch).status, 200);
    }
}

/// From the election after the leader's pause until a write of `c1` has succeeded that was sent to the old leader.
fn delay_after_election() -> Duration {
    let (mut world, _) = busy_cluster();
    let old = world.leader().unwrap();
    world.pause(&old);
    let sent = world.ask("c1", Put, KEY, "2");
    let others = ["n1", "n2", "n3"].into_iter().filter(|it| *it != old);
    while !others.clone().any(|it| world.agent(it).view().freshness.leads) {
        world.run(Duration::from_millis(1));
    }
    let elected = world.now;
    while !world.is_answered(&sent) {
        world.run(Duration::from_millis(1));
    }
    if world.reply(sent).status == 200 { world.now.since(elected) } else { Duration::MAX }
}

#[test]
fn a_write_leaves_a_leader_that_hangs_as_soon_as_the_follower_does() {
    let delay = delay_after_election();
    assert!(delay < Duration::from_millis(100), "{delay:?}");
}

#[test]
fn an_agent_moves_to_a_new_leader_only_after_a_pause() {
    let (mut world, follower) = busy_cluster();
    let old = world.leader().unwrap();
    let next = ["n1", "n2", "n3"].into_iter().find(|it| *it != old && *it != follower).unwrap();
    let id = tribune_base::id::NodeId::from(world.id(next));
    world.exchange(&old, Put, &format!("/v1/operator/raft/transfer-leader?id={id}"), "");
    world.run(Duration::from_millis(100));
    let client = ["c1".to_owned()];
    assert_eq!(world.read_at(&client, 20)["c1"], follower);
    assert_eq!(world.read_at(&client, 200)["c1"], next);
}

/// A cluster with more busy agents than places. Returns the agents of followers, and those of them that use the leader.
fn crowded_cluster() -> (World, Vec<String>, BTreeSet<String>) {
    let mut world = World::of(3);
    world.run(secs(3));
    let clients: Vec<_> = (1..=120).map(|it| world.add_client(it)).collect();
    clients.iter().for_each(|it| _ = world.join(it, "n1"));
    world.run(secs(3));
    let leader = world.leader().unwrap();
    let usual = world.read_at(&clients, 1).into_iter();
    let clients: Vec<_> = usual.filter(|it| it.1 != leader).map(|it| it.0).collect();
    let direct = direct_agents(&mut world, &clients, 12);
    (world, clients, direct)
}

fn direct_agents(world: &mut World, clients: &[String], reads: usize) -> BTreeSet<String> {
    let leader = world.leader().unwrap();
    world.read_at(clients, reads).into_iter().filter(|it| it.1 == leader).map(|it| it.0).collect()
}

#[test]
fn the_leader_has_a_bounded_number_of_agents_which_only_a_much_busier_one_displaces() {
    let (mut world, clients, direct) = crowded_cluster();
    assert!(64 < clients.len() && (60..=64).contains(&direct.len()), "{clients:?} {direct:?}");
    for _ in 0..6 {
        world.run(secs(2));
        assert_eq!(direct_agents(&mut world, &clients, 2), direct);
    }
    let busy = [clients.iter().find(|it| !direct.contains(*it)).unwrap().clone()];
    assert_eq!(direct_agents(&mut world, &busy, 1_100).len(), 1);
    assert!(direct_agents(&mut world, &clients, 1).len() <= 64);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bugs_of_the_way_to_the_leader_are_detected() {
    assert!(!with(Bug::V30, sees_own_write));
    assert!(secs(1) < with(Bug::V31, delay_after_election));
    assert!(64 < with(Bug::V32, crowded_cluster).2.len());
}
