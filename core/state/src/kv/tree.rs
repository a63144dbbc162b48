//! The deletion of all keys under a prefix.
//!
//! It removes whole [blocks](super::blocks). Only keys with a lock, a TTL, a history or a blocking query cost work
//! of their own. An earlier [`Snapshot`] keeps the rows, and the thread that drops the last one
//! frees them.

use std::fmt;
use std::sync::Arc;

use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::tree::Key;

use super::blocks::{Blocks, Totals};
use super::{Changes, Entry, Table};
use crate::table::{Effects, Snapshot};

/// The keys that the deletion of a prefix has removed. There is at least one.
#[derive(Clone)]
pub struct DeletedTree {
    prefix: Key,
    /// All rows before the deletion.
    before: Blocks,
    totals: Totals,
}

impl DeletedTree {
    /// The prefix.
    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// The deleted rows whose keys start with `prefix`, in order.
    pub fn rows<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Entry> {
        let longer = if prefix.len() < self.prefix.len() { &self.prefix } else { prefix };
        let overlaps = longer.starts_with(prefix) && longer.starts_with(&self.prefix);
        overlaps.then(|| self.before.list_from(longer, longer)).into_iter().flatten()
    }

    /// Whether a key was deleted.
    pub fn contains(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && self.before.get(key).is_some()
    }

    /// Adds the deletions to the change log. If they alone would overflow it, it begins after them instead.
    pub(super) fn record(&self, at: Index, changes: &mut Changes) {
        if Changes::can_hold(self.totals.count, self.totals.len) {
            self.rows(b"").for_each(|it| changes.push(at, Some(it.clone()), None, it.len()));
        } else {
            *changes = Changes::new(at);
        }
    }
}

impl Snapshot {
    /// References that keep the keys in memory, a few thousand each. With them, the keys can be freed in steps.
    pub fn key_blocks(&self) -> Vec<Arc<dyn Send + Sync>> {
        self.kv.rows.shares()
    }
}

impl Table {
    pub(super) fn delete_tree(&mut self, prefix: &[u8], effects: &mut Effects) {
        if self.list(prefix).next().is_none() {
            return;
        }
        let before = self.rows.clone();
        before.indexed(prefix).for_each(|it| self.unindex(it, effects));
        let totals = self.rows.remove_under(prefix);
        if !bug!(K08) {
            effects.delete_tree(DeletedTree { prefix: prefix.into(), before, totals });
        }
        for tombstones in [&mut self.tombstones, &mut self.prefix_tombstones] {
            let inside: Vec<Key> = tombstones.prefix(prefix).map(|(key, _)| key.clone()).collect();
            for key in inside {
                tombstones.remove(&key);
            }
        }
        self.prefix_tombstones.insert(prefix, effects.at);
        self.newest = effects.at;
    }
}

impl PartialEq for DeletedTree {
    fn eq(&self, other: &Self) -> bool {
        self.prefix == other.prefix && self.rows(b"").eq(other.rows(b""))
    }
}

impl Eq for DeletedTree {}

impl fmt::Debug for DeletedTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.rows(b"")).finish()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::super::Command;
    use crate::script::entry;
    use crate::{Snapshot, Store};

    fn changes(state: &Snapshot) -> Vec<Vec<u8>> {
        let log = state.kv_changes().since(Default::default());
        log.map(|it| format!("{} {:?} {:?}", it.at, it.old, it.new).into()).collect()
    }

    proptest! {
        /// Earlier releases delete one key after the other.
        #[test]
        fn only_the_tombstones_differ_from_those_after_the_deletion_of_each_key(
            entries in prop::collection::vec(entry(), 1..30), prefix in "[ab]?/?",
        ) {
            let mut tree = Store::default();
            entries.iter().for_each(|it| _ = tree.next(it));
            let (mut each, prefix) = (Store::from(tree.snapshot()), Bytes::from(prefix));
            let keys = tree.view().kv.list(&prefix).map(|it| Bytes::copy_from_slice(it.key()));
            each.next(keys.map(|key| Command::Delete { key }.into()).collect::<Vec<crate::Command>>());
            tree.next(Command::DeleteTree { prefix });
            let [tree, each] = [tree, each].map(|it| {
                let mut state = it.snapshot();
                (state.kv.tombstones, state.kv.prefix_tombstones) = Default::default();
                (state.size(), changes(&state), state)
            });
            prop_assert_eq!(tree, each);
        }
    }

    #[test]
    fn the_blocks_of_an_earlier_state_are_the_last_owners_of_deleted_keys() {
        let mut store = Store::default();
        for key in ["a/1", "a/2", "a/3", "a/4", "b/1", "b/2"] {
            store.next(Command::Set { key: key.into(), value: Bytes::new(), flags: 0 });
        }
        let blocks = store.view().key_blocks();
        store.next(Command::DeleteTree { prefix: "a/".into() });
        assert_eq!(blocks.iter().map(std::sync::Arc::strong_count).collect::<Vec<_>>(), [1, 1, 2]);
    }

    #[test]
    fn the_change_log_begins_after_a_deletion_that_it_cannot_hold() {
        for (count, is_covered) in [(10, true), (20, false)] {
            let (mut store, value) = (Store::default(), Bytes::from(vec![0; 1 << 20]));
            for key in (0..count).map(|n| format!("a/{n}").into()) {
                store.next(Command::Set { key, value: value.clone(), flags: 0 });
            }
            let before = store.index();
            store.next(Command::DeleteTree { prefix: "a/".into() });
            let log = store.view().kv_changes();
            assert_eq!((log.covers(before), log.covers(store.index())), (is_covered, true));
            assert_eq!(log.since(before).count(), if is_covered { count } else { 0 });
        }
    }
}
