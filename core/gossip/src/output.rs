//! The outputs of a pool: actions for the caller, and events.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_base::cbor;
use tribune_base::time::{Duration, Instant};

use crate::codec;
use crate::lamport::LTime;
use crate::member::Member;
use crate::message::Event;

/// An action for the caller, or an event.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)] // Fields without a comment are explained by their names.
pub enum Output {
    /// Send a packet. The protocol tolerates loss, duplication and reordering.
    Packet { to: SocketAddr, bytes: Bytes },

    /// Open a stream, send the request and read the response. Then call
    /// [`Pool::exchanged`](crate::Pool::exchanged).
    Exchange {
        id: ExchangeId,
        to: SocketAddr,
        request: Bytes,
        /// How long the exchange may take.
        timeout: Duration,
    },

    /// The result for one address of [`Pool::join`](crate::Pool::join).
    Joined {
        addr: SocketAddr,
        /// How many members were new.
        result: Result<usize, JoinError>,
    },

    /// This member has left and has spread its leave message. No more outputs follow.
    Left,

    /// A member has changed.
    Member(MemberEvent),

    /// A member has fired an event. It may be this one.
    Event(Event),

    /// The member `name` at the address `other` does not belong to this pool, or uses the name or id of
    /// another member. Report it to the operator.
    Conflict { name: Arc<str>, other: SocketAddr, reason: Refusal },

    /// A member has sent a query. [`Pool::answer`](crate::Pool::answer) answers it.
    Query(Query),

    /// A member has answered a query of this one.
    Answer { query: QueryId, from: Arc<str>, payload: Bytes },

    /// A query of this member accepts no more answers.
    QueryEnded { query: QueryId },
}

/// Identifies an exchange.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct ExchangeId(pub u64);

/// A change of a member.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MemberEvent {
    /// The kind of change.
    pub change: Change,
    /// The member after the change.
    pub member: Member,
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Change {
    /// The member has joined, for the first time or again.
    Join,
    /// The member has left.
    Leave,
    /// The member has failed.
    Failed,
    /// The member has other tags or another address.
    Update,
    /// The member was dead for long and is forgotten.
    Reap,
}

/// A query of a member.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Query {
    /// Identifies the query.
    pub id: QueryId,
    /// The name of the member that has sent it.
    pub from: Arc<str>,
    /// The address for answers.
    pub addr: SocketAddr,
    /// The name of the query.
    pub name: Arc<str>,
    /// Data for the receivers.
    pub payload: Bytes,
    /// Answers after this time are ignored.
    pub deadline: Instant,
    /// Through how many other members each answer is also sent.
    pub relays: usize,
}

/// Identifies a query.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct QueryId {
    /// The Lamport time at which it was sent.
    pub ltime: LTime,
    /// Distinguishes queries of the same Lamport time.
    pub id: u64,
}

/// Why an address could not be joined.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum JoinError {
    /// No member responded. Retry, or try another address.
    #[error(
        "no answer. Check that an agent listens there, and that it has the same `datacenter` and \
         `encrypt` key: its log says what it refused"
    )]
    Unreachable,
    /// The response is not valid. Try another address.
    #[error("the response is not valid")]
    Malformed,
    /// One side does not accept the other. An operator has to correct a configuration.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// Too many exchanges are in progress. Retry later.
    #[error("too many exchanges are in progress")]
    Busy,
}

/// Why a member does not belong to a pool. An operator has to correct a configuration.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq, thiserror::Error)]
#[cbor(flat)]
#[allow(missing_docs)] // Fields without a comment are explained by their names.
pub enum Refusal {
    /// This member does not support the version of the other one.
    #[error("{name} uses version {version} of gossip, which this agent does not support")]
    #[n(1)]
    Version {
        #[cbor(n(0), with = "cbor::shared")]
        name: Arc<str>,
        #[n(1)]
        version: u64,
    },
    /// The member belongs to another pool.
    #[error("{name} belongs to pool '{pool}'")]
    #[n(2)]
    Pool {
        #[cbor(n(0), with = "cbor::shared")]
        name: Arc<str>,
        #[cbor(n(1), with = "cbor::shared")]
        pool: Arc<str>,
    },
    /// The member is in another datacenter.
    #[error("Member '{name}' part of wrong datacenter '{datacenter}'")]
    #[n(3)]
    Datacenter {
        #[cbor(n(0), with = "cbor::shared")]
        name: Arc<str>,
        #[cbor(n(1), with = "cbor::shared")]
        datacenter: Arc<str>,
    },
    /// Only servers may join the WAN pool, under the names that they have there.
    #[error("Member '{name}' is not a server of any datacenter")]
    #[n(4)]
    NotServer {
        #[cbor(n(0), with = "cbor::shared")]
        name: Arc<str>,
    },
    /// Another member has the same id.
    #[error("Member '{name}' has conflicting node ID with member '{other}'")]
    #[n(5)]
    NodeId {
        #[cbor(n(0), with = "cbor::shared")]
        name: Arc<str>,
        /// The member with this id.
        #[cbor(n(1), with = "cbor::shared")]
        other: Arc<str>,
    },
    /// Another member has the same name.
    #[error("Node name '{name}' is taken by the member at {addr}")]
    #[n(6)]
    Name {
        #[cbor(n(0), with = "cbor::shared")]
        name: Arc<str>,
        /// The address of the member with this name.
        #[cbor(n(1), with = "codec::addr")]
        addr: SocketAddr,
    },
    /// The release of the member is before 0.4.0.
    #[error(
        "Member '{name}' has release {release}, which is too old for this agent. First upgrade all agents to \
         0.4.0, or stop them all"
    )]
    #[n(7)]
    Release {
        #[cbor(n(0), with = "cbor::shared")]
        name: Arc<str>,
        #[cbor(n(1), with = "cbor::shared")]
        release: Arc<str>,
    },
}

/// Why an event, a query or an answer was not sent. The state is unchanged.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // Fields without a comment are explained by their names.
pub enum EventError {
    /// It is too long.
    #[error("{len} bytes exceed the limit of {max}")]
    TooLarge { len: usize, max: usize },
    /// The query accepts no more answers.
    #[error("the query has ended")]
    Ended,
}

/// Counters of a pool since its start.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counters {
    /// Packets sent.
    pub packets_sent: u64,
    /// Bytes in them.
    pub bytes_sent: u64,
    /// Malformed packets and messages.
    pub malformed: u64,
    /// Packets of other pools.
    pub other_pools: u64,
    /// Packets with an unsupported version.
    pub versions: u64,
    /// Bytes of requests and responses sent over streams.
    pub exchange_bytes_sent: u64,
    /// Probes begun.
    pub probes: u64,
    /// Probes whose direct ping timed out.
    pub probes_indirect: u64,
    /// Probes without a response.
    pub probes_failed: u64,
    /// Stalls of this member.
    pub stalls: u64,
    /// Members suspected.
    pub suspected: u64,
    /// How often this member refuted a suspicion.
    pub refuted: u64,
}
