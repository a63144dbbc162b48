//! Encodes and decodes the frames between agents.
//!
//! The derived code is generic and covers most types of the state. Behind these functions it is compiled once, and not
//! again in each crate that chooses a network.

use tribune_base::cbor::{self, Malformed};
use tribune_core::rpc::Frame;

use crate::frame::Payload;

#[inline(never)]
pub(super) fn encode(frame: &Frame) -> Payload {
    Payload::of(frame)
}

#[inline(never)]
pub(super) fn decode(payload: &[u8]) -> Result<Frame, Malformed> {
    cbor::decode(payload)
}
