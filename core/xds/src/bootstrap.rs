//! The configurations that lead a gRPC program or an Envoy to its agent.
//!
//! Envoy's clusters have no limit on connections or requests. They eject an instance for 30 seconds after two failed
//! connections or timeouts in a row, which makes Envoy turn to other zones and failover targets. Otherwise they have
//! Envoy's defaults. If the agent is down, Envoy starts without endpoints after 15 seconds.
//!
//! If the agent's machine has vanished, Envoy connects again after 20 seconds, and gRPC after five minutes.

use std::net::IpAddr;

use serde_json::{Value, json};

use crate::proto::UNLIMITED;
use crate::request::TOKEN_FIELD;

/// How a client reaches its agent.
#[derive(Debug)]
pub struct Bootstrap<'a> {
    /// The address of the agent.
    pub address: Address<'a>,
    /// Names the client in the status.
    pub id: &'a str,
    /// `None`: the agent's default token.
    pub token: Option<&'a str>,
    /// `None`: the connection is plain.
    pub tls: Option<Tls<'a>>,
}

/// The address of an agent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Address<'a> {
    /// A name or an IP address without brackets, and a port.
    Tcp(&'a str, u16),
    /// The path of a socket.
    Unix(&'a str),
}

/// The files for TLS, as the client finds them.
#[derive(Debug)]
pub struct Tls<'a> {
    /// The authorities to trust.
    pub ca_file: &'a str,
    /// The client's own certificate and key.
    pub identity: Option<(&'a str, &'a str)>,
    /// The name that the agent's certificate must have, instead of the host. gRPC has no such setting.
    pub server_name: Option<&'a str>,
}

impl<'a> Address<'a> {
    /// Parses `HOST:PORT`, or `unix://` and a path.
    pub fn parse(text: &'a str) -> Option<Self> {
        if let Some(path) = text.strip_prefix("unix://") {
            return (!path.is_empty()).then_some(Self::Unix(path));
        }
        let (host, port) =
            text.rsplit_once(':').filter(|it| !it.0.is_empty() && !it.0.contains('/'))?;
        Some(Self::Tcp(host.trim_matches(['[', ']']), port.parse().ok().filter(|it| *it != 0)?))
    }
}

impl Bootstrap<'_> {
    /// The value for `GRPC_XDS_BOOTSTRAP_CONFIG`.
    pub fn for_grpc(&self) -> Value {
        let uri = match self.address {
            Address::Tcp(host, port) if host.contains(':') => format!("[{host}]:{port}"),
            Address::Tcp(host, port) => format!("{host}:{port}"),
            Address::Unix(path) => {
                format!("unix:{}{path}", if path.starts_with('/') { "//" } else { "" })
            }
        };
        let mut credentials = json!({ "type": "insecure" });
        if let Some(Tls { ca_file, identity, .. }) = self.tls {
            // By default, gRPC reads the files again only after ten minutes.
            let config = json!({ "ca_certificate_file": ca_file, "refresh_interval": "10s" });
            credentials = json!({ "type": "tls", "config": config });
            if let Some((certificate, key)) = identity {
                credentials["config"]["certificate_file"] = certificate.into();
                credentials["config"]["private_key_file"] = key.into();
            }
        }
        let mut node = json!({ "id": self.id });
        if let Some(token) = self.token {
            node["metadata"] = json!({ TOKEN_FIELD: token });
        }
        let server = json!({ "server_uri": uri, "channel_creds": [credentials], "server_features": ["xds_v3"] });
        json!({ "xds_servers": [server], "node": node })
    }

    /// A configuration for Envoy with a cluster for each name. Envoy merges it with a file that has the listeners.
    pub fn for_envoy(&self, names: &[String]) -> Value {
        self.envoy(names, None)
    }

    /// Like [`for_envoy`](Self::for_envoy), for an Envoy that reloads the files for TLS. It does that only if further
    /// files name them (SDS). Also returns these, each with its path in `directory`.
    pub fn for_envoy_with_sds(
        &self,
        names: &[String],
        directory: &str,
    ) -> (Value, Vec<(String, Value)>) {
        let file = |(kind, secret): (&str, Value)| {
            let resource =
                json!({ "@type": format!("{TYPES}{SECRET}"), "name": kind, kind: secret });
            (sds_path(directory, kind), json!({ "resources": [resource] }))
        };
        (self.envoy(names, Some(directory)), self.secrets().into_iter().map(file).collect())
    }

    fn envoy(&self, names: &[String], sds_directory: Option<&str>) -> Value {
        // By default, Envoy connects again after up to 30 seconds.
        let retry = json!({ "retry_back_off": { "base_interval": "0.5s", "max_interval": "5s" } });
        let mut service =
            json!({ "envoy_grpc": { "cluster_name": AGENT_CLUSTER, "retry_policy": retry } });
        if let Some(token) = self.token {
            service["initial_metadata"] = json!([{ "key": "x-consul-token", "value": token }]);
        }
        let source = json!({ "eds_config": { "ads": {}, "resource_api_version": "V3" } });
        // With the weights of endpoints alone, Envoy sends the calls for a split in bursts. By default, it applies
        // an ejection up to a second late.
        let balance = json!({ "locality_weighted_lb_config": {}, "update_merge_window": "0s" });
        let limits = json!({ "max_connections": UNLIMITED, "max_pending_requests": UNLIMITED, "max_requests": UNLIMITED });
        // Envoy leaves a priority only by ejecting its endpoints. Errors that a program returns eject none.
        let outliers = json!({
            "split_external_local_origin_errors": true, "consecutive_local_origin_failure": 2,
            "enforcing_consecutive_5xx": 0, "enforcing_success_rate": 0, "enforcing_local_origin_success_rate": 0,
            "max_ejection_percent": 100, "interval": "1s", "base_ejection_time": "30s", "max_ejection_time": "30s",
        });
        let cluster = |name| {
            json!({ "name": name, "type": "EDS", "eds_cluster_config": source, "common_lb_config": balance,
            "circuit_breakers": { "thresholds": [limits] }, "outlier_detection": outliers })
        };
        let clusters =
            [self.agent_cluster(sds_directory)].into_iter().chain(names.iter().map(cluster));
        let stream = json!({ "api_type": "GRPC", "transport_api_version": "V3", "grpc_services": [service],
            "set_node_on_first_message_only": true });
        json!({
            "node": { "id": self.id, "cluster": self.id },
            "dynamic_resources": { "ads_config": stream },
            "static_resources": { "clusters": Vec::from_iter(clusters) },
        })
    }

    fn agent_cluster(&self, sds_directory: Option<&str>) -> Value {
        let (kind, address) = match self.address {
            Address::Tcp(host, port) => {
                let kind = if host.parse::<IpAddr>().is_ok() { "STATIC" } else { "STRICT_DNS" };
                (kind, json!({ "socket_address": { "address": host, "port_value": port } }))
            }
            Address::Unix(path) => ("STATIC", json!({ "pipe": { "path": path } })),
        };
        let endpoints = json!([{ "lb_endpoints": [{ "endpoint": { "address": address } }] }]);
        // Without pings, Envoy never notices that the agent's machine has vanished.
        let options = json!({ "connection_keepalive": { "interval": "10s", "timeout": "10s" } });
        let http2 = json!({ "@type": format!("{TYPES}{HTTP_OPTIONS}"), "explicit_http_config": { "http2_protocol_options": options } });
        let mut cluster = json!({
            "name": AGENT_CLUSTER,
            "type": kind,
            // By default, Envoy tries only ::1 for localhost.
            "dns_lookup_family": "ALL",
            "load_assignment": { "cluster_name": AGENT_CLUSTER, "endpoints": endpoints },
            "typed_extension_protocol_options": { HTTP_OPTIONS: http2 },
        });
        let secrets = self.secrets();
        if !secrets.is_empty() {
            cluster["transport_socket"] = tls_socket(secrets, sds_directory);
        }
        cluster
    }

    /// The files for TLS in Envoy's form, each with its kind. Empty: the connection is plain.
    fn secrets(&self) -> Vec<(&'static str, Value)> {
        let (Some(tls), Address::Tcp(host, _)) = (&self.tls, self.address) else {
            return Vec::new();
        };
        let name = tls.server_name.unwrap_or(host);
        let kind = if name.parse::<IpAddr>().is_ok() { "IP_ADDRESS" } else { "DNS" };
        let trust = json!({
            "trusted_ca": { "filename": tls.ca_file },
            "match_typed_subject_alt_names": [{ "san_type": kind, "matcher": { "exact": name } }],
        });
        let own = tls.identity.map(|(certificate, key)| {
            json!({ "certificate_chain": { "filename": certificate }, "private_key": { "filename": key } })
        });
        [(TRUST, trust)].into_iter().chain(own.map(|it| ("tls_certificate", it))).collect()
    }
}

fn tls_socket(secrets: Vec<(&str, Value)>, sds_directory: Option<&str>) -> Value {
    // By default, Envoy offers only TLS 1.2 to the servers that it calls.
    let mut context = json!({ "alpn_protocols": ["h2"], "tls_params": { "tls_maximum_protocol_version": "TLSv1_3" } });
    for (kind, secret) in secrets {
        let reference = sds_directory.map(|it| {
            let source = json!({ "path_config_source": { "path": sds_path(it, kind) }, "resource_api_version": "V3" });
            json!({ "name": kind, "sds_config": source })
        });
        match (kind, reference) {
            (TRUST, None) => context[TRUST] = secret,
            (TRUST, Some(it)) => context["validation_context_sds_secret_config"] = it,
            (_, None) => context["tls_certificates"] = json!([secret]),
            (_, Some(it)) => context["tls_certificate_sds_secret_configs"] = json!([it]),
        }
    }
    let config = json!({ "@type": format!("{TYPES}{TLS_CONTEXT}"), "common_tls_context": context });
    json!({ "name": "envoy.transport_sockets.tls", "typed_config": config })
}

fn sds_path(directory: &str, kind: &str) -> String {
    format!("{directory}/tribune_{kind}.json")
}

const TRUST: &str = "validation_context";
const SECRET: &str = "envoy.extensions.transport_sockets.tls.v3.Secret";
const AGENT_CLUSTER: &str = "tribune_xds";
const TYPES: &str = "type.googleapis.com/";
const HTTP_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
const TLS_CONTEXT: &str = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
