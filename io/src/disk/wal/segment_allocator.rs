//! The segment allocator thread. It creates segments before the writer needs them, and removes old ones.
//! While the disk is full, it retries.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;
use tribune_base::id::Index;
use tribune_wal::{Position, SegmentId};

use super::device::{Device, Segment};
use super::pace::Pace;
use super::{Batch, Event};
use crate::disk::damage::is_out_of_files;

/// The state that the two threads and the owner of the log share.
pub(super) struct Shared {
    state: Mutex<State>,
    /// Notified when the writer may have a task.
    pub(super) writer: Condvar,
    /// Notified when the allocator may have a task.
    pub(super) allocator: Condvar,
    /// Notified when the scrub must end its pause.
    pub(super) scrub: Condvar,
}

/// The tasks of both threads.
#[derive(Default)]
pub(super) struct State {
    /// For the writer: the submitted batches, in order.
    pub(super) queue: VecDeque<Batch>,
    /// Whether the writer has to be notified of the next batch.
    pub(super) is_writer_idle: bool,
    /// For the writer: the next segment, if it exists.
    pub(super) prepared: Option<Box<dyn Segment>>,
    /// For the writer: a segment in which it must not continue.
    pub(super) damaged: Option<SegmentId>,
    /// For the scrub: the end of the last flush.
    pub(super) durable: Position,
    /// For the scrub: whether to begin a pass at once.
    pub(super) is_scrub_due: bool,
    /// For the allocator: the segment to create, and its length.
    pub(super) wanted: Option<(SegmentId, u64)>,
    /// For the allocator: the segments in use, with the index of the first entry in each.
    pub(super) segments: VecDeque<(SegmentId, Index)>,
    /// For the allocator: the last entry in a durable snapshot.
    pub(super) forget: Index,
    /// For the allocator: how fast to create a segment.
    pub(super) pace: Pace,
    /// For both: whether to stop.
    pub(super) closed: bool,
}

impl State {
    /// Takes the oldest segment, if a snapshot has all its entries.
    fn pop_obsolete(&mut self) -> Option<(SegmentId, Index)> {
        self.segments.get(1).filter(|(_, first)| *first <= self.forget.next())?;
        self.segments.pop_front()
    }
}

impl Shared {
    pub(super) fn new(state: State) -> Arc<Self> {
        let state = Mutex::new(state);
        Arc::new(Self {
            state,
            writer: Condvar::new(),
            allocator: Condvar::new(),
            scrub: Condvar::new(),
        })
    }

    /// Locks the state, even if the other thread has panicked. The state is still valid then, because each
    /// change is complete before any code that can panic.
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the allocator how many bytes the writer can append without the next segment. With zero, the
    /// allocator makes no pauses.
    pub(super) fn set_room(&self, room: u64) {
        if self.lock().pace.set_room(room) {
            self.allocator.notify_one();
        }
    }

    /// Stops both threads, and the scrub.
    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.writer.notify_one();
        self.allocator.notify_one();
        self.scrub.notify_one();
    }
}

/// Creates and removes segments.
pub(super) struct SegmentAllocator {
    pub(super) shared: Arc<Shared>,
    pub(super) device: Arc<dyn Device>,
    pub(super) events: UnboundedSender<Event>,
    /// The directory of the segments, for messages.
    pub(super) path: PathBuf,
    /// Whether the last segment could not be created, and [`Event::NoSpace`] was reported.
    pub(super) full: bool,
}

/// The next task of the allocator.
enum Task {
    Create(SegmentId, u64),
    Remove(SegmentId, Index),
    Stop,
}

impl SegmentAllocator {
    /// Runs until the log is closed.
    pub(super) fn run(mut self) {
        loop {
            let result = match self.next() {
                Task::Create(id, len) => self.create(id, len),
                Task::Remove(id, first) => self.remove(id, first),
                Task::Stop => return,
            };
            if let Err(error) = result {
                // The log cannot continue without new segments, and the disk may also lose data of the
                // current one.
                _ = self.events.send(Event::Failed(error));
                return self.shared.close();
            }
        }
    }

    /// Waits for a task.
    fn next(&mut self) -> Task {
        let mut state = self.shared.lock();
        let mut may_create = !self.full;
        loop {
            if state.closed {
                return Task::Stop;
            }
            // Remove segments before creating one, because that frees space.
            if let Some((id, first)) = state.pop_obsolete() {
                return Task::Remove(id, first);
            }
            match state.wanted {
                Some((id, len)) if may_create => return Task::Create(id, len),
                Some(_) => {
                    let woken = self.shared.allocator.wait_timeout(state, RETRY);
                    let (guard, timeout) = woken.unwrap_or_else(PoisonError::into_inner);
                    state = guard;
                    may_create = timeout.timed_out();
                }
                None => {
                    let woken = self.shared.allocator.wait(state);
                    state = woken.unwrap_or_else(PoisonError::into_inner);
                }
            }
        }
    }

    fn remove(&self, id: SegmentId, first: Index) -> io::Result<()> {
        match self.device.remove(id) {
            Err(error) if is_out_of_files(&error) => {
                let mut state = self.shared.lock();
                state.segments.push_front((id, first));
                // A notification may end this pause early, which does no harm.
                _ = self.shared.allocator.wait_timeout(state, RETRY);
                Ok(())
            }
            result => result,
        }
    }

    /// Waits until more than `done` of the `len` bytes of a new segment are due, and returns how many. This can
    /// take hours, so it removes obsolete segments in the meantime.
    fn pause(&self, done: u64, len: u64) -> io::Result<u64> {
        loop {
            let mut state = self.shared.lock();
            if state.closed {
                return Err(io::ErrorKind::Interrupted.into());
            }
            // After a full disk, writes are refused until the segment is complete.
            if self.full {
                return Ok(len);
            }
            if let Some(due) = state.pace.poll(done) {
                return Ok(due);
            }
            if let Some((id, first)) = state.pop_obsolete() {
                drop(state);
                // A failed removal is final. Its kind must not make it look like a lack of space.
                self.remove(id, first).map_err(io::Error::other)?;
            } else {
                drop(self.shared.allocator.wait(state));
            }
        }
    }

    fn create(&mut self, id: SegmentId, len: u64) -> io::Result<()> {
        self.shared.lock().pace.start(len);
        match self.device.create(id, len, &|done| self.pause(done, len)) {
            Err(_) if self.shared.lock().closed => Ok(()),
            Ok(segment) => {
                if std::mem::take(&mut self.full) {
                    _ = self.events.send(Event::Space);
                }
                let mut state = self.shared.lock();
                // Discard the segment if the writer now needs a longer one.
                if state.wanted == Some((id, len)) {
                    state.wanted = None;
                    state.prepared = Some(segment);
                    self.shared.writer.notify_one();
                }
                Ok(())
            }
            Err(error) if is_full(&error) || is_out_of_files(&error) => {
                if !std::mem::replace(&mut self.full, true) {
                    let path = self.path.join(id.to_string());
                    let (path, is_full) = (path.display(), is_full(&error));
                    _ = self.events.send(Event::NoSpace(if is_full {
                        format!(
                            "the disk is full: {path} needs {len} bytes ({error}). Writes are \
                             refused until there is space: free some on that file system, or \
                             enlarge it"
                        )
                    } else {
                        format!(
                            "the agent has too many open files: {path} cannot be created \
                             ({error}). Writes wait until other files are closed: raise the limit \
                             of open files"
                        )
                    }));
                }
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

/// Returns whether `error` means that the disk is full.
fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The pause after an error because of a full disk or too many open files.
const RETRY: Duration = Duration::from_secs(1);
