//! Events for operators. The shell writes them to the log.

use std::net::SocketAddr;

use tribune_api::diagnosis::Finding;
use tribune_base::id::{Index, ServerId, Term};
use tribune_base::secret::Digest;
use tribune_raft::{Change, Role};
use tribune_state::Format;

use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::Peer;

/// News about the format of the stored data, and the [cap](crate::contract::start::Start::max_format) on it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FormatEvent {
    /// The state of this server has this format from now on.
    Raised(Format),
    /// The data of this server has this format, which is newer than its cap.
    CapIgnored(Format),
    /// The cluster has this format, so its leader does not add this server.
    CapTooLow(Format),
}

/// An event that the shell writes to the log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// The Raft role of this server has changed.
    RoleChanged {
        /// The new role.
        role: Role,
        /// The current term.
        term: Term,
        /// The leader, if it is known.
        leader: Option<ServerId>,
    },
    /// The leader is silent, and this server cannot connect to it.
    LeaderUnreachable(ServerId),
    /// This server is the leader and has applied all entries of earlier terms. It answers requests from now
    /// on.
    Established {
        /// The term.
        term: Term,
    },
    /// This server and others have bootstrapped a cluster.
    Bootstrapped {
        /// The number of servers.
        servers: usize,
    },
    /// The leader of an existing cluster has admitted this server.
    Admitted,
    /// A member claims the address of another server, which still answers there. It is probably configured
    /// with a wrong address. This server ignores the claim.
    Conflict {
        /// The id and the address of the server that answers.
        known: (ServerId, String),
        /// The id and the address that the member claims.
        claimed: (ServerId, String),
    },
    /// This agent has met a server of another cluster, and refuses it.
    ForeignServer {
        /// The id of the server.
        id: ServerId,
        /// The address of the server.
        address: String,
    },
    /// This leader removes old versions of keys, to make room for a restore or a deletion.
    KvHistoryTrimmed,
    /// News about the format of the stored data.
    Format(FormatEvent),
    /// The pool has a server whose release is too old for the state, or whose cap is too low. The leader does not add it.
    OutdatedServer {
        /// The name of the server.
        name: String,
        /// The format of the state.
        format: Format,
    },
    /// This agent has refused a member of a pool, or was refused by it.
    Refused {
        /// The name of the other member.
        name: String,
        /// The address of the other member.
        other: SocketAddr,
        /// The reason, for operators.
        reason: String,
    },
    /// Another agent has sent a call or a message that its role does not permit.
    PeerDenied {
        /// The other agent.
        peer: Peer,
        /// The kind of the call or message.
        what: &'static str,
        /// The number of these events since the start.
        count: u64,
    },
    /// The state of a member of a pool has changed.
    Member {
        /// The pool.
        pool: PoolKind,
        /// The name of the member.
        name: String,
        /// The address of the member.
        addr: SocketAddr,
        /// What has changed.
        change: tribune_gossip::Change,
    },
    /// The leader has proposed a change of the Raft configuration.
    MembersChanged {
        /// The change.
        change: Change,
    },
    /// This server may have lost the end of its log, and votes only for servers that have what it lost.
    LogIncomplete {
        /// The last entry that is left.
        last: Index,
    },
    /// The log has all that this server may have lost. After a restart, it is
    /// [complete](crate::contract::start::LogState::Complete).
    LogRepaired,
    /// The disk of this server has lost or changed data. The text says where.
    DiskDamaged(String),
    /// This server has replaced its state by a snapshot from the leader.
    SnapshotInstalled {
        /// The last entry in the snapshot.
        index: Index,
    },
    /// A snapshot of the state is durable.
    SnapshotSaved {
        /// The last entry in the snapshot.
        index: Index,
    },
    /// Most instances of a service have failed within a short time.
    MassFailure {
        /// The name of the service.
        service: String,
        /// Whether clients still get the failed instances.
        keeps: bool,
    },
    /// Enough instances have recovered from a mass failure, or its time has passed.
    MassFailureEnded {
        /// The name of the service.
        service: String,
    },
    /// The permissive mode has permitted requests that the rules forbid.
    Tolerated {
        /// What their token lacks.
        text: String,
        /// The number of such requests since the last event with this text.
        count: u64,
    },
    /// This agent enforces access control without a setting, because a server does.
    AclAdopted,
    /// This server enforces access control against its setting, until all voters have that setting.
    AclModePostponed,
    /// The leader cannot copy the tokens and policies of the primary datacenter, for this reason.
    AclCopyFailed(String),
    /// The disk is full.
    NoSpace {
        /// Which disk, and what the operator can do.
        advice: String,
    },
    /// Something has happened that operators should know at once. The diagnosis shows it too while it lasts.
    Found(Box<Finding>),
    /// A token, or the anonymous one, may no longer permit what it did. The shell drops the answers that it keeps for it.
    TokenChanged(Option<Digest>),
    /// The clients of a client agent look up this service, which has lost all its instances.
    Missed(tribune_state::catalog::Name),
    /// The disk has space again.
    Space,
    /// An event about local services and checks.
    Agent(tribune_local::Event),
}

impl Event {
    pub(crate) fn member(pool: PoolKind, event: &tribune_gossip::MemberEvent) -> Self {
        let (member, change) = (&event.member, event.change);
        Self::Member { pool, name: member.name.to_string(), addr: member.addr, change }
    }
}
