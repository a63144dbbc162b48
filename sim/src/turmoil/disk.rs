//! A simulated disk, which keeps the real bytes of the log in memory and models crashes.
//!
//! A crash loses a random part of the writes that were not synced: each of their 512-byte sectors keeps
//! the old bytes, has the new ones, or is torn (invariants WA-3 and WA-4). Synced writes stay. The
//! disk survives crashes, because the function that restarts the host owns it.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tokio::sync::mpsc;
use tribune_base::cbor;
use tribune_base::id::{Index, LogId};
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_io::disk::snapshot;
use tribune_io::disk::storage::Storage;
use tribune_io::disk::wal::{Batch, Event, Wal};
use tribune_raft::SnapshotMeta;
use tribune_state::{Snapshot, Store};
use tribune_wal::{Recovered, SegmentId, Tail};

/// The disk of a host. Clones share it.
#[derive(Clone, Debug)]
pub struct Disk(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    rng: Rng,
    segments: BTreeMap<SegmentId, Segment>,
    /// The persisted registrations, by file name.
    files: BTreeMap<String, Bytes>,
    /// The newest snapshot: what it covers, and the state in chunks.
    snapshot: Option<(SnapshotMeta, Vec<Bytes>)>,
    /// The received pieces of a snapshot from another server. They are never synced, so a crash loses
    /// them.
    received: Vec<u8>,
    /// How many received snapshots were installed.
    installed: u32,
    /// The number of starts of the host. Operations of an earlier start that are still in progress have
    /// no effect.
    life: u64,
    /// Whether writes are confirmed before they are durable, and most stay in the cache for a while. This is
    /// the planted bug W05.
    confirms_early: bool,
}

#[derive(Debug)]
struct Segment {
    /// The index of its first entry.
    begins: Index,
    /// The bytes that a read returns.
    written: Vec<u8>,
    /// The bytes that survive any crash.
    synced: Vec<u8>,
    /// Invariant: outside of this range, `written` and `synced` are equal.
    dirty: std::ops::Range<usize>,
}

/// The log on a simulated disk.
#[derive(Debug)]
pub struct SimWal {
    disk: Disk,
    life: u64,
    queue: mpsc::UnboundedSender<Batch>,
}

/// Snapshots and other files on a simulated disk.
#[derive(Clone, Debug)]
pub struct SimStorage {
    disk: Disk,
    life: u64,
}

impl Disk {
    /// Creates an empty disk. `seed` determines what crashes lose.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            rng: Rng::stream(seed, "disk"),
            segments: BTreeMap::new(),
            files: BTreeMap::new(),
            snapshot: None,
            received: Vec::new(),
            installed: 0,
            life: 0,
            confirms_early: false,
        })))
    }

    /// Plants a bug that the oracles must detect: from now on, writes are confirmed before they are
    /// durable.
    pub fn confirm_early(&self) {
        self.lock().confirms_early = true;
    }

    /// Starts the host, for the first time or after a crash. Drops what the crash loses, and reads what
    /// is left.
    pub fn start(&self, events: mpsc::UnboundedSender<Event>) -> (SimWal, SimStorage, Found) {
        let mut state = self.lock();
        state.life += 1;
        state.crash();
        let recovered = state.recover();
        let found = Found {
            files: state.files.clone(),
            snapshot: state.snapshot.clone(),
            log: recovered.clone(),
        };
        let life = state.life;
        drop(state);
        let (queue, batches) = mpsc::unbounded_channel();
        let wal = SimWal { disk: self.clone(), life, queue };
        let writer = Writer { disk: self.clone(), life, events, tail: recovered.tail };
        tokio::spawn(writer.run(batches));
        (wal, SimStorage { disk: self.clone(), life }, found)
    }

    /// Returns how often the host has started.
    pub fn life(&self) -> u64 {
        self.lock().life
    }

    /// Returns how many snapshots from other servers were installed.
    pub fn installed(&self) -> u32 {
        self.lock().installed
    }

    /// Waits for the time that an operation takes.
    async fn delay(&self) {
        let latency = self.lock().rng.up_to(LATENCY_MAX);
        tokio::time::sleep(latency).await;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a simulation has one thread")
    }
}

/// The contents of a disk when its host starts.
#[derive(Clone, Debug)]
pub struct Found {
    /// The persisted registrations, by file name.
    pub files: BTreeMap<String, Bytes>,
    /// The newest snapshot: what it covers, and the state in chunks.
    pub snapshot: Option<(SnapshotMeta, Vec<Bytes>)>,
    /// The recovered log.
    pub log: Recovered,
}

impl State {
    fn crash(&mut self) {
        self.received.clear();
        for segment in self.segments.values_mut() {
            let start = segment.dirty.start / SECTOR * SECTOR;
            for at in (start..segment.dirty.end).step_by(SECTOR) {
                let end = (at + SECTOR).min(segment.written.len());
                match self.rng.below(8) {
                    // A disk that confirms early keeps the order of writes and loses only the last ones. The
                    // log format cannot detect that, so the oracles must.
                    _ if self.confirms_early => {}
                    0..4 => {}
                    4..7 => segment.synced[at..end].copy_from_slice(&segment.written[at..end]),
                    // The sector is torn.
                    _ => {
                        let cut = at + self.rng.below((end - at) as u64) as usize;
                        segment.synced[at..cut].copy_from_slice(&segment.written[at..cut]);
                    }
                }
            }
            segment.written.clone_from(&segment.synced);
            segment.dirty = 0..0;
        }
    }

    fn recover(&mut self) -> Recovered {
        let bytes = |it: &Segment| Bytes::from(it.written.clone());
        let segments: Vec<_> = self.segments.iter().map(|(id, it)| (*id, bytes(it))).collect();
        let recovered = tribune_wal::recover(&segments);
        assert_eq!(recovered.damage, None, "a crash must not look like damage");
        let end = recovered.tail.position();
        self.segments.retain(|id, _| *id <= end.segment);
        if let Some(segment) = self.segments.get_mut(&end.segment) {
            segment.written[end.offset as usize..].fill(0);
            segment.synced.clone_from(&segment.written);
        }
        recovered
    }

    /// Removes the segments whose entries are all in a snapshot.
    fn forget(&mut self, through: Index) {
        while let [first, second] = self.segments.keys().take(2).copied().collect::<Vec<_>>()[..]
            && self.segments[&second].begins <= through.next()
        {
            self.segments.remove(&first);
        }
    }

    fn write(&mut self, segment: SegmentId, begins: Index, offset: u64, bytes: &[u8]) {
        // A large batch begins a segment that has room for it.
        let len = SEGMENT.max(bytes.len().next_multiple_of(SECTOR));
        let new = || Segment { begins, written: vec![0; len], synced: vec![0; len], dirty: 0..0 };
        let segment = self.segments.entry(segment).or_insert_with(new);
        let range = offset as usize..offset as usize + bytes.len();
        segment.written[range.clone()].copy_from_slice(bytes);
        let dirty = &mut segment.dirty;
        *dirty = if dirty.start == dirty.end {
            range
        } else {
            dirty.start.min(range.start)..dirty.end.max(range.end)
        };
    }

    /// Makes all writes durable. A disk that confirms early usually does nothing.
    fn flush(&mut self) {
        if !self.confirms_early || self.rng.chance(1, FLUSHES_PER_SYNC) {
            self.sync();
        }
    }

    fn sync(&mut self) {
        for segment in self.segments.values_mut().filter(|it| it.dirty.start < it.dirty.end) {
            let dirty = std::mem::take(&mut segment.dirty);
            segment.synced[dirty.clone()].copy_from_slice(&segment.written[dirty]);
        }
    }
}

/// The task that writes the log to the simulated disk, like the writer thread for a real one.
struct Writer {
    disk: Disk,
    life: u64,
    events: mpsc::UnboundedSender<Event>,
    tail: Tail,
}

impl Writer {
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<Batch>) {
        let mut batches = Vec::new();
        while queue.recv_many(&mut batches, usize::MAX).await != 0 {
            let last = batches[batches.len() - 1].seq;
            for batch in batches.drain(..) {
                self.write(batch);
            }
            let confirms_early = self.disk.lock().confirms_early;
            if confirms_early && self.events.send(Event::Persisted(last)).is_err() {
                return;
            }
            self.disk.delay().await;
            if self.disk.lock().life != self.life {
                return;
            }
            self.disk.lock().flush();
            self.tail.synced();
            if !confirms_early && self.events.send(Event::Persisted(last)).is_err() {
                return;
            }
        }
    }

    fn write(&mut self, mut batch: Batch) {
        self.tail.bridge(&mut batch.records);
        let len = Tail::batch_len(&batch.records);
        let at = self.tail.position();
        let mut bytes = Vec::new();
        let fits = at.segment != SegmentId(0) && at.offset as usize + len <= SEGMENT;
        let at = if fits {
            at
        } else {
            self.tail.begin(SegmentId(at.segment.0 + 1), &mut bytes);
            let mut at = self.tail.position();
            at.offset = 0;
            at
        };
        let begins = self.tail.next();
        self.tail.append(&batch.records, &mut bytes);
        let mut state = self.disk.lock();
        if state.life == self.life {
            state.write(at.segment, begins, at.offset, &bytes);
        }
    }
}

impl Wal for SimWal {
    fn submit(&mut self, batch: Batch) {
        // The writer is gone only if its host has crashed.
        _ = self.queue.send(batch);
    }

    fn forget(&mut self, through: Index) {
        let mut state = self.disk.lock();
        if state.life == self.life {
            state.forget(through);
        }
    }
}

impl Storage for SimStorage {
    async fn save(&self, writes: Vec<(String, Option<Bytes>)>) -> io::Result<()> {
        self.disk.delay().await;
        let mut state = self.disk.lock();
        if state.life == self.life {
            for (name, content) in writes {
                match content {
                    Some(content) => _ = state.files.insert(name, content),
                    None => _ = state.files.remove(&name),
                }
            }
        }
        Ok(())
    }

    async fn save_snapshot(&self, meta: SnapshotMeta, snapshot: Snapshot) -> io::Result<u64> {
        self.disk.delay().await;
        let mut state = self.disk.lock();
        let chunks = snapshot.to_chunks();
        let len = chunks.iter().map(|it| it.len() as u64).sum();
        if state.life == self.life {
            state.snapshot = Some((meta, chunks));
        }
        Ok(len)
    }

    async fn read_snapshot(
        &self,
        last: LogId,
        offset: u64,
        len: u64,
    ) -> io::Result<Option<(Bytes, bool)>> {
        self.disk.delay().await;
        let state = self.disk.lock();
        let saved = state.snapshot.as_ref().filter(|(meta, _)| meta.last == last);
        Ok(saved.map(|(meta, chunks)| {
            let meta = cbor::encode(&meta.configuration);
            let state =
                |write: snapshot::WriteChunk<'_>| chunks.iter().try_for_each(|it| write(it));
            let bytes = snapshot::to_bytes(&meta, last, state);
            snapshot::piece(&bytes, offset, len)
        }))
    }

    async fn write_snapshot_piece(&self, _: LogId, offset: u64, data: Bytes) -> io::Result<()> {
        self.disk.delay().await;
        let mut state = self.disk.lock();
        if state.life == self.life {
            state.received.truncate(offset as usize);
            state.received.extend_from_slice(&data);
        }
        Ok(())
    }

    async fn install_snapshot(&self, meta: SnapshotMeta) -> io::Result<Store> {
        self.disk.delay().await;
        let mut state = self.disk.lock();
        let bytes = Bytes::from(std::mem::take(&mut state.received));
        let (_, chunks) = snapshot::from_bytes(bytes, meta.last)?;
        let store = snapshot::restore_from_memory(&chunks)?;
        if state.life == self.life {
            state.snapshot = Some((meta, chunks));
            state.installed += 1;
        }
        Ok(store)
    }
}

/// A disk that confirms early executes only one of this many flushes.
const FLUSHES_PER_SYNC: u64 = 20;

const SECTOR: usize = 512;
const SEGMENT: usize = 256 << 10;
const LATENCY_MAX: Duration = Duration::from_millis(20);
