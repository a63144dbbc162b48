//! The table of all keys that a configuration can contain.
//!
//! Each row has the path of a key, the type of its value, and how this release supports it. Parsing,
//! merging and warnings are derived from the row.

use Kind::{Blocks, Bool, Duration, DurationMap, Float, Int, Raw, Text, TextMap, Texts, Uint};

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Key {
    /// The names on the path to the key, joined by dots.
    pub(crate) path: &'static str,
    pub(crate) kind: Kind,
    pub(crate) support: Support,
}

/// The type of a value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A boolean.
    Bool,
    /// A signed integer.
    Int,
    /// An unsigned integer of 32 bits.
    Uint,
    /// A number that may have a fraction.
    Float,
    /// A text.
    Text,
    /// A duration as text, like `10s`.
    Duration,
    /// A list of texts.
    Texts,
    /// A map from names to texts.
    TextMap,
    /// A map from names to durations.
    DurationMap,
    /// An object or a list of objects, which other modules parse.
    Blocks,
    /// Any value.
    Raw,
}

/// How this release supports a key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Support {
    /// The key has its documented effect. A change needs a restart.
    Honoured,
    /// The key has its documented effect, and a reload applies changes.
    Reloaded,
    /// The key needs no support, because this release always behaves as requested or lacks the feature.
    Unneeded,
    /// The key has no effect. The agent logs a warning.
    Ignored,
    /// The key requests a protection that this release does not have. The agent refuses to start, unless
    /// `allow_unguarded` is set.
    Unguarded,
}

/// Returns the key at `path`, ignoring case.
pub(crate) fn find(path: &str) -> Option<&'static Key> {
    KEYS.iter().find(|it| it.path.eq_ignore_ascii_case(path))
}

/// Returns the type of the key at `path`, which must exist.
pub fn kind_of(path: &str) -> Kind {
    find(path).unwrap_or_else(|| panic!("no such key: {path}")).kind
}

/// Returns whether this release supports the key at `path`.
pub fn has_effect(path: &str) -> bool {
    find(path).is_some_and(|it| it.support != Support::Ignored)
}

/// Returns the key or group that an unknown path probably means: one with a similar path, or the only key with
/// the same name in another group.
pub(crate) fn nearest(path: &str) -> Option<&'static str> {
    let paths = || KEYS.iter().map(|it| it.path);
    let mut moved = paths().filter(|it| it.rsplit('.').next() == path.rsplit('.').next());
    if let (Some(only), None) = (moved.next(), moved.next()) {
        return Some(only);
    }
    let groups = paths().filter_map(|it| Some(it.rsplit_once('.')?.0));
    let scored =
        paths().chain(groups).map(|it| (similar::TextDiff::from_chars(it, path).ratio(), it));
    scored.filter(|it| 0.82 < it.0).max_by(|a, b| a.0.total_cmp(&b.0)).map(|it| it.1)
}

/// Returns whether there are keys below `path`.
pub(crate) fn is_group(path: &str) -> bool {
    let below = |it: &Key| {
        it.path
            .split_at_checked(path.len())
            .is_some_and(|(head, tail)| head.eq_ignore_ascii_case(path) && tail.starts_with('.'))
    };
    KEYS.iter().any(below)
}

const fn honoured(path: &'static str, kind: Kind) -> Key {
    Key { path, kind, support: Support::Honoured }
}

const fn reloaded(path: &'static str, kind: Kind) -> Key {
    Key { path, kind, support: Support::Reloaded }
}

const fn unneeded(path: &'static str, kind: Kind) -> Key {
    Key { path, kind, support: Support::Unneeded }
}

const fn ignored(path: &'static str, kind: Kind) -> Key {
    Key { path, kind, support: Support::Ignored }
}

const fn unguarded(path: &'static str, kind: Kind) -> Key {
    Key { path, kind, support: Support::Unguarded }
}

#[rustfmt::skip] // A table: one row, one line.
pub(crate) const KEYS: &[Key] = &[
    // Identity of the agent.
    honoured("node_name", Text),
    honoured("node_id", Text),
    reloaded("node_meta", TextMap),
    honoured("disable_host_node_id", Bool),
    honoured("datacenter", Text),
    honoured("primary_datacenter", Text),
    honoured("data_dir", Text),
    honoured("pid_file", Text),
    honoured("server", Bool),
    honoured("bootstrap", Bool),
    honoured("bootstrap_expect", Int),
    unneeded("protocol", Int),
    unneeded("raft_protocol", Int),
    ignored("server_name", Text),
    honoured("non_voting_server", Bool),
    honoured("read_replica", Bool),
    ignored("segment", Text),
    ignored("segments", Blocks),
    ignored("partition", Text),
    honoured("locality", Raw),

    // Addresses and ports.
    honoured("bind_addr", Text),
    honoured("advertise_addr", Text),
    honoured("advertise_addr_wan", Text),
    honoured("advertise_addr_ipv4", Text),
    honoured("advertise_addr_ipv6", Text),
    honoured("advertise_addr_wan_ipv4", Text),
    honoured("advertise_addr_wan_ipv6", Text),
    honoured("tagged_addresses", TextMap),
    honoured("client_addr", Text),
    honoured("addresses.dns", Text),
    honoured("addresses.http", Text),
    honoured("addresses.https", Text),
    honoured("addresses.xds", Text),
    ignored("addresses.grpc", Text),
    ignored("addresses.grpc_tls", Text),
    honoured("serf_lan", Text),
    honoured("serf_wan", Text),
    honoured("serf_lan_allowed_cidrs", Texts),
    honoured("serf_wan_allowed_cidrs", Texts),
    honoured("translate_wan_addrs", Bool),
    honoured("ports.dns", Int),
    honoured("ports.http", Int),
    honoured("ports.server", Int),
    honoured("ports.serf_lan", Int),
    honoured("ports.serf_wan", Int),
    honoured("ports.https", Int),
    honoured("ports.xds", Int),
    honoured("xds_tls", Bool),
    ignored("ports.grpc", Int),
    ignored("ports.grpc_tls", Int),
    honoured("ports.sidecar_min_port", Int),
    honoured("ports.sidecar_max_port", Int),
    ignored("ports.expose_min_port", Int),
    ignored("ports.expose_max_port", Int),
    honoured("unix_sockets.user", Text),
    honoured("unix_sockets.group", Text),
    honoured("unix_sockets.mode", Text),

    // Joining and leaving.
    honoured("start_join", Texts),
    honoured("start_join_wan", Texts),
    honoured("retry_join", Texts),
    honoured("retry_join_wan", Texts),
    honoured("retry_interval", Duration),
    honoured("retry_interval_wan", Duration),
    honoured("retry_max", Uint),
    honoured("retry_max_wan", Uint),
    honoured("rejoin_after_leave", Bool),
    honoured("reconnect_timeout", Duration),
    honoured("reconnect_timeout_wan", Duration),
    ignored("advertise_reconnect_timeout", Duration),
    unneeded("server_rejoin_age_max", Duration),
    honoured("leave_on_terminate", Bool),
    honoured("skip_leave_on_interrupt", Bool),
    unneeded("performance.leave_drain_time", Duration),
    honoured("performance.fast_failover", Bool),
    honoured("performance.raft_multiplier", Int),
    honoured("performance.rpc_hold_timeout", Duration),
    ignored("performance.grpc_keepalive_interval", Duration),
    ignored("performance.grpc_keepalive_timeout", Duration),
    ignored("performance.enable_xds_load_balancing", Bool),
    ignored("enable_xds_load_balancing", Bool),

    // Consensus and gossip.
    honoured("raft_snapshot_threshold", Int),
    honoured("raft_snapshot_interval", Duration),
    honoured("raft_trailing_logs", Int),
    honoured("raft_scrub_interval", Duration),
    honoured("max_format", Uint),
    unneeded("raft_prevote_disabled", Bool),
    unneeded("raft_boltdb", Raw),
    honoured("raft_logstore", Raw),
    honoured("backup.command", Text),
    honoured("backup.command_timeout", Duration),
    honoured("backup.directory", Text),
    honoured("backup.interval", Duration),
    honoured("backup.retain", Uint),
    honoured("kv_history", Blocks),
    honoured("enable_external_checks", Bool),
    honoured("containers.enabled", Bool),
    honoured("containers.endpoint", Text),
    honoured("containers.register", Text),
    honoured("containers.address", Text),
    honoured("containers.network", Text),
    honoured("containers.host_address", Text),
    honoured("containers.tags", Texts),
    honoured("containers.keep_failed", Duration),
    honoured("mass_failure.action", Text),
    honoured("mass_failure.percent", Uint),
    honoured("mass_failure.min_instances", Uint),
    honoured("mass_failure.window", Duration),
    honoured("mass_failure.duration", Duration),
    honoured("kv_replication.source_datacenter", Text),
    honoured("kv_replication.prefixes", Texts),
    honoured("kv_replication.token", Text),
    honoured("kv_replication.token_file", Text),
    honoured("autopilot.cleanup_dead_servers", Bool),
    honoured("autopilot.last_contact_threshold", Duration),
    honoured("autopilot.max_trailing_logs", Int),
    honoured("autopilot.min_quorum", Uint),
    honoured("autopilot.server_stabilization_time", Duration),
    ignored("autopilot.redundancy_zone_tag", Text),
    ignored("autopilot.disable_upgrade_migration", Bool),
    ignored("autopilot.upgrade_version_tag", Text),
    honoured("gossip_lan.gossip_interval", Duration),
    honoured("gossip_lan.gossip_nodes", Uint),
    honoured("gossip_lan.probe_interval", Duration),
    honoured("gossip_lan.probe_timeout", Duration),
    honoured("gossip_lan.retransmit_mult", Uint),
    honoured("gossip_lan.suspicion_mult", Uint),
    honoured("gossip_wan.gossip_interval", Duration),
    honoured("gossip_wan.gossip_nodes", Uint),
    honoured("gossip_wan.probe_interval", Duration),
    honoured("gossip_wan.probe_timeout", Duration),
    honoured("gossip_wan.retransmit_mult", Uint),
    honoured("gossip_wan.suspicion_mult", Uint),
    honoured("encrypt", Text),
    honoured("encrypt_file", Text),
    honoured("encrypt_verify_incoming", Bool),
    honoured("encrypt_verify_outgoing", Bool),
    honoured("disable_keyring_file", Bool),

    // TLS.
    honoured("secure", Bool),
    honoured("join_token", Text),
    honoured("join_token_file", Text),
    honoured("cluster_key_file", Text),
    honoured("next_cluster_key_file", Text),
    reloaded("tls.defaults.ca_file", Text),
    reloaded("tls.defaults.ca_path", Text),
    reloaded("tls.defaults.cert_file", Text),
    reloaded("tls.defaults.key_file", Text),
    reloaded("tls.defaults.crl_file", Text),
    reloaded("tls.defaults.tls_min_version", Text),
    reloaded("tls.defaults.tls_cipher_suites", Text),
    ignored("tls.defaults.tls_ecdh_curves", Raw),
    reloaded("tls.defaults.verify_incoming", Bool),
    reloaded("tls.defaults.verify_outgoing", Bool),
    reloaded("tls.defaults.verify_server_hostname", Bool),
    reloaded("tls.https.ca_file", Text),
    reloaded("tls.https.ca_path", Text),
    reloaded("tls.https.cert_file", Text),
    reloaded("tls.https.key_file", Text),
    reloaded("tls.https.crl_file", Text),
    reloaded("tls.https.tls_min_version", Text),
    reloaded("tls.https.tls_cipher_suites", Text),
    ignored("tls.https.tls_ecdh_curves", Raw),
    reloaded("tls.https.verify_incoming", Bool),
    unneeded("tls.https.verify_outgoing", Bool),
    reloaded("tls.internal_rpc.ca_file", Text),
    reloaded("tls.internal_rpc.ca_path", Text),
    reloaded("tls.internal_rpc.cert_file", Text),
    reloaded("tls.internal_rpc.key_file", Text),
    reloaded("tls.internal_rpc.crl_file", Text),
    unneeded("tls.internal_rpc.tls_min_version", Text),
    unneeded("tls.internal_rpc.tls_cipher_suites", Text),
    ignored("tls.internal_rpc.tls_ecdh_curves", Raw),
    reloaded("tls.internal_rpc.verify_incoming", Bool),
    reloaded("tls.internal_rpc.verify_outgoing", Bool),
    reloaded("tls.internal_rpc.verify_server_hostname", Bool),
    ignored("tls.grpc.ca_file", Text),
    ignored("tls.grpc.ca_path", Text),
    ignored("tls.grpc.cert_file", Text),
    ignored("tls.grpc.key_file", Text),
    ignored("tls.grpc.tls_min_version", Text),
    ignored("tls.grpc.tls_cipher_suites", Text),
    ignored("tls.grpc.tls_ecdh_curves", Raw),
    ignored("tls.grpc.verify_incoming", Bool),
    ignored("tls.grpc.verify_outgoing", Bool),
    ignored("tls.grpc.use_auto_cert", Bool),
    reloaded("ca_file", Text),
    reloaded("ca_path", Text),
    reloaded("cert_file", Text),
    reloaded("key_file", Text),
    reloaded("verify_incoming", Bool),
    reloaded("verify_incoming_rpc", Bool),
    reloaded("verify_incoming_https", Bool),
    reloaded("verify_outgoing", Bool),
    reloaded("verify_server_hostname", Bool),
    reloaded("tls_min_version", Text),
    reloaded("tls_cipher_suites", Text),
    unneeded("tls_prefer_server_cipher_suites", Bool),
    honoured("auto_encrypt.tls", Bool),
    honoured("auto_encrypt.allow_tls", Bool),
    honoured("auto_encrypt.dns_san", Texts),
    honoured("auto_encrypt.ip_san", Texts),
    unguarded("auto_config", Raw),

    // Access control.
    honoured("allow_unguarded", Bool),
    reloaded("acl.enabled", Bool),
    reloaded("acl.mode", Text),
    reloaded("acl.max_token_lifetime", Duration),
    reloaded("acl.readable_secrets", Bool),
    reloaded("acl.default_policy", Text),
    reloaded("acl.down_policy", Text),
    reloaded("acl.token_ttl", Duration),
    unneeded("acl.policy_ttl", Duration),
    unneeded("acl.role_ttl", Duration),
    unneeded("acl.disabled_ttl", Duration),
    reloaded("acl.enable_key_list_policy", Bool),
    reloaded("acl.enable_plain_http_key_sets", Bool),
    unneeded("acl.enable_token_replication", Bool),
    reloaded("acl.enable_token_persistence", Bool),
    ignored("acl.msp_disable_bootstrap", Bool),
    reloaded("acl.tokens.initial_management", Text),
    reloaded("acl.tokens.initial_management_file", Text),
    reloaded("acl.tokens.master", Text),
    reloaded("acl.tokens.agent_recovery", Text),
    reloaded("acl.tokens.agent_recovery_file", Text),
    reloaded("acl.tokens.agent_master", Text),
    reloaded("acl.tokens.agent", Text),
    reloaded("acl.tokens.agent_file", Text),
    reloaded("acl.tokens.default", Text),
    reloaded("acl.tokens.default_file", Text),
    reloaded("acl.tokens.replication", Text),
    reloaded("acl.tokens.replication_file", Text),
    reloaded("acl.tokens.config_file_service_registration", Text),
    reloaded("acl.tokens.config_file_service_registration_file", Text),
    reloaded("acl.tokens.dns", Text),
    reloaded("acl.tokens.dns_file", Text),
    reloaded("acl.tokens.container_registration", Text),
    reloaded("acl.tokens.container_registration_file", Text),
    ignored("acl.tokens.managed_service_provider", Raw),
    // This key also enables access control.
    honoured("acl_datacenter", Text),
    reloaded("acl_default_policy", Text),
    reloaded("acl_down_policy", Text),
    reloaded("acl_enable_key_list_policy", Bool),
    unneeded("acl_enforce_version_8", Bool),
    reloaded("acl_agent_master_token", Text),
    reloaded("acl_agent_token", Text),
    reloaded("acl_master_token", Text),
    reloaded("acl_replication_token", Text),
    reloaded("acl_token", Text),
    reloaded("acl_ttl", Duration),
    unneeded("enable_acl_replication", Bool),
    reloaded("default_intention_policy", Text),
    honoured("audit.enabled", Bool),
    honoured("audit.sink", Blocks),
    unneeded("audit.rpc_enabled", Bool),

    // DNS.
    honoured("domain", Text),
    honoured("alt_domain", Text),
    reloaded("recursors", Texts),
    reloaded("dns_config.allow_stale", Bool),
    reloaded("dns_config.a_record_limit", Int),
    reloaded("dns_config.disable_compression", Bool),
    reloaded("dns_config.enable_truncate", Bool),
    reloaded("dns_config.max_stale", Duration),
    reloaded("dns_config.node_ttl", Duration),
    reloaded("dns_config.only_passing", Bool),
    reloaded("dns_config.recursor_strategy", Text),
    reloaded("dns_config.recursor_timeout", Duration),
    reloaded("dns_config.service_ttl", DurationMap),
    reloaded("dns_config.udp_answer_limit", Int),
    reloaded("dns_config.enable_additional_node_meta_txt", Bool),
    unneeded("dns_config.use_cache", Bool),
    unneeded("dns_config.cache_max_age", Duration),
    reloaded("dns_config.soa.refresh", Uint),
    reloaded("dns_config.soa.retry", Uint),
    reloaded("dns_config.soa.expire", Uint),
    reloaded("dns_config.soa.min_ttl", Uint),
    ignored("dns_config.prefer_namespace", Bool),

    // HTTP and the web interface.
    honoured("http_config.response_headers", TextMap),
    honoured("http_config.block_endpoints", Texts),
    honoured("http_config.allowed_hosts", Texts),
    honoured("http_config.allow_write_http_from", Texts),
    honoured("http_config.max_header_bytes", Int),
    honoured("http_config.use_cache", Bool),
    ignored("http_config.read_timeout", Duration),
    honoured("http_config.read_header_timeout", Duration),
    ignored("http_config.write_timeout", Duration),
    honoured("http_config.idle_timeout", Duration),
    ignored("disable_http_unprintable_char_filter", Bool),
    ignored("disable_kv_key_validation", Bool),
    honoured("ui", Bool),
    ignored("ui_dir", Text),
    honoured("ui_content_path", Text),
    honoured("ui_config.enabled", Bool),
    ignored("ui_config.dir", Text),
    honoured("ui_config.content_path", Text),
    ignored("ui_config.metrics_provider", Text),
    ignored("ui_config.metrics_provider_files", Texts),
    ignored("ui_config.metrics_provider_options_json", Text),
    ignored("ui_config.metrics_proxy", Raw),
    honoured("ui_config.dashboard_url_templates", TextMap),

    // Limits for clients.
    reloaded("limits.http_max_conns_per_client", Int),
    honoured("limits.rpc_max_conns_per_client", Int),
    honoured("limits.rpc_handshake_timeout", Duration),
    honoured("limits.kv_max_value_size", Uint),
    honoured("limits.health_history", Uint),
    honoured("limits.txn_max_req_len", Uint),
    ignored("limits.http_max_request_body_size", Raw),
    honoured("limits.state_max_size", Int),
    honoured("limits.views_max_size", Int),
    honoured("limits.requests_max_size", Int),
    honoured("limits.request_max_values", Uint),
    honoured("limits.name_max_size", Uint),
    honoured("limits.copies_max_size", Uint),
    honoured("limits.answer_max_size", Uint),
    honoured("limits.filter_max_steps", Uint),
    honoured("limits.https_handshake_timeout", Duration),
    unneeded("limits.rpc_client_timeout", Duration),
    reloaded("limits.rpc_rate", Float),
    reloaded("limits.rpc_max_burst", Int),
    reloaded("limits.request_limits.mode", Text),
    reloaded("limits.request_limits.read_rate", Float),
    reloaded("limits.request_limits.write_rate", Float),
    reloaded("limits.per_address.mode", Text),
    reloaded("limits.per_address.read_rate", Float),
    reloaded("limits.per_address.write_rate", Float),
    reloaded("limits.per_token.mode", Text),
    reloaded("limits.per_token.read_rate", Float),
    reloaded("limits.per_token.write_rate", Float),
    honoured("default_query_time", Duration),
    honoured("max_query_time", Duration),
    honoured("discovery_max_stale", Duration),
    honoured("cache.persist", Text),
    honoured("cache.max_age", Duration),
    ignored("cache.entry_fetch_rate", Float),
    ignored("cache.entry_fetch_max_burst", Int),
    unneeded("rpc.enable_streaming", Bool),
    unneeded("use_streaming_backend", Bool),
    honoured("session_ttl_min", Duration),
    unneeded("acquire_ignores_wait", Bool),

    // Services and checks.
    reloaded("service", Blocks),
    reloaded("services", Blocks),
    reloaded("check", Blocks),
    reloaded("checks", Blocks),
    honoured("enable_script_checks", Bool),
    honoured("enable_local_script_checks", Bool),
    honoured("check_update_interval", Duration),
    honoured("check_output_max_size", Int),
    reloaded("discard_check_output", Bool),
    reloaded("enable_agent_tls_for_checks", Bool),
    ignored("enable_central_service_config", Bool),
    reloaded("watches", Blocks),

    // Logs and telemetry.
    reloaded("log_level", Text),
    ignored("log_sublevels", TextMap),
    honoured("log_json", Bool),
    honoured("log_file", Text),
    honoured("log_rotate_bytes", Int),
    honoured("log_rotate_duration", Duration),
    honoured("log_rotate_max_files", Int),
    honoured("enable_syslog", Bool),
    honoured("syslog_facility", Text),
    honoured("telemetry.statsd_address", Text),
    honoured("telemetry.statsite_address", Text),
    honoured("telemetry.dogstatsd_addr", Text),
    honoured("telemetry.dogstatsd_tags", Texts),
    unneeded("telemetry.prometheus_retention_time", Duration),
    reloaded("telemetry.disable_hostname", Bool),
    unneeded("telemetry.retry_failed_connection", Bool),
    unneeded("telemetry.disable_compat_1.9", Bool),
    unneeded("telemetry.disable_per_tenancy_usage_metrics", Bool),
    ignored("telemetry.enable_host_metrics", Bool),
    reloaded("telemetry.metrics_prefix", Text),
    reloaded("telemetry.filter_default", Bool),
    reloaded("telemetry.prefix_filter", Texts),
    reloaded("telemetry.certificate.critical_threshold_days", Uint),
    reloaded("telemetry.certificate.warning_threshold_days", Uint),
    unneeded("telemetry.certificate.info_threshold_days", Uint),
    unneeded("telemetry.certificate.enabled", Bool),
    unneeded("telemetry.certificate.cache_duration", Duration),
    unneeded("telemetry.certificate.exclude_auto_renewable", Bool),
    ignored("telemetry.circonus_api_app", Text),
    ignored("telemetry.circonus_api_token", Text),
    ignored("telemetry.circonus_api_url", Text),
    ignored("telemetry.circonus_broker_id", Text),
    ignored("telemetry.circonus_broker_select_tag", Text),
    ignored("telemetry.circonus_check_display_name", Text),
    ignored("telemetry.circonus_check_force_metric_activation", Text),
    ignored("telemetry.circonus_check_id", Text),
    ignored("telemetry.circonus_check_instance_id", Text),
    ignored("telemetry.circonus_check_search_tag", Text),
    ignored("telemetry.circonus_check_tags", Text),
    ignored("telemetry.circonus_submission_interval", Text),
    ignored("telemetry.circonus_submission_url", Text),

    // Other keys.
    honoured("disable_coordinates", Bool),
    unneeded("enable_debug", Bool),
    honoured("disable_remote_exec", Bool),
    unneeded("disable_update_check", Bool),
    unneeded("disable_anonymous_signature", Bool),
    honoured("auto_reload_config", Bool),
    honoured("config_entries.bootstrap", Blocks),
    ignored("connect", Raw),
    ignored("primary_gateways", Texts),
    ignored("primary_gateways_interval", Duration),
    ignored("peering", Raw),
    ignored("feature_gates", Raw),
    ignored("experiments", Texts),
    ignored("license_path", Text),
    unneeded("reporting", Raw),
    ignored("snapshot_agent", Raw),
    ignored("cloud", Raw),
    ignored("xds", Raw),
    ignored("consul", Raw),
    ignored("ae_interval", Duration),
    ignored("check_deregister_interval_min", Duration),
    ignored("check_reap_interval", Duration),
    ignored("sync_coordinate_interval_min", Duration),
    ignored("sync_coordinate_rate_target", Float),
    ignored("version", Text),
    ignored("version_prerelease", Text),
    ignored("revision", Text),
];

#[test]
fn paths_are_unique_and_none_is_both_key_and_group() {
    for key in KEYS {
        assert_eq!(KEYS.iter().filter(|it| it.path == key.path).count(), 1, "{}", key.path);
        assert!(!is_group(key.path), "{}", key.path);
    }
}

#[test]
fn paths_are_found_regardless_of_case() {
    assert_eq!(find("Ports.HTTP").map(|it| it.path), Some("ports.http"));
    assert!(is_group("DNS_config") && is_group("dns_config.soa"));
    assert!(find("port").is_none() && !is_group("port"));
}
