use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use tribune_base::id::SessionId;
use tribune_base::time::Instant;

use super::*;
use crate::catalog::{Name, fold};
use crate::script::{answer, command, entry, topics};
use crate::{ChangedTopic, Command, HealthInstance, Node, Reply, Topic, WatchId, Watches, kv};

/// The topics among `topics` whose queries wake.
fn woken(topics: &[Topic], touched: &[ChangedTopic]) -> BTreeSet<Topic> {
    let mut watches = Watches::default();
    for (n, topic) in topics.iter().enumerate() {
        watches.park(WatchId(n as u64), topic.clone(), Instant::NEVER);
    }
    let ids = touched.iter().flat_map(|it| watches.touch(it)).collect::<Vec<_>>();
    ids.into_iter().map(|id| topics[id.0 as usize].clone()).collect()
}

/// The value of a key, its numbers and its holder.
type Key = (Vec<u8>, [u64; 4], Option<SessionId>);

/// The parts of a key whose changes are recorded. A renewed TTL is not recorded.
fn content(entry: &kv::Entry) -> Key {
    let numbers = [entry.flags(), entry.lock_index(), entry.create().0, entry.modify().0];
    (entry.value().to_vec(), numbers, entry.session())
}

fn keys(state: &Snapshot) -> BTreeMap<Vec<u8>, Key> {
    state.all().kv_list(b"").1.map(|(key, entry)| (key.to_vec(), content(entry))).collect()
}

/// All nodes by name, and all instances of services by node and id.
fn catalog_rows(state: &Snapshot) -> (BTreeMap<Name, Node>, BTreeMap<(Name, String), String>) {
    let nodes = state.all().nodes().1.map(|it| (fold(&it.name), it.clone())).collect();
    let services: BTreeSet<_> = state.all().services().1.into_keys().map(fold).collect();
    let instances = services.iter().flat_map(|it| state.all().health_service(it).1);
    (nodes, instances.map(|it| instance(&it)).collect())
}

fn instance(it: &HealthInstance<'_>) -> ((Name, String), String) {
    ((fold(&it.node.name), it.service.id.clone()), format!("{it:?}"))
}

proptest! {
    /// Blocking queries depend on this.
    #[test]
    fn exactly_the_topics_whose_answer_changed_are_touched(
        entries in prop::collection::vec(entry(), 1..15)
    ) {
        let topics = topics();
        let mut store = Store::default();
        let answers = |state: &Snapshot| -> Vec<_> {
            topics.iter().map(|it| (state.index_of(it), answer(state, it))).collect()
        };
        let mut before = answers(store.view());
        for entry in entries {
            let applied = store.next(&entry);
            let woken = woken(&topics, &applied.touched);
            let after = answers(store.view());
            for (topic, (old, new)) in topics.iter().zip(before.iter().zip(&after)) {
                prop_assert!(old.0 <= new.0, "{topic:?} went back from {} to {}", old.0, new.0);
                prop_assert!(Index(1) <= new.0);
                if old.1 != new.1 {
                    prop_assert!(woken.contains(topic), "{topic:?} missed {entry:?}");
                    prop_assert_eq!(new.0, store.index(), "{:?}", topic);
                } else {
                    // The commands of an entry may undo each other.
                    let may_cancel_out = 1 < entry.commands.len();
                    prop_assert!(may_cancel_out || !woken.contains(topic), "{topic:?}: {entry:?}");
                }
            }
            before = after;
            prop_assert_eq!(store.view().check_integrity(), Ok(()));
        }
    }

    /// Clients that request all changes after an index depend on this.
    #[test]
    fn the_changes_since_an_index_turn_its_rows_into_the_current_rows(
        entries in prop::collection::vec(entry(), 1..20), then: prop::sample::Index,
    ) {
        let mut store = Store::default();
        let states = entries.iter().map(|it| (store.next(it), store.snapshot()).1);
        let states: Vec<_> = states.collect();
        let (then, now) = (then.get(&states), store.view());

        let mut rows = keys(then);
        for change in now.kv_changes().since(then.index()) {
            prop_assert_eq!(rows.remove(change.key()), change.old.as_ref().map(content));
            rows.extend(change.new.iter().map(|it| (it.key().to_vec(), content(it))));
        }
        prop_assert_eq!(rows, keys(now));

        let (mut nodes, mut instances) = catalog_rows(then);
        for change in now.catalog_changes().since(then.index()) {
            if let Some(rows) = change.node(now.all()) {
                let [old, new] = rows.map(|it| it.map(|it| (fold(&it.name), it.clone())));
                prop_assert_eq!(old.as_ref().and_then(|it| nodes.remove(&it.0)), old.map(|it| it.1));
                nodes.extend(new);
            }
            for rows in change.health(now.all(), |_| true) {
                let [old, new] = rows.map(|it| it.as_ref().map(instance));
                prop_assert_eq!(old.as_ref().and_then(|it| instances.remove(&it.0)), old.map(|it| it.1));
                instances.extend(new);
            }
        }
        prop_assert_eq!((nodes, instances), catalog_rows(now));
    }

    #[test]
    fn a_repeated_registration_changes_nothing(
        commands in prop::collection::vec(command(), 0..10),
        registration in crate::script::registration(),
    ) {
        let mut store = Store::default();
        commands.iter().for_each(|it| _ = store.next(it));
        let command = Command::from(registration);
        store.next(&command);
        let before = store.snapshot();
        let again = store.next(&command);
        prop_assert_eq!(again.touched, []);
        prop_assert_eq!(&Snapshot { index: store.index(), ..before }, store.view());
    }

    #[test]
    fn a_failed_command_changes_nothing(commands in prop::collection::vec(command(), 1..20)) {
        let mut store = Store::default();
        for command in commands {
            let before = store.snapshot();
            let applied = store.next(&command);
            if applied.outcomes.iter().any(has_failed) {
                prop_assert_eq!(applied.touched, []);
                prop_assert_eq!(&Snapshot { index: store.index(), ..before }, store.view());
            }
        }
    }

    #[test]
    fn an_atomic_entry_changes_everything_or_nothing(
        commands in prop::collection::vec(command(), 0..10),
        entry in prop::collection::vec(command(), 0..5),
    ) {
        let mut store = Store::default();
        commands.iter().for_each(|it| _ = store.next(it));
        // The model: the same commands in an entry that is not atomic.
        let mut model = Store::from(store.snapshot());
        let wanted = model.next(entry.clone());
        let succeeds = !wanted.outcomes.iter().any(has_failed);
        let before = store.snapshot();
        let applied = store.next(Entry { atomic: true, ..entry.into() });
        prop_assert_eq!(&applied.outcomes, &wanted.outcomes);
        if succeeds {
            prop_assert_eq!((&store, applied), (&model, wanted));
        } else {
            prop_assert_eq!(applied.touched, []);
            // The log has the entry in its format, also if it fails.
            let format = model.view().format;
            prop_assert_eq!(&Snapshot { index: store.index(), format, ..before }, store.view());
        }
    }

    #[test]
    fn later_entries_do_not_change_a_snapshot(
        commands in prop::collection::vec(entry(), 0..20),
        more in prop::collection::vec(entry(), 1..10),
    ) {
        let mut store = Store::default();
        commands.iter().for_each(|it| _ = store.next(it));
        let snapshot = store.snapshot();
        let digest = snapshot.digest();
        more.iter().for_each(|it| _ = store.next(it));
        prop_assert_eq!(snapshot.digest(), digest);
        prop_assert_ne!(store.view().digest(), digest);
    }
}

#[test]
#[should_panic(expected = "applied 3 after 3")]
fn an_index_is_applied_once() {
    let mut store = Store::default();
    store.apply(Index(3), &Vec::new().into());
    store.apply(Index(3), &Vec::new().into());
}

fn cas(key: &'static str, index: u64) -> Command {
    let (key, value) = (key.into(), "x".into());
    Command::from(kv::Command::Cas { key, value, flags: 0, index: Index(index) })
}

#[test]
fn an_entry_has_an_outcome_for_each_command() {
    let mut store = Store::default();
    let applied = store.next(vec![cas("a", 0), cas("a", 9), cas("b", 0)]);
    assert_eq!(applied.outcomes, [Ok(Reply::Done), Ok(Reply::Unmet), Ok(Reply::Done)]);
    assert_eq!(store.view().key_count(), 2);
}

#[test]
fn an_atomic_entry_with_a_failed_command_changes_nothing() {
    let mut store = Store::default();
    let commands = vec![cas("a", 0), cas("a", 9), cas("b", 0)];
    let applied = store.next(Entry { atomic: true, ..commands.into() });
    assert_eq!(applied.outcomes, [Ok(Reply::Done), Ok(Reply::Unmet), Ok(Reply::Done)]);
    assert_eq!(applied.touched, []);
    assert_eq!((store.view().key_count(), store.index()), (0, Index(1)));
}

#[test]
fn a_snapshot_may_be_read_on_any_thread() {
    fn check<T: Clone + Send + Sync + 'static>() {}
    check::<Snapshot>();
}

#[test]
fn a_snapshot_counts_its_keys_and_tombstones() {
    let mut store = Store::default();
    let set = |key: &'static str| {
        let (key, value) = (key.into(), "x".into());
        Command::from(kv::Command::Set { key, value, flags: 0 })
    };
    ["a/1", "a/2", "b", "c"].into_iter().for_each(|key| _ = store.next(set(key)));
    store.next(Command::from(kv::Command::Delete { key: "b".into() }));
    store.next(Command::from(kv::Command::DeleteTree { prefix: "a/".into() }));
    assert_eq!((store.view().key_count(), store.view().tombstone_count()), (1, 2));
    store.next(Command::from(kv::Command::ReapTombstones { through: store.index() }));
    assert_eq!((store.view().key_count(), store.view().tombstone_count()), (1, 0));
}

#[cfg(feature = "planted-bugs")]
#[test]
#[allow(clippy::print_stdout, reason = "`sim` collects the output in a table")]
fn planted_bugs_are_caught() {
    use tribune_base::bug::{self, Bug};

    let with_deleted_tree = || {
        let mut store = Store::default();
        let (key, value) = (bytes::Bytes::from("a/b"), bytes::Bytes::from("x"));
        store.next(Command::from(kv::Command::Set { key: key.clone(), value, flags: 0 }));
        let deleted = store.next(Command::from(kv::Command::DeleteTree { prefix: key }));
        (store, deleted.touched.len())
    };
    let is_restored = || {
        let (store, _) = with_deleted_tree();
        Store::restore(store.view().to_chunks()).as_ref() == Ok(&store)
    };
    assert_eq!((with_deleted_tree().1, is_restored()), (1, true));
    assert_eq!(bug::with(Bug::K08, with_deleted_tree).1, 0, "the deletion of a tree wakes a query");
    println!("planted K08 | a deleted tree wakes");
    assert!(!bug::with(Bug::S07, is_restored), "the snapshot has the tombstones");
    println!("planted S07 | a snapshot holds everything");
    assert!(
        bug::with(Bug::K14, || std::panic::catch_unwind(
            an_atomic_entry_with_a_failed_command_changes_nothing
        ))
        .is_err()
    );
    println!("planted K14 | an atomic entry changes everything or nothing");
}
