//! A record outside of the log that says how far the log has been durable.

use crate::frame;
use crate::record::{HARD_STATE_LEN, HardState};
use crate::segment::{Position, SegmentId};

/// The end of a log after a sync. A log that ends before it has lost confirmed data, although its own
/// bytes may show nothing of that: its newest segment is missing, cut, zeroed or older.
///
/// Write it after the sync, so that it is never ahead of a sound log. It needs no sync of its own, because
/// an older witness is still true.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Witness {
    /// The log was durable up to here.
    pub end: Position,
    /// The hard state at that position.
    pub hard_state: HardState,
}

impl Witness {
    /// Appends the witness to `out`. All witnesses have the same length.
    pub fn put(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.end.segment.0.to_le_bytes());
        out.extend_from_slice(&self.end.offset.to_le_bytes());
        self.hard_state.put(out);
        let crc = crc32fast::hash(&out[start..]);
        out.extend_from_slice(&crc.to_le_bytes());
    }

    /// Reads the witness at the start of `bytes`. Returns `None` if there is none, as after a crash
    /// during its write.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let body = bytes.get(..POSITION_LEN + HARD_STATE_LEN)?;
        if frame::u32_at(bytes, body.len())? != crc32fast::hash(body) {
            return None;
        }
        let (segment, offset) = (SegmentId(frame::u64_at(body, 0)?), frame::u64_at(body, 8)?);
        let hard_state = HardState::read(&body[POSITION_LEN..])?;
        Some(Self { end: Position { segment, offset }, hard_state })
    }

    /// The witnessed term and vote, if they are later than the `recovered` ones.
    pub fn lost_hard_state(&self, recovered: HardState) -> Option<HardState> {
        let order = |it: HardState| (it.term, it.vote.is_some());
        (order(recovered) < order(self.hard_state)).then_some(self.hard_state)
    }
}

const POSITION_LEN: usize = 16;

#[cfg(test)]
mod tests {
    use tribune_base::id::{ServerId, Term};

    use super::*;

    const fn hard_state(term: u64, vote: Option<ServerId>) -> HardState {
        HardState { term: Term(term), vote }
    }

    const WITNESS: Witness = Witness {
        end: Position { segment: SegmentId(2), offset: 0x108 },
        hard_state: hard_state(5, Some(ServerId(7))),
    };

    /// Later releases must read these bytes.
    #[test]
    fn the_bytes_of_a_witness_stay() {
        let mut bytes = Vec::new();
        WITNESS.put(&mut bytes);
        let words = [2_u64, 0x108, 5, 1, 7, 0].map(u64::to_le_bytes).concat();
        assert_eq!(bytes, [&words[..], &0x419d_62a9_u32.to_le_bytes()].concat());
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
