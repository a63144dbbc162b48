//! Checks a log whose end is known, one frame at a time.

use crate::frame;
use crate::segment::{Position, SegmentId};

/// Follows the checksums of consecutive segments, and keeps no data. The log is intact up to
/// [`Checksums::position`].
///
/// Pass the frames of a segment until one is invalid, and then those of the next segment. Only its first frame tells
/// whether the invalid one was the end of a segment or damage.
#[derive(Clone, Copy, Debug, Default)]
pub struct Checksums {
    position: Position,
    /// The checksum of the last frame. `None` before the first one.
    chain: Option<u32>,
}

impl Checksums {
    /// Checks the next frame, which is in `segment`. Its length follows from its header, as in a
    /// [snapshot](crate::SnapshotReader::frame_len). Returns whether it is valid.
    pub fn frame(&mut self, segment: SegmentId, bytes: &[u8]) -> bool {
        let offset = if segment == self.position.segment { self.position.offset } else { 0 };
        // The start of the first segment names the checksum that it continues.
        let Some(chain) = self.chain.or_else(|| frame::u32_at(bytes, frame::HEADER_LEN + 4)) else {
            return false;
        };
        let Some(frame) = frame::read_first(bytes, Position { segment, offset }, chain) else {
            return false;
        };
        self.position = Position { segment, offset: offset + frame.end as u64 };
        self.chain = Some(frame.crc);
        true
    }

    /// The end of the last valid frame.
    pub const fn position(&self) -> Position {
        self.position
    }
}
