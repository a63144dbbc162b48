use tribune_acl::{Access, Permissions, Rules, Visibility};

use super::*;
use crate::catalog::Mesh;
use crate::{Registration, Service, Store};

fn entry(kind: &str, name: &str) -> crate::Command {
    let entry = ConfigEntry { kind: kind.into(), name: name.into(), ..ConfigEntry::default() };
    Command::SetEntry { entry: entry.into(), cas: None }.into()
}

fn intention(id: u128, source: &str, destination: &str) -> crate::Command {
    let (id, source, destination) = (Uuid(id), source.into(), destination.into());
    Command::CreateIntention(Intention { id, source, destination, ..Intention::default() }.into())
        .into()
}

fn proxy(destination: &str) -> crate::Command {
    let mesh = Some(Mesh { destination: destination.into(), ..Mesh::default() }.into());
    let service =
        Service { id: destination.into(), name: "proxy".into(), mesh, ..Service::default() };
    Registration { node: "n1".into(), services: vec![service], ..Registration::default() }.into()
}

fn store() -> Store {
    let mut store = Store::default();
    store.next(vec![
        entry("service-defaults", "web"),
        entry("service-defaults", "db"),
        entry(PROXY_DEFAULTS, "global"),
    ]);
    store.next(vec![intention(1, "web", "db"), intention(2, "mail", "db"), intention(3, "*", "*")]);
    store.next(vec![proxy("web"), proxy("db")]);
    store
}

fn permissions() -> Permissions {
    let rules = r#"node "n1" { policy = "read" }
        service "proxy" { policy = "write" }
        service "web" { policy = "write" intentions = "write" }"#;
    Permissions::new(&Rules::parse(rules).unwrap(), Access::Deny)
}

#[test]
fn each_change_needs_the_permission_for_its_destination() {
    let cases = [
        (entry("service-defaults", "Web"), ""),
        (entry("service-defaults", "db"), r#"'service:write' on "db""#),
        (entry(INGRESS_GATEWAY, "web"), "'mesh:write'"),
        (intention(9, "db", "web"), ""),
        (intention(9, "web", "proxy"), r#"'intention:write' on "proxy""#),
        (intention(9, "web", "*"), r#"'intention:write' on """#),
        (intention(1, "db", "web"), r#"'intention:write' on "db""#),
        (Command::DeleteIntention(Uuid(1)).into(), r#"'intention:write' on "db""#),
        (proxy("web"), ""),
        (proxy("db"), r#"'service:write' on "db""#),
    ];
    for (command, want) in cases {
        let denied = permissions().check(|it| store().view().needs(&command, it)).err();
        assert_eq!(denied.map(|it| it.to_string()).unwrap_or_default(), want, "{command:?}");
    }
}

#[test]
fn a_caller_sees_only_the_rows_of_its_services() {
    let (store, visibility) = (store(), Visibility::Filtered(permissions()));
    let rows = store.view().reader(&visibility);
    assert_eq!(rows.config_entries().map(|it| &it.name).collect::<Vec<_>>(), ["global", "web"]);
    assert_eq!(rows.config_entry("service-defaults", "db"), None);
    assert_eq!(rows.intentions().map(|it| it.id.0).collect::<Vec<_>>(), [1]);
    assert_eq!(rows.intention(Uuid(2)), None);
    let names = ["web", "db"];
    assert_eq!(names.map(|it| rows.routed(it, Route::Connect).len()), [1, 0]);
    assert_eq!(names.map(|it| rows.intentions_of(it, false).map(|it| it.len())), [Some(1), None]);
    assert_eq!(names.map(|it| rows.allows_connection("mail", it, true)), [Some(false), None]);
}

#[test]
fn a_restore_writes_only_the_rows_that_differ() {
    let backup = Store::restore(store().view().to_chunks()).unwrap();
    let mut store = store();
    store.next(vec![
        entry("service-defaults", "new"),
        intention(1, "a", "b"),
        intention(4, "web", "db"),
    ]);
    let changes =
        crate::restore::preview(store.view(), backup.view(), &[crate::restore::Part::Mesh]);
    let changes: Vec<_> = changes.iter().map(|it| (it.action, it.name.as_str())).collect();
    assert_eq!(
        changes,
        [("delete", "service-defaults/new"), ("delete", "a => b"), ("update", "web => db")]
    );
}
