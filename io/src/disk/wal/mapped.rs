//! Opens a log for writing.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use rustix::io::Errno;
use tokio::sync::mpsc::UnboundedSender;
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_core::start::LogState;
use tribune_wal::{Cause, Damage, Recovered, SegmentId, Witness};

use super::device::Device;
use super::found::read_witness;
use super::segment_allocator::{SegmentAllocator, Shared, State};
use super::writer::Writer;
use super::{Batch, Event, Found, INCOMPLETE, Segments, WITNESS, Wal};
use crate::disk::lock::{Lock, LockError};
use crate::disk::private;

/// A log in files, with two threads. See the [module documentation](super).
pub struct MappedWal {
    pub(super) shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    state: LogState,
    segments: Segments,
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
        Self { segment_len: 8 << 20, needed: Index(0), covered: Index(0) }
    }
}

/// Why a log cannot be opened. The entries in the log are unchanged, so another attempt is safe.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process uses the directory, or it cannot be locked.
    #[error(transparent)]
    Lock(#[from] LockError),

    /// Confirmed data is lost, so the log must not be used.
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

impl OpenError {
    /// Whether the disk has lost data. Otherwise another release, user or attempt may open the log.
    pub fn is_loss(&self) -> bool {
        match self {
            Self::Damaged { damage, .. } => !matches!(damage.cause, Cause::Version { .. }),
            Self::Io { error, .. } => Errno::from_io_error(error) == Some(Errno::IO),
            Self::Lock(_) => false,
        }
    }

    /// Returns a function that adds `path` to an error of the system.
    pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |error| Self::Io { path, error }
    }
}

impl Found {
    /// Opens the log for writing, and returns its content, which is durable. The log sends its reports to
    /// `events`.
    ///
    /// # Errors
    ///
    /// The disk fails.
    pub fn open(self, events: UnboundedSender<Event>) -> Result<(MappedWal, Recovered), OpenError> {
        let device = Arc::new(self.files.clone());
        self.open_with(events, device)
    }

    /// Opens the log like [`Self::open`], and writes through `device`.
    pub(super) fn open_with(
        self,
        events: UnboundedSender<Event>,
        device: Arc<dyn Device>,
    ) -> Result<(MappedWal, Recovered), OpenError> {
        let Self { mut recovered, lost, files, ids, options, lock } = self;
        let (dir, failed) = (files.path.as_path(), OpenError::at);
        let mark = dir.join(INCOMPLETE);
        if recovered.torn || lost.is_some() {
            write_mark(&mark, lost).and_then(|()| files.sync()).map_err(failed(&mark))?;
        }
        let marked = read_witness(&mark).map_err(failed(&mark))?;
        let state = marked.map_or(LogState::Complete, |it| LogState::Incomplete(it.last));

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
        if let Some(segment) = &segment {
            let rewritten = files.rewrite_unconfirmed(&recovered.tail, &**segment);
            rewritten.map_err(failed(&dir.join(end.segment.to_string())))?;
        }
        recovered.tail.synced();

        let tail = recovered.tail;
        let mut writer =
            Writer::new(Arc::clone(&shared), events.clone(), options.segment_len, tail, segment);
        writer.keep_witness(&dir.join(WITNESS), &recovered);
        writer.confirm_recovered().map_err(failed(&dir.join(end.segment.to_string())))?;
        files.sync().map_err(failed(dir))?;
        let path = dir.to_owned();
        let segments =
            Segments { shared: Arc::clone(&shared), path: path.clone(), covered: options.covered };
        let allocator =
            SegmentAllocator { shared: Arc::clone(&shared), device, events, path, full: false };

        let mut wal = MappedWal { shared, threads: Vec::new(), state, segments, _lock: lock };
        wal.spawn("wal-writer", move || writer.run()).map_err(failed(dir))?;
        wal.spawn("wal-allocator", move || allocator.run()).map_err(failed(dir))?;
        Ok((wal, recovered))
    }
}

/// Creates the file [`INCOMPLETE`], with the witness of the latest entry that is known to be lost. Without one it stays
/// empty, and so fits on a full disk.
fn write_mark(path: &Path, lost: Option<Witness>) -> io::Result<()> {
    let earlier = read_witness(path)?.unwrap_or_default();
    let mut file = private::open(path)?;
    let Some(lost) = lost.filter(|it| earlier.last < it.last) else { return Ok(()) };
    let mut bytes = Vec::new();
    lost.put(&mut bytes);
    file.write_all(&bytes)?;
    file.sync_data()
}

impl MappedWal {
    /// The segments in use, for the scrub.
    pub fn segments(&self) -> Segments {
        self.segments.clone()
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

    fn state(&self) -> LogState {
        self.state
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
