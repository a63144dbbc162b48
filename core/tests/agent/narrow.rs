//! Blocking queries whose index covers much more than their answer.

use tribune_api::http::Method::{Get, Put};

use crate::world::{World, secs};

const QUERIES: [&str; 9] = [
    "health/connect/web?",
    "catalog/connect/web?",
    "health/ingress/web?",
    "catalog/gateway-services/out?",
    "catalog/node/db1?",
    "catalog/node/abcd?",
    "catalog/services?node-meta=rack:1",
    "catalog/services?filter=ServicePort==1",
    "health/state/any?node-meta=rack:1",
];

/// A path and a body in each line. Each changes at least one answer.
const CHANGES: &str = r#"
catalog/register {"Node":"db1","Address":"10.0.0.1","ID":"abcd0000-0000-0000-0000-000000000000"}
catalog/register {"Node":"db1","SkipNodeUpdate":true,"Service":{"Service":"p","Port":1,"Kind":"connect-proxy","Proxy":{"DestinationServiceName":"WEB"}}}
catalog/register {"Node":"db1","SkipNodeUpdate":true,"Check":{"Name":"c"}}
catalog/register {"Node":"db1","Address":"10.0.0.1","NodeMeta":{"rack":"1"}}
catalog/register {"Node":"db1","SkipNodeUpdate":true,"Service":{"Service":"p","Port":1,"Kind":"connect-proxy","Proxy":{"DestinationServiceName":"x"}}}
catalog/register {"Node":"db1","SkipNodeUpdate":true,"Service":{"Service":"out","Port":1,"Kind":"terminating-gateway"}}
config {"Kind":"terminating-gateway","Name":"out","Services":[{"Name":"*"},{"Name":"x"}]}
catalog/register {"Node":"w","Address":"10.0.0.2","Service":{"Service":"web"}}
catalog/register {"Node":"db1","SkipNodeUpdate":true,"Service":{"Service":"in","Port":1,"Kind":"ingress-gateway"}}
config {"Kind":"ingress-gateway","Name":"in","Listeners":[{"Port":1,"Services":[{"Name":"web"}]}]}
catalog/register {"Node":"db1","SkipNodeUpdate":true,"Check":{"Name":"c","Status":"passing"}}
catalog/register {"Node":"abcd","Address":"10.0.0.3"}
catalog/deregister {"Node":"abcd"}
catalog/deregister {"Node":"w"}
catalog/deregister {"Node":"db1"}
"#;

fn server() -> World {
    let mut world = World::of(1);
    world.run(secs(3));
    world
}

#[test]
fn each_change_of_an_answer_ends_its_query() {
    let mut world = server();
    let read = |world: &mut World, query| world.exchange("n1", Get, &format!("/v1/{query}"), "");
    for (path, body) in CHANGES.lines().filter_map(|it| it.split_once(' ')) {
        let watchers = QUERIES.map(|query| {
            let old = read(&mut world, query);
            let target = format!("/v1/{query}&index={}", old.meta.unwrap().index);
            (query, old.body, world.ask("n1", Get, &target, ""))
        });
        assert_eq!(world.exchange("n1", Put, &format!("/v1/{path}"), body).status, 200, "{body}");
        world.run(secs(1));
        let changed: Vec<_> =
            watchers.iter().filter(|it| it.1 != read(&mut world, it.0).body).collect();
        assert!(!changed.is_empty(), "{body}");
        changed.iter().for_each(|it| assert!(world.is_answered(&it.2), "{} misses {body}", it.0));
    }
}

#[test]
fn changes_can_be_followed_for_several_services() {
    for (table, port) in [("health", "Service.Port"), ("services", "ServicePort")] {
        let mut world = server();
        let index = world.agent("n1").store().index();
        let target = format!(
            "/v1/changes/{table}/?only-service=a&only-service=WEB&filter={port}==1&index={index}"
        );
        let sent = world.ask("n1", Get, &target, "");
        for (name, port) in [("other", 1), ("a", 2), ("Web", 1)] {
            assert!(!world.is_answered(&sent), "before {name}");
            let body = format!(
                r#"{{"Node":"x","Address":"10.0.0.1","Service":{{"Service":"{name}","Port":{port}}}}}"#
            );
            world.exchange("n1", Put, "/v1/catalog/register", &body);
        }
        let [change]: [serde_json::Value; 1] =
            serde_json::from_slice(&world.reply(sent).body).unwrap();
        assert_eq!(change["Key"], "x/Web");
    }
}
