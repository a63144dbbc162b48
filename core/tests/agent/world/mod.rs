//! Agents in a simulated network. Unlike `sim`, it has no oracles, and only the faults that a test injects.
//!
//! Servers are called `n1`, `n2`, ..., and client agents `c1`, `c2`, ... Time passes only in [`World::run`].

mod call;
mod config;
mod driver;
mod lifecycle;
mod net;
mod pool;
mod queries;
mod request;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use bytes::Bytes;
use tribune_api::agent::Stats;
use tribune_api::http::Response;
use tribune_api::plan::Read;
use tribune_base::id::{Index, NodeId, ServerId, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_core::rpc::IncomingId;
use tribune_core::view::TlsStatus;
use tribune_core::{Agent, RequestId};
use tribune_raft as raft;
use tribune_shell::{Disk, Shell, SimTime};

pub use config::{plain_start, server_config};
use net::Losses;
pub use net::Sent;
pub use pool::{ALIVE, FAILED, LEFT, alive};
pub use queries::*;
pub use request::Ticket;

/// Agents, and the messages in flight between them.
pub struct World {
    /// By agent, what its next start changes in the usual settings.
    pub changes: BTreeMap<String, fn(&mut tribune_api::plan::Context)>,
    /// By agent, the release that it announces from its next start on.
    pub releases: BTreeMap<String, &'static str>,
    hosts: BTreeMap<String, Host>,
    pub now: Instant,
    /// Messages in flight: arrival time, destination address, sender.
    messages: VecDeque<(Instant, String, ServerId, Sent)>,
    /// The name and incarnation of each agent that makes calls, indexed by connection id.
    callers: Vec<(String, u64)>,
    /// Calls without a response, and the agent that handles each.
    pending: BTreeMap<IncomingId, String>,
    /// Packets in flight: arrival time, destination, source.
    packets: VecDeque<(Instant, SocketAddr, SocketAddr, Bytes)>,
    next_request: u64,
    snapshot_entries_min: u64,
    expect: u64,
    /// The only server that the others of `dc1` join until there is a leader. `None`: no server joins by itself.
    join_target: Option<String>,
    pub losses: Losses,
    /// How agents use TLS. A change takes effect when an agent starts.
    pub tls: Option<TlsStatus>,
    /// Whether agents ask what became of their writes, as from format 2 on. A change takes effect when an agent starts.
    pub tracks_writes: bool,
    /// Whether LAN packets are also delivered to the WAN pool.
    pub misrouting: bool,
    /// Whether the answer to each forwarded request is only its first piece, as for a long list.
    pub in_pieces: bool,
    /// The KV replication of each datacenter. A change takes effect when a server starts.
    pub replication: BTreeMap<u8, tribune_core::config::KvReplication>,
    /// How many requests were forwarded between datacenters.
    pub forwards: usize,
    /// By agent, the one that has got its last forwarded request.
    pub recipients: BTreeMap<String, String>,
    /// What the permissive mode has reported.
    pub tolerated: Vec<String>,
    /// The last answer to [`Call::NeedsRejoin`].
    needs_rejoin: bool,
}

/// A machine that runs one agent.
struct Host {
    number: u128,
    datacenter: u8,
    id_changes: u128,
    address_changes: u128,
    /// The last part of its address.
    place: u128,
    /// Whether all traffic from and to the host is lost.
    is_cut_off: bool,
    /// How far its wall clock is ahead.
    ahead: Duration,
    /// The agent's node name, if it differs from the host's name.
    alias: Option<String>,
    /// `None` while the host is down.
    shell: Option<Shell<RequestId>>,
    is_client: bool,
    disk: Disk,
    /// How many snapshots of other servers it has installed.
    installed: u32,
    incarnation: u64,
    replies: BTreeMap<RequestId, Response>,
    /// The last reply to a call for them.
    stats: Option<Box<Stats>>,
    stopped: bool,
    conflicts: u32,
    /// The inputs that have arrived during a pause. `None`: the agent is not paused.
    backlog: Option<Vec<Arrival>>,
}

/// An input that waits for a paused agent.
type Arrival = Box<dyn FnOnce(&mut Shell<RequestId>)>;

impl World {
    /// Starts `count` servers that join `n1` and bootstrap a cluster together.
    pub fn of(count: u128) -> Self {
        Self::with_bootstrap_expect(count, count as u64)
    }

    /// Starts `count` servers, of which `expect` are needed to bootstrap a cluster.
    pub fn with_bootstrap_expect(count: u128, expect: u64) -> Self {
        let hosts = (1..=count).map(|it| (format!("n{it}"), Host::new(it))).collect();
        Self::new(hosts, expect)
    }

    /// Starts the datacenters `dc1`, `dc2`, ... with the given numbers of servers, not yet joined over the
    /// WAN. The servers of `dc2` are called `b1`, `b2`, ..., those of `dc3` `c1`, `c2`, ...
    pub fn of_datacenters(counts: &[u128]) -> Self {
        let host = |(datacenter, number): (u8, u128)| {
            let mut host = Host::new(number);
            host.datacenter = datacenter;
            let letter = if datacenter == 1 { 'n' } else { char::from(b'a' + datacenter - 1) };
            (format!("{letter}{number}"), host)
        };
        let numbers =
            (1..).zip(counts).flat_map(|(dc, count)| (1..=*count).map(move |it| (dc, it)));
        Self::new(numbers.map(host).collect(), 0)
    }

    fn new(hosts: BTreeMap<String, Host>, expect: u64) -> Self {
        let mut world = Self {
            hosts,
            now: Instant::START,
            messages: VecDeque::new(),
            callers: Vec::new(),
            pending: BTreeMap::new(),
            packets: VecDeque::new(),
            next_request: 0,
            snapshot_entries_min: 10_000,
            expect,
            join_target: Some("n1".to_owned()),
            losses: Losses::default(),
            tls: None,
            tracks_writes: true,
            misrouting: false,
            in_pieces: false,
            forwards: 0,
            recipients: BTreeMap::new(),
            tolerated: Vec::new(),
            needs_rejoin: false,
            replication: BTreeMap::new(),
            changes: BTreeMap::new(),
            releases: BTreeMap::new(),
        };
        for name in world.names() {
            world.start(&name);
        }
        world
    }

    fn time(&self) -> SimTime {
        SimTime(0) + self.now.since_start()
    }

    pub fn names(&self) -> Vec<String> {
        self.hosts.keys().cloned().collect()
    }

    pub fn agent(&self, name: &str) -> &Agent {
        self.hosts[name].agent().expect("the agent is running")
    }

    /// Cuts a datacenter off from all others.
    pub fn isolate(&mut self, datacenter: u8) {
        self.losses.isolated.insert(datacenter);
    }

    /// Reverts [`Self::isolate`].
    pub fn reconnect(&mut self, datacenter: u8) {
        self.losses.isolated.remove(&datacenter);
    }

    /// Cuts a host off from all others, or ends that.
    pub fn set_cut_off(&mut self, name: &str, is_cut_off: bool) {
        self.hosts.get_mut(name).unwrap().is_cut_off = is_cut_off;
    }

    pub fn id(&self, name: &str) -> ServerId {
        let host = &self.hosts[name];
        ServerId::from(host.node_id())
    }

    pub fn address(&self, name: &str) -> String {
        format!("{}:8300", self.hosts[name].ip())
    }

    pub fn snapshots_installed(&self, name: &str) -> u32 {
        self.hosts[name].installed
    }

    pub fn has_stopped(&self, name: &str) -> bool {
        self.hosts[name].stopped
    }

    /// The running server that is the leader.
    pub fn leader(&self) -> Option<String> {
        let leads = |it: &Host| it.agent().is_some_and(|it| it.view().freshness.leads);
        self.hosts.iter().find(|(_, it)| leads(it) && !it.stopped).map(|(name, _)| name.clone())
    }

    /// The running server that is the leader of a datacenter.
    pub fn leader_of(&self, datacenter: u8) -> Option<String> {
        let leads = |it: &Host| it.agent().is_some_and(|it| it.view().freshness.leads);
        let mut hosts = self.hosts.iter().filter(|(_, it)| it.datacenter == datacenter);
        hosts.find(|(_, it)| leads(it) && !it.stopped).map(|(name, _)| name.clone())
    }

    /// A running server that is not the leader.
    pub fn follower(&self) -> String {
        let leader = self.leader();
        let up = self.hosts.iter().filter(|(_, it)| it.shell.is_some() && !it.is_client);
        let mut followers =
            up.map(|(name, _)| name.clone()).filter(|it| Some(it) != leader.as_ref());
        followers.next().expect("there is a follower")
    }

    pub fn configuration(&self, name: &str) -> raft::Configuration {
        self.agent(name).raft().configuration().clone()
    }

    /// The status of the node's `serfHealth` check in the catalog of `at`.
    pub fn health(&self, at: &str, node: &str) -> Option<String> {
        let snapshot = self.agent(at).view().snapshot;
        let (_, checks) = snapshot.all().node_checks(node);
        let check = checks.into_iter().find(|it| it.id == "serfHealth")?;
        Some(check.status.as_str().to_owned())
    }

    /// The index that the server `name` would return for `read`.
    pub fn index(&self, name: &str, read: &Read) -> Index {
        self.agent(name).view().snapshot.index_of(&read.query.topic())
    }

    /// How many [`Event::Conflict`]s an agent has reported.
    pub fn conflicts(&self, name: &str) -> u32 {
        self.hosts[name].conflicts
    }
}

impl Host {
    fn new(number: u128) -> Self {
        Self {
            number,
            datacenter: 1,
            id_changes: 0,
            address_changes: 0,
            place: number,
            is_cut_off: false,
            ahead: Duration::ZERO,
            alias: None,
            shell: None,
            is_client: false,
            disk: Disk::default(),
            installed: 0,
            incarnation: 0,
            replies: BTreeMap::new(),
            stats: None,
            stopped: false,
            conflicts: 0,
            backlog: None,
        }
    }

    fn agent(&self) -> Option<&Agent> {
        self.shell.as_ref().map(|it| &*it.agent)
    }

    fn node_id(&self) -> NodeId {
        let datacenter = u128::from(self.datacenter - 1) << 64;
        NodeId(Uuid::from_entropy(datacenter + self.number + 10_000 * self.id_changes))
    }

    fn ip(&self) -> String {
        format!("10.{}.{}.{}", self.address_changes, self.datacenter - 1, self.place)
    }
}

pub const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}
