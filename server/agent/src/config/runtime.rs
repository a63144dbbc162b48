//! The validated configuration of an agent, with all defaults and resolved addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use tribune_api::admission::HttpAdmission;
use tribune_api::agent::{LogLevel, Telemetry};
use tribune_api::dns::{Recursors, Soa};
use tribune_base::id::NodeId;
use tribune_core::config::KvReplication;
use tribune_io::backup::file::Schedule;
use tribune_io::disk::rotate::Rotation;
use tribune_io::edge::http::Timeouts;
use tribune_io::edge::protection::{Rates, SinkConfig};
use tribune_io::gossip::Key;
use tribune_io::rpc::GossipNetworks;
use tribune_io::tls::Connector;
use tribune_local::ScriptChecks;
use tribune_state::kv_history::Rule;
use tribune_state::{Autopilot, Format};

use super::schema::Setting;
use super::tls::Tls;
use super::{KeyUse, MetricsSink, WatchedFiles};

/// A valid configuration. [`Sources::build`](super::Sources::build) is the only way to create one.
#[derive(Clone, Debug)]
pub struct Config {
    /// Development mode: no data on disk, short timeouts and a verbose log.
    pub dev: bool,
    /// The name of this agent. The default is the name of the host.
    pub node_name: String,
    /// The id of this agent. `None` means the one in the data directory, or a new one.
    pub node_id: Option<NodeId>,
    /// Whether a new node id is random rather than derived from the host.
    pub disable_host_node_id: bool,
    /// Metadata of this node in the catalog.
    pub node_meta: BTreeMap<String, String>,
    /// Additional addresses of this node in the catalog.
    pub tagged_addresses: BTreeMap<String, String>,
    /// The datacenter of this agent, in lower case.
    pub datacenter: String,
    /// The datacenter that owns the data shared by all datacenters. The default is the agent's own.
    pub primary_datacenter: String,
    /// The directory for the agent's state. `None` in development mode, which stores nothing.
    pub data_dir: Option<PathBuf>,
    /// The file for the process id.
    pub pid_file: Option<PathBuf>,

    /// Whether this agent is a server. Otherwise it is a client agent.
    pub server: bool,
    /// How many servers to wait for before the first election. 0 means to join an existing cluster, and 1
    /// to start a cluster alone, like `bootstrap = true`.
    pub bootstrap_expect: u32,
    /// Whether this server must not get a vote.
    pub(crate) read_replica: bool,

    /// The address on which the agent listens for other agents. May be unspecified (all interfaces).
    pub bind_addr: IpAddr,
    /// The address at which agents of the same datacenter reach this one. Never unspecified.
    pub advertise_addr: IpAddr,
    /// The address at which servers of other datacenters reach this one. Never unspecified.
    pub advertise_addr_wan: IpAddr,
    /// Whether answers about nodes of other datacenters contain their WAN addresses.
    pub translate_wan_addrs: bool,
    /// The listen address for gossip in the LAN pool. The default is [`bind_addr`](Self::bind_addr).
    pub serf_lan_addr: IpAddr,
    /// The listen address for gossip in the WAN pool. The default is [`bind_addr`](Self::bind_addr).
    pub serf_wan_addr: IpAddr,
    /// The port of each listener.
    pub ports: Ports,
    /// The listen addresses for DNS. Empty if it is off.
    pub dns_listen: Vec<SocketAddr>,
    /// The listen addresses for HTTP. Empty if it is off.
    pub http_listen: Vec<Listen>,
    /// The listen addresses for HTTPS. Empty if it is off.
    pub https_listen: Vec<SocketAddr>,
    /// The listen addresses for gRPC programs and Envoy. Empty if xDS is off.
    pub(crate) xds_listen: Vec<XdsListen>,
    /// Certificates, and which connections need them.
    pub tls: Tls,

    /// The members to join, and the pauses between attempts.
    pub join: Join,
    /// Which signals make the agent leave the cluster, and how long leaving may take.
    pub leave: Leave,
    /// Timing of Raft and the size of its log.
    pub raft: Raft,
    /// The newest format that a server announces and opens.
    pub(crate) max_format: Format,
    /// The length of new segments of the log, in bytes.
    pub(crate) segment_len: u64,
    /// Settings for replicating keys from another datacenter, if configured.
    pub kv_replication: Option<KvReplication>,
    /// The rules for the history of keys. `None` keeps those of the cluster.
    pub kv_history: Option<Vec<Rule>>,
    /// Access control.
    pub acl: tribune_api::acl::Settings,
    /// The engine of containers, and their registration.
    pub containers: super::Containers,
    /// The backups that this server takes while it leads, if configured.
    pub backup: Option<Schedule>,
    pub(crate) backup_command: Option<BackupCommand>,
    /// The initial autopilot settings of a new cluster.
    pub autopilot: Autopilot,
    /// Timing of gossip in the LAN pool.
    pub gossip_lan: Gossip,
    /// Timing of gossip in the WAN pool.
    pub gossip_wan: Gossip,
    /// The networks from which the pools accept gossip.
    pub gossip_networks: GossipNetworks,
    /// Encryption of gossip.
    pub encrypt: Encrypt,
    /// The level, the format and the destinations of the log.
    pub log: Log,
    /// The names and filters of metrics.
    pub telemetry: Telemetry,
    /// The services to which the agent sends its metrics.
    pub metrics_sinks: Vec<MetricsSink>,
    /// The files whose changes cause a reload, if `auto_reload_config` is set.
    pub(crate) auto_reload: Option<WatchedFiles>,
    /// The keys that the sources have set, and their effects.
    pub keys: Vec<KeyUse>,
    /// Settings of the DNS server.
    pub dns: Dns,
    /// Settings of the HTTP server.
    pub http: Http,
    /// Settings of the web interface.
    pub ui: Ui,
    /// Limits for clients and other agents.
    pub limits: Limits,
    /// The limits on requests per second.
    pub rates: Rates,
    /// The files of the audit log.
    pub audit: Vec<SinkConfig>,
    /// Settings for all health checks.
    pub check: Check,
    /// External nodes, mass failures and the service mesh.
    pub catalog: super::Catalog,

    /// How long a blocking query waits if it does not specify a time.
    pub default_query_time: Duration,
    /// The maximum time that a blocking query may wait.
    pub max_query_time: Duration,
    /// How stale a read by DNS or a prepared query may be.
    pub discovery_max_stale: Duration,
    /// How long a request waits for a leader.
    pub rpc_hold_timeout: Duration,
    /// The minimum time to live of a session.
    pub session_ttl_min: Duration,
    /// Whether network coordinates are disabled.
    pub disable_coordinates: bool,
    /// Whether the agent ignores the commands of `exec`.
    pub disable_remote_exec: bool,

    /// Opens the connections of health checks.
    pub check_connector: Connector,
    /// Service definitions (`service` and `services`), unparsed.
    pub services: Vec<Definition>,
    /// Check definitions (`check` and `checks`), unparsed.
    pub checks: Vec<Definition>,
    /// Watches (`watches`), unparsed.
    pub watches: Vec<Definition>,
    /// The values of settings whose changes need a restart.
    pub(crate) fixed: BTreeMap<&'static str, Setting>,
    /// Keys of the original that this version does not support. The agent logs a warning for each.
    pub unsupported: Vec<Unsupported>,
    /// Warnings about valid settings that are probably mistakes. The agent logs each of them.
    pub warnings: Vec<String>,
}

impl Config {
    /// Whether a listener has the settings of `tls.https`.
    pub(crate) fn serves_tls(&self) -> bool {
        !self.https_listen.is_empty() || self.xds_listen.iter().any(|it| it.has_tls)
    }

    /// Returns the keys whose new values in `newer` need a restart to take effect.
    pub fn needing_restart(&self, newer: &Self) -> Vec<&'static str> {
        let paths: BTreeSet<_> = self.fixed.keys().chain(newer.fixed.keys()).copied().collect();
        let changed = |it: &&str| self.fixed.get(it) != newer.fixed.get(it);
        paths.into_iter().filter(changed).collect()
    }
}

/// Settings for the encryption of gossip.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Encrypt {
    /// The first key of each pool. A keyring on disk has priority over it.
    pub key: Option<Key>,
    /// Whether unencrypted incoming messages are dropped. Off while encryption is being introduced.
    pub verify_incoming: bool,
    /// Whether all outgoing messages are encrypted. Off while encryption is being introduced.
    pub verify_outgoing: bool,
    /// Whether the keyring is stored on disk. Off in development mode.
    pub keyring_file: bool,
}

/// A listen address.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Listen {
    /// A TCP port.
    Tcp(SocketAddr),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

/// A listen address for xDS.
#[derive(Clone, Debug)]
pub(crate) struct XdsListen {
    pub(crate) address: Listen,
    pub(crate) has_tls: bool,
}

impl XdsListen {
    pub(crate) const fn plain(address: Listen) -> Self {
        Self { address, has_tls: false }
    }
}

/// What runs after each scheduled backup.
#[derive(Clone, Debug)]
pub(crate) struct BackupCommand {
    /// A line for the shell, which may have credentials.
    pub(crate) line: tribune_base::secret::Secret,
    pub(crate) timeout: Duration,
}

/// The port numbers. `None` means that a listener is off.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Ports {
    /// DNS, over UDP and TCP.
    pub dns: Option<u16>,
    /// The HTTP API.
    pub http: Option<u16>,
    /// RPC between agents.
    pub server: u16,
    /// Gossip inside the datacenter.
    pub serf_lan: u16,
    /// Gossip between datacenters.
    pub serf_wan: Option<u16>,
}

/// A source of addresses to join.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum JoinSource {
    /// `host` or `host:port`.
    Address(String),
    /// `exec=COMMAND`: a shell command that prints addresses.
    Command(String),
    /// `provider=NAME ...`: a cloud, Kubernetes or SRV records.
    Provider(tribune_cloud::join::Provider),
}

/// The members to join, for both gossip pools.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Join {
    /// Members of the LAN pool to join at the start. The agent stops if none answers.
    pub start_join: Vec<JoinSource>,
    /// Members of the WAN pool to join at the start. The agent stops if none answers.
    pub start_join_wan: Vec<JoinSource>,
    /// Members of the LAN pool to join, with retries until one answers.
    pub retry_join: Vec<JoinSource>,
    /// Members of the WAN pool to join, with retries until one answers.
    pub retry_join_wan: Vec<JoinSource>,
    /// The interval between attempts in the LAN pool.
    pub retry_interval: Duration,
    /// The interval between attempts in the WAN pool.
    pub retry_interval_wan: Duration,
    /// After how many intervals to give up in the LAN pool. 0 means never.
    pub retry_max: u32,
    /// After how many intervals to give up in the WAN pool. 0 means never.
    pub retry_max_wan: u32,
    /// Whether to rejoin at the start after the agent has left the cluster.
    pub rejoin_after_leave: bool,
    /// How long the LAN pool keeps a failed member. `None` means the default of the pool.
    pub reconnect_timeout: Option<Duration>,
    /// How long the WAN pool keeps a failed member. `None` means the default of the pool.
    pub reconnect_timeout_wan: Option<Duration>,
}

/// How the agent reacts to signals.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Leave {
    /// Whether the agent leaves the cluster on SIGTERM. The default is true for client agents.
    pub on_terminate: bool,
    /// Whether the agent stops on SIGINT without leaving. The default is true for servers.
    pub skip_on_interrupt: bool,
    /// How long a leaving server continues to answer requests.
    pub drain_time: Duration,
}

/// Timing of Raft and the size of its log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Raft {
    /// The election timeout in seconds, from 1 to 10.
    pub multiplier: u32,
    /// Whether an unreachable leader is replaced before the election timeout.
    pub fast_failover: bool,
    /// The number of log entries after which a snapshot is taken.
    pub snapshot_threshold: u64,
    /// The interval between checks whether a snapshot is due.
    pub snapshot_interval: Duration,
    /// The number of log entries to keep behind a snapshot, for followers that lag.
    pub trailing_logs: u64,
    /// The pause before each pass of the scrub.
    pub scrub_interval: Duration,
}

/// Gossip settings of one pool. `None` means the default of the pool.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Gossip {
    /// The interval between rounds of gossip.
    pub gossip_interval: Option<Duration>,
    /// The number of members that receive the messages of a round.
    pub gossip_nodes: Option<u32>,
    /// The interval between probes.
    pub probe_interval: Option<Duration>,
    /// The timeout of a probe.
    pub probe_timeout: Option<Duration>,
    /// How often a message is retransmitted, as a multiple of the logarithm of the pool's size.
    pub retransmit_mult: Option<u32>,
    /// How long a suspected member can refute the suspicion, in probe intervals times that logarithm.
    pub suspicion_mult: Option<u32>,
}

impl Gossip {
    /// Returns `defaults` with the gossip settings that the configuration overrides.
    pub(crate) fn applied_to(
        &self,
        defaults: tribune_gossip::Config,
        reconnect_timeout: Option<Duration>,
    ) -> tribune_gossip::Config {
        tribune_gossip::Config {
            gossip_interval: self.gossip_interval.unwrap_or(defaults.gossip_interval),
            gossip_nodes: self.gossip_nodes.map_or(defaults.gossip_nodes, |it| it as usize),
            probe_interval: self.probe_interval.unwrap_or(defaults.probe_interval),
            probe_timeout: self.probe_timeout.unwrap_or(defaults.probe_timeout),
            retransmit_mult: self.retransmit_mult.unwrap_or(defaults.retransmit_mult),
            suspicion_mult: self.suspicion_mult.unwrap_or(defaults.suspicion_mult),
            reconnect_timeout: reconnect_timeout.unwrap_or(defaults.reconnect_timeout),
            packet_overhead: tribune_io::gossip::OVERHEAD,
            ..defaults
        }
    }
}

/// The level, the format and the destinations of the log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Log {
    /// The lowest level to log.
    pub level: LogLevel,
    /// Whether each line is a JSON object.
    pub json: bool,
    /// The file that gets the lines besides standard output.
    pub file: Option<Rotation>,
    /// The number of the facility, if syslog gets the lines too.
    pub syslog_facility: Option<u8>,
}

/// Settings of the DNS server. The field names are those of `dns_config`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Dns {
    /// The domain, in lower case and without leading or trailing dots.
    pub domain: String,
    /// A second domain with the same content.
    pub alt_domain: Option<String>,
    /// The servers that answer queries for other domains.
    pub recursors: Recursors,
    /// Whether any server may answer, even one that lags behind the leader.
    pub allow_stale: bool,
    /// How stale such an answer may be.
    pub max_stale: Duration,
    /// The maximum number of A and AAAA records in an answer. 0 means no limit.
    pub a_record_limit: usize,
    /// The maximum number of records in the answer to a UDP query without EDNS.
    pub udp_answer_limit: usize,
    /// Whether the compression of names is disabled.
    pub disable_compression: bool,
    /// Whether the flag TC is set in truncated answers.
    pub enable_truncate: bool,
    /// Whether instances with warnings are omitted like failing ones.
    pub only_passing: bool,
    /// The time to live of records for nodes.
    pub node_ttl: Duration,
    /// The time to live of records for services. A key is a name, a prefix that ends in `*`, or `*` for
    /// all.
    pub service_ttl: BTreeMap<String, Duration>,
    /// Whether the additional section contains node metadata.
    pub enable_additional_node_meta_txt: bool,
    /// The timers in the SOA record.
    pub soa: Soa,
}

/// Settings of the HTTP server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Http {
    /// Headers to add to each response.
    pub response_headers: BTreeMap<String, String>,
    /// Blocked endpoints, and the networks from which writes are allowed.
    pub admission: HttpAdmission,
    /// The maximum size of a request's head, in bytes.
    pub max_header_bytes: usize,
    /// The time limits of connections.
    pub timeouts: Timeouts,
    /// Whether JSON is indented by default. True in development mode.
    pub pretty: bool,
    /// Owner and permissions of Unix sockets.
    pub unix_socket: UnixSocket,
}

/// Owner and permissions of a Unix socket. `None` keeps the default of the system.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct UnixSocket {
    /// The number or name of the user.
    pub user: Option<String>,
    /// The number or name of the group.
    pub group: Option<String>,
    /// The permission bits.
    pub mode: Option<u32>,
}

/// The web interface.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Ui {
    /// Whether the web interface is served. True in development mode.
    pub enabled: bool,
    /// The URL path of the web interface, which starts and ends with a slash.
    pub content_path: String,
    /// The template for the URL of a service's dashboard.
    pub dashboard_url: Option<String>,
}

/// Limits for clients and other agents.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// The maximum number of HTTP connections from one address. 0 means no limit.
    pub http_max_conns_per_client: usize,
    /// The maximum number of RPC connections from one address. 0 means no limit.
    pub rpc_max_conns_per_client: usize,
    /// The time limit for the handshake of an RPC connection. Zero means no limit.
    pub rpc_handshake_timeout: Duration,
    /// The maximum size of a value in the key-value store, in bytes.
    pub kv_max_value_size: usize,
    /// The maximum number of changes of health that servers keep for the web interface.
    pub health_history: u32,
    /// The maximum size of a transaction's body, in bytes.
    pub txn_max_req_len: usize,
    /// The quota on the size of the state, in bytes. `None`: it follows from the memory.
    pub state_max_size: Option<usize>,
    /// The memory for the views of a client agent, in bytes. `None`: the default.
    pub views_max_size: Option<usize>,
    /// The memory for all requests together, in bytes. `None`: it follows from the memory.
    pub requests_max_size: Option<usize>,
    /// The limits on the work of one request.
    pub work: tribune_api::limits::Limits,
}

/// Settings for all health checks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Check {
    /// From which sources the agent accepts checks that run programs.
    pub scripts: ScriptChecks,
    /// How long a change that affects only the output of a check may stay unpublished.
    pub update_interval: Duration,
    /// The maximum size of a check's stored output, in bytes.
    pub output_max_size: usize,
    /// Whether the output of checks is discarded.
    pub discard_output: bool,
}

/// An unparsed definition of a service, a check or a watch.
#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    /// The source: a path, or `command line`.
    pub origin: String,
    /// The definition as a JSON object.
    pub value: Value,
}

/// A key of the original that this version does not support.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Unsupported {
    /// The source: a path, or `command line`.
    pub origin: String,
    /// The path of the key, with dots.
    pub key: String,
    /// Whether the key requests a protection that is missing.
    pub security: bool,
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { origin, key, security } = self;
        if !security && let Some(reason) = super::effect::reason(key) {
            return write!(f, "{key} has no effect: {reason} ({origin})");
        }
        let consequence = if *security {
            ": the agent runs WITHOUT THIS PROTECTION, which allow_unguarded permits"
        } else {
            ""
        };
        write!(f, "{key} is not supported yet and has no effect{consequence} ({origin})")
    }
}
