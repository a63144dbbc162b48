//! Derives the settings of each component from the configuration. The simulator uses the public functions.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_api::dns;
use tribune_api::plan::Context;
use tribune_base::id::NodeId;
use tribune_base::time::{Duration, WallTime};
use tribune_core::Encryption;
use tribune_core::config::{SEGMENT_META, Wan};
use tribune_core::saved_cache::CacheScope;
use tribune_core::start::CacheSource;
use tribune_io::rpc::{Limits, Preamble, Rpc};

use super::files::OpenFiles;
use crate::config::Config;

/// The version of this release.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the configuration of the core's agent.
pub fn agent(
    config: &Config,
    context: Arc<Context>,
    id: NodeId,
    encryption: (Encryption, Encryption),
    started: WallTime,
) -> tribune_core::Config {
    tribune_core::Config {
        id,
        server: config.server,
        name: config.node_name.clone(),
        address: config.advertise_addr.to_string(),
        server_port: config.ports.server,
        serf_lan_port: config.ports.serf_lan,
        wan: wan(config, encryption.1),
        datacenter: config.datacenter.clone(),
        context,
        version: VERSION.to_owned(),
        revision: String::new(),
        build_date: "1970-01-01T00:00:01Z".to_owned(),
        bootstrap_expect: u64::from(config.bootstrap_expect),
        autopilot: config.autopilot.clone(),
        kv_replication: config.kv_replication.clone(),
        gossip: gossip(config),
        encryption: encryption.0,
        raft: raft(config),
        agent: local_services(config, id),
        hold_max: config.rpc_hold_timeout,
        write_max: WRITE_MAX,
        requests_max: REQUESTS_MAX,
        settle_max: SETTLE_MAX,
        tombstone_ttl: TOMBSTONE_TTL,
        started,
    }
}

fn raft(config: &Config) -> tribune_raft::Config {
    let timing = if config.dev {
        tribune_raft::Config::dev()
    } else if config.raft.fast_failover {
        tribune_raft::Config::lan(config.raft.multiplier).with_fast_failover()
    } else {
        tribune_raft::Config::lan(config.raft.multiplier)
    };
    tribune_raft::Config {
        snapshot_entries_min: config.raft.snapshot_threshold,
        snapshot_interval: config.raft.snapshot_interval,
        trailing_entries_max: config.raft.trailing_logs,
        growing_log_max: state_max(config) as u64,
        trailing_bytes_max: timing.trailing_bytes_max.min(of_memory(|it| it / 64) as u64),
        uncommitted_bytes_max: timing.uncommitted_bytes_max.min(of_memory(|it| it / 16) as u64),
        ..timing
    }
}

/// The quota on the size of the state.
fn state_max(config: &Config) -> usize {
    config.limits.state_max_size.unwrap_or_else(|| of_memory(tribune_state::quota::default_for))
}

/// The size of the memory budget.
pub(super) fn requests_max_size(config: &Config) -> usize {
    config.limits.requests_max_size.unwrap_or_else(|| of_memory(tribune_api::memory::default_for))
}

/// The number of threads for requests, if the memory is too small for one on each processor. Each thread has a stack,
/// and pages of its own in the allocator.
pub(super) fn fewer_threads() -> Option<usize> {
    let count = of_memory(|it| it / (128 << 20)).max(2);
    std::thread::available_parallelism().is_ok_and(|it| count < it.get()).then_some(count)
}

/// A part of the memory that this process may use.
fn of_memory(part: fn(usize) -> usize) -> usize {
    tribune_io::memory::available().and_then(|it| usize::try_from(it).ok()).map_or(usize::MAX, part)
}

/// The memory for the views or the services of the agent: one of so many `parts`.
fn for_rows(parts: u64) -> usize {
    tribune_io::memory::for_rows().and_then(|it| (it / parts).try_into().ok()).unwrap_or(usize::MAX)
}

fn gossip(config: &Config) -> tribune_gossip::Config {
    let defaults = if config.dev {
        tribune_gossip::Config::local(config.datacenter.as_str())
    } else {
        tribune_gossip::Config::lan(config.datacenter.as_str())
    };
    config.gossip_lan.applied_to(defaults, config.join.reconnect_timeout)
}

/// Returns the settings of this server in the WAN pool.
fn wan(config: &Config, encryption: Encryption) -> Option<Wan> {
    let port = config.ports.serf_wan.filter(|_| config.server)?;
    let defaults = tribune_gossip::Config::wan();
    let gossip = config.gossip_wan.applied_to(defaults, config.join.reconnect_timeout_wan);
    Some(Wan { address: config.advertise_addr_wan, port, gossip, encryption })
}

/// Whether the configuration names members of the LAN pool to join.
pub const fn has_join_addresses(config: &Config) -> bool {
    !config.join.retry_join.is_empty() || !config.join.start_join.is_empty()
}

/// Returns what the agent saves of its cache, still without its file. `None`: it saves nothing.
pub fn cache_source<'a>(config: &Config) -> Option<CacheSource<'a>> {
    let scope = config.catalog.saved_cache;
    if config.server || scope == CacheScope::Off || config.limits.views_max_size == Some(0) {
        return None;
    }
    Some(CacheSource { scope, age_max: config.catalog.saved_cache_age_max, file: None })
}

/// Returns the state of the connections to other agents. Client agents follow the `fast_failover` of each server.
pub fn rpc(config: &Config, id: NodeId, limits: Limits) -> Rpc {
    let ours = Preamble::new(id.into(), &config.datacenter);
    let ours = if answers_probes(config) { ours.answering_probes() } else { ours };
    Rpc::new(ours, limits)
        .with_gossip_from(&config.gossip_networks)
        .with_probes(!config.server || config.raft.fast_failover)
}

pub(super) const fn answers_probes(config: &Config) -> bool {
    config.server && config.raft.fast_failover
}

/// Returns the limits for RPC connections from other agents.
pub(super) fn rpc_limits(config: &Config, files: OpenFiles) -> Limits {
    let default = Limits::default();
    // A client agent forwards the values and transactions of its clients.
    let body_len_max = config.limits.kv_max_value_size.max(config.limits.txn_max_req_len);
    let agent_frame_len_max = default.agent_frame_len_max.max(2 * body_len_max);
    Limits {
        agent_frame_len_max,
        arriving_len_max: of_memory(|it| it / 4)
            .max(4 * agent_frame_len_max)
            .min(default.arriving_len_max),
        connections_max: files.agents_max(),
        handshake_max: config.limits.rpc_handshake_timeout,
        connections_per_address_max: config.limits.rpc_max_conns_per_client,
        ..default
    }
}

/// Returns the addresses for RPC from other agents, each with the configuration key that sets its port.
/// They include the gossip ports, because `retry_join` and `retry_join_wan` name those.
pub(super) fn rpc_listen(config: &Config) -> Vec<(SocketAddr, &'static str)> {
    let wan = gossip_listen_wan(config).map(|it| (it, "ports.serf_wan"));
    let server = (SocketAddr::new(config.bind_addr, config.ports.server), "ports.server");
    let pool = (gossip_listen(config), "ports.serf_lan");
    let server = config.server.then_some(server);
    server.into_iter().chain([pool]).chain(wan).collect()
}

/// The address for gossip in the LAN pool.
pub(super) fn gossip_listen(config: &Config) -> SocketAddr {
    SocketAddr::new(config.serf_lan_addr, config.ports.serf_lan)
}

/// The address for gossip in the WAN pool, if this agent is a member.
pub(super) fn gossip_listen_wan(config: &Config) -> Option<SocketAddr> {
    let port = config.ports.serf_wan.filter(|_| config.server)?;
    Some(SocketAddr::new(config.serf_wan_addr, port))
}

fn local_services(config: &Config, id: NodeId) -> tribune_local::Config {
    let address = config.advertise_addr.to_string();
    let family = if config.advertise_addr.is_ipv4() { "ipv4" } else { "ipv6" };
    let wan = config.advertise_addr_wan.to_string();
    let mut tagged_addresses = BTreeMap::from([
        ("lan".to_owned(), address.clone()),
        (format!("lan_{family}"), address.clone()),
        ("wan".to_owned(), wan.clone()),
        (format!("wan_{family}"), wan),
    ]);
    tagged_addresses.extend(config.tagged_addresses.clone());
    tribune_local::Config {
        tagged_addresses,
        meta: meta(config),
        datacenter: config.datacenter.clone(),
        locality: config.catalog.locality.clone(),
        script_checks: config.check.scripts,
        sidecar_ports: config.catalog.sidecar_ports.clone(),
        output_max: config.check.output_max_size,
        discard_check_output: config.check.discard_output,
        check_update_interval: config.check.update_interval,
        persist: !config.dev,
        containers: config.containers.registration.clone(),
        external_checks: config.catalog.external_checks,
        limits: config.limits.work,
        // A server needs most of its memory for a restore.
        memory_max: for_rows(if config.server { 16 } else { 8 }),
        ..tribune_local::Config::new(&config.node_name, id, &address)
    }
}

/// Returns the metadata of this node in the catalog.
pub(super) fn meta(config: &Config) -> BTreeMap<String, String> {
    let mut meta = config.node_meta.clone();
    meta.insert(SEGMENT_META.to_owned(), String::new());
    meta
}

/// Returns the settings of the API.
pub fn context(config: &Config) -> Context {
    Context {
        translate_wan_addrs: config.translate_wan_addrs,
        locality: config.catalog.locality.clone(),
        pretty_always: config.http.pretty,
        kv_value_max: config.limits.kv_max_value_size,
        txn_len_max: config.limits.txn_max_req_len,
        state_max: state_max(config),
        limits: config.limits.work,
        query_wait_default: config.default_query_time,
        query_wait_max: config.max_query_time,
        discovery_max_stale: config.discovery_max_stale,
        session_ttl_min: config.session_ttl_min,
        coordinates: !config.disable_coordinates,
        domain: config.dns.domain.clone(),
        dashboard_url: config.ui.dashboard_url.clone(),
        use_cache: config.catalog.use_cache,
        views_max: config
            .limits
            .views_max_size
            .unwrap_or_else(|| for_rows(8).min(Context::VIEWS_MAX)),
        mass_failure: config.catalog.mass_failure,
        config_entries: config.catalog.config_entries.clone(),
        health_history_max: config.limits.health_history,
        kv_history: config.kv_history.clone(),
        acl: config.acl.clone(),
        ..Context::new(&config.datacenter, &config.node_name)
    }
}

/// Returns the settings of DNS.
pub fn dns(config: &Config) -> dns::Config {
    let seconds = |it: Duration| u32::try_from(it.as_secs()).unwrap_or(u32::MAX);
    let settings = &config.dns;
    let name = |it: &str| it.trim_end_matches('.').to_ascii_lowercase();
    let ttl = settings.service_ttl.iter().map(|(name, ttl)| (name.as_str(), seconds(*ttl)));
    let defaults = dns::Config::new(&config.datacenter);
    dns::Config {
        node: config.node_name.clone(),
        domain: name(&settings.domain),
        alt_domain: settings.alt_domain.as_deref().map(name),
        allow_stale: settings.allow_stale,
        max_stale: Some(settings.max_stale).filter(|it| !it.is_zero()),
        a_record_limit: settings.a_record_limit,
        udp_answer_limit: settings.udp_answer_limit,
        enable_truncate: settings.enable_truncate,
        only_passing: settings.only_passing,
        disable_compression: settings.disable_compression,
        enable_additional_node_meta_txt: settings.enable_additional_node_meta_txt,
        translate_wan_addrs: config.translate_wan_addrs,
        locality: config.catalog.locality.clone(),
        node_ttl: seconds(settings.node_ttl),
        service_ttl: dns::ServiceTtl::new(ttl),
        soa: settings.soa,
        recursors: settings.recursors.clone(),
        ..defaults
    }
}

/// The time limit for a write to be committed. The original has the same limit for appending to its log.
const WRITE_MAX: Duration = Duration::from_secs(30);

/// The maximum number of pending requests. A large cluster has fewer watchers.
pub(super) const REQUESTS_MAX: usize = 262_144;

/// How long the response to a registration waits until the catalog shows it.
const SETTLE_MAX: Duration = Duration::from_millis(500);

/// How long the index of a deleted key is kept, as in the original.
const TOMBSTONE_TTL: Duration = Duration::from_secs(15 * 60);
