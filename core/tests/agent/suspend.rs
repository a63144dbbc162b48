//! A leader whose machine was suspended. It sees only that its wall clock has jumped.

use tribune_api::http::Method::{Get, Put};
use tribune_base::time::Duration;

use crate::own_writes::cluster;
use crate::world::{World, kv_get, secs};

fn has_lease(world: &World, name: &str) -> bool {
    world.agent(name).view().freshness.lease_until.is_some_and(|it| world.now < it)
}

#[test]
fn a_suspend_ends_the_lease_and_earlier_heartbeats_do_not_renew_it() {
    // In some of these moments, responses to a heartbeat are on their way.
    for millis in 0..50 {
        let mut world = World::of(3);
        world.run(secs(4) + Duration::from_millis(millis));
        let leader = world.leader().unwrap();
        assert!(has_lease(&world, &leader));
        world.losses.messages = Some(|_, _| true);
        world.advance_wall_clock(&leader, secs(1));
        let read = world.read(&leader, kv_get("a"));
        world.run(Duration::from_millis(20));
        assert!(!world.is_answered(&read) && !has_lease(&world, &leader), "{millis}");
    }
}

#[test]
fn a_step_of_the_wall_clock_costs_one_confirmation_and_ends_nothing() {
    let mut world = cluster();
    let leader = world.leader().unwrap();
    assert_eq!(world.exchange("c1", Put, "/v1/session/create", r#"{"TTL": "10s"}"#).status, 200);
    let facts = |world: &mut World| {
        let sessions = world.exchange(&leader, Get, "/v1/session/list", "").body;
        (world.agent(&leader).view().term, world.members(&leader), sessions)
    };
    let before = facts(&mut world);
    world.advance_wall_clock(&leader, secs(3_600));
    let read = world.read(&leader, kv_get("a"));
    assert!(!world.is_answered(&read));
    world.run(Duration::from_millis(10));
    assert!(world.is_answered(&read) && has_lease(&world, &leader));
    world.run(secs(5));
    assert_eq!(facts(&mut world), before);
}
