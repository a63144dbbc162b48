//! The write-ahead log on disk. Raft sends a message that depends on an entry only after the entry is
//! durable here.
//!
//! ```text
//!   submit(batch) ──> queue ──> [ writer ] ───── pwrite, fdatasync ──> Event::Persisted
//!   forget(index) ──> queue ──> [ allocator ] ── creates the next segment, removes old ones
//! ```
//!
//! `tribune_wal` defines the format; this module writes and reads the files. It has two threads, which
//! sleep when there is nothing to do:
//!
//! * The **writer** takes all batches that were queued during the last flush. It writes them with one
//!   `pwrite` per segment, flushes them with one `fdatasync` and reports once.
//! * The **segment allocator** creates the next segment before the writer needs it, and allocates all its
//!   blocks. So a full disk affects only the allocator, not the writer. It also removes the segments that a
//!   snapshot has replaced. It fills a segment in small steps, at the pace of the writer.
//!
//! # Decisions
//!
//! * **Errors are final.** After a failed write or flush, the content of the disk is unknown, and a later
//!   successful flush proves nothing. The writer reports [`Event::Failed`] and never writes again. The
//!   process must stop. After a restart, it writes the last flush again, which may be only in the page cache.
//! * **A full disk and too many open files are temporary.** These errors occur when the next segment is
//!   created. No batch is in it yet, so no data is lost, and the log tries again.
//! * **Dropping the log flushes nothing.** When [`MappedWal`] is dropped, the current flush ends, queued
//!   batches are lost, and both threads stop. A clean shutdown first waits for its `Persisted` events. The
//!   simulator runs destructors when it simulates a crash, so a flush in `drop` would hide missing flushes.
//! * **The log is written with `pwrite` and read through a memory mapping.** Only recovery maps the segments.
//!   [`Found::read`] unmaps them before it returns, so that old segments use no memory. Writes through a
//!   mapping would be slower, because each page faults again after each flush. A full disk would also end the process with
//!   a signal instead of an error.
//! * **Old segments are not reused.** Recovery searches the bytes after the end of the log for commits. A
//!   client could store a value that looks like one there, and recovery would report damage.
//! * **An idle writer confirms the last flush.** One second after the flush, it appends an empty batch
//!   without flushing it. If the flushed data is damaged later, this batch proves that the damage is not a
//!   torn tail (see `tribune_wal`). Opening a log also appends an empty batch, and flushes it.
//! * **A new term or vote is confirmed at once,** by an empty batch and by the witness, which are both flushed before
//!   it is reported. Raft can repair the loss of entries, but not that of a vote.
//! * **A discarded tail leaves a mark.** It may have had acknowledged entries, so the file [`INCOMPLETE`] is
//!   durable before the tail is cleared. The caller deletes it when Raft has repaired the log.
//! * **Open files can lose their names.** Before its first write in each second, the writer checks that the directory
//!   still has its segment and the witness. Otherwise it continues in new files, and the scrub begins a pass.
//! * **A witness shows a lost end.** After each flush and before its report, the writer overwrites the file
//!   [`WITNESS`], and does not flush it. A log that ends before its witness gets its term and vote back, and the mark
//!   gets a copy of that witness. After a power cut, the witness can be as old as the kernel's writeback allows, 30
//!   seconds by default.

mod device;
mod found;
mod mapped;
mod memory;
mod pace;
mod replacement;
mod scrub;
mod segment;
mod segment_allocator;
#[cfg(test)]
mod tests;
mod writer;

use std::io;

use tribune_base::id::Index;
use tribune_core::start::LogState;
use tribune_wal::Record;

pub use found::Found;
pub use mapped::{MappedWal, OpenError, Options};
pub use memory::MemoryWal;
pub use replacement::Replacement;
pub use scrub::Segments;

/// Records that become durable together or not at all. Batches become durable in the order in which they were
/// submitted.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The number that [`Event::Persisted`] returns. It must increase from batch to batch.
    pub seq: u64,
    /// The records to append.
    pub records: Vec<Record>,
}

/// A report from the log, or from the [scrub](super::scrub).
#[derive(Debug)]
pub enum Event {
    /// All batches up to and including this `seq` are durable.
    Persisted(u64),

    /// The log cannot create a segment, because the disk is full or too many files are open. Batches wait,
    /// and the leader should refuse writes until [`Event::Space`]. The text tells the operator what to do.
    NoSpace(String),

    /// The log can create segments again.
    Space,

    /// The disk has lost or changed data. The text says where.
    Damaged(String),

    /// A new snapshot must replace damaged files, and the log up to this entry.
    NeedsSnapshot(Index),

    /// The scrub has read all files.
    Scrubbed,

    /// The disk failed. This is the last report, and the process must stop.
    Failed(io::Error),
}

/// The file in the directory of a log whose end was discarded.
pub const INCOMPLETE: &str = "incomplete";

/// The file in the directory of a log that has the end of its last flush.
pub const WITNESS: &str = "witness";

/// A write-ahead log. No method waits for the disk.
pub trait Wal: Send {
    /// Queues `batch` and reports [`Event::Persisted`] when it is durable.
    ///
    /// An entry that leaves a gap after the last index follows a snapshot. It replaces all earlier entries.
    ///
    /// The queue has no limit of its own, because Raft limits the number of uncommitted entries.
    fn submit(&mut self, batch: Batch);

    /// Allows the log to remove segments whose entries are all in a durable snapshot. `through` is the last
    /// entry in the snapshot.
    fn forget(&mut self, through: Index);

    /// Whether the log may have lacked acknowledged entries when it was opened.
    fn state(&self) -> LogState {
        LogState::Complete
    }
}

/// With this type, one compiled driver serves all kinds of log.
impl Wal for Box<dyn Wal> {
    fn submit(&mut self, batch: Batch) {
        (**self).submit(batch);
    }

    fn forget(&mut self, through: Index) {
        (**self).forget(through);
    }

    fn state(&self) -> LogState {
        (**self).state()
    }
}
