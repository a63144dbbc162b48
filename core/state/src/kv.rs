//! The key/value table.
//!
//! A deletion leaves a tombstone with its index, which is the index of later reads of that key. The deletion
//! of a prefix leaves one tombstone for all keys under it. The leader reaps tombstones when no blocking query
//! can wait for them any more. The table stores the newest index among the reaped tombstones, because the
//! index of a read must never go back.
//!
//! `lock.rs` has the locks of keys, their delays, and keys that expire. `queue.rs` has the sessions that wait
//! for a lock.

mod blocks;
mod difference;
mod entry;
mod excerpt;
mod lock;
pub(crate) mod names;
mod queue;
mod tombstones;
mod tree;

use std::cmp;
use std::ops::Bound;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_acl::{Access, Needs, Resource};
use tribune_base::bug;
use tribune_base::cbor;
use tribune_base::id::{Index, SessionId};
use tribune_base::time::{Duration, LeaderTime};
use tribune_base::tree::{Key, Tree};

use self::blocks::Blocks;
pub(crate) use self::difference::{apply_difference, differences, restore_keys, restored_rows};
use self::entry::Parts;
pub use self::entry::{Entry, Expiry, Lock};
pub use self::lock::Availability;
use self::lock::Due;
pub(crate) use self::lock::end_locks;
use self::queue::Queues;
pub(crate) use self::queue::grant_freed_locks;
pub use self::queue::{LockRequest, Progress, Ticket, Waiter};
use self::tombstones::Tombstones;
pub use self::tree::DeletedTree;
use crate::change_log::{BeforeAfter, Change as RowChange, ChangeLog};
use crate::outcome::{Outcome, Reply};
use crate::reader::Reader;
use crate::table::{self, Effects, Snapshot, Tx};
use crate::watch::{ChangedTopic, shared_len};

/// A change of keys.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/kv/:key`.
pub enum Command {
    /// Sets a key, whether or not a session has locked it.
    #[n(1)]
    Set {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[cbor(n(1), with = "cbor::bytes")]
        value: Bytes,
        #[n(2)]
        flags: u64,
    },
    /// Sets a key if its last change was at `index`, or at zero, if it does not exist.
    #[n(2)]
    Cas {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[cbor(n(1), with = "cbor::bytes")]
        value: Bytes,
        #[n(2)]
        flags: u64,
        #[n(3)]
        index: Index,
    },
    /// Deletes a key, if it exists.
    #[n(3)]
    Delete {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
    },
    /// Deletes a key if its last change was at `index`, or if it does not exist.
    #[n(4)]
    DeleteCas {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[n(1)]
        index: Index,
    },
    /// Deletes all keys that start with `prefix`.
    #[n(5)]
    DeleteTree {
        #[cbor(n(0), with = "cbor::bytes")]
        prefix: Bytes,
    },
    /// Removes the tombstones up to and including the index `through`.
    #[n(6)]
    ReapTombstones {
        #[n(0)]
        through: Index,
    },
    /// Sets a key and locks it, if no other session holds or awaits the lock and no lock delay is in force.
    #[n(7)]
    Acquire {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[cbor(n(1), with = "cbor::bytes")]
        value: Bytes,
        #[n(2)]
        flags: u64,
        #[n(3)]
        session: SessionId,
    },
    /// Sets a key and unlocks it, if the session holds the lock.
    #[n(8)]
    Release {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[cbor(n(1), with = "cbor::bytes")]
        value: Bytes,
        #[n(2)]
        flags: u64,
        #[n(3)]
        session: SessionId,
    },
    /// Gives a key a TTL, after which it is deleted. The next write removes the TTL.
    #[n(10)]
    Limit {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[n(1)]
        ttl: Duration,
    },
    /// Deletes the keys whose TTL has passed, and ends the lock delays that have passed.
    #[n(11)]
    Expire,
    /// Acquires a lock as soon as the sessions that came earlier have had it. Replies with the row of the key if
    /// the session holds the lock at once.
    #[n(12)]
    Enqueue(#[n(0)] Box<LockRequest>),
    /// Undoes the `Enqueue` with this ticket, whose client no longer waits.
    #[n(13)]
    Withdraw {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[n(1)]
        session: SessionId,
        #[n(2)]
        ticket: Ticket,
    },
}

/// The keys that a blocking query waits for.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Topic {
    /// One key, whether or not it exists.
    Key(Bytes),
    /// All keys that start with this.
    Prefix(Bytes),
    /// A session that waits for locks. It is touched when the session leaves a queue.
    Waiter(SessionId),
}

/// Changes of keys are too frequent to be sent to all tables. The history of keys reads them from [`Effects`].
#[derive(Clone, Debug)]
pub enum Change {}

/// The newest changes of keys. They use up to 16 MiB of memory.
pub type Changes = ChangeLog<Entry, { 16 << 20 }>;

/// A record of a snapshot. The table comes first, then keys and tombstones in order.
#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(1)]
    Table {
        #[n(0)]
        newest: Index,
        #[n(1)]
        reaped: Index,
    },
    #[n(2)]
    Entry(#[n(0)] Entry),
    #[n(3)]
    Tombstone {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[n(1)]
        at: Index,
    },
    #[n(4)]
    PrefixTombstone {
        #[cbor(n(0), with = "cbor::bytes")]
        prefix: Bytes,
        #[n(1)]
        at: Index,
    },
    #[n(5)]
    LockDelay {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[n(1)]
        until: LeaderTime,
    },
    #[n(6)]
    Waiter(#[n(0)] Waiter),
    #[n(7)]
    Ticket {
        #[cbor(n(0), with = "cbor::bytes")]
        key: Bytes,
        #[n(1)]
        ticket: Ticket,
    },
    #[n(8)]
    Withdrawn(#[n(0)] SessionId, #[n(1)] Vec<Ticket>),
}

/// All keys, and the tombstones of deleted ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    rows: Blocks,
    /// When a key was deleted. Invariants: newer than the prefix tombstones that cover it, and no
    /// such key exists.
    tombstones: Tombstones,
    /// When all keys under a prefix were deleted.
    prefix_tombstones: Tombstones,
    /// The newest change to any key.
    newest: Index,
    /// The newest tombstone that was reaped. Invariant: `reaped <= newest`.
    reaped: Index,
    /// Until when no session gets the lock of a key, because the last holder has ended.
    lock_delays: Tree<Key, LeaderTime>,
    queues: Queues,

    // Indexes over the rows and the lock delays.
    locks: Tree<(SessionId, Key), ()>,
    due: Tree<(LeaderTime, Due), ()>,

    changes: Changes,
}

impl Table {
    pub(crate) fn size(&self) -> usize {
        self.rows.size() + self.tombstones.size + self.prefix_tombstones.size + self.waiters_size()
    }

    pub(crate) fn waiters_size(&self) -> usize {
        self.queues.waiters.size()
    }
}

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(_: &Snapshot, command: &Command, needs: &mut Needs<'_>) {
        match command {
            Command::Set { key, .. }
            | Command::Cas { key, .. }
            | Command::Delete { key }
            | Command::DeleteCas { key, .. }
            | Command::Acquire { key, .. }
            | Command::Release { key, .. }
            | Command::Withdraw { key, .. }
            | Command::Limit { key, .. } => needs.write(Resource::Key, key),
            Command::Enqueue(request) => needs.write(Resource::Key, &request.key),
            Command::DeleteTree { prefix } if bug!(A07) => needs.write(Resource::Key, prefix),
            Command::DeleteTree { prefix } => needs.all_below(Resource::Key, prefix, Access::Write),
            Command::ReapTombstones { .. } | Command::Expire => needs.management(),
        }
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        let (clock, stamp) = (tx.state.clock, tx.stamp);
        let (kv, effects) = (&mut tx.state.kv, &mut tx.effects);
        let mut holds = true;
        match command {
            Command::Set { key, value, flags } => kv.set(key, value, *flags, effects),
            Command::Cas { key, value, flags, index } => {
                holds = kv.modify(key) == *index || bug!(K01) && *index == Index(0);
                if holds {
                    kv.set(key, value, *flags, effects);
                }
            }
            Command::Delete { key } => kv.delete(key, effects),
            Command::DeleteCas { key, index } => {
                holds = [Index(0), *index].contains(&kv.modify(key));
                if holds {
                    kv.delete(key, effects);
                }
            }
            Command::DeleteTree { prefix } => kv.delete_tree(prefix, effects),
            Command::ReapTombstones { through } => kv.reap(*through),
            Command::Acquire { key, value, flags, session } => {
                return lock::acquire(tx, key, (value, *flags), *session);
            }
            Command::Release { key, value, flags, session } => {
                holds = kv.holds(key, *session);
                if holds {
                    kv.release(key, Some((value, *flags)), effects);
                }
            }
            Command::Enqueue(request) => return queue::enqueue(tx, request),
            Command::Withdraw { key, session, ticket } => {
                return Ok(queue::withdraw(tx, key, *session, *ticket));
            }
            Command::Limit { key, ttl } => {
                let expiry = Expiry { due: clock + *ttl, at: stamp + *ttl };
                holds = kv.limit(key, expiry, effects);
            }
            Command::Expire => kv.expire(clock, effects),
        }
        Ok(if holds { Reply::Done } else { Reply::Unmet })
    }

    fn expiry(&self) -> Option<(LeaderTime, Command)> {
        self.due.first().map(|((at, _), ())| (*at, Command::Expire)).filter(|_| !bug!(T06))
    }

    fn index(&self, topic: &Topic) -> Option<Index> {
        Some(match topic {
            Topic::Key(key) => self.index_of(key),
            Topic::Prefix(prefix) => self.index_under(prefix),
            Topic::Waiter(_) => return None,
        })
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        if *self == Self::default() {
            return;
        }
        out(Record::Table { newest: self.newest, reaped: self.reaped });
        self.list(b"").for_each(|it| out(Record::Entry(it.clone())));
        for (key, until) in self.lock_delays.iter() {
            out(Record::LockDelay { key: Bytes::copy_from_slice(key), until: *until });
        }
        self.queues.save(out);
        if bug!(S07) {
            return;
        }
        for (key, at) in self.tombstones.iter() {
            out(Record::Tombstone { key: Bytes::copy_from_slice(key), at: *at });
        }
        for (prefix, at) in self.prefix_tombstones.iter() {
            out(Record::PrefixTombstone { prefix: Bytes::copy_from_slice(prefix), at: *at });
        }
    }

    fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        let is_new = match record {
            Record::Table { newest, reaped } => {
                (self.newest, self.reaped) = (newest, reaped);
                self.changes = Changes::new(newest);
                true
            }
            Record::Entry(entry) => {
                self.reindex(None, Some(entry.parts()));
                self.rows.insert(entry)
            }
            Record::LockDelay { key, until } => self.delay_lock(&key, until),
            Record::Withdrawn(id, tickets) => self.queues.withdrawn.insert(id, tickets).is_none(),
            Record::Waiter(waiter) => self.queues.insert(waiter),
            Record::Ticket { key, ticket } => {
                self.queues.tickets.insert((*key).into(), ticket).is_none()
            }
            Record::Tombstone { key, at } => self.tombstones.insert(&key, at),
            Record::PrefixTombstone { prefix, at } => self.prefix_tombstones.insert(&prefix, at),
        };
        if is_new { Ok(()) } else { Err("a key has two records") }
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        let kv = &state.kv;
        let mut tombstones = kv.tombstones.values().chain(kv.prefix_tombstones.values());
        let mut rows = kv.list(b"").map(|it| (it.create(), it.modify()));
        let broken = [
            (state.index < kv.newest, "a change of keys is newer than the state"),
            (kv.newest < kv.reaped, "a reaped tombstone is newer than its table"),
            (tombstones.any(|it| kv.newest < *it), "a tombstone is newer than its table"),
            (kv.tombstones.iter().any(|it| kv.get(it.0).is_some()), "a key has a tombstone"),
            (
                rows.any(|(create, modify)| modify < create || kv.newest < modify),
                "a key changed before it was created, or is newer than its table",
            ),
        ];
        broken.into_iter().find(|it| it.0).map_or(Ok(()), |it| Err(it.1))?;
        lock::check(state)?;
        queue::check(state)
    }
}

impl Snapshot {
    /// The number of keys.
    pub fn key_count(&self) -> usize {
        self.kv.rows.count()
    }

    /// The number of tombstones.
    pub fn tombstone_count(&self) -> usize {
        self.kv.tombstones.len() + self.kv.prefix_tombstones.len()
    }

    /// The keys, and then the prefixes, that were deleted after an index and still have tombstones.
    pub(crate) fn deleted_after(&self, index: Index) -> [impl Iterator<Item = &[u8]>; 2] {
        [&self.kv.tombstones, &self.kv.prefix_tombstones]
            .map(|all| all.iter().filter(move |it| index < *it.1).map(|it| &it.0[..]))
    }

    /// The index up to which to reap next, at most `through`. It covers `count` tombstones of each kind, and all
    /// others with the same index. `None`: no tombstone is old enough.
    pub fn reapable(&self, through: Index, count: usize) -> Option<Index> {
        let kinds = [&self.kv.tombstones, &self.kv.prefix_tombstones];
        let oldest = kinds.iter().filter_map(|it| it.indexes().next()).min()?;
        let limits = kinds.iter().filter_map(|it| it.indexes().nth(count.saturating_sub(1)));
        (oldest <= through).then(|| limits.fold(through, Index::min))
    }

    /// If no key or tombstone starts with `prefix`: its longest part that ends with a slash and has keys, or else the
    /// empty prefix.
    pub fn folder_around_unused<'a>(&self, prefix: &'a [u8]) -> Option<&'a [u8]> {
        let has_keys = |prefix| self.kv.list(prefix).next().is_some();
        if prefix.is_empty() || has_keys(prefix) || self.kv.newest_under(prefix).is_some() {
            return None;
        }
        // If a folder has keys, so do those around it.
        let ends: Vec<_> = (1..prefix.len()).filter(|end| prefix[end - 1] == b'/').collect();
        let with_keys = &ends[..ends.partition_point(|end| has_keys(&prefix[..*end]))];
        Some(&prefix[..with_keys.last().map_or(0, |end| *end)])
    }
}

/// Keys.
impl<'a> Reader<'a> {
    /// One key. Its topic is [`Topic::Key`].
    pub fn kv_get(self, key: &[u8]) -> (Index, Option<&'a Entry>) {
        let kv = &self.state.kv;
        match kv.get(key).filter(|_| self.sees_key(key)) {
            Some(entry) => (entry.modify(), Some(entry)),
            None => (kv.index_of(key), None),
        }
    }

    /// All keys that start with `prefix`, in order. Their topic is [`Topic::Prefix`].
    pub fn kv_list(self, prefix: &'a [u8]) -> (Index, impl Iterator<Item = (&'a [u8], &'a Entry)>) {
        (self.state.kv.index_under(prefix), self.kv_from(prefix, prefix))
    }

    /// The keys that start with `prefix`, in order, beginning with the key `from`.
    pub fn kv_from(
        self,
        prefix: &'a [u8],
        from: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a Entry)> + use<'a> {
        let entries = self.state.kv.list_from(prefix, from).map(|it| (it.key(), it));
        entries.filter(move |(key, _)| self.sees_key(key))
    }
}

impl Table {
    fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.rows.get(key)
    }

    fn list<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Entry> {
        self.list_from(prefix, prefix)
    }

    /// The entries under `prefix` whose keys are not before `from`.
    fn list_from<'a>(
        &'a self,
        prefix: &'a [u8],
        from: &[u8],
    ) -> impl Iterator<Item = &'a Entry> + use<'a> {
        self.rows.list_from(prefix, from)
    }

    /// The index of one key: its last change or deletion, or else the newest change to any key.
    fn index_of(&self, key: &[u8]) -> Index {
        let index = match self.get(key) {
            Some(entry) => entry.modify(),
            None => {
                let own = self.tombstones.get(key).copied();
                own.or_else(|| self.prefix_tombstone(key)).unwrap_or(self.newest)
            }
        };
        cmp::max(index, Index(1))
    }

    /// The index of all keys under `prefix`: their newest change or deletion, or else the newest
    /// change to any key.
    fn index_under(&self, prefix: &[u8]) -> Index {
        if prefix.is_empty() {
            return cmp::max(self.newest, Index(1));
        }
        // A reaped tombstone may have been under `prefix`, and newer than all rows and tombstones there.
        let index = self.newest_under(prefix).map_or(self.newest, |it| it.max(self.reaped));
        cmp::max(index, Index(1))
    }

    /// The newest change or deletion of a key under `prefix`.
    fn newest_under(&self, prefix: &[u8]) -> Option<Index> {
        let known = self.tombstones.newest_under(prefix, self.rows.newest_write(prefix));
        self.prefix_tombstones.newest_under(prefix, known).or_else(|| self.prefix_tombstone(prefix))
    }

    /// When the newest deletion of a prefix of `key` happened.
    fn prefix_tombstone(&self, key: &[u8]) -> Option<Index> {
        // Deleting a prefix removes the tombstones under it, so the longest prefix is the newest.
        let mut end = key.len();
        loop {
            let up_to = (Bound::Unbounded, Bound::Included(&key[..end]));
            let (tree, at) = self.prefix_tombstones.range::<_, [u8]>(up_to).next_back()?;
            let shared = shared_len(tree, key);
            if shared == tree.len() {
                return Some(*at);
            }
            end = shared;
        }
    }

    /// When `key` was last changed; zero if it does not exist.
    fn modify(&self, key: &[u8]) -> Index {
        self.get(key).map_or(Index(0), Entry::modify)
    }

    /// Removes the tombstones up to and including `through`.
    fn reap(&mut self, through: Index) {
        for tombstones in [&mut self.tombstones, &mut self.prefix_tombstones] {
            while let Some(at) = tombstones.pop_oldest(through) {
                self.reaped = self.reaped.max(at);
            }
        }
    }

    fn set(&mut self, key: &[u8], value: &[u8], flags: u64, effects: &mut Effects) {
        let old = self.get(key).cloned();
        let before = old.as_ref().map_or_else(|| Parts::absent(key), Entry::parts);
        let expiry = before.expiry.filter(|_| bug!(T04));
        self.put(old.as_ref(), Parts { key, value, flags, expiry, ..before }, effects);
    }

    /// Replaces the entry `old`. The index stays the same if no [watched](Parts::watched) part has changed.
    fn put(&mut self, old: Option<&Entry>, mut new: Parts<'_>, effects: &mut Effects) {
        let before = old.map(Entry::parts);
        let is_change = before.is_none_or(|it| it.watched() != new.watched()) || bug!(K11);
        if is_change {
            new.create = before.map_or(effects.at, |it| it.create);
            new.modify = effects.at;
        } else if before == Some(new) {
            return;
        }
        self.reindex(before, Some(new));
        let entry = Entry::new(&new);
        if is_change {
            effects.change_key(old.cloned(), Some(entry.clone()));
            if old.is_none() {
                self.tombstones.remove(new.key);
            }
            self.newest = effects.at;
        } else if new.modify == effects.at {
            effects.amend_key(&entry);
        }
        self.rows.replace(old, entry);
    }

    fn remove_row(&mut self, entry: &Entry, effects: &mut Effects) {
        self.rows.remove(entry);
        self.unindex(entry, effects);
    }

    /// Ends the lock and the TTL of a row that is deleted.
    fn unindex(&mut self, entry: &Entry, effects: &mut Effects) {
        self.reindex(Some(entry.parts()), None);
        if entry.lock().is_some() && !bug!(L12) {
            self.queues.on_freed(entry.key(), effects);
        }
    }

    fn delete(&mut self, key: &[u8], effects: &mut Effects) {
        let Some(entry) = self.get(key).cloned() else { return };
        self.remove_row(&entry, effects);
        if !bug!(K10) {
            self.tombstones.insert(key, effects.at);
        }
        effects.change_key(Some(entry), None);
        self.newest = effects.at;
    }
}

impl Table {
    /// Adds the changes of keys to the change log. `touched` has all changes of a log entry.
    pub(crate) fn record_changes(&mut self, at: Index, touched: &[ChangedTopic]) {
        for changed in touched {
            if let ChangedTopic::Key { old, new } = changed {
                let len = old.as_ref().map_or(0, Entry::len);
                self.changes.push(at, old.clone(), new.clone(), len);
            } else if let ChangedTopic::Tree(tree) = changed {
                tree.record(at, &mut self.changes);
            }
        }
    }
}

impl Snapshot {
    /// The newest changes of keys.
    pub const fn kv_changes(&self) -> &Changes {
        &self.kv.changes
    }
}

impl RowChange<Entry> {
    /// The key that has changed.
    pub fn key(&self) -> &[u8] {
        let entry = self.new.as_ref().or(self.old.as_ref());
        entry.expect("a change has a row before it or after it").key()
    }

    /// The row before and after the change. `None`: the caller of the reader may not see the key.
    pub fn rows(&self, reader: Reader<'_>) -> Option<BeforeAfter<&Entry>> {
        reader.sees_key(self.key()).then_some([self.old.as_ref(), self.new.as_ref()])
    }
}

impl PartialEq for Table {
    fn eq(&self, other: &Self) -> bool {
        self.list(b"").eq(other.list(b""))
            && self.tombstones == other.tombstones
            && self.prefix_tombstones == other.prefix_tombstones
            && self.newest == other.newest
            && self.reaped == other.reaped
            && self.lock_delays == other.lock_delays
            && self.queues == other.queues
    }
}

impl Eq for Table {}

#[cfg(test)]
mod tests;
