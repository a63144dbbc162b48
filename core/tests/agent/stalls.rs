//! Writes that have waited in the sockets of an agent which did not run.

use tribune_api::http::Method::{Get, Put};
use tribune_base::time::Duration;

use crate::own_writes::cluster;
use crate::world::{World, secs};

const KEY: &str = "/v1/kv/k";

/// Calls `test` for each kind of agent, with another server that can write without it.
fn for_each_agent(test: impl Fn(&mut World, &str, &str)) {
    for name in ["c1", "n1", "n2", "n3"] {
        test(&mut cluster(), name, if name == "n1" { "n2" } else { "n1" });
    }
}

/// A client gives up at the paused agent, and writes "later" through the other one.
fn write_twice(world: &mut World, paused: &str, other: &str) {
    world.pause(paused);
    world.abandon(paused, Put, KEY, "abandoned");
    world.run(secs(3));
    assert_eq!(world.exchange(other, Put, KEY, "later").status, 200);
}

fn value(world: &mut World, at: &str, key: &str) -> String {
    world.run(secs(10));
    let response = world.exchange(at, Get, &format!("{key}?raw&consistent"), "");
    String::from_utf8_lossy(&response.body).into_owned()
}

#[test]
fn an_abandoned_write_overwrites_no_later_one_after_further_stalls() {
    for stalls in [&[][..], &[300], &[900], &[5_000], &[2_000, 2_000, 2_000]] {
        for_each_agent(|world, paused, other| {
            write_twice(world, paused, other);
            for millis in stalls {
                world.resume_briefly(paused);
                world.run(Duration::from_millis(*millis));
            }
            world.resume(paused);
            assert_eq!(value(world, other, KEY), "later", "{paused} after {stalls:?}");
        });
    }
}

#[test]
fn an_abandoned_write_overwrites_no_later_one_after_a_stall_within_a_step() {
    for_each_agent(|world, paused, other| {
        write_twice(world, paused, other);
        world.finish_step(paused);
        world.resume(paused);
        assert_eq!(value(world, other, KEY), "later", "{paused}");
    });
}

#[test]
fn an_abandoned_write_overwrites_no_later_one_that_the_same_agent_reads_first() {
    for_each_agent(|world, paused, other| {
        let check = r#"{"Name":"c","TTL":"1h"}"#;
        assert_eq!(world.exchange(paused, Put, "/v1/agent/check/register", check).status, 200);
        world.pause(paused);
        world.run(secs(3));
        world.resume(paused);
        assert_eq!(world.exchange(paused, Put, KEY, "later").status, 200);
        assert_eq!(world.exchange(paused, Put, "/v1/agent/check/pass/c", "").status, 200);
        world.abandon(paused, Put, KEY, "abandoned");
        world.abandon(paused, Put, "/v1/agent/check/fail/c", "");
        assert_eq!(value(world, other, KEY), "later", "{paused}");
        let checks = world.exchange(paused, Get, "/v1/agent/checks", "");
        assert!(String::from_utf8_lossy(&checks.body).contains("passing"), "{paused}");
    });
}

#[test]
fn abandoned_writes_keep_their_order_after_a_stall_if_there_is_a_pause_between_them() {
    for_each_agent(|world, paused, other| {
        world.pause(paused);
        world.run(secs(3));
        world.resume(paused);
        for value in ["1", "2", "3"] {
            world.abandon(paused, Put, KEY, value);
            world.run(Duration::from_millis(300));
        }
        assert_eq!(value(world, other, KEY), "3", "{paused}");
    });
}

#[test]
fn stalls_stop_no_write_whose_client_waits_or_that_has_no_successor() {
    for_each_agent(|world, paused, other| {
        write_twice(world, paused, other);
        world.abandon(paused, Put, "/v1/kv/alone", "abandoned");
        world.resume_briefly(paused);
        world.run(secs(2));
        world.resume(paused);
        assert_eq!(world.exchange(paused, Put, KEY, "waits").status, 200);
        assert_eq!(value(world, other, KEY), "waits", "{paused}");
        assert_eq!(value(world, other, "/v1/kv/alone"), "abandoned", "{paused}");
    });
}

#[test]
fn an_agent_that_is_idle_after_a_stall_stores_the_next_abandoned_write() {
    for_each_agent(|world, paused, other| {
        write_twice(world, paused, other);
        world.resume(paused);
        world.run(secs(2));
        assert_eq!(world.exchange(other, Put, KEY, "before").status, 200);
        world.run(Duration::from_millis(200));
        world.abandon(paused, Put, KEY, "newest");
        assert_eq!(value(world, other, KEY), "newest", "{paused}");
    });
}
