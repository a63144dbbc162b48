//! The differences between two sets of keys.

use super::entry::{Entry, Expiry, Parts};
use super::{Availability, Changes, Table};
use crate::change_log::BeforeAfter;
use crate::difference::pairs;
use crate::session::{LOCK_DELAY_MAX, Session};
use crate::table::{Snapshot, Tx};

/// The rows of the keys whose existence, value or flags differ between two sorted lists.
pub(crate) fn differences<'a>(
    old: impl IntoIterator<Item = &'a Entry>,
    new: impl IntoIterator<Item = &'a Entry>,
) -> impl Iterator<Item = BeforeAfter<&'a Entry>> {
    let content = |it: &'a Entry| (it.value(), it.flags());
    pairs(old, new, |it| it.key()).filter(move |[old, new]| old.map(content) != new.map(content))
}

/// Gives a key the value and flags of the second row, or deletes it, as a client's write would.
pub(crate) fn apply_difference(tx: &mut Tx<'_>, difference: BeforeAfter<&Entry>) {
    match difference {
        [_, Some(new)] => tx.state.kv.set(new.key(), new.value(), new.flags(), &mut tx.effects),
        [Some(old), None] => tx.state.kv.delete(old.key(), &mut tx.effects),
        [None, None] => {}
    }
}

/// The rows of each key before and after [`restore_keys`], apart from their locks, indexes and TTLs.
pub(crate) fn restored_rows<'a>(
    state: &'a Snapshot,
    backup: &'a Snapshot,
) -> impl Iterator<Item = BeforeAfter<&'a Entry>> {
    pair_with_saved(&state.kv, backup).map(|[old, saved]| {
        let stays = old.is_some_and(|it| is_in_use(&state.kv, it)) || is_copy(state, [old, saved]);
        if stays { [old, old] } else { [old, saved] }
    })
}

/// Whether a key comes from the primary datacenter.
fn is_copy(state: &Snapshot, [old, saved]: BeforeAfter<&Entry>) -> bool {
    old.or(saved).is_some_and(|it| state.is_shared(it.key())) && state.is_secondary()
}

/// Pairs the current rows with those of a backup whose sessions have ended.
fn pair_with_saved<'a>(
    current: &'a Table,
    backup: &'a Snapshot,
) -> impl Iterator<Item = BeforeAfter<&'a Entry>> {
    let saved =
        backup.kv.list(b"").filter(|it| holder(backup, it).is_none_or(|it| !it.delete_keys));
    pairs(current.list(b""), saved, |it| it.key())
}

fn holder<'a>(state: &'a Snapshot, row: &Entry) -> Option<&'a Session> {
    state.all().session(row.session()?).1
}

/// Makes the keys equal to those of a backup whose sessions have ended. Keys that are in use, and copies from the primary
/// datacenter, stay as they are.
pub(crate) fn restore_keys(tx: &mut Tx<'_>, backup: &Snapshot) {
    let (current, mut has_gaps) = (tx.state.kv.clone(), false);
    for (count, rows) in pair_with_saved(&current, backup).enumerate() {
        let noted = tx.effects.key_changes_len();
        match rows {
            [Some(old), _] if is_in_use(&current, old) => {}
            _ if is_copy(tx.state, rows) => {}
            [old, Some(saved)] => {
                let saved = saved.parts();
                let before = old.map_or_else(|| Parts::absent(saved.key), Entry::parts);
                let expiry = saved.expiry.filter(|_| !tx.state.is_shared(saved.key));
                let ttl = expiry.map(|it| it.due.since(backup.clock));
                let expiry =
                    ttl.map(|ttl| Expiry { due: tx.state.clock + ttl, at: tx.stamp + ttl });
                let lock_index = before.lock_index.max(saved.lock_index.min(backup.index.0));
                let Parts { value, flags, .. } = saved;
                let new = Parts { value, flags, lock_index, lock: None, expiry, ..before };
                tx.state.kv.put(old, new, &mut tx.effects);
            }
            [_, None] => apply_difference(tx, rows),
        }
        // All readers start again after a restore, so none needs the tombstones of a large one, and only the history and the
        // other datacenters need each change.
        if TOMBSTONES_SIZE_MAX < tx.state.kv.tombstones.size {
            tx.state.kv.reap(tx.effects.at);
        }
        let is_needed = |key| tx.state.kv_history.covers(key) || tx.state.is_shared(key);
        let is_needed = rows.iter().flatten().any(|it| is_needed(it.key()));
        if NOTED_MAX <= count && !is_needed && tx.effects.forget_key_changes(noted) {
            has_gaps = true;
        }
    }
    if has_gaps {
        tx.state.kv.changes = Changes::new(tx.effects.at);
    }
    // A holder in the backup may still be working, because it has not noticed the loss of its cluster.
    for (_, row) in backup.all().locked_keys() {
        let delay =
            holder(backup, row).map(|it| it.lock_delay.min(LOCK_DELAY_MAX)).unwrap_or_default();
        if !delay.is_zero() && tx.state.lock_availability(row.key()) == Availability::Free {
            tx.state.kv.delay_lock(row.key(), tx.state.clock + delay);
        }
    }
}

/// Whether a key is locked, or lists the holders of a semaphore. Clients keep that list in the key `.lock`, and
/// each of them locks a key beside it.
fn is_in_use(kv: &Table, entry: &Entry) -> bool {
    let semaphore = entry.key().strip_suffix(b".lock").filter(|it| it.ends_with(b"/"));
    entry.lock().is_some() || semaphore.is_some_and(|it| kv.list(it).any(|it| it.lock().is_some()))
}

/// For how many keys a restore notes the changes, which take as much memory as short keys do.
const NOTED_MAX: usize = 20_000;

/// The [size](crate::size) of the tombstones that a restore may leave. They count for the quota.
const TOMBSTONES_SIZE_MAX: usize = 1 << 20;

#[test]
fn a_large_restore_leaves_few_tombstones_and_no_index_goes_back() {
    use crate::table::Effects;
    use tribune_base::id::Index;

    let (mut state, mut backup) = (Snapshot::default(), Snapshot::default());
    for it in [&mut state, &mut backup] {
        it.kv.set(b"0/stays", b"", 0, &mut Effects::new(Index(1)));
    }
    state.kv.set(b"0/old", b"", 0, &mut Effects::new(Index(1)));
    state.kv.delete_tree(b"0/o", &mut Effects::new(Index(2)));
    for key in (0..50_000).map(|n| format!("{n}/old")) {
        state.kv.set(key.as_bytes(), b"", 0, &mut Effects::new(Index(5)));
    }
    let effects = Effects::new(Index(6));
    restore_keys(&mut Tx { state: &mut state, stamp: Default::default(), effects }, &backup);
    assert!(state.size() <= backup.size() + TOMBSTONES_SIZE_MAX, "{}", state.size());
    assert_eq!([state.kv.index_of(b"0/old"), state.kv.index_under(b"0/")], [Index(6); 2]);
}

#[test]
fn a_large_restore_does_not_note_each_change_and_the_change_log_says_so() {
    use crate::table::Effects;
    use tribune_base::id::Index;

    let mut backup = Snapshot::default();
    for n in 0..NOTED_MAX + 5 {
        backup.kv.set(n.to_string().as_bytes(), b"", 0, &mut Effects::new(Index(5)));
    }
    let (mut state, effects) = (Snapshot::default(), Effects::new(Index(6)));
    let mut tx = Tx { state: &mut state, stamp: Default::default(), effects };
    restore_keys(&mut tx, &backup);
    assert_eq!(tx.effects.key_changes_len(), NOTED_MAX);
    assert_eq!(state.kv.list(b"").count(), NOTED_MAX + 5);
    assert_eq!([5, 6].map(|it| state.kv.changes.covers(Index(it))), [false, true]);
}

#[test]
fn a_lock_index_that_would_overflow_is_not_restored() {
    use crate::table::Effects;
    use tribune_base::id::Index;

    let mut backup = Snapshot { index: Index(5), ..Snapshot::default() };
    let row = Parts { lock_index: u64::MAX, ..Parts::absent(b"a") };
    backup.kv.put(None, row, &mut Effects::new(Index(5)));
    let (mut state, effects) = (Snapshot::default(), Effects::new(Index(6)));
    restore_keys(&mut Tx { state: &mut state, stamp: Default::default(), effects }, &backup);
    assert_eq!(state.kv.get(b"a").map(Entry::lock_index), Some(5));
}
