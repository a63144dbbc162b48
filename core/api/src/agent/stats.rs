//! The state of an agent in numbers, for `/v1/agent/self` and `/v1/agent/metrics`.

use std::collections::BTreeMap;

use tribune_base::id::{Index, LogId, Term};
use tribune_state::Snapshot;

/// The state of an agent in numbers. The core collects it for each
/// [`AgentCall`](super::AgentCall).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Stats {
    /// The services that are registered with the agent.
    pub services: usize,
    /// The checks that are registered with the agent.
    pub checks: usize,
    /// The agents of this datacenter.
    pub lan: PoolStats,
    /// The servers of all datacenters, if the agent is in their pool.
    pub wan: Option<PoolStats>,
    /// The servers that a client agent knows.
    pub known_servers: usize,
    /// The numbers of a server.
    pub server: Option<ServerStats>,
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
}

/// The numbers of a server.
#[derive(Clone, Debug, Default, PartialEq)]
#[allow(missing_docs)] // The others are in `Stats::groups`.
pub struct ServerStats {
    pub bootstrap: bool,
    pub known_datacenters: usize,
    /// Whether it leads and has applied all entries of earlier terms.
    pub leads: bool,
    pub leader_addr: String,
    pub term: Term,
    pub applied: Index,
    pub commit: Index,
    pub last: LogId,
    pub peers: usize,
    /// Blocking queries that wait for a change.
    pub blocked: usize,
    /// Whether all servers are healthy, and how many may fail. Only the leader knows it.
    pub autopilot: Option<(bool, usize)>,
    /// The replicated state, whose rows are counted.
    pub state: Snapshot,
}

/// Names and values.
type Rows = BTreeMap<&'static str, String>;

impl Stats {
    /// The groups of `Stats` in `/v1/agent/self`, with the names of the original.
    pub(super) fn groups(&self) -> BTreeMap<&'static str, Rows> {
        let agent =
            [("checks", self.checks.to_string()), ("services", self.services.to_string())].into();
        let mut groups = BTreeMap::from([("agent", agent), ("serf_lan", self.lan.rows())]);
        groups.extend(self.wan.as_ref().map(|it| ("serf_wan", it.rows())));
        let Some(server) = &self.server else {
            let known_servers = ("known_servers", self.known_servers.to_string());
            groups.insert("consul", [known_servers, ("server", "false".to_owned())].into());
            return groups;
        };
        let consul = [
            ("bootstrap", server.bootstrap.to_string()),
            ("known_datacenters", server.known_datacenters.to_string()),
            ("leader", server.leads.to_string()),
            ("leader_addr", server.leader_addr.clone()),
            ("server", "true".to_owned()),
        ];
        let raft = [
            ("applied_index", server.applied.to_string()),
            ("commit_index", server.commit.to_string()),
            ("last_log_index", server.last.index.to_string()),
            ("last_log_term", server.last.term.to_string()),
            ("num_peers", server.peers.to_string()),
            ("term", server.term.to_string()),
        ];
        groups.extend([("consul", consul.into()), ("raft", raft.into())]);
        groups
    }
}

impl PoolStats {
    fn rows(&self) -> Rows {
        let rows = [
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
