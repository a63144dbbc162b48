use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::Store;
use crate::script::{key, kv_command};

/// A map and a list of changes, from which the model computes each answer by brute force.
#[derive(Default)]
struct Model {
    live: BTreeMap<Bytes, (Bytes, u64, Index)>,
    /// Each written or deleted key, and whether it stands for all keys under it.
    events: Vec<(Index, Bytes, bool)>,
}

impl Model {
    fn apply(&mut self, at: Index, command: &Command) -> bool {
        let modify = |key| self.live.get(key).map_or(Index(0), |it: &(_, _, Index)| it.2);
        match command.clone() {
            Command::Set { key, value, flags } => self.set(at, key, value, flags),
            Command::Cas { key, value, flags, index } => {
                if modify(&key) != index {
                    return false;
                }
                self.set(at, key, value, flags);
            }
            Command::Delete { key } => self.delete(at, key),
            Command::DeleteCas { key, index } => {
                if self.live.contains_key(&key) && modify(&key) != index {
                    return false;
                }
                self.delete(at, key);
            }
            Command::DeleteTree { prefix } => {
                let before = self.live.len();
                self.live.retain(|key, _| !key.starts_with(&prefix));
                if self.live.len() < before {
                    self.events.push((at, prefix, true));
                }
            }
            other @ (Command::ReapTombstones { .. }
            | Command::Acquire { .. }
            | Command::Release { .. }
            | Command::Enqueue(_)
            | Command::Withdraw { .. }
            | Command::Limit { .. }
            | Command::Expire) => unreachable!("the model does not know {other:?}"),
        }
        true
    }

    fn set(&mut self, at: Index, key: Bytes, value: Bytes, flags: u64) {
        if self.live.get(&key).is_none_or(|it| (&it.0, it.1) != (&value, flags)) {
            self.live.insert(key.clone(), (value, flags, at));
            self.events.push((at, key, false));
        }
    }

    fn delete(&mut self, at: Index, key: Bytes) {
        if self.live.remove(&key).is_some() {
            self.events.push((at, key, false));
        }
    }

    /// The newest change to `key`, or to any key if `key` never changed.
    fn index_of(&self, key: &[u8]) -> Index {
        self.newest(|it, tree| it == key || tree && key.starts_with(it))
    }

    /// The newest change under `prefix`, or to any key if there never was one.
    fn index_under(&self, prefix: &[u8]) -> Index {
        self.newest(|it, tree| it.starts_with(prefix) || tree && prefix.starts_with(it))
    }

    fn newest(&self, which: impl Fn(&[u8], bool) -> bool) -> Index {
        let matching = self.events.iter().filter(|(_, key, tree)| which(key, *tree)).map(|it| it.0);
        let any = self.events.iter().map(|it| it.0);
        matching.max().or_else(|| any.max()).unwrap_or(Index(1))
    }
}

proptest! {
    #[test]
    fn the_kv_table_agrees_with_the_naive_model(
        commands in prop::collection::vec(kv_command(), 1..40),
        probe in key(),
    ) {
        let mut store = Store::default();
        let mut model = Model::default();
        for command in commands {
            let at = store.index().next();
            let holds = store.next(command.clone()).outcomes == [Ok(Reply::Done)];
            prop_assert_eq!(model.apply(at, &command), holds);

            let kv = &store.view().kv;
            let parts = |it: &Entry| (Bytes::copy_from_slice(it.value()), it.flags(), it.modify());
            let got = kv.list(b"").map(|it| (Bytes::copy_from_slice(it.key()), parts(it)));
            let want = model.live.iter().map(|(key, row)| (key.clone(), row.clone()));
            prop_assert!(got.eq(want), "after {command:?}");
            prop_assert_eq!(kv.index_of(&probe), model.index_of(&probe), "{:?}", &probe);
            prop_assert_eq!(kv.index_under(&probe), model.index_under(&probe), "{:?}", &probe);
            prop_assert_eq!(store.view().check_integrity(), Ok(()));
        }
    }
}

/// Applies commands at the indexes 10, 20, 30, …
fn store(commands: &[Command]) -> Store {
    let mut store = Store::default();
    for (n, command) in commands.iter().enumerate() {
        store.apply(Index(10 * (n as u64 + 1)), &command.clone().into());
    }
    store
}

fn table(commands: &[Command]) -> Table {
    store(commands).view().kv.clone()
}

fn set(key: &'static str, value: &'static str) -> Command {
    Command::Set { key: key.into(), value: value.into(), flags: 0 }
}

fn delete(key: &'static str) -> Command {
    Command::Delete { key: key.into() }
}

fn delete_tree(prefix: &'static str) -> Command {
    Command::DeleteTree { prefix: prefix.into() }
}

#[test]
fn writing_an_equal_value_changes_no_index() {
    let kv = table(&[set("a", "x"), set("b", "x"), set("a", "x")]);
    assert_eq!((kv.index_of(b"a"), kv.newest), (Index(10), Index(20)));
}

#[test]
fn a_condition_compares_the_index_of_the_last_change() {
    let cas = |key: &'static str, index| Command::Cas {
        key: key.into(),
        value: "new".into(),
        flags: 0,
        index: Index(index),
    };
    let delete_cas =
        |key: &'static str, index| Command::DeleteCas { key: key.into(), index: Index(index) };
    let cases = [
        ("set if it is unchanged", cas("a", 10), true),
        ("set if it was changed", cas("a", 9), false),
        ("create if it exists", cas("a", 0), false),
        ("create if it is absent", cas("b", 0), true),
        ("set if it is absent", cas("b", 7), false),
        ("delete if it is unchanged", delete_cas("a", 10), true),
        ("delete if it was changed", delete_cas("a", 9), false),
        ("delete at zero", delete_cas("a", 0), false),
        ("delete if it is absent", delete_cas("b", 7), true),
    ];
    for (name, command, want) in cases {
        let outcomes = store(&[set("a", "x")]).next(command).outcomes;
        assert_eq!(outcomes == [Ok(Reply::Done)], want, "{name}");
    }
}

#[test]
fn a_deleted_key_has_the_index_of_its_deletion() {
    let history = [
        set("a/1", "x"),   // 10
        set("a/2", "x"),   // 20
        set("b", "x"),     // 30
        delete("a/2"),     // 40
        set("c", "x"),     // 50
        delete_tree("a/"), // 60
        set("c", "y"),     // 70
    ];
    let kv = table(&history);
    let cases = [("a/1", 60), ("a/2", 60), ("a/never", 60), ("b", 30), ("b/x", 70), ("z", 70)];
    for (key, want) in cases {
        assert_eq!(kv.index_of(key.as_bytes()), Index(want), "key {key}");
    }
    let cases = [("a", 60), ("a/", 60), ("a/1/x", 60), ("b", 30), ("c", 70), ("z", 70), ("", 70)];
    for (prefix, want) in cases {
        assert_eq!(kv.index_under(prefix.as_bytes()), Index(want), "prefix {prefix}");
    }
    assert_eq!(
        (kv.tombstones.len(), kv.prefix_tombstones.len()),
        (0, 1),
        "the deletion of a/ replaces that of a/2"
    );
}

#[test]
fn no_index_goes_back_when_tombstones_are_reaped() {
    let mut kv = table(&[set("a/1", "x"), set("a/2", "x"), delete("a/2"), set("b", "x")]);
    assert_eq!(kv.index_under(b"a/"), Index(30));
    kv.reap(Index(29));
    assert_eq!(kv.tombstones.len(), 1, "it is newer than the reaped ones");
    kv.reap(Index(30));
    assert_eq!(kv.tombstones.len(), 0);
    assert_eq!(kv.index_under(b"a/"), Index(30), "not back to 10");
    assert_eq!(kv.index_of(b"a/1"), Index(10));
    assert_eq!(kv.index_of(b"a/2"), Index(40), "the newest change to any key");
}

#[test]
fn an_empty_table_has_an_index() {
    let kv = table(&[]);
    assert_eq!((kv.index_of(b"a"), kv.index_under(b"")), (Index(1), Index(1)));
}

#[cfg(feature = "planted-bugs")]
#[test]
#[allow(clippy::print_stdout, reason = "`sim` collects the output in a table")]
fn planted_bugs_are_caught() {
    use tribune_base::bug::{self, Bug};

    let a_deleted_key_keeps_its_index = || {
        let kv = table(&[set("a", "x"), delete("a"), set("b", "x")]);
        assert_eq!(kv.index_of(b"a"), Index(20));
    };
    a_deleted_key_keeps_its_index();
    let cases: [(Bug, &str, fn()); 3] = [
        (
            Bug::K01,
            "a condition compares the index of the last change",
            a_condition_compares_the_index_of_the_last_change,
        ),
        (Bug::K10, "a deleted key keeps its index", a_deleted_key_keeps_its_index),
        (
            Bug::K11,
            "writing an equal value changes no index",
            writing_an_equal_value_changes_no_index,
        ),
    ];
    for (bug, name, test) in cases {
        let caught = std::panic::catch_unwind(|| bug::with(bug, test)).is_err();
        assert!(caught, "no test noticed {}: {}", bug.id(), bug.title());
        println!("planted {} | {name}", bug.id());
    }
}
