//! Calls between agents: their kinds, their permitted callers, and their errors.
//!
//! | call | callers | repeatable | channel | reply |
//! |---|---|---|---|---|
//! | [`Forward`](Call::Forward) | agents of this datacenter, servers of others | if it changes nothing | bulk, WAN | the response |
//! | [`Propose`](Call::Propose) | servers of this cluster | no | control | the outcome of each command |
//! | [`Leave`](Call::Leave) | the server that leaves | yes | control | a response that says whether it is removed |
//! | [`Sync`](Call::Sync) | the agent of the node | no | control | the outcome |
//! | [`ReadNode`](Call::ReadNode) | the agent of the node | yes | bulk | the rows |
//! | [`Poll`](Call::Poll) | agents of this datacenter | yes | bulk | the updates of its views |
//! | [`WatchTokens`](Call::WatchTokens) | agents of this datacenter | yes | bulk | the tokens that may have changed |
//! | [`WatchLeader`](Call::WatchLeader) | agents of this datacenter | yes | bulk | the leader, if the caller may use it |
//! | [`AwaitApplied`](Call::AwaitApplied) | agents of this datacenter | yes | bulk | the index of the state |
//! | [`Findings`](Call::Findings) | servers of this cluster | yes | bulk | the problems of the client agent |
//! | [`Exchange`](Call::Exchange) | members of the pool | yes | bulk, WAN | what the pool answers |
//! | [`ClusterKey`](Call::ClusterKey) | servers of this cluster | yes | control | the keys |
//! | [`Identify`](Call::Identify) | agents of this datacenter | yes | control | the identity of the server |
//! | [`Meet`](Call::Meet) | servers, and agents with the same id | yes | bulk | the run of the agent |
//! | [`Hash`](Call::Hash) | the leader | yes | control | the hash of the state |
//! | [`GossipKeys`](Call::GossipKeys) | servers of this cluster | yes | control | the keys |
//! | [`Keyring`](Call::Keyring) | members of the pool | yes | bulk, WAN | the operation |
//!
//! A [`Frame`] carries a call, and another one its response, over the same connection. Messages that
//! have no response are a [`ServerMessage`]. `calls` sends calls and retries them, and `directory` finds the
//! servers for them.

mod peer;

use std::net::SocketAddr;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_acl::ClusterKey;
use tribune_api::diagnosis::Finding;
use tribune_api::dns::ForwardedQuestion;
use tribune_api::error::Error;
use tribune_api::federation::PageRequest;
use tribune_api::http::{OwnedRequest, Response};
use tribune_api::keyring::KeyringOperation;
use tribune_api::operator::HALTED;
use tribune_api::query::RemoteQuery;
use tribune_api::traffic;
use tribune_base::cbor;
use tribune_base::id::{ClusterId, Index, NodeId, ServerId};
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, WallTime};
use tribune_gossip::Tags;
use tribune_raft::ProposeError;
use tribune_state::{Outcome, Registration};

use crate::wire::identity::{Meeting, Run};
use crate::wire::message::{HashReply, HashRequest, ServerMessage};
use crate::wire::pool_kind::PoolKind;
use crate::wire::subscription::{Delivery, Poll};
use crate::wire::tracking::Tracking;
pub use peer::{Group, Kinship, Origins, Peer, Role, Route};

/// The content of one frame on a connection between two agents.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
pub enum Frame {
    /// Requests the result of a call. The response returns on the same connection.
    #[n(1)]
    #[cbor(map)]
    Request {
        /// Unique among the pending calls of the agent that sends it.
        #[n(1)]
        id: CallId,
        /// When the caller stops waiting, in milliseconds after the arrival of the frame.
        #[n(2)]
        wait_ms: u32,
        /// What is requested.
        #[n(3)]
        call: Call,
    },
    /// The result of a call.
    #[n(2)]
    #[cbor(map)]
    Response {
        /// As in the request.
        #[n(1)]
        id: CallId,
        /// The reply, or the reason for the failure.
        #[n(2)]
        result: Result<Reply, RpcError>,
    },
    /// The caller no longer needs the result.
    #[n(3)]
    Cancel(#[n(0)] CallId),
    /// A message without a response.
    #[n(4)]
    Message(#[n(0)] ServerMessage),
    /// Proves that an idle connection still works.
    #[n(5)]
    Keepalive,
}

/// Identifies a pending call. An agent does not use a number twice while it runs.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(transparent)]
pub struct CallId(#[n(0)] pub u64);

/// Identifies a call that another agent made. The shell numbers the connections that it accepts.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct IncomingId {
    /// The connection that carried the request.
    pub connection: u64,
    /// The caller's number.
    pub call: CallId,
}

/// A call from one agent to another.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
pub enum Call {
    /// Answer a client's request. The shell does this, and the agent never gets the call.
    #[n(1)]
    Forward(#[n(0)] Forward),
    /// Commit entries of this server's clients. Only the leader does.
    #[n(2)]
    Propose(#[n(0)] Vec<Proposal>),
    /// Commit changes that a client agent makes to the rows of its own node.
    #[n(3)]
    #[cbor(map)]
    Sync {
        /// The name of the node.
        #[n(1)]
        node: String,
        /// The changes, as an encoded [`Entry`](tribune_state::Entry).
        #[cbor(n(2), with = "cbor::bytes")]
        command: Bytes,
        /// The tokens for the changes.
        #[cbor(n(3), default)]
        tokens: SyncTokens<Secret>,
    },
    /// Return the catalog's rows of a node, by name. The token is that of the node's agent.
    #[n(4)]
    ReadNode(#[n(0)] String, #[n(1)] Option<Secret>),
    /// Return the updates of the caller's local views.
    #[n(26)]
    Poll(#[n(0)] Box<Poll>),
    /// Remove the caller from the Raft configuration. Only the leader does. The response has the status 200 once
    /// the removal is committed, and otherwise says why it is not.
    #[n(27)]
    Leave {
        /// The caller.
        #[n(0)]
        server: ServerId,
        /// Its cluster, unless it has no log.
        #[n(1)]
        cluster: Option<ClusterId>,
    },
    /// Return the cluster keys.
    #[n(20)]
    ClusterKey,
    /// Return what this server announces in the LAN pool.
    #[n(25)]
    Identify,
    /// Return the run of this agent, and stop if it has to yield to another one.
    #[n(28)]
    Meet(#[n(0)] Box<Meeting>),
    /// Return the hash of the state at an index, or halt because that differs.
    #[n(32)]
    Hash(#[n(0)] Box<HashRequest>),
    /// Return the keys of a pool, if most voters use them. The caller names the first id of its cluster.
    #[n(29)]
    GossipKeys(#[n(0)] PoolKind, #[n(1)] Option<ClusterId>),
    /// Waits until one of these tokens has another [version](tribune_api::acl::internal::TokenRules::version_of). It
    /// replaces the caller's earlier watch.
    #[n(30)]
    WatchTokens(#[n(0)] Vec<(Option<Digest>, u64)>),
    /// Return the leader, if it has room for the requests of the caller. A follower waits while the caller knows the answer.
    #[n(33)]
    WatchLeader {
        /// The last answer.
        #[n(0)]
        known: Option<ServerId>,
        /// A measure of the caller's recent requests.
        #[n(1)]
        demand: u64,
    },
    /// Return the index of the state when it has reached this one, or after a second.
    #[n(34)]
    AwaitApplied(#[n(0)] Index),
    /// Asks the client agent with this name for the problems that it has announced.
    #[n(31)]
    Findings(#[n(0)] String),
    /// Return the operation of a keyring query that this server has sent to a pool.
    #[n(21)]
    Keyring {
        /// The pool.
        #[n(0)]
        pool: PoolKind,
        /// The random part of the query's id.
        #[n(1)]
        query: u64,
    },
    /// Answer a message of a gossip pool that is too long for a packet.
    #[n(5)]
    #[cbor(map)]
    Exchange {
        /// The pool.
        #[n(1)]
        pool: PoolKind,
        /// The gossip address of the caller.
        #[n(2)]
        from: SocketAddr,
        /// The message, sealed with the pool's key if it has one.
        #[cbor(n(3), with = "cbor::bytes")]
        payload: Bytes,
    },
}

/// A log entry on its way to the leader, which authorises it.
#[derive(Clone, Debug, Default, Eq, PartialEq, Encode, Decode)]
pub struct Proposal {
    /// The encoded [`Entry`](tribune_state::Entry).
    #[cbor(n(0), with = "cbor::bytes")]
    pub entry: Bytes,
    /// The token of the caller. `None`: the sender answers for the entry.
    #[n(2)]
    pub token: Option<Digest>,
    /// The agent whose own rows the entry changes.
    #[n(3)]
    pub sync: Option<Box<SyncCaller>>,
}

/// The tokens with which an agent changes its rows in the catalog. `None` is the anonymous one.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
pub struct SyncTokens<T> {
    /// The token of the agent itself.
    #[n(0)]
    pub agent: Option<T>,
    /// The token of the rows in each command.
    #[n(1)]
    pub commands: Vec<Option<T>>,
}

impl<T> Default for SyncTokens<T> {
    fn default() -> Self {
        Self { agent: None, commands: Vec::new() }
    }
}

/// An agent that changes its rows in the catalog.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
pub struct SyncCaller {
    /// The name of its node.
    #[n(0)]
    pub node: String,
    /// Whether it has proven that name, so that it needs no token for the node.
    #[n(1)]
    pub is_proven: bool,
    /// Its tokens.
    #[n(2)]
    pub tokens: SyncTokens<Digest>,
}

impl SyncCaller {
    /// The agent that has sent these secrets.
    pub fn new(node: String, is_proven: bool, secrets: &SyncTokens<Secret>) -> Self {
        let digest = |it: &Option<Secret>| it.as_ref().map(Secret::digest);
        let tokens = SyncTokens {
            agent: digest(&secrets.agent),
            commands: secrets.commands.iter().map(digest).collect(),
        };
        Self { node, is_proven, tokens }
    }
}

/// The proposal of an encoded entry without a token.
impl From<Bytes> for Proposal {
    fn from(entry: Bytes) -> Self {
        Self { entry, token: None, sync: None }
    }
}

/// A client's request on its way to an agent that can answer it.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Forward {
    /// The request.
    #[n(1)]
    pub request: Request,
    /// Which agents may answer it.
    #[n(2)]
    pub recipient: Recipient,
}

/// A request that one agent forwards to another.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
pub enum Request {
    /// An HTTP request, as the first agent received it.
    #[n(1)]
    Http(#[n(0)] OwnedRequest),
    /// A DNS request. The body of the response is the packet for the client.
    #[n(2)]
    Dns(#[n(0)] Box<ForwardedQuestion>),
    /// A prepared query that has no instances in the datacenter of the caller.
    #[n(3)]
    Query(#[n(0)] Box<RemoteQuery>),
    /// An HTTP request that changes something, or an inquiry about it. Earlier releases refuse both.
    #[n(4)]
    Tracked(#[n(0)] Box<(OwnedRequest, Tracking)>),
    /// A request for the [report](tribune_api::diagnosis::Report) of a server, which is the body of the response.
    /// A client agent gets the problems of the server only if the anonymous token may see them.
    #[n(30)]
    Report,
    /// The same for an operator with this token.
    #[n(31)]
    ReportFor(#[n(0)] Digest),
    /// A server's question about the traffic of an agent. The body of the response is its [report](traffic::Report).
    #[n(32)]
    Survey(#[n(0)] traffic::Question),
    /// A leader's request for the changes of global rows. It needs format 5.
    #[n(33)]
    Page(#[n(0)] Box<PageRequest>),
}

/// The agents that may answer a forwarded request. Others refuse it, so that no request travels
/// in a circle.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
pub enum Recipient {
    /// Any server of the caller's datacenter, which may forward it once more.
    #[n(1)]
    AnyServer,
    /// The leader.
    #[n(2)]
    Leader,
    /// Any server of this datacenter, asked by a server of another one.
    #[n(3)]
    Datacenter(#[n(0)] String),
    /// The agent with this name, asked by a server of its datacenter.
    #[n(4)]
    Agent(#[n(0)] String),
}

/// The result of a call.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
pub enum Reply {
    /// Of [`Call::Forward`] and [`Call::Leave`].
    #[n(1)]
    Response(#[n(0)] Box<Response>),
    /// Of [`Call::Propose`] and [`Call::Sync`]: one result for each entry, in their order.
    #[n(2)]
    Committed(#[n(0)] Vec<Result<Committed, RpcError>>),
    /// Of [`Call::ReadNode`]: the node, its services and its checks. No name, if there is no such node.
    #[n(3)]
    Node(#[n(0)] Box<Registration>),
    /// Of [`Call::Poll`].
    #[n(26)]
    Delivery(#[n(0)] Box<Delivery>),
    /// Of [`Call::ClusterKey`].
    #[n(20)]
    ClusterKeys(#[n(0)] Vec<ClusterKey>),
    /// Of [`Call::Identify`].
    #[n(25)]
    Identity(#[n(0)] Box<ServerIdentity>),
    /// Of [`Call::Meet`].
    #[n(28)]
    Run(#[n(0)] Box<Run>),
    /// Of [`Call::Hash`].
    #[n(32)]
    Hash(#[n(0)] HashReply),
    /// Of [`Call::GossipKeys`], the primary one first.
    #[n(29)]
    GossipKeys(#[n(0)] Vec<Secret>),
    /// Of [`Call::WatchTokens`].
    #[n(30)]
    Tokens(#[n(0)] Vec<Option<Digest>>),
    /// Of [`Call::WatchLeader`].
    #[n(33)]
    Leader(#[n(0)] Option<ServerId>),
    /// Of [`Call::AwaitApplied`].
    #[n(34)]
    Applied(#[n(0)] Index),
    /// Of [`Call::Findings`].
    #[n(31)]
    Findings(#[n(0)] Vec<Finding>),
    /// Of [`Call::Keyring`].
    #[n(21)]
    Keyring(#[n(0)] KeyringOperation),
    /// Of [`Call::Exchange`].
    #[n(4)]
    #[cbor(map)]
    Exchange {
        /// The pool.
        #[n(1)]
        pool: PoolKind,
        /// The pool's answer, sealed as the request was.
        #[cbor(n(2), with = "cbor::bytes")]
        payload: Bytes,
    },
}

/// What a server announces in the LAN pool.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
pub struct ServerIdentity {
    /// The name of its node.
    #[n(0)]
    pub name: String,
    /// The id of its node.
    #[n(1)]
    pub id: NodeId,
    /// Its gossip address.
    #[n(2)]
    pub addr: SocketAddr,
    /// Its member tags.
    #[n(3)]
    pub tags: Tags,
    /// The evicted nodes whose certificates may still be valid, and until when.
    #[n(4)]
    pub evicted: Option<Vec<(NodeId, WallTime)>>,
}

/// The result of a committed entry.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Committed {
    /// Its [index](tribune_state::Snapshot::index) in the state.
    #[n(1)]
    pub index: Index,
    /// The outcome of each of its commands.
    #[n(2)]
    pub outcomes: Vec<Outcome>,
}

/// Why a call has no result.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Encode, Decode, thiserror::Error)]
#[cbor(index_only)]
pub enum RpcError {
    /// No connection to the other agent could be opened.
    #[n(1)]
    #[error("the other agent cannot be reached")]
    Unsent,
    /// The call is for the leader, and the other server does not lead.
    #[n(2)]
    #[error("the other server does not lead")]
    NotLeader,
    /// The other server knows no leader.
    #[n(3)]
    #[error("the other server knows no leader")]
    NoLeader,
    /// The other agent is overloaded.
    #[n(4)]
    #[error("the other agent is overloaded")]
    Overloaded,
    /// The leader's log cannot grow.
    #[n(5)]
    #[error("the leader's disk is full")]
    DiskFull,
    /// The other agent is stopping.
    #[n(6)]
    #[error("the other agent is shutting down")]
    ShuttingDown,
    /// The caller may not make this call.
    #[n(7)]
    #[error("the other agent does not accept this call from here")]
    Denied,
    /// The other agent's release does not know the call or the command.
    #[n(8)]
    #[error("the other agent does not know this call: upgrade it")]
    Unsupported,
    /// The connection broke after the request was sent.
    #[n(9)]
    #[error("the connection to the other agent is lost")]
    ConnectionLost,
    /// The server lost its leadership before the command was committed.
    #[n(10)]
    #[error("leadership was lost")]
    LeadershipLost,
    /// The deadline passed after the request was sent.
    #[n(11)]
    #[error("the other agent did not answer in time")]
    DeadlineExceeded,
    /// A server has refused the connection, because this agent is evicted. No response contains this.
    #[n(12)]
    #[error("this agent was evicted")]
    Evicted,
    /// The answer to an inquiry: the write was not executed, and never will be.
    #[n(13)]
    #[error("the write was not executed")]
    NotExecuted,
    /// The leader has refused a delayed write, because a later one may have changed its object.
    #[n(14)]
    #[error("the write is superseded")]
    Superseded,
}

/// One of up to three connections to a peer, so that long messages do not delay urgent ones.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Channel {
    /// Short messages that are useless when they are late: consensus.
    Control,
    /// Messages of any length.
    Bulk,
    /// Everything between servers of different datacenters.
    Wan,
}

impl Call {
    /// The connection that carries the call and its response.
    pub const fn channel(&self) -> Channel {
        match self {
            Self::Forward(Forward { recipient: Recipient::Datacenter(_), .. })
            | Self::Keyring { pool: PoolKind::Wan, .. }
            | Self::Exchange { pool: PoolKind::Wan, .. } => Channel::Wan,
            Self::Forward(_)
            | Self::ReadNode(..)
            | Self::Poll(_)
            | Self::WatchTokens(_)
            | Self::WatchLeader { .. }
            | Self::AwaitApplied(_)
            | Self::Findings(_)
            | Self::Meet(_)
            | Self::Exchange { pool: PoolKind::Lan, .. }
            | Self::Keyring { pool: PoolKind::Lan, .. } => Channel::Bulk,
            Self::Propose(_)
            | Self::Sync { .. }
            | Self::Leave { .. }
            | Self::ClusterKey
            | Self::GossipKeys(..)
            | Self::Hash(_)
            | Self::Identify => Channel::Control,
        }
    }

    /// Whether the call may be executed twice.
    pub fn is_repeatable(&self) -> bool {
        match self {
            Self::Forward(forward) => !forward.request.changes(),
            // After a failure, the caller synchronises its newest state instead.
            Self::Propose(_) | Self::Sync { .. } => false,
            Self::ReadNode(..)
            | Self::Poll(_)
            | Self::WatchTokens(_)
            | Self::WatchLeader { .. }
            | Self::AwaitApplied(_)
            | Self::Findings(_)
            | Self::Exchange { .. }
            | Self::Leave { .. }
            | Self::ClusterKey
            | Self::Identify
            | Self::Meet(_)
            | Self::Hash(_)
            | Self::GossipKeys(..)
            | Self::Keyring { .. } => true,
        }
    }
}

impl Forward {
    /// The same request, which waits for a change or a lock for only `rest`.
    pub(crate) fn waiting_for(&self, rest: Duration) -> Self {
        let mut forward = self.clone();
        let request = match &mut forward.request {
            Request::Http(it) => it,
            Request::Tracked(it) => &mut it.0,
            Request::Page(it) => {
                it.wait = it.wait.min(rest);
                return forward;
            }
            Request::Dns(_)
            | Request::Query(_)
            | Request::Report
            | Request::ReportFor(_)
            | Request::Survey(_) => {
                return forward;
            }
        };
        // The first parameter with a name counts, and zero would mean the default.
        *request = request.for_next(&format!("wait={}ms", rest.as_millis().max(1)));
        forward
    }
}

impl Request {
    /// Takes the tracking off an HTTP request.
    pub fn detach(self) -> (Self, Option<Tracking>) {
        if let Self::Tracked(it) = self { (Self::Http(it.0), Some(it.1)) } else { (self, None) }
    }

    /// Whether the request may change something. If so, it must not be executed twice.
    pub fn changes(&self) -> bool {
        match self {
            Self::Http(request) => request.changes(),
            Self::Tracked(it) => !it.1.is_inquiry() && it.0.changes(),
            Self::Dns(_)
            | Self::Query(_)
            | Self::Page(_)
            | Self::Report
            | Self::ReportFor(_)
            | Self::Survey(_) => false,
        }
    }
}

impl Reply {
    /// The result of [`Call::Forward`]. After some errors, the caller can ask another agent; all others are
    /// for the client.
    ///
    /// # Errors
    ///
    /// Another agent may be able to answer.
    pub fn to_forward(result: Result<Response, Error>) -> Result<Self, RpcError> {
        let response = match result {
            Ok(response) if RESPONSE_LEN_MAX < response.body.len() => {
                Error::AnswerTooLong { max: RESPONSE_LEN_MAX }.into()
            }
            Ok(response) => response,
            Err(Error::NoClusterLeader | Error::Membership(HALTED)) => {
                return Err(RpcError::NoLeader);
            }
            Err(Error::Overloaded) => return Err(RpcError::Overloaded),
            Err(Error::ShuttingDown | Error::ReadInterrupted) => {
                return Err(RpcError::ShuttingDown);
            }
            Err(error) => error.into(),
        };
        Ok(Self::Response(Box::new(response)))
    }

    /// The response of a forwarded request.
    pub(crate) fn into_response(self) -> Result<Response, RpcError> {
        if let Self::Response(response) = self { Ok(*response) } else { Err(RpcError::Unsupported) }
    }
}

impl Frame {
    /// Whether the recipient confirms the arrival by a keepalive, if it has nothing else to send. A renewal soon has its reply.
    pub fn is_acknowledged(&self) -> bool {
        !matches!(self, Self::Request { call: Call::Poll(it), .. } if it.is_renewal())
    }

    /// The id in an encoded request, also if this release does not know its call.
    pub fn request_id(payload: &[u8]) -> Option<CallId> {
        #[derive(Decode)]
        enum Envelope {
            #[n(1)]
            #[cbor(map)]
            Request(#[n(1)] CallId),
        }
        cbor::decode(payload).ok().map(|Envelope::Request(id)| id)
    }

    /// The connection that may carry a frame from the agent that opened it. `None`: any.
    pub const fn channel(&self) -> Option<Channel> {
        match self {
            Self::Request { call, .. } => Some(call.channel()),
            Self::Message(message) => Some(message.channel()),
            Self::Response { .. } | Self::Cancel(_) | Self::Keepalive => None,
        }
    }
}

impl RpcError {
    /// Whether the other agent may have executed the call.
    pub const fn maybe_executed(self) -> bool {
        matches!(self, Self::ConnectionLost | Self::LeadershipLost | Self::DeadlineExceeded)
    }

    /// Whether a retry at another agent would fail too.
    pub const fn is_final(self) -> bool {
        matches!(
            self,
            Self::DiskFull
                | Self::Denied
                | Self::Unsupported
                | Self::Evicted
                | Self::NotExecuted
                | Self::Superseded
        )
    }
}

impl From<ProposeError> for RpcError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { .. } | ProposeError::Transferring => Self::NotLeader,
            ProposeError::Overloaded { .. } => Self::Overloaded,
        }
    }
}

impl From<RpcError> for Error {
    fn from(error: RpcError) -> Self {
        match error {
            RpcError::Unsent | RpcError::NotLeader | RpcError::NoLeader => Self::NoClusterLeader,
            RpcError::Overloaded => Self::Overloaded,
            RpcError::DiskFull => Self::DiskFull,
            RpcError::ShuttingDown => Self::ShuttingDown,
            RpcError::Denied => Self::PermissionDenied,
            RpcError::Unsupported => Self::NeedsUpgrade,
            RpcError::NotExecuted => Self::NotExecuted,
            RpcError::Superseded => Self::Superseded,
            RpcError::ConnectionLost => Self::ServerLost,
            RpcError::LeadershipLost => Self::LeadershipLost,
            RpcError::DeadlineExceeded => Self::Timeout,
            RpcError::Evicted => Self::Evicted,
        }
    }
}

/// The longest body of a response to another agent. With its headers, it fits into a frame of `io::rpc`.
pub const RESPONSE_LEN_MAX: usize = 127 << 20;

pub(crate) const KNOWN_MAX: usize = 4_096;

/// How long a follower holds a [`Call::WatchLeader`] whose answer stays the same.
pub(crate) const LEADER_HOLD: Duration = Duration::from_secs(10);

/// How long it holds a [`Call::AwaitApplied`] at most, as it does the response to a write.
pub(crate) const APPLIED_HOLD: Duration = Duration::from_secs(1);
