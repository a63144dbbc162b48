//! Messages between servers that have no response. Any of them may be lost.

use minicbor::{Decode, Encode};
use tribune_base::id::ClusterId;
use tribune_raft as raft;

use crate::bootstrap::BootstrapMessage;
use crate::rpc::Channel;

/// One message from one server to another.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
pub enum ServerMessage {
    /// A Raft message. The sender belongs to this cluster.
    #[n(1)]
    Raft(#[n(0)] ClusterId, #[n(1)] raft::Message),
    /// A message of servers that bootstrap or join a cluster.
    #[n(2)]
    Bootstrap(#[n(0)] BootstrapMessage),
}

impl ServerMessage {
    /// The connection that carries the message.
    pub const fn channel(&self) -> Channel {
        match self {
            Self::Raft(_, raft::Message::InstallSnapshot { .. }) => Channel::Bulk,
            Self::Raft(..) | Self::Bootstrap(_) => Channel::Control,
        }
    }
}
