//! A simulated agent: the production driver and its edges on a simulated network and disk.

use std::future::ready;
use std::io::Cursor;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tribune_agent::agent::settings as production;
use tribune_api::acl::{self, AgentToken};
use tribune_api::dns;
use tribune_api::plan::Context;
use tribune_base::id::{NodeId, Uuid};
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::background::join::{self, RetryPolicy};
use tribune_core::call::Source;
use tribune_core::config::Wan;
use tribune_core::saved_cache;
use tribune_core::start::{CacheSource, Start};
use tribune_core::{Agent, Config, PoolKind, Restored};
use tribune_io::clock::Clock;
use tribune_io::disk::raft_log;
use tribune_io::disk::wal::Wal as _;
use tribune_io::driver::{Driver, Parts};
use tribune_io::edge::dns::{Catalog, Settings, serve_udp};
use tribune_io::edge::http::{self, Api};
use tribune_io::edge::protection::Protection;
use tribune_io::edge::xds;
use tribune_io::entropy::Ids;
use tribune_io::gossip::Guard;
use tribune_io::handle::AgentHandle;
use tribune_io::join::{Target, stay_joined};
use tribune_io::limit::Connections;
use tribune_io::net::Net as _;
use tribune_io::rpc::{Limits, Preamble, Rpc};
use tribune_io::tls::certificate::Node;
use tribune_io::tls::issue::{Authority, Key, Subject};
use tribune_io::tls::{self, AgentTls, Material};
use tribune_state::{Format, Store};

use super::checks::SimChecks;
use super::client::TOKEN;
use super::disk::{Disk, Found};
use super::dns_client::DNS_PORT;
use super::net::TurmoilNet;

/// The HTTP port of simulated agents.
pub const HTTP_PORT: u16 = 8_500;

/// The port at which client agents serve xDS.
pub(super) const XDS_PORT: u16 = 18_000;

/// The port for RPC between agents.
pub const RPC_PORT: u16 = 8_300;

/// The port for gossip within a datacenter.
pub const GOSSIP_PORT: u16 = 8_301;

/// The port for gossip between the servers of all datacenters.
pub const WAN_PORT: u16 = 8_302;

/// A host with one agent: its configuration, and the parts that survive a crash.
#[derive(Clone, Debug)]
pub struct Host {
    /// The name of the host, and of the node in the catalog.
    pub name: String,
    /// The seed of all its random numbers.
    pub seed: u64,
    /// Its disk.
    pub disk: Disk,
    /// Its network.
    pub net: TurmoilNet,
    /// The results of its health checks.
    pub checks: SimChecks,
    /// The number of entries between two snapshots. It is small, so that a run has many snapshots.
    pub snapshot_entries_min: u64,
    /// The number of entries that are kept after a snapshot. It is small, so that slow followers need
    /// the snapshot.
    pub trailing_entries_max: u64,
    /// Its datacenter: `dc` and a number.
    pub datacenter: String,
    /// The names of all servers in its datacenter, including its own if it is a server.
    pub servers: Vec<String>,
    /// The names of servers in other datacenters that it joins.
    pub wan_servers: Vec<String>,
    /// Whether it is a client agent.
    pub client: bool,
    /// How long a write may wait for a quorum.
    pub write_max: Duration,
    /// Access to the running agent.
    pub agent: AgentAccess,
}

/// The settings of an agent that only some scenarios change.
#[derive(Clone, Debug, Default)]
pub(crate) struct Profile {
    pub(crate) acl: acl::Settings,
    /// The memory budget in bytes.
    pub(crate) budget: Option<usize>,
    /// With an authority, agents need TLS and its certificates for all their connections to each other.
    pub(crate) authority: Option<Arc<Authority>>,
    /// With these, the agent has its production timers and its saved cache. They replace `acl`.
    pub(crate) settings: Option<Arc<tribune_agent::config::Config>>,
}

/// The settings of the parts of an agent.
struct Setup {
    config: Config,
    dns: dns::Config,
    rpc: Rpc,
    /// `retry_interval` and `retry_interval_wan`
    retry_intervals: (Duration, Duration),
}

/// Access to a running agent for the simulator.
#[derive(Clone, Debug, Default)]
pub struct AgentAccess(Arc<Mutex<Option<AgentHandle>>>);

impl AgentAccess {
    /// Whether the agent is the leader.
    pub fn leads(&self) -> bool {
        self.lock().as_ref().is_some_and(|it| it.view().freshness.leads)
    }

    /// The newest view, while the agent runs.
    pub(super) fn view(&self) -> Option<Arc<tribune_core::View>> {
        self.lock().as_ref().map(|it| Arc::clone(&it.view()))
    }

    /// The agent, while it runs.
    pub(crate) fn handle(&self) -> Option<AgentHandle> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<AgentHandle>> {
        self.0.lock().expect("a simulation has one thread")
    }
}

impl Host {
    /// Creates a host for a server that is alone in the first datacenter.
    pub fn new(name: String, seed: u64) -> Self {
        let seed = Rng::stream(seed, &name).draw();
        Self {
            seed,
            disk: Disk::new(seed),
            net: TurmoilNet::default(),
            checks: SimChecks::default(),
            snapshot_entries_min: 64,
            trailing_entries_max: 16,
            datacenter: "dc1".into(),
            servers: vec![name.clone()],
            wan_servers: Vec::new(),
            client: false,
            write_max: Duration::from_secs(30),
            agent: AgentAccess::default(),
            name,
        }
    }

    /// Starts the agent from its disk, and runs it until the host crashes or the agent stops.
    ///
    /// # Errors
    ///
    /// The agent stopped by itself, or its disk could not be read.
    pub async fn run(self) -> turmoil::Result {
        self.run_with(acl::Settings::default()).await
    }

    /// Like [`run`](Self::run), with these settings for access control.
    pub(super) async fn run_with(self, acl: acl::Settings) -> turmoil::Result {
        self.run_as(Profile { acl, ..Profile::default() }).await
    }

    /// The same with all settings.
    pub(crate) async fn run_as(mut self, profile: Profile) -> turmoil::Result {
        self.net = self.net.at(turmoil::lookup(self.name.as_str()));
        let (events, wal_events) = mpsc::unbounded_channel();
        let (wal, storage, mut found) = self.disk.start(events);
        let mut saved_cache = found.files.remove(saved_cache::PATH).map(Cursor::new);
        let Setup { config, dns, rpc, retry_intervals } = match &profile.settings {
            Some(settings) => self.production_setup(settings),
            None => self.setup(profile.acl),
        };
        // Each start has its own seed, so that random numbers and ids differ from those before.
        let seed = Rng::stream(self.seed, &format!("life {}", self.disk.life())).draw();
        let mut listeners = vec![
            self.net.listen(any_address(RPC_PORT)).await?,
            self.net.listen(any_address(GOSSIP_PORT)).await?,
        ];
        let (dns, mut wan) = (Settings::new(dns), None);
        if config.wan.is_some() {
            listeners.push(self.net.listen(any_address(WAN_PORT)).await?);
            wan = Some((self.net.bind(any_address(WAN_PORT)).await?, Guard::default()));
        }
        let protection = Protection::default().with_memory(profile.budget.unwrap_or(usize::MAX));
        let parts = Parts {
            protection: protection.into(),
            wal,
            wal_events,
            storage,
            checks: self.checks.clone(),
            net: self.net.clone(),
            rpc,
            listeners,
            gossip: self.net.bind(any_address(GOSSIP_PORT)).await?,
            guard: Guard::default(),
            wan,
            seed,
            ids: Ids::seeded(seed),
            edge: Handle::current(),
            dns: dns.clone(),
        };
        if let Some(authority) = &profile.authority {
            parts.rpc.set_tls(self.tls(authority)?);
        }
        let settings = profile.settings.as_deref();
        let file = saved_cache.as_mut().map(|it| it as _);
        let start = Start {
            seed,
            now: Instant::START,
            max_format: Format::NEWEST,
            entropy: Some(parts.ids.draw()),
            log: parts.wal.state(),
            has_join_addresses: settings.is_some_and(production::has_join_addresses),
            is_read_replica: false,
            security: None,
            cache: settings.and_then(production::cache_source).map(|it| CacheSource { file, ..it }),
        };
        let started = Agent::start(config, restored(found)?, start);
        let (driver, handle) = Driver::start(started, Clock::simulated(), parts);
        *self.agent.lock() = Some(handle.clone());
        let catalog = Arc::new(Catalog::new(handle.clone(), dns, None));
        let packets = self.net.bind(any_address(DNS_PORT)).await?;
        tokio::spawn(serve_udp(packets, catalog, seed));
        self.join_pools(&handle, retry_intervals);
        let _running = self.serve_clients(handle).await?;
        Err(driver.run().await.into())
    }

    /// The names in its `retry_join`. A single server has none.
    pub(crate) fn retry_join(&self) -> &[String] {
        if self.client || 1 < self.servers.len() { &self.servers } else { &[] }
    }

    fn join_pools(&self, agent: &AgentHandle, (lan, wan): (Duration, Duration)) {
        if !self.retry_join().is_empty() {
            tokio::spawn(join(
                agent.clone(),
                PoolKind::Lan,
                self.client,
                self.retry_join().to_vec(),
                lan,
            ));
        }
        if self.is_in_wan() {
            tokio::spawn(join(agent.clone(), PoolKind::Wan, false, self.wan_servers.clone(), wan));
        }
    }

    /// Serves HTTP, and at a client agent xDS, until the result is dropped.
    async fn serve_clients(&self, agent: AgentHandle) -> turmoil::Result<watch::Sender<bool>> {
        let api = Arc::new(Api {
            agent,
            headers: Vec::new(),
            connections: Connections::new(0, 0),
            head_len_max: *http::HEAD_LEN.end(),
            timeouts: http::Timeouts::default(),
            reloads: None,
            log: None,
            join_port: GOSSIP_PORT,
            join_port_wan: WAN_PORT,
            date: false,
        });
        let listener = self.net.listen(any_address(HTTP_PORT)).await?;
        let (running, stop) = watch::channel(false);
        tokio::spawn(http::listen(listener, Arc::clone(&api), stop.clone()));
        if self.client {
            let server = xds::Server::new(api, dns::Config::new(&self.datacenter), Vec::new());
            tokio::spawn(xds::listen(self.net.listen(any_address(XDS_PORT)).await?, server, stop));
        }
        Ok(running)
    }

    /// Crashes the host.
    pub fn crash(&self, sim: &mut turmoil::Sim<'_>) {
        self.net.crash();
        sim.crash(self.name.as_str());
        *self.agent.lock() = None;
    }

    /// Issues a certificate like that of a secure agent. TLS checks its dates by the real clock.
    fn tls(&self, authority: &Authority) -> turmoil::Result<AgentTls> {
        let (datacenter, name) = (self.datacenter.clone(), self.name.clone());
        let role = if self.client { "client" } else { "server" };
        let subject = Subject {
            names: vec![format!("{role}.{datacenter}.consul")],
            addresses: Vec::new(),
            node: Some(Node { datacenter, is_server: !self.client, name, id: self.id() }),
        };
        let (key, validity) =
            (Key::generate(), (tribune_io::clock::wall(), Duration::from_hours(24)));
        let certificate = authority.issue(&subject, &key.public, validity)?;
        let material =
            Material::from_pem(&authority.certificate, Some((&certificate, &key.private.0)));
        let settings = tls::Settings {
            verify_incoming: true,
            verify_outgoing: true,
            verify_server_hostname: true,
            ..tls::Settings::default()
        };
        Ok(AgentTls::new(&settings, &material.ok_or("the certificate is invalid")?, "consul")?)
    }

    const fn is_in_wan(&self) -> bool {
        !self.client && !self.wan_servers.is_empty()
    }

    /// Returns the node id, which stays the same in all starts.
    fn id(&self) -> NodeId {
        let number = |it: &str| it.trim_start_matches("dc").parse::<u128>().unwrap_or_default();
        let server = self.servers.iter().position(|it| *it == self.name);
        let digits = self.name.rsplit(|it: char| !it.is_ascii_digit()).next();
        let other = || digits.map_or(0, number) + 100;
        let own = server.map_or_else(other, |it| it as u128 + 1);
        NodeId(Uuid::from_entropy((number(&self.datacenter) - 1) * 1_000 + own))
    }

    /// Derives the setup as the binary does.
    fn production_setup(&self, settings: &tribune_agent::config::Config) -> Setup {
        let (mut settings, ip) = (settings.clone(), turmoil::lookup(self.name.as_str()));
        (settings.advertise_addr, settings.advertise_addr_wan) = (ip, ip);
        let id = settings.node_id.expect("a scenario gives each node an id");
        let (context, open) =
            (Arc::new(production::context(&settings)), tribune_core::Encryption::Off);
        let started = STARTED + super::now();
        let mut config = production::agent(&settings, context, id, (open, open), started);
        config.raft.append_bytes_max = APPEND_BYTES_MAX;
        Setup {
            config,
            dns: production::dns(&settings),
            rpc: production::rpc(&settings, id, Limits::default()),
            retry_intervals: (settings.join.retry_interval, settings.join.retry_interval_wan),
        }
    }

    fn setup(&self, acl: acl::Settings) -> Setup {
        Setup {
            config: self.config(acl),
            dns: dns::Config::new(&self.datacenter),
            rpc: Rpc::new(Preamble::new(self.id().into(), &self.datacenter), Limits::default()),
            retry_intervals: (RETRY_INTERVAL, RETRY_INTERVAL),
        }
    }

    fn config(&self, acl: acl::Settings) -> Config {
        let id = self.id();
        let raft = tribune_raft::Config {
            snapshot_entries_min: self.snapshot_entries_min,
            trailing_entries_max: self.trailing_entries_max,
            append_bytes_max: APPEND_BYTES_MAX,
            // Small enough for a snapshot to take several pieces.
            chunk_len_max: 1 << 10,
            chunk_window_max: 4 << 10,
            ..tribune_raft::Config::lan(1).with_fast_failover()
        };
        let ip = turmoil::lookup(self.name.as_str());
        let wan = self.is_in_wan().then(|| Wan {
            address: ip,
            port: WAN_PORT,
            gossip: tribune_gossip::Config::wan(),
            encryption: tribune_core::Encryption::Off,
        });
        Config {
            id,
            server: !self.client,
            name: self.name.clone(),
            address: ip.to_string(),
            server_port: RPC_PORT,
            serf_lan_port: GOSSIP_PORT,
            encryption: tribune_core::Encryption::Off,
            wan,
            datacenter: self.datacenter.clone(),
            version: "0.0.0".into(),
            revision: String::new(),
            build_date: String::new(),
            context: Arc::new(Context { acl, ..Context::new(&self.datacenter, &self.name) }),
            bootstrap_expect: if self.client { 0 } else { self.servers.len() as u64 },
            autopilot: tribune_state::Autopilot::default(),
            gossip: tribune_gossip::Config {
                reconnect_interval: Duration::from_secs(5),
                ..tribune_gossip::Config::lan(self.datacenter.as_str())
            },
            raft,
            agent: tribune_local::Config::new(&self.name, id, &self.name),
            hold_max: Duration::from_secs(7),
            write_max: self.write_max,
            requests_max: 65_536,
            settle_max: Duration::from_millis(500),
            tombstone_ttl: Duration::from_secs(900),
            kv_replication: None,
            started: STARTED + super::now(),
        }
    }
}

/// The access control of a run. With an even seed, agents deny all requests that lack the token of the clients.
pub(crate) fn access(seed: u64) -> acl::Settings {
    let closed = acl::Settings {
        mode: acl::Mode::Enforcing,
        default: tribune_acl::Access::Deny,
        initial_management: Some(TOKEN.into()),
        tokens: [(AgentToken::Dns, TOKEN.into())].into(),
        ..acl::Settings::default()
    };
    if seed.is_multiple_of(2) { closed } else { acl::Settings::default() }
}

/// Joins a pool at the hosts with these names, as `retry_join` does. These agents store no members.
async fn join(
    agent: AgentHandle,
    pool: PoolKind,
    is_client: bool,
    others: Vec<String>,
    interval: Duration,
) {
    let port = if pool == PoolKind::Lan { GOSSIP_PORT } else { WAN_PORT };
    let addresses = |target, _| {
        let names = others.iter().filter(|_| target != Target::Source(Source::Stored));
        ready(Ok(names.map(|it| SocketAddr::new(turmoil::lookup(it.as_str()), port)).collect()))
    };
    let retry = RetryPolicy { interval, intervals_max: 0 };
    let settings = join::Settings { is_client, has_names: true, has_commands: false, retry };
    let why = stay_joined(&agent, pool, settings, 0, addresses, || {}).await;
    unreachable!("an agent without `retry_max` gives up: {why}");
}

/// `retry_interval`
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Small enough for the simulated disk.
const APPEND_BYTES_MAX: usize = 32 << 10;

/// The wall clock at the beginning of a run.
const STARTED: WallTime = WallTime(1_700_000_000_000);

fn any_address(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)
}

fn restored(found: Found) -> turmoil::Result<Restored> {
    let (meta, len, store) = match found.snapshot {
        Some((meta, chunks)) => {
            let len = chunks.iter().map(|it| it.len() as u64).sum();
            (Some(meta), len, Store::restore(chunks)?)
        }
        None => (None, 0, Store::default()),
    };
    let files = found.files.into_iter().map(|(name, bytes)| tribune_local::PersistedFile {
        name,
        bytes,
        age: Duration::ZERO,
    });
    let raft = raft_log::restored(&found.log, meta, len)?;
    Ok(Restored { store, raft, files: files.collect(), ..Restored::default() })
}
