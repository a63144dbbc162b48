//! The writer thread. Each flush covers all batches that were queued during the previous one.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::UnboundedSender;
use tracing::warn;
use tribune_base::bug;
use tribune_base::id::{Index, LogId};
use tribune_wal::{HardState, Record, Recovered, SegmentId, Tail, Witness};

use super::device::{Segment, is_at};
use super::segment_allocator::Shared;
use super::{Batch, Event};
use crate::disk::private;

/// Appends batches to the log.
pub(super) struct Writer {
    shared: Arc<Shared>,
    events: UnboundedSender<Event>,
    /// The length of new segments, unless a batch needs a longer one.
    segment_len: u64,

    /// The end of the encoded batches.
    tail: Tail,
    /// The segment of `tail`, if there is one.
    segment: Option<Box<dyn Segment>>,
    /// Encoded batches that are not written yet. The buffer keeps its capacity.
    buffer: Vec<u8>,
    /// The position of the buffer in `segment`.
    buffer_at: u64,
    /// The number of the last batch in `buffer`.
    buffered_seq: Option<u64>,
    /// Whether `buffer` has a term or a vote. The segment then has room for an empty batch after it.
    has_vote: bool,
    /// The current segment and the index of its first entry, if no batch in it is durable yet.
    new_segment: Option<(SegmentId, Index)>,

    /// Batches that were taken from the queue, but are not encoded yet.
    pending: VecDeque<Batch>,
    /// Whether the first batch in `pending` waits for a new segment.
    needs_segment: bool,
    /// Whether the log ends with an empty batch, which proves that the batches before it were
    /// confirmed.
    is_confirmed: bool,

    /// The file of the [`Witness`].
    witness: Option<File>,
    witness_path: PathBuf,
    /// When the writer has last compared its open files with the directory.
    checked_at: Instant,
    /// The last entry in the encoded batches, or zero if a truncation has followed it.
    last: LogId,
    /// A term and vote that only the witness has. The next batch writes them to the log again.
    lost_hard_state: Option<HardState>,
}

/// The next task of the writer.
enum Task {
    Flush,
    Confirm,
    LeaveSegment,
    Stop,
}

impl Writer {
    /// Returns a writer that continues at `tail` in `segment`.
    pub(super) fn new(
        shared: Arc<Shared>,
        events: UnboundedSender<Event>,
        segment_len: u64,
        tail: Tail,
        segment: Option<Box<dyn Segment>>,
    ) -> Self {
        Self {
            shared,
            events,
            segment_len,
            tail,
            buffer_at: tail.position().offset,
            is_confirmed: segment.is_none(),
            segment,
            buffer: Vec::new(),
            buffered_seq: None,
            has_vote: false,
            new_segment: None,
            pending: VecDeque::new(),
            needs_segment: false,
            witness: None,
            witness_path: PathBuf::new(),
            checked_at: Instant::now(),
            last: LogId::default(),
            lost_hard_state: None,
        }
    }

    /// Records the end of each flush in the file `path`.
    pub(super) fn keep_witness(&mut self, path: &Path, recovered: &Recovered) {
        self.lost_hard_state =
            Some(recovered.hard_state).filter(|it| *it != self.tail.hard_state());
        self.last =
            recovered.entries.last().map(|it| LogId::new(it.term, it.index)).unwrap_or_default();
        self.witness_path = path.to_owned();
        match private::open(path) {
            Ok(file) => self.witness = Some(file),
            // A server must start on a full disk.
            Err(error) => {
                warn!("{}: {error}. A lost end of the log may go unnoticed", path.display());
            }
        }
    }

    /// Overwrites the witness, without a flush. Call this when all batches are durable and the buffer is empty.
    fn write_witness(&mut self) {
        let Some(file) = &self.witness else { return };
        let hard_state = self.lost_hard_state.unwrap_or_else(|| self.tail.hard_state());
        let witness = Witness { end: self.tail.confirmed(), last: self.last, hard_state };
        witness.put(&mut self.buffer);
        // After an error, the earlier witness is still true.
        _ = file.write_all_at(&self.buffer, 0);
        self.buffer.clear();
    }

    /// Confirms the recovered batches. Call this before using them.
    pub(super) fn confirm_recovered(&mut self) -> io::Result<()> {
        if bug!(W16) {
            return Ok(());
        }
        self.write_witness();
        self.confirm_durably()?;
        self.shared.lock().durable = self.tail.confirmed();
        self.shared.set_room(self.room());
        Ok(())
    }

    /// Flushes the witness and an empty batch, so that later damage to the log cannot pass for a torn tail.
    fn confirm_durably(&mut self) -> io::Result<()> {
        // After an error, the log still has the vote.
        _ = self.witness.as_ref().map(File::sync_data);
        self.append_empty_batch()?;
        self.sync_empty_batch()
    }

    fn sync_empty_batch(&mut self) -> io::Result<()> {
        self.segment.as_ref().map_or(Ok(()), |it| it.sync())?;
        self.tail.synced();
        Ok(())
    }

    /// Runs until the log is closed or the disk fails.
    pub(super) fn run(mut self) {
        loop {
            let task = self.wait();
            if IDLE <= self.checked_at.elapsed() {
                self.check_open_files();
            }
            let result = match task {
                Task::Flush => self.flush(),
                Task::Confirm => self.append_empty_batch().map(|()| self.shared.set_room(0)),
                Task::LeaveSegment => self.leave_segment(),
                Task::Stop => return self.stop(),
            };
            if let Err(error) = result {
                // The content of the disk is unknown now, so this is the last report.
                _ = self.events.send(Event::Failed(error));
                return self.shared.close();
            }
        }
    }

    /// Gives up the files that another program has deleted or replaced, because no start would find the writes to them.
    fn check_open_files(&mut self) {
        self.checked_at = Instant::now();
        if self.segment.take_if(|it| !it.is_in_place()).is_some() {
            // The scrub finds out whether flushes since the last check are missing.
            self.shared.lock().is_scrub_due = true;
            self.shared.scrub.notify_one();
        }
        if !self.witness.as_ref().is_some_and(|it| is_at(it, &self.witness_path)) {
            self.witness = private::open(&self.witness_path).ok();
            self.write_witness();
        }
    }

    /// Stops without a flush. See [`super`].
    fn stop(self) {
        if bug!(D06) {
            _ = self.segment.map(|it| it.sync());
        }
    }

    /// Takes all queued batches, and waits for a task.
    fn wait(&mut self) -> Task {
        let mut state = self.shared.lock();
        loop {
            if state.closed {
                return Task::Stop;
            }
            if state.damaged == Some(self.tail.position().segment) && state.prepared.is_some() {
                return Task::LeaveSegment;
            }
            self.pending.append(&mut state.queue);
            let is_waiting = self.needs_segment && state.prepared.is_none();
            state.is_writer_idle = self.pending.is_empty() || is_waiting;
            if !state.is_writer_idle {
                return Task::Flush;
            }
            if self.is_confirmed {
                let wait = self.shared.writer.wait(state);
                state = wait.unwrap_or_else(PoisonError::into_inner);
            } else {
                let wait = self.shared.writer.wait_timeout(state, IDLE);
                let (guard, timeout) = wait.unwrap_or_else(PoisonError::into_inner);
                state = guard;
                if timeout.timed_out() && state.queue.is_empty() && !state.closed {
                    return Task::Confirm;
                }
            }
        }
    }

    /// Makes pending batches durable, until one of them needs a segment that does not exist yet.
    fn flush(&mut self) -> io::Result<()> {
        self.needs_segment = false;
        while let Some(batch) = self.pending.front_mut() {
            if let Some(hard_state) = self.lost_hard_state.take() {
                batch.records.insert(0, Record::HardState(hard_state));
            }
            self.tail.bridge(&mut batch.records);
            let has_vote = batch.records.iter().any(|it| matches!(it, Record::HardState(_)));
            let reserve = if has_vote || self.has_vote { Tail::batch_len(&[]) } else { 0 };
            let batch_len = Tail::batch_len(&batch.records) + reserve;
            if self.room() < batch_len as u64 {
                self.finish_segment()?;
                if !self.rotate(batch_len) {
                    self.needs_segment = true;
                    self.shared.set_room(0);
                    return Ok(());
                }
            }
            if let Some(batch) = self.pending.pop_front() {
                self.tail.append(&batch.records, &mut self.buffer);
                self.last = last_entry(&batch.records).unwrap_or(self.last);
                self.buffered_seq = Some(batch.seq);
                self.has_vote |= has_vote;
            }
            if FLUSH_LEN_MAX <= self.buffer.len() {
                break;
            }
        }
        self.write_and_sync()
    }

    /// Makes all of the current segment durable. The next one continues also the empty batch of an idle writer.
    fn finish_segment(&mut self) -> io::Result<()> {
        self.write_and_sync()?;
        if self.tail.confirmed() < self.tail.position() {
            self.sync_empty_batch()?;
        }
        Ok(())
    }

    /// Continues in the next segment, so that a snapshot can replace the current one.
    fn leave_segment(&mut self) -> io::Result<()> {
        self.finish_segment()?;
        if self.rotate(Tail::batch_len(&[])) {
            self.tail.append(&[], &mut self.buffer);
        }
        self.write_and_sync()
    }

    /// Returns how many bytes still fit into the current segment.
    fn room(&self) -> u64 {
        let len = self.segment.as_ref().map_or(0, |it| it.len());
        len.saturating_sub(self.tail.position().offset)
    }

    /// Writes the buffer, flushes the segment and reports the batches as durable.
    fn write_and_sync(&mut self) -> io::Result<()> {
        let Some(segment) = self.segment.as_ref().filter(|_| !self.buffer.is_empty()) else {
            return Ok(());
        };
        segment.write(&self.buffer, self.buffer_at)?;
        self.sync(&**segment)?;
        self.tail.synced();
        self.is_confirmed = false;
        self.empty_buffer();
        self.write_witness();
        if std::mem::take(&mut self.has_vote) {
            self.confirm_durably()?;
        }
        if let Some(seq) = self.buffered_seq.take() {
            // This fails only while the agent stops.
            _ = self.events.send(Event::Persisted(seq));
        }
        let mut state = self.shared.lock();
        state.durable = self.tail.confirmed();
        let has_task = state.pace.set_room(self.room()) || self.new_segment.is_some();
        state.segments.extend(self.new_segment.take());
        drop(state);
        if has_task {
            self.shared.allocator.notify_one();
        }
        Ok(())
    }

    /// Makes the batches in `segment` durable.
    fn sync(&self, segment: &dyn Segment) -> io::Result<()> {
        if let Some(seq) = self.buffered_seq.filter(|_| bug!(W05)) {
            _ = self.events.send(Event::Persisted(seq));
        }
        Self::sync_once(segment).or_else(|error| Self::on_sync_error(segment, error))
    }

    fn sync_once(segment: &dyn Segment) -> io::Result<()> {
        if bug!(D06) { Ok(()) } else { segment.sync() }
    }

    /// A failed flush is final. The kernel may have dropped the dirty pages, so a retry could succeed without
    /// writing them.
    fn on_sync_error(segment: &dyn Segment, error: io::Error) -> io::Result<()> {
        if bug!(W04) { segment.sync() } else { Err(error) }
    }

    /// Continues in the next segment if it still exists and is long enough. Otherwise requests one and
    /// returns `false`.
    fn rotate(&mut self, batch_len: usize) -> bool {
        let id = self.tail.position().segment.next();
        let needed = (Tail::BEGIN_LEN + batch_len) as u64;
        let mut state = self.shared.lock();
        let prepared = state.prepared.take().filter(|it| needed <= it.len() && it.is_in_place());
        state.wanted = match (&prepared, state.wanted) {
            (Some(_), _) => Some((id.next(), self.segment_len)),
            (None, Some((_, len))) if needed <= len => return false,
            (None, _) => Some((id, needed.next_multiple_of(PAGE_LEN).max(self.segment_len))),
        };
        state.pace.set_room(prepared.as_ref().map_or(0, |it| it.len()));
        drop(state);
        self.shared.allocator.notify_one();
        let Some(segment) = prepared else { return false };

        self.new_segment = Some((id, self.tail.next()));
        self.segment = Some(segment);
        self.tail.begin(id, &mut self.buffer);
        self.buffer_at = 0;
        true
    }

    /// Appends an empty batch without a flush. The kernel or the next flush makes it durable.
    fn append_empty_batch(&mut self) -> io::Result<()> {
        self.is_confirmed = true;
        let fits = Tail::batch_len(&[]) as u64 <= self.room();
        if let Some(segment) = self.segment.as_ref().filter(|_| fits) {
            self.tail.append(&[], &mut self.buffer);
            segment.write(&self.buffer, self.buffer_at)?;
            self.empty_buffer();
        }
        Ok(())
    }

    fn empty_buffer(&mut self) {
        self.buffer_at = self.tail.position().offset;
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_LEN_KEPT);
    }
}

/// The last entry after `records`, if they change it. A truncation gives zero, because the term before it is unknown.
fn last_entry(records: &[Record]) -> Option<LogId> {
    records.iter().rev().find_map(|it| match it {
        Record::Entry(entry) => Some(LogId::new(entry.term, entry.index)),
        Record::Truncate { .. } => Some(LogId::default()),
        Record::HardState(_) => None,
    })
}

/// The time without a flush after which the writer appends an empty batch, and the least time between two checks of
/// its open files.
const IDLE: Duration = Duration::from_secs(1);
/// The number of bytes after which no more batches are added to a flush. This limits the memory and the time
/// until the first confirmation.
const FLUSH_LEN_MAX: usize = 4 << 20;
/// The capacity that the buffer keeps between flushes.
const BUFFER_LEN_KEPT: usize = 1 << 20;
const PAGE_LEN: u64 = 4096;
