use proptest::prelude::*;

use super::*;
use crate::catalog::{Check, Node, Service};
use crate::entry::Envelope;
use crate::script::{command, read};
use crate::{Entry as LogEntry, Format, Store};

proptest! {
    #[test]
    fn a_read_has_the_same_reply_in_a_log_entry(
        commands in prop::collection::vec(command(), 0..20),
        read in read(),
    ) {
        let mut store = Store::default();
        commands.iter().for_each(|it| _ = store.next(it));
        let reply = store.view().all().read(&read);
        let applied = store.next(Command::Read(read));
        prop_assert_eq!((applied.outcomes, applied.touched), (vec![reply], vec![]));
    }
}

fn set(key: &'static str, value: &'static str) -> Command {
    Command::Kv(kv::Command::Set { key: key.into(), value: value.into(), flags: 0 })
}

/// Executes a transaction, and shows the replies.
fn transact(store: &mut Store, operations: Vec<Command>) -> Vec<String> {
    let commands: Vec<crate::Command> = operations.into_iter().map(Into::into).collect();
    let applied = store.next(LogEntry { atomic: true, ..commands.into() });
    let show = |it: &Row| match it {
        Row::Key(it) => {
            let [key, value] = [it.key(), it.value()].map(String::from_utf8_lossy);
            format!("{key}={value}@{}", it.modify())
        }
        Row::Catalog(it) => format!("{}@{}", it.name(), it.modify()),
    };
    let reply = |it: &Outcome| match it {
        Ok(Reply::Rows(rows)) => rows.iter().map(show).collect::<Vec<_>>().join(" "),
        Ok(other) => format!("{other:?}"),
        Err(refusal) => refusal.text.clone(),
    };
    applied.outcomes.iter().map(reply).collect()
}

#[test]
fn an_operation_sees_the_changes_of_earlier_ones() {
    let mut store = Store::default();
    let operations = vec![
        set("a/1", "x"),
        Command::Read(Read::Get("a/1".into())),
        set("a/2", "y"),
        Command::Kv(kv::Command::Delete { key: "a/1".into() }),
        Command::Read(Read::GetTree("a/".into())),
        Command::Read(Read::CheckNotExists("a/1".into())),
    ];
    // A write replies with a row without its value.
    assert_eq!(
        transact(&mut store, operations),
        ["a/1=@1", "a/1=x@1", "a/2=@1", "", "a/2=y@1", ""]
    );
}

#[test]
fn each_failed_operation_has_its_text_and_nothing_changes() {
    let mut store = Store::default();
    transact(&mut store, vec![set("a", "x")]);
    let index = Index(9);
    let (key, value) = (|| Bytes::from("a"), Bytes::new());
    let operations = vec![
        set("a", "y"),
        Command::Kv(kv::Command::Cas { key: key(), value, flags: 0, index }),
        Command::Kv(kv::Command::DeleteCas { key: key(), index }),
        Command::Read(Read::Get("b".into())),
        Command::Read(Read::CheckIndex { key: key(), index }),
        Command::Read(Read::CheckIndex { key: "b".into(), index }),
        Command::Read(Read::CheckSession { key: key(), session: Some(SessionId::default()) }),
        Command::Read(Read::CheckNotExists(key())),
    ];
    let want = [
        "a=@2",
        r#"failed to set key "a", index is stale"#,
        r#"failed to delete key "a", index is stale"#,
        r#"key "b" doesn't exist"#,
        r#"failed index check for key "a", current modify index 2 != 9"#,
        r#"failed to check index, key "b" doesn't exist"#,
        r#"failed session check for key "a", current session "" != "00000000-0000-0000-0000-000000000000""#,
        r#"key "a" exists"#,
    ];
    assert_eq!(transact(&mut store, operations), want);
    assert_eq!(transact(&mut store, vec![Command::Read(Read::Get(key()))]), ["a=x@1"]);
}

#[test]
fn rows_of_the_catalog_are_written_and_removed_one_by_one() {
    use catalog::Row::{Check as CheckRow, Node as NodeRow, Service as ServiceRow};

    let (node, id) = ("n1".to_owned(), "s".to_owned());
    let put = |row, cas: Option<u64>| Command::Put { row, cas: cas.map(Index) };
    let remove = |row, cas: Option<u64>| Command::Remove { row, cas: cas.map(Index) };
    let new_node = || NodeRow(Node { name: "n1".into(), ..Node::default() }.into());
    let service = |port| {
        let service = Service { id: "s".into(), name: "web".into(), port, ..Service::default() };
        ServiceRow { node: "n1".into(), service: service.into() }
    };
    let check = |service_id: &str| {
        let (node, id, service_id) = ("n1".to_owned(), "c".to_owned(), service_id.to_owned());
        CheckRow(Check { node, id, service_id, ..Check::default() }.into())
    };
    let of_service = RowName::Service { node: node.clone(), id };
    let of_node = RowName::Node { name: node, id: None };
    let mut store = Store::default();
    let cases = [
        (vec![put(service(1), None)], vec!["Missing node registration"]),
        (
            vec![put(new_node(), Some(0)), put(check("s"), None)],
            vec![r#"node "n1"@2"#, "Missing service registration"],
        ),
        (
            vec![put(new_node(), Some(0)), put(service(1), Some(0)), put(check("s"), None)],
            vec![r#"node "n1"@3"#, r#"service "s" on node "n1"@3"#, r#"check "c" on node "n1"@3"#],
        ),
        (
            vec![put(service(2), Some(2)), remove(of_service.clone(), Some(2))],
            vec![
                r#"failed to set service "s" on node "n1", index is stale"#,
                r#"failed to delete service "s" on node "n1", index is stale"#,
            ],
        ),
        (vec![put(service(2), Some(3))], vec![r#"service "s" on node "n1"@5"#]),
        (
            vec![remove(of_node.clone(), Some(3)), Command::Read(Read::Catalog(of_service))],
            vec!["", r#"service "s" on node "n1" doesn't exist"#],
        ),
        (vec![remove(of_node.clone(), None), remove(of_node.clone(), None)], vec!["", ""]),
        (vec![remove(of_node, Some(0))], vec![r#"failed to delete node "n1", index is stale"#]),
    ];
    for (operations, want) in cases {
        let text = format!("{operations:?}");
        assert_eq!(transact(&mut store, operations), want, "{text}");
        assert_eq!(store.view().check_integrity(), Ok(()));
    }
}

fn node_row(name: &str) -> catalog::Row {
    catalog::Row::Node(Node { name: name.into(), ..Node::default() }.into())
}

fn service_row(tag: &str, port: i64) -> catalog::Row {
    let (id, name, tags) = ("s".into(), "web".into(), vec![tag.into()]);
    let service = Service { id, name, tags, port, ..Service::default() };
    catalog::Row::Service { node: "n1".into(), service: service.into() }
}

fn check_row(output: &str) -> catalog::Row {
    let (node, id, service_id, output) = ("n1".into(), "c".into(), "s".into(), output.into());
    catalog::Row::Check(Check { node, id, service_id, output, ..Check::default() }.into())
}

/// Writes rows and then uses a condition on the check, which was written at index 1. Returns the format that the state
/// names for this, and whether the transaction succeeds in the formats 3 and 4.
fn with_condition(rows: &[catalog::Row], conditional: &Command) -> (u64, [bool; 2]) {
    let put = |row: &catalog::Row| Command::Put { row: row.clone(), cas: None };
    let commands = rows.iter().map(put).chain([conditional.clone()]).map(crate::Command::from);
    let entry = LogEntry { atomic: true, ..commands.collect::<Vec<_>>().into() };
    let registered = || {
        let mut store = Store::default();
        let rows = [node_row("n1"), service_row("v1", 80), check_row("")];
        transact(&mut store, rows.iter().map(put).collect());
        store
    };
    let succeeds = |format| {
        let envelope = Envelope { format, mark: None };
        let (_, applied) = registered().apply_logged(Index(2), (envelope, &entry), None);
        applied.outcomes.iter().all(Result::is_ok)
    };
    let format = registered().view().format_for_conditions(&entry);
    (format.0, [Format::THIRD, Format::FOURTH].map(succeeds))
}

#[test]
fn from_format_4_a_condition_on_a_check_ignores_the_copies_that_its_entry_has_updated() {
    let conditionals = |index| {
        let (row, cas) = (check_row("new"), Some(Index(index)));
        [Command::Remove { row: row.name(), cas }, Command::Put { row, cas }]
    };
    let (tagged, renamed) = (|tag| service_row(tag, 80), || node_row("N1"));
    for it in &conditionals(1) {
        assert_eq!(with_condition(&[tagged("v2")], it), (4, [false, true]));
        assert_eq!(with_condition(&[renamed()], it), (4, [false, true]));
        assert_eq!(with_condition(&[tagged("v2"), renamed(), tagged("v3")], it).1, [false, true]);
        // What succeeds in an earlier format does not raise it.
        assert_eq!(with_condition(&[service_row("v1", 81), node_row("n1")], it), (1, [true, true]));
        // A write of the check itself counts, in either order.
        assert_eq!(with_condition(&[tagged("v2"), check_row("other")], it).1, [false, false]);
        assert_eq!(with_condition(&[check_row("other"), tagged("v2")], it).1, [false, false]);
    }
    for stale in &conditionals(7) {
        assert_eq!(with_condition(&[tagged("v2")], stale), (1, [false, false]));
    }
}
