//! Why a request was refused. The state is unchanged in all these cases.

use tribune_base::id::ServerId;

/// Why [`Node::propose`](crate::Node::propose) refused an entry.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // The variants explain their fields.
pub enum ProposeError {
    /// Only the leader accepts proposals. Forward the entry to `leader`, if it is known.
    #[error("not the leader")]
    NotLeader { leader: Option<ServerId> },
    /// A quorum is slower than the clients. Retry later.
    #[error("{uncommitted} entries are waiting to commit")]
    Overloaded { uncommitted: u64 },
    /// The leader is transferring its leadership. Retry soon, at the new leader.
    #[error("leadership is being transferred")]
    Transferring,
}

/// Why [`Node::bootstrap`](crate::Node::bootstrap) refused to create a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum BootstrapError {
    /// This server already belongs to a cluster. Continue without a bootstrap.
    #[error("the server already has state")]
    HasState,
    /// The configuration has no voter or is joint. The caller made a mistake.
    #[error("the first configuration needs a voter and cannot be joint")]
    Invalid,
}

/// Why [`Node::recover`](crate::Node::recover) refused the configuration.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum RecoverError {
    /// This server has no log. As a voter, it could outvote servers that have committed entries.
    /// The operator recovers the group without it, and adds it afterwards.
    #[error("a server without a log cannot take part in a recovery")]
    NoState,
    /// This server has already taken part in the group. Restart it first.
    #[error("only a server that has just started can be recovered")]
    Running,
    /// The configuration has no voter, is joint, or is without this server. The operator corrects
    /// it.
    #[error("the recovered configuration needs a voter and this server, and cannot be joint")]
    Invalid,
}

/// Why [`Node::propose_configuration`](crate::Node::propose_configuration) refused a change.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // The variants explain their fields.
pub enum ChangeError {
    /// Only the leader changes the configuration. Forward the change to `leader`, if it is known.
    #[error("not the leader")]
    NotLeader { leader: Option<ServerId> },
    /// The leader is transferring its leadership. Retry soon, at the new leader.
    #[error("leadership is being transferred")]
    Transferring,
    /// The leader has not committed an entry in its term, so it does not know whether another
    /// change is in progress. Retry soon.
    #[error("the leader has not committed an entry in its term yet")]
    NotEstablished,
    /// Another change is in progress. Retry when it is complete.
    #[error("another configuration change is in progress")]
    Pending,
    /// The server already has the new state, or is not a member. Compare the change with the
    /// current configuration.
    #[error("the change does not apply to this server")]
    NotApplicable,
    /// The change would remove the last voter. The operator adds another voter first.
    #[error("a group needs at least one voter")]
    LastVoter,
}

/// Why [`Node::transfer`](crate::Node::transfer) refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // The variants explain their fields.
pub enum TransferError {
    /// Only the leader can transfer its leadership. Ask `leader`, if it is known.
    #[error("not the leader")]
    NotLeader { leader: Option<ServerId> },
    /// Another transfer is in progress. It ends within an election timeout.
    #[error("a transfer is already in progress")]
    InProgress,
    /// The target is not another voter, or there is none. The operator chooses another target.
    #[error("no such voter to transfer to")]
    NoTarget,
}
