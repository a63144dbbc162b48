//! Planted bugs that are too long for the functions that they change. See [`mod@tribune_base::bug`].

use tribune_base::bug;

use crate::frame::HEADER_LEN;
use crate::{Position, SegmentId};

/// W02: a checksum covers only the body of its frame. W03: it neither continues the checksum of the frame
/// before nor covers the segment. Without these bugs, returns its arguments.
pub(crate) fn checksum_inputs(chain: u32, at: Position, bytes: &[u8]) -> (u32, Position, &[u8]) {
    if bug!(W02) {
        return (chain, at, bytes.get(HEADER_LEN - 4..).unwrap_or_default());
    }
    if bug!(W03) {
        return (0, Position { segment: SegmentId(0), ..at }, bytes);
    }
    (chain, at, bytes)
}
