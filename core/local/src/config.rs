//! The configuration of local services and checks.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use tribune_base::id::NodeId;
use tribune_base::time::Duration;
use tribune_state::Locality;
use tribune_state::limits::Limits;

/// The settings of [`LocalServices`](crate::LocalServices). [`Config::new`] has the defaults.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Config {
    /// The name of the node in the catalog.
    pub node: String,
    /// The id of the node, which stays the same if the name changes.
    pub node_id: NodeId,
    /// The address at which other nodes reach this one.
    pub address: String,
    /// Addresses by kind of network: `lan`, `wan`, `lan_ipv4`, ...
    pub tagged_addresses: BTreeMap<String, String>,
    /// Metadata of the node, from the operator.
    pub meta: BTreeMap<String, String>,
    /// The datacenter of the node.
    pub datacenter: String,
    /// Where the services are that name no locality.
    pub locality: Option<Locality>,

    /// Where checks that start programs may come from.
    pub script_checks: ScriptChecks,
    /// The maximum length of a check's output in bytes. The rest is cut off.
    pub output_max: usize,
    /// Whether to discard the output of all checks.
    pub discard_check_output: bool,
    /// The delay until the catalog gets a new output without a new status. It is a random time between half
    /// of this value and one and a half times as much.
    pub check_update_interval: Duration,
    /// The minimum time between two runs of a check. Smaller values are raised to it.
    pub check_interval_min: Duration,
    /// The minimum time until a critical service is deregistered. Smaller values are raised to it.
    pub deregister_after_min: Duration,
    /// The time between two searches for services that were critical for too long.
    pub reap_interval: Duration,
    /// The minimum time between two full comparisons with the catalog, in a cluster of up to 128 agents.
    pub sync_interval: Duration,
    /// The minimum time between a failed exchange with the catalog and the next one.
    pub sync_retry: Duration,
    /// Whether registrations are written to files. Off in development mode.
    pub persist: bool,

    /// The settings for the registration of containers. `None`: they are not registered.
    pub containers: Option<crate::container::Config>,
    /// The ports for sidecars that name none.
    pub sidecar_ports: RangeInclusive<u16>,
    /// Whether this agent runs the checks of external nodes while it is the leader.
    pub external_checks: bool,
    /// The maximum number of services.
    pub service_count_max: usize,
    /// The maximum number of checks.
    pub check_count_max: usize,
    /// The maximum memory for all services and checks, in bytes.
    pub memory_max: usize,
    /// The maximum number of commands in one request to the catalog.
    pub sync_batch_max: usize,
    /// The limits on the work of one request.
    pub limits: Limits,
}

/// Where checks that start programs may come from.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ScriptChecks {
    /// From requests to the API. This also allows configuration files.
    pub remote: bool,
    /// From configuration files.
    pub local: bool,
}

impl Config {
    /// The configuration of `node`, with defaults for all other settings.
    pub fn new(node: &str, node_id: NodeId, address: &str) -> Self {
        Self {
            node: node.to_owned(),
            node_id,
            address: address.to_owned(),
            tagged_addresses: BTreeMap::new(),
            meta: BTreeMap::new(),
            datacenter: "dc1".into(),
            locality: None,
            script_checks: ScriptChecks::default(),
            output_max: 4096,
            discard_check_output: false,
            check_update_interval: Duration::from_secs(300),
            check_interval_min: Duration::from_secs(1),
            deregister_after_min: Duration::from_secs(60),
            reap_interval: Duration::from_secs(30),
            sync_interval: Duration::from_secs(60),
            sync_retry: Duration::from_secs(15),
            persist: true,
            containers: None,
            sidecar_ports: 21_000..=21_255,
            external_checks: false,
            service_count_max: 10_000,
            check_count_max: 20_000,
            memory_max: usize::MAX,
            sync_batch_max: 128,
            limits: Limits::default(),
        }
    }
}
