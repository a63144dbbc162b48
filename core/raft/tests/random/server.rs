//! A node with a slow disk. Its replicated state is the list of applied entries.

use std::collections::VecDeque;

use bytes::Bytes;
use tribune_base::cbor;
use tribune_base::id::{Index, LogId, ServerId};
use tribune_base::time::Instant;
use tribune_raft::{Config, Entry, Node, Persist, Restored, SnapshotMeta};

/// One server of a world.
pub(crate) struct Server {
    pub(crate) id: ServerId,
    /// `None` while the server is down.
    pub(crate) node: Option<Node>,
    /// Counts the starts, to recognise completions from before a crash.
    pub(crate) start_count: u64,
    /// The server is suspended until then.
    pub(crate) paused_until: Instant,
    /// When its timer expires.
    pub(crate) timer: Instant,
    pub(crate) disk: Restored,
    /// The content of the disk after all writes in progress.
    pub(crate) log: Restored,
    pub(crate) writes: VecDeque<Persist>,
    /// The replicated state.
    pub(crate) applied: Vec<Entry>,
    /// The saved snapshot, and the temporary file.
    pub(crate) snapshot: Bytes,
    pub(crate) incoming: Vec<u8>,
}

impl Server {
    pub(crate) fn new(id: ServerId) -> Self {
        Self {
            id,
            node: None,
            start_count: 0,
            paused_until: Instant::START,
            timer: Instant::NEVER,
            disk: Restored::default(),
            log: Restored::default(),
            writes: VecDeque::new(),
            applied: Vec::new(),
            snapshot: cbor::encode(&Vec::<Entry>::new()),
            incoming: Vec::new(),
        }
    }

    /// Starts the node with the content of its disk.
    pub(crate) fn start(&mut self, config: &Config, seed: u64, now: Instant) {
        self.start_count += 1;
        self.timer = Instant::NEVER;
        self.applied = cbor::decode(&self.snapshot).unwrap();
        let last = self.disk.snapshot.as_ref().map_or(Index(0), |it| it.last.index);
        assert_eq!(self.applied.len() as u64, last.0);
        self.log = self.disk.clone();
        let node = Node::new(self.id, config.clone(), self.disk.clone(), seed, now);
        self.node = Some(node);
    }

    /// The last entry on disk.
    pub(crate) fn end(&self) -> LogId {
        let snapshot = self.disk.snapshot.as_ref().map(|it| it.last).unwrap_or_default();
        self.disk.entries.last().map_or(snapshot, |it| it.id.max(snapshot))
    }

    /// Loses the content of the memory. The first `survivors` unconfirmed batches are on the disk.
    pub(crate) fn crash(&mut self, survivors: usize) {
        self.node = None;
        let survivors = survivors.min(self.writes.len());
        for persist in self.writes.drain(..survivors) {
            write(&mut self.disk, persist);
        }
        self.writes.clear();
        self.incoming.clear();
    }

    pub(crate) fn submit(&mut self, persist: Persist) {
        write(&mut self.log, persist.clone());
        self.writes.push_back(persist);
    }

    /// Completes the oldest write.
    pub(crate) fn complete(&mut self, now: Instant) {
        let Some(persist) = self.writes.pop_front() else { return };
        let seq = persist.seq;
        write(&mut self.disk, persist);
        self.node.as_mut().unwrap().persisted(now, seq);
    }

    pub(crate) fn apply(&mut self, entry: Entry) {
        assert_eq!(entry.id.index.0, self.applied.len() as u64 + 1, "applied out of order");
        self.applied.push(entry);
    }

    /// A snapshot of the current state.
    pub(crate) fn capture(&self, last: LogId) -> Bytes {
        assert_eq!(
            self.applied.last().map(|it| it.id),
            Some(last),
            "the state does not end with the last entry of the snapshot"
        );
        cbor::encode(&self.applied)
    }

    /// Completes a snapshot. The server may have installed a newer one by now.
    pub(crate) fn saved(&mut self, now: Instant, meta: SnapshotMeta, bytes: Bytes) {
        let old = self.disk.snapshot.as_ref().map_or(Index(0), |it| it.last.index);
        let len = bytes.len() as u64;
        if old < meta.last.index {
            self.snapshot = bytes;
            self.disk.snapshot = Some(meta.clone());
            self.log.snapshot = Some(meta.clone());
        }
        self.node.as_mut().unwrap().snapshot_saved(now, meta, len);
    }

    /// Replaces the snapshot and the state with the temporary file.
    pub(crate) fn install(&mut self, meta: &SnapshotMeta) {
        self.snapshot = Bytes::from(std::mem::take(&mut self.incoming));
        self.applied = cbor::decode(&self.snapshot).unwrap();
        self.disk.snapshot = Some(meta.clone());
        self.log.snapshot = Some(meta.clone());
        assert_eq!(
            self.applied.last().map(|it| it.id),
            Some(meta.last),
            "the snapshot has pieces of another one"
        );
    }

    /// Removes the entries up to `through` from the disk.
    pub(crate) fn forget(&mut self, through: Index) {
        self.disk.entries.retain(|it| through < it.id.index);
        self.log.entries.retain(|it| through < it.id.index);
    }
}

/// Applies a batch, as a write-ahead log does.
fn write(disk: &mut Restored, persist: Persist) {
    let Persist { hard_state, truncate_from, entries, .. } = persist;
    disk.hard_state = hard_state.unwrap_or(disk.hard_state);
    if let Some(from) = truncate_from {
        disk.entries.retain(|it| it.id.index < from);
    }
    for entry in entries {
        let last = disk.entries.last().map(|it| it.id.index.next());
        assert!(last.is_none_or(|it| it == entry.id.index), "the log on disk has a gap");
        disk.entries.push(entry);
    }
}
