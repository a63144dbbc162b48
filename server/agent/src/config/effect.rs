//! Explains what each key of a configuration does, or why it does nothing.

use std::fmt;

use serde_json::{Value, json};
use tribune_base::duration;
use tribune_cloud::join::Provider;

use super::key::{self, Support};
use super::merge::Settings;
use super::schema::Setting;

/// A key that a source has set.
#[derive(Clone, Debug)]
pub struct KeyUse {
    /// The name of the key, after those of the blocks around it.
    pub path: &'static str,
    /// The value, without secrets.
    pub value: Value,
    /// The source that has set it.
    pub origin: String,
    /// The earlier sources whose value this one replaces.
    pub replaced: Vec<String>,
    support: Support,
    /// Why the key has no effect, if it has none.
    reason: Option<String>,
}

impl KeyUse {
    /// `server`: whether the agent is a server.
    pub(super) fn new(
        path: &'static str,
        value: Value,
        origin: &str,
        (settings, server): (&Settings, bool),
    ) -> Self {
        let support = key::find(path).expect("the schema has checked the path").support;
        let missing = NEEDS.iter().find(|it| path.starts_with(it.0) && !settings.is_on(it.1));
        let (support, reason) = match (support, missing) {
            (Support::Unneeded | Support::Ignored | Support::Unguarded, _) => {
                (support, Some(reason(path).unwrap_or("it is not supported yet").to_owned()))
            }
            _ if !server && matches(SERVER_KEYS, path) => {
                (Support::Unneeded, Some("only servers use it".to_owned()))
            }
            (_, Some((_, other))) => (Support::Unneeded, Some(format!("it needs {other}"))),
            (Support::Honoured | Support::Reloaded, None) => (support, None),
        };
        Self { path, value, origin: origin.to_owned(), replaced: Vec::new(), support, reason }
    }

    /// Whether the key has no effect, and that does no harm.
    pub fn is_unneeded(&self) -> bool {
        self.support == Support::Unneeded
    }

    /// Whether a reload applies the key.
    pub fn is_reloaded(&self) -> bool {
        self.support == Support::Reloaded
    }

    /// Like [`effect`](Self::effect), if an operator who comes from Consul has to know something about the key.
    pub fn difference(&self) -> Option<String> {
        if self.reason.is_some() {
            return Some(self.effect());
        }
        let found = DIFFERENCES.iter().find(|it| it.0.split(' ').any(|it| it == self.path));
        found.map(|it| it.1.to_owned())
    }

    /// The rest of a sentence that begins with the key.
    pub fn effect(&self) -> String {
        match &self.reason {
            Some(reason) => format!("has no effect: {reason}"),
            None if self.is_reloaded() => "is applied at the start and by a reload".to_owned(),
            None => "is applied at the start".to_owned(),
        }
    }
}

impl fmt::Display for KeyUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ({})", self.path, self.effect(), self.origin)
    }
}

/// Returns a value without secrets. Blocks are hidden completely, because they can have secrets anywhere.
pub(super) fn shown(path: &str, setting: &Setting) -> Value {
    let is_secret = SECRET_WORDS.iter().any(|it| path.contains(it)) && !path.ends_with("_file");
    let item = |it: &String| match it {
        _ if it.starts_with("exec=") => json!("exec=hidden"),
        _ if path.contains("_join") && Provider::is_named_in(it) => {
            json!(Provider::parse(it).map_or_else(|_| "hidden".to_owned(), |it| it.to_string()))
        }
        _ => json!(it),
    };
    match setting {
        Setting::Bool(it) => json!(it),
        Setting::Int(it) => json!(it),
        Setting::Float(it) => json!(it),
        Setting::Duration(it) => json!(duration::format(*it)),
        Setting::DurationMap(it) => {
            it.iter().map(|(name, it)| (name, duration::format(*it))).collect()
        }
        Setting::Text(it) if !is_secret => json!(it),
        Setting::Texts(it) if !is_secret => it.iter().map(item).collect(),
        Setting::TextMap(it) if !is_secret => json!(it),
        Setting::Text(_)
        | Setting::Texts(_)
        | Setting::TextMap(_)
        | Setting::Blocks(_)
        | Setting::Raw(_) => json!("hidden"),
    }
}

/// Returns why an unsupported or unneeded key has no effect.
pub(super) fn reason(path: &str) -> Option<&'static str> {
    REASONS.iter().find(|it| matches(it.0, path)).map(|it| it.1)
}

/// Whether `path` begins with one of the words in `prefixes`.
fn matches(prefixes: &str, path: &str) -> bool {
    prefixes.split(' ').any(|it| path.starts_with(it))
}

/// Texts are hidden if the path of their key contains one of these.
const SECRET_WORDS: [&str; 9] = [
    "token",
    "secret",
    "password",
    "key",
    "encrypt",
    "circonus",
    "url",
    "options_json",
    "backup.command",
];

const SERVER_KEYS: &str = "autopilot. backup. kv_history kv_replication. raft_ performance.raft_multiplier \
                           gossip_wan. serf_wan ports.serf_wan ports.server reconnect_timeout_wan limits.health_history \
                           mass_failure. enable_external_checks config_entries. performance.fast_failover max_format \
                           read_replica non_voting_server";

/// Keys that have an effect only together with another one.
const NEEDS: [(&str, &str); 3] = [
    ("log_rotate_", "log_file"),
    ("syslog_facility", "enable_syslog"),
    ("telemetry.dogstatsd_tags", "telemetry.dogstatsd_addr"),
];

/// Keys that have an effect, but need attention in a move from Consul.
const DIFFERENCES: [(&str, &str); 5] = [
    (
        "raft_logstore",
        "has no effect except for wal.segment_size_mb: Tribune has its own write-ahead log",
    ),
    (
        "data_dir",
        "must be a new directory: Tribune cannot read Consul's files. `tribune import` copies the data",
    ),
    (
        "retry_join retry_join_wan start_join start_join_wan",
        "must name agents of Tribune, which cannot join those of Consul",
    ),
    (
        "primary_datacenter acl_datacenter",
        "applies only to access control: each datacenter has its own configuration entries and intentions",
    ),
    (
        "autopilot.cleanup_dead_servers",
        "removes one of three servers only after ten minutes, unless a new server has joined",
    ),
];

/// The beginnings of paths, and why such keys have no effect. The first match counts.
const REASONS: &[(&str, &str)] = &[
    (
        "acquire_ignores_wait",
        "`?acquire` always ignores `wait`, and waits only with `queue`. Keep the setting while the agent may run 0.4.0",
    ),
    ("protocol raft_protocol", "agents negotiate the versions of their protocols"),
    ("raft_boltdb", "Tribune has its own write-ahead log"),
    ("server_rejoin_age_max", "a server that was away for long cannot disturb the cluster"),
    ("advertise_reconnect_timeout", "reconnect_timeout applies to all members"),
    ("performance.leave_drain_time", "other agents retry their requests at another server"),
    (
        "rpc.enable_streaming use_streaming_backend",
        "equal blocking queries always share their work",
    ),
    (
        "dns_config.use_cache dns_config.cache_max_age",
        "agents answer DNS questions from a cache that follows each change, and repeat other answers while the servers fail",
    ),
    (
        "disable_update_check disable_anonymous_signature reporting cloud",
        "Tribune contacts no vendor",
    ),
    ("cache.entry_", "servers send changes to the caches of agents, so nothing is fetched again"),
    ("http_config.read_timeout", "a body may take any time while it makes progress"),
    (
        "http_config.write_timeout",
        "responses have no time limit, because streams and backups have no fixed length",
    ),
    ("limits.rpc_client_timeout", "each call has a deadline that follows from its request"),
    ("acl.policy_ttl acl.role_ttl", "changes of policies and roles take effect at once"),
    ("acl.enable_token_replication enable_acl_replication", "tokens are always replicated"),
    ("acl_enforce_version_8", "all kinds of rules are always enforced"),
    ("audit.rpc_enabled", "the audit log records the requests of clients"),
    ("server_name", "the names in certificates follow from datacenter and domain"),
    (
        "tls.defaults.tls_ecdh_curves tls.https.tls_ecdh_curves tls.internal_rpc.tls_ecdh_curves",
        "the groups for the key exchange are fixed",
    ),
    ("raft_prevote_disabled", "all servers of Tribune know the pre-vote"),
    (
        "limits.http_max_request_body_size",
        "a body may have 4 MiB, or less by limits.kv_max_value_size and limits.txn_max_req_len",
    ),
    ("tls.internal_rpc.tls_", "agents always use TLS 1.3 with each other"),
    ("tls.https.verify_outgoing", "the HTTPS listener opens no connections"),
    ("tls_prefer_server_cipher_suites", "all supported cipher suites are strong"),
    ("auto_config", "agents get no configuration from the servers"),
    ("enable_debug", "`tribune debug` works without it"),
    ("log_sublevels", "log_level applies to all modules"),
    ("telemetry.prometheus_retention_time", "metrics for Prometheus are always available"),
    ("telemetry.retry_failed_connection", "the agent tries again in each interval"),
    ("telemetry.disable_compat_1.9", "the metrics have only their newer names"),
    ("telemetry.disable_per_tenancy_usage_metrics", "there are no namespaces or partitions"),
    (
        "telemetry.enable_host_metrics",
        "the agent always reports its disk, but no other host metrics",
    ),
    ("telemetry.certificate.", "the expiry of certificates is always reported"),
    ("telemetry.circonus_", "metrics go only to Prometheus, statsd, statsite and DogStatsD"),
    ("ui_dir ui_config.dir", "the agent renders the web interface itself"),
    (
        "ui_config.metrics_",
        "the web interface has no charts. Use ui_config.dashboard_url_templates",
    ),
    ("snapshot_agent", "the section `backup` schedules backups"),
    ("peering", "there is no peering. Connect datacenters with retry_join_wan"),
    ("disable_http_unprintable_char_filter disable_kv_key_validation", "paths are always checked"),
    (
        "connect xds primary_gateways ports.grpc ports.expose_ addresses.grpc tls.grpc. performance.grpc_ \
         performance.enable_xds enable_xds enable_central_service_config",
        "the service mesh has no proxies. Discovery for gRPC and Envoy has the port ports.xds",
    ),
    (
        "segment partition license_path dns_config.prefer_namespace autopilot. \
         acl.msp_ acl.tokens.managed_service_provider",
        "it belongs to a feature of Consul Enterprise",
    ),
    (
        "consul ae_interval check_deregister_interval_min check_reap_interval sync_coordinate_ version revision \
         acl.disabled_ttl experiments feature_gates",
        "it is an internal setting of Consul",
    ),
];

#[test]
fn each_key_without_an_effect_has_a_reason() {
    let idle =
        key::KEYS.iter().filter(|it| !matches!(it.support, Support::Honoured | Support::Reloaded));
    let unexplained: Vec<_> = idle.map(|it| it.path).filter(|it| reason(it).is_none()).collect();
    assert_eq!(unexplained, [""; 0]);
}
