//! Validates the merged settings and converts them to a [`Config`], or to a list of all problems.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tribune_api::agent::LogLevel;
use tribune_base::id::NodeId;
use tribune_io::gossip::Key;
use tribune_io::tls::Connector;
use tribune_local::ScriptChecks;
use tribune_local::definition::{ReservedKeys, validate_meta};

use super::address::Addresses;
use super::host::Host;
use super::merge::Settings;
use super::runtime::{Check, Config, Encrypt, Leave, Log, Unsupported, XdsListen};
use super::source::Problem;
use super::{secret, tls};

/// Validates settings and collects the problems.
#[derive(Debug)]
pub(crate) struct Checker<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) host: &'a Host,
    problems: Vec<Problem>,
    warnings: Vec<String>,
}

/// Returns the configuration, or all problems in it.
pub(crate) fn build(settings: &Settings, dev: bool, host: &Host) -> Result<Config, Vec<Problem>> {
    let (mut problems, mut warnings) = (Vec::new(), Vec::new());
    let mut settings = settings.clone();
    secret::read_files(&mut settings, host, &mut problems, &mut warnings);
    let settings = &tls::with_secure_defaults(&settings);
    let mut checker = Checker { settings, host, problems, warnings };
    let mut config = checker.config(dev);
    config.http.admission.own_hosts = own_hosts(&config, &host.name);
    checker.try_definitions(&config);
    checker.check_tls(&mut config);
    if settings.flag("acquire_ignores_wait") == Some(false) {
        checker.warn("acquire_ignores_wait = false has no effect: a request waits for a lock only with ?queue");
    }
    config.warnings = checker.warnings;
    if checker.problems.is_empty() { Ok(config) } else { Err(checker.problems) }
}

/// The names that belong to the operator: those of the node and the machine, the machine's domain, and the DNS domains.
fn own_hosts(config: &Config, machine: &str) -> Vec<String> {
    // The parent of `example.com` is no domain of the operator.
    let parent = machine.split_once('.').map(|it| it.1).filter(|it| it.contains('.'));
    let mut hosts = vec![config.node_name.to_lowercase(), machine.to_lowercase()];
    for domain in
        [Some(&*config.dns.domain), config.dns.alt_domain.as_deref(), parent].into_iter().flatten()
    {
        hosts.push(format!("*.{}", domain.trim_matches('.').to_lowercase()));
    }
    hosts
}

impl Checker<'_> {
    /// Reports a problem with the setting at `path`, together with the origin of its value.
    pub(crate) fn report(&mut self, path: &str, message: impl Into<String>) {
        self.problems.push(Problem::new(self.settings.origin(path), message));
    }

    /// Reports a problem at `origin`.
    pub(crate) fn report_at(&mut self, origin: &str, message: String) {
        self.problems.push(Problem::new(origin, message));
    }

    pub(crate) fn warn(&mut self, message: impl Into<String>) {
        self.warnings.push(message.into());
    }

    pub(crate) fn flag(&self, path: &str, default: bool) -> bool {
        self.settings.flag(path).unwrap_or(default)
    }

    pub(crate) fn span(&self, path: &str, default: &str) -> Duration {
        let default =
            || tribune_base::duration::parse(default).expect("the defaults are valid durations");
        self.settings.span(path).unwrap_or_else(default)
    }

    /// Returns a number that must not be negative.
    pub(crate) fn count(&mut self, path: &str, default: u64) -> u64 {
        let Some(number) = self.settings.int(path) else { return default };
        u64::try_from(number).unwrap_or_else(|_| {
            let message =
                format!("{path} cannot be {number}. Must be greater than or equal to zero");
            self.report(path, message);
            default
        })
    }

    /// Returns a limit. Zero and negative numbers mean no limit.
    pub(crate) fn limit(&self, path: &str, default: usize) -> usize {
        let number = self.settings.int(path).map(|it| it.max(0));
        number.map_or(default, |it| usize::try_from(it).unwrap_or(usize::MAX))
    }

    /// Returns the configuration, which is valid only if no problem was reported.
    #[allow(clippy::too_many_lines, reason = "one line for each field")]
    fn config(&mut self, dev: bool) -> Config {
        let settings = self.settings;
        let server = self.flag("server", false);
        let datacenter = self.datacenter("datacenter").unwrap_or_else(|| "dc1".to_owned());
        let primary = self.datacenter("primary_datacenter");
        let primary = primary.or_else(|| self.datacenter("acl_datacenter"));
        let addresses = Addresses::read(self);
        let watches = self.watches(!addresses.http.is_empty() || !addresses.https.is_empty());
        self.check_unguarded();
        Config {
            dev,
            node_name: self.node_name(),
            node_id: self.node_id(),
            disable_host_node_id: self.flag("disable_host_node_id", true),
            node_meta: self.node_meta(),
            tagged_addresses: self.tagged_addresses(),
            kv_replication: self.kv_replication(&datacenter, server),
            backup_command: self.backup_command(),
            backup: self.backup(&datacenter).filter(|_| server),
            acl: self.acl(primary.clone().filter(|it| *it != datacenter)),
            primary_datacenter: primary.unwrap_or_else(|| datacenter.clone()),
            datacenter,
            data_dir: self.data_dir(dev),
            pid_file: settings.some_text("pid_file").map(PathBuf::from),
            server,
            bootstrap_expect: self.bootstrap_expect(dev, server),
            read_replica: self.is_read_replica(dev, server),
            bind_addr: addresses.bind,
            advertise_addr: addresses.advertise,
            advertise_addr_wan: addresses.advertise_wan,
            translate_wan_addrs: self.flag("translate_wan_addrs", false),
            serf_lan_addr: addresses.serf_lan,
            serf_wan_addr: addresses.serf_wan,
            ports: addresses.ports,
            dns_listen: addresses.dns,
            http_listen: addresses.http,
            https_listen: addresses.https,
            xds_listen: addresses.xds.into_iter().map(XdsListen::plain).collect(),
            tls: self.tls(server),
            join: self.join(),
            leave: Leave {
                on_terminate: self.flag("leave_on_terminate", !server),
                skip_on_interrupt: self.flag("skip_leave_on_interrupt", server),
                drain_time: self.span("performance.leave_drain_time", "5s"),
            },
            raft: self.raft(),
            max_format: self.max_format(server),
            segment_len: self.segment_len(),
            autopilot: self.autopilot(),
            kv_history: self.kv_history(),
            gossip_lan: self.gossip("gossip_lan"),
            gossip_wan: self.gossip("gossip_wan"),
            gossip_networks: self.gossip_networks(),
            encrypt: self.encrypt(),
            log: self.log(),
            telemetry: self.telemetry(),
            metrics_sinks: self.metrics_sinks(),
            auto_reload: None,
            keys: settings.uses(server),
            dns: self.dns(),
            http: self.http(dev),
            ui: self.ui(),
            limits: self.limits(),
            rates: self.rates(),
            audit: self.audit(),
            check: self.check(),
            catalog: self.catalog(),
            containers: self.containers(),
            default_query_time: self.span("default_query_time", "300s"),
            max_query_time: self.span("max_query_time", "600s"),
            discovery_max_stale: self.span("discovery_max_stale", "0s"),
            rpc_hold_timeout: self.span("performance.rpc_hold_timeout", "7s"),
            session_ttl_min: self.span("session_ttl_min", "10s"),
            disable_remote_exec: self.flag("disable_remote_exec", true),
            disable_coordinates: self.flag("disable_coordinates", false),
            check_connector: self.check_connector(),
            services: self.definitions(["service", "services"]),
            checks: self.definitions(["check", "checks"]),
            watches,
            fixed: settings.fixed(),
            unsupported: settings.unsupported(),
            warnings: Vec::new(),
        }
    }

    fn datacenter(&mut self, path: &str) -> Option<String> {
        let name = self.settings.text(path)?.to_lowercase();
        let good = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || "-_".contains(it);
        if name.is_empty() && path == "datacenter" {
            self.report(path, "datacenter cannot be empty");
        } else if !name.chars().all(good) {
            let message = format!("{path} cannot be {name:?}. Please use only [a-z0-9-_]");
            self.report(path, message);
        }
        Some(name).filter(|it| !it.is_empty())
    }

    fn node_name(&mut self) -> String {
        let name = self.settings.some_text("node_name").unwrap_or(&self.host.name).trim();
        if name.is_empty() {
            self.report("node_name", "node_name cannot be empty");
        } else if !name.chars().all(|it| it.is_ascii_alphanumeric() || it == '-') {
            self.warn(format!(
                "Node name {name:?} will not be discoverable via DNS due to invalid characters. \
                 Valid characters include all alpha-numerics and dashes."
            ));
        }
        name.to_owned()
    }

    fn node_id(&mut self) -> Option<NodeId> {
        let text = self.settings.some_text("node_id")?.to_lowercase();
        match text.parse() {
            Ok(id) => Some(NodeId(id)),
            Err(error) => {
                let message = format!("specified NodeID is invalid: {error}");
                self.report("node_id", message);
                None
            }
        }
    }

    fn node_meta(&mut self) -> BTreeMap<String, String> {
        let meta = self.settings.text_map("node_meta");
        if META_COUNT_MAX < meta.len() {
            let message = format!(
                "node_meta invalid: Node metadata cannot contain more than {META_COUNT_MAX} \
                 key/value pairs"
            );
            self.report("node_meta", message);
        }
        // Each pair is checked alone, so that all mistakes are reported at once.
        for pair in meta.clone() {
            if let Err(error) = validate_meta(&BTreeMap::from([pair]), ReservedKeys::Refused) {
                self.report("node_meta", format!("node_meta invalid: {error}"));
            }
        }
        meta
    }

    fn tagged_addresses(&self) -> BTreeMap<String, String> {
        let names = [
            ("lan_ipv4", "advertise_addr_ipv4"),
            ("lan_ipv6", "advertise_addr_ipv6"),
            ("wan_ipv4", "advertise_addr_wan_ipv4"),
            ("wan_ipv6", "advertise_addr_wan_ipv6"),
        ];
        let named = |(name, path): (&str, _)| {
            self.settings.some_text(path).map(|it| (name.to_owned(), it.to_owned()))
        };
        let mut addresses: BTreeMap<_, _> = names.into_iter().filter_map(named).collect();
        addresses.extend(self.settings.text_map("tagged_addresses"));
        addresses
    }

    fn data_dir(&mut self, dev: bool) -> Option<PathBuf> {
        let Some(text) = self.settings.some_text("data_dir") else {
            if !dev {
                self.report("data_dir", "data_dir cannot be empty");
            }
            return None;
        };
        if Path::new(text).exists() && !Path::new(text).is_dir() {
            self.report("data_dir", format!("data_dir {text:?} is not a directory"));
        }
        (!dev).then(|| PathBuf::from(text))
    }

    fn is_read_replica(&self, dev: bool, server: bool) -> bool {
        server
            && !dev
            && (self.flag("read_replica", false) || self.flag("non_voting_server", false))
    }

    fn bootstrap_expect(&mut self, dev: bool, server: bool) -> u32 {
        let expect = self.count("bootstrap_expect", 0);
        let bootstrap = self.flag("bootstrap", false);
        if bootstrap && !server {
            self.report("bootstrap", "'bootstrap = true' requires 'server = true'");
        }
        if 0 < expect && !server {
            self.report("bootstrap_expect", "'bootstrap_expect > 0' requires 'server = true'");
        }
        if 1 < expect && bootstrap {
            let message = "'bootstrap_expect > 0' and 'bootstrap = true' are mutually exclusive";
            self.report("bootstrap_expect", message);
        }
        if 0 < expect && dev {
            self.report("bootstrap_expect", "'bootstrap_expect > 0' not allowed in dev mode");
        }
        if self.is_read_replica(dev, server) {
            if bootstrap || 0 < expect {
                self.warn("read_replica = true: this server begins no cluster, and does not count for bootstrap_expect");
            }
            return 0;
        }
        if expect == 2 {
            self.warn(
                "bootstrap_expect = 2: A cluster with 2 servers will provide no failure tolerance.",
            );
        } else if 0 < expect && expect.is_multiple_of(2) {
            self.warn(format!(
                "bootstrap_expect = {expect}: an even number of servers tolerates no more \
                 failures than one server less."
            ));
        }
        if expect == 1 {
            self.warn("BootstrapExpect is set to 1; this is the same as Bootstrap mode.");
        }
        if bootstrap || expect == 1 {
            self.warn("bootstrap = true: do not enable unless necessary");
        } else if 0 < expect {
            self.warn(format!("bootstrap_expect > 0: expecting {expect} servers"));
        }
        if dev || bootstrap || self.founds_secure_cluster() {
            1
        } else {
            u32::try_from(expect).unwrap_or(u32::MAX)
        }
    }

    fn log(&mut self) -> Log {
        let text = self.settings.some_text("log_level").unwrap_or("INFO");
        let level = log_level(text).unwrap_or_else(|| {
            let message = format!(
                "Invalid log level: {text}. Valid log levels are: \
                 [TRACE DEBUG INFO WARN ERR ERROR]"
            );
            self.report("log_level", message);
            LogLevel::Info
        });
        Log {
            level,
            json: self.flag("log_json", false),
            file: self.log_file(),
            syslog_facility: self.syslog_facility(),
        }
    }

    fn check(&mut self) -> Check {
        let remote = self.flag("enable_script_checks", false);
        let local = remote || self.flag("enable_local_script_checks", false);
        let output_max_size = self.settings.int("check_output_max_size").unwrap_or(4096);
        if output_max_size < 1 {
            let message = "check_output_max_size must be positive, to discard check output use the \
                           discard_check_output flag";
            self.report("check_output_max_size", message);
        }
        Check {
            scripts: ScriptChecks { remote, local },
            update_interval: self.span("check_update_interval", "5m"),
            output_max_size: usize::try_from(output_max_size).unwrap_or(usize::MAX),
            discard_output: self.flag("discard_check_output", false),
        }
    }

    /// Returns the connector for health checks. It uses the agent's own certificates if
    /// `enable_agent_tls_for_checks` is set, and the system's certificate authorities otherwise.
    fn check_connector(&mut self) -> Connector {
        if !self.flag("enable_agent_tls_for_checks", false) {
            return Connector::default();
        }
        Connector::new(&self.tls_files("internal_rpc")).unwrap_or_else(|error| {
            self.report("enable_agent_tls_for_checks", error.to_string());
            Connector::default()
        })
    }

    fn encrypt(&mut self) -> Encrypt {
        let key = self.settings.some_text("encrypt").map(Key::parse).transpose();
        let key = key.unwrap_or_else(|error| {
            self.report("encrypt", format!("encrypt has invalid key: {error}"));
            None
        });
        Encrypt {
            key,
            verify_incoming: self.flag("encrypt_verify_incoming", true),
            verify_outgoing: self.flag("encrypt_verify_outgoing", true),
            keyring_file: !self.flag("disable_keyring_file", false),
        }
    }

    /// Refuses keys that request a protection which this release does not have, unless `allow_unguarded` is
    /// set.
    fn check_unguarded(&mut self) {
        if self.flag("allow_unguarded", false) {
            return;
        }
        let guards = self.settings.unsupported().into_iter().filter(|it| it.security);
        for Unsupported { origin, key, .. } in guards {
            let message = format!(
                "{key} is not supported yet, and the agent would run without this protection. \
                 Remove the key, or accept that with allow_unguarded = true"
            );
            self.report_at(&origin, message);
        }
    }
}

/// Parses the name of a log level, ignoring case.
fn log_level(text: &str) -> Option<LogLevel> {
    Some(match text.to_ascii_uppercase().as_str() {
        "TRACE" => LogLevel::Trace,
        "DEBUG" => LogLevel::Debug,
        "INFO" => LogLevel::Info,
        "WARN" => LogLevel::Warn,
        "ERR" | "ERROR" => LogLevel::Error,
        _ => return None,
    })
}

const META_COUNT_MAX: usize = 64;

#[cfg(test)]
mod tests;
