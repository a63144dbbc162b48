//! Reads a log back after a restart or a crash.

use std::fmt;

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::id::Index;

use crate::frame::Kind;
use crate::record::{Entry, HardState, Record};
use crate::segment::{Position, SegmentId, Start, VERSION};
use crate::tail::{Commit, Tail};

/// Reads a whole log from all its segments, in ascending order. It accepts any bytes: it never
/// fails and never panics.
pub fn recover(segments: &[(SegmentId, Bytes)]) -> Recovered {
    let mut recovery = Recovery::default();
    for (id, bytes) in segments {
        recovery.segment(*id, bytes);
    }
    recovery.finish()
}

/// The valid part of a log.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Recovered {
    /// The last hard state.
    pub hard_state: HardState,
    /// The index of the first entry, or of the next one if there is no entry. If the snapshot ends
    /// before the entry that precedes it, entries are missing.
    pub first: Index,
    /// The entries, without gaps. Their payloads share memory with the segments, unless
    /// [`Recovery::detach`] was called.
    pub entries: Vec<Entry>,
    /// The end of the log, to append the next batch.
    pub tail: Tail,
    /// The segments with valid batches, each with the index of its first entry.
    pub segments: Vec<(SegmentId, Index)>,
    /// Whether there are bytes after the end. Clear them before the first append.
    pub torn: bool,
    /// Confirmed data is lost. The caller must not use the log.
    pub damage: Option<Damage>,
}

/// Confirmed data is lost.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the write-ahead log is damaged at {at}: {cause}")]
pub struct Damage {
    /// The first position that cannot be read.
    pub at: Position,
    /// The cause.
    pub cause: Cause,
}

/// The cause of [`Damage`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Cause {
    /// A frame is invalid, but a later commit proves that it was valid and synced.
    Unreadable {
        /// The position of that commit.
        evidence: Position,
    },
    /// A segment's file is missing, but a commit in a later segment proves that it was synced.
    Missing {
        /// The position of that commit.
        evidence: Position,
    },
    /// The file contains another segment: it was renamed.
    Misplaced {
        /// The segment in the file.
        holds: SegmentId,
    },
    /// Another release wrote the segment in another format.
    Version {
        /// The version of that format.
        version: u32,
    },
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable { evidence } => {
                write!(
                    f,
                    "a checksum is wrong, but the commit at {evidence} proves that it was right"
                )
            }
            Self::Missing { evidence } => {
                write!(
                    f,
                    "the file is missing, but the commit at {evidence} proves that it existed"
                )
            }
            Self::Misplaced { holds } => write!(f, "the file holds segment {holds}"),
            Self::Version { version } => {
                write!(f, "the format has version {version}, and this release reads only {VERSION}")
            }
        }
    }
}

/// Reads a log, one segment after the other.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// The end of the last valid batch.
    tail: Tail,
    first: Index,
    /// Entries before this one are checked, but not returned.
    needed: Index,
    /// Invariant: `first`, `first + 1`, … without gaps, up to `tail.next()`.
    entries: Vec<Entry>,
    /// The first `detached` entries have their own copies of their payloads.
    detached: usize,
    segments: Vec<(SegmentId, Index)>,
    /// The last segment that the caller has passed.
    last_passed: SegmentId,
    /// The first missing segment between two others.
    missing: Option<SegmentId>,
    /// The first position that could not be read.
    reached: Position,
    /// Whether the log has ended before the next segment.
    ended: bool,
    torn: bool,
    damage: Option<Damage>,
    /// The records of the current batch. The vector keeps its capacity between batches.
    batch: Vec<Record>,
}

impl Default for Recovery {
    fn default() -> Self {
        let tail = Tail::default();
        Self {
            tail,
            first: tail.next(),
            needed: Index(0),
            entries: Vec::new(),
            detached: 0,
            segments: Vec::new(),
            last_passed: SegmentId::default(),
            missing: None,
            reached: Position::default(),
            ended: false,
            torn: false,
            damage: None,
            batch: Vec::new(),
        }
    }
}

impl Recovery {
    /// A recovery that checks the whole log, but returns no entry before `needed`.
    pub fn starting_at(needed: Index) -> Self {
        Self { needed, ..Self::default() }
    }

    /// Reads the next segment. Ignores a segment whose number is not larger than the last one.
    pub fn segment(&mut self, id: SegmentId, bytes: &Bytes) {
        if id <= self.last_passed || self.damage.is_some() {
            return;
        }
        let start = Start::read(id, bytes);
        let draft = start.and_then(|(start, crc)| self.continued_by(id, &start, crc));
        if let Some(draft) = draft {
            self.read_batches(draft, bytes);
        } else if start.is_none() && self.is_due(id) {
            self.reached = Position { segment: id, offset: 0 };
        }
        if self.missing.is_none()
            && self.last_passed != SegmentId(0)
            && self.last_passed.next() != id
        {
            self.missing = Some(self.last_passed.next());
        }
        self.last_passed = id;
        self.ended |= self.tail.position().segment != id;

        let version = start.map_or(VERSION, |(start, _)| start.version);
        if version != VERSION {
            let at = Position { segment: id, offset: 0 };
            self.damage = Some(Damage { at, cause: Cause::Version { version } });
        } else {
            self.examine_rest(id, bytes);
        }
    }

    /// Drops the entries of the segments before the one with entry `covered`, which a snapshot has replaced. This
    /// bounds the memory of a recovery, also if the entries are large.
    pub fn drop_covered(&mut self, covered: Index) {
        let Some((_, from)) = self.segments.iter().rfind(|it| it.1 <= covered) else { return };
        let count = self.entries.partition_point(|it| it.index < *from);
        self.entries.drain(..count);
        self.first = Index(self.first.0 + count as u64);
        self.detached = self.detached.saturating_sub(count);
    }

    /// Copies the payloads out of the segments, so that the caller can unmap them. Consecutive entries
    /// share an allocation.
    pub fn detach(&mut self) {
        for entries in self.entries[self.detached..].chunks_mut(ENTRIES_PER_ALLOCATION) {
            let payloads: Vec<_> = entries.iter().map(|it| &it.payload[..]).collect();
            let mut copy = Bytes::from(payloads.concat());
            for entry in entries {
                entry.payload = copy.split_to(entry.payload.len());
            }
        }
        self.detached = self.entries.len();
    }

    /// Returns the result after the last segment.
    pub fn finish(self) -> Recovered {
        Recovered {
            hard_state: self.tail.hard_state(),
            first: self.first,
            entries: self.entries,
            tail: self.tail,
            segments: self.segments,
            torn: self.torn,
            damage: self.damage,
        }
    }

    /// The end of the log after the start of segment `id`, if the log continues in this segment.
    fn continued_by(&self, id: SegmentId, start: &Start, crc: u32) -> Option<Tail> {
        let links = self.last_passed == SegmentId(0) || *start == self.tail.start(id);
        let continues = self.is_due(id) && links && start.version == VERSION;
        continues.then(|| Tail::after(start, crc))
    }

    /// Whether the log may continue in segment `id`. It may start with any segment, because a
    /// snapshot contains what was in the older ones.
    fn is_due(&self, id: SegmentId) -> bool {
        self.last_passed == SegmentId(0) || !self.ended && id == self.tail.position().segment.next()
    }

    /// Reads batches from `draft` on, and keeps those with a valid commit.
    fn read_batches(&mut self, mut draft: Tail, bytes: &Bytes) {
        let begins = draft.next();
        let mut batch = std::mem::take(&mut self.batch);
        batch.clear();
        while let Some(frame) = draft.frame(bytes) {
            if frame.kind == Kind::Commit {
                let commit = Commit::read(&bytes[frame.body.clone()]);
                if commit.and_then(|it| draft.commit(it, batch.len())).is_none() {
                    break;
                }
                draft.skip(&frame);
                self.keep(draft, begins, &mut batch);
            } else {
                let record = Record::read(frame.kind, &bytes.slice(frame.body.clone()));
                let Some(record) = record.filter(|it| draft.apply(it).is_some()) else { break };
                draft.skip(&frame);
                batch.push(record);
            }
        }
        self.reached = draft.position();
        batch.clear();
        self.batch = batch;
    }

    /// Appends a whole batch. The log now ends at `tail`.
    fn keep(&mut self, tail: Tail, begins: Index, batch: &mut Vec<Record>) {
        let id = tail.position().segment;
        if self.segments.is_empty() {
            self.first = begins;
        }
        if self.tail.position().segment != id {
            self.segments.push((id, begins));
            // Stale bytes at the end of a full segment do no harm.
            self.torn = false;
        }
        if bug!(W08) && !batch.iter().any(|it| matches!(it, Record::Entry(_))) {
            batch.clear();
        }
        for record in batch.drain(..) {
            match record {
                Record::Entry(entry) if entry.index < self.needed => {
                    self.first = entry.index.next();
                }
                Record::Entry(entry) => self.entries.push(entry),
                Record::HardState(_) => (),
                Record::Truncate { from } => self.truncate(from),
            }
        }
        self.tail = tail;
    }

    fn truncate(&mut self, from: Index) {
        let end = self.first.0 + self.entries.len() as u64;
        if self.first <= from && from.0 <= end {
            self.entries.truncate(usize::try_from(from.0 - self.first.0).unwrap_or(usize::MAX));
        } else {
            self.entries.clear();
            self.first = from;
        }
        self.detached = self.detached.min(self.entries.len());
    }

    /// Examines the rest of segment `id` after the end of the log. The rest has zeros, stale bytes, or a
    /// commit that proves that the log was longer.
    fn examine_rest(&mut self, id: SegmentId, bytes: &Bytes) {
        let end = self.tail.position();
        let from = if end.segment == id { end.offset } else { 0 };
        let from = usize::try_from(from).unwrap_or(usize::MAX).min(bytes.len());
        // Whole pages of zeros are much faster to compare than their words.
        let last_used = bytes[from..].chunks(ZEROS.len()).rposition(|it| *it != ZEROS[..it.len()]);
        let to = last_used.map_or(from, |it| bytes.len().min(from + (it + 1) * ZEROS.len()));
        let (words, rest) = bytes[from..to].as_chunks::<8>();
        self.torn |= rest.iter().any(|it| *it != 0);
        for (n, word) in words.iter().enumerate() {
            // Most words are zeros, and no commit starts with zeros.
            if *word == [0; 8] {
                continue;
            }
            self.torn = true;
            let at = Position { segment: id, offset: (from + n * 8) as u64 };
            if let Some(commit) = Commit::read_sealed(bytes, at)
                && end < commit.synced
            {
                self.damage = Some(self.damage_proven_by(commit.synced, at));
                return;
            }
        }
        if let Some(holds) = Start::other_segment(id, bytes)
            && end.segment < holds
        {
            let at = Position { segment: id, offset: 0 };
            self.damage = Some(Damage { at, cause: Cause::Misplaced { holds } });
        }
    }

    /// The damage that the commit at `evidence` proves.
    fn damage_proven_by(&self, synced: Position, evidence: Position) -> Damage {
        let next = self.tail.position().segment.next();
        match self.missing {
            Some(missing) if missing == next && missing <= synced.segment => {
                let at = Position { segment: missing, offset: 0 };
                Damage { at, cause: Cause::Missing { evidence } }
            }
            Some(_) | None => Damage { at: self.reached, cause: Cause::Unreadable { evidence } },
        }
    }
}

/// More entries in one allocation would keep more memory in use until the last of them is discarded.
const ENTRIES_PER_ALLOCATION: usize = 4096;
const ZEROS: [u8; 4096] = [0; 4096];
