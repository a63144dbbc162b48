//! The configuration of an agent.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use tribune_api::acl::Mode;
use tribune_api::agent::{NodeFacts, Stats};
use tribune_api::plan::Context;
use tribune_base::bug;
use tribune_base::coordinate::Coordinate;
use tribune_base::id::NodeId;
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, WallTime};
use tribune_state::Autopilot;

use crate::contract::formats::Formats;
use crate::wire::rpc::Request;
use crate::wire::server_tags::ORDERS_WRITES_TAG;
use crate::wire::setting_tags::{self, CLOSED, MODE_TAG, PERMISSIVE};

/// The configuration of an agent. Only the security settings in `context` change while the agent runs.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of the node. It never changes, even if the name does.
    pub id: NodeId,
    /// The name of the node.
    pub name: String,
    /// The address at which other agents reach this one, without a port.
    pub address: String,
    /// The port for calls between agents.
    pub server_port: u16,
    /// The port of the LAN pool.
    pub serf_lan_port: u16,
    /// The WAN pool, which has the servers of all datacenters. `None` if this agent is not in it.
    pub wan: Option<Wan>,
    /// Whether the agent is a server. Otherwise, it is a client agent.
    pub server: bool,
    /// The datacenter of the agent.
    pub datacenter: String,
    /// The settings that the API uses.
    pub context: Arc<Context>,
    /// The version of the release, such as `1.2.3`.
    pub version: String,
    /// The source revision of the build.
    pub revision: String,
    /// The time of the build (RFC 3339).
    pub build_date: String,
    /// How many servers bootstrap a cluster together. With one, this server bootstraps it alone. With zero, it
    /// waits until the leader of an existing cluster admits it.
    pub bootstrap_expect: u64,
    /// The settings of the autopilot until an operator changes them.
    pub autopilot: Autopilot,
    /// The LAN pool.
    pub gossip: tribune_gossip::Config,
    /// Whether messages of the LAN pool are encrypted.
    pub encryption: Encryption,
    /// Raft.
    pub raft: tribune_raft::Config,
    /// Local services and checks.
    pub agent: tribune_local::Config,
    /// How long a request waits for a leader.
    pub hold_max: Duration,
    /// How long a write may wait for a quorum. After that, the client gets an error that leaves open
    /// whether the write will be committed.
    pub write_max: Duration,
    /// The maximum number of waiting requests, including blocking queries. The agent refuses more.
    pub requests_max: usize,
    /// How long the response to a registration may wait until the catalog shows the change.
    pub settle_max: Duration,
    /// How long the index of a deleted key is kept, so that the index of a read never goes back.
    pub tombstone_ttl: Duration,
    /// The keys to copy from another datacenter, if any.
    pub kv_replication: Option<KvReplication>,
    /// The wall-clock time at the start. Later times are this one plus the monotonic time since, until the
    /// shell reports that the clock was set.
    pub started: WallTime,
}

/// Whether the messages of a pool are encrypted.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Encryption {
    /// No message is encrypted, and the agent has no keys.
    #[default]
    Off,
    /// The agent has keys and reads encrypted messages, but sends its own in the clear. This is for a pool
    /// that is being encrypted one member at a time.
    Incoming,
    /// The agent encrypts all messages that it sends.
    On,
}

/// The configuration of a server in the WAN pool, which has the servers of all datacenters.
#[derive(Clone, Debug)]
pub struct Wan {
    /// The address at which servers of other datacenters reach this one.
    pub address: IpAddr,
    /// The port of the pool.
    pub port: u16,
    /// The gossip protocol.
    pub gossip: tribune_gossip::Config,
    /// Whether messages of the pool are encrypted.
    pub encryption: Encryption,
}

/// The keys to copy from another datacenter. See `server/leadership/kv_replication.rs`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct KvReplication {
    /// The other datacenter.
    pub source: String,
    /// The prefixes of the keys.
    pub prefixes: Vec<String>,
    /// The token that may read them there.
    pub token: Option<Secret>,
}

impl Config {
    fn is_for_other_datacenter(&self, request: &tribune_api::http::OwnedRequest) -> bool {
        let named = tribune_api::query_pairs(&request.query).find(|it| it.0 == "dc");
        named.is_some_and(|(_, it)| !it.is_empty() && it != self.datacenter)
    }

    /// The address of this agent in the LAN pool.
    pub(crate) fn lan_address(&self) -> std::net::SocketAddr {
        (self.ip(), self.serf_lan_port).into()
    }

    /// The address of the agent, or the unspecified address if it is not an IP address.
    pub(crate) fn ip(&self) -> IpAddr {
        self.address.parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED))
    }

    /// How long the response to a forwarded request may take. The request may wait for a change for `wait`.
    pub(crate) fn wait_max(&self, request: &Request, wait: Duration) -> Duration {
        match request {
            Request::Dns(_) => DNS_MAX,
            Request::Report | Request::ReportFor(_) | Request::Survey(_) => REPORT_MAX,
            request if request.changes() => self.write_max,
            // The receiver adds up to a sixteenth, so that not all clients return at the same time.
            Request::Http(it)
                if !wait.is_zero()
                    && !it.as_request().changes()
                    && !self.is_for_other_datacenter(it)
                    && !bug!(K17) =>
            {
                wait + wait / 16
            }
            // Unlike a blocking query in this datacenter, these also get the time to wait for a leader.
            Request::Http(_) | Request::Tracked(_) | Request::Query(_) | Request::Page(_) => {
                wait + wait / 16 + self.hold_max
            }
        }
    }

    /// Where this agent listens for calls of other agents, as `host:port`.
    pub(crate) fn rpc_address(&self) -> String {
        let (host, port) = (&self.address, self.server_port);
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// The name in the WAN pool of the server `node` of this datacenter.
    pub(crate) fn wan_name(&self, node: &str) -> String {
        format!("{node}.{}", self.datacenter)
    }

    /// The member tags of this agent when it starts.
    pub(crate) fn tags(&self, formats: Formats) -> BTreeMap<String, String> {
        let role = if self.server { "consul" } else { "node" };
        let tags = [
            ("build", format!("{}:{}", self.version, self.revision)),
            ("dc", self.datacenter.clone()),
            ("id", self.id.to_string()),
            ("role", role.to_owned()),
            ("segment", String::new()),
            ("vsn", "2".to_owned()),
            ("vsn_max", "3".to_owned()),
            ("vsn_min", "2".to_owned()),
        ];
        let tags = tags
            .into_iter()
            .chain(self.server.then(|| self.server_tags(formats)).into_iter().flatten());
        tags.map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The value of the tag [`MODE_TAG`].
    pub(crate) fn acl_tag(&self) -> Option<&'static str> {
        match self.context.acl.mode {
            Mode::Off => None,
            Mode::Permissive => Some(PERMISSIVE),
            Mode::Enforcing => Some(if self.context.acl.is_closed() { CLOSED } else { "allow" }),
        }
    }

    /// The member tags that only servers have.
    fn server_tags(&self, formats: Formats) -> Vec<(&'static str, String)> {
        let mut tags = vec![
            ("acls", u8::from(self.context.acl.is_on()).to_string()),
            ("port", self.server_port.to_string()),
            ("raft_vsn", "3".to_owned()),
            (ORDERS_WRITES_TAG, "1".to_owned()),
        ];
        tags.extend(formats.tags().map(|(name, it)| (name, it.to_string())));
        tags.extend(self.acl_tag().map(|it| (MODE_TAG, it.to_owned())));
        tags.extend(setting_tags::of(&self.context));
        if let Some(wan) = &self.wan {
            tags.push(("wan_join_port", wan.port.to_string()));
            if wan.address != self.ip() {
                tags.push(("wan_join_addr", wan.address.to_string()));
            }
        }
        match self.bootstrap_expect {
            0 => {}
            1 => tags.push(("bootstrap", "1".to_owned())),
            expect => tags.push(("expect", expect.to_string())),
        }
        tags
    }

    /// The facts about this agent that the API shows, as far as the configuration has them.
    pub(crate) fn facts(&self) -> NodeFacts {
        NodeFacts {
            node: self.name.clone(),
            id: self.id,
            datacenter: self.datacenter.clone(),
            primary_datacenter: self
                .context
                .acl
                .primary
                .as_ref()
                .unwrap_or(&self.datacenter)
                .clone(),
            version: self.version.clone(),
            revision: self.revision.clone(),
            build_date: self.build_date.clone(),
            server: self.server,
            meta: self.agent.meta.clone(),
            members: Vec::new(),
            members_wan: Vec::new(),
            coordinate: Coordinate::default(),
            stats: Stats::default(),
        }
    }
}

/// How long the answer to a DNS question may take. The client has repeated the question by then.
const DNS_MAX: Duration = Duration::from_secs(5);

/// How long a diagnosis waits for the report of a server.
const REPORT_MAX: Duration = Duration::from_secs(3);

/// The key that each agent has in the metadata of its node.
pub const SEGMENT_META: &str = "consul-network-segment";
