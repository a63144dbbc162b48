//! Log entries and their format.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_base::cbor;
use tribune_base::id::LogId;

use crate::configuration::Configuration;

/// One entry of the replicated log.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Entry {
    /// Term and index. No other entry ever has the same.
    #[n(0)]
    pub id: LogId,
    /// The content.
    #[n(1)]
    pub payload: Payload,
}

/// The content of an entry. The log on disk keeps it apart from the entry's term and index.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Payload {
    /// Opens the term of a new leader, which cannot commit entries of earlier terms before one of its
    /// own (paper, section 5.4.2).
    #[n(1)]
    Empty,
    /// A command for the replicated state. Raft does not interpret it.
    #[n(2)]
    Command(#[cbor(n(0), with = "cbor::bytes")] Bytes),
    /// The members of the group, from this entry on. The box keeps all other entries small.
    #[n(3)]
    Configuration(#[n(0)] Box<Configuration>),
}

impl Entry {
    /// The approximate size in bytes, for limits.
    pub fn cost(&self) -> usize {
        const OVERHEAD: usize = 32;
        OVERHEAD
            + match &self.payload {
                Payload::Empty => 0,
                Payload::Command(bytes) => bytes.len(),
                Payload::Configuration(it) => 64 * it.members().count(),
            }
    }
}
