//! Counts the operations that have succeeded in a run. An invariant says little about an operation that never occurs.

use tribune_api::http::Response;

use super::World;
use crate::oracle::Outcome;
use crate::plan::Mode;
use crate::workload::{Action, Coordination};

/// An invariant and one kind of case to which it applies, or an [operation](Operation::check).
pub type Check = (&'static str, &'static str);

/// What an operator, a client or an agent does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // `ALL` describes them.
pub enum Operation {
    Stop,
    Leave,
    Move,
    Wipe,
    Restore,
    Recover,
    Transfer,
    ChangeGroup,
    Lock,
    Transaction,
    BlockingQuery,
    CachedRead,
    ExceedQuota,
    AskRemote,
    Replicate,
    ChangeAccess,
    SwitchMode,
    Enroll,
    Evict,
    RotateClusterKey,
    ReplaceGossipKey,
    PassLifetime,
    RefuseServer,
    RefuseClient,
    ReuseAddress,
    Mute,
    PowerOff,
    StartBeside,
    Rebuild,
    MissKey,
}

impl Operation {
    /// The regular operations, each with the first mode that has it, and its description.
    pub const ALL: [(Self, Mode, &str); 22] = [
        (Self::Stop, Mode::Open, "a server stops in order"),
        (Self::Leave, Mode::Open, "a server leaves"),
        (Self::Move, Mode::Open, "all servers move"),
        (Self::Wipe, Mode::Open, "a server loses its disk"),
        (Self::Restore, Mode::Open, "a backup is restored"),
        (Self::Recover, Mode::Open, "a server recovers with peers.json"),
        (Self::Transfer, Mode::Open, "a leader begins a transfer"),
        (Self::ChangeGroup, Mode::Open, "an operator changes the Raft group"),
        (Self::Lock, Mode::Open, "a client gets a lock"),
        (Self::Transaction, Mode::Open, "a transaction succeeds"),
        (Self::BlockingQuery, Mode::Open, "a blocking query is answered"),
        (Self::CachedRead, Mode::Open, "a view answers ?cached"),
        (Self::ExceedQuota, Mode::Open, "the quota refuses a write"),
        (Self::AskRemote, Mode::Open, "another datacenter answers"),
        (Self::Replicate, Mode::Open, "keys are replicated"),
        (Self::ChangeAccess, Mode::Tokens, "a token, policy or role changes"),
        (Self::SwitchMode, Mode::Tokens, "a server becomes permissive or enforcing"),
        (Self::Enroll, Mode::Secure, "a client agent joins with a token"),
        (Self::Evict, Mode::Secure, "a node is evicted"),
        (Self::RotateClusterKey, Mode::Secure, "a rotation of the cluster key begins"),
        (Self::ReplaceGossipKey, Mode::Secure, "the gossip key is replaced"),
        (Self::PassLifetime, Mode::Secure, "the lifetime of a certificate passes"),
    ];

    /// The same for the accidents.
    pub const ACCIDENTS: &[(Self, Mode, &str)] = &[
        (Self::RefuseServer, Mode::Open, "a copy of a server stops"),
        (Self::RefuseClient, Mode::Open, "a copy of a client agent stops"),
        (Self::ReuseAddress, Mode::Open, "a second cluster reuses an address"),
        (Self::Mute, Mode::Open, "a server is cut off from gossip"),
        (Self::PowerOff, Mode::Open, "all machines are off for days"),
        (Self::StartBeside, Mode::Open, "empty servers wait for a stopped one"),
        (Self::Rebuild, Mode::Open, "the primary datacenter is rebuilt"),
        (Self::MissKey, Mode::Secure, "a server misses a new gossip key"),
    ];

    /// Both lists.
    pub fn listed() -> impl Iterator<Item = (Self, Mode, &'static str)> {
        Self::ALL.into_iter().chain(Self::ACCIDENTS.iter().copied())
    }

    /// Returns the key under which the operation is counted. It has no invariant.
    pub fn check(self) -> Check {
        ("", Self::listed().find(|it| it.0 == self).expect("all operations are listed").2)
    }
}

impl World {
    pub(super) fn count(&mut self, operation: Operation) {
        self.access.checks.count(operation.check());
    }

    pub(super) fn count_if(&mut self, has_succeeded: bool, operation: Operation) {
        if has_succeeded {
            self.count(operation);
        }
    }

    /// Counts the request of a script.
    pub(super) fn count_request(&mut self, action: Action, response: &Response, outcome: Outcome) {
        if let (Action::Coordination(it), Outcome::Done(true)) = (action, outcome) {
            self.count_if(matches!(it, Coordination::Lock(..)), Operation::Lock);
            self.count_if(matches!(it, Coordination::Txn(_)), Operation::Transaction);
        }
        let has_blocked = action.wait_time().is_some() && outcome == Outcome::Read;
        self.count_if(has_blocked, Operation::BlockingQuery);
        self.count_if(response.headers.iter().any(|it| it.0 == "X-Cache"), Operation::CachedRead);
        self.count_if(response.status == 507, Operation::ExceedQuota);
    }
}
