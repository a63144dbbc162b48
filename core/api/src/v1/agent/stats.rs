//! The state of an agent in numbers, for `/v1/agent/self` and `/v1/agent/metrics`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_base::duration;
use tribune_base::id::{ClusterId, Index, LogId, NodeId, Term};
use tribune_base::time::{Duration, WallTime};
use tribune_state::Snapshot;

use super::Counter;
use crate::v1::operator::ServerHealth;

/// The state of an agent in numbers. The core collects it for each
/// [`AgentCall`](super::AgentCall).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Stats {
    /// The name of the agent.
    pub node: String,
    /// The release.
    pub version: String,
    /// Whether access control is on.
    pub has_acl: bool,
    /// The requests that wait for a reply, including blocking queries.
    pub pending: usize,
    /// The services that are registered with the agent.
    pub services: usize,
    /// The checks that are registered with the agent.
    pub checks: usize,
    /// Those of them that clients update.
    pub ttl_checks: usize,
    /// Those of them that run a program.
    pub script_checks: usize,
    /// Those of them that are critical.
    pub critical_checks: usize,
    /// Why the engine is unreachable, if the agent registers containers.
    pub engine_error: Option<String>,
    /// The agents of this datacenter.
    pub lan: PoolStats,
    /// The servers of all datacenters, if the agent is in their pool.
    pub wan: Option<PoolStats>,
    /// The servers that a client agent knows.
    pub known_servers: usize,
    /// The local views of a client agent. Empty in [`NodeFacts`](super::NodeFacts).
    pub views: ViewStats,
    /// The numbers of a server.
    pub server: Option<ServerStats>,
    /// The members of the LAN pool. Empty in [`NodeFacts`](super::NodeFacts), which lists them.
    pub lan_members: MemberSummary,
    /// The other datacenters whose servers have all failed.
    pub failed_datacenters: Vec<String>,
    /// The problems that the components of the agent report themselves.
    pub findings: Vec<crate::diagnosis::Finding>,
}

/// The local views of a client agent.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ViewStats {
    /// Their number.
    pub count: usize,
    /// The size of their rows, in bytes.
    pub size: usize,
    /// For how long they may have missed commits, if no server with a leader keeps them current.
    pub outage: Option<Duration>,
    /// Whether the agent reaches no server.
    pub is_cut_off: bool,
}

/// What a diagnosis needs to know about the members of a pool. Those that have left do not count.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MemberSummary {
    /// The servers, by name.
    pub servers: Vec<ServerMember>,
    /// The names of the client agents that have failed.
    pub failed_clients: Vec<Arc<str>>,
    /// The names of the members that are alive, by their release.
    pub versions: BTreeMap<String, Vec<Arc<str>>>,
    /// The TLS certificates of the members that are alive.
    pub certificates: Vec<Certificate>,
}

/// What a member announces about its TLS certificate.
#[derive(Clone, Debug, PartialEq)]
pub struct Certificate {
    /// The name of the member.
    pub node: Arc<str>,
    /// When the certificate expires.
    pub end: WallTime,
    /// When its authority expires, if that is known.
    pub authority_end: Option<WallTime>,
    /// Whether the agent renews it by itself.
    pub is_renewed: bool,
}

/// A server of this datacenter.
#[derive(Clone, Debug, PartialEq)]
pub struct ServerMember {
    /// The name of its node, or else its address.
    pub name: String,
    /// Its address for RPC.
    pub address: SocketAddr,
    /// Its address for gossip. `None`: only the Raft configuration has this server.
    pub gossip: Option<SocketAddr>,
    /// Whether it is alive according to gossip.
    pub is_alive: bool,
    /// Its `bootstrap_expect`.
    pub expect: usize,
    /// Its cluster, if it has one.
    pub cluster: Option<ClusterId>,
}

/// The numbers of a gossip pool.
#[derive(Clone, Debug, Default, PartialEq)]
#[allow(missing_docs)] // The others are in `PoolStats::rows`.
pub struct PoolStats {
    pub members: usize,
    pub failed: usize,
    pub left: usize,
    /// The members that are servers and alive.
    pub servers: usize,
    /// The other members that are alive.
    pub clients: usize,
    /// Zero is best. A greater number means that the agent itself is slow (Lifeguard).
    pub health_score: u32,
    /// Messages that wait to be spread.
    pub queue_len: usize,
    /// Lamport times.
    pub event_time: u64,
    pub member_time: u64,
    pub query_time: u64,
    pub is_encrypted: bool,
    /// The events that the pool has counted since the start.
    pub counters: Vec<(Counter, u64)>,
}

/// The numbers of a server.
#[derive(Clone, Debug, Default, PartialEq)]
#[allow(missing_docs)] // The others are in `Stats::groups`.
pub struct ServerStats {
    pub bootstrap: bool,
    pub known_datacenters: usize,
    /// The client agents that subscribe here, and the number of their views.
    pub subscribers: (usize, usize),
    /// Whether it leads and has applied all entries of earlier terms.
    pub leads: bool,
    pub leader_addr: String,
    pub term: Term,
    pub applied: Index,
    pub commit: Index,
    pub last: LogId,
    pub peers: usize,
    /// `Leader`, `Candidate` or `Follower`.
    pub role: &'static str,
    /// The last entry of the newest snapshot.
    pub snapshot: LogId,
    /// The time since the last message of a leader. `None`: there was none.
    pub last_contact: Option<Duration>,
    /// The servers of the Raft configuration. Only the leader knows their health.
    pub servers: Vec<ServerHealth>,
    pub configuration_index: Index,
    pub is_disk_full: bool,
    /// Blocking queries that wait for a change.
    pub blocked: usize,
    /// Whether all servers are healthy, and how many may fail. Only the leader knows it.
    pub autopilot: Option<(bool, usize)>,
    /// The replicated state, whose rows are counted.
    pub state: Snapshot,
    /// The quota on the size of the state, in bytes. Zero: there is none.
    pub state_max: usize,
    /// The place of its datacenter. `None`: it has no state yet.
    pub federation: Option<crate::v1::federation::Status>,
}

/// Names and values.
type Rows = BTreeMap<&'static str, String>;

impl Stats {
    /// The groups of `Stats` in `/v1/agent/self`, with the names of the original.
    pub(super) fn groups(&self) -> BTreeMap<&'static str, Rows> {
        let agent = [
            ("check_monitors", self.script_checks.to_string()),
            ("check_ttls", self.ttl_checks.to_string()),
            ("checks", self.checks.to_string()),
            ("services", self.services.to_string()),
        ]
        .into();
        let mut groups = BTreeMap::from([("agent", agent), ("serf_lan", self.lan.rows())]);
        groups.extend(self.wan.as_ref().map(|it| ("serf_wan", it.rows())));
        let acl = ("acl", if self.has_acl { "enabled" } else { "disabled" }.to_owned());
        let Some(server) = &self.server else {
            let known_servers = ("known_servers", self.known_servers.to_string());
            groups.insert("consul", [acl, known_servers, ("server", "false".to_owned())].into());
            return groups;
        };
        let consul = [
            acl,
            ("bootstrap", server.bootstrap.to_string()),
            ("known_datacenters", server.known_datacenters.to_string()),
            ("leader", server.leads.to_string()),
            ("leader_addr", server.leader_addr.clone()),
            ("server", "true".to_owned()),
        ];
        groups.extend([("consul", consul.into()), ("raft", server.raft_rows())]);
        groups
    }
}

impl ServerStats {
    fn raft_rows(&self) -> Rows {
        let describe = |ServerHealth { server, .. }: &ServerHealth| {
            let suffrage = if server.voter { "Voter" } else { "Nonvoter" };
            format!(
                "{{Suffrage:{suffrage} ID:{} Address:{}}}",
                NodeId::from(server.id),
                server.address
            )
        };
        let servers: Vec<_> = self.servers.iter().map(describe).collect();
        let last_contact = match self.last_contact {
            _ if self.leads => "0".to_owned(),
            Some(it) => duration::format(it),
            None => "never".to_owned(),
        };
        let rows = [
            ("applied_index", self.applied.to_string()),
            ("commit_index", self.commit.to_string()),
            ("fsm_pending", self.commit.0.saturating_sub(self.applied.0).to_string()),
            ("last_contact", last_contact),
            ("last_log_index", self.last.index.to_string()),
            ("last_log_term", self.last.term.to_string()),
            ("last_snapshot_index", self.snapshot.index.to_string()),
            ("last_snapshot_term", self.snapshot.term.to_string()),
            ("latest_configuration", format!("[{}]", servers.join(" "))),
            ("latest_configuration_index", self.configuration_index.to_string()),
            ("num_peers", self.peers.to_string()),
            ("protocol_version", "3".to_owned()),
            ("state", self.role.to_owned()),
            ("term", self.term.to_string()),
        ];
        rows.into()
    }
}

impl PoolStats {
    fn rows(&self) -> Rows {
        let rows = [
            ("encrypted", self.is_encrypted.to_string()),
            // One queue has the messages of all three kinds. It is shown as `intent_queue`.
            ("event_queue", "0".to_owned()),
            ("query_queue", "0".to_owned()),
            ("event_time", self.event_time.to_string()),
            ("failed", self.failed.to_string()),
            ("health_score", self.health_score.to_string()),
            ("intent_queue", self.queue_len.to_string()),
            ("left", self.left.to_string()),
            ("member_time", self.member_time.to_string()),
            ("members", self.members.to_string()),
            ("query_time", self.query_time.to_string()),
        ];
        rows.into()
    }
}
