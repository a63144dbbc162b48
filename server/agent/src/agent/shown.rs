//! The configuration as `/v1/agent/self` shows it: the values in use under the names of the original, and
//! under `Keys` each key that a source has set. Neither contains secrets.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tribune_acl::Access;
use tribune_base::duration;
use tribune_io::observe::observer::Settings;

use super::settings::VERSION;
use crate::config::{Config, JoinSource, Listen};

type Rows = Vec<(&'static str, Value)>;

/// Returns the settings for the observer of an agent that has started with one configuration and has last
/// loaded another.
pub(super) fn observed(started: &Config, newest: &Config) -> Settings {
    let fixed = started.keys.iter().filter(|it| !it.is_reloaded());
    let keys = fixed.chain(newest.keys.iter().filter(|it| it.is_reloaded()));
    let keys = keys.map(|it| json!({ "Key": it.path, "Value": it.value, "Origin": it.origin }));
    let rows = [addresses(started), cluster(started), requests(started), reloaded(started, newest)];
    let rows = rows.into_iter().flatten().chain([("Keys", keys.collect())]);
    Settings {
        data_dir: started.data_dir.clone(),
        telemetry: Arc::new(newest.telemetry.clone()),
        shown: Arc::new(rows.map(|(name, value)| (name.to_owned(), value)).collect()),
    }
}

fn addresses(config: &Config) -> Rows {
    let ports = config.ports;
    let port = |it: Option<u16>| json!(it.map_or(-1, i32::from));
    let tcp = |ip, port| json!(format!("tcp://{}", SocketAddr::new(ip, port)));
    let dns =
        config.dns_listen.iter().flat_map(|it| [format!("tcp://{it}"), format!("udp://{it}")]);
    let listen = |it: &Listen| match it {
        Listen::Tcp(addr) => format!("tcp://{addr}"),
        Listen::Unix(path) => format!("unix://{}", path.display()),
    };
    vec![
        ("AdvertiseAddrLAN", json!(config.advertise_addr)),
        ("AdvertiseAddrWAN", json!(config.advertise_addr_wan)),
        ("BindAddr", json!(config.bind_addr)),
        ("DNSAddrs", dns.collect()),
        ("DNSPort", port(ports.dns)),
        ("ConnectEnabled", json!(false)),
        ("GRPCPort", port(None)),
        ("GRPCTLSPort", port(None)),
        ("HTTPAddrs", config.http_listen.iter().map(listen).collect()),
        ("HTTPPort", port(ports.http)),
        ("HTTPSAddrs", config.https_listen.iter().map(|it| tcp(it.ip(), it.port())).collect()),
        ("HTTPSPort", port(config.https_listen.first().map(SocketAddr::port))),
        ("RPCAdvertiseAddr", tcp(config.advertise_addr, ports.server)),
        ("RPCBindAddr", tcp(config.bind_addr, ports.server)),
        ("SerfAdvertiseAddrLAN", tcp(config.advertise_addr, ports.serf_lan)),
        ("SerfBindAddrLAN", tcp(config.serf_lan_addr, ports.serf_lan)),
        ("SerfPortLAN", json!(ports.serf_lan)),
        ("SerfPortWAN", port(ports.serf_wan)),
        ("ServerPort", json!(ports.server)),
        ("TranslateWANAddrs", json!(config.translate_wan_addrs)),
    ]
}

fn cluster(config: &Config) -> Rows {
    let (join, autopilot) = (&config.join, &config.autopilot);
    let source = |it: &JoinSource| match it {
        JoinSource::Address(address) => json!(address),
        JoinSource::Command(_) => json!("exec=hidden"),
        JoinSource::Provider(provider) => json!(provider.to_string()),
    };
    vec![
        ("AutopilotCleanupDeadServers", json!(autopilot.cleanup_dead_servers)),
        ("AutopilotLastContactThreshold", span(autopilot.last_contact_threshold)),
        ("AutopilotMaxTrailingLogs", json!(autopilot.max_trailing_logs)),
        ("AutopilotMinQuorum", json!(autopilot.min_quorum)),
        ("AutopilotServerStabilizationTime", span(autopilot.server_stabilization_time)),
        ("Bootstrap", json!(config.bootstrap_expect == 1)),
        ("BootstrapExpect", json!(config.bootstrap_expect)),
        ("DataDir", path(config.data_dir.as_deref())),
        ("Datacenter", json!(config.datacenter)),
        ("DevMode", json!(config.dev)),
        ("DisableCoordinates", json!(config.disable_coordinates)),
        ("DisableHostNodeID", json!(config.disable_host_node_id)),
        ("DisableKeyringFile", json!(!config.encrypt.keyring_file)),
        ("EncryptKey", json!("hidden")),
        ("EncryptVerifyIncoming", json!(config.encrypt.verify_incoming)),
        ("EncryptVerifyOutgoing", json!(config.encrypt.verify_outgoing)),
        ("LeaveOnTerm", json!(config.leave.on_terminate)),
        ("NodeName", json!(config.node_name)),
        ("PidFile", path(config.pid_file.as_deref())),
        ("PrimaryDatacenter", json!(config.primary_datacenter)),
        ("RaftSnapshotInterval", span(config.raft.snapshot_interval)),
        ("RaftSnapshotThreshold", json!(config.raft.snapshot_threshold)),
        ("RaftTrailingLogs", json!(config.raft.trailing_logs)),
        ("RejoinAfterLeave", json!(join.rejoin_after_leave)),
        ("RetryJoinIntervalLAN", span(join.retry_interval)),
        ("RetryJoinIntervalWAN", span(join.retry_interval_wan)),
        ("RetryJoinLAN", join.retry_join.iter().map(source).collect()),
        ("RetryJoinMaxAttemptsLAN", json!(join.retry_max)),
        ("RetryJoinMaxAttemptsWAN", json!(join.retry_max_wan)),
        ("RetryJoinWAN", join.retry_join_wan.iter().map(source).collect()),
        ("ServerMode", json!(config.server)),
        ("SkipLeaveOnInt", json!(config.leave.skip_on_interrupt)),
        ("StartJoinAddrsLAN", join.start_join.iter().map(source).collect()),
        ("StartJoinAddrsWAN", join.start_join_wan.iter().map(source).collect()),
        ("Version", json!(VERSION)),
    ]
}

fn requests(config: &Config) -> Rows {
    vec![
        // With `true`, the original's `debug` would request profiles of the Go runtime.
        ("EnableDebug", json!(false)),
        ("ACLsEnabled", json!(config.acl.is_on())),
        (
            "ACLDefaultPolicy",
            json!(if config.acl.default == Access::Deny { "deny" } else { "allow" }),
        ),
        ("ACLEnableKeyListPolicy", json!(config.acl.key_list_policy)),
        ("ACLEnableTokenPersistence", json!(config.acl.persists_tokens)),
        ("ACLTokenTTL", span(config.acl.token_ttl)),
        ("CheckOutputMaxSize", json!(config.check.output_max_size)),
        ("CheckUpdateInterval", span(config.check.update_interval)),
        ("DNSAltDomain", json!(config.dns.alt_domain.as_deref().unwrap_or_default())),
        ("DNSDomain", json!(format!("{}.", config.dns.domain))),
        ("DefaultQueryTime", span(config.default_query_time)),
        ("DisableRemoteExec", json!(config.disable_remote_exec)),
        ("DiscoveryMaxStale", span(config.discovery_max_stale)),
        ("EnableLocalScriptChecks", json!(config.check.scripts.local)),
        ("EnableRemoteScriptChecks", json!(config.check.scripts.remote)),
        ("EnableUI", json!(config.ui.enabled)),
        ("HTTPBlockEndpoints", json!(config.http.admission.blocked)),
        ("HTTPResponseHeaders", json!(config.http.response_headers)),
        ("KVMaxValueSize", json!(config.limits.kv_max_value_size)),
        ("MaxQueryTime", span(config.max_query_time)),
        ("RPCHandshakeTimeout", span(config.limits.rpc_handshake_timeout)),
        ("RPCHoldTimeout", span(config.rpc_hold_timeout)),
        ("RPCMaxConnsPerClient", json!(config.limits.rpc_max_conns_per_client)),
        ("SessionTTLMin", span(config.session_ttl_min)),
        ("TxnMaxReqLen", json!(config.limits.txn_max_req_len)),
        ("UIContentPath", json!(config.ui.content_path)),
    ]
}

fn reloaded(started: &Config, config: &Config) -> Rows {
    let (dns, telemetry) = (&config.dns, &config.telemetry);
    let logging = json!({
        "EnableSyslog": started.log.syslog_facility.is_some(),
        "LogFilePath": path(started.log.file.as_ref().map(|it| &*it.path)),
        "LogJSON": started.log.json,
        "LogLevel": format!("{:?}", config.log.level).to_uppercase(),
    });
    let telemetry = json!({
        "DisableHostname": !telemetry.has_hostname,
        "FilterDefault": telemetry.filter_default,
        "MetricsPrefix": telemetry.prefix,
    });
    vec![
        ("VerifyIncomingHTTPS", json!(config.tls.https.verify_incoming)),
        ("VerifyIncomingRPC", json!(config.tls.rpc.verify_incoming)),
        ("VerifyOutgoing", json!(config.tls.rpc.verify_outgoing)),
        ("VerifyServerHostname", json!(config.tls.rpc.verify_server_hostname)),
        ("DNSARecordLimit", json!(dns.a_record_limit)),
        ("DNSAllowStale", json!(dns.allow_stale)),
        ("DNSDisableCompression", json!(dns.disable_compression)),
        ("DNSEnableTruncate", json!(dns.enable_truncate)),
        ("DNSMaxStale", span(dns.max_stale)),
        ("DNSNodeMetaTXT", json!(dns.enable_additional_node_meta_txt)),
        ("DNSNodeTTL", span(dns.node_ttl)),
        ("DNSOnlyPassing", json!(dns.only_passing)),
        ("DNSRecursorTimeout", span(dns.recursors.timeout)),
        ("DNSRecursors", json!(dns.recursors.addrs)),
        ("DNSServiceTTL", dns.service_ttl.iter().map(|(name, it)| (name, span(*it))).collect()),
        ("DNSUDPAnswerLimit", json!(dns.udp_answer_limit)),
        ("DiscardCheckOutput", json!(config.check.discard_output)),
        ("HTTPMaxConnsPerClient", json!(config.limits.http_max_conns_per_client)),
        ("Logging", logging),
        ("NodeMeta", json!(config.node_meta)),
        ("Telemetry", telemetry),
    ]
}

fn span(span: Duration) -> Value {
    duration::format(span).into()
}

fn path(path: Option<&Path>) -> Value {
    path.map(Path::to_string_lossy).unwrap_or_default().into()
}
