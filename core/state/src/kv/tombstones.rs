//! When keys or prefixes were deleted.

use std::ops::Deref;

use tribune_base::id::Index;
use tribune_base::tree::{Key, Tree};

use crate::shared::Shared;
use crate::size;

/// A map from keys to the indexes of their deletions, which is also ordered by index.
pub(super) type Tombstones = Shared<Contents>;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Contents {
    by_key: Tree<Key, Index>,
    /// Invariant: the same pairs as `by_key`.
    by_index: Tree<(Index, Key), ()>,
    /// The [size](crate::size) of the tombstones.
    pub(super) size: usize,
}

impl Tombstones {
    /// Returns whether the key had no tombstone before.
    pub(super) fn insert(&mut self, key: &[u8], at: Index) -> bool {
        let key = Key::from(key);
        let old = self.by_key.insert(Key::clone(&key), at);
        if let Some(old) = old {
            self.by_index.remove(&(old, Key::clone(&key)));
        } else {
            self.size += size::of_key(&key, b"");
        }
        self.by_index.insert((at, key), ());
        old.is_none()
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        if let Some(&at) = self.by_key.get(key) {
            self.by_key.remove(key);
            self.by_index.remove(&(at, key.into()));
            self.size -= size::of_key(key, b"");
        }
    }

    /// Removes the oldest tombstone and returns its index, unless it is newer than `through`.
    pub(super) fn pop_oldest(&mut self, through: Index) -> Option<Index> {
        let (at, key) = self.by_index.first().map(|it| it.0).filter(|it| it.0 <= through)?.clone();
        self.remove(&key);
        Some(at)
    }

    /// The indexes of all tombstones, the oldest first.
    pub(super) fn indexes(&self) -> impl Iterator<Item = Index> {
        self.by_index.iter().map(|((at, _), ())| *at)
    }

    /// The maximum of `newest` and the indexes of the tombstones under `prefix`.
    ///
    /// Both the tombstones under the prefix and the newer ones elsewhere can be many. So this visits them in turns,
    /// until one of the two searches is complete.
    pub(super) fn newest_under(&self, prefix: &[u8], mut newest: Option<Index>) -> Option<Index> {
        for ((_, under), ((at, key), ())) in
            self.by_key.prefix(prefix).zip(self.by_index.iter().rev())
        {
            newest = newest.max(Some(if key.starts_with(prefix) { *at } else { *under }));
            if Some(*at) <= newest {
                break;
            }
        }
        newest
    }
}

impl Deref for Contents {
    type Target = Tree<Key, Index>;

    fn deref(&self) -> &Self::Target {
        &self.by_key
    }
}

#[cfg(test)]
proptest::proptest! {
    #[test]
    fn the_order_by_index_gives_the_same_results_as_a_scan(
        steps in proptest::collection::vec((0..6_u8, 0..16_u8, 0..30_u64), 0..40),
    ) {
        let mut tombstones = Tombstones::default();
        for (action, n, at) in steps {
            let (key, at) = ([n / 4, n % 4], Index(at));
            let oldest = tombstones.values().min().copied();
            match action {
                0 => tombstones.remove(&key),
                1 => assert_eq!(tombstones.pop_oldest(at), oldest.filter(|it| *it <= at)),
                _ => _ = tombstones.insert(&key, at),
            }
            let scanned = tombstones.prefix(&[1]).map(|it| *it.1).max();
            for newest in [None, Some(at)] {
                assert_eq!(tombstones.newest_under(&[1], newest), scanned.max(newest));
            }
            assert_eq!(tombstones.indexes().count(), tombstones.len());
        }
    }
}
