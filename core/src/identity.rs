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
//! 4. If two processes meet, the one with the shorter log stops (`copies.rs`). It has acknowledged nothing that the
//!    other lacks. A copy of a running server gets no entries, and so never has the longer log.
//!
//! A client agent has no log. It counts its moves on its disk, each after a server has accepted it there.
//!
//! # The generation of a cluster
//!
//! Each recovery adds an id to the Raft configuration, and each restore raises the index of the state. Servers announce
//! both once their logs have them (`generation.rs`). But a recovery may be a mistake, so **a generation that has a leader
//! yields only to an operator**:
//!
//! 1. A recovery does not begin while the other servers can do without it (`recovery_check.rs`).
//! 2. A server without a leader halts when it meets a later generation (`server/generations.rs`).
//! 3. A client agent follows a later generation when its own one has no leader (`recovery_follower.rs`). It stores that, and
//!    calls no server of another one (`home.rs`).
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

pub(crate) mod copies;
pub(crate) mod files;
pub(crate) mod generation;
pub(crate) mod home;
pub(crate) mod incarnation;
pub(crate) mod recovery_check;
mod recovery_follower;

use std::net::SocketAddr;

use minicbor::{Decode, Encode};
use tribune_base::id::{ClusterId, NodeId, Term};
use tribune_base::time::Duration;

use self::incarnation::{Incarnation, Lineage};
use self::recovery_check::RaftStatus;

/// The folder in the data directory of a client agent.
pub const DIRECTORY: &str = "identity";

/// The folder in the data directory of a server. Its files hold only for the log beside it.
pub const SERVER_DIRECTORY: &str = "raft/status";

/// One process of an agent, from its start to its end. Release 0.2.0 sends only the fields up to `seen`.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Run {
    #[n(0)]
    pub(crate) id: NodeId,
    #[n(1)]
    name: String,
    #[n(2)]
    address: SocketAddr,
    #[n(3)]
    cluster: Option<ClusterId>,
    /// Drawn at the start, because an agent may reach itself at any address.
    #[n(4)]
    nonce: u64,
    /// How long the process has acted under its id. `None`: it has not begun to.
    #[n(5)]
    age: Option<Duration>,
    /// The nonce of the run that it was just shown. This proves that the two have run at the same time.
    #[n(6)]
    seen: Option<u64>,
    #[n(7)]
    incarnation: Option<Incarnation>,
    /// `None` for a client agent.
    #[n(8)]
    pub(crate) lineage: Option<Lineage>,
    /// Whether the process leaves or stops.
    #[n(9)]
    #[cbor(default)]
    is_stopping: bool,
    /// `None` for a client agent, for a server without a cluster, and up to release 0.3.0.
    #[n(10)]
    view: Option<RaftStatus>,
}

/// Asks an agent for its [`Run`], and may show it another one with its id.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Meeting {
    /// The node that the certificates of both runs name. `None`: both are servers.
    #[n(0)]
    pub(crate) node: Option<String>,
    #[n(1)]
    rival: Option<Run>,
    /// The server with this id and name has to stop, because the leader of this term has given its name to another
    /// voter. A server that knows a later term ignores that: the leader may have been frozen since before it has joined.
    #[n(2)]
    replaced: Option<(NodeId, String, Term)>,
}

impl Meeting {
    /// Tells a server that another member has its name.
    pub(crate) fn for_replaced(id: NodeId, name: &str, term: Term) -> Self {
        Self { replaced: Some((id, name.to_owned(), term)), ..Self::default() }
    }
}
