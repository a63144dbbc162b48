//! The messages of xDS, version 3, with the fields that Tribune uses. Their names and numbers are those of the protocol.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

#[derive(Message)]
pub(crate) struct DiscoveryRequest {
    #[prost(message, optional, tag = 2)]
    pub(crate) node: Option<Node>,
    #[prost(string, repeated, tag = 3)]
    pub(crate) resource_names: Vec<String>,
    #[prost(string, tag = 4)]
    pub(crate) type_url: String,
    #[prost(string, tag = 5)]
    pub(crate) response_nonce: String,
    #[prost(message, optional, tag = 6)]
    pub(crate) error_detail: Option<Status>,
}

#[derive(Message)]
pub(crate) struct Node {
    #[prost(string, tag = 1)]
    pub(crate) id: String,
    #[prost(message, optional, tag = 3)]
    pub(crate) metadata: Option<Struct>,
    #[prost(message, optional, tag = 4)]
    pub(crate) locality: Option<Locality>,
    #[prost(string, tag = 6)]
    pub(crate) user_agent_name: String,
    #[prost(string, tag = 7)]
    pub(crate) user_agent_version: String,
}

#[derive(Message)]
pub(crate) struct Struct {
    #[prost(btree_map = "string, message", tag = 1)]
    pub(crate) fields: BTreeMap<String, Value>,
}

#[derive(Message, PartialEq)]
pub(crate) struct Value {
    #[prost(string, tag = 3)]
    pub(crate) string_value: String,
}

#[derive(Message)]
pub(crate) struct Status {
    /// A text, but a client may quote bytes in it.
    #[prost(bytes = "vec", tag = 2)]
    pub(crate) message: Vec<u8>,
}

#[derive(Message)]
pub(crate) struct DiscoveryResponse {
    #[prost(string, tag = 1)]
    pub(crate) version_info: String,
    #[prost(message, repeated, tag = 2)]
    pub(crate) resources: Vec<Any>,
    #[prost(string, tag = 4)]
    pub(crate) type_url: String,
    #[prost(string, tag = 5)]
    pub(crate) nonce: String,
}

#[derive(Message)]
pub(crate) struct Any {
    #[prost(string, tag = 1)]
    pub(crate) type_url: String,
    #[prost(bytes = "bytes", tag = 2)]
    pub(crate) value: Bytes,
}

#[derive(Message)]
pub(crate) struct Listener {
    #[prost(string, tag = 1)]
    pub(crate) name: String,
    #[prost(message, required, tag = 19)]
    pub(crate) api_listener: ApiListener,
}

#[derive(Message)]
pub(crate) struct ApiListener {
    #[prost(message, required, tag = 1)]
    pub(crate) api_listener: Any,
}

#[derive(Message)]
pub(crate) struct HttpConnectionManager {
    #[prost(message, required, tag = 4)]
    pub(crate) route_config: RouteConfiguration,
    #[prost(message, repeated, tag = 5)]
    pub(crate) http_filters: Vec<HttpFilter>,
}

#[derive(Message)]
pub(crate) struct HttpFilter {
    #[prost(string, tag = 1)]
    pub(crate) name: String,
    #[prost(message, required, tag = 4)]
    pub(crate) typed_config: Any,
}

#[derive(Message)]
pub(crate) struct RouteConfiguration {
    #[prost(message, repeated, tag = 2)]
    pub(crate) virtual_hosts: Vec<VirtualHost>,
}

#[derive(Message)]
pub(crate) struct VirtualHost {
    #[prost(string, tag = 1)]
    pub(crate) name: String,
    #[prost(string, repeated, tag = 2)]
    pub(crate) domains: Vec<String>,
    #[prost(message, repeated, tag = 3)]
    pub(crate) routes: Vec<Route>,
}

#[derive(Message)]
pub(crate) struct Route {
    #[prost(message, required, tag = 1)]
    pub(crate) r#match: RouteMatch,
    #[prost(message, required, tag = 2)]
    pub(crate) route: RouteAction,
}

#[derive(Clone, Message, PartialEq)]
pub(crate) struct RouteMatch {
    #[prost(string, optional, tag = 1)]
    pub(crate) prefix: Option<String>,
    #[prost(string, optional, tag = 2)]
    pub(crate) path: Option<String>,
    #[prost(message, optional, tag = 4)]
    pub(crate) case_sensitive: Option<bool>,
}

#[derive(Message)]
pub(crate) struct RouteAction {
    #[prost(string, optional, tag = 1)]
    pub(crate) cluster: Option<String>,
    #[prost(message, optional, tag = 3)]
    pub(crate) weighted_clusters: Option<WeightedCluster>,
    #[prost(message, optional, tag = 9)]
    pub(crate) retry_policy: Option<RetryPolicy>,
    #[prost(message, optional, tag = 36)]
    pub(crate) max_stream_duration: Option<MaxStreamDuration>,
}

#[derive(Clone, Message)]
pub(crate) struct WeightedCluster {
    #[prost(message, repeated, tag = 1)]
    pub(crate) clusters: Vec<ClusterWeight>,
    /// Older clients need the sum.
    #[prost(message, required, tag = 3)]
    pub(crate) total_weight: u32,
}

#[derive(Clone, Message)]
pub(crate) struct ClusterWeight {
    #[prost(string, tag = 1)]
    pub(crate) name: String,
    #[prost(message, required, tag = 2)]
    pub(crate) weight: u32,
}

#[derive(Clone, Message, PartialEq)]
pub(crate) struct RetryPolicy {
    #[prost(string, tag = 1)]
    pub(crate) retry_on: String,
    #[prost(message, required, tag = 2)]
    pub(crate) num_retries: u32,
}

#[derive(Message)]
pub(crate) struct MaxStreamDuration {
    #[prost(message, required, tag = 1)]
    pub(crate) max_stream_duration: Duration,
}

#[derive(Message)]
pub(crate) struct Duration {
    #[prost(uint64, tag = 1)]
    pub(crate) seconds: u64,
    #[prost(uint32, tag = 2)]
    pub(crate) nanos: u32,
}

#[derive(Message)]
pub(crate) struct Cluster {
    #[prost(string, tag = 1)]
    pub(crate) name: String,
    #[prost(int32, tag = 2)]
    pub(crate) r#type: i32,
    #[prost(message, required, tag = 3)]
    pub(crate) eds_cluster_config: EdsClusterConfig,
    #[prost(message, required, tag = 10)]
    pub(crate) circuit_breakers: CircuitBreakers,
}

#[derive(Message)]
pub(crate) struct CircuitBreakers {
    #[prost(message, repeated, tag = 1)]
    pub(crate) thresholds: Vec<Thresholds>,
}

#[derive(Message)]
pub(crate) struct Thresholds {
    #[prost(message, required, tag = 4)]
    pub(crate) max_requests: u32,
}

#[derive(Message)]
pub(crate) struct EdsClusterConfig {
    #[prost(message, required, tag = 1)]
    pub(crate) eds_config: ConfigSource,
}

#[derive(Message)]
pub(crate) struct ConfigSource {
    #[prost(message, required, tag = 3)]
    pub(crate) ads: (),
    #[prost(int32, tag = 6)]
    pub(crate) resource_api_version: i32,
}

#[derive(Message)]
pub(crate) struct ClusterLoadAssignment {
    #[prost(string, tag = 1)]
    pub(crate) cluster_name: String,
    #[prost(message, repeated, tag = 2)]
    pub(crate) endpoints: Vec<LocalityLbEndpoints>,
    #[prost(message, required, tag = 4)]
    pub(crate) policy: AssignmentPolicy,
}

#[derive(Message)]
pub(crate) struct AssignmentPolicy {
    #[prost(message, required, tag = 3)]
    pub(crate) overprovisioning_factor: u32,
}

#[derive(Message)]
pub(crate) struct LocalityLbEndpoints {
    #[prost(message, required, tag = 1)]
    pub(crate) locality: Locality,
    #[prost(message, repeated, tag = 2)]
    pub(crate) lb_endpoints: Vec<LbEndpoint>,
    #[prost(message, required, tag = 3)]
    pub(crate) load_balancing_weight: u32,
    #[prost(uint32, tag = 5)]
    pub(crate) priority: u32,
}

#[derive(Message)]
pub(crate) struct Locality {
    #[prost(string, tag = 1)]
    pub(crate) region: String,
    #[prost(string, tag = 2)]
    pub(crate) zone: String,
}

#[derive(Message)]
pub(crate) struct LbEndpoint {
    #[prost(message, required, tag = 1)]
    pub(crate) endpoint: Endpoint,
    #[prost(int32, tag = 2)]
    pub(crate) health_status: i32,
    #[prost(message, required, tag = 4)]
    pub(crate) load_balancing_weight: u32,
}

#[derive(Message)]
pub(crate) struct Endpoint {
    #[prost(message, required, tag = 1)]
    pub(crate) address: Address,
}

#[derive(Message)]
pub(crate) struct Address {
    #[prost(message, required, tag = 1)]
    pub(crate) socket_address: SocketAddress,
}

#[derive(Message)]
pub(crate) struct SocketAddress {
    #[prost(string, tag = 2)]
    pub(crate) address: String,
    #[prost(uint32, tag = 3)]
    pub(crate) port_value: u32,
}

/// Of `Cluster::type`: the endpoints are a resource of their own.
pub(crate) const EDS: i32 = 3;

/// Of `ConfigSource::resource_api_version`.
pub(crate) const V3: i32 = 2;

/// Of `LbEndpoint::health_status`.
pub(crate) const HEALTHY: i32 = 1;

/// Replaces the default of a circuit breaker, which is 1,024. Some clients read the field as a signed number.
pub(crate) const UNLIMITED: u32 = i32::MAX as u32;

/// A message as gRPC frames it: without compression, and after its length.
pub(crate) fn framed(message: &impl Message) -> Bytes {
    let len = message.encoded_len();
    let mut bytes = Vec::with_capacity(HEAD_LEN + len);
    bytes.push(0);
    bytes.extend((len as u32).to_be_bytes());
    message.encode(&mut bytes).expect("a vector has room for any message");
    bytes.into()
}

/// The length of what precedes each message.
pub(crate) const HEAD_LEN: usize = 5;
