//! The outputs of a node. Each variant says what the caller must do.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_base::id::{Index, LogId, ServerId, Term};
use tribune_base::time::Duration;

use crate::configuration::Configuration;
use crate::entry::Entry;
use crate::message::Message;
use crate::probe::ProbeId;

/// An action for the caller.
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // Fields without a comment are explained by their names.
pub enum Output {
    /// Make the batch durable, then call [`Node::persisted`](crate::Node::persisted) with its
    /// `seq`.
    Persist(Persist),

    /// Deliver a message. The protocol tolerates loss, duplication and reordering.
    Send { to: ServerId, message: Message },

    /// Try to reach the server within about `timeout`, in a way that succeeds even while its process is
    /// busy. Then call [`Node::probed`](crate::Node::probed).
    Probe { to: ServerId, id: ProbeId, timeout: Duration },

    /// Apply these entries to the replicated state, in order.
    Commit(Vec<Entry>),

    /// Answer the read from a state that has applied `index`. The node has already committed the
    /// entries up to there.
    ReadReady { id: ReadId, index: Index },

    /// The read has no result, because no leader could confirm the commit index. The caller may
    /// retry.
    ReadFailed { id: ReadId },

    /// This server has another role, another term or another leader now.
    RoleChanged {
        role: Role,
        term: Term,
        /// The leader of that term, if it is known.
        leader: Option<ServerId>,
    },

    /// Save a snapshot of the current state, which has applied exactly the entries up to `last`.
    /// Then call [`Node::snapshot_saved`](crate::Node::snapshot_saved).
    TakeSnapshot(SnapshotMeta),

    /// A durable snapshot has the entries up to and including `through`. The caller may remove them
    /// from the log on disk at any time.
    ForgetLog { through: Index },

    /// Read a piece of the saved snapshot `last`, then call
    /// [`Node::snapshot_read`](crate::Node::snapshot_read).
    ReadSnapshot {
        /// The follower that needs the piece.
        to: ServerId,
        /// The last entry in the snapshot.
        last: LogId,
        /// The position of the first byte.
        offset: u64,
        /// The number of bytes. The snapshot may end before.
        len: u64,
    },

    /// Write a piece of the leader's snapshot to a temporary file, then call
    /// [`Node::snapshot_written`](crate::Node::snapshot_written). Write the pieces in order. Offset
    /// zero starts a new file.
    WriteSnapshot {
        /// The last entry in the snapshot.
        last: LogId,
        /// The position of the piece.
        offset: u64,
        data: Bytes,
    },

    /// The temporary file is complete. Make it the durable snapshot and replace the state with its
    /// content. Then call [`Node::snapshot_installed`](crate::Node::snapshot_installed), or
    /// [`Node::snapshot_damaged`](crate::Node::snapshot_damaged). The node commits no entries until
    /// then.
    InstallSnapshot(SnapshotMeta),
}

/// The number of a [`Persist`] batch. Batches become durable in this order.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct PersistSeq(pub u64);

impl PersistSeq {
    pub(crate) const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A batch for the write-ahead log. It becomes durable as a whole or not at all.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Persist {
    /// The argument for [`Node::persisted`](crate::Node::persisted).
    pub seq: PersistSeq,
    /// The new term and vote, if they have changed.
    pub hard_state: Option<HardState>,
    /// Remove the entries from here on before appending.
    pub truncate_from: Option<Index>,
    /// Append these entries. They follow the log without a gap. Only after a snapshot has replaced
    /// the whole log, they may start at any index.
    pub entries: Vec<Entry>,
}

/// The term and vote of a server, which must survive a restart (`currentTerm` and `votedFor` in the
/// paper).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct HardState {
    /// The latest term that the server has seen.
    pub term: Term,
    /// The candidate that received this server's vote in `term`.
    pub vote: Option<ServerId>,
}

/// The description of a snapshot.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct SnapshotMeta {
    /// The last entry that the state has applied.
    #[n(0)]
    pub last: LogId,
    /// The configuration after that entry.
    #[n(1)]
    pub configuration: Configuration,
}

/// Identifies a read. The caller must not use an id twice at the same time.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct ReadId(pub u64);

/// The role of a server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Role {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks for votes or pre-votes.
    Candidate,
    /// Appends entries to the log and sends them to the others.
    Leader,
}
