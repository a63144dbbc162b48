use bytes::Bytes;
use tribune_acl::{Access, Rules};
use tribune_base::id::{NodeId, SessionId, Uuid};

use super::*;
use crate::{
    Check, Command, Deregistration, Registration, Service, Session, Store, kv, session, txn,
};

const SESSION: SessionId = SessionId(Uuid(7));
const NODE_ID: NodeId = NodeId(Uuid(8));

/// The permission that a caller with these rules lacks, or `"none"`. The state has the node `n1` with a session,
/// the instance `db-1` of the service `db`, and its check `db-alive`.
fn missing(rules: &str, commands: impl IntoIterator<Item = impl Into<Command>>) -> String {
    let mut store = Store::default();
    let db = Registration { id: Some(NODE_ID), ..service("db-1", "db") };
    store.next(Command::from(Registration { checks: vec![check("db-alive", "db-1")], ..db }));
    let session = Session { id: SESSION, node: "n1".into(), ..Session::default() };
    store.next(session::Command::Create(Box::new(session)));

    let permissions = Permissions::new(&Rules::parse(rules).unwrap(), Access::Deny);
    let mut entry = Entry::from(commands.into_iter().map(Into::into).collect::<Vec<_>>());
    let permit = Permit::new(&mut entry, &permissions, store.view());
    permit.map_or_else(|it| it.to_string(), |_| "none".to_owned())
}

fn node(name: &str) -> Registration {
    Registration { node: name.into(), address: "10.0.0.1".into(), ..Registration::default() }
}

fn service(id: &str, name: &str) -> Registration {
    let service = Service { id: id.into(), name: name.into(), ..Service::default() };
    Registration { services: vec![service], ..node("n1") }
}

fn check(id: &str, service_id: &str) -> Check {
    Check { id: id.into(), service_id: service_id.into(), ..Check::default() }
}

#[test]
fn deleting_a_tree_needs_the_permission_for_all_keys_below_it() {
    let rules = r#"key_prefix "a/" { policy = "write" } key "a/b/c" { policy = "read" }"#;
    let delete = |prefix: &'static str| [kv::Command::DeleteTree { prefix: prefix.into() }];
    assert_eq!(missing(rules, delete("a/c/")), "none");
    assert_eq!(missing(rules, delete("a/b/")), r#"'key:write' on "a/b/""#);
}

#[test]
fn each_operation_of_a_transaction_needs_its_permission() {
    let rules = r#"key "a" { policy = "write" } key "b" { policy = "read" }"#;
    let delete = |key: &'static str| txn::Command::Kv(kv::Command::Delete { key: key.into() });
    let absent = |key| txn::Command::Read(txn::Read::CheckNotExists(Bytes::from_static(key)));
    assert_eq!(missing(rules, [delete("a"), absent(b"b")]), "none");
    assert_eq!(missing(rules, [delete("a"), delete("b")]), r#"'key:write' on "b""#);
    assert_eq!(missing(rules, [delete("a"), absent(b"c")]), r#"'key:read' on "c""#);
}

#[test]
fn a_registration_needs_the_permissions_for_the_rows_that_it_adds_and_replaces() {
    let rules = r#"service "web" { policy = "write" } node "n2" { policy = "write" }
        service "db" { policy = "read" } node "n1" { policy = "read" }"#;
    let web = || service("web-1", "web");
    let with_check = |id, service| Registration { checks: vec![check(id, service)], ..web() };
    let (n1, db) = (r#"'node:write' on "n1""#, r#"'service:write' on "db""#);
    let cases = [
        (with_check("web-alive", "web-1"), "none"),
        (node("n2"), "none"),
        (Registration { address: "10.0.0.9".into(), ..web() }, n1),
        (Registration { id: Some(NODE_ID), ..node("n2") }, n1),
        (with_check("disk", ""), n1),
        (service("db-1", "web"), db),
        (with_check("other", "db-1"), db),
        (with_check("db-alive", "web-1"), db),
    ];
    for (registration, want) in cases {
        assert_eq!(missing(rules, [registration.clone()]), want, "{registration:?}");
    }
}

#[test]
fn removing_a_service_needs_the_permission_for_the_service_or_for_its_node() {
    let node = Deregistration { node: "n1".into(), ..Deregistration::default() };
    let db = || [Deregistration { service_id: "db-1".into(), ..node.clone() }];
    let rules = r#"service "db" { policy = "write" }"#;
    assert_eq!(missing(rules, db()), "none");
    assert_eq!(missing(r#"node "n1" { policy = "write" }"#, db()), "none");
    assert_eq!(missing(r#"service "db" { policy = "read" }"#, db()), r#"'service:write' on "db""#);
    assert_eq!(missing("", db()), r#"'service:write' on "<hidden>""#);
    assert_eq!(
        missing(&format!(r#"{rules} node "n1" {{ policy = "read" }}"#), [node]),
        r#"'node:write' on "n1""#
    );
}

#[test]
fn a_session_is_protected_by_the_name_of_its_node() {
    let destroy = || [session::Command::Destroy(SESSION)];
    assert_eq!(missing(r#"session "n1" { policy = "write" }"#, destroy()), "none");
    assert_eq!(
        missing(r#"session "n1" { policy = "read" }"#, destroy()),
        r#"'session:write' on "n1""#
    );
}
