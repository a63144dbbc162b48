//! The kinds of configuration entries, with their fields.

use tribune_local::definition::Shape::{
    self, Always, Bool, Duration, Float, Int, List, Map, Object, Opaque, Text,
};
use tribune_local::definition::mesh::{
    ACCESS_LOGS, EXPOSE, EXTENSION, MESH_GATEWAY, TRANSPARENT_PROXY,
};
use tribune_state::mesh::{
    INGRESS_GATEWAY, PROXY_DEFAULTS, SERVICE_INTENTIONS, TERMINATING_GATEWAY,
};

use crate::wire::error::Error;

/// The fields of the entries of a kind.
pub(super) fn shape(kind: &str) -> Result<Shape, Error> {
    if UNSUPPORTED.contains(&kind) {
        return Err(Error::Unsupported("configuration entries of this kind are"));
    }
    let shape = ALL.iter().find(|it| it.0 == kind).map(|it| it.1);
    shape.ok_or_else(|| Error::bad(format!("invalid config entry kind: {kind}")))
}

pub(crate) const ALL: &[(&str, Shape)] = &[
    ("service-defaults", SERVICE_DEFAULTS),
    ("service-resolver", RESOLVER),
    ("service-router", ROUTER),
    ("service-splitter", SPLITTER),
    (SERVICE_INTENTIONS, INTENTIONS),
    (PROXY_DEFAULTS, ALL_PROXIES),
    (INGRESS_GATEWAY, INGRESS),
    (TERMINATING_GATEWAY, TERMINATING),
];

/// The kinds that only newer releases of the original have.
const UNSUPPORTED: &[&str] = &[
    "api-gateway",
    "exported-services",
    "file-system-certificate",
    "http-route",
    "inline-certificate",
    "jwt-provider",
    "mesh",
    "tcp-route",
];

const SERVICE_DEFAULTS: Shape = Object(&[
    ("Kind", Text),
    ("Name", Text),
    ("Protocol", Always(&Text)),
    ("Mode", Text),
    ("TransparentProxy", TRANSPARENT_PROXY),
    ("MutualTLSMode", Text),
    ("MeshGateway", MESH_GATEWAY),
    ("Expose", EXPOSE),
    ("ExternalSNI", Text),
    ("UpstreamConfig", UPSTREAMS),
    ("Destination", DESTINATION),
    ("MaxInboundConnections", Int),
    ("LocalConnectTimeoutMs", Int),
    ("LocalRequestTimeoutMs", Int),
    ("BalanceInboundConnections", Text),
    ("EnvoyExtensions", List(&EXTENSION)),
    ("FailOpen", Bool),
    ("Meta", Map(&Text)),
]);

const DESTINATION: Shape = Object(&[("Addresses", List(&Text)), ("Port", Int)]);

const UPSTREAMS: Shape = Object(&[("Overrides", List(&UPSTREAM)), ("Defaults", UPSTREAM)]);

const UPSTREAM: Shape = Object(&[
    ("Name", Text),
    ("Peer", Text),
    ("EnvoyListenerJSON", Text),
    ("EnvoyClusterJSON", Text),
    ("Protocol", Text),
    ("ConnectTimeoutMs", Int),
    ("Limits", Opaque),
    ("PassiveHealthCheck", Opaque),
    ("MeshGateway", MESH_GATEWAY),
    ("BalanceOutboundConnections", Text),
]);

pub(super) const INTENTIONS: Shape = Object(&[
    ("Kind", Text),
    ("Name", Text),
    ("Sources", List(&SOURCE)),
    ("JWT", Object(&[("Providers", List(&Opaque))])),
    ("Meta", Map(&Text)),
]);

const SOURCE: Shape = Object(&[
    ("Name", Text),
    ("Peer", Text),
    ("SamenessGroup", Text),
    ("Action", Text),
    ("Permissions", List(&Opaque)),
    ("Precedence", Int),
    ("Type", Text),
    ("Description", Text),
    ("LegacyID", Text),
    ("LegacyMeta", Map(&Text)),
    ("LegacyCreateTime", Text),
    ("LegacyUpdateTime", Text),
]);

const ALL_PROXIES: Shape = Object(&[
    ("Kind", Text),
    ("Name", Text),
    ("Config", Always(&Opaque)),
    ("Mode", Text),
    ("TransparentProxy", TRANSPARENT_PROXY),
    ("MutualTLSMode", Text),
    ("MeshGateway", MESH_GATEWAY),
    ("Expose", EXPOSE),
    ("AccessLogs", ACCESS_LOGS),
    ("EnvoyExtensions", List(&EXTENSION)),
    ("FailoverPolicy", Opaque),
    ("Meta", Map(&Text)),
]);

const INGRESS: Shape = Object(&[
    ("Kind", Text),
    ("Name", Text),
    ("TLS", Always(&TLS)),
    ("Listeners", Always(&List(&LISTENER))),
    ("Defaults", Opaque),
    ("Meta", Map(&Text)),
]);

const TLS: Shape = Object(&[
    ("Enabled", Always(&Bool)),
    ("SDS", Opaque),
    ("TLSMinVersion", Text),
    ("TLSMaxVersion", Text),
    ("CipherSuites", List(&Text)),
]);

const LISTENER: Shape = Object(&[
    ("Port", Always(&Int)),
    ("Protocol", Always(&Text)),
    ("TLS", TLS),
    ("Services", List(&INGRESS_SERVICE)),
]);

const INGRESS_SERVICE: Shape = Object(&[
    ("Name", Text),
    ("Hosts", Always(&List(&Text))),
    ("TLS", Opaque),
    ("RequestHeaders", Opaque),
    ("ResponseHeaders", Opaque),
]);

const TERMINATING: Shape = Object(&[
    ("Kind", Text),
    ("Name", Text),
    ("Services", Always(&List(&LINKED_SERVICE))),
    ("Meta", Map(&Text)),
]);

const LINKED_SERVICE: Shape = Object(&[
    ("Name", Text),
    ("CAFile", Text),
    ("CertFile", Text),
    ("KeyFile", Text),
    ("SNI", Text),
]);

const RESOLVER: Shape = Object(&[
    ("Kind", Text),
    ("Name", Text),
    ("DefaultSubset", Text),
    ("Subsets", Map(&SUBSET)),
    ("Redirect", REDIRECT),
    ("Failover", Map(&FAILOVER)),
    ("ConnectTimeout", Duration),
    ("RequestTimeout", Duration),
    ("LoadBalancer", Opaque),
    ("PrioritizeByLocality", Object(&[("Mode", Text)])),
    ("Meta", Map(&Text)),
]);

const SUBSET: Shape = Object(&[("Filter", Text), ("OnlyPassing", Bool)]);

const REDIRECT: Shape = Object(&[
    ("Service", Text),
    ("ServiceSubset", Text),
    ("Namespace", Text),
    ("Datacenter", Text),
    ("Peer", Text),
]);

const FAILOVER: Shape = Object(&[
    ("Service", Text),
    ("ServiceSubset", Text),
    ("Namespace", Text),
    ("Datacenters", List(&Text)),
    ("Targets", List(&REDIRECT)),
]);

const SPLITTER: Shape =
    Object(&[("Kind", Text), ("Name", Text), ("Splits", List(&SPLIT)), ("Meta", Map(&Text))]);

const SPLIT: Shape = Object(&[
    ("Weight", Float),
    ("Service", Text),
    ("ServiceSubset", Text),
    ("Namespace", Text),
    ("RequestHeaders", Opaque),
    ("ResponseHeaders", Opaque),
]);

const ROUTER: Shape =
    Object(&[("Kind", Text), ("Name", Text), ("Routes", List(&ROUTE)), ("Meta", Map(&Text))]);

const ROUTE: Shape =
    Object(&[("Match", Object(&[("HTTP", HTTP_MATCH)])), ("Destination", ROUTE_DESTINATION)]);

const HTTP_MATCH: Shape = Object(&[
    ("PathExact", Text),
    ("PathPrefix", Text),
    ("PathRegex", Text),
    ("CaseInsensitive", Bool),
    ("Header", List(&VALUE_MATCH)),
    ("QueryParam", List(&VALUE_MATCH)),
    ("Methods", List(&Text)),
]);

const VALUE_MATCH: Shape = Object(&[
    ("Name", Text),
    ("Present", Bool),
    ("Exact", Text),
    ("Prefix", Text),
    ("Suffix", Text),
    ("Regex", Text),
    ("Invert", Bool),
]);

const ROUTE_DESTINATION: Shape = Object(&[
    ("Service", Text),
    ("ServiceSubset", Text),
    ("Namespace", Text),
    ("PrefixRewrite", Text),
    ("RequestTimeout", Duration),
    ("IdleTimeout", Duration),
    ("NumRetries", Int),
    ("RetryOnConnectFailure", Bool),
    ("RetryOn", List(&Text)),
    ("RetryOnStatusCodes", List(&Int)),
    ("RequestHeaders", Opaque),
    ("ResponseHeaders", Opaque),
]);
