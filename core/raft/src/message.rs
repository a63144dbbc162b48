//! Messages between servers, named as in the paper, with their format.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_base::cbor;
use tribune_base::id::{Index, LogId, Term};
use tribune_base::time::Instant;

use crate::entry::Entry;
use crate::output::SnapshotMeta;

/// A message between two servers. `term` is the sender's current term when it sends the message.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
#[allow(missing_docs)] // `term` is explained above, and `last_log` is the sender's last entry. See also `repair`.
pub enum Message {
    /// Asks whether the recipient would vote for the sender in the next term. Changes no state at the
    /// recipient (Raft dissertation, section 9.6).
    #[n(1)]
    RequestPreVote {
        #[n(0)]
        term: Term,
        #[n(1)]
        last_log: LogId,
    },
    #[n(2)]
    RequestPreVoteResponse {
        #[n(0)]
        term: Term,
        /// The term of the request.
        #[n(1)]
        request_term: Term,
        #[n(2)]
        granted: bool,
    },
    /// Asks for a vote in `term` (section 5.2).
    #[n(3)]
    RequestVote {
        #[n(0)]
        term: Term,
        #[n(1)]
        last_log: LogId,
        /// Set if the leader has started this election to transfer its leadership: the field
        /// `abandoned` of its [`Message::TimeoutNow`].
        #[n(2)]
        transfer: Option<u64>,
    },
    #[n(4)]
    RequestVoteResponse {
        #[n(0)]
        term: Term,
        #[n(1)]
        granted: bool,
    },

    /// Appends `entries` after `prev_log` (section 5.3).
    #[n(5)]
    AppendEntries {
        #[n(0)]
        term: Term,
        #[n(1)]
        prev_log: LogId,
        #[n(2)]
        entries: Vec<Entry>,
        #[n(3)]
        leader_commit: Index,
    },
    /// Sent when the entries are durable.
    #[n(6)]
    AppendEntriesResponse {
        #[n(0)]
        term: Term,
        #[n(1)]
        result: Appended,
    },

    /// Confirms the leader's authority. Neither side waits for its disk.
    #[n(7)]
    Heartbeat {
        #[n(0)]
        term: Term,
        /// The response repeats it. The number 0 marks a notice of the commit index, which needs no response.
        #[n(1)]
        round: Round,
        /// The leader's commit index, but not beyond what the recipient is known to have.
        #[n(2)]
        commit: Index,
        /// No entry after this index is committed, whether the recipient has the entries or not.
        #[n(3)]
        horizon: Index,
        /// How many leadership transfers this leader has abandoned. See [`Message::TimeoutNow`].
        #[n(4)]
        abandoned: u64,
        /// The length of the lease that the leader derives from the responses.
        #[n(5)]
        lease_ms: u32,
    },
    #[n(8)]
    HeartbeatResponse {
        #[n(0)]
        term: Term,
        #[n(1)]
        round: Round,
        /// The last index up to which the sender's log on disk agrees with the leader's. Replaces
        /// lost responses to appends.
        #[n(2)]
        matched: Index,
        /// The last index up to which the sender's log in memory agrees with the leader's. An append
        /// from before the round that reaches further was lost.
        #[n(3)]
        agreed: Index,
    },

    /// Tells the recipient to start an election at once: it has the whole log, and the leader accepts
    /// no more proposals (dissertation, section 3.10).
    #[n(9)]
    TimeoutNow {
        #[n(0)]
        term: Term,
        /// How many transfers this leader has abandoned before. A voter that has received a greater
        /// count refuses this election, because the leader relies on its lease again.
        #[n(1)]
        abandoned: u64,
    },

    /// Asks the leader for its commit index, for reads on a follower.
    #[n(10)]
    ReadIndex {
        #[n(0)]
        term: Term,
        /// The response repeats it.
        #[n(1)]
        batch: u64,
        /// Whether the leader's lease suffices, without a round of heartbeats.
        #[n(2)]
        leased: bool,
    },
    #[n(11)]
    ReadIndexResponse {
        #[n(0)]
        term: Term,
        #[n(1)]
        batch: u64,
        /// The index that the state must include before it answers the reads, or `None` if the sender
        /// does not know it.
        #[n(2)]
        index: Option<Index>,
    },

    /// A piece of a snapshot, for a follower that needs entries which the leader has discarded.
    #[n(12)]
    InstallSnapshot {
        #[n(0)]
        term: Term,
        #[n(1)]
        meta: SnapshotMeta,
        /// The position of the piece in the snapshot, in bytes.
        #[n(2)]
        offset: u64,
        #[cbor(n(3), with = "cbor::bytes")]
        data: Bytes,
        /// Whether this is the last piece.
        #[n(4)]
        done: bool,
    },
    #[n(13)]
    InstallSnapshotResponse {
        #[n(0)]
        term: Term,
        /// The last entry in the snapshot.
        #[n(1)]
        last: LogId,
        /// The follower has all bytes before this one.
        #[n(2)]
        offset: u64,
    },
}

/// The result of a [`Message::AppendEntries`].
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Appended {
    /// The follower's log agrees with the leader's up to this index, and is durable up to there.
    #[n(1)]
    Matched(#[n(0)] Index),
    /// The follower does not have `prev_log`.
    #[n(2)]
    Conflict {
        /// The index of `prev_log`.
        #[n(0)]
        prev: Index,
        /// The last entry of the follower that can agree with the leader's log: the terms of all
        /// entries between it and `prev_log` are too new.
        #[n(1)]
        hint: LogId,
    },
}

/// Identifies the heartbeats that a leader sends to all peers at the same time.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Round {
    /// Counts the rounds of one leader.
    #[n(0)]
    pub serial: u64,
    /// When the round began, by the leader's clock.
    #[n(1)]
    pub sent: Instant,
}

impl Round {
    /// For a heartbeat that only announces the commit index. It confirms no read and no lease.
    pub(crate) const fn of_notice(sent: Instant) -> Self {
        Self { serial: 0, sent }
    }

    pub(crate) const fn is_notice(self) -> bool {
        self.serial == 0
    }
}

impl Message {
    /// The sender's term.
    pub const fn term(&self) -> Term {
        match self {
            Self::RequestPreVote { term, .. }
            | Self::RequestPreVoteResponse { term, .. }
            | Self::RequestVote { term, .. }
            | Self::RequestVoteResponse { term, .. }
            | Self::AppendEntries { term, .. }
            | Self::AppendEntriesResponse { term, .. }
            | Self::Heartbeat { term, .. }
            | Self::HeartbeatResponse { term, .. }
            | Self::TimeoutNow { term, .. }
            | Self::ReadIndex { term, .. }
            | Self::ReadIndexResponse { term, .. }
            | Self::InstallSnapshot { term, .. }
            | Self::InstallSnapshotResponse { term, .. } => *term,
        }
    }

    /// Whether this is a response to a message that only a leader sends.
    pub(crate) const fn is_response_to_leader(&self) -> bool {
        matches!(
            self,
            Self::AppendEntriesResponse { .. }
                | Self::HeartbeatResponse { .. }
                | Self::InstallSnapshotResponse { .. }
        )
    }

    /// Whether only the leader of `term` sends this message.
    pub const fn is_from_leader(&self) -> bool {
        match self {
            Self::AppendEntries { .. }
            | Self::Heartbeat { .. }
            | Self::TimeoutNow { .. }
            | Self::InstallSnapshot { .. } => true,
            Self::RequestPreVote { .. }
            | Self::RequestPreVoteResponse { .. }
            | Self::RequestVote { .. }
            | Self::RequestVoteResponse { .. }
            | Self::AppendEntriesResponse { .. }
            | Self::HeartbeatResponse { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexResponse { .. }
            | Self::InstallSnapshotResponse { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests;
