//! Clients that wait for a lock on the servers.

use tribune_api::http::Method::Put;
use tribune_base::time::Duration;

use crate::session::{cluster, create, replace_leader};
use crate::world::{Ticket, World, secs};

/// Creates sessions without a lock delay. The first one holds the lock.
fn sessions<const N: usize>(world: &mut World) -> [String; N] {
    let ids = [(); N].map(|()| create(world, r#""LockDelay":"0s""#));
    let sent = wait(world, "n1", &ids[0], "1ns");
    token(world, sent);
    ids
}

fn wait(world: &mut World, at: &str, session: &str, wait: &str) -> Ticket {
    let sent = world.ask(at, Put, &format!("/v1/kv/a?dc=dc1&acquire={session}&queue={wait}"), "x");
    world.run(Duration::from_millis(300));
    sent
}

fn release(world: &mut World, session: &str) {
    let leader = world.leader_of(1).unwrap();
    assert_eq!(world.put(&leader, &format!("/v1/kv/a?release={session}"), "").1, "true");
    world.run(Duration::from_millis(200));
}

fn token(world: &mut World, sent: Ticket) -> u64 {
    let response = world.reply(sent);
    assert_eq!(response.body, "true");
    response.headers[0].1.parse().unwrap()
}

/// The holder, and then the waiters.
fn order(world: &World) -> Vec<String> {
    let rows = world.agent(&world.leader_of(1).unwrap()).store().view().all();
    let holder = rows.kv_get(b"a").1.unwrap().session();
    let waiters = rows.lock_waiters(b"a").map(|it| it.request.session);
    holder.into_iter().chain(waiters).map(|it| it.to_string()).collect()
}

/// A world with three servers, a client agent and a server of another datacenter, and their names.
fn all_kinds_of_agents() -> (World, [String; 5]) {
    let mut world = World::of_datacenters(&[3, 1]);
    world.join_wan("b1", "n1");
    let client = world.add_client(9);
    world.join(&client, "n1");
    world.run(secs(12));
    (world, ["b1", "n1", &client, "n2", "n3"].map(str::to_owned))
}

#[test]
fn waiters_at_any_agent_get_the_lock_in_order_and_cause_no_entries_meanwhile() {
    let (mut world, agents) = all_kinds_of_agents();
    let ids = sessions::<6>(&mut world);
    let waiters = agents.iter().zip(&ids[1..]).map(|(at, id)| wait(&mut world, at, id, "5m"));
    let waiters: Vec<_> = waiters.collect();
    let index = world.agent("n1").store().index();
    world.run(secs(45));
    assert_eq!(world.agent("n1").store().index(), index);
    let mut last = 0;
    for (holder, next) in ids.iter().zip(waiters) {
        assert!(!world.is_answered(&next));
        release(&mut world, holder);
        let token = token(&mut world, next);
        assert!(last < token);
        last = token;
    }
}

#[test]
fn a_waiter_leaves_the_queue_when_it_disconnects_or_its_wait_ends() {
    let (mut world, agents) = all_kinds_of_agents();
    let ids = sessions::<3>(&mut world);
    for at in agents {
        let (gone, brief) =
            (wait(&mut world, &at, &ids[1], "5m"), wait(&mut world, &at, &ids[2], "1s"));
        assert_eq!(order(&world), ids, "{at}");
        world.cancel(&gone);
        world.run(secs(1));
        assert_eq!(world.reply(brief).body, "false", "{at}");
        assert_eq!(order(&world), ids[..1], "{at}");
    }
}

#[test]
fn a_lock_is_passed_on_if_its_waiter_disconnects_during_the_grant() {
    let mut world = cluster();
    let (ids, follower) = (sessions::<3>(&mut world), world.follower());
    let [gone, next] = [1, 2].map(|n| wait(&mut world, &follower, &ids[n], "5m"));
    world.ask(&world.leader().unwrap(), Put, &format!("/v1/kv/a?release={}", ids[0]), "");
    world.cancel(&gone);
    world.run(secs(1));
    token(&mut world, next);
}

#[test]
fn a_waiter_at_a_follower_does_not_wait_for_the_next_heartbeat() {
    let mut world = cluster();
    let (ids, follower) = (sessions::<2>(&mut world), world.follower());
    let next = wait(&mut world, &follower, &ids[1], "5m");
    world.ask(&world.leader().unwrap(), Put, &format!("/v1/kv/a?release={}", ids[0]), "");
    world.run(Duration::from_millis(5));
    token(&mut world, next);
}

#[test]
fn a_waiter_whose_session_ends_gets_an_error() {
    let mut world = cluster();
    let [_, id] = sessions(&mut world);
    let sent = wait(&mut world, "n2", &id, "5m");
    world.put("n1", &format!("/v1/session/destroy/{id}"), "");
    world.run(secs(1));
    assert_eq!(world.reply(sent).body, format!("invalid session \"{id}\""));
}

#[test]
fn the_queue_and_a_withdrawal_outlive_the_leader() {
    let mut world = cluster();
    let (ids, follower) = (sessions::<3>(&mut world), world.follower());
    let [gone, next] = [1, 2].map(|n| wait(&mut world, &follower, &ids[n], "5m"));
    world.cancel(&gone);
    replace_leader(&mut world);
    world.run(secs(20));
    release(&mut world, &ids[0]);
    token(&mut world, next);
}

#[test]
fn a_forwarded_request_keeps_its_place_when_its_server_fails() {
    let (mut world, [remote, _, client, ..]) = all_kinds_of_agents();
    let ids = sessions::<3>(&mut world);
    let waiters =
        [wait(&mut world, &client, &ids[1], "5m"), wait(&mut world, &remote, &ids[2], "5m")];
    for server in ["n1", "n2", "n3"] {
        world.stop(server);
        world.run(secs(3));
        world.start(server);
        world.run(secs(3));
        assert_eq!(order(&world), ids);
    }
    for (holder, next) in ids.iter().zip(waiters) {
        release(&mut world, holder);
        token(&mut world, next);
    }
}

#[test]
fn a_server_without_a_leader_fails_its_waiters_and_withdraws_them_later() {
    let mut world = cluster();
    let ids = sessions::<2>(&mut world);
    let sent = wait(&mut world, "n1", &ids[1], "5m");
    ["n2", "n3"].iter().for_each(|it| world.stop(it));
    world.run(secs(12));
    assert_eq!(world.reply(sent).body, "No cluster leader");
    world.start("n2");
    world.run(secs(8));
    assert_eq!(order(&world), ids[..1]);
}
