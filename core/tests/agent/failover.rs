//! Prepared queries that fail over to other datacenters.

mod drain;
mod quorum;

use serde_json::Value;
use tribune_acl::Visibility;
use tribune_api::agent::AgentCall;
use tribune_api::dns::{self, Elsewhere, RecordData, RecordKind};
use tribune_api::http::Method::{Get, Post};
use tribune_api::http::Response;
use tribune_api::query::{QuerySource, Rows};
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_core::request::dns::Attempt;

use crate::world::{Ticket, World};

const CLIENT: &str = "c9";

/// Three datacenters that know each other, and a client agent in the first.
fn world() -> World {
    let mut world = World::of_datacenters(&[3, 1, 1]);
    for other in ["b1", "c1"] {
        world.join_wan(other, "n1");
    }
    let client = world.add_client(9);
    assert_eq!(client, CLIENT);
    world.join(&client, "n2");
    world.run(Duration::from_secs(20));
    world
}

/// Creates a query for `web` in the first datacenter. `failover` is the JSON of its `Failover` field.
fn create(world: &mut World, name: &str, failover: &str) {
    let body = format!(
        r#"{{"Name":"{name}","Service":{{"Service":"web","Failover":{failover},"Near":"_agent"}}}}"#
    );
    let created = world.ask(CLIENT, Post, "/v1/query", &body);
    world.run(Duration::from_secs(1));
    assert_eq!(world.reply(created).status, 200);
}

/// Executes a query. Returns the datacenter that answered, the number of failovers, and the nodes.
fn execute(world: &mut World, target: &str) -> (String, u64, Vec<String>) {
    let asked = world.ask(CLIENT, Get, target, "");
    world.run(Duration::from_secs(8));
    found(&world.reply(asked))
}

fn get(world: &mut World, at: &str, target: &str) -> Response {
    let asked = world.ask(at, Get, target, "");
    await_reply(world, asked)
}

fn await_reply(world: &mut World, asked: Ticket) -> Response {
    for _ in 0..300 {
        world.run(Duration::from_millis(100));
        if world.is_answered(&asked) {
            break;
        }
    }
    world.reply(asked)
}

/// The hosts in the SRV records of a name, at a server of the first datacenter.
fn resolve(world: &mut World, at: &str, name: &str) -> Vec<String> {
    let (config, query_source) = (dns::Config::new("dc1"), &QuerySource::default());
    let answer = |world: &World, found: Option<&Rows>| {
        let question =
            dns::Question { name, kind: RecordKind::Srv, answers_max: 8, query_source, found };
        let (view, rng) = (world.agent(at).view(), &mut Rng::stream(1, "dns"));
        Attempt::FIRST.step((&view, world.now), &question, &config, rng).answer
    };
    let mut last = answer(world, None);
    if let Some(Elsewhere::Query(execution)) = last.elsewhere.take() {
        let asked = world.read(at, execution.read(Visibility::All));
        let rows = Rows::decode(&await_reply(world, asked).body).unwrap();
        last = answer(world, Some(&rows));
    }
    let mut hosts = Vec::new();
    for record in last.answers {
        let RecordData::Srv { target, .. } = record.data else { panic!("{record:?}") };
        hosts.push(target.split(".consul").next().unwrap().to_owned());
    }
    hosts
}

fn found(response: &Response) -> (String, u64, Vec<String>) {
    assert_eq!(response.status, 200, "{response:?}");
    let answer: Value = serde_json::from_slice(&response.body).unwrap();
    let rows = answer["Nodes"].as_array().unwrap().iter();
    let nodes = rows.map(|it| it["Node"]["Node"].as_str().unwrap().to_owned()).collect();
    let datacenter = answer["Datacenter"].as_str().unwrap().to_owned();
    (datacenter, answer["Failovers"].as_u64().unwrap(), nodes)
}

fn answer(datacenter: &str, failovers: u64, nodes: &[&str]) -> (String, u64, Vec<String>) {
    (datacenter.to_owned(), failovers, nodes.iter().map(|it| (*it).to_owned()).collect())
}

fn register(world: &mut World, at: &str) {
    let registered = world.register(at, "web");
    world.run(Duration::from_secs(2));
    assert_eq!(world.reply(registered).status, 200);
}

fn deregister(world: &mut World, at: &str) {
    let call = AgentCall::DeregisterService { id: "web".to_owned() };
    world.call_agent(at, call);
    world.run(Duration::from_secs(2));
}

#[test]
fn a_query_without_local_instances_fails_over_to_the_next_datacenter() {
    let mut world = world();
    register(&mut world, "c1");
    create(&mut world, "listed", r#"{"Datacenters":["dc9","dc2","dc1","dc3"]}"#);
    create(&mut world, "nearest", r#"{"NearestN":5}"#);
    create(&mut world, "one", r#"{"Datacenters":["dc2"]}"#);
    create(&mut world, "unknown", r#"{"Datacenters":["dc9"]}"#);
    create(&mut world, "none", "{}");

    let listed = "/v1/query/listed/execute";
    assert_eq!(execute(&mut world, listed), answer("dc3", 2, &["c1"]));
    let (datacenter, asked, nodes) = execute(&mut world, "/v1/query/nearest/execute?limit=1");
    assert_eq!((&*datacenter, nodes.len()), ("dc3", 1));
    assert!((1..=2).contains(&asked), "one of the two is the nearest");
    // An empty result names the last datacenter that answered.
    assert_eq!(execute(&mut world, "/v1/query/one/execute"), answer("dc2", 1, &[]));
    assert_eq!(execute(&mut world, "/v1/query/unknown/execute"), answer("dc1", 0, &[]));
    assert_eq!(execute(&mut world, "/v1/query/none/execute"), answer("dc1", 0, &[]));

    register(&mut world, "b1");
    assert_eq!(execute(&mut world, listed), answer("dc2", 1, &["b1"]));
    register(&mut world, "n3");
    assert_eq!(execute(&mut world, listed), answer("dc1", 0, &["n3"]));
    deregister(&mut world, "n3");
    assert_eq!(execute(&mut world, listed), answer("dc2", 1, &["b1"]));
}

#[test]
fn failover_skips_an_unreachable_datacenter() {
    let mut world = world();
    create(&mut world, "q", r#"{"Datacenters":["dc2","dc3"]}"#);
    register(&mut world, "b1");
    let target = "/v1/query/q/execute";
    assert_eq!(execute(&mut world, target), answer("dc2", 1, &["b1"]));
    world.isolate(2);
    assert_eq!(execute(&mut world, target), answer("dc3", 2, &[]));
    register(&mut world, "c1");
    assert_eq!(execute(&mut world, target), answer("dc3", 2, &["c1"]));
    world.isolate(3);
    assert_eq!(execute(&mut world, target), answer("dc1", 2, &[]));
    world.reconnect(2);
    world.reconnect(3);
    world.run(Duration::from_secs(60));
    assert_eq!(execute(&mut world, target), answer("dc2", 1, &["b1"]));
}

#[test]
fn failover_stops_when_the_request_is_cancelled() {
    let mut world = world();
    create(&mut world, "q", r#"{"Datacenters":["dc2","dc3"]}"#);
    world.isolate(2);
    let before = world.forwards;
    let asked = world.ask(CLIENT, Get, "/v1/query/q/execute", "");
    world.run(Duration::from_millis(500));
    world.cancel(&asked);
    world.run(Duration::from_secs(10));
    assert_eq!(world.forwards, before, "the third datacenter was not asked");
}
