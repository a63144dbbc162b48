//! Facts about the agent, which the core provides.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use tribune_base::coordinate::Coordinate;
use tribune_base::id::NodeId;

use super::Stats;

/// Facts about an agent. They list all members, so the core collects them only for calls that show them.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeFacts {
    /// The name of the node.
    pub node: String,
    /// The id of the node, which stays when the name changes.
    pub id: NodeId,
    /// The datacenter of the agent.
    pub datacenter: String,
    /// The datacenter that decides where datacenters differ.
    pub primary_datacenter: String,
    /// The release, such as `1.2.3`.
    pub version: String,
    /// The source revision of the build.
    pub revision: String,
    /// The time of the build (RFC 3339).
    pub build_date: String,
    /// Whether the agent is a server.
    pub server: bool,
    /// The metadata of the node.
    pub meta: BTreeMap<String, String>,
    /// The agents of this datacenter, by name, including this one.
    pub members: Vec<Member>,
    /// The servers of all datacenters, by name.
    pub members_wan: Vec<Member>,
    /// The network coordinate.
    pub coordinate: Coordinate,
    /// The state of the agent in numbers.
    pub stats: Stats,
}

/// A member of a gossip pool.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Member {
    /// The name of the member.
    pub name: String,
    /// The address for gossip.
    pub address: IpAddr,
    /// The port for gossip.
    pub port: u16,
    /// The tags that the member announces: `role`, `dc`, `id`, ...
    pub tags: BTreeMap<String, String>,
    /// The status of the member.
    pub status: MemberStatus,
}

/// The status of a member. The numbers are those of the API.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum MemberStatus {
    /// It responds.
    Alive = 1,
    /// It has announced that it leaves.
    Leaving = 2,
    /// It has left.
    Left = 3,
    /// It does not respond, and has not announced that it leaves.
    Failed = 4,
}

impl Member {
    /// An empty member, with which filters are checked.
    pub(crate) const fn sample() -> Self {
        Self {
            name: String::new(),
            address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            port: 0,
            tags: BTreeMap::new(),
            status: MemberStatus::Alive,
        }
    }
}
