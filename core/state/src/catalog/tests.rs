mod model;
mod wake;

use tribune_base::id::Uuid;

use super::*;
use crate::{ChangedTopic, Command, Snapshot, Store};

fn node(name: &str) -> Registration {
    let address = "10.0.0.1".into();
    Registration { node: name.into(), address, ..Registration::default() }
}

fn with_service(name: &str, service: Service) -> Registration {
    Registration { services: vec![service], ..node(name) }
}

fn with_check(name: &str, check: Check) -> Registration {
    Registration { checks: vec![check], ..node(name) }
}

fn service(id: &str, name: &str) -> Service {
    Service { id: id.into(), name: name.into(), ..Service::default() }
}

fn check(id: &str, service_id: &str, status: Status) -> Check {
    Check { id: id.into(), service_id: service_id.into(), status, ..Check::default() }
}

fn deregister(node: &str, service_id: &str, check_id: &str) -> Command {
    Command::from(Deregistration {
        keep_sessions: false,
        node: node.into(),
        service_id: service_id.into(),
        check_id: check_id.into(),
    })
}

fn id(n: u128) -> Option<NodeId> {
    Some(NodeId(Uuid(n << 64)))
}

/// `n1` runs `web` and `db`, with a check each and one of its own; `n2` runs another `web`.
fn sample_store() -> Store {
    let mut store = Store::default();
    let n1 = Registration {
        services: vec![service("web-1", "web"), service("db-1", "db")],
        checks: vec![
            check("alive", "", Status::Passing),
            check("web", "web-1", Status::Passing),
            check("db", "db-1", Status::Passing),
        ],
        ..node("n1")
    };
    store.next(Command::from(n1));
    store.next(Command::from(with_service("n2", service("web-2", "web"))));
    store
}

#[test]
fn absent_services_have_the_index_of_the_last_lost_instance() {
    let mut store = sample_store(); // At 2.
    let index = |store: &Store| store.view().all().service("none").0.0;
    assert_eq!(index(&store), 2, "no service was ever removed: the newest service");
    store.next(Command::from(with_service("n3", service("x", "other"))));
    assert_eq!(index(&store), 3);
    store.next(deregister("n1", "db-1", ""));
    assert_eq!(
        (index(&store), store.view().all().service("db").0.0),
        (4, 4),
        "the service lost its last instance"
    );
    store.next(Command::from(with_service("n3", service("y", "other"))));
    assert_eq!(index(&store), 4);
    store.next(deregister("n3", "y", ""));
    assert_eq!(index(&store), 4, "the service has another instance");
}

#[test]
fn refusals_have_the_texts_of_the_original() {
    let mut store = sample_store();
    let serf = |status| check(SERF_HEALTH, "", status);
    let owner =
        |name: &str, n, status| Registration { id: id(n), ..with_check(name, serf(status)) };
    store.next(Command::from(owner("alive", 1, Status::Passing)));
    store.next(Command::from(owner("dead", 2, Status::Critical)));
    store.next(Command::from(Registration { id: id(3), ..node("me") }));
    let as_node = |name: &str, n| Registration { id: id(n), ..node(name) };
    let reserved = |name: &str, n: u128| {
        format!(
            "failed inserting node: Error while renaming Node ID: \"{}\": Node name {name} is \
             reserved by node 00000000-0000-0001-0000-000000000000 with name alive",
            Uuid(n << 64)
        )
    };
    let missing = "failed inserting check: Missing service registration on node \"n2\"";
    let elsewhere = Check { node: "other".into(), ..check("c", "", Status::Passing) };
    let cases = [
        (with_check("n2", check("c", "web-1", Status::Passing)), Err(missing.to_owned())),
        (with_check("n1", check("c", "web-1", Status::Passing)), Ok(())),
        (
            with_check("n1", elsewhere),
            Err("check node \"other\" does not match node \"n1\"".to_owned()),
        ),
        (as_node("alive", 9), Err(reserved("alive", 9))),
        (as_node("ALIVE", 9), Err(reserved("ALIVE", 9))),
        (as_node("alive", 3), Err(reserved("alive", 3))),
        (as_node("dead", 9), Ok(())),
        (as_node("dead", 3), Ok(())),
        (as_node("free", 3), Ok(())),
        // `n1` has no agent, so a new node may take its name. So may nodes without an id.
        (as_node("n1", 9), Ok(())),
        (node("alive"), Ok(())),
    ];
    for (registration, want) in cases {
        let mut store = Store::restore(store.view().to_chunks()).unwrap();
        let before = store.snapshot();
        let applied = store.next(Command::from(registration.clone()));
        let got = applied.outcomes[0].clone().map(|it| assert_eq!(it, Reply::Done));
        let got = got.map_err(|it| it.to_string());
        assert_eq!(got, want, "{registration:?}");
        if want.is_err() {
            assert_eq!(&Snapshot { index: store.index(), ..before }, store.view());
            assert_eq!(applied.touched, []);
        }
    }
}

#[test]
fn a_renamed_node_loses_the_services_of_its_old_name() {
    let mut store = Store::default();
    let before = Registration { id: id(1), ..with_service("old", service("web", "web")) };
    store.next(Command::from(before));
    store.next(Command::from(Registration { id: id(1), ..node("new") }));
    let state = store.view();
    assert_eq!(state.all().nodes().1.map(|it| it.name.as_str()).collect::<Vec<_>>(), ["new"]);
    assert!(state.all().service("web").1.is_empty());
    assert_eq!(state.check_integrity(), Ok(()));
}

#[test]
fn a_node_without_an_id_keeps_the_one_it_has() {
    let mut store = Store::default();
    store.next(Command::from(Registration { id: id(1), ..node("n") }));
    assert_eq!(store.next(Command::from(node("n"))).touched, []);
}

#[test]
fn a_check_gets_the_new_name_and_tags_of_its_service() {
    let mut store = sample_store();
    let tags = vec!["blue".to_owned()];
    let renamed = Service { tags: tags.clone(), ..service("web-1", "shop") };
    store.next(Command::from(with_service("n1", renamed)));
    let (_, checks) = store.view().all().service_checks("shop");
    assert_eq!(checks.len(), 1);
    assert_eq!((checks[0].service_name.as_str(), &checks[0].service_tags), ("shop", &tags));
    assert_eq!(checks[0].modify, store.index());
    assert!(store.view().all().service_checks("web").1.is_empty());
}

#[test]
fn a_check_that_moves_from_a_renamed_service_to_the_node_never_gets_the_new_name() {
    let mut store = sample_store();
    let rename = Registration {
        services: vec![service("db-1", "shop")],
        checks: vec![check("db", "", Status::Passing)],
        ..node("n1")
    };
    let touched = store.next(Command::from(rename)).touched;
    assert!(!touched.contains(&ChangedTopic::Topic(Topic::service_checks("shop").into())));
    assert!(touched.contains(&ChangedTopic::Topic(Topic::service_checks("db").into())));
}

#[test]
fn a_deregistration_removes_a_service_or_else_a_check_or_else_the_node() {
    let remaining = |command| {
        let mut store = sample_store();
        assert_eq!(store.next(&command).outcomes, [Ok(Reply::Done)]);
        let state = store.view();
        let services = state.all().node_services("n1").1.map(|it| it.services.len());
        (services, state.all().node_checks("n1").1.len())
    };
    assert_eq!(remaining(deregister("n1", "web-1", "")), (Some(1), 2), "a service and its checks");
    assert_eq!(remaining(deregister("n1", "web-1", "alive")), (Some(1), 2), "the service wins");
    assert_eq!(remaining(deregister("n1", "", "alive")), (Some(2), 2), "a check");
    assert_eq!(remaining(deregister("N1", "", "")), (None, 0), "everything, in any case");
    assert_eq!(
        remaining(deregister("absent", "", "")),
        (Some(2), 3),
        "an absent node needs no removal"
    );
    assert_eq!(remaining(deregister("n1", "WEB-1", "")), (Some(2), 3), "ids are exact");
}

#[test]
fn a_new_node_is_written_even_if_node_updates_are_skipped() {
    let mut store = sample_store();
    let moved = |name| Registration {
        address: "10.9.9.9".into(),
        skip_node_update: true,
        ..with_service(name, service("x", "x"))
    };
    store.next(Command::from(moved("n1")));
    store.next(Command::from(moved("n9")));
    let address = |name| store.view().all().node(name).1.map(|it| it.address.as_str());
    assert_eq!((address("n1"), address("n9")), (Some("10.0.0.1"), Some("10.9.9.9")));
    assert_eq!(store.view().all().service("x").1.len(), 2);
}

#[test]
fn a_node_is_found_by_its_name_its_id_or_a_unique_prefix_of_it() {
    let mut store = Store::default();
    for (name, n) in [("n1", 0xab12 << 112), ("n2", 0xab34 << 112), ("ab12", 0xcd << 120)] {
        let id = Some(NodeId(Uuid(n)));
        store.next(Command::from(Registration { id, ..node(name) }));
    }
    let cases = [
        ("n1", Some("n1")),
        ("N2", Some("n2")),
        ("ab12", Some("ab12")),
        ("ab120000-0000-0000-0000-000000000000", Some("n1")),
        ("ab120000-", Some("n1")),
        ("ab3", Some("n2")),
        ("ab", None),
        ("c", None),
        ("cd", Some("ab12")),
        ("ab1é", None),
        ("ab12000000", None),
        ("ef", None),
        ("", None),
    ];
    for (text, want) in cases {
        let found = store.view().all().resolve_node(text).map(|it| it.name.as_str());
        assert_eq!(found, want, "{text}");
    }
}

#[test]
fn nodes_and_services_are_found_by_their_ip_addresses() {
    let mut store = Store::default();
    let inside = Service { address: "2001:db8:0::1".into(), ..service("a", "web") };
    store.next(Command::from(with_service("n1", inside)));
    store.next(Command::from(node("n2")));
    let state = store.view();
    let nodes = state.all().node_by_address("10.0.0.1");
    assert_eq!(nodes.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["n1", "n2"]);
    let services = state.all().service_by_address("2001:db8::1");
    assert_eq!(services.iter().map(|it| it.service.id.as_str()).collect::<Vec<_>>(), ["a"]);
    assert!(
        state.all().service_by_address("10.0.0.1").is_empty(),
        "the address of its node is not its own"
    );
    assert!(state.all().node_by_address("n1").is_empty());
}

#[test]
fn nodes_are_found_by_the_keys_of_their_metadata() {
    let register = |store: &mut Store, name: &str, pairs: &[(&str, &str)]| {
        let meta = pairs.iter().map(|it| (it.0.to_owned(), it.1.to_owned())).collect();
        store.next(Command::from(Registration { node_meta: Some(meta), ..node(name) }));
    };
    let found = |store: &Store| {
        let nodes = store.view().all().nodes_with_meta_keys(&["a", "b"]);
        nodes.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(" ")
    };
    let mut store = Store::default();
    register(&mut store, "N3", &[("a", "1")]);
    register(&mut store, "n2", &[("a", "2"), ("b", "")]);
    register(&mut store, "n1", &[("b", "3")]);
    register(&mut store, "n4", &[("ab", "a")]);
    assert_eq!(found(&store), "n1 n2 N3");
    register(&mut store, "n1", &[("c", "3")]);
    store.next(deregister("n3", "", ""));
    assert_eq!(found(&store), "n2");
}

#[test]
fn the_checks_of_agents_are_found_until_they_or_their_nodes_are_removed() {
    let found = |store: &Store| {
        let checks = store.view().all().checks_with_id(SERF_HEALTH);
        checks.map(|it| it.node.as_str()).collect::<Vec<_>>().join(" ")
    };
    let mut store = sample_store();
    for status in [Status::Passing, Status::Critical] {
        for name in ["n4", "n3", "n2"] {
            store.next(Command::from(with_check(name, check(SERF_HEALTH, "", status))));
        }
        assert_eq!(found(&store), "n2 n3 n4");
    }
    store.next(deregister("n2", "", SERF_HEALTH));
    store.next(deregister("n3", "", ""));
    assert_eq!(found(&store), "n4");
}
