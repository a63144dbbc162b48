//! An agent's own part in the rule of identity, which `identity.rs` of [`tribune_gossip`] states and explains.
//!
//! | module | decides |
//! | --- | --- |
//! | `copies` | which of two processes with one id stops |
//! | `home` | which cluster a client agent belongs to |
//!
//! A server finds its cluster and its former address in its Raft configuration. A client agent stores both below
//! [`DIRECTORY`], and expects these files among the [restored ones](crate::Restored::files).

pub(crate) mod copies;
mod files;
pub(crate) mod home;

use std::net::SocketAddr;

use minicbor::{Decode, Encode};
use tribune_base::id::{ClusterId, NodeId};
use tribune_base::time::Duration;

/// The folder in the data directory of a client agent.
pub const DIRECTORY: &str = "identity";

/// One process of an agent, from its start to its end.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Run {
    #[n(0)]
    id: NodeId,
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
}

/// Asks an agent for its [`Run`], and may show it another one with its id.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Meeting {
    /// The node that the certificates of both runs name. `None`: both are servers.
    #[n(0)]
    pub(crate) node: Option<String>,
    #[n(1)]
    rival: Option<Run>,
}
