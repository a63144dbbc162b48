use proptest::prelude::*;

use super::*;
use crate::script::{history_command, key, keys, kv_command};
use crate::{Entry as LogEntry, Store};

type Rows = Vec<(Vec<u8>, Vec<u8>, u64)>;

fn rows(entries: Vec<&Entry>) -> Rows {
    entries.into_iter().map(|it| (it.key().to_vec(), it.value().to_vec(), it.flags())).collect()
}

fn configure(prefix: &'static str, versions_max: u32, seconds: u64) -> Command {
    let age_max = Duration::from_secs(seconds);
    Command::Configure(vec![Rule { prefix: prefix.into(), versions_max, age_max }])
}

fn set(key: &'static str, value: &'static str) -> kv::Command {
    kv::Command::Set { key: key.into(), value: value.into(), flags: 0 }
}

/// A store, and the naive model of its history: the whole state after each entry. Entries are a second apart.
struct Model {
    store: Store,
    states: Vec<Snapshot>,
}

impl Model {
    fn new() -> Self {
        Self { store: Store::default(), states: vec![Snapshot::default()] }
    }

    fn apply(&mut self, entry: impl Into<LogEntry>) -> Vec<Outcome> {
        let millis = self.states.len() as u64 * 1_000;
        let entry = LogEntry { stamp: WallTime(millis), clock: LeaderTime(millis), ..entry.into() };
        let outcomes = self.store.next(entry).outcomes;
        self.states.push(self.store.snapshot());
        outcomes
    }

    fn expected(&self, keys: &Keys, index: usize) -> Rows {
        let all = self.states[index].all().kv_list(b"").1;
        rows(all.filter(|it| keys.contains(it.0)).map(|it| it.1).collect())
    }

    /// The answers of the history for an index, and for a time before the next entry.
    fn answers(&self, keys: &Keys, index: usize) -> [Result<Rows, Gap>; 2] {
        let moments = [
            Moment::Index(Index(index as u64)),
            Moment::Time(WallTime(index as u64 * 1_000 + 500)),
        ];
        moments.map(|at| self.store.view().all().kv_as_of(keys, at).map(rows))
    }

    fn indexes(&self, key: Bytes) -> Vec<u64> {
        let versions = self.store.view().all().kv_versions(&Keys::one(key)).unwrap();
        versions.iter().map(|it| it.index.0).collect()
    }
}

fn entries() -> impl Strategy<Value = Vec<Vec<crate::Command>>> {
    let command =
        prop_oneof![3 => kv_command().prop_map_into(), 1 => history_command().prop_map_into()];
    prop::collection::vec(prop::collection::vec(command, 1..4), 1..25)
}

proptest! {
    #[test]
    fn the_history_never_gives_a_wrong_answer(entries in entries(), keys in keys()) {
        let mut model = Model::new();
        for entry in entries {
            model.apply(entry);
            for index in 0..model.states.len() {
                for answer in model.answers(&keys, index).into_iter().flatten() {
                    prop_assert_eq!(answer, model.expected(&keys, index), "at {}", index);
                }
            }
        }
        prop_assert_eq!(Store::restore(model.store.view().to_chunks()), Ok(model.store));
    }

    #[test]
    fn keys_can_be_read_and_rolled_back_within_the_limits(
        before in prop::collection::vec(kv_command(), 0..10),
        after in prop::collection::vec(kv_command(), 0..20),
        keys in keys(),
        back in 0..20_usize,
    ) {
        let mut model = Model::new();
        before.into_iter().for_each(|it| _ = model.apply(it));
        model.apply(configure("", 21, back as u64));
        let back = back.min(after.len());
        after.into_iter().for_each(|it| _ = model.apply(vec![it.into(), Command::Expire.into()]));
        let now = model.states.len() - 1;
        let want = model.expected(&keys, now - back);
        prop_assert_eq!(model.answers(&keys, now - back), [Ok(want.clone()), Ok(want.clone())]);

        let to = Moment::Index(Index((now - back) as u64));
        model.apply(Command::Rollback { keys: keys.clone(), to, cas: None });
        prop_assert_eq!(model.expected(&keys, now + 1), want);
        let mut changed = model.store.view().kv_changes().since(Index(now as u64));
        prop_assert!(changed.all(|it| keys.contains(it.key())));
    }

    #[test]
    fn a_key_has_its_newest_versions(
        commands in prop::collection::vec(kv_command(), 0..60), key in key(), max in 1..4_u32,
    ) {
        let mut model = Model::new();
        model.apply(configure("", max, 100));
        commands.into_iter().for_each(|it| _ = model.apply(it));
        let row = |index: u64| model.states[index as usize].all().kv_get(&key).1;
        let changes = (1..model.states.len() as u64).rev().filter(|it| row(it - 1) != row(*it));
        prop_assert_eq!(model.indexes(key.clone()), changes.take(max as usize).collect::<Vec<_>>());
    }
}

#[test]
fn old_versions_and_deleted_keys_are_removed_but_the_current_version_stays() {
    let mut model = Model::new();
    model.apply(configure("", 9, 2));
    model.apply(vec![set("kept", "1").into(), set("gone", "1").into()]);
    model.apply(vec![set("kept", "2").into(), kv::Command::Delete { key: "gone".into() }.into()]);
    model.apply(Command::Expire);
    assert_eq!(model.indexes("gone".into()), [3, 2]);
    model.apply(Command::Expire);
    assert_eq!((model.indexes("kept".into()), model.indexes("gone".into())), (vec![3], vec![]));
    assert_eq!(model.store.view().expiries().count(), 0);
}

#[test]
fn a_write_outside_of_the_rules_does_not_change_the_history() {
    let mut store = Store::default();
    store.next(configure("a/", 9, 9));
    let before = store.view().kv_history.clone();
    assert_eq!(store.next(set("b", "1")).touched.len(), 1);
    assert_eq!(store.view().kv_history, before);
}

#[test]
fn times_do_not_go_back_with_the_clock_of_a_new_leader() {
    let mut store = Store::default();
    store.next(configure("", 9, 9));
    store.next(LogEntry { stamp: WallTime(9), ..set("a", "1").into() });
    store.next(LogEntry { stamp: WallTime(5), ..set("b", "1").into() });
    let then = store.view().all().kv_as_of(&Keys::under("".into()), Moment::Time(WallTime(7)));
    assert_eq!(then, Ok(Vec::new()));
}

#[test]
fn the_version_of_a_write_with_a_ttl_has_its_expiry() {
    let mut store = Store::default();
    store.next(configure("", 5, 60));
    let limit = kv::Command::Limit { key: "a".into(), ttl: Duration::from_secs(5) };
    let applied = store.next(vec![set("a", "x").into(), limit.into()]);
    let row = store.view().all().kv_get(b"a").1.cloned();
    let versions = store.view().all().kv_versions(&Keys::one("a".into())).unwrap();
    assert_eq!((versions.len(), &versions[0].entry), (1, &row));
    assert_eq!(applied.touched[0], ChangedTopic::Key { old: None, new: row });
}
