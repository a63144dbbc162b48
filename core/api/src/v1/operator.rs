//! `/v1/operator/*`: the servers of the Raft configuration, and autopilot, which maintains it.
//!
//! The settings of autopilot are a row of the replicated state. All other requests are an
//! [`OperatorCall`], to which the servers reply with an [`OperatorReply`].

mod render;
mod settings;
mod trust;
mod usage;

use std::collections::BTreeMap;

use tribune_base::id::{Index, LogId, NodeId, ServerId, SessionId};
use tribune_base::time::{Duration, WallTime};

pub(crate) use self::render::role;
pub use self::settings::Query;
use crate::ask::Ask;
use crate::endpoint::{Endpoint, Kind, Priority, Properties};
use crate::plan::Plan;
use crate::traffic::{Question, plan_survey};
use crate::v1::agent::{AgentCall, at_agent};
use crate::v1::keyring::{self, KeyringOperation};
use crate::v1::ui::{LeaderPage, LeaderView};
use crate::v1::{replication, session, ui};
use crate::wire::error::Error;
use crate::wire::http::Method::{Delete, Get, Post, Put};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/operator/raft/configuration", |ask| {
        call(ask, OperatorCall::RaftConfiguration { stale: ask.has("stale") })
    }),
    Delete.at("/v1/operator/raft/peer", |ask| call(ask, OperatorCall::RemovePeer(peer(ask)?))),
    Put.at("/v1/operator/raft/transfer-leader", transfer_leader).with(TRANSFER),
    Post.at("/v1/operator/raft/transfer-leader", transfer_leader).with(TRANSFER),
    Put.at("/v1/operator/raft/abandon", |ask| call(ask, OperatorCall::Abandon)),
    Get.at("/v1/operator/autopilot/configuration", |ask| ask.read(Query::Autopilot)),
    Put.at("/v1/operator/autopilot/configuration", settings::set),
    Get.at("/v1/operator/autopilot/health", |ask| call(ask, OperatorCall::AutopilotHealth)),
    Get.at("/v1/operator/autopilot/state", |ask| call(ask, OperatorCall::AutopilotState)),
    Get.at("/v1/operator/diagnose", |ask| {
        let here = at_agent(ask, Plan::Agent(AgentCall::Diagnose { pretty: ask.pretty() }));
        Ok(ask.other_datacenter("").unwrap_or(here))
    }),
    ui::STATUS,
    Get.at("/v1/operator/top", |ask| plan_survey(ask, Question::Top)),
    Get.at("/v1/operator/consumers/service/", |ask| {
        plan_survey(ask, Question::Service(ask.name("Missing service name")?))
    }),
    Get.at("/v1/operator/consumers/kv/", |ask| plan_survey(ask, Question::Keys(ask.rest_text()))),
    Get.at("/v1/operator/kv/replication", |ask| call(ask, OperatorCall::KvReplication)),
    Put.at("/v1/operator/replication/resume", |ask| {
        ask.commit(tribune_state::source::Command::Forget)
    }),
    Get.at("/v1/operator/usage", usage::read),
    Get.at("/v1/operator/keyring", keyring::list),
    Post.at("/v1/operator/keyring", |ask| keyring::change(ask, KeyringOperation::Install)),
    Put.at("/v1/operator/keyring", |ask| keyring::change(ask, KeyringOperation::Use)),
    Delete.at("/v1/operator/keyring", |ask| keyring::change(ask, KeyringOperation::Remove)),
    Get.at("/v1/operator/join-tokens", |ask| ask.read(Query::JoinTokens)),
    Put.at("/v1/operator/join-token/", trust::invite),
    Delete.at("/v1/operator/join-token/", trust::revoke),
    Put.at("/v1/operator/evict/", trust::evict),
    Get.at("/v1/operator/cluster-key", |ask| ask.read(Query::ClusterKey)),
    Put.at("/v1/operator/cluster-key/rotate", trust::rotate),
];

/// The properties of the endpoints above that name none.
pub(crate) const DEFAULT: Properties =
    Properties { priority: Priority::Essential, ..Properties::DEFAULT };
const TRANSFER: Properties = Properties { kind: Kind::LeaderTransfer, ..DEFAULT };

/// The member tag of a server that must not get a vote. It is also a key in its [`ServerHealth::meta`].
pub const READ_REPLICA_TAG: &str = "read_replica";

/// The member tag of a server whose new vote does not yet let the cluster survive the loss of another one.
pub const UNSETTLED_VOTE_TAG: &str = "unsettled_vote";

/// Why a halted server refuses a request.
pub const HALTED: &str = "this server has halted, and takes no part in its cluster; `tribune operator diagnose` has the cause and the remedy";

/// A request about the servers, or one that only the leader can answer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum OperatorCall {
    /// List the servers.
    RaftConfiguration {
        /// Whether any server may answer instead of the leader.
        stale: bool,
    },
    /// The leader removes a server.
    RemovePeer(PeerName),
    /// The leader transfers its leadership.
    TransferLeader {
        /// The new leader. `None`: the server with the longest log.
        to: Option<ServerId>,
    },
    /// The leader describes a session.
    Session(SessionId),
    /// The leader postpones the end of a session, and then describes it.
    RenewSession(SessionId),
    /// The leader describes the health of all servers.
    AutopilotHealth,
    /// The leader describes the health and the roles of all servers.
    AutopilotState,
    /// The leader describes the replication of keys from another datacenter.
    KvReplication,
    /// Collect the data for a page of the web interface.
    Page(Box<LeaderPage>),
    /// The leader and its followers halt, because another recovery of their cluster is to be kept.
    Abandon,
}

/// The reply to an [`OperatorCall`].
#[derive(Clone, Debug, PartialEq)]
pub enum OperatorReply {
    /// To [`OperatorCall::RaftConfiguration`].
    Servers(Vec<Server>),
    /// To [`OperatorCall::RemovePeer`], after the removal.
    PeerRemoved,
    /// To [`OperatorCall::TransferLeader`], after another server has become the leader.
    LeaderTransferred,
    /// To [`OperatorCall::Abandon`]: the index after which the other side lacks the writes of this one, if it is known.
    Abandoned(Option<Index>),
    /// To [`OperatorCall::AutopilotHealth`].
    Health(Health),
    /// To [`OperatorCall::AutopilotState`].
    State(Health),
    /// To [`OperatorCall::KvReplication`].
    KvReplication(replication::Status),
    /// To [`OperatorCall::Session`] and [`OperatorCall::RenewSession`].
    Session(session::Status),
    /// To [`OperatorCall::Page`].
    Page(Box<LeaderView>),
}

/// The id or the address of a server in a request.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum PeerName {
    /// Its id.
    Id(ServerId),
    /// Its address for other servers, as `ip:port`.
    Address(String),
}

/// A server of the Raft configuration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Server {
    /// The id of the server.
    pub id: ServerId,
    /// The name of its node. `None` if no member of the gossip pool has the id.
    pub name: Option<String>,
    /// The address for other servers, as `ip:port`.
    pub address: String,
    /// Whether it is the leader.
    pub leader: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// The last index that it is known to have in its log.
    pub last_index: Index,
}

/// The health of a server, as the leader sees it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ServerHealth {
    /// The server.
    pub server: Server,
    /// Its status in the gossip pool.
    pub status: SerfStatus,
    /// Its release; empty if unknown.
    pub version: String,
    /// The time since its last message to the leader, zero for the leader. `None`: there was none.
    pub last_contact: Option<Duration>,
    /// The last entry that it is known to have in its log.
    pub last_log: LogId,
    /// Whether it is healthy.
    pub healthy: bool,
    /// When `healthy` last changed.
    pub stable_since: WallTime,
    /// The metadata of its node.
    pub meta: BTreeMap<String, String>,
}

/// The status of an agent in the gossip pool, in the words of the original.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The words are those of the API.
pub enum SerfStatus {
    None,
    Alive,
    Leaving,
    Left,
    Failed,
}

/// The health of all servers, as the leader sees it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Health {
    /// Whether all servers are healthy.
    pub healthy: bool,
    /// How many voters may fail before the cluster loses its quorum.
    pub failure_tolerance: usize,
    /// The servers, in any order.
    pub servers: Vec<ServerHealth>,
}

impl OperatorCall {
    /// Whether only the leader can answer.
    pub const fn needs_leader(&self) -> bool {
        if let Self::Page(page) = self {
            return page.needs_leader();
        }
        !matches!(self, Self::RaftConfiguration { stale: true })
    }

    /// Whether the answer is correct only if no other server can lead now.
    pub const fn needs_lease(&self) -> bool {
        matches!(self, Self::Session { .. } | Self::RenewSession { .. })
    }

    /// Whether the request changes something, so that it must not be repeated.
    pub const fn changes(&self) -> bool {
        matches!(self, Self::RemovePeer(_) | Self::TransferLeader { .. } | Self::Abandon)
    }
}

impl PeerName {
    /// Whether this identifies the server `id` at `address`.
    pub fn is(&self, id: ServerId, address: &str) -> bool {
        match self {
            Self::Id(it) => *it == id,
            Self::Address(it) => it == address,
        }
    }

    /// The error if this identifies no server.
    pub fn unknown(&self) -> Error {
        match self {
            Self::Id(id) => Error::unknown_peer("id", &NodeId::from(*id).to_string()),
            Self::Address(address) => Error::unknown_peer("address", address),
        }
    }
}

impl SerfStatus {
    const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }
}

pub(crate) fn call(ask: &Ask<'_>, call: OperatorCall) -> Result<Plan, Error> {
    let pretty = ask.pretty();
    Ok(ask.other_datacenter("").unwrap_or(Plan::Operator { call, pretty }))
}

fn transfer_leader(ask: &Ask<'_>) -> Result<Plan, Error> {
    let to = ask.filled("id").map(server_id).transpose()?;
    call(ask, OperatorCall::TransferLeader { to })
}

fn peer(ask: &Ask<'_>) -> Result<PeerName, Error> {
    match (ask.param("id"), ask.param("address")) {
        (Some(id), None) => server_id(id).map(PeerName::Id),
        (None, Some(address)) => Ok(PeerName::Address(address.to_owned())),
        (Some(_), Some(_)) => {
            Err(Error::bad("Bad request: Must specify only one of ?id or ?address"))
        }
        (None, None) => Err(Error::bad(
            "Bad request: Must specify either ?id with the server's ID or ?address with IP:port \
             of peer to remove",
        )),
    }
}

/// Parses an id. An invalid one gets the same error as an unknown one.
fn server_id(text: &str) -> Result<ServerId, Error> {
    let id = text.parse().map_err(|_| Error::unknown_peer("id", text))?;
    Ok(ServerId::from(NodeId(id)))
}
