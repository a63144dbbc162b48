//! Power cuts. The files of the log stand for the page cache, and a second directory for the disk.

use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;

use tribune_wal::SegmentId;

use super::*;
use crate::disk::wal::device::{Pause, Segment};

/// A disk that gets a write only with the next flush of its file. Clones share it.
#[derive(Clone)]
struct Disk {
    cache: Directory,
    durable: Directory,
    /// The writes that no flush has seen.
    dirty: Arc<Mutex<Vec<Write>>>,
    /// Whether the next flush fails. As on Linux, its pages then count as written.
    fails: Arc<AtomicBool>,
}

struct Write {
    segment: SegmentId,
    offset: u64,
    bytes: Vec<u8>,
}

struct CachedSegment {
    id: SegmentId,
    cached: Box<dyn Segment>,
    disk: Disk,
}

impl Disk {
    fn new(cache: &Dir, durable: &Dir) -> Self {
        fs::create_dir(&durable.0).unwrap();
        let [cache, durable] = [cache, durable].map(|it| Directory { path: it.0.clone() });
        Self { cache, durable, dirty: Arc::default(), fails: Arc::default() }
    }

    fn is_dirty(&self) -> bool {
        !self.dirty.lock().unwrap().is_empty()
    }
}

impl Device for Disk {
    fn create(&self, id: SegmentId, len: u64, pause: Pause<'_>) -> io::Result<Box<dyn Segment>> {
        self.durable.create(id, len, pause)?;
        self.cache.create(id, len, pause)?;
        self.open(id)
    }

    fn open(&self, id: SegmentId) -> io::Result<Box<dyn Segment>> {
        Ok(Box::new(CachedSegment { id, cached: self.cache.open(id)?, disk: self.clone() }))
    }

    fn remove(&self, id: SegmentId) -> io::Result<()> {
        self.cache.remove(id)?;
        self.durable.remove(id)
    }
}

impl Segment for CachedSegment {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let write = Write { segment: self.id, offset, bytes: bytes.to_vec() };
        self.disk.dirty.lock().unwrap().push(write);
        self.cached.write(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        let mut dirty = self.disk.dirty.lock().unwrap();
        let writes: Vec<_> = dirty.extract_if(.., |it| it.segment == self.id).collect();
        if self.disk.fails.swap(false, Ordering::SeqCst) {
            return Err(io::Error::other("simulated disk failure"));
        }
        let file = self.disk.durable.file(self.id)?;
        writes.iter().try_for_each(|it| file.write_all_at(&it.bytes, it.offset))
    }

    fn len(&self) -> u64 {
        self.cached.len()
    }

    fn is_in_place(&self) -> bool {
        self.cached.is_in_place()
    }
}

/// The failed flush is at each position of a segment, also at the start of the second one.
#[test]
fn writes_after_a_failed_flush_and_a_restart_survive_a_power_cut() {
    for failed in 1..=14 {
        let (cache, durable) = (Dir::new("cache"), Dir::new("durable"));
        let disk = Disk::new(&cache, &durable);
        let mut log = cache.open_on(disk.clone());
        (1..failed).for_each(|it| log.write(vec![entry(it)]));
        disk.fails.store(true, Ordering::SeqCst);
        log.submit(vec![entry(failed)]);
        assert!(matches!(log.event(), Event::Failed(_)));
        drop(log);

        let mut log = cache.open_on(disk);
        let last = log.recovered.tail.next().0;
        log.write(vec![entry(last)]);
        drop(log);
        assert_eq!(durable.open().unwrap().recovered.entries, plain_entries(1..=last), "{failed}");
    }
}

#[test]
fn a_segment_that_begins_after_a_pause_survives_a_power_cut() {
    let (cache, durable) = (Dir::new("cache"), Dir::new("durable"));
    let disk = Disk::new(&cache, &durable);
    let large = |index| Entry { payload: vec![7; 600].into(), ..plain(index) };
    let mut log = cache.open_on(disk.clone());
    log.write(vec![Record::Entry(large(1))]);
    // The idle writer appends an empty batch.
    wait_until(|| disk.is_dirty());
    log.write(vec![Record::Entry(large(2))]);
    drop(log);
    let recovered = durable.open().unwrap().recovered;
    assert_eq!(recovered.entries, [large(1), large(2)]);
    assert_eq!(recovered.segments.len(), 2);
}
