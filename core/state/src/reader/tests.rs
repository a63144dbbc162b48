use tribune_acl::{Permissions, Rules};
use tribune_base::coordinate::Coordinate;
use tribune_base::id::{SessionId, Uuid};

use super::*;
use crate::kv_history::{self, Keys, Moment, Rule};
use crate::prepared_query::PreparedQuery;
use crate::{
    Command, Registration, Service, Session, Status, Store, autopilot, coordinate, kv,
    prepared_query, session,
};

/// Two nodes, each with an instance of two services, and rows of all other tables.
fn store() -> Store {
    let mut store = Store::default();
    for node in ["n1", "n2"] {
        let service = |name: &str| Service {
            id: format!("{name}-1"),
            name: name.into(),
            tags: vec![format!("{name} on {node}")],
            address: "10.0.0.9".into(),
            ..Service::default()
        };
        let check = |service: &str| Check {
            id: format!("check of {service}"),
            service_id: if service.is_empty() { String::new() } else { format!("{service}-1") },
            status: Status::Passing,
            ..Check::default()
        };
        store.next(Command::from(Registration {
            node: node.into(),
            address: "10.0.0.1".into(),
            services: vec![service("Web"), service("db")],
            checks: vec![check(""), check("Web"), check("db")],
            ..Registration::default()
        }));
        let (node, coordinate) = (node.to_owned(), Coordinate::default().into());
        store.next(coordinate::Command::Set { node, coordinate });
    }
    for (id, node) in [(1, "n1"), (2, "n2")] {
        let session = Session { id: SessionId(Uuid(id)), node: node.into(), ..Session::default() };
        store.next(session::Command::Create(Box::new(session)));
    }
    let rule = Rule { prefix: "".into(), versions_max: 9, age_max: Default::default() };
    store.next(kv_history::Command::Configure(vec![rule]));
    for key in ["a/1", "a/2", "b/1"] {
        store.next(kv::Command::Set { key: key.into(), value: key.into(), flags: 0 });
    }
    for (id, name) in [(1, "web"), (2, "db"), (3, "")] {
        let query = PreparedQuery { id: Uuid(id), name: name.into(), ..PreparedQuery::default() };
        store.next(prepared_query::Command::Create(Box::new(query)));
    }
    store.next(autopilot::Command::Set { settings: autopilot::Autopilot::default(), cas: None });
    store
}

/// The results of all look-ups for a caller, as text.
fn results(reader: Reader<'_>) -> Vec<String> {
    let (nodes, services) = (["n1", "n2"], ["web", "db"]);
    let mut results = Vec::new();
    let mut note =
        |what: &str, found: Vec<String>| results.push(format!("{what}: {}", found.join(" ")));
    let checks = |it: Vec<&Check>| {
        it.iter().map(|it| format!("{}/{}", it.node, it.id.replace("check of ", ""))).collect()
    };
    let instance = |it: crate::Instance<'_>| format!("{}/{}", it.node.name, it.service.name);
    let node = |it: &crate::Node| it.name.clone();

    note("nodes", reader.nodes().1.map(node).collect());
    note("node", nodes.iter().filter_map(|it| reader.node(it).1).map(node).collect());
    note("resolve_node", nodes.iter().filter_map(|it| reader.resolve_node(it)).map(node).collect());
    note("node_by_address", reader.node_by_address("10.0.0.1").into_iter().map(node).collect());
    note("coordinates", reader.coordinates().map(|it| it.0.to_owned()).collect());
    let located = nodes.iter().filter(|it| reader.coordinate(it).is_some());
    note("coordinate", located.map(|it| (*it).to_owned()).collect());
    let tags = reader.services().1.into_iter().map(|(name, tags)| format!("{name}{tags:?}"));
    note("services", tags.collect());
    note("service_sizes", reader.service_sizes().map(|it| format!("{}={}", it.0, it.1)).collect());
    let found = services.iter().flat_map(|it| reader.service(it).1);
    note("service", found.map(instance).collect());
    let found = services.iter().flat_map(|it| reader.health_service(it).1);
    let found = found.map(|it| format!("{}/{}+{}", it.node.name, it.service.name, it.checks.len()));
    note("health_service", found.collect());
    note(
        "statuses",
        services.iter().flat_map(|it| reader.statuses(it)).map(|it| instance(it.0)).collect(),
    );
    let found = reader.service_by_address("10.0.0.9").into_iter();
    note("service_by_address", found.map(instance).collect());
    let found = nodes.iter().filter_map(|it| reader.node_services(it).1);
    let found = found.flat_map(|it| it.services.into_iter().map(|it| it.name.clone()));
    note("node_services", found.collect());
    note("node_checks", checks(nodes.iter().flat_map(|it| reader.node_checks(it).1).collect()));
    let found = services.iter().flat_map(|it| reader.service_checks(it).1);
    note("service_checks", checks(found.collect()));
    note("checks_in_state", checks(reader.checks_in_state(None).1));
    note("passing", checks(reader.checks_in_state(Some(Status::Passing)).1));
    let key = |it: &[u8]| String::from_utf8_lossy(it).into_owned();
    note("kv_list", reader.kv_list(b"").1.map(|it| key(it.0)).collect());
    note(
        "kv_get",
        ["a/1", "b/1"]
            .iter()
            .filter_map(|it| reader.kv_get(it.as_bytes()).1)
            .map(|it| key(it.key()))
            .collect(),
    );
    let all = Keys::under("".into());
    note("kv_versions", reader.kv_versions(&all).unwrap().iter().map(|it| key(&it.key)).collect());
    let found = reader.kv_as_of(&all, Moment::NOW).unwrap();
    note("kv_as_of", found.iter().map(|it| key(it.key())).collect());
    note("prepared_queries", reader.prepared_queries().1.map(|it| it.id.0.to_string()).collect());
    let found = (1..4).filter_map(|it| reader.prepared_query(Uuid(it)).1);
    note("prepared_query", found.map(|it| it.id.0.to_string()).collect());
    note("sessions", reader.sessions().1.map(|it| it.node.clone()).collect());
    let found = nodes.iter().flat_map(|it| reader.node_sessions(it).1);
    note("node_sessions", found.map(|it| it.node.clone()).collect());
    let found = (1..3).filter_map(|it| reader.session(SessionId(Uuid(it))).1);
    note("session", found.map(|it| it.node.clone()).collect());
    note("autopilot", reader.autopilot().1.iter().map(|it| it.create.to_string()).collect());
    results
}

#[test]
fn a_reader_finds_only_rows_that_its_caller_may_see() {
    let store = store();
    let results_with = |policy: &str| {
        let permissions = Permissions::new(&Rules::parse(policy).unwrap(), Access::Deny);
        results(store.view().reader(&Visibility::Filtered(permissions)))
    };
    let policy = r#"
        node "N1" { policy = "read" }
        service "web" { policy = "read" }
        key_prefix "a/" { policy = "read" }
        key "a/2" { policy = "deny" }
        query "web" { policy = "read" }
        session "n2" { policy = "read" }
    "#;
    assert_eq!(
        results_with(policy),
        [
            "nodes: n1",
            "node: n1",
            "resolve_node: n1",
            "node_by_address: n1",
            "coordinates: n1",
            "coordinate: n1",
            r#"services: Web{"Web on n1", "Web on n2"}"#,
            "service_sizes: web=1",
            "service: n1/Web",
            "health_service: n1/Web+2",
            "statuses: n1/Web",
            "service_by_address: n1/Web",
            "node_services: Web",
            "node_checks: n1/ n1/Web",
            "service_checks: n1/Web",
            "checks_in_state: n1/ n1/Web",
            "passing: n1/ n1/Web",
            "kv_list: a/1",
            "kv_get: a/1",
            "kv_versions: a/1",
            "kv_as_of: a/1",
            "prepared_queries: 1",
            "prepared_query: 1 3",
            "sessions: n2",
            "node_sessions: n2",
            "session: n2",
            "autopilot: ",
        ]
    );
    let everything = r#"
        node_prefix "" { policy = "read" }
        service_prefix "" { policy = "read" }
        key_prefix "" { policy = "read" }
        query_prefix "" { policy = "read" }
        session_prefix "" { policy = "read" }
        operator = "read"
        acl = "write"
    "#;
    assert_eq!(results_with(everything), results(store.view().all()));
    let nothing: Vec<_> = results_with("").into_iter().filter(|it| !it.ends_with(": ")).collect();
    assert_eq!(nothing, ["prepared_query: 3"], "the id of a query without a name is sufficient");
}
