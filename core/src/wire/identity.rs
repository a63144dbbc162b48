//! Who is who: which process is a node, and which cluster is a datacenter.
//!
//! Gossip grants a name or an id when its holder does not answer (`identity.rs` of [`tribune_gossip`]). A frozen or
//! stopped holder may return, so that is not enough. Two numbers from the log order the claims, and **the lower one
//! yields**.
//!
//! # The incarnation of a node
//!
//! A server's incarnation is its address in the Raft configuration, and the log after that. An acknowledged write
//! survives the return of any old process, because:
//!
//! 1. The write is on a majority of the disks that the leader has sent it to. So only a disk that was copied *from*
//!    can lack a write that its server has acknowledged.
//! 2. A copy runs at another address, which the leader commits. From then on, the old disk neither has that entry nor
//!    has it run at that address. The copy has done the latter, also if the entry never reaches it.
//! 3. A server sends Raft messages for a voter to the address in its own log, or to a process that has shown one of
//!    these two things (`server/moves.rs`). A vote needs a message in each direction. So a server that has the entry
//!    elects no leader together with the old disk.
//! 4. If two processes meet, the one with the shorter log stops (`common/copies.rs`). It has acknowledged nothing that the
//!    other lacks. A copy of a running server gets no entries, and so never has the longer log.
//!
//! A client agent has no log. It counts its moves on its disk, each after a server has accepted it there.
//!
//! # The generation of a cluster
//!
//! Each recovery adds an id to the Raft configuration, and each restore raises the index of the state. Servers announce
//! both once their logs have them (`common/generation.rs`). But a recovery may be a mistake, so **a generation that has a leader
//! yields only to an operator**:
//!
//! 1. A recovery does not begin while the other servers can do without it (`server/recovery_check.rs`).
//! 2. A server without a leader halts when it meets a later generation (`server/generations.rs`).
//! 3. A client agent follows a later generation when its own one has no leader (`client/recovery_follower.rs`). It stores that, and
//!    calls no server of another one (`client/home.rs`).
//!
//! # What cannot be detected
//!
//! Step 3 needs a server that knows of the move. The old disk and servers that have missed the move can form a majority
//! while the others are down or cut off. A leader could wait until most of the other voters have the entry, but then
//! neither all servers could move at once, nor one while another is down. An old disk at the same address looks like a
//! restart. In both cases, a server that has the lost entries halts when it meets the new leader, and keeps them.
//!
//! Likewise, a generation fences only those that have met it. A restore into new servers begins another cluster, which
//! only the addresses to join connect with the old one.
//!
//! # Files
//!
//! A client agent stores what it knows below [`DIRECTORY`], and a server below [`SERVER_DIRECTORY`]. Both expect these
//! files among the [restored ones](crate::Restored::files).

use std::net::SocketAddr;

use minicbor::{Decode, Encode};
use tribune_base::id::{ClusterId, LogId, NodeId, ServerId, Term};
use tribune_base::time::Duration;

/// The folder in the data directory of a client agent.
pub const DIRECTORY: &str = "identity";

/// The folder in the data directory of a server. Its files hold only for the log beside it.
pub const SERVER_DIRECTORY: &str = "raft/status";

/// One process of an agent, from its start to its end.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Run {
    #[n(0)]
    pub(crate) id: NodeId,
    #[n(1)]
    pub(crate) name: String,
    #[n(2)]
    pub(crate) address: SocketAddr,
    #[n(3)]
    pub(crate) cluster: Option<ClusterId>,
    /// Drawn at the start, because an agent may reach itself at any address.
    #[n(4)]
    pub(crate) nonce: u64,
    /// How long the process has acted under its id. `None`: it has not begun to.
    #[n(5)]
    pub(crate) age: Option<Duration>,
    /// The nonce of the run that it was just shown. This proves that the two have run at the same time.
    #[n(6)]
    pub(crate) seen: Option<u64>,
    #[n(7)]
    pub(crate) incarnation: Incarnation,
    /// `None` for a client agent.
    #[n(8)]
    pub(crate) lineage: Option<Lineage>,
    /// Whether the process leaves or stops.
    #[n(9)]
    pub(crate) is_stopping: bool,
    /// `None` for a client agent, and for a server without a cluster.
    #[n(10)]
    pub(crate) view: Option<RaftStatus>,
}

/// Asks an agent for its [`Run`], and may show it another one with its id.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Meeting {
    /// The node that the certificates of both runs name. `None`: both are servers.
    #[n(0)]
    pub(crate) node: Option<String>,
    #[n(1)]
    pub(crate) rival: Option<Run>,
    /// The server with this id and name has to stop, because the leader of this term has given its name to another
    /// voter. A server that knows a later term ignores that: the leader may have been frozen since before it has joined.
    #[n(2)]
    pub(crate) replaced: Option<(NodeId, String, Term)>,
}

impl Meeting {
    /// Tells a server that another member has its name.
    pub(crate) fn for_replaced(id: NodeId, name: &str, term: Term) -> Self {
        Self { replaced: Some((id, name.to_owned(), term)), ..Self::default() }
    }
}

/// Orders the processes of one node. It never falls while a process runs.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Incarnation {
    /// The number of moves of a client agent.
    #[n(0)]
    Client(#[n(0)] u64),
    #[n(1)]
    Server {
        /// The greatest end that its log has had in this process.
        #[n(0)]
        last: LogId,
        /// Whether that log has the server at the address of this process.
        #[n(1)]
        is_configured: bool,
    },
}

/// What shows that the disk of a server is not older than a move.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub(crate) struct Lineage {
    /// The end of its log.
    #[n(0)]
    pub(crate) last: LogId,
    /// Where the disk has run, since it has seen its address committed.
    #[n(1)]
    pub(crate) addresses: Vec<String>,
    /// Whether the disk still has these addresses after a crash.
    #[n(2)]
    pub(crate) is_durable: bool,
}

impl Lineage {
    /// Whether this disk has run at all addresses of `other`, and at a further one.
    pub(crate) fn descends_from(&self, other: &Self) -> bool {
        other.addresses.len() < self.addresses.len()
            && other.addresses.iter().all(|it| self.addresses.contains(it))
    }
}

/// What a server knows about its cluster.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub(crate) struct RaftStatus {
    #[n(0)]
    pub(crate) cluster: ClusterId,
    #[n(1)]
    pub(crate) has_leader: bool,
    #[n(2)]
    pub(crate) voters: Vec<ServerId>,
    #[n(3)]
    pub(crate) has_halted: bool,
}
