//! Results of commands.

use minicbor::{Decode, Encode};

use crate::txn::Row;

/// The result of a command. The leader returns it to the server that forwarded the request.
pub type Outcome = Result<Reply, Refusal>;

/// The result of a command that was not refused.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Reply {
    /// The state is as the command demands.
    #[n(0)]
    Done,
    /// The command's condition does not hold. Nothing has changed.
    #[n(1)]
    Unmet,
    /// The state is as the command demands, and these are the rows that it read or wrote.
    #[n(2)]
    Rows(#[n(0)] Vec<Row>),
    /// The command has written this row of access control.
    #[n(3)]
    Acl(#[n(0)] Box<crate::acl::Row>),
    /// The write goes to the primary datacenter of this epoch. It needs format 5.
    #[n(4)]
    PassedOn(#[n(0)] crate::federation::EpochId),
}

/// Why a command was refused. Nothing has changed.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq, thiserror::Error)]
#[error("{text}")]
pub struct Refusal {
    /// The kind of refusal, for callers that handle some kinds differently.
    #[n(0)]
    pub reason: Reason,
    /// The error message of the original, which clients may expect.
    #[n(1)]
    pub text: String,
}

/// The kind of a [`Refusal`].
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(index_only)]
pub enum Reason {
    /// The command does not fit the state.
    #[n(0)]
    Conflict,
    /// The command contradicts itself.
    #[n(1)]
    Invalid,
    /// Another node has the name, and its agent is alive.
    #[n(2)]
    NameReserved,
    /// The command needs versions of keys that the history does not have.
    #[n(3)]
    Forgotten,
    /// The command changes global rows, and this datacenter is not the primary. It needs format 5.
    #[n(4)]
    NotPrimary,
}

/// Whether the command was refused, or its condition did not hold.
pub const fn has_failed(outcome: &Outcome) -> bool {
    matches!(outcome, Err(_) | Ok(Reply::Unmet))
}

/// The outcome of an entry for a client that made one request: the first failure or row of access control.
pub fn combine(mut outcomes: Vec<Outcome>) -> Outcome {
    let decisive = outcomes.iter().position(|it| has_failed(it) || matches!(it, Ok(Reply::Acl(_))));
    decisive.map_or(Ok(Reply::Done), |at| outcomes.swap_remove(at))
}

impl Refusal {
    /// Refuses a command that does not fit the state.
    pub fn new(text: impl Into<String>) -> Self {
        Self { reason: Reason::Conflict, text: text.into() }
    }
}
