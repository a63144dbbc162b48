//! Opens and recovers a log in a directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use tokio::sync::mpsc::UnboundedSender;
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_wal::{Damage, Recovered, Recovery, SegmentId};

use super::device::{Device, Directory};
use super::segment_allocator::{SegmentAllocator, Shared, State};
use super::writer::Writer;
use super::{Batch, Event, INCOMPLETE, Wal, segment};
use crate::disk::lock::{Lock, LockError};
use crate::disk::private;

/// A log in files, with two threads. See the [module documentation](super).
pub struct MappedWal {
    pub(super) shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    is_incomplete: bool,
    /// Dropped last, after the threads that write to the directory have stopped.
    _lock: Lock,
}

/// How to open a log.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The length of a segment in bytes. A batch that does not fit gets a longer segment.
    pub segment_len: u64,
    /// The first entry that the caller needs. Earlier ones are checked, but not returned.
    pub needed: Index,
    /// The last entry of the snapshot. Segments that end before it are checked, but not returned.
    pub covered: Index,
}

impl Default for Options {
    fn default() -> Self {
        Self { segment_len: 64 << 20, needed: Index(0), covered: Index(0) }
    }
}

/// Why a log cannot be opened. The entries in the log are unchanged, so another attempt is safe.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process uses the directory, or it cannot be locked.
    #[error(transparent)]
    Lock(#[from] LockError),

    /// Confirmed data is lost. The text tells the operator what to do. The server must not start.
    #[error("{}: {damage}", .dir.display())]
    Damaged {
        /// The directory of the log.
        dir: PathBuf,
        /// The position and the cause.
        damage: Damage,
    },

    /// The system cannot list, read or change a file.
    #[error("cannot open the write-ahead log in {}: {error}", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
}

impl MappedWal {
    /// Opens or creates the log in `dir`, and returns its content, which is durable. The log sends its
    /// reports to `events`.
    ///
    /// # Errors
    ///
    /// Another process uses the log, the log is damaged, or the disk fails. An operator has to act.
    pub fn open(
        dir: &Path,
        options: Options,
        events: UnboundedSender<Event>,
    ) -> Result<(Self, Recovered), OpenError> {
        let device = Directory { path: dir.to_owned() };
        Self::open_with(dir, options, events, Arc::new(device))
    }

    /// Opens a log like [`Self::open`], and writes through `device`.
    pub(super) fn open_with(
        dir: &Path,
        options: Options,
        events: UnboundedSender<Event>,
        device: Arc<dyn Device>,
    ) -> Result<(Self, Recovered), OpenError> {
        let lock = Lock::acquire(dir)?;
        let files = Directory { path: dir.to_owned() };
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |error| OpenError::Io { path, error }
        };
        make_durable(dir).map_err(failed(dir))?;
        let ids = files.list().map_err(failed(dir))?;
        let mut recovered = read(&files, &ids, options)?;
        if let Some(damage) = recovered.damage {
            return Err(OpenError::Damaged { dir: dir.to_owned(), damage });
        }

        let mark = dir.join(INCOMPLETE);
        if recovered.torn {
            private::create(&mark).and_then(|_| files.sync()).map_err(failed(&mark))?;
        }
        let is_incomplete = mark.try_exists().map_err(failed(&mark))?;

        let end = recovered.tail.position();
        let next_id = end.segment.next();
        // Remove the segments after the end of the log, the newest first. Otherwise, after a crash during the
        // removal, recovery could treat one of them as the first segment of a log.
        for id in ids.into_iter().rev().filter(|it| end.segment < *it) {
            // The writer can use the next segment if nothing was written to it.
            if recovered.torn || next_id < id {
                files.remove(id).map_err(failed(&dir.join(id.to_string())))?;
            }
        }
        if recovered.torn && end.segment != SegmentId(0) {
            files.clear(end).map_err(failed(&dir.join(end.segment.to_string())))?;
        }
        recovered.tail.synced();

        let open = |id| match device.open(id) {
            Ok(segment) => Ok(Some(segment)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(OpenError::Io { path: dir.join(id.to_string()), error }),
        };
        let prepared = open(next_id)?.filter(|it| options.segment_len <= it.len());
        let shared = Shared::new(State {
            wanted: prepared.is_none().then_some((next_id, options.segment_len)),
            prepared,
            segments: recovered.segments.iter().copied().collect(),
            ..State::default()
        });
        let segment = open(end.segment)?;
        let tail = recovered.tail;
        let mut writer =
            Writer::new(Arc::clone(&shared), events.clone(), options.segment_len, tail, segment);
        writer.confirm_recovered().map_err(failed(&dir.join(end.segment.to_string())))?;
        let path = dir.to_owned();
        let allocator =
            SegmentAllocator { shared: Arc::clone(&shared), device, events, path, full: false };

        let mut wal = Self { shared, threads: Vec::new(), is_incomplete, _lock: lock };
        wal.spawn("wal-writer", move || writer.run()).map_err(failed(dir))?;
        wal.spawn("wal-allocator", move || allocator.run()).map_err(failed(dir))?;
        Ok((wal, recovered))
    }

    fn spawn(&mut self, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let thread = thread::Builder::new().name(name.to_owned());
        self.threads.push(thread.spawn(bug::carry(work))?);
        Ok(())
    }
}

impl Wal for MappedWal {
    fn submit(&mut self, batch: Batch) {
        let mut state = self.shared.lock();
        state.queue.push_back(batch);
        // Each notification is a system call. A busy writer looks at the queue after its flush.
        if std::mem::take(&mut state.is_writer_idle) {
            drop(state);
            self.shared.writer.notify_one();
        }
    }

    fn forget(&mut self, through: Index) {
        let mut state = self.shared.lock();
        state.forget = state.forget.max(through);
        self.shared.allocator.notify_one();
    }

    fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }
}

/// Stops both threads without a flush. See the [module documentation](super).
impl Drop for MappedWal {
    fn drop(&mut self) {
        self.shared.close();
        for thread in self.threads.drain(..) {
            // The panic hook has already reported a panic of the thread.
            _ = thread.join();
        }
    }
}

/// Makes the entry of `dir` in its parent directory durable, because `dir` may be new.
fn make_durable(dir: &Path) -> io::Result<()> {
    let dir = dir.canonicalize()?;
    fs::File::open(&dir)?.sync_all()?;
    // If this process may not open a parent directory, it has not created `dir` there.
    let parents = dir.ancestors().skip(1).take(2).filter_map(|it| fs::File::open(it).ok());
    parents.into_iter().try_for_each(|it| it.sync_all())
}

/// Recovers the log from the segments `ids`. None of them is still mapped afterwards.
fn read(files: &Directory, ids: &[SegmentId], options: Options) -> Result<Recovered, OpenError> {
    let mut recovery = Recovery::starting_at(options.needed);
    for &id in ids {
        let bytes = files.file(id).and_then(|it| segment::map(&it));
        let bytes = bytes.map_err(|error| {
            let path = files.path.join(id.to_string());
            OpenError::Io { path, error }
        })?;
        recovery.segment(id, &bytes);
        recovery.drop_covered(options.covered);
        recovery.detach();
    }
    Ok(recovery.finish())
}
