//! The simulated disk of a host: a log that becomes durable some time after it was written, and
//! snapshots and files that are saved atomically. A crash may lose everything that is not durable.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use bytes::Bytes;
use tribune_base::cbor;
use tribune_base::id::{Index, LogId, Term};
use tribune_core::Restored;
use tribune_core::identity::SERVER_DIRECTORY;
use tribune_core::start::LogState;
use tribune_local::PersistedFile;
use tribune_raft::{Configuration, Entry, HardState, Payload, Persist, PersistSeq, SnapshotMeta};
use tribune_state::Store;

use crate::time::SimTime;

/// The disk of one host.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    hard_state: HardState,
    /// The durable entries. Invariant: contiguous.
    entries: VecDeque<Entry>,
    /// Batches that were written and are not confirmed, in order.
    pending: VecDeque<Persist>,
    /// The number of batches that the current flush will confirm, or zero if there is no flush.
    flushing: usize,
    /// The newest snapshots, oldest first: at most [`SNAPSHOTS_MAX`].
    snapshots: Vec<Saved>,
    /// The temporary file of a snapshot that is being received.
    incoming: Vec<u8>,
    /// The files with registrations, and when each was written.
    files: BTreeMap<String, (Bytes, SimTime)>,
    /// What the last flush has replaced, if it can be damaged without an error at the next start: the first
    /// index that it has changed, and the entries from there on.
    replaced: Option<(Index, Vec<Entry>)>,
    /// Confirmed entries that damage has destroyed, until the log is repaired.
    lost: Vec<LogId>,
    /// The entries that earlier disks of this host had confirmed.
    wiped: Vec<LogId>,
    /// The stored members of the pool.
    pub members: Vec<SocketAddr>,
    /// The saved cache of a client agent.
    pub cache: Option<Bytes>,
    /// The content of `peers.json`.
    pub peers: Option<String>,
    /// Whether the log needs a repair.
    pub is_incomplete: bool,
    /// The last entry before the log has lost its end, if its witness shows that.
    witnessed: LogId,
    /// Whether the log and the snapshots were damaged, and nothing has been written since.
    is_replaced: bool,
    /// How many snapshots cannot be sent: the newest one, and those that follow it.
    pub unreadable_snapshots: u8,
    /// The number of flushes so far, from which their latencies are drawn.
    pub flushes: u64,
    /// The disk confirms no flush before this time.
    pub stalled_until: SimTime,
    /// Whether the disk is full. A full disk starts no flush.
    pub full: bool,
    /// Whether the next snapshot that a [`Shell`](crate::Shell) receives fails its checksum.
    pub damages_snapshot: bool,
}

/// A durable snapshot.
#[derive(Clone, Debug)]
struct Saved {
    meta: SnapshotMeta,
    bytes: Bytes,
}

impl Disk {
    /// Creates a disk with the first entry of a cluster's log.
    pub fn beginning(entry: Entry) -> Self {
        let hard_state = HardState { term: entry.id.term, vote: None };
        Self { hard_state, entries: VecDeque::from([entry]), ..Self::default() }
    }

    /// Appends a durable entry to the log, before the first start.
    pub fn append(&mut self, payload: Payload) {
        let id = LogId::new(self.hard_state.term, self.last().next());
        self.entries.push_back(Entry { id, payload });
    }

    /// Writes a batch, which is not durable until a flush has ended.
    pub fn submit(&mut self, batch: Persist) {
        if std::mem::take(&mut self.is_replaced) {
            self.is_incomplete = false;
        }
        self.pending.push_back(batch);
    }

    /// Starts a flush of all written batches. Returns false if there are none, if another flush is
    /// in progress, or if the disk is full.
    pub fn begin_flush(&mut self) -> bool {
        if self.flushing != 0 || self.pending.is_empty() || self.full {
            return false;
        }
        self.flushing = self.pending.len();
        self.flushes += 1;
        true
    }

    /// Ends the flush, which makes its batches durable. Returns the last of them.
    pub fn end_flush(&mut self) -> Option<PersistSeq> {
        let count = std::mem::take(&mut self.flushing);
        let batches = || self.pending.iter().take(count);
        let first =
            |it: &Persist| it.truncate_from.or_else(|| it.entries.first().map(|it| it.id.index));
        // The writer confirms a term or a vote with a second flush.
        let from = batches().filter_map(first).min();
        self.replaced = from.filter(|_| batches().all(|it| it.hard_state.is_none())).map(|from| {
            let kept = self.entries.partition_point(|it| it.id.index < from);
            (from, self.entries.range(kept..).cloned().collect())
        });
        let mut last = None;
        for batch in self.pending.drain(..count) {
            last = Some(batch.seq);
            apply(&mut self.hard_state, &mut self.entries, batch);
        }
        last
    }

    /// Returns the number of batches that a crash may lose.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Simulates a crash. It loses the batches that were not confirmed, except for the first
    /// `survivors`, which had already reached the disk.
    pub fn crash(&mut self, survivors: usize) {
        for batch in self.pending.drain(..).take(survivors) {
            self.replaced = None;
            apply(&mut self.hard_state, &mut self.entries, batch);
        }
        self.flushing = 0;
        self.incoming.clear();
    }

    /// Leaves invalid bytes after the end of the log. `is_confirmed`: they are those of the last flush.
    pub fn damage(&mut self, is_confirmed: bool) {
        self.is_incomplete = true;
        if let Some((from, replaced)) = self.replaced.take().filter(|_| is_confirmed) {
            let kept = self.entries.partition_point(|it| it.id.index < from);
            self.lost.extend(self.entries.drain(kept..).map(|it| it.id));
            self.entries.extend(replaced);
        }
    }

    /// Removes up to `count` entries from the end of the log, as the loss of its newest segment does.
    pub fn lose_end(&mut self, count: usize) {
        self.witnessed = self.witnessed.max(self.last_id());
        (self.is_incomplete, self.replaced) = (true, None);
        let needed = self.entries.partition_point(|it| it.id.index <= self.covered()).max(1);
        let kept = self.entries.len().saturating_sub(count).max(needed).min(self.entries.len());
        self.lost.extend(self.entries.drain(kept..).map(|it| it.id));
    }

    /// Makes the log and the snapshots useless. The other files stay.
    pub fn lose_log(&mut self) {
        let (files, members) = (std::mem::take(&mut self.files), std::mem::take(&mut self.members));
        self.wipe();
        (self.files, self.members, self.is_replaced) = (files, members, true);
    }

    /// Replaces the disk of a crashed host by an empty one.
    pub fn wipe(&mut self) {
        let mut wiped = std::mem::take(&mut self.wiped);
        wiped.extend(self.entries.iter().map(|it| it.id).chain(self.lost.drain(..)));
        *self = Self { wiped, flushes: self.flushes, ..Self::default() };
    }

    /// Overwrites some bytes in all entries and snapshots, as faulty memory would have before their checksums.
    pub fn overwrite(&mut self, old: &[u8], new: &[u8]) {
        let commands = self.entries.iter_mut().filter_map(|it| match &mut it.payload {
            Payload::Command(bytes) => Some(bytes),
            Payload::Configuration(_) | Payload::Empty => None,
        });
        for bytes in commands.chain(self.snapshots.iter_mut().map(|it| &mut it.bytes)) {
            if let Some(at) = bytes.windows(old.len()).position(|it| it == old) {
                *bytes = [&bytes[..at], new, &bytes[at + old.len()..]].concat().into();
            }
        }
    }

    /// An agent starts, and confirms the last flush.
    pub fn open(&mut self) {
        self.replaced = None;
    }

    /// Returns what a start finds out about the log.
    pub fn log_state(&self) -> LogState {
        if self.is_replaced {
            return LogState::Damaged;
        }
        if self.is_incomplete { LogState::Incomplete(self.witnessed) } else { LogState::Complete }
    }

    /// The log has all that damage may have destroyed.
    pub fn on_repaired(&mut self) {
        (self.is_incomplete, self.witnessed) = (false, LogId::default());
        self.lost.clear();
    }

    /// Returns whether damage has destroyed confirmed entries that no repair has replaced yet.
    pub const fn has_lost_entries(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Returns whether the disk has confirmed an entry, and has kept it unless it was damaged or wiped.
    pub fn has_confirmed(&self, id: LogId) -> bool {
        self.holds(id) || self.lost.contains(&id) || self.wiped.contains(&id)
    }

    /// Returns what an agent finds when it starts. All entries are encoded and decoded on the way.
    pub fn restored(&self, now: SimTime) -> Restored {
        let entries = self
            .entries
            .iter()
            .map(|it| cbor::decode(&cbor::encode(it)).expect("an encoded entry can be decoded"));
        let raft = tribune_raft::Restored {
            hard_state: self.hard_state,
            snapshot: self.snapshots.last().map(|it| it.meta.clone()),
            snapshot_len: self.snapshots.last().map_or(0, |it| it.bytes.len() as u64),
            entries: entries.collect(),
        };
        let store = self.snapshots.last().map_or_else(Store::default, |it| {
            Store::restore([it.bytes.clone()]).expect("snapshots are saved atomically")
        });
        let files = self.files.iter().map(|(name, (bytes, at))| PersistedFile {
            name: name.clone(),
            bytes: bytes.clone(),
            age: now.since(*at),
        });
        Restored { store, raft, files: files.collect(), ..Restored::default() }
    }

    /// Returns all configurations in the log and in the newest snapshot.
    pub fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        let log = self.entries.iter().filter_map(|it| match &it.payload {
            Payload::Configuration(it) => Some(&**it),
            Payload::Command(_) | Payload::Empty => None,
        });
        log.chain(self.snapshots.last().map(|it| &it.meta.configuration))
    }

    /// Whether `group` is the newest configuration here, and damage to the last flush would not destroy it.
    pub fn keeps(&self, group: &Configuration) -> bool {
        let logged = self.entries.iter().rev().find_map(|it| match &it.payload {
            Payload::Configuration(found) => Some((it.id.index, &**found)),
            Payload::Command(_) | Payload::Empty => None,
        });
        match logged.filter(|it| self.covered() < it.0) {
            Some((at, it)) => it == group && self.replaced.as_ref().is_none_or(|it| at < it.0),
            None => self.snapshots.last().is_some_and(|it| it.meta.configuration == *group),
        }
    }

    /// Returns the durable term and vote.
    pub const fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns the durable entries.
    pub const fn entries(&self) -> &VecDeque<Entry> {
        &self.entries
    }

    /// Returns the last durable index, in the log or in a snapshot.
    pub fn last(&self) -> Index {
        let log = self.entries.back().map_or(Index(0), |it| it.id.index);
        log.max(self.covered())
    }

    /// Returns the last durable entry, in the log or in a snapshot.
    pub fn last_id(&self) -> LogId {
        let snapshot = self.snapshots.last().map(|it| it.meta.last);
        self.entries.back().map(|it| it.id).max(snapshot).unwrap_or_default()
    }

    /// Returns the last index that a durable snapshot covers.
    pub fn covered(&self) -> Index {
        self.snapshots.last().map_or(Index(0), |it| it.meta.last.index)
    }

    /// Returns the term of a durable entry.
    pub fn term(&self, index: Index) -> Option<Term> {
        let first = self.entries.front()?.id.index;
        let at = index.0.checked_sub(first.0)?;
        self.entries.get(usize::try_from(at).ok()?).map(|it| it.id.term)
    }

    /// Returns whether a committed entry would survive a crash.
    pub fn holds(&self, id: LogId) -> bool {
        id.index <= self.covered() || self.term(id.index) == Some(id.term)
    }

    /// Saves a durable snapshot, unless there is a newer one.
    pub fn save(&mut self, meta: SnapshotMeta, bytes: Bytes) {
        self.unreadable_snapshots = self.unreadable_snapshots.saturating_sub(1);
        if self.covered() < meta.last.index {
            self.snapshots.push(Saved { meta, bytes });
            if SNAPSHOTS_MAX < self.snapshots.len() {
                self.snapshots.remove(0);
            }
        }
    }

    /// Returns a chunk of the snapshot `last`, and whether it is the last one.
    pub fn read(&self, last: LogId, offset: u64, len: u64) -> Option<(Bytes, bool)> {
        let saved = self.snapshots.iter().find(|it| it.meta.last == last)?;
        if self.unreadable_snapshots != 0 && last.index == self.covered() {
            return None;
        }
        let end = saved.bytes.len() as u64;
        let (from, to) = (offset.min(end), offset.saturating_add(len).min(end));
        Some((saved.bytes.slice(from as usize..to as usize), to == end))
    }

    /// Writes a chunk to the temporary file. Returns false if the chunk does not start at the end
    /// of the file.
    pub fn write(&mut self, offset: u64, data: &[u8]) -> bool {
        if offset == 0 {
            self.incoming.clear();
        }
        let fits = self.incoming.len() as u64 == offset;
        self.incoming.extend_from_slice(data);
        fits
    }

    /// Makes the temporary file the newest snapshot, and returns its content.
    pub fn install(&mut self, meta: SnapshotMeta) -> Bytes {
        let bytes = Bytes::from(std::mem::take(&mut self.incoming));
        self.save(meta, bytes.clone());
        bytes
    }

    /// Removes the log up to and including `through`.
    pub fn forget(&mut self, through: Index) {
        self.replaced = None;
        while self.entries.front().is_some_and(|it| it.id.index <= through) {
            self.entries.pop_front();
        }
    }

    /// Whether the server has stored that it has run at this address.
    pub fn has_run_at(&self, address: &str) -> bool {
        let file = self.files.get(&format!("{SERVER_DIRECTORY}/addresses"));
        file.is_some_and(|(bytes, _)| {
            String::from_utf8_lossy(bytes).lines().any(|it| it == address)
        })
    }

    /// Returns whether a file with this name exists.
    pub fn has_file(&self, name: &str) -> bool {
        self.files.contains_key(name)
    }

    /// Saves or removes durable files with registrations.
    pub fn save_files(&mut self, now: SimTime, writes: Vec<(String, Option<Bytes>)>) {
        for (name, content) in writes {
            match content {
                Some(content) => _ = self.files.insert(name, (content, now)),
                None => _ = self.files.remove(&name),
            }
        }
    }
}

fn apply(hard_state: &mut HardState, entries: &mut VecDeque<Entry>, batch: Persist) {
    if let Some(new) = batch.hard_state {
        *hard_state = new;
    }
    if let Some(from) = batch.truncate_from {
        while entries.back().is_some_and(|it| from <= it.id.index) {
            entries.pop_back();
        }
    }
    for entry in batch.entries {
        if let Some(last) = entries.back() {
            assert_eq!(last.id.index.next(), entry.id.index, "WA-2: the log on disk has a gap");
        }
        entries.push_back(entry);
    }
}

/// The number of snapshots that a disk keeps.
const SNAPSHOTS_MAX: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(seq: u64, truncate_from: Option<u64>, entries: &[(u64, u64)]) -> Persist {
        let entry = |&(term, index): &(u64, u64)| Entry {
            id: LogId::new(Term(term), Index(index)),
            payload: Payload::Empty,
        };
        Persist {
            seq: PersistSeq(seq),
            hard_state: None,
            truncate_from: truncate_from.map(Index),
            entries: entries.iter().map(entry).collect(),
        }
    }

    #[test]
    fn a_crash_loses_the_last_of_the_unconfirmed_batches() {
        for (survivors, want) in [(0, 1), (1, 3), (2, 2), (9, 2)] {
            let mut disk = Disk::default();
            disk.submit(batch(1, None, &[(1, 1)]));
            assert!(disk.begin_flush());
            disk.submit(batch(2, None, &[(1, 2), (1, 3)]));
            disk.submit(batch(3, Some(2), &[(2, 2)]));
            assert!(!disk.begin_flush());
            assert_eq!(disk.end_flush(), Some(PersistSeq(1)));
            disk.crash(survivors);
            assert_eq!(disk.last(), Index(want), "{survivors} survive");
        }
    }

    #[test]
    fn an_entry_that_a_snapshot_covers_is_durable() {
        let mut disk = Disk::default();
        disk.submit(batch(1, None, &[(1, 1), (1, 2)]));
        disk.begin_flush();
        disk.end_flush();
        let last = LogId::new(Term(2), Index(2));
        assert!(!disk.holds(last));
        disk.save(SnapshotMeta { last, ..SnapshotMeta::default() }, Bytes::from_static(b"xyz"));
        assert!(disk.holds(last));
        assert_eq!(disk.read(last, 1, 1), Some((Bytes::from_static(b"y"), false)));
        assert_eq!(disk.read(last, 2, 9), Some((Bytes::from_static(b"z"), true)));
    }
}
