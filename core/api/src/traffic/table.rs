//! Counters in memory of a fixed size.

use std::collections::BTreeMap;

use tribune_base::time::Instant;

use super::counter::Counter;

/// Counters by the hash of their key, so that a request copies its key only the first time.
#[derive(Debug)]
pub(super) struct Table<K> {
    entries: BTreeMap<u64, Box<Entry<K>>>,
    /// How many entries without an open request it may have.
    capacity: usize,
    /// The number of entries at which it drops some.
    limit: usize,
}

#[derive(Debug)]
pub(super) struct Entry<K> {
    pub(super) key: K,
    pub(super) counter: Counter,
}

impl<K> Table<K> {
    pub(super) const fn new(capacity: usize) -> Self {
        Self { entries: BTreeMap::new(), capacity, limit: capacity }
    }

    /// Finds or adds the entry with this hash.
    pub(super) fn entry(
        &mut self,
        now: Instant,
        hash: u64,
        key: impl FnOnce() -> K,
    ) -> &mut Entry<K> {
        let new = || Box::new(Entry { key: key(), counter: Counter::new(now) });
        self.entries.entry(hash).or_insert_with(new)
    }

    pub(super) fn counter(&mut self, hash: u64) -> Option<&mut Counter> {
        Some(&mut self.entries.get_mut(&hash)?.counter)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry<K>> {
        self.entries.values().map(|it| &**it)
    }

    /// If the table is full, drops the least active quarter, so that each new entry pays a constant part of the search.
    pub(super) fn make_room(&mut self, now: Instant, mut on_drop: impl FnMut(&Entry<K>)) {
        if self.entries.len() < self.limit {
            return;
        }
        let mut closed = Vec::new();
        for (hash, entry) in &self.entries {
            if let Some(activity) = entry.counter.activity(now) {
                closed.push((activity, entry.counter.last(), *hash));
            }
        }
        self.limit = self.capacity + self.entries.len() - closed.len();
        let excess = closed.len().saturating_sub(self.capacity / 4 * 3);
        if excess == 0 {
            return;
        }
        closed.select_nth_unstable(excess - 1);
        for (_, _, hash) in &closed[..excess] {
            if let Some(entry) = self.entries.remove(hash) {
                on_drop(&entry);
            }
        }
    }
}
