//! A machine, its configuration and its disk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tribune_acl::{ClusterKey, ClusterKeys};
use tribune_api::acl;
use tribune_api::plan::Context;
use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::background::join::{Action, Joiner};
use tribune_core::config::{SEGMENT_META, Wan};
use tribune_core::{Agent, Config, Encryption, PoolKind};
use tribune_raft::{self as raft, Payload};
use tribune_shell::{Disk, Shell};
use tribune_state::entry::Envelope;
use tribune_state::{Format, Snapshot};

use super::network::Delivery;
use crate::time::SimTime;

/// A machine. Its number in the network is its address, so no address is used twice.
#[derive(Debug)]
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) id: NodeId,
    /// `None`: it has a client agent. Otherwise `bootstrap_expect`.
    pub(super) expect: Option<u64>,
    pub(super) disk: Disk,
    pub(super) max_format: Format,
    /// Its settings for requests. A start adds its name and the keys of the cluster.
    pub(super) context: Context,
    /// The machines in its `retry_join`. `None`: it looks up the name that all agents share.
    pub(super) told: Option<Vec<usize>>,
    /// The machines in its `retry_join_wan`. Without any, it has no WAN pool.
    pub(super) told_wan: Vec<usize>,
    /// Whether all traffic from and to it is lost.
    pub(super) is_cut_off: bool,
    /// Until then, the packets and exchanges of gossip from and to it are lost.
    pub(super) gossip_lost_until: SimTime,
    pub(super) process: Option<Process>,
    /// Why its last process has stopped by itself.
    pub(super) refusal: Option<String>,
    /// The kinds of the findings that its last process has reported.
    pub(super) findings: BTreeSet<String>,
}

/// A running agent with its shell.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) shell: Shell<Requester>,
    /// Unique in the network. It also names the connections that this process opens.
    pub(super) number: u64,
    pub(super) joiners: BTreeMap<PoolKind, Joiner>,
    /// When the timer fires. Timer events for other times are obsolete.
    pub(super) timer: SimTime,
    /// While it is frozen: what has arrived.
    pub(super) backlog: Option<Vec<Delivery>>,
}

/// Who waits for the reply to a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Requester {
    Joiner(PoolKind, Action),
    /// A client that writes the key with this number.
    Writer(u64),
    Operator,
    /// The operator, who asks for the findings.
    Diagnosis,
    /// A user who waits for the response.
    User,
    /// One of many clients that wait at the same time.
    Numbered(u64),
}

impl Process {
    pub(super) fn joiner(&mut self, pool: PoolKind) -> &mut Joiner {
        self.joiners.get_mut(&pool).expect("the process joins this pool")
    }

    /// The next action of a joiner.
    pub(super) fn poll_joiners(&mut self, now: Instant) -> Option<(PoolKind, Action)> {
        self.joiners.iter_mut().find_map(|(pool, joiner)| Some((*pool, joiner.poll(now)?)))
    }
}

impl Machine {
    pub(super) fn new(name: String, id: u64, expect: Option<u64>) -> Self {
        Self {
            name,
            id: NodeId(Uuid(id.into())),
            expect,
            disk: Disk::default(),
            max_format: Format::NEWEST,
            context: Context::new(DATACENTER, ""),
            told: None,
            told_wan: Vec::new(),
            is_cut_off: false,
            gossip_lost_until: SimTime(0),
            process: None,
            refusal: None,
            findings: BTreeSet::new(),
        }
    }

    /// Another machine with the configuration and a copy of the disk of this one.
    pub(super) fn copy(&self) -> Self {
        let (disk, told) = (self.disk.clone(), self.told.clone());
        Self { id: self.id, disk, told, ..Self::new(self.name.clone(), 0, self.expect) }
    }

    pub(super) const fn is_server(&self) -> bool {
        self.expect.is_some()
    }

    pub(super) fn datacenter(&self) -> &str {
        &self.context.datacenter
    }

    pub(super) fn agent(&self) -> Option<&Agent> {
        self.process.as_ref().map(|it| &*it.shell.agent)
    }

    /// Whether it runs, and is not frozen.
    pub(super) fn is_awake(&self) -> bool {
        self.process.as_ref().is_some_and(|it| it.backlog.is_none())
    }

    /// Whether its server has halted.
    pub(super) fn is_halted(&self) -> bool {
        self.is_server() && self.agent().is_some_and(|it| it.raft().is_halted())
    }

    /// A member tag of its agent.
    pub(super) fn tag(&self, name: &str) -> Option<&str> {
        let own = self.agent()?.members().find(|it| it.id == self.id)?;
        own.tags.get(name).map(|it| &**it)
    }

    /// The state of a server that would apply all that is on this disk.
    pub(super) fn stored_state(&self) -> Snapshot {
        let restored = self.disk.restored(SimTime::NEVER);
        let mut store = restored.store;
        for entry in restored.raft.entries.iter().filter(|it| self.disk.covered() < it.id.index) {
            if let Payload::Command(bytes) = &entry.payload {
                let (envelope, commands) = Envelope::decode(bytes).expect("the log has entries");
                store.apply_logged(entry.id.index, (envelope, &commands), None);
            }
        }
        store.snapshot()
    }

    /// The configuration for a start at `now`, as the machine with the number `n`.
    pub(super) fn config(&self, n: usize, raft: &raft::Config, now: SimTime) -> Config {
        let address = ip(n).to_string();
        let autopilot = tribune_state::Autopilot {
            server_stabilization_time: Duration::from_secs(1),
            ..tribune_state::Autopilot::default()
        };
        let mut context = Context { node: self.name.clone(), ..self.context.clone() };
        if self.is_server() && context.acl.mode != acl::Mode::Off {
            context.cluster_keys = ClusterKeys([ClusterKey([1; 32])].into());
        }
        let agent = tribune_local::Config {
            tagged_addresses: [("lan".to_owned(), address.clone())].into(),
            meta: [(SEGMENT_META.to_owned(), String::new())].into(),
            external_checks: true,
            check_update_interval: Duration::from_secs(10),
            ..tribune_local::Config::new(&self.name, self.id, &address)
        };
        let wan = (!self.told_wan.is_empty()).then(|| Wan {
            address: ip(n),
            port: WAN_PORT,
            gossip: tribune_gossip::Config::wan(),
            encryption: Encryption::Off,
        });
        Config {
            id: self.id,
            server: self.is_server(),
            name: self.name.clone(),
            agent,
            address,
            encryption: Encryption::Off,
            server_port: SERVER_PORT,
            serf_lan_port: GOSSIP_PORT,
            wan,
            datacenter: self.datacenter().into(),
            context: Arc::new(context),
            autopilot,
            gossip: tribune_gossip::Config::lan(self.datacenter()),
            version: "0.0.0".into(),
            revision: String::new(),
            build_date: String::new(),
            bootstrap_expect: self.expect.unwrap_or(0),
            raft: raft.clone(),
            hold_max: Duration::from_secs(7),
            write_max: Duration::from_secs(30),
            requests_max: 65_536,
            settle_max: Duration::from_millis(500),
            tombstone_ttl: Duration::from_secs(900),
            kv_replication: None,
            started: wall(now),
        }
    }
}

/// What all wall clocks show.
pub(super) fn wall(now: SimTime) -> WallTime {
    WallTime(1_700_000_000_000) + now.since(SimTime(0))
}

pub(super) fn ip(n: usize) -> IpAddr {
    [10, 0, 0, u8::try_from(n + 1).expect("a run has few machines")].into()
}

pub(super) fn gossip_address(n: usize) -> SocketAddr {
    (ip(n), GOSSIP_PORT).into()
}

pub(super) fn pool_address(pool: PoolKind, n: usize) -> SocketAddr {
    if pool == PoolKind::Lan { gossip_address(n) } else { (ip(n), WAN_PORT).into() }
}

pub(super) fn server_address(n: usize) -> String {
    SocketAddr::from((ip(n), SERVER_PORT)).to_string()
}

/// The number of the machine at an address.
pub(super) fn number_of(address: SocketAddr) -> Option<usize> {
    let IpAddr::V4(ip) = address.ip() else { return None };
    usize::from(ip.octets()[3]).checked_sub(1)
}

const DATACENTER: &str = "dc1";
const SERVER_PORT: u16 = 8_300;
const GOSSIP_PORT: u16 = 8_301;
const WAN_PORT: u16 = 8_302;
