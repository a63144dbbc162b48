//! The names, ids, addresses and configurations of hosts.

use std::net::SocketAddr;
use std::sync::Arc;

use tribune_api::plan::Context;
use tribune_base::id::{Index, LogId, NodeId, ServerId, Term, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_core::config::{SEGMENT_META, Wan};
use tribune_core::{Config, Encryption, PoolKind};
use tribune_raft::{Configuration, Entry, Payload};
use tribune_shell::Disk;
use tribune_state::mass_failure;

use super::Host;
use crate::plan::{Mode, Plan};

/// Returns the configuration of the agent on a host, without its access control.
pub(super) fn agent(host: &Host, plan: &Plan) -> Config {
    let (knobs, setup) = (&plan.knobs, &plan.setup);
    let (id, name, datacenter) = (host.id, &host.name, DATACENTERS[host.datacenter]);
    let address = gossip_address(host.place, host.subnet).ip().to_string();
    let (sync_interval, sync_retry) = knobs.sync;
    let agent = tribune_local::Config {
        sync_interval,
        sync_retry,
        meta: [(SEGMENT_META.to_owned(), String::new())].into(),
        ..tribune_local::Config::new(name, id, &address)
    };
    let reconnect_interval = knobs.reconnect;
    let at = pool_address(PoolKind::Wan, host.place, host.subnet);
    let gossip = tribune_gossip::Config::wan();
    let wan = Wan { address: at.ip(), port: at.port(), gossip, encryption: Encryption::Off };
    let context = Context::new(datacenter, name);
    Config {
        id,
        server: host.is_server,
        name: name.clone(),
        address,
        encryption: if setup.mode == Mode::Secure { Encryption::On } else { Encryption::Off },
        server_port: SERVER_PORT,
        serf_lan_port: GOSSIP_PORT,
        wan: (host.is_server && setup.secondary != 0).then_some(wan),
        datacenter: datacenter.into(),
        context: Arc::new(Context {
            kv_history: knobs.history.clone().map(|it| vec![it]),
            state_max: setup.quota.filter(|_| host.datacenter == 0).unwrap_or(context.state_max),
            mass_failure: plan.breaks_check().then_some(MASS_FAILURE),
            ..context
        }),
        autopilot: tribune_state::Autopilot::default(),
        gossip: tribune_gossip::Config {
            reconnect_interval,
            ..tribune_gossip::Config::lan(datacenter)
        },
        version: "0.0.0".into(),
        revision: String::new(),
        build_date: String::new(),
        // A server with an empty disk must not found another cluster.
        bootstrap_expect: if host.was_replaced { plan.servers as u64 } else { 0 },
        raft: knobs.raft.clone(),
        agent,
        hold_max: Duration::from_secs(7),
        write_max: Duration::from_secs(30),
        requests_max: 65_536,
        settle_max: Duration::from_millis(500),
        tombstone_ttl: Duration::from_secs(900),
        kv_replication: None,
        started: host.wall(Instant::START),
    }
}

/// Returns the disk of a host before its first start. The log of a server has the first configuration.
pub(crate) fn first_disk(n: usize, plan: &Plan) -> Disk {
    let secondary = plan.servers + plan.agents..plan.hosts();
    let Some(servers) = [0..plan.servers, secondary].into_iter().find(|it| it.contains(&n)) else {
        return Disk::default();
    };
    let voters = servers.map(|it| (server_id(it), server_address(it, 0)));
    let payload = Payload::Configuration(Box::new(Configuration::of_voters(voters)));
    Disk::beginning(Entry { id: LogId::new(Term(1), Index(1)), payload })
}

/// Returns the node name of a host: `n1`, `n2`, … for servers, `a1`, `a2`, … for client agents, and `r1`, `r2`, …
/// for the servers of the secondary datacenter.
pub(crate) fn name(n: usize, plan: &Plan) -> String {
    match n.checked_sub(plan.servers) {
        None => format!("n{}", n + 1),
        Some(agent) if plan.agents <= agent => format!("r{}", agent - plan.agents + 1),
        Some(agent) if plan.duplicate_name && agent + 1 == plan.agents => "a1".to_owned(),
        Some(agent) => format!("a{}", agent + 1),
    }
}

pub(crate) const fn node_id(n: usize) -> NodeId {
    NodeId(Uuid(n as u128 + 1))
}

/// Returns the id that a server draws on a new disk. The last byte stays the number of its host.
pub(crate) const fn next_id(NodeId(Uuid(id)): NodeId) -> NodeId {
    NodeId(Uuid(id + 256))
}

pub(crate) const fn server_id(n: usize) -> ServerId {
    ServerId(n as u128 + 1)
}

pub(crate) fn server_address(n: usize, subnet: u8) -> String {
    format!("10.0.{subnet}.{}:{SERVER_PORT}", n + 1)
}

pub(super) fn gossip_address(n: usize, subnet: u8) -> SocketAddr {
    let last = u8::try_from(n + 1).expect("a plan has few hosts");
    SocketAddr::from(([10, 0, subnet, last], GOSSIP_PORT))
}

/// Returns the address of a host in a pool.
pub(crate) fn pool_address(pool: PoolKind, n: usize, subnet: u8) -> SocketAddr {
    let lan = gossip_address(n, subnet);
    if pool == PoolKind::Lan { lan } else { SocketAddr::new(lan.ip(), WAN_PORT) }
}

/// Returns the number of the host that has this IP address now.
pub(super) fn host_at(hosts: &[Host], address: SocketAddr) -> Option<usize> {
    let SocketAddr::V4(address) = address else { return None };
    let [10, 0, subnet, last] = address.ip().octets() else { return None };
    let place = usize::from(last.checked_sub(1)?);
    hosts.iter().position(|it| (it.place, it.subnet) == (place, subnet))
}

/// The default settings.
const MASS_FAILURE: mass_failure::Settings = mass_failure::Settings {
    keeps: false,
    percent: 50,
    instances_min: 3,
    window: Duration::from_secs(30),
    duration: Duration::from_secs(300),
};

const SERVER_PORT: u16 = 8_300;
const GOSSIP_PORT: u16 = 8_301;
const WAN_PORT: u16 = 8_302;

/// The names of the datacenters.
pub(crate) const DATACENTERS: [&str; 2] = ["dc1", "dc2"];
