//! Tests of the log on real files, and on a device that fails or waits.

mod device;
mod disk;
mod faults;
mod losses;
mod power;
mod speed;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tribune_base::id::{Index, ServerId, Term};
use tribune_core::start::LogState;
use tribune_wal::{Entry, HardState, Record, Recovered};

use self::device::{Hook, HookedDevice};
use super::device::{Device, Directory};
use super::{Batch, Event, Found, MappedWal, OpenError, Options, Wal as _};

/// A directory that is removed after the test.
struct Dir(PathBuf);

impl Dir {
    fn new(name: &str) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let (process, n) = (std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let path = std::env::temp_dir().join(format!("tribune-wal-{name}-{process}-{n}"));
        _ = fs::remove_dir_all(&path);
        Self(path)
    }

    fn open(&self) -> Result<Log, OpenError> {
        self.open_with(OPTIONS)
    }

    fn open_with(&self, options: Options) -> Result<Log, OpenError> {
        let (events, receiver) = unbounded_channel();
        let (wal, recovered) = Found::read(&self.0, options)?.open(events)?;
        Ok(Log { wal, events: receiver, recovered, seq: 0 })
    }

    /// Opens the log on a device that calls `hook` before each operation.
    fn open_hooked(&self, hook: Hook) -> Log {
        self.open_on(HookedDevice { directory: Directory { path: self.0.clone() }, hook })
    }

    fn open_on(&self, device: impl Device) -> Log {
        let (events, receiver) = unbounded_channel();
        let found = Found::read(&self.0, OPTIONS).unwrap();
        let (wal, recovered) = found.open_with(events, Arc::new(device)).unwrap();
        Log { wal, events: receiver, recovered, seq: 0 }
    }

    /// Returns the names of the segments in the directory.
    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.0).unwrap();
        let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.filter(|it| it.ends_with(".wal")).collect();
        names.sort();
        names
    }

    /// Changes the content of segment `id`.
    fn change(&self, id: u64, change: impl FnOnce(&mut [u8])) {
        let path = self.0.join(format!("{id:016x}.wal"));
        let mut bytes = fs::read(&path).unwrap();
        change(&mut bytes);
        fs::write(path, bytes).unwrap();
    }
}

impl Drop for Dir {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.0);
    }
}

/// An open log, its reports and its recovered content.
struct Log {
    wal: MappedWal,
    events: UnboundedReceiver<Event>,
    recovered: Recovered,
    seq: u64,
}

impl Log {
    fn is_incomplete(&self) -> bool {
        self.wal.state() != LogState::Complete
    }

    fn submit(&mut self, records: Vec<Record>) -> u64 {
        self.seq += 1;
        self.wal.submit(Batch { seq: self.seq, records });
        self.seq
    }

    /// Submits a batch and waits until it is durable.
    fn write(&mut self, records: Vec<Record>) {
        let seq = self.submit(records);
        self.wait(seq);
    }

    /// Waits until `seq` is durable. Fails if the log reports anything else.
    fn wait(&mut self, seq: u64) {
        loop {
            match self.event() {
                Event::Persisted(upto) if seq <= upto => return,
                Event::Persisted(_) => (),
                other @ (Event::NoSpace(_)
                | Event::Space
                | Event::Failed(_)
                | Event::Damaged(_)
                | Event::NeedsSnapshot(_)
                | Event::Scrubbed) => {
                    panic!("{other:?}")
                }
            }
        }
    }

    fn event(&mut self) -> Event {
        self.events.blocking_recv().expect("the log does not close the channel while it is open")
    }
}

fn entry(index: u64) -> Record {
    Record::Entry(plain(index))
}

fn plain(index: u64) -> Entry {
    let payload = Bytes::from(format!("entry {index}"));
    Entry { index: Index(index), term: Term(1), payload }
}

fn plain_entries(indexes: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
    indexes.map(plain).collect()
}

fn hard_state(term: u64) -> HardState {
    HardState { term: Term(term), vote: Some(ServerId(7)) }
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    let mut paths: Vec<_> = fs::read_dir(from).unwrap().map(|it| it.unwrap().path()).collect();
    // Copy the newest file first, because the log continues to write. So a later write cannot be in the copy
    // without the earlier ones.
    paths.sort();
    for path in paths.into_iter().rev() {
        // The allocator may rename or remove the file at the same time.
        _ = fs::copy(&path, to.join(path.file_name().unwrap()));
    }
}

#[track_caller]
fn wait_until(holds: impl Fn() -> bool) {
    let mut attempts = (0..60_000).map(|_| std::thread::sleep(std::time::Duration::from_millis(1)));
    assert!(attempts.any(|()| holds()), "the condition did not hold within a minute");
}

const OPTIONS: Options = Options { segment_len: 1024, needed: Index(0), covered: Index(0) };
