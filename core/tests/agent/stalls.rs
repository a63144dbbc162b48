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

/// Calls `test` for each kind of agent and for a single server, with and without a stall that it has noticed.
fn for_each_backlog(test: impl Fn(&mut World, &str)) {
    for is_noticed in [false, true] {
        let prepare_and_test = |world: &mut World, name: &str| {
            let check = r#"{"Name":"c","TTL":"1h"}"#;
            assert_eq!(world.exchange(name, Put, "/v1/agent/check/register", check).status, 200);
            if is_noticed {
                world.pause(name);
                world.run(secs(3));
                world.resume(name);
            } else {
                world.run(secs(3));
            }
            test(world, name);
        };
        for_each_agent(|world, name, _| prepare_and_test(world, name));
        let mut single = World::of(1);
        single.run(secs(3));
        prepare_and_test(&mut single, "n1");
    }
}

/// Abandons a write of the key and one of the check, which were received so many milliseconds ago.
fn abandon_both(world: &mut World, name: &str, age: u64, text: &str) {
    let age = Duration::from_millis(age);
    world.abandon_received(name, age, KEY, text);
    world.abandon_received(name, age, &format!("/v1/agent/check/pass/c?note={text}"), "");
}

fn assert_both(world: &mut World, name: &str, text: &str) {
    assert_eq!(value(world, name, KEY), text, "{name}");
    let checks = world.exchange(name, Get, "/v1/agent/checks", "");
    assert!(String::from_utf8_lossy(&checks.body).contains(text), "{name}");
}

#[test]
fn a_write_that_was_received_earlier_overwrites_no_later_one_however_late_it_is_read() {
    for pause in [0, 600, 2_000] {
        for_each_backlog(|world, name| {
            for target in [KEY, "/v1/agent/check/pass/c?note=later"] {
                assert_eq!(world.exchange(name, Put, target, "later").status, 200);
            }
            world.run(Duration::from_millis(pause));
            abandon_both(world, name, pause + 2_000, "abandoned");
            assert_both(world, name, "later");
        });
    }
}

#[test]
fn of_the_abandoned_writes_of_a_backlog_the_last_one_received_stays() {
    for ages in [[500, 450, 400], [400, 450, 500], [450, 400, 500]] {
        for_each_backlog(|world, name| {
            for age in ages {
                abandon_both(world, name, age, &format!("age-{age}"));
            }
            assert_both(world, name, "age-400");
        });
    }
}

#[test]
fn abandoned_writes_in_quick_succession_keep_their_order_after_a_stall() {
    for_each_backlog(|world, name| {
        world.run(Duration::from_millis(50));
        for text in ["first", "second", "third"] {
            abandon_both(world, name, 0, text);
        }
        assert_both(world, name, "third");
    });
}
