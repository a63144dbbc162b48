//! The records of the log.

use bytes::Bytes;
use tribune_base::id::{Index, ServerId, Term};

use crate::frame::{self, Kind};

/// One record. Records become durable in batches.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Record {
    /// Appends an entry. Its index follows the last entry, or is the one of the last
    /// [`Record::Truncate`].
    Entry(Entry),

    /// Replaces the hard state.
    HardState(HardState),

    /// Removes all entries from `from` on. If `from` is after the end of the log, removes all
    /// entries, because a snapshot has replaced them. The next entry has the index `from`.
    Truncate {
        /// The index of the next entry.
        from: Index,
    },
}

/// An entry of the replicated log. The payload has no meaning here.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Entry {
    /// Its index in the replicated log.
    pub index: Index,
    /// The term in which a leader created it.
    pub term: Term,
    /// The encoded Raft entry.
    pub payload: Bytes,
}

/// The term and the vote of a server (Raft paper, figure 2: `currentTerm` and `votedFor`).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct HardState {
    /// The latest term that the server has seen.
    pub term: Term,
    /// The candidate that received the server's vote in that term.
    pub vote: Option<ServerId>,
}

impl Record {
    /// The length of the record in the log, in bytes.
    pub fn encoded_len(&self) -> usize {
        frame::len(match self {
            Self::Entry(entry) => ENTRY_LEN + entry.payload.len(),
            Self::HardState(_) => HARD_STATE_LEN,
            Self::Truncate { .. } => TRUNCATE_LEN,
        })
    }

    pub(crate) const fn kind(&self) -> Kind {
        match self {
            Self::Entry(_) => Kind::Entry,
            Self::HardState(_) => Kind::HardState,
            Self::Truncate { .. } => Kind::Truncate,
        }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Entry(entry) => {
                out.extend_from_slice(&entry.index.0.to_le_bytes());
                out.extend_from_slice(&entry.term.0.to_le_bytes());
                out.extend_from_slice(&entry.payload);
            }
            Self::HardState(hard_state) => hard_state.put(out),
            Self::Truncate { from } => out.extend_from_slice(&from.0.to_le_bytes()),
        }
    }

    /// Reads the body of a record. Returns `None` if it is malformed. A valid checksum does not
    /// exclude that, because another release may have written the record.
    pub(crate) fn read(kind: Kind, body: &Bytes) -> Option<Self> {
        match kind {
            Kind::Entry => {
                let (head, _) = body.split_first_chunk::<ENTRY_LEN>()?;
                Some(Self::Entry(Entry {
                    index: Index(frame::u64_at(head, 0)?),
                    term: Term(frame::u64_at(head, 8)?),
                    payload: body.slice(ENTRY_LEN..),
                }))
            }
            Kind::HardState => HardState::read(body).map(Self::HardState),
            Kind::Truncate if body.len() == TRUNCATE_LEN => {
                Some(Self::Truncate { from: Index(frame::u64_at(body, 0)?) })
            }
            Kind::Truncate
            | Kind::Start
            | Kind::Commit
            | Kind::SnapshotStart
            | Kind::SnapshotChunk
            | Kind::SnapshotEnd => None,
        }
    }
}

impl HardState {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.term.0.to_le_bytes());
        out.extend_from_slice(&u64::from(self.vote.is_some()).to_le_bytes());
        out.extend_from_slice(&self.vote.map_or(0, |it| it.0).to_le_bytes());
    }

    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        let body: &[u8; HARD_STATE_LEN] = body.try_into().ok()?;
        let vote = ServerId(u128::from_le_bytes(*body.last_chunk()?));
        let vote = match frame::u64_at(body, 8)? {
            0 => None,
            1 => Some(vote),
            _ => return None,
        };
        Some(Self { term: Term(frame::u64_at(body, 0)?), vote })
    }
}

/// The body of an entry without the payload.
const ENTRY_LEN: usize = 16;
pub(crate) const HARD_STATE_LEN: usize = 32;
const TRUNCATE_LEN: usize = 8;

#[test]
fn a_decoded_record_equals_the_encoded_one() {
    let entry = Entry { index: Index(7), term: Term(2), payload: Bytes::from_static(b"x") };
    for record in [
        Record::Entry(entry),
        Record::HardState(HardState { term: Term(3), vote: None }),
        Record::HardState(HardState { term: Term(3), vote: Some(ServerId(u128::MAX)) }),
        Record::Truncate { from: Index(4) },
    ] {
        let mut body = Vec::new();
        record.put(&mut body);
        assert_eq!(record.encoded_len(), frame::len(body.len()));
        assert_eq!(Record::read(record.kind(), &Bytes::from(body)), Some(record));
    }
}

#[test]
fn a_record_with_a_body_of_the_wrong_length_is_rejected() {
    for kind in [Kind::HardState, Kind::Truncate, Kind::Start, Kind::Commit] {
        assert_eq!(Record::read(kind, &Bytes::from_static(&[0; 9])), None, "{kind:?}");
    }
    assert_eq!(Record::read(Kind::Entry, &Bytes::from_static(&[0; 15])), None);
}
