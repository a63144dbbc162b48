//! The size that the history will have after a change of keys.
//!
//! A rollback that has no room gets the status 507. Restores and deletions work anyway, and the leader logs a warning
//! if they remove versions. A deletion removes only versions of the rules that cover its keys.

use bytes::Bytes;
use tribune_base::time::WallTime;

use super::{Rule, Table, Version, outermost};
use crate::change_log::BeforeAfter;
use crate::difference::pairs;
use crate::entry::Author;
use crate::kv::Entry;
use crate::size;
use crate::table::Snapshot;

/// The rows of a key before and after a change. At least one exists.
pub(crate) type KeyChange<'a> = BeforeAfter<&'a Entry>;

/// The key that changes.
pub(crate) fn key_of<'a>([old, new]: &KeyChange<'a>) -> &'a [u8] {
    new.or(*old).map_or(&[], Entry::key)
}

impl Snapshot {
    /// The rows under `prefix` that have a history. The others take no time.
    pub(crate) fn recorded_rows<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Entry> {
        let starts = outermost(&self.kv_history.scopes).into_iter().filter_map(move |it| {
            if it.starts_with(prefix) { Some(it) } else { prefix.starts_with(it).then_some(prefix) }
        });
        starts.flat_map(|it| self.all().kv_from(it, it)).map(|it| it.1)
    }
}

impl Table {
    /// At most how much a change of a key with a history adds to the state.
    pub(crate) fn growth(&self, change: KeyChange<'_>, author: Option<&Author>) -> usize {
        let key = Bytes::copy_from_slice(key_of(&change));
        let count = if self.of(&key).next().is_some() { 1 } else { 2 };
        let versions: usize = self.sizes_of(&key, Some(change), author).take(count).sum();
        let [old, new] = change.map(|it| it.map_or(0, |it| size::of_key(it.key(), it.value())));
        (versions + new).saturating_sub(old)
    }

    /// The sizes of the versions after `changes`, which are sorted by key. `source` has the versions before them.
    ///
    /// Position `n` of the result has the sum of the `n`th newest versions of the keys under `rules`. Position zero has
    /// all versions of the other keys.
    pub(crate) fn sizes_by_rank<'a>(
        &self,
        source: &'a Self,
        changes: impl IntoIterator<Item = KeyChange<'a>>,
        author: Option<&Author>,
        rules: &[Rule],
    ) -> Vec<usize> {
        let stored = source.keys_from(&Bytes::new()).map(|it| (&**it, None));
        let changed = changes.into_iter().map(|it| (key_of(&it), Some(it)));
        let mut sums = vec![0];
        for [stored, changed] in pairs(stored, changed, |it| it.0) {
            let Some((key, change)) = changed.or(stored) else { continue };
            let Some(rule) = self.scope(key).map(|it| &it.rule) else { continue };
            let is_ranked = rules.contains(rule);
            let sizes = source.sizes_of(&Bytes::copy_from_slice(key), change, author);
            for (rank, size) in (1..=rule.versions_max.max(1) as usize).zip(sizes) {
                let position = if is_ranked { rank } else { 0 };
                sums.resize(sums.len().max(position + 1), 0);
                sums[position] += size;
            }
        }
        sums
    }

    /// The sizes of the versions of a key after a change, newest first.
    fn sizes_of<'a>(
        &'a self,
        key: &Bytes,
        change: Option<KeyChange<'_>>,
        author: Option<&Author>,
    ) -> impl Iterator<Item = usize> + use<'a> {
        let added = change.and_then(|[old, new]| {
            let (time, author) = (Some(WallTime(u64::MAX)), author.cloned());
            Some(Version { time, author, entry: new.cloned(), ..Version::initial(new.or(old)?) })
        });
        let replaced = change.and_then(|it| it[0]).filter(|_| self.of(key).next().is_none());
        let unstored = added.into_iter().chain(replaced.map(Version::initial));
        let stored = self.of(key).rev().map(|(_, it)| size::of_row(it));
        unstored.map(|it| size::of_row(&it)).chain(stored)
    }
}
