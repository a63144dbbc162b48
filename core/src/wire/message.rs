//! Messages between servers that have no response. Any of them may be lost.

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use tribune_base::id::{ClusterId, Index, ServerId, Term};
use tribune_raft as raft;

use crate::wire::rpc::Channel;

/// One message from one server to another.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ServerMessage {
    /// A Raft message. The sender belongs to this cluster.
    Raft(ClusterId, raft::Message),
    /// A Raft message that holds only for this server: a granted vote, or a heartbeat. Another server may have got
    /// its address.
    Vote(ClusterId, raft::Message, ServerId),
    /// A message of servers that bootstrap or join a cluster.
    Bootstrap(BootstrapMessage),
}

/// The format of a [`ServerMessage`].
#[derive(Decode, Encode)]
enum Wire<R, B> {
    #[n(1)]
    Raft(#[n(0)] ClusterId, #[n(1)] R, #[n(2)] Option<ServerId>),
    #[n(2)]
    Bootstrap(#[n(0)] B),
}

impl ServerMessage {
    /// A Raft message for the server `to`.
    pub(crate) const fn for_server(
        to: ServerId,
        cluster: ClusterId,
        message: raft::Message,
    ) -> Self {
        if matches!(
            message,
            raft::Message::RequestVoteResponse { granted: true, .. }
                | raft::Message::Heartbeat { .. }
        ) {
            Self::Vote(cluster, message, to)
        } else {
            Self::Raft(cluster, message)
        }
    }

    /// The Raft message in this one.
    pub const fn raft(&self) -> Option<&raft::Message> {
        match self {
            Self::Raft(_, message) | Self::Vote(_, message, _) => Some(message),
            Self::Bootstrap(_) => None,
        }
    }

    /// The connection that carries the message.
    pub const fn channel(&self) -> Channel {
        match self {
            Self::Raft(_, raft::Message::InstallSnapshot { .. }) => Channel::Bulk,
            Self::Raft(..) | Self::Vote(..) | Self::Bootstrap(_) => Channel::Control,
        }
    }
}

impl<C> Encode<C> for ServerMessage {
    fn encode<W: encode::Write>(
        &self,
        encoder: &mut Encoder<W>,
        cx: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        let wire = match self {
            Self::Raft(cluster, message) => Wire::Raft(*cluster, message, None),
            Self::Vote(cluster, message, to) => Wire::Raft(*cluster, message, Some(*to)),
            Self::Bootstrap(message) => Wire::Bootstrap(message),
        };
        wire.encode(encoder, cx)
    }
}

impl<'a, C> Decode<'a, C> for ServerMessage {
    fn decode(decoder: &mut Decoder<'a>, cx: &mut C) -> Result<Self, decode::Error> {
        Ok(match Wire::decode(decoder, cx)? {
            Wire::Raft(cluster, message, None) => Self::Raft(cluster, message),
            Wire::Raft(cluster, message, Some(to)) => Self::Vote(cluster, message, to),
            Wire::Bootstrap(message) => Self::Bootstrap(message),
        })
    }
}

/// A leader's question for the hash of a state, or its verdict on the answer.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct HashRequest {
    #[n(0)]
    pub(crate) cluster: ClusterId,
    #[n(1)]
    pub(crate) term: Term,
    /// Another server may have got its address.
    #[n(2)]
    pub(crate) to: ServerId,
    #[n(3)]
    pub(crate) index: Index,
    /// The server that has given this answer has to halt.
    #[n(4)]
    pub(crate) refuted: Option<HashReply>,
    /// `Some(true)`: the copy has had the right hash at `index`. Only servers that have reported a copy get this.
    #[n(5)]
    pub(crate) confirms: Option<bool>,
}

/// The answer of a server.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct HashReply {
    /// The last entry that it had applied.
    #[n(0)]
    pub(crate) applied: Index,
    /// `None`: the question has come too late.
    #[n(1)]
    pub(crate) hash: Option<u64>,
    /// `Some(true)`: the state is a copy.
    #[n(2)]
    pub(crate) is_copy: Option<bool>,
}

/// A message of the bootstrap protocol.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub enum BootstrapMessage {
    /// Proposes to bootstrap a cluster of these servers.
    #[n(1)]
    Propose {
        /// Never used for another proposal.
        #[n(0)]
        round: u64,
        /// The first voters, in the order of their ids.
        #[n(1)]
        servers: Vec<ServerAddress>,
    },
    /// The sender promises itself to the proposed group.
    #[n(2)]
    Agree {
        /// The proposal.
        #[n(0)]
        round: u64,
    },
    /// All members of the group have agreed.
    #[n(3)]
    Begin {
        /// The proposal.
        #[n(0)]
        round: u64,
    },
    /// The sender has not bootstrapped a cluster with this proposal and never will.
    #[n(4)]
    Withdraw {
        /// The proposal.
        #[n(0)]
        round: u64,
    },
    /// The leader accepts a server that has no log, or only one from before a recovery.
    #[n(5)]
    Admit {
        /// The ids that the cluster has had. The last one is in force.
        #[n(0)]
        clusters: Vec<ClusterId>,
    },
}

/// A server and where it listens.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct ServerAddress {
    /// The server.
    #[n(0)]
    pub id: ServerId,
    /// `ip:port`
    #[n(1)]
    pub address: String,
}

#[test]
fn a_vote_names_its_candidate() {
    use tribune_base::{cbor, id::Term};

    let granted = raft::Message::RequestVoteResponse { term: Term(3), granted: true };
    let vote = ServerMessage::for_server(ServerId(2), ClusterId(8), granted.clone());
    assert_eq!(vote, ServerMessage::Vote(ClusterId(8), granted, ServerId(2)));
    let bytes = cbor::encode(&vote);
    assert_eq!(cbor::decode(&bytes), Ok(vote));
}
