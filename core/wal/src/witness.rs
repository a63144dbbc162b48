//! A record outside of the log that says how far the log has been durable.

use tribune_base::id::{Index, LogId, Term};

use crate::frame;
use crate::record::{HARD_STATE_LEN, HardState};
use crate::segment::{Position, SegmentId};

/// The end of a log after a sync. A log that ends before it has lost confirmed data, although its own
/// bytes may show nothing of that: its newest segment is missing, cut, zeroed or older.
///
/// Write it after the sync, so that it is never ahead of a sound log. An older witness is still true, so
/// it needs a sync of its own only for a new term or vote.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Witness {
    /// The log was durable up to here.
    pub end: Position,
    /// The last entry before that position, or zero if a truncation has followed it.
    pub last: LogId,
    /// The hard state at that position.
    pub hard_state: HardState,
}

impl Witness {
    /// Appends the witness to `out`. All witnesses have the same length.
    pub fn put(&self, out: &mut Vec<u8>) {
        let start = out.len();
        for word in [self.end.segment.0, self.end.offset, self.last.term.0, self.last.index.0] {
            out.extend_from_slice(&word.to_le_bytes());
        }
        self.hard_state.put(out);
        let crc = crc32fast::hash(&out[start..]);
        out.extend_from_slice(&crc.to_le_bytes());
    }

    /// Reads the witness at the start of `bytes`. Returns `None` if there is none, as after a crash
    /// during its write.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let body = bytes.get(..END_LEN + HARD_STATE_LEN)?;
        if frame::u32_at(bytes, body.len())? != crc32fast::hash(body) {
            return None;
        }
        let (segment, offset) = (SegmentId(frame::u64_at(body, 0)?), frame::u64_at(body, 8)?);
        let last = LogId::new(Term(frame::u64_at(body, 16)?), Index(frame::u64_at(body, 24)?));
        let hard_state = HardState::read(&body[END_LEN..])?;
        Some(Self { end: Position { segment, offset }, last, hard_state })
    }

    /// The witnessed term and vote, if they are later than the `recovered` ones.
    pub fn lost_hard_state(&self, recovered: HardState) -> Option<HardState> {
        let order = |it: HardState| (it.term, it.vote.is_some());
        (order(recovered) < order(self.hard_state)).then_some(self.hard_state)
    }
}

/// The length of the position and the last entry.
const END_LEN: usize = 32;

#[cfg(test)]
mod tests {
    use tribune_base::id::ServerId;

    use super::*;

    const fn hard_state(term: u64, vote: Option<ServerId>) -> HardState {
        HardState { term: Term(term), vote }
    }

    const WITNESS: Witness = Witness {
        end: Position { segment: SegmentId(2), offset: 0x108 },
        last: LogId::new(Term(4), Index(9)),
        hard_state: hard_state(5, Some(ServerId(7))),
    };

    /// Later releases must read these bytes.
    #[test]
    fn the_bytes_of_a_witness_stay() {
        let mut bytes = Vec::new();
        WITNESS.put(&mut bytes);
        let words = [2_u64, 0x108, 4, 9, 5, 1, 7, 0].map(u64::to_le_bytes).concat();
        assert_eq!(bytes, [&words[..], &0xa141_31ef_u32.to_le_bytes()].concat());
        assert_eq!(Witness::read(&bytes), Some(WITNESS));
    }

    #[test]
    fn a_torn_witness_proves_nothing() {
        let mut bytes = Vec::new();
        WITNESS.put(&mut bytes);
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!([&flipped[..], &bytes[..at]].map(Witness::read), [None; 2], "{at}");
        }
        assert_eq!(Witness::read(&[0; 512]), None);
    }

    #[test]
    fn only_a_later_term_or_vote_is_lost() {
        let other = Some(ServerId(8));
        for earlier in [hard_state(4, other), hard_state(5, None)] {
            assert_eq!(WITNESS.lost_hard_state(earlier), Some(WITNESS.hard_state));
        }
        for later in [WITNESS.hard_state, hard_state(6, None)] {
            assert_eq!(WITNESS.lost_hard_state(later), None);
        }
    }
}
