//! The roles of other agents, and the calls and messages that each role may send and receive.
//!
//! Both directions matter. Any member of a pool can announce that it is a server, and would then receive the
//! log and the tokens of clients.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tribune_base::bug;
use tribune_base::id::ClusterId;

use super::{Call, Forward, Frame, Recipient, Request};
use crate::wire::message::ServerMessage;
use crate::wire::pool_kind::PoolKind;

/// What the certificate of another agent proves.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Peer {
    /// Its role.
    pub role: Role,
    /// The name of its node, if the certificate has one.
    pub node: Option<Arc<str>>,
}

/// The role of another agent.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Role {
    /// The configuration of this agent requires no proof, so the peer may act in any role.
    Unproven,
    /// A member of a gossip pool without a certificate, where the configuration requires one for all else.
    Member,
    /// A client agent of this datacenter.
    Agent,
    /// A server of this datacenter.
    Server,
    /// A server of the datacenter with this name, which is not that of this agent.
    OtherDatacenter(Arc<str>),
}

/// A set of agents. `N` is the type of names.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Group<N> {
    /// The members of this datacenter's pool.
    Members,
    /// The servers and client agents of this datacenter.
    Agents,
    /// The agent of this node. A certificate without a node name stands for all nodes.
    Node(N),
    /// The servers of this datacenter.
    Servers,
    /// The servers of another datacenter with this name.
    Datacenter(N),
    /// The servers of all datacenters.
    AllServers,
}

/// Between which agents a kind of call or message may travel.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Route<'a> {
    /// The kind, for logs and documents.
    pub name: &'static str,
    /// The agents that may send it.
    pub senders: Group<&'a str>,
    /// The agents that may receive it.
    pub recipients: Group<&'a str>,
}

impl Route<'_> {
    /// Whether this peer may send such a call or message.
    pub fn admits(&self, peer: &Peer) -> bool {
        peer.is_in(&self.senders)
    }
}

/// How the agent at an address is related to its caller. Each kind may receive all that the previous one may.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Kinship {
    /// It has the id of the caller: it is a copy, or the caller itself.
    Twin,
    /// It belongs to another cluster.
    Stranger,
    /// It names no cluster, or a recovery that the caller has not followed.
    Newcomer,
    /// It may execute the caller's requests.
    Own,
}

/// By datacenter, an id of the cluster whose servers may get an agent's requests.
pub type Origins = BTreeMap<Arc<str>, ClusterId>;

impl Kinship {
    /// Of an agent that names this datacenter and these clusters in its handshake. A server without a cluster may begin
    /// another one while a request waits there.
    pub fn of(expected: &Origins, datacenter: &str, clusters: &[ClusterId]) -> Self {
        if expected.get(datacenter).is_none_or(|it| clusters.contains(it)) {
            Self::Own
        } else if clusters.is_empty() {
            Self::Newcomer
        } else {
            Self::Stranger
        }
    }

    /// The same in the caller's own datacenter. A recovery may lack the writes of a client agent, which therefore decides
    /// whether to follow it.
    pub fn in_own_datacenter(expected: &Origins, datacenter: &str, clusters: &[ClusterId]) -> Self {
        let kinship = Self::of(expected, datacenter, clusters);
        let is_current = expected.get(datacenter).is_none_or(|it| clusters.last() == Some(it));
        if is_current || bug!(I19) { kinship } else { kinship.min(Self::Newcomer) }
    }
}

impl Call {
    /// How the recipient must be related to the caller at least.
    pub const fn kinship(&self) -> Kinship {
        if matches!(self, Self::Meet(_)) {
            return Kinship::Twin;
        }
        let is_report = matches!(
            self,
            Self::Forward(Forward { request: Request::Report | Request::ReportFor(_), .. })
        );
        if is_report || matches!(self, Self::ReadNode(_, None)) {
            Kinship::Newcomer
        } else if matches!(self, Self::Exchange { .. } | Self::Identify) {
            Kinship::Stranger
        } else {
            Kinship::Own
        }
    }

    /// Between which agents the call may travel.
    pub fn route(&self) -> Route<'_> {
        use Group::{Agents, AllServers, Datacenter, Members, Node, Servers};
        let (name, senders, recipients) = match self {
            Self::Forward(Forward {
                request: Request::Page(it),
                recipient: Recipient::Datacenter(to),
            }) => ("Copy global rows", Datacenter(&*it.from), Datacenter(&**to)),
            Self::Forward(Forward { recipient, .. }) => match recipient {
                Recipient::AnyServer => ("Forward to a server", Agents, Servers),
                Recipient::Leader => ("Forward to the leader", Servers, Servers),
                Recipient::Agent(node) => ("Forward to an agent", Servers, Node(&**node)),
                Recipient::Datacenter(name) => {
                    ("Forward to a datacenter", AllServers, Datacenter(&**name))
                }
            },
            Self::Propose(_) => ("Propose", Servers, Servers),
            Self::Leave { .. } => ("Leave", Servers, Servers),
            Self::Sync { node, .. } => ("Sync", Node(&**node), Servers),
            Self::ReadNode(node, _) => ("ReadNode", Node(&**node), Servers),
            Self::Exchange { pool: PoolKind::Lan, .. } => ("Exchange, LAN", Members, Members),
            Self::Exchange { pool: PoolKind::Wan, .. } => ("Exchange, WAN", AllServers, AllServers),
            Self::Keyring { pool: PoolKind::Lan, .. } => ("Keyring, LAN", Agents, Servers),
            Self::Keyring { pool: PoolKind::Wan, .. } => ("Keyring, WAN", AllServers, AllServers),
            Self::Poll(_) => ("Poll", Agents, Servers),
            Self::WatchTokens(_) => ("WatchTokens", Agents, Servers),
            Self::AwaitApplied(_) => ("AwaitApplied", Agents, Servers),
            Self::WatchLeader { .. } => ("WatchLeader", Agents, Servers),
            Self::Findings(node) => ("Findings", Servers, Node(&**node)),
            Self::Identify => ("Identify", Agents, Servers),
            Self::Meet(meeting) => match &meeting.node {
                Some(node) => ("Meet a client agent", Agents, Node(&**node)),
                None => ("Meet a server", Servers, Servers),
            },
            Self::Hash(_) => ("Hash", Servers, Servers),
            Self::GossipKeys(..) => ("GossipKeys", Servers, Servers),
            Self::ClusterKey => ("ClusterKey", Servers, Servers),
        };
        Route { name, senders, recipients }
    }
}

impl ServerMessage {
    /// Between which agents the message may travel.
    pub fn route(&self) -> Route<'static> {
        let (name, senders) = match self {
            Self::Raft(..) | Self::Vote(..) => {
                ("Raft", if bug!(A09) { Group::Agents } else { Group::Servers })
            }
            Self::Bootstrap(_) => ("Bootstrap", Group::Servers),
        };
        Route { name, senders, recipients: Group::Servers }
    }
}

impl Frame {
    /// Between which agents the frame may travel. `None`: it belongs to a call or to the connection.
    pub fn route(&self) -> Option<Route<'_>> {
        match self {
            Self::Request { call, .. } => Some(call.route()),
            Self::Message(message) => Some(message.route()),
            Self::Response { .. } | Self::Cancel(_) | Self::Keepalive => None,
        }
    }
}

impl Peer {
    /// A peer in a cluster without TLS.
    pub const UNPROVEN: Self = Self { role: Role::Unproven, node: None };

    /// Whether the peer is proven to be a server of another datacenter.
    pub const fn is_other_datacenter(&self) -> bool {
        matches!(self.role, Role::OtherDatacenter(_))
    }

    /// Whether the peer belongs to a group.
    pub fn is_in(&self, group: &Group<impl AsRef<str>>) -> bool {
        let role = &self.role;
        let is_agent = matches!(role, Role::Agent | Role::Server);
        match group {
            _ if *role == Role::Unproven => true,
            Group::Members => is_agent || *role == Role::Member,
            Group::Agents => is_agent,
            Group::Node(name) => {
                is_agent
                    && self.node.as_ref().is_none_or(|it| it.eq_ignore_ascii_case(name.as_ref()))
            }
            Group::Servers => *role == Role::Server,
            Group::Datacenter(name) => {
                matches!(role, Role::OtherDatacenter(it) if **it == *name.as_ref())
            }
            Group::AllServers => *role == Role::Server || self.is_other_datacenter(),
        }
    }
}

impl Group<&str> {
    /// The same group with a copy of its name.
    pub fn owned(self) -> Group<String> {
        match self {
            Self::Members => Group::Members,
            Self::Agents => Group::Agents,
            Self::Node(name) => Group::Node(name.to_owned()),
            Self::Servers => Group::Servers,
            Self::Datacenter(name) => Group::Datacenter(name.to_owned()),
            Self::AllServers => Group::AllServers,
        }
    }
}

impl<N> fmt::Display for Group<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Members => "members of the LAN pool",
            Self::Agents => "agents of the datacenter",
            Self::Node(_) => "the agent of the named node",
            Self::Servers => "servers of the datacenter",
            Self::Datacenter(_) => "servers of the named datacenter",
            Self::AllServers => "servers of any datacenter",
        })
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.role {
            Role::Unproven | Role::Member => f.write_str("an agent without a certificate"),
            Role::Agent => f.write_str("a client agent"),
            Role::Server => f.write_str("a server"),
            Role::OtherDatacenter(name) => write!(f, "a server of {name}"),
        }?;
        self.node.as_ref().map_or(Ok(()), |it| write!(f, " ({it})"))
    }
}
