use super::*;
use crate::Status::{Critical, Passing};
use crate::{ChangedTopic, Deregistration, Entry, Registration, Service, Store};

const SETTINGS: Settings = Settings {
    keeps: true,
    percent: 50,
    instances_min: 3,
    window: Duration::from_secs(30),
    duration: Duration::from_secs(300),
};

/// An instance of `web` on each of the nodes `a` to `e`, with the passing checks `node` and `own`.
fn store() -> Store {
    let mut store = Store::default();
    store.next(Command::Configure(Some(SETTINGS)));
    set(&mut store, 0, "abcde", "node", Passing);
    set(&mut store, 0, "abcde", "own", Passing);
    store
}

/// Sets a check on these nodes, and returns the nodes of the instances that are kept afterwards.
fn set(store: &mut Store, second: u64, nodes: &str, id: &str, status: Status) -> String {
    for node in nodes.chars() {
        let services = vec![Service { id: "web".into(), name: "Web".into(), ..Service::default() }];
        let service_id = if id == "own" { "web" } else { "" }.into();
        let checks = vec![Check { id: id.into(), service_id, status, ..Check::default() }];
        let registration =
            Registration { node: node.into(), services, checks, ..Registration::default() };
        store.next(Entry {
            clock: LeaderTime(second * 1_000),
            ..catalog::Command::Register(registration).into()
        });
    }
    kept(store)
}

fn kept(store: &Store) -> String {
    let saved = Store::restore(store.view().to_chunks()).unwrap();
    assert_eq!(saved.view().mass_failure, store.view().mass_failure);
    let rows = store.view().all();
    let kept = rows.statuses("web").filter(|it| rows.mass_failure_keeps(it.0, it.1));
    kept.map(|it| it.0.node.name.as_str()).collect()
}

#[test]
fn instances_are_kept_while_most_of_them_are_critical() {
    let store = &mut store();
    assert_eq!(set(store, 1, "ab", "own", Critical), "");
    assert_eq!(set(store, 2, "bc", "node", Critical), "abc");
    assert_eq!(set(store, 99, "d", "own", Critical), "abcd");
    assert_eq!(set(store, 99, "ab", "own", Passing), "bcd");
    assert_eq!(set(store, 99, "b", "node", Passing), "");
}

#[test]
fn earlier_failures_neither_count_nor_are_kept() {
    let store = &mut store();
    set(store, 1, "ab", "own", Critical);
    assert_eq!(set(store, 32, "abcd", "node", Critical), "");
    assert_eq!(set(store, 33, "e", "node", Critical), "cde");
}

#[test]
fn maintenance_is_no_failure_and_takes_a_kept_instance_out() {
    assert_eq!(set(&mut store(), 1, "abcde", catalog::NODE_MAINTENANCE, Critical), "");
    let store = &mut store();
    set(store, 1, "abc", "own", Critical);
    assert_eq!(set(store, 1, "a", catalog::NODE_MAINTENANCE, Critical), "bc");
}

#[test]
fn removed_instances_leave_no_rows() {
    let store = &mut store();
    set(store, 1, "abc", "own", Critical);
    for node in ["a", "b", "c"] {
        store.next(catalog::Command::Deregister(Deregistration {
            node: node.into(),
            ..Deregistration::default()
        }));
    }
    assert_eq!(store.view().mass_failure, Table { settings: Some(SETTINGS), ..Table::default() });
}

#[test]
fn the_end_of_the_protection_wakes_blocking_queries() {
    let report = Some(Settings { keeps: false, ..SETTINGS });
    for command in [Command::Expire, Command::Configure(None), Command::Configure(report)] {
        let store = &mut store();
        set(store, 1, "abc", "own", Critical);
        let (clock, _) = store.view().expiries().next().unwrap();
        assert_eq!(clock, LeaderTime(301_000));
        let touched = store.next(Entry { clock, ..command.into() }).touched;
        let topic = catalog::Topic::health("web").into();
        assert_eq!(store.view().index_of(&topic), store.index());
        assert!(touched.contains(&ChangedTopic::Topic(topic)));
        assert_eq!(kept(store), "");
    }
}

#[test]
fn an_expiry_wakes_no_query_of_another_mass_failure() {
    for (format, is_raised) in [(Format::SECOND, true), (Format::THIRD, false)] {
        let store = &mut store();
        set(store, 1, "abc", "own", Critical);
        let (mut state, at) = (Snapshot { format, ..store.snapshot() }, store.index().next());
        let mut tx =
            Tx { state: &mut state, stamp: Default::default(), effects: table::Effects::new(at) };
        Snapshot::apply(&mut tx, &Command::Expire.into()).unwrap();
        let topic = catalog::Topic::health("web").into();
        assert_eq!(tx.state.index_of(&topic) == at, is_raised, "as in earlier releases");
        assert!(!tx.effects.into_touched().contains(&ChangedTopic::Topic(topic)));
    }
}

#[test]
fn a_watch_sees_only_the_beginning_and_the_end() {
    let (store, mut watch) = (&mut store(), Watch::default());
    let steps =
        [("ab", Critical), ("c", Critical), ("d", Critical), ("ab", Passing), ("c", Passing)];
    let seen = steps.map(|(nodes, status)| {
        set(store, 1, nodes, "own", status);
        String::from_iter(watch.changed(store.view()))
    });
    assert_eq!(seen, ["", "web", "", "web", ""]);
}
