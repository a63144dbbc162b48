//! The order between flushes and messages.
//!
//! [`Disk`] records which batches the caller is writing and which are durable. It holds back each message
//! that promises something until that promise is durable.

use std::collections::{BTreeMap, VecDeque};

use tribune_base::bug;
use tribune_base::id::{Index, ServerId};
use tribune_base::time::Instant;

use crate::log::Log;
use crate::message::Message;
use crate::output::{HardState, Persist, PersistSeq};

/// The batches that are durable on this server's disk, and those that the caller is writing.
#[derive(Debug)]
pub(crate) struct Disk {
    /// The last batch that the caller has received.
    issued: PersistSeq,
    /// The last batch that is durable. Invariant: `durable <= issued`.
    durable: PersistSeq,
    /// The hard state in the last batch that had one.
    hard_state: HardState,
    /// The number of that batch.
    hard_state_seq: PersistSeq,
    /// The batches contain the log up to here, as it is in memory.
    written: Index,
    /// The log is durable up to here, as it is in memory. Invariant: `durable_index <= written`.
    durable_index: Index,
    /// The disk has entries from here on that memory has truncated.
    truncate_from: Option<Index>,
    /// The batches that are not durable yet. Invariant: ascending.
    in_flight: VecDeque<Write>,
    /// Messages that wait until a batch is durable.
    held: BTreeMap<PersistSeq, Vec<(ServerId, Message)>>,
}

/// A batch that is not durable yet.
#[derive(Clone, Copy, Debug)]
struct Write {
    seq: PersistSeq,
    /// When the batch is durable, the log is durable up to here.
    last: Index,
    issued_at: Instant,
}

impl Disk {
    /// The disk after a restart, with a log up to `last`.
    pub(crate) fn recovered(hard_state: HardState, last: Index) -> Self {
        Self {
            issued: PersistSeq::default(),
            durable: PersistSeq::default(),
            hard_state,
            hard_state_seq: PersistSeq::default(),
            written: last,
            durable_index: last,
            truncate_from: None,
            in_flight: VecDeque::new(),
            held: BTreeMap::new(),
        }
    }

    /// The log in memory was truncated: it has no entries from `from` on.
    pub(crate) fn truncate(&mut self, from: Index) {
        if from <= self.written {
            self.truncate_from = Some(self.truncate_from.map_or(from, |it| it.min(from)));
            self.invalidate_after(from.prev());
        }
    }

    /// A durable snapshot up to `last` has replaced the whole log in memory.
    pub(crate) fn replace_log(&mut self, last: Index) {
        // The disk may have entries that memory discarded long ago, so truncate from the first one.
        self.truncate_from = Some(Index(1));
        self.invalidate_after(Index(0));
        self.written = last;
        self.durable_index = last;
    }

    /// A durable snapshot up to `last` agrees with the log, so the log is durable up to there.
    pub(crate) fn on_snapshot(&mut self, last: Index) {
        self.written = self.written.max(last);
        self.durable_index = self.durable_index.max(last);
    }

    /// The entries after `index` in memory are not those on disk.
    fn invalidate_after(&mut self, index: Index) {
        self.written = self.written.min(index);
        self.durable_index = self.durable_index.min(index);
        // A batch in flight may have other entries with the same indexes as the new ones.
        for write in &mut self.in_flight {
            write.last = write.last.min(index);
        }
    }

    /// The next batch, if something has changed since the last one.
    pub(crate) fn batch(
        &mut self,
        now: Instant,
        hard_state: HardState,
        log: &Log,
    ) -> Option<Persist> {
        let last = log.last().index;
        let is_changed = self.hard_state != hard_state;
        if !is_changed && self.truncate_from.is_none() && last <= self.written {
            return None;
        }
        self.issued = self.issued.next();
        if is_changed {
            self.hard_state = hard_state;
            self.hard_state_seq = self.issued;
        }
        let entries = log.range(self.written.next(), last);
        self.written = last;
        self.in_flight.push_back(Write { seq: self.issued, last, issued_at: now });
        Some(Persist {
            seq: self.issued,
            hard_state: (is_changed && !bug!(R03)).then_some(hard_state),
            truncate_from: self.truncate_from.take(),
            entries,
        })
    }

    /// Confirms that all batches up to and including `seq` are durable. Returns the messages that waited for
    /// them.
    pub(crate) fn confirm(&mut self, seq: PersistSeq) -> Vec<(ServerId, Message)> {
        assert!(self.durable < seq, "batch {seq:?} was confirmed twice");
        assert!(seq <= self.issued, "batch {seq:?} was never issued");
        self.durable = seq;
        while let Some(write) = self.in_flight.pop_front_if(|it| it.seq <= seq) {
            self.durable_index = self.durable_index.max(write.last);
        }
        // A leader holds no messages.
        if self.held.is_empty() {
            return Vec::new();
        }
        let later = self.held.split_off(&seq.next());
        std::mem::replace(&mut self.held, later).into_values().flatten().collect()
    }

    /// Holds `message` until batch `seq` is durable. Returns it if the batch already is.
    pub(crate) fn hold_until(
        &mut self,
        seq: PersistSeq,
        to: ServerId,
        message: Message,
    ) -> Option<(ServerId, Message)> {
        if seq <= self.durable {
            return Some((to, message));
        }
        self.held.entry(seq).or_default().push((to, message));
        None
    }

    /// The batch that makes the current `hard_state` durable.
    pub(crate) fn seq_of_hard_state(&self, hard_state: HardState) -> PersistSeq {
        if self.hard_state == hard_state { self.hard_state_seq } else { self.issued.next() }
    }

    /// The batch that makes both the log up to `index` and the current `hard_state` durable.
    pub(crate) fn seq_of_log(&self, index: Index, hard_state: HardState) -> PersistSeq {
        let hard_state_seq = self.seq_of_hard_state(hard_state);
        if index <= self.durable_index {
            return hard_state_seq;
        }
        let write = self.in_flight.iter().find(|it| index <= it.last);
        hard_state_seq.max(write.map_or_else(|| self.issued.next(), |it| it.seq))
    }

    /// Whether the current `hard_state` is durable.
    pub(crate) fn has_persisted(&self, hard_state: HardState) -> bool {
        self.seq_of_hard_state(hard_state) <= self.durable
    }

    /// The log is durable up to here, as it is in memory.
    pub(crate) const fn durable_index(&self) -> Index {
        self.durable_index
    }

    /// When the oldest batch in flight was issued.
    pub(crate) fn waiting_since(&self) -> Option<Instant> {
        self.in_flight.front().map(|it| it.issued_at)
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.durable <= self.issued, "a batch was confirmed but never issued");
        assert!(self.durable_index <= self.written, "an entry is durable but was never written");
        debug_assert!(self.in_flight.iter().is_sorted_by_key(|it| it.seq));
        debug_assert!(self.held.keys().all(|seq| self.durable < *seq));
    }
}

#[cfg(test)]
mod tests {
    use tribune_base::id::{LogId, Term};

    use super::*;
    use crate::entry::{Entry, Payload};
    use crate::output::SnapshotMeta;

    fn append(log: &mut Log, term: u64, index: u64) {
        log.append(Entry { id: LogId::new(Term(term), Index(index)), payload: Payload::Empty });
    }

    #[test]
    fn a_flush_of_a_replaced_entry_does_not_make_the_new_entry_durable() {
        let hard_state = HardState::default();
        let mut log = Log::after(&SnapshotMeta::default());
        let mut disk = Disk::recovered(hard_state, Index(0));
        append(&mut log, 1, 1);
        append(&mut log, 1, 2);
        let first = disk.batch(Instant::START, hard_state, &log).unwrap();

        log.truncate(Index(2));
        disk.truncate(Index(2));
        append(&mut log, 2, 2);
        let second = disk.batch(Instant::START, hard_state, &log).unwrap();
        assert_eq!(second.truncate_from, Some(Index(2)));
        assert_eq!(second.entries.len(), 1);

        disk.confirm(first.seq);
        assert_eq!(disk.durable_index(), Index(1));
        assert_eq!(disk.seq_of_log(Index(2), hard_state), second.seq);
        disk.confirm(second.seq);
        assert_eq!(disk.durable_index(), Index(2));
    }

    #[test]
    fn an_entry_that_was_never_written_is_not_truncated_on_disk() {
        let hard_state = HardState::default();
        let mut log = Log::after(&SnapshotMeta::default());
        let mut disk = Disk::recovered(hard_state, Index(0));
        append(&mut log, 1, 1);
        log.truncate(Index(1));
        disk.truncate(Index(1));
        assert_eq!(disk.batch(Instant::START, hard_state, &log), None);
    }
}
