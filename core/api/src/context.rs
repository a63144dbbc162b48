//! The settings of an agent that requests depend on.

use tribune_acl::ClusterKeys;
use tribune_base::time::Duration;
use tribune_state::kv_history::Rule;
use tribune_state::limits::Limits;
use tribune_state::{Locality, mass_failure, mesh};

use crate::v1::acl;

/// The settings of an agent that requests depend on.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Context {
    /// The datacenter of this agent.
    pub datacenter: String,
    /// The name of the agent's node.
    pub node: String,
    /// Where the agent and its clients are.
    pub locality: Option<Locality>,
    /// Indent all JSON: `-dev`.
    pub pretty_always: bool,
    /// Show clients the addresses tagged `wan` of nodes and services in other datacenters.
    pub translate_wan_addrs: bool,
    /// The longest value of a key, in bytes.
    pub kv_value_max: usize,
    /// The longest body of a transaction, in bytes, unless a single value may be longer.
    pub txn_len_max: usize,
    /// The limits on the work of one request.
    pub limits: Limits,
    /// The [quota](tribune_state::quota) on the size of the state, in bytes.
    pub state_max: usize,
    /// How long a blocking query waits if the client does not say.
    pub query_wait_default: Duration,
    /// The longest time that a blocking query may wait.
    pub query_wait_max: Duration,
    /// If not zero, queries for service discovery without an explicit consistency are answered by
    /// any server that is at most this far behind the leader.
    pub discovery_max_stale: Duration,
    /// The shortest TTL of a session, unless it is exact.
    pub session_ttl_min: Duration,
    /// Whether clients may read the coordinates of nodes.
    pub coordinates: bool,
    /// Whether `?cached` has an effect.
    pub use_cache: bool,
    /// The memory for the views of a client agent, in bytes. With zero, it has none.
    pub views_max: usize,
    /// The DNS domain, without dots at its ends.
    pub domain: String,
    /// The URL of a service's dashboard, with the placeholders `{{Service.Name}}` and `{{Datacenter}}`.
    pub dashboard_url: Option<String>,
    /// How many changes of health the servers keep for the web interface.
    pub health_history_max: u32,
    /// The settings for mass failures that this server sets when it leads. `None`: they are not detected.
    pub mass_failure: Option<mass_failure::Settings>,
    /// The configuration entries that this server creates when it leads, unless they exist.
    pub config_entries: Vec<mesh::ConfigEntry>,
    /// The rules for the history of keys that this server sets when it leads. `None`: it keeps those of the
    /// cluster.
    pub kv_history: Option<Vec<Rule>>,
    /// Access control.
    pub acl: acl::Settings,
    /// The keys for the secrets in the state. Client agents have none.
    pub cluster_keys: ClusterKeys,
}

impl Context {
    /// The default of [`views_max`](Self::views_max).
    pub const VIEWS_MAX: usize = 64 << 20;

    /// The default settings.
    pub fn new(datacenter: impl Into<String>, node: impl Into<String>) -> Self {
        Self {
            datacenter: datacenter.into(),
            node: node.into(),
            locality: None,
            pretty_always: false,
            translate_wan_addrs: false,
            kv_value_max: 512 << 10,
            txn_len_max: 512 << 10,
            limits: Limits::default(),
            state_max: usize::MAX,
            query_wait_default: Duration::from_secs(300),
            query_wait_max: Duration::from_secs(600),
            discovery_max_stale: Duration::ZERO,
            session_ttl_min: Duration::from_secs(10),
            coordinates: true,
            use_cache: true,
            views_max: Self::VIEWS_MAX,
            domain: "consul".to_owned(),
            dashboard_url: None,
            mass_failure: None,
            config_entries: Vec::new(),
            health_history_max: tribune_state::history::HEALTH_MAX,
            kv_history: None,
            acl: acl::Settings::default(),
            cluster_keys: ClusterKeys::default(),
        }
    }
}
