//! The configurations that lead a gRPC program or an Envoy to its agent.

use std::net::IpAddr;

use serde_json::{Value, json};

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
            return Some(Self::Unix(path)).filter(|_| !path.is_empty());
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
            credentials = json!({ "type": "tls", "config": { "ca_certificate_file": ca_file } });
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
        let mut service = json!({ "envoy_grpc": { "cluster_name": AGENT_CLUSTER } });
        if let Some(token) = self.token {
            service["initial_metadata"] = json!([{ "key": "x-consul-token", "value": token }]);
        }
        let source = json!({ "eds_config": { "ads": {}, "resource_api_version": "V3" } });
        // With the weights of endpoints alone, Envoy sends the calls for a split in bursts.
        let balance = json!({ "locality_weighted_lb_config": {} });
        let cluster = |name| json!({ "name": name, "type": "EDS", "eds_cluster_config": source, "common_lb_config": balance });
        let clusters = [self.agent_cluster()].into_iter().chain(names.iter().map(cluster));
        let stream = json!({ "api_type": "GRPC", "transport_api_version": "V3", "grpc_services": [service],
            "set_node_on_first_message_only": true });
        json!({
            "node": { "id": self.id, "cluster": self.id },
            "dynamic_resources": { "ads_config": stream },
            "static_resources": { "clusters": Vec::from_iter(clusters) },
        })
    }

    fn agent_cluster(&self) -> Value {
        let (kind, address) = match self.address {
            Address::Tcp(host, port) => {
                let kind = if host.parse::<IpAddr>().is_ok() { "STATIC" } else { "STRICT_DNS" };
                (kind, json!({ "socket_address": { "address": host, "port_value": port } }))
            }
            Address::Unix(path) => ("STATIC", json!({ "pipe": { "path": path } })),
        };
        let endpoints = json!([{ "lb_endpoints": [{ "endpoint": { "address": address } }] }]);
        let http2 = json!({ "@type": format!("{TYPES}{HTTP_OPTIONS}"), "explicit_http_config": { "http2_protocol_options": {} } });
        let mut cluster = json!({
            "name": AGENT_CLUSTER,
            "type": kind,
            "load_assignment": { "cluster_name": AGENT_CLUSTER, "endpoints": endpoints },
            "typed_extension_protocol_options": { HTTP_OPTIONS: http2 },
        });
        if let (Some(tls), Address::Tcp(host, _)) = (&self.tls, self.address) {
            cluster["transport_socket"] = tls.for_envoy(host);
        }
        cluster
    }
}

impl Tls<'_> {
    fn for_envoy(&self, host: &str) -> Value {
        let name = self.server_name.unwrap_or(host);
        let kind = if name.parse::<IpAddr>().is_ok() { "IP_ADDRESS" } else { "DNS" };
        let mut context = json!({
            "alpn_protocols": ["h2"],
            // By default, Envoy offers only TLS 1.2 to the servers that it calls.
            "tls_params": { "tls_maximum_protocol_version": "TLSv1_3" },
            "validation_context": {
                "trusted_ca": { "filename": self.ca_file },
                "match_typed_subject_alt_names": [{ "san_type": kind, "matcher": { "exact": name } }],
            },
        });
        if let Some((certificate, key)) = self.identity {
            context["tls_certificates"] = json!([{ "certificate_chain": { "filename": certificate }, "private_key": { "filename": key } }]);
        }
        let config =
            json!({ "@type": format!("{TYPES}{TLS_CONTEXT}"), "common_tls_context": context });
        json!({ "name": "envoy.transport_sockets.tls", "typed_config": config })
    }
}

const AGENT_CLUSTER: &str = "tribune_xds";
const TYPES: &str = "type.googleapis.com/";
const HTTP_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
const TLS_CONTEXT: &str = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
