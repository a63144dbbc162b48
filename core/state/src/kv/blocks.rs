//! The newest change in each block of neighbouring keys. With it, the index of a prefix needs no scan of all its
//! keys.
//!
//! Servers may have different blocks. The index of a prefix does not depend on them.

use std::sync::Arc;

use tribune_base::id::Index;
use tribune_base::tree::Key;

use super::{Entry, Table};

/// The lists are separate, because every write copies the summaries.
#[derive(Clone, Debug)]
pub(super) struct Blocks {
    /// Where each block begins, in order. The first one begins at the empty key.
    starts: Arc<Vec<Key>>,
    summaries: Arc<Vec<Summary>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Summary {
    /// The number of keys. Invariant: only the first block may have none.
    len: usize,
    /// The newest change of a key, which may have been deleted since.
    newest: Index,
}

impl Default for Blocks {
    fn default() -> Self {
        Self { starts: vec![Key::default()].into(), summaries: vec![Summary::default()].into() }
    }
}

impl Blocks {
    /// Counts a row that was written. Returns whether its block is now too long.
    pub(super) fn put(&mut self, block: usize, modify: Index, is_new: bool) -> bool {
        let summary = &mut Arc::make_mut(&mut self.summaries)[block];
        summary.len += usize::from(is_new);
        summary.newest = summary.newest.max(modify);
        LEN_MAX < summary.len
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        let block = self.of(key);
        let summary = &mut Arc::make_mut(&mut self.summaries)[block];
        summary.len -= 1;
        if summary.len == 0 && block != 0 {
            Arc::make_mut(&mut self.starts).remove(block);
            Arc::make_mut(&mut self.summaries).remove(block);
        }
    }

    /// The block to which a key belongs.
    pub(super) fn of(&self, key: &[u8]) -> usize {
        // The keys of a snapshot come in order, so they all belong to the last block.
        let (last, is_before) = (self.starts.len() - 1, |start: &Key| **start <= *key);
        if is_before(&self.starts[last]) {
            last
        } else {
            self.starts[1..].partition_point(is_before)
        }
    }
}

impl Table {
    /// Divides a block into two halves.
    pub(super) fn split_block(&mut self, block: usize) {
        let rows = self.list_from(b"", &self.blocks.starts[block]);
        let rows: Vec<_> = rows.take(self.blocks.summaries[block].len).collect();
        let (first, second) = rows.split_at(rows.len() / 2);
        let start = second[0].key().into();
        let halves = [first, second].map(|rows| Summary {
            len: rows.len(),
            newest: rows.iter().map(|it| it.modify()).max().unwrap_or_default(),
        });
        Arc::make_mut(&mut self.blocks.starts).insert(block + 1, start);
        Arc::make_mut(&mut self.blocks.summaries).splice(block..=block, halves);
    }

    /// The newest write under a prefix that is not empty, or `None` if it has no keys. The key of that write may
    /// have been deleted since.
    pub(super) fn newest_write(&self, prefix: &[u8]) -> Option<Index> {
        let Blocks { starts, summaries } = &self.blocks;
        let first = starts.partition_point(|it| **it < *prefix);
        let count = starts[first..].partition_point(|it| it.starts_with(prefix));
        if count == 0 {
            return self.list(prefix).map(Entry::modify).max();
        }
        let last = first + count - 1;
        let before = self.list(prefix).take_while(|it| *it.key() < *starts[first]);
        let ends = before.chain(self.list_from(prefix, &starts[last])).map(Entry::modify);
        ends.chain(summaries[first..last].iter().map(|it| it.newest)).max()
    }
}

/// The maximum number of keys in a block. The few keys of tests must fill several blocks.
const LEN_MAX: usize = if cfg!(test) { 2 } else { 4_096 };

#[cfg(test)]
proptest::proptest! {
    #[test]
    fn the_index_of_a_prefix_does_not_depend_on_the_blocks(
        steps in proptest::collection::vec((0..20_u8, 0..81_u8), 0..80),
    ) {
        let mut table = Table::default();
        for (at, (action, n)) in (1..).zip(steps) {
            let key = [n / 27, n / 9 % 3, n / 3 % 3, n % 3];
            let effects = &mut crate::table::Effects::new(Index(at));
            match action {
                0 => table.delete_tree(&key[..usize::from(1 + n % 3)], effects),
                1 => table.reap(Index(at - 1)),
                2..8 => table.delete(&key, effects),
                _ => table.set(&key, b"", at, effects),
            }
            let scanned = Table { blocks: Blocks::default(), ..table.clone() };
            for prefix in [&[0][..], &[1], &[2], &key[..2]] {
                assert_eq!(table.index_under(prefix), scanned.index_under(prefix), "{prefix:?}");
            }
        }
    }
}
