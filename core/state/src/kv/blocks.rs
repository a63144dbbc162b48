//! The rows of all keys, in blocks of neighbouring keys. Each block has a summary, so neither the index of a prefix
//! nor its deletion needs a scan of all its keys.
//!
//! Servers may have different blocks. No answer and no snapshot depends on them.

use std::ops::{AddAssign, Range, SubAssign};
use std::sync::Arc;

use tribune_base::id::Index;
use tribune_base::tree::{Key, Tree};

use super::entry::{Entry, Row};
use crate::size;

/// A set of rows. The lists are separate, because every write copies the second one.
#[derive(Clone, Debug)]
pub(super) struct Blocks {
    /// Where each block begins, in order. The first one begins at the empty key.
    starts: Arc<Vec<Key>>,
    /// Invariant: only the first block may be empty.
    blocks: Arc<Vec<Arc<Block>>>,
    totals: Totals,
}

#[derive(Clone, Debug, Default)]
struct Block {
    /// A set of rows instead of a map from keys to rows, so that keys are not stored twice. Inner nodes of
    /// the tree may keep a replaced row in memory, at most one for each leaf.
    rows: Tree<Row, ()>,
    totals: Totals,
    /// The newest change of a key, which may have been deleted since.
    newest: Index,
}

/// Sums over rows.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Totals {
    pub(super) count: usize,
    /// The number of rows with a lock or a TTL.
    indexed: usize,
    /// The memory of the entries, in bytes.
    pub(super) len: usize,
    /// Their [size].
    pub(super) size: usize,
}

impl Default for Blocks {
    fn default() -> Self {
        let (starts, blocks) = (vec![Key::default()].into(), vec![Arc::default()].into());
        Self { starts, blocks, totals: Totals::default() }
    }
}

/// Look-ups.
impl Blocks {
    pub(super) const fn count(&self) -> usize {
        self.totals.count
    }

    pub(super) const fn size(&self) -> usize {
        self.totals.size
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.blocks[self.position(key)].get(key)
    }

    /// The entries under `prefix` whose keys are not before `from`.
    pub(super) fn list_from<'a>(
        &'a self,
        prefix: &'a [u8],
        from: &[u8],
    ) -> impl Iterator<Item = &'a Entry> + use<'a> {
        let first = self.position(from);
        let rows = self.blocks[first].rows.iter_from::<[u8]>(from).map(|(row, ())| &row.entry);
        let later = self.blocks[first + 1..].iter().flat_map(|it| it.entries());
        rows.chain(later).take_while(move |it| it.key().starts_with(prefix))
    }

    /// The entries under `prefix` that have a lock or a TTL, in order.
    pub(super) fn indexed(&self, prefix: &[u8]) -> impl Iterator<Item = &Entry> {
        let blocks = &self.blocks[self.position(prefix)..self.starting_with(prefix).end];
        let blocks = blocks.iter().filter(|it| it.totals.indexed != 0);
        let entries =
            blocks.flat_map(|it| it.rows.iter_from::<[u8]>(prefix)).map(|(row, ())| &row.entry);
        entries.take_while(|it| it.key().starts_with(prefix)).filter(|it| it.is_indexed())
    }

    /// The newest write under a prefix that is not empty, or `None` if it has no keys. The key of that write may
    /// have been deleted since.
    pub(super) fn newest_write(&self, prefix: &[u8]) -> Option<Index> {
        let Range { start: first, end } = self.starting_with(prefix);
        let under = self.list_from(prefix, prefix);
        if first == end {
            return under.map(Entry::modify).max();
        }
        let before = under.take_while(|it| *it.key() < *self.starts[first]);
        let ends = before.chain(self.list_from(prefix, &self.starts[end - 1])).map(Entry::modify);
        ends.chain(self.blocks[first..end - 1].iter().map(|it| it.newest)).max()
    }

    /// A reference to each block.
    pub(super) fn shares(&self) -> Vec<Arc<dyn Send + Sync>> {
        self.blocks.iter().map(|it| Arc::clone(it) as _).collect()
    }

    /// The block to which a key belongs.
    fn position(&self, key: &[u8]) -> usize {
        // The keys of a snapshot come in order, so they all belong to the last block.
        let (last, is_before) = (self.starts.len() - 1, |start: &Key| **start <= *key);
        if last == 0 || is_before(&self.starts[last]) {
            last
        } else {
            self.starts[1..].partition_point(is_before)
        }
    }

    /// The blocks that begin under `prefix`. All but the last one have no other keys.
    fn starting_with(&self, prefix: &[u8]) -> Range<usize> {
        let first = self.starts.partition_point(|it| **it < *prefix);
        first..first + self.starts[first..].partition_point(|it| it.starts_with(prefix))
    }
}

/// Changes.
impl Blocks {
    /// Returns whether the key is new.
    pub(super) fn insert(&mut self, entry: Entry) -> bool {
        let old = self.get(entry.key()).cloned();
        self.replace(old.as_ref(), entry);
        old.is_none()
    }

    /// Like [`insert`](Self::insert), for a caller that has looked up the `old` row of the key.
    pub(super) fn replace(&mut self, old: Option<&Entry>, entry: Entry) {
        debug_assert_eq!(old, self.get(entry.key()));
        let (position, new) = (self.position(entry.key()), Totals::of(&entry));
        let block = Arc::make_mut(&mut Arc::make_mut(&mut self.blocks)[position]);
        let old = old.map(Totals::of);
        for totals in [&mut self.totals, &mut block.totals] {
            *totals += new;
            *totals -= old.unwrap_or_default();
        }
        block.newest = block.newest.max(entry.modify());
        let split_by = (LEN_MAX < block.totals.count).then(|| entry.clone());
        block.rows.insert(Row::new(entry), ());
        if let Some(entry) = split_by {
            self.split(position, &entry);
        }
    }

    /// Removes a row of this set.
    pub(super) fn remove(&mut self, entry: &Entry) {
        let position = self.position(entry.key());
        let block = Arc::make_mut(&mut Arc::make_mut(&mut self.blocks)[position]);
        block.remove(entry);
        self.totals -= Totals::of(entry);
        if block.totals.count == 0 && position != 0 {
            self.remove_blocks(position..position + 1);
        }
    }

    /// Removes the rows under `prefix`, and returns their sums. Only the blocks at both ends lose single rows.
    pub(super) fn remove_under(&mut self, prefix: &[u8]) -> Totals {
        let (mut removed, Range { start, end }) = (self.totals, self.starting_with(prefix));
        let first = start.max(1);
        if first + 1 < end {
            self.remove_blocks(first..end - 1);
        }
        let ends: Vec<_> = self.list_from(prefix, prefix).cloned().collect();
        ends.iter().for_each(|it| self.remove(it));
        removed -= self.totals;
        removed
    }

    fn remove_blocks(&mut self, positions: Range<usize>) {
        Arc::make_mut(&mut self.starts).drain(positions.clone());
        Arc::make_mut(&mut self.blocks).drain(positions).for_each(|it| self.totals -= it.totals);
    }

    /// Moves half of a block to a new one. If `added` is the greatest of all keys, only that one moves, because
    /// further keys are likely to follow in order.
    fn split(&mut self, position: usize, added: &Entry) {
        let blocks = Arc::make_mut(&mut self.blocks);
        let is_last = position + 1 == blocks.len();
        let (first, mut second) = (Arc::make_mut(&mut blocks[position]), Block::default());
        let is_appended = is_last && first.entries().next_back() == Some(added);
        let count = if is_appended { 1 } else { first.totals.count / 2 };
        let moved: Vec<_> = first.entries().rev().take(count).cloned().collect();
        Arc::make_mut(&mut self.starts).insert(position + 1, moved[count - 1].key().into());
        for entry in moved.into_iter().rev() {
            first.remove(&entry);
            second.totals += Totals::of(&entry);
            second.rows.insert(Row::new(entry), ());
        }
        for block in [first, &mut second] {
            block.newest = block.entries().map(Entry::modify).max().unwrap_or_default();
        }
        blocks.insert(position + 1, second.into());
    }
}

impl Block {
    fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.rows.find(Row::order_of(key)).map(|(row, ())| &row.entry)
    }

    fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.rows.iter().map(|(row, ())| &row.entry)
    }

    fn remove(&mut self, entry: &Entry) {
        self.rows.remove(&Row::new(entry.clone()));
        self.totals -= Totals::of(entry);
    }
}

impl Totals {
    fn of(entry: &Entry) -> Self {
        let size = size::of_key(entry.key(), entry.value());
        Self { count: 1, indexed: entry.is_indexed().into(), len: entry.len(), size }
    }
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.indexed += other.indexed;
        self.len += other.len;
        self.size += other.size;
    }
}

impl SubAssign for Totals {
    fn sub_assign(&mut self, other: Self) {
        self.count -= other.count;
        self.indexed -= other.indexed;
        self.len -= other.len;
        self.size -= other.size;
    }
}

/// The maximum number of keys in a block. The few keys of tests must fill several blocks.
const LEN_MAX: usize = if cfg!(test) { 2 } else { 4_096 };

#[cfg(test)]
proptest::proptest! {
    #[test]
    fn no_answer_depends_on_the_blocks(
        steps in proptest::collection::vec((0..20_u8, 0..81_u8), 0..80),
    ) {
        use super::{Expiry, Table};

        let (mut table, mut keys) = (Table::default(), std::collections::BTreeSet::new());
        for (at, (action, n)) in (1..).zip(steps) {
            let key = [n / 27, n / 9 % 3, n / 3 % 3, n % 3];
            let (prefix, effects) = (&key[..usize::from(n % 4)], &mut crate::table::Effects::new(Index(at)));
            match action {
                0 => {
                    table.delete_tree(prefix, effects);
                    keys.retain(|it: &[u8; 4]| !it.starts_with(prefix));
                }
                1 => table.reap(Index(at - 1)),
                2 | 3 => _ = table.limit(&key, Expiry { due: Default::default(), at: Default::default() }, effects),
                4..8 => {
                    table.delete(&key, effects);
                    keys.remove(&key);
                }
                _ => {
                    table.set(&key, &key[usize::from(action % 4)..], at, effects);
                    keys.insert(key);
                }
            }
            assert!(table.list(b"").map(Entry::key).eq(&keys));
            let mut one = Block::default();
            for entry in table.list(b"") {
                one.rows.insert(Row::new(entry.clone()), ());
                one.totals += Totals::of(entry);
            }
            assert_eq!((table.rows.totals, table.due.len()), (one.totals, one.totals.indexed));
            let rows = Blocks { totals: one.totals, blocks: vec![one.into()].into(), ..Blocks::default() };
            let scanned = Table { rows, ..table.clone() };
            for prefix in [&[0][..], &[1], &[2], &key[..2]] {
                assert_eq!(table.index_under(prefix), scanned.index_under(prefix), "{prefix:?}");
            }
        }
    }
}
