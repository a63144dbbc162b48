//! User events, which gossip delivers once to every agent.

use std::collections::BTreeSet;

use crate::world::{World, secs};

const AGENTS: [&str; 4] = ["c1", "c2", "n1", "n2"];

/// Two servers and two client agents that know each other.
fn pool() -> World {
    let mut world = World::of(2);
    world.run(secs(1));
    for number in [1, 2] {
        let client = world.add_client(number);
        world.join(&client, "n1");
    }
    world.run(secs(5));
    world
}

/// The body and the index of an agent's answer.
fn list(world: &mut World, at: &str, query: &str) -> (serde_json::Value, String) {
    let asked = world.events(at, &format!("list?{query}"), "");
    let answer = world.reply(asked);
    let (name, index) = &answer.headers[0];
    assert_eq!((answer.status, *name), (200, "X-Consul-Index"));
    (serde_json::from_slice(&answer.body).unwrap(), index.clone())
}

/// The names of the events that an agent has received, in order of arrival.
fn names(world: &mut World, at: &str) -> Vec<String> {
    let (rows, _) = list(world, at, "");
    rows.as_array().unwrap().iter().map(|it| it["Name"].as_str().unwrap().to_owned()).collect()
}

fn fire(world: &mut World, at: &str, target: &str, payload: &str) -> serde_json::Value {
    let fired = world.events(at, &format!("fire/{target}"), payload);
    let answer = world.reply(fired);
    assert_eq!(answer.status, 200, "{}", String::from_utf8_lossy(&answer.body));
    serde_json::from_slice(&answer.body).unwrap()
}

#[test]
fn every_agent_receives_each_event_once() {
    let mut world = pool();
    let mut ids = Vec::new();
    for at in AGENTS {
        ids.push(fire(&mut world, at, at, "now")["ID"].clone());
        world.run(secs(2));
    }
    for at in AGENTS {
        // Enough time has passed for retransmissions to arrive.
        let (rows, index) = list(&mut world, at, "");
        let rows = rows.as_array().unwrap();
        assert_eq!(rows.iter().map(|it| it["ID"].clone()).collect::<Vec<_>>(), ids, "at {at}");
        assert_eq!(rows[0]["Payload"], "bm93");
        assert!(rows.is_sorted_by_key(|it| it["LTime"].as_u64()), "{rows:?}");
        let id: String = ids[3].as_str().unwrap().split('-').collect();
        let id = u128::from_str_radix(&id, 16).unwrap();
        assert_eq!(index, ((id >> 64) as u64 ^ id as u64).to_string());
    }
}

#[test]
fn an_agent_keeps_only_events_whose_filters_match_it() {
    let mut world = pool();
    world.register("c1", "web");
    world.run(secs(1));
    fire(&mut world, "n2", "unfiltered", "");
    fire(&mut world, "n2", "clients?node=^c", "");
    fire(&mut world, "n2", "web?service=^web$", "");
    fire(&mut world, "n2", "tagged?service=web&tag=v2", "");
    world.run(secs(3));
    // Events that are fired together may arrive in any order.
    let mut received = |at| names(&mut world, at).into_iter().collect::<BTreeSet<_>>();
    assert_eq!(received("c1"), ["clients", "unfiltered", "web"].map(str::to_owned).into());
    assert_eq!(received("c2"), ["clients", "unfiltered"].map(str::to_owned).into());
    assert_eq!(names(&mut world, "n2"), ["unfiltered"], "filters also apply to the sender");
}

#[test]
fn a_blocking_query_for_events_waits_for_a_matching_event() {
    let mut world = pool();
    for at in ["n1", "c1"] {
        let (rows, index) = list(&mut world, at, "");
        assert_eq!(rows.as_array().unwrap().len(), if at == "n1" { 0 } else { 1 });
        let all = world.events(at, &format!("list?index={index}"), "");
        let named = world.events(at, "list?index=1&name=other&wait=10s", "");
        let cancelled = world.events(at, &format!("list?index={index}"), "");
        world.cancel(&cancelled);
        world.run(secs(1));
        assert!(!world.is_answered(&all), "no event was fired, at {at}");

        fire(&mut world, "c2", "deploy", "");
        world.run(secs(2));
        let answer = world.reply(all);
        assert!(answer.body.ends_with(br#""Version":1,"LTime":1}]"#) || at == "c1");
        assert_ne!(answer.headers[0].1, index);
        assert!(!world.is_answered(&named), "the event has another name");
        assert!(!world.is_answered(&cancelled), "the request was cancelled");
        world.run(secs(9));
        let answer = world.reply(named);
        assert_eq!(&answer.body[..], b"[]", "the query has timed out");
        assert_eq!(answer.headers[0].1, "1");
    }
}

#[test]
fn an_agent_keeps_the_newest_256_events() {
    let mut world = World::of(1);
    world.run(secs(1));
    for n in 0..300 {
        fire(&mut world, "n1", &format!("e{n}"), "");
    }
    let names = names(&mut world, "n1");
    assert_eq!((names.len(), names[0].as_str(), names[255].as_str()), (256, "e44", "e299"));
}

#[test]
fn an_oversized_event_is_rejected() {
    let mut world = World::of(1);
    let fired = world.events("n1", "fire/big", &"x".repeat(600));
    let answer = world.reply(fired);
    let text = String::from_utf8(answer.body.to_vec()).unwrap();
    assert_eq!(answer.status, 400);
    assert!(text.contains("user event exceeds configured limit of 512 bytes"), "{text}");
    assert_eq!(names(&mut world, "n1"), [""; 0]);
}
