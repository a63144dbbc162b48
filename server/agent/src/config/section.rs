//! Checks the sections of a configuration that are independent of each other: DNS, HTTP, Raft, gossip and
//! limits.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

use tribune_api::admission::{HttpAdmission, Network};
use tribune_api::delivery;
use tribune_api::dns::{Recursors, Soa};
use tribune_base::hcl::one_block;
use tribune_base::secret::Secret;
use tribune_cloud::join::Provider;
use tribune_core::config::KvReplication;
use tribune_io::backup::file::Schedule;
use tribune_io::disk::wal;
use tribune_io::edge::http::Timeouts;
use tribune_io::rpc::GossipNetworks;
use tribune_state::history::HEALTH_MAX;
use tribune_state::{Autopilot, Format};

use super::address;
use super::check::Checker;
use super::runtime::{
    BackupCommand, Dns, Gossip, Http, Join, JoinSource, Limits, Raft, Ui, UnixSocket,
};

impl Checker<'_> {
    pub(crate) fn join(&mut self) -> Join {
        let settings = self.settings;
        let start_join = self.join_sources("start_join");
        let start_join_wan = self.join_sources("start_join_wan");
        let retry_join = self.join_sources("retry_join");
        let retry_join_wan = self.join_sources("retry_join_wan");
        // Zero means the default, because retrying without a pause is never useful.
        let interval = |path| match self.span(path, "30s") {
            Duration::ZERO => Duration::from_secs(30),
            interval => interval,
        };
        Join {
            start_join,
            start_join_wan,
            retry_join,
            retry_join_wan,
            retry_interval: interval("retry_interval"),
            retry_interval_wan: interval("retry_interval_wan"),
            retry_max: self.small("retry_max").unwrap_or(0),
            retry_max_wan: self.small("retry_max_wan").unwrap_or(0),
            rejoin_after_leave: self.flag("rejoin_after_leave", false),
            reconnect_timeout: settings.span("reconnect_timeout"),
            reconnect_timeout_wan: settings.span("reconnect_timeout_wan"),
        }
    }

    fn join_sources(&mut self, path: &str) -> Vec<JoinSource> {
        let mut sources = Vec::new();
        for text in self.settings.texts(path) {
            if let Some(command) = text.strip_prefix("exec=") {
                if command.trim().is_empty() {
                    self.report(
                        path,
                        format!("{path}: exec= needs a command that prints addresses"),
                    );
                }
                sources.push(JoinSource::Command(command.to_owned()));
            } else if Provider::is_named_in(&text) {
                match Provider::parse(&text) {
                    Ok(provider) => sources.push(JoinSource::Provider(provider)),
                    Err(error) => self.report(path, format!("{path}: {error}")),
                }
            } else {
                sources.push(JoinSource::Address(text));
            }
        }
        sources
    }

    pub(crate) fn raft(&mut self) -> Raft {
        let path = "performance.raft_multiplier";
        let multiplier = self.settings.int(path).unwrap_or(5);
        if !(1..=10).contains(&multiplier) {
            let message = format!("{path} cannot be {multiplier}. Must be between 1 and 10");
            self.report(path, message);
        }
        // Zero means the default.
        let positive = |path, default| {
            let number = self.settings.int(path).and_then(|it| u64::try_from(it).ok());
            number.filter(|it| 0 < *it).unwrap_or(default)
        };
        let interval = self.span("raft_snapshot_interval", "30s");
        Raft {
            multiplier: u32::try_from(multiplier).unwrap_or(5),
            fast_failover: self.flag("performance.fast_failover", true),
            snapshot_threshold: positive("raft_snapshot_threshold", 16_384),
            snapshot_interval: if interval.is_zero() { Duration::from_secs(30) } else { interval },
            trailing_logs: positive("raft_trailing_logs", 10_240),
            scrub_interval: self.span("raft_scrub_interval", "1h").max(Duration::from_secs(1)),
        }
    }

    pub(crate) fn segment_len(&mut self) -> u64 {
        let default = wal::Options::default().segment_len;
        let block = self.settings.raw("raft_logstore").map(|it| one_block(it["wal"].clone()));
        let Some(size) = block.as_ref().and_then(|it| it.get("segment_size_mb")) else {
            return default;
        };
        if let Some(mib @ 1..=1024) = size.as_u64() {
            return mib << 20;
        }
        let message = format!(
            "raft_logstore.wal.segment_size_mb cannot be {size}. Must be between 1 and 1024"
        );
        self.report("raft_logstore", message);
        default
    }

    /// Returns the cap on the format, which only servers have.
    pub(crate) fn max_format(&mut self, server: bool) -> Format {
        let path = "max_format";
        let cap = self.small(path);
        if cap == Some(0) {
            self.report(path, format!("{path} cannot be 0. Must be 1 or more"));
        }
        cap.filter(|_| server).map_or(Format::NEWEST, |it| Format(it.into()))
    }

    pub(crate) fn autopilot(&mut self) -> Autopilot {
        Autopilot {
            cleanup_dead_servers: self.flag("autopilot.cleanup_dead_servers", true),
            last_contact_threshold: self.span("autopilot.last_contact_threshold", "200ms"),
            max_trailing_logs: self.count("autopilot.max_trailing_logs", 250),
            min_quorum: self.small("autopilot.min_quorum").map_or(0, u64::from),
            server_stabilization_time: self.span("autopilot.server_stabilization_time", "10s"),
            ..Autopilot::default()
        }
    }

    /// Returns the settings for replicating keys from another datacenter, which only servers do.
    pub(crate) fn kv_replication(
        &mut self,
        datacenter: &str,
        server: bool,
    ) -> Option<KvReplication> {
        let path = "kv_replication.source_datacenter";
        let source = self.settings.some_text(path).map(str::to_ascii_lowercase);
        let prefixes = self.settings.texts("kv_replication.prefixes");
        let Some(source) = source else {
            if !prefixes.is_empty() {
                self.report(path, format!("{path} is missing, but kv_replication.prefixes is set"));
            }
            return None;
        };
        if source == datacenter {
            self.report(path, format!("{path} cannot be {source}: that is this datacenter"));
        }
        if prefixes.is_empty() {
            let path = "kv_replication.prefixes";
            self.report(path, format!("{path} is missing. To copy all keys, set it to [\"\"]"));
        }
        if !server {
            return None;
        }
        let has_reports =
            |it: &str| delivery::FOLDER.starts_with(it) || it.starts_with(delivery::FOLDER);
        if let Some(prefix) = prefixes.iter().find(|it| has_reports(it)) {
            self.warn(format!(
                "kv_replication.prefixes has {prefix:?}, so this datacenter refuses the reports of `env` and `template`. If \
                 they use -report, leave {} out",
                delivery::FOLDER
            ));
        }
        Some(KvReplication {
            source,
            prefixes,
            token: self.settings.some_text("kv_replication.token").map(|it| Secret(it).owned()),
        })
    }

    /// Returns the schedule of backups, if there is one.
    pub(crate) fn backup(&mut self, datacenter: &str) -> Option<Schedule> {
        let (settings, path) = (self.settings, "backup.directory");
        let Some(directory) = settings.some_text(path).map(PathBuf::from) else {
            if settings.span("backup.interval").is_some()
                || settings.int("backup.retain").is_some()
                || settings.some_text("backup.command").is_some()
            {
                self.report(path, format!("{path} is missing"));
            }
            return None;
        };
        let interval = self.span("backup.interval", Schedule::INTERVAL);
        if interval.as_secs() == 0 {
            self.report("backup.interval", "backup.interval must be at least 1s");
        }
        let retain = self.limit("backup.retain", Schedule::RETAIN);
        Some(Schedule { directory, datacenter: datacenter.to_owned(), interval, retain })
    }

    pub(crate) fn backup_command(&mut self) -> Option<BackupCommand> {
        let timeout = self.span("backup.command_timeout", "10m");
        if timeout.as_secs() == 0 {
            self.report("backup.command_timeout", "backup.command_timeout must be at least 1s");
        }
        Some(BackupCommand {
            line: Secret(self.settings.some_text("backup.command")?).owned(),
            timeout,
        })
    }

    pub(crate) fn gossip(&self, pool: &str) -> Gossip {
        let span = |name: &str| self.settings.span(&format!("{pool}.{name}"));
        let small = |name: &str| self.small(&format!("{pool}.{name}"));
        Gossip {
            gossip_interval: span("gossip_interval"),
            gossip_nodes: small("gossip_nodes"),
            probe_interval: span("probe_interval"),
            probe_timeout: span("probe_timeout"),
            retransmit_mult: small("retransmit_mult"),
            suspicion_mult: small("suspicion_mult"),
        }
    }

    pub(crate) fn gossip_networks(&mut self) -> GossipNetworks {
        GossipNetworks {
            lan: self.networks("serf_lan_allowed_cidrs"),
            wan: self.networks("serf_wan_allowed_cidrs"),
        }
    }

    fn networks(&mut self, path: &str) -> Vec<Network> {
        let (mut networks, name) = (Vec::new(), path.rsplit('.').next().unwrap_or(path));
        for text in self.settings.texts(path) {
            match Network::parse(&text) {
                Some(network) => networks.push(network),
                None => self.report(path, format!("{name}: invalid cidr: {text}")),
            }
        }
        networks
    }

    pub(crate) fn dns(&mut self) -> Dns {
        let zone = |it: &str| it.trim_matches('.').to_lowercase();
        let domain = zone(self.settings.some_text("domain").unwrap_or("consul"));
        let alt_domain = self.settings.some_text("alt_domain").map(zone);
        let soa =
            |name: &str, default| self.small(&format!("dns_config.soa.{name}")).unwrap_or(default);
        let soa = Soa {
            refresh: soa("refresh", 3_600),
            retry: soa("retry", 600),
            expire: soa("expire", 86_400),
            min_ttl: soa("min_ttl", 0),
        };
        let random = self.recursors_random();
        let timeout = match self.span("dns_config.recursor_timeout", "2s") {
            // Zero means the default, because no recursor can answer in that time.
            Duration::ZERO => Duration::from_secs(2),
            timeout => timeout,
        };
        Dns {
            alt_domain: alt_domain.filter(|it| *it != domain),
            domain,
            recursors: Recursors { addrs: self.recursors(), random, timeout },
            allow_stale: self.flag("dns_config.allow_stale", true),
            max_stale: self.span("dns_config.max_stale", "87600h"),
            a_record_limit: self.answers("dns_config.a_record_limit", 0),
            udp_answer_limit: self.answers("dns_config.udp_answer_limit", 3),
            disable_compression: self.flag("dns_config.disable_compression", false),
            enable_truncate: self.flag("dns_config.enable_truncate", true),
            only_passing: self.flag("dns_config.only_passing", false),
            node_ttl: self.span("dns_config.node_ttl", "0s"),
            service_ttl: self.settings.span_map("dns_config.service_ttl"),
            enable_additional_node_meta_txt: self
                .flag("dns_config.enable_additional_node_meta_txt", true),
            soa,
        }
    }

    pub(crate) fn http(&mut self, dev: bool) -> Http {
        let settings = self.settings;
        let writers = self.networks("http_config.allow_write_http_from");
        let limit = |path| settings.span(path).filter(|it| !it.is_zero());
        let response_headers = settings.text_map("http_config.response_headers");
        let cors = response_headers
            .iter()
            .find(|it| it.0.eq_ignore_ascii_case("Access-Control-Allow-Origin"));
        let other_origin = cors.map(|it| it.1.clone());
        Http {
            response_headers,
            admission: HttpAdmission {
                blocked: settings.texts("http_config.block_endpoints"),
                writers,
                hosts: self.allowed_hosts(),
                own_hosts: Vec::new(),
                other_origin,
                ui: None,
            },
            max_header_bytes: match self.limit("http_config.max_header_bytes", 0) {
                0 => 1 << 20,
                bytes => bytes,
            },
            timeouts: Timeouts {
                head: limit("http_config.read_header_timeout")
                    .unwrap_or_else(|| Timeouts::default().head),
                idle: limit("http_config.idle_timeout"),
            },
            pretty: dev,
            unix_socket: self.unix_socket(),
        }
    }

    pub(crate) fn ui(&mut self) -> Ui {
        let settings = self.settings;
        let path = if settings.text("ui_config.content_path").is_some() {
            "ui_config.content_path"
        } else {
            "ui_content_path"
        };
        let text = settings.some_text(path).unwrap_or("ui").trim_matches('/');
        let content_path = if text.is_empty() { "/".to_owned() } else { format!("/{text}/") };
        let good = |it: char| it.is_ascii_alphanumeric() || "-_/".contains(it);
        if !content_path.chars().all(good) {
            let message = format!(
                "ui-content-path can only contain alphanumeric, -, _, or /. received: {content_path}"
            );
            self.report(path, message);
        }
        let templates = "ui_config.dashboard_url_templates";
        let dashboard_url = settings.text_map(templates).remove("service");
        if let Some(url) = &dashboard_url
            && !url.starts_with("http://")
            && !url.starts_with("https://")
        {
            self.report(templates, format!("{templates} needs an http or https URL: {url:?}"));
        }
        Ui {
            enabled: settings.flag("ui_config.enabled").unwrap_or_else(|| self.flag("ui", false)),
            content_path,
            dashboard_url,
        }
    }

    pub(crate) fn limits(&self) -> Limits {
        let mut work = tribune_api::limits::Limits::default();
        work.settings().for_each(|(key, max)| *max = self.limit(key, *max));
        Limits {
            http_max_conns_per_client: self.limit("limits.http_max_conns_per_client", 200),
            rpc_max_conns_per_client: self.limit("limits.rpc_max_conns_per_client", 100),
            rpc_handshake_timeout: self.span("limits.rpc_handshake_timeout", "5s"),
            kv_max_value_size: self.limit("limits.kv_max_value_size", 512 * 1024),
            health_history: u32::try_from(self.limit("limits.health_history", HEALTH_MAX as usize))
                .unwrap_or(u32::MAX),
            txn_max_req_len: self.limit("limits.txn_max_req_len", 512 * 1024),
            work,
            views_max_size: self
                .settings
                .int("limits.views_max_size")
                .map(|it| usize::try_from(it).unwrap_or(0)),
            state_max_size: self.settings.int("limits.state_max_size").map(size_or_unlimited),
            requests_max_size: self.settings.int("limits.requests_max_size").map(size_or_unlimited),
        }
    }

    /// Returns a number that the schema limits to 32 bits.
    fn small(&self, path: &str) -> Option<u32> {
        self.settings
            .int(path)
            .map(|it| u32::try_from(it).expect("the schema has checked the range"))
    }

    fn answers(&mut self, path: &str, default: u64) -> usize {
        usize::try_from(self.count(path, default)).unwrap_or(usize::MAX)
    }

    fn recursors_random(&mut self) -> bool {
        let path = "dns_config.recursor_strategy";
        match self.settings.some_text(path).unwrap_or("sequential") {
            "random" => true,
            "sequential" => false,
            other => {
                let message =
                    format!("{path} cannot be {other:?}. Must be \"sequential\" or \"random\"");
                self.report(path, message);
                false
            }
        }
    }

    /// Returns the recursors without duplicates. The default port is 53.
    fn recursors(&mut self) -> Vec<SocketAddr> {
        let mut recursors = Vec::new();
        for text in self.settings.texts("recursors") {
            let expanded = address::expand(&text, self.host).unwrap_or_else(|_| text.clone());
            let found = expanded.to_socket_addrs().or_else(|_| (&*expanded, 53).to_socket_addrs());
            match found.ok().and_then(|it| it.min_by_key(SocketAddr::is_ipv6)) {
                Some(address) if recursors.contains(&address) => {}
                Some(address) => recursors.push(address),
                None => self.report("recursors", format!("Invalid recursor address: {text}")),
            }
        }
        recursors
    }

    fn unix_socket(&mut self) -> UnixSocket {
        let path = "unix_sockets.mode";
        let text = self.settings.some_text(path);
        let mode = text.map(|it| u32::from_str_radix(it, 8));
        if let Some(Err(_)) = mode {
            let message = format!("invalid mode specified: {}", text.unwrap_or_default());
            self.report(path, message);
        }
        let owned = |it: &str| Some(it.to_owned());
        UnixSocket {
            user: self.settings.some_text("unix_sockets.user").and_then(owned),
            group: self.settings.some_text("unix_sockets.group").and_then(owned),
            mode: mode.and_then(Result::ok),
        }
    }
}

/// Zero and negative sizes mean no limit.
fn size_or_unlimited(size: i64) -> usize {
    usize::try_from(size).ok().filter(|it| 0 < *it).unwrap_or(usize::MAX)
}
