//! Queries with failover while datacenters are drained.

use tribune_api::http::Method::{self, Delete, Put};

use super::{CLIENT, answer, create, deregister, execute, found, get, register, resolve};
use crate::world::{World, secs};

const QUERY: &str = "/v1/query/q/execute";

/// `web` runs in dc2 and dc3, to which the query `q` fails over in this order.
fn world() -> World {
    let mut world = super::world();
    register(&mut world, "b1");
    register(&mut world, "c1");
    create(&mut world, "q", r#"{"Datacenters":["dc2","dc3"]}"#);
    world
}

/// Drains a datacenter with `Put`, and puts it back with `Delete`.
fn set_drain(world: &mut World, method: Method, datacenter: &str) {
    let asked = world.ask("n1", method, &format!("/v1/federation/drain/{datacenter}"), "");
    world.run(secs(10));
    let response = world.reply(asked);
    assert_eq!(response.status, 200, "{response:?}");
}

#[test]
fn a_drained_target_is_only_the_last_resort() {
    let mut world = world();
    assert_eq!(execute(&mut world, QUERY), answer("dc2", 1, &["b1"]));
    set_drain(&mut world, Put, "dc2");
    assert_eq!(execute(&mut world, QUERY), answer("dc3", 1, &["c1"]));
    assert_eq!(resolve(&mut world, "n2", "q.query.consul"), ["c1.node.dc3"]);
    let by_name = get(&mut world, CLIENT, "/v1/health/service/web?passing&dc=dc2");
    assert!(String::from_utf8_lossy(&by_name.body).contains(r#""Node":"b1""#), "{by_name:?}");

    deregister(&mut world, "c1");
    assert_eq!(execute(&mut world, QUERY), answer("dc2", 2, &["b1"]));
    register(&mut world, "c1");
    set_drain(&mut world, Delete, "dc2");
    assert_eq!(execute(&mut world, QUERY), answer("dc2", 1, &["b1"]));
}

#[test]
fn the_next_datacenter_takes_the_place_of_a_drained_one_among_the_nearest() {
    let mut world = world();
    create(&mut world, "nearest", r#"{"NearestN":1}"#);
    for (drained, other, node) in [("dc2", "dc3", "c1"), ("dc3", "dc2", "b1")] {
        set_drain(&mut world, Put, drained);
        assert_eq!(execute(&mut world, "/v1/query/nearest/execute"), answer(other, 1, &[node]));
        set_drain(&mut world, Delete, drained);
    }
}

#[test]
fn a_drained_datacenter_prefers_its_targets_but_uses_its_own_instances_rather_than_none() {
    let mut world = world();
    register(&mut world, "n3");
    create(&mut world, "plain", "{}");
    assert_eq!(execute(&mut world, QUERY), answer("dc1", 0, &["n3"]));
    set_drain(&mut world, Put, "dc1");
    for at in ["n2", CLIENT] {
        assert_eq!(found(&get(&mut world, at, QUERY)), answer("dc2", 1, &["b1"]));
    }
    assert_eq!(resolve(&mut world, "n2", "q.query.consul"), ["b1.node.dc2"]);
    assert_eq!(execute(&mut world, "/v1/query/plain/execute"), answer("dc1", 0, &["n3"]));
    assert_eq!(resolve(&mut world, "n2", "web.service.consul"), ["n3.node.dc1"]);

    deregister(&mut world, "b1");
    world.isolate(3);
    let response = get(&mut world, "n2", QUERY);
    assert_eq!(found(&response), answer("dc1", 2, &["n3"]));
    assert_eq!(response.headers, [], "no stored answer of dc3 may replace it");
    assert_eq!(resolve(&mut world, "n2", "q.query.consul"), ["n3.node.dc1"]);
}

#[test]
fn traffic_does_not_move_from_one_drained_datacenter_to_another() {
    let mut world = world();
    register(&mut world, "n3");
    for datacenter in ["dc1", "dc2", "dc3"] {
        set_drain(&mut world, Put, datacenter);
    }
    assert_eq!(execute(&mut world, QUERY), answer("dc1", 0, &["n3"]));
    deregister(&mut world, "n3");
    assert_eq!(execute(&mut world, QUERY), answer("dc2", 1, &["b1"]));
}

#[test]
fn a_drain_takes_effect_in_a_secondary() {
    let mut world = world();
    let body = r#"{"Name":"q","Service":{"Service":"web","Failover":{"Datacenters":["dc3"]}}}"#;
    world.ask("b1", Method::Post, "/v1/query", body);
    world.run(secs(1));
    assert_eq!(found(&get(&mut world, "b1", QUERY)), answer("dc2", 0, &["b1"]));
    set_drain(&mut world, Put, "dc2");
    assert_eq!(found(&get(&mut world, "b1", QUERY)), answer("dc3", 1, &["c1"]));
}

#[test]
fn a_blocking_query_for_the_drained_datacenters_ends_with_a_drain_and_with_nothing_else() {
    let mut world = world();
    let path = "/v1/federation/drained";
    for at in [CLIENT, "c1"] {
        let before = get(&mut world, at, path);
        assert_eq!(&before.body[..], b"[]");
        let index = before.meta.unwrap().index.0;
        let asked = world.ask(at, Method::Get, &format!("{path}?stale&index={index}&wait=5m"), "");
        world.run(secs(1));
        assert_eq!(world.put("n1", &format!("/v1/federation/folder/{at}/"), "").0, 200);
        world.run(secs(10));
        assert!(!world.is_answered(&asked));
        set_drain(&mut world, Put, "dc2");
        assert_eq!(&world.reply(asked).body[..], br#"["dc2"]"#);
        set_drain(&mut world, Delete, "dc2");
    }
}
