//! Blocking queries. Each is an entry in a map and has a deadline. It needs no thread.
//!
//! A query waits for its [`Topic`]s. Log entries yield [`ChangedTopic`]es, and each wakes exactly the queries
//! whose answer it may have changed. Waking a query removes it. The caller evaluates it again, and
//! answers it or parks it once more.
//!
//! During steady writes, a server paces the watchers of unused prefixes and of `/v1/catalog/services`, so that they do
//! not slow down the writers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::time::Instant;
use tribune_base::tree::prefix_end;

use crate::kv;
use crate::table::Topic;

/// Identifies a parked query.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct WatchId(pub u64);

/// A key or topic that a log entry has changed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ChangedTopic {
    /// A changed key: its row before the change, if it existed, and the one after it, unless it was
    /// deleted. Wakes the queries for the key and for its prefixes.
    #[allow(missing_docs)]
    Key { old: Option<kv::Entry>, new: Option<kv::Entry> },
    /// The keys under a deleted prefix. Wakes the same queries as a [`Key`](Self::Key) for each of them.
    Tree(Box<kv::DeletedTree>),
    /// A topic of another table than that of keys. Wakes the queries that wait for it.
    Topic(Topic),
}

/// Parked queries.
#[derive(Debug, Default)]
pub struct Watches {
    /// Invariant: the sets are not empty, and hold exactly the ids of `parked` that have a topic.
    by_topic: BTreeMap<Topic, BTreeSet<WatchId>>,
    by_key: BTreeMap<Bytes, BTreeSet<WatchId>>,
    by_prefix: BTreeMap<Bytes, BTreeSet<WatchId>>,
    parked: BTreeMap<WatchId, (Instant, Vec<Topic>)>,
    /// Invariant: one for each of `parked`.
    deadlines: BTreeSet<(Instant, WatchId)>,
}

impl Watches {
    /// Parks a query until `topic` is touched, or until `deadline`.
    pub fn park(&mut self, id: WatchId, topic: Topic, deadline: Instant) {
        self.park_for_any(id, vec![topic], deadline);
    }

    /// Parks a query until one of `topics` is touched, or until `deadline`. At most one of them is about keys.
    pub fn park_for_any(&mut self, id: WatchId, topics: Vec<Topic>, deadline: Instant) {
        for topic in &topics {
            let set = if let Topic::Kv(kv::Topic::Key(key)) = topic {
                self.by_key.entry(key.clone()).or_default()
            } else if let Topic::Kv(kv::Topic::Prefix(prefix)) = topic {
                self.by_prefix.entry(prefix.clone()).or_default()
            } else {
                self.by_topic.entry(topic.clone()).or_default()
            };
            set.insert(id);
        }
        self.deadlines.insert((deadline, id));
        let before = self.parked.insert(id, (deadline, topics));
        assert!(before.is_none(), "{id:?} is already parked");
    }

    /// Parks a query until `deadline`. No change wakes it.
    pub fn pause(&mut self, id: WatchId, deadline: Instant) {
        self.park_for_any(id, Vec::new(), deadline);
    }

    /// Removes the queries that a change wakes, and returns them in a fixed order.
    pub fn touch(&mut self, changed: &ChangedTopic) -> Vec<WatchId> {
        let mut woken = Vec::new();
        match changed {
            _ if self.parked.is_empty() => {}
            ChangedTopic::Topic(topic) => {
                woken.extend(self.by_topic.remove(topic).into_iter().flatten());
            }
            ChangedTopic::Key { old, new } => {
                if let Some(entry) = new.as_ref().or(old.as_ref()) {
                    self.touch_key(entry.key(), &mut woken);
                }
            }
            ChangedTopic::Tree(tree) => self.touch_tree(tree, &mut woken),
        }
        woken.iter().for_each(|it| self.cancel(*it));
        woken
    }

    /// Removes a query, if it is parked.
    pub fn cancel(&mut self, id: WatchId) {
        let Some((deadline, topics)) = self.parked.remove(&id) else { return };
        self.deadlines.remove(&(deadline, id));
        for topic in topics {
            if let Topic::Kv(kv::Topic::Key(key)) = &topic {
                remove_id(&mut self.by_key, key, id);
            } else if let Topic::Kv(kv::Topic::Prefix(prefix)) = &topic {
                remove_id(&mut self.by_prefix, prefix, id);
            } else {
                remove_id(&mut self.by_topic, &topic, id);
            }
        }
    }

    /// Removes the queries whose deadline has come, and returns them by deadline.
    pub fn expire(&mut self, now: Instant) -> Vec<WatchId> {
        let mut expired = Vec::new();
        while let Some((deadline, id)) = self.deadlines.first().copied()
            && deadline <= now
        {
            self.cancel(id);
            expired.push(id);
        }
        expired
    }

    /// The next deadline.
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Removes and returns all queries, because a snapshot has replaced the state.
    pub fn restored(&mut self) -> Vec<WatchId> {
        if bug!(K09) {
            return Vec::new();
        }
        std::mem::take(self).parked.into_keys().collect()
    }

    /// The number of parked queries.
    pub fn len(&self) -> usize {
        self.parked.len()
    }

    /// Whether no query is parked.
    pub fn is_empty(&self) -> bool {
        self.parked.is_empty()
    }

    /// Visits the queries under the prefix instead of the keys, which may be millions.
    fn touch_tree(&mut self, tree: &kv::DeletedTree, woken: &mut Vec<WatchId>) {
        let end = prefix_end(tree.prefix()).map(Bytes::from);
        let start = Bound::Included(Bytes::copy_from_slice(tree.prefix()));
        let under = (start, end.map_or(Bound::Unbounded, Bound::Excluded));
        let keys = self.by_key.extract_if(under.clone(), |key, _| tree.contains(key));
        let prefixes = self.by_prefix.extract_if(under, |it, _| tree.rows(it).next().is_some());
        woken.extend(keys.chain(prefixes).flat_map(|(_, ids)| ids));
        self.touch_prefixes(tree.prefix(), woken);
    }

    fn touch_key(&mut self, key: &[u8], woken: &mut Vec<WatchId>) {
        woken.extend(self.by_key.remove(key).into_iter().flatten());
        self.touch_prefixes(key, woken);
    }

    fn touch_prefixes(&mut self, key: &[u8], woken: &mut Vec<WatchId>) {
        // From the longest prefix of the key with a parked query to the shortest.
        let mut len = Some(key.len());
        while let Some(end) = len {
            let up_to = (Bound::Unbounded, Bound::Included(&key[..end]));
            let greatest = self.by_prefix.range::<[u8], _>(up_to).next_back();
            let Some((greatest, _)) = greatest else { return };
            let shared = shared_len(greatest, key);
            if shared == greatest.len() {
                let ids = self.by_prefix.remove(&key[..shared]);
                woken.extend(ids.into_iter().flatten());
                len = shared.checked_sub(1);
            } else {
                len = Some(shared);
            }
        }
    }
}

/// The length of the common prefix of two keys.
///
/// This finds the longest prefix of a key in an ordered set. Take the greatest element that is not greater
/// than the key. No prefix of the key in the set is longer than the common prefix with this element, because
/// it would lie between the two.
pub(crate) fn shared_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// Removes `id` from the set at `key`, and the set if it becomes empty.
fn remove_id<Q, K>(sets: &mut BTreeMap<K, BTreeSet<WatchId>>, key: &Q, id: WatchId)
where
    K: Ord + std::borrow::Borrow<Q>,
    Q: Ord + ?Sized,
{
    let Some(set) = sets.get_mut(key) else { return };
    set.remove(&id);
    if set.is_empty() {
        sets.remove(key);
    }
}

#[cfg(test)]
mod tests;
