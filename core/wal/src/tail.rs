//! The end of the log: where the next batch goes, and which checksum it continues.

use tribune_base::bug;
use tribune_base::id::Index;

use crate::frame::{self, Frame, Kind};
use crate::record::{Entry, HardState, Record};
use crate::segment::{Position, START_LEN, SegmentId, Start, VERSION};

/// Encodes batches. [`Recovery`](crate::Recovery) advances the same value while it reads, so the
/// next batch continues the last one that was read.
///
/// The default is the end of an empty log. Start a segment with [`Tail::begin`] first.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Tail {
    position: Position,
    /// The checksum of the last frame.
    chain: u32,
    /// The number of the last batch.
    sequence: u64,
    /// The log is known to be durable up to here. Invariant: `synced <= position`.
    synced: Position,
    hard_state: HardState,
    next: Index,
}

impl Default for Tail {
    fn default() -> Self {
        Self {
            position: Position::default(),
            chain: 0,
            sequence: 0,
            synced: Position::default(),
            hard_state: HardState::default(),
            next: Index(1),
        }
    }
}

impl Tail {
    /// Starts `segment`: appends its first frame to `out`, which has the content of the segment
    /// from offset zero. A batch must follow.
    ///
    /// # Panics
    ///
    /// If `segment` is not after the current one.
    pub fn begin(&mut self, segment: SegmentId, out: &mut Vec<u8>) {
        assert!(self.position.segment < segment, "the log is already in {}", self.position);
        self.chain = self.start(segment).put(out);
        self.position = Position { segment, offset: START_LEN as u64 };
    }

    /// Appends a batch to `out`. It becomes durable as a whole or not at all. An empty batch proves
    /// that the batches before it were confirmed, if [`Tail::synced`] was called for them.
    ///
    /// # Panics
    ///
    /// If no segment was started, or an entry does not have the next index.
    pub fn append(&mut self, records: &[Record], out: &mut Vec<u8>) {
        assert!(self.position.segment != SegmentId(0), "no segment to write to");
        for record in records {
            if let Record::Entry(entry) = record {
                assert!(entry.index == self.next, "entry {} at {}", entry.index, self.next);
            }
            let crc =
                frame::put(out, record.kind(), self.position, self.chain, |it| record.put(it));
            self.advance(record.encoded_len(), crc);
            self.apply(record).expect("the index was just compared");
        }
        let count = u32::try_from(records.len()).expect("a batch is smaller than a segment");
        self.sequence += 1;
        let commit = Commit { sequence: self.sequence, synced: self.synced, count };
        let crc = commit.put(self.position, self.chain, out);
        self.advance(COMMIT_LEN, crc);
    }

    /// Inserts a [`Record::Truncate`] before an entry whose index is after the next one. Such an
    /// entry follows a snapshot, which replaces all entries of the log.
    pub fn bridge(&self, records: &mut Vec<Record>) {
        let mut next = self.next;
        let gap = records.iter().enumerate().find_map(|(at, record)| {
            match record {
                Record::Entry(entry) if next < entry.index => return Some((at, entry.index)),
                Record::Entry(entry) => next = entry.index.next(),
                Record::Truncate { from } => next = *from,
                Record::HardState(_) => {}
            }
            None
        });
        if let Some((at, from)) = gap {
            records.insert(at, Record::Truncate { from });
        }
    }

    /// Confirms that everything appended so far is durable. Later commits record this position.
    pub fn synced(&mut self) {
        self.synced = self.position;
    }

    /// The position up to which the log is known to be durable.
    pub const fn confirmed(&self) -> Position {
        self.synced
    }

    /// Where the next frame goes.
    pub const fn position(&self) -> Position {
        self.position
    }

    /// The index of the next entry.
    pub const fn next(&self) -> Index {
        self.next
    }

    /// The last hard state in the log.
    pub const fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// How many bytes [`Tail::append`] adds for `records`.
    pub fn batch_len(records: &[Record]) -> usize {
        records.iter().map(Record::encoded_len).sum::<usize>() + COMMIT_LEN
    }

    /// How many bytes [`Tail::begin`] adds.
    pub const BEGIN_LEN: usize = START_LEN;

    /// The first frame of `segment` if the log continues there.
    pub(crate) const fn start(&self, segment: SegmentId) -> Start {
        Start {
            version: VERSION,
            segment,
            previous: self.chain,
            sequence: self.sequence,
            next: self.next,
            hard_state: self.hard_state,
        }
    }

    /// The end of a log that has only the start of a segment.
    pub(crate) const fn after(start: &Start, crc: u32) -> Self {
        let Start { segment, sequence, next, hard_state, .. } = *start;
        let position = Position { segment, offset: START_LEN as u64 };
        let synced = Position { segment, offset: 0 };
        Self { position, chain: crc, sequence, synced, hard_state, next }
    }

    /// The valid frame at the end of the log, if there is one.
    pub(crate) fn frame(&self, segment: &[u8]) -> Option<Frame> {
        frame::read(segment, self.position, self.chain)
    }

    /// Moves the end after `frame`.
    pub(crate) const fn skip(&mut self, frame: &Frame) {
        self.position.offset = frame.end as u64;
        self.chain = frame.crc;
    }

    /// Updates the hard state and the next index. Returns `None` if `record` does not fit the log.
    pub(crate) fn apply(&mut self, record: &Record) -> Option<()> {
        match record {
            Record::Entry(Entry { index, .. }) if *index != self.next => return None,
            Record::Entry(_) => self.next = Index(self.next.0.checked_add(1)?),
            Record::HardState(hard_state) => self.hard_state = *hard_state,
            Record::Truncate { from } => self.next = *from,
        }
        Some(())
    }

    /// Updates the number of the last batch. Returns `None` if `commit` is not the next commit, or
    /// does not have `count` records.
    pub(crate) fn commit(&mut self, commit: Commit, count: usize) -> Option<()> {
        let expected = commit.count as usize == count
            && Some(commit.sequence) == self.sequence.checked_add(1)
            && commit.synced <= self.position;
        self.sequence = commit.sequence;
        self.synced = commit.synced;
        expected.then_some(())
    }

    const fn advance(&mut self, len: usize, crc: u32) {
        self.position.offset += len as u64;
        self.chain = crc;
    }
}

/// The last frame of a batch. The [crate documentation](crate) explains why it contains the synced
/// position.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Commit {
    pub(crate) sequence: u64,
    pub(crate) synced: Position,
    pub(crate) count: u32,
}

impl Commit {
    fn put(&self, at: Position, chain: u32, out: &mut Vec<u8>) -> u32 {
        frame::put(out, Kind::Commit, at, chain, |out| {
            let body = out.len();
            out.extend_from_slice(&self.sequence.to_le_bytes());
            out.extend_from_slice(&self.synced.segment.0.to_le_bytes());
            out.extend_from_slice(&self.synced.offset.to_le_bytes());
            out.extend_from_slice(&self.count.to_le_bytes());
            let seal = frame::checksum(SEAL_SEED, at, &out[body..]);
            out.extend_from_slice(&seal.to_le_bytes());
        })
    }

    /// Reads the body of a commit from a valid frame.
    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        if body.len() != COMMIT_BODY_LEN {
            return None;
        }
        let segment = SegmentId(frame::u64_at(body, 8)?);
        let synced = Position { segment, offset: frame::u64_at(body, 16)? };
        Some(Self { sequence: frame::u64_at(body, 0)?, synced, count: frame::u32_at(body, 24)? })
    }

    /// Reads the commit at `at`. Only its seal must be valid, not the frames before it.
    pub(crate) fn read_sealed(segment: &[u8], at: Position) -> Option<Self> {
        if bug!(W07) {
            return None;
        }
        let start = usize::try_from(at.offset).ok()?;
        let frame: &[u8; COMMIT_LEN] = segment.get(start..)?.first_chunk()?;
        if frame::u64_at(frame, 4)? != COMMIT_HEAD {
            return None;
        }
        let body = &frame[frame::HEADER_LEN..frame::HEADER_LEN + COMMIT_BODY_LEN];
        let (sealed, seal) = body.split_last_chunk::<4>()?;
        let valid = frame::checksum(SEAL_SEED, at, sealed) == u32::from_le_bytes(*seal);
        if valid { Self::read(body) } else { None }
    }
}

/// The body of a commit: sequence, synced segment and offset, count, seal.
const COMMIT_BODY_LEN: usize = 32;
const COMMIT_LEN: usize = frame::len(COMMIT_BODY_LEN);
/// The length and kind that every commit has after its checksum.
const COMMIT_HEAD: u64 = COMMIT_BODY_LEN as u64 | (Kind::Commit as u64) << 32;
/// The initial value for seals. It is not zero, so that no other checksum looks like a seal.
const SEAL_SEED: u32 = 0x7365_616c;

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64) -> Record {
        Record::Entry(Entry { index: Index(index), ..Entry::default() })
    }

    const fn truncate(from: u64) -> Record {
        Record::Truncate { from: Index(from) }
    }

    /// A log with entries 1 to 3 continues with these records.
    #[test]
    fn an_entry_after_a_gap_replaces_the_log() {
        let cases = [
            ("no gap", vec![entry(4), entry(5)], None),
            ("an earlier index", vec![truncate(2), entry(2)], None),
            ("no entry", vec![truncate(1)], None),
            ("after a snapshot", vec![entry(9), entry(10)], Some(0)),
            ("the log is already empty", vec![truncate(1), entry(9)], Some(1)),
        ];
        for (name, records, at) in cases {
            let (mut tail, mut out) = (Tail::default(), Vec::new());
            tail.begin(SegmentId(1), &mut out);
            tail.append(&[entry(1), entry(2), entry(3)], &mut out);
            let mut bridged = records.clone();
            tail.bridge(&mut bridged);
            let mut want = records;
            if let Some(at) = at {
                want.insert(at, truncate(9));
            }
            assert_eq!(bridged, want, "{name}");
            tail.append(&bridged, &mut out);
        }
    }
}
