use proptest::prelude::*;
use tribune_base::id::SessionId;
use tribune_base::time::WallTime;

use super::*;
use crate::catalog::SERF_HEALTH;
use crate::kv_history::{self, Keys, Moment, Rule};
use crate::script::{answer, entry, topics};
use crate::{Check, Entry, Registration, Session, Status, Store, kv, session};

const ID: Uuid = Uuid(1);

fn store(entries: impl IntoIterator<Item = Entry>) -> Store {
    let mut store = Store::default();
    entries.into_iter().for_each(|it| _ = store.next(it));
    store
}

fn upload(backup: &Snapshot) -> Vec<Command> {
    (0..)
        .zip(backup.to_chunks())
        .map(|(number, bytes)| Command::Chunk { id: ID, number, bytes })
        .collect()
}

fn commit() -> Command {
    Command::Commit { id: ID, parts: Part::ALL.into(), guard: None }
}

fn restore(store: &mut Store, backup: &Store) {
    for command in upload(backup.view()).into_iter().chain([commit()]) {
        assert_eq!(store.next(command).outcomes, [Ok(Reply::Done)]);
    }
}

fn set(key: &'static str, value: impl Into<Bytes>) -> Entry {
    kv::Command::Set { key: key.into(), value: value.into(), flags: 0 }.into()
}

fn node(name: &str, check: &str, status: Status) -> Entry {
    let checks = vec![Check { id: check.into(), status, ..Check::default() }];
    crate::Command::from(Registration { node: name.into(), checks, ..Default::default() }).into()
}

/// The entries with which a new session locks a key.
fn lock(id: u128, key: &'static str, delete_keys: bool) -> [Entry; 3] {
    let session = SessionId(Uuid(id));
    let row = Session { id: session, node: "n1".into(), delete_keys, ..Session::default() };
    let acquire =
        kv::Command::Acquire { key: key.into(), value: id.to_string().into(), flags: 0, session };
    [
        node("n1", SERF_HEALTH, Status::Passing),
        session::Command::Create(row.into()).into(),
        acquire.into(),
    ]
}

fn values(state: &Snapshot) -> Vec<(&[u8], &[u8])> {
    state.all().kv_list(b"").1.map(|(key, it)| (key, it.value())).collect()
}

proptest! {
    #[test]
    fn a_restore_is_one_ordinary_change_and_leaves_no_difference(
        saved in prop::collection::vec(entry(), 0..20), current in prop::collection::vec(entry(), 0..20),
    ) {
        let (backup, mut store) = (store(saved), store(current));
        let before = store.snapshot();
        restore(&mut store, &backup);
        let (backup, after) = (backup.view(), store.view());
        prop_assert!(backup.index() < after.index());
        for topic in topics() {
            let has_changed = answer(&before, &topic) != answer(after, &topic);
            let least = if has_changed { after.index() } else { before.index_of(&topic) };
            prop_assert!(least <= after.index_of(&topic), "{topic:?}");
        }
        if before.session_count() + backup.session_count() == 0 {
            prop_assert_eq!(values(after), values(backup));
            prop_assert_eq!(after.all().prepared_queries().1.count(), backup.all().prepared_queries().1.count());
            prop_assert_eq!(preview(after, backup, &Part::ALL), []);
        }
        prop_assert_eq!(Store::restore(after.to_chunks()), Ok(store));
    }
}

#[test]
fn an_upload_survives_restarts_and_repeated_steps_and_changes_nothing_before_its_commit() {
    let backup = store(["a", "b", "c"].map(|key| set(key, vec![7; 70_000])));
    let mut store = store([set("d", "1")]);
    for chunk in upload(backup.view()) {
        assert!(store.next(commit()).outcomes[0].is_err());
        store.next(chunk.clone());
        store = Store::restore(store.view().to_chunks()).unwrap();
        assert_eq!(store.next(chunk).outcomes, [Ok(Reply::Done)]);
        assert_eq!(store.view().key_count(), 1);
    }
    store.next(commit());
    assert_eq!(values(store.view()), values(backup.view()));
    store.next(set("e", "1"));
    assert_eq!(store.next(commit()).outcomes, [Ok(Reply::Done)]);
    assert_eq!(store.view().key_count(), 4);
}

#[test]
fn an_abandoned_upload_expires_and_is_in_no_backup() {
    let mut store = store(upload(&Snapshot::default()).into_iter().map(Entry::from));
    let accepts = |it: &Snapshot| Store::default().next(upload(it).remove(0)).outcomes[0].is_ok();
    assert!(accepts(&store.view().to_backup()) && !accepts(store.view()));
    let (_, abort) = store.view().expiries().next().unwrap();
    store.next(abort);
    assert_eq!(store.view().restore, Table::default());
}

#[test]
fn a_new_cluster_continues_after_the_indexes_that_the_lost_one_can_have_used() {
    let mut lost = Store::default();
    lost.apply(Index(500), &Entry { stamp: WallTime(1_000), ..set("a", "1") });
    let mut store = store(upload(lost.view()).into_iter().map(Entry::from));
    store.next(Entry { stamp: WallTime(3_000), ..commit().into() });
    lock(1, "a", false).into_iter().for_each(|it| _ = store.next(it));
    let token = store.view().all().kv_get(b"a").1.unwrap().lock().unwrap().acquired;
    assert_eq!((token, store.index()), (Index(2_000_504), Index(5)));
}

#[test]
fn a_restore_neither_takes_a_lock_from_its_holder_nor_returns_one() {
    let backup =
        store([lock(1, "held", false), lock(2, "freed", false), lock(3, "gone", true)].concat());
    let mut store = store(lock(4, "held", false));
    let held = store.view().all().kv_get(b"held").1.cloned().unwrap();
    restore(&mut store, &backup);
    let locked: Vec<_> = store.view().all().locked_keys().map(|it| it.1).collect();
    assert_eq!((locked, store.view().session_count()), (vec![&held], 1));
    assert_eq!(values(store.view()), [(&b"freed"[..], &b"2"[..]), (b"held", b"4")]);
}

#[test]
fn a_restore_makes_no_dead_node_healthy() {
    use Status::{Critical, Passing};
    let agents = ["alive", "failed", "gone"].map(|it| node(it, SERF_HEALTH, Passing));
    let backup = store(agents.into_iter().chain([node("external", "ping", Passing)]));
    let mut store = store([
        node("alive", SERF_HEALTH, Passing),
        node("failed", SERF_HEALTH, Critical),
        node("joined", SERF_HEALTH, Passing),
        node("external", "ping", Critical),
        node("surplus", "ping", Passing),
    ]);
    restore(&mut store, &backup);
    let nodes = |status| -> Vec<_> {
        store
            .view()
            .all()
            .checks_in_state(Some(status))
            .1
            .iter()
            .map(|it| it.node.as_str())
            .collect()
    };
    assert_eq!(nodes(Passing), ["alive", "joined"]);
    assert_eq!(nodes(Critical), ["external", "failed", "gone"]);
}

#[test]
fn a_restored_key_has_the_rest_of_its_ttl() {
    let limit = kv::Command::Limit { key: "a".into(), ttl: Duration::from_secs(10) };
    let at = |millis| Entry { clock: LeaderTime(millis), ..Vec::new().into() };
    let backup = store([set("a", "1"), limit.into(), at(4_000)]);
    let mut store = store([at(100_000)]);
    restore(&mut store, &backup);
    assert_eq!(store.view().expiries().next().unwrap().0, LeaderTime(106_000));
}

#[test]
fn a_cluster_keeps_its_history_and_a_new_one_takes_that_of_the_backup() {
    let rule = Rule { prefix: "".into(), versions_max: 9, age_max: Duration::from_secs(9) };
    let on = Entry::from(kv_history::Command::Configure(vec![rule]));
    let backup = store([on.clone(), set("a", "saved"), set("a", "2")]);
    for (mut store, want) in [(store([on.clone()]), "saved"), (store([on, set("a", "own")]), "own")]
    {
        restore(&mut store, &backup);
        let then = store.view().all().kv_as_of(&Keys::under("".into()), Moment::Index(Index(2)));
        assert_eq!(then.unwrap()[0].value(), want.as_bytes());
    }
}

#[test]
fn the_history_refuses_the_indexes_of_a_lost_cluster() {
    let rule = Rule { prefix: "".into(), versions_max: 9, age_max: Duration::from_secs(9) };
    let mut store = store([kv_history::Command::Configure(vec![rule]).into(), set("probe", "1")]);
    let mut lost = Store::default();
    lost.apply(Index(500), &set("a", "1"));
    restore(&mut store, &lost);
    let knows =
        |at| store.view().all().kv_as_of(&Keys::under("".into()), Moment::Index(Index(at))).is_ok();
    assert_eq!([2, 400, 501].map(knows), [true, false, true]);
    assert_eq!(store.view().restored_at(), Index(501));
}

/// A state in which a session with a lock delay of 15 seconds holds the key `a`.
fn with_delayed_lock(delete_keys: bool) -> Store {
    let [node, _, acquire] = lock(1, "a", delete_keys);
    let (id, lock_delay) = (SessionId(Uuid(1)), Duration::from_secs(15));
    let row = Session { id, node: "n1".into(), lock_delay, delete_keys, ..Session::default() };
    store([node, session::Command::Create(row.into()).into(), acquire])
}

#[test]
fn a_lock_that_is_held_in_the_backup_gets_its_delay() {
    let mut store = Store::default();
    restore(&mut store, &with_delayed_lock(false));
    assert_eq!(store.view().lock_availability(b"a"), kv::Availability::Delayed(LeaderTime(15_000)));
}

#[test]
fn a_restored_lock_delay_survives_a_restart_of_a_server_that_never_had_a_key() {
    let mut store = Store::default();
    restore(&mut store, &with_delayed_lock(true));
    let restarted = Store::restore(store.view().to_chunks()).unwrap();
    assert_eq!(restarted.view().key_count(), 0);
    assert_eq!(
        restarted.view().lock_availability(b"a"),
        kv::Availability::Delayed(LeaderTime(15_000))
    );
}

#[test]
fn a_restore_keeps_the_holders_of_a_semaphore_that_is_in_use() {
    let lists = [set("used/.lock", "1"), set("unused/.lock", "")];
    let mut store = store(lock(1, "used/1", true).into_iter().chain(lists));
    restore(&mut store, &Store::default());
    assert_eq!(values(store.view()), [(&b"used/.lock"[..], &b"1"[..]), (b"used/1", b"1")]);
}

#[test]
fn a_restore_evicts_what_the_backup_has_evicted_and_spares_a_successor_with_the_same_name() {
    use tribune_base::id::NodeId;

    use crate::trust::Command::{Confirm, Evict};
    use crate::trust::Holder;

    let confirm = |id, name: &str| {
        let id = NodeId(Uuid(id));
        Entry::from(Confirm(Holder { id, name: name.into(), is_server: false, version: 1 }))
    };
    let evict = |name: &str| Entry::from(Evict(name.into()));
    let backup = store([confirm(1, "a"), evict("a"), confirm(2, "b"), evict("b")]);
    let chunks = upload(backup.view());
    let run = |chunks: &[Command], parts: &[Part]| {
        let current = [confirm(3, "b"), node("b", SERF_HEALTH, Status::Passing)];
        let mut store = store(current.into_iter().chain(chunks.iter().cloned().map(Entry::from)));
        let mut entry = Entry::from(Command::Commit { id: ID, parts: parts.into(), guard: None });
        entry.supplement_restore(store.view(), None, WallTime(0));
        store.next(entry);
        assert!(store.view().all().node("b").1.is_some());
        store.view().all().holders().map(|it| (it.holder.id.0.0, it.is_evicted)).collect::<Vec<_>>()
    };
    assert_eq!(run(&chunks, &Part::ALL), [(1, true), (2, true), (3, false)]);
    assert_eq!(run(&chunks, &[Part::Kv]), [(3, false)]);
    // The last byte is the count of the records, without which the backup is incomplete.
    let bytes = backup.view().to_chunks().concat();
    let bytes = Bytes::copy_from_slice(&bytes[..bytes.len() - 1]);
    assert_eq!(run(&[Command::Chunk { id: ID, number: 0, bytes }], &Part::ALL), [(3, false)]);
}

#[test]
fn the_jump_follows_from_the_time_of_the_archive_also_after_a_wrong_clock() {
    const WEEK: u64 = 7 * 24 * 3_600;
    const NOW: u64 = 3_000 * WEEK;
    // The seconds at the last entry and at the backup, and the age that results.
    for (written, taken, age) in [
        (NOW - 9, NOW - 5, 9),
        (NOW + 3_600, NOW - 5, 5),
        (NOW + 3_600, NOW + 3_605, WEEK),
        (1, NOW - 5, WEEK + 5),
    ] {
        let [written, taken, now] = [written, taken, NOW].map(|it| WallTime(it * 1_000));
        let lost = store(["a", "b"].map(|it| Entry { stamp: written, ..set(it, vec![7; 70_000]) }));
        let chunks = lost.view().to_chunks().into_iter().map(|it| with_right_age(it, taken, now));
        let mut store = store(
            (0..)
                .zip(chunks)
                .map(|(number, bytes)| Command::Chunk { id: ID, number, bytes }.into()),
        );
        store.next(Entry { stamp: now, ..commit().into() });
        assert_eq!(store.view().index(), Index(age * 1_000_000 + 3));
        assert_eq!(values(store.view()), values(lost.view()));
    }
    let damaged = Bytes::from_static(b"\x82\x0d\xff");
    assert_eq!(with_right_age(damaged.clone(), WallTime(1), WallTime(2)), damaged);
}

#[test]
fn a_leader_of_an_earlier_release_reads_a_commit_without_its_guard() {
    #[derive(Debug, Decode, Encode, PartialEq)]
    #[cbor(flat)]
    enum Earlier {
        #[n(2)]
        Commit(#[n(0)] Uuid, #[n(1)] Vec<Part>),
    }
    let guard =
        Guard { origin: "dc2".into(), is_forced: false, deleted_tokens: DeletedTokens::Count };
    let guarded = Command::Commit { id: ID, parts: Part::ALL.into(), guard: Some(guard.into()) };
    let earlier: Earlier = cbor::decode(&cbor::encode(&guarded)).unwrap();
    assert_eq!(cbor::encode(&earlier), cbor::encode(&commit()));
}
