//! Encodes the three resources of a name.

use bytes::Bytes;
use prost::Message as _;

use crate::balance::Locality;
use crate::call_policy::CallPolicy;
use crate::proto::{self, Any};

/// The kinds of resources, in the order in which gRPC asks for them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// Leads from a name to its cluster, and has the timeouts and retries.
    Listener,
    /// Leads to the endpoints.
    Cluster,
    /// The addresses, with their weights and priorities.
    Endpoints,
}

impl Kind {
    pub(crate) const ALL: [Self; 3] = [Self::Listener, Self::Cluster, Self::Endpoints];

    pub(crate) const fn url(self) -> &'static str {
        match self {
            Self::Listener => "type.googleapis.com/envoy.config.listener.v3.Listener",
            Self::Cluster => "type.googleapis.com/envoy.config.cluster.v3.Cluster",
            Self::Endpoints => "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
        }
    }

    pub(crate) fn of(url: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.url() == url)
    }
}

/// The message with these resources.
pub(crate) fn update(kind: Kind, nonce: u64, resources: Vec<Bytes>) -> Bytes {
    let any = |value| Any { type_url: kind.url().to_owned(), value };
    proto::framed(&proto::DiscoveryResponse {
        version_info: nonce.to_string(),
        resources: resources.into_iter().map(any).collect(),
        type_url: kind.url().to_owned(),
        nonce: nonce.to_string(),
    })
}

/// A listener that divides the calls among `clusters` by their weights. Without these, the cluster with its own name gets all.
pub(crate) fn listener(name: &str, clusters: &[(String, u32)], policies: Vec<CallPolicy>) -> Bytes {
    let cluster = |it: &(String, u32)| proto::ClusterWeight { name: it.0.clone(), weight: it.1 };
    let weighted = (!clusters.is_empty()).then(|| proto::WeightedCluster {
        clusters: clusters.iter().map(cluster).collect(),
        total_weight: clusters.iter().map(|it| it.1).sum(),
    });
    let route = |CallPolicy { methods, timeout, retries }| proto::Route {
        r#match: methods,
        route: proto::RouteAction {
            cluster: weighted.is_none().then(|| name.to_owned()),
            weighted_clusters: weighted.clone(),
            retry_policy: retries,
            max_stream_duration: timeout.map(|it| proto::MaxStreamDuration {
                max_stream_duration: proto::Duration {
                    seconds: it.as_secs(),
                    nanos: it.subsec_nanos(),
                },
            }),
        },
    };
    let routes = policies.into_iter().map(route).collect();
    let host = proto::VirtualHost { name: "all".into(), domains: vec!["*".into()], routes };
    let router = Any { type_url: ROUTER.to_owned(), value: Bytes::new() };
    let manager = proto::HttpConnectionManager {
        route_config: proto::RouteConfiguration { virtual_hosts: vec![host] },
        http_filters: vec![proto::HttpFilter { name: "router".into(), typed_config: router }],
    };
    let api_listener = Any { type_url: MANAGER.to_owned(), value: manager.encode_to_vec().into() };
    let api_listener = proto::ApiListener { api_listener };
    proto::Listener { name: name.to_owned(), api_listener }.encode_to_vec().into()
}

/// A cluster whose endpoints have the same name, and come over the same stream.
pub(crate) fn cluster(name: &str) -> Bytes {
    let eds_config = proto::ConfigSource { ads: (), resource_api_version: proto::V3 };
    let eds_cluster_config = proto::EdsClusterConfig { eds_config };
    let thresholds = vec![proto::Thresholds { max_requests: proto::UNLIMITED }];
    let circuit_breakers = proto::CircuitBreakers { thresholds };
    let cluster = proto::Cluster {
        name: name.to_owned(),
        r#type: proto::EDS,
        eds_cluster_config,
        circuit_breakers,
    };
    cluster.encode_to_vec().into()
}

/// gRPC obeys only the weights of localities, and Envoy by default only those of endpoints. So both are set.
pub(crate) fn endpoints(name: &str, localities: Vec<Locality>) -> Bytes {
    let locality = |Locality { name, priority, weight, endpoints }| {
        let endpoints = endpoints.into_iter().map(|(address, weight)| {
            let socket_address = proto::SocketAddress {
                address: address.ip().to_string(),
                port_value: address.port().into(),
            };
            proto::LbEndpoint {
                endpoint: proto::Endpoint { address: proto::Address { socket_address } },
                health_status: proto::HEALTHY,
                load_balancing_weight: weight,
            }
        });
        proto::LocalityLbEndpoints {
            locality: proto::Locality { region: String::new(), zone: name },
            lb_endpoints: endpoints.collect(),
            load_balancing_weight: weight,
            priority,
        }
    };
    let endpoints = localities.into_iter().map(locality).collect();
    let policy = proto::AssignmentPolicy { overprovisioning_factor: OVERPROVISIONING };
    proto::ClusterLoadAssignment { cluster_name: name.to_owned(), endpoints, policy }
        .encode_to_vec()
        .into()
}

/// In percent. With this, Envoy treats localities and priorities as gRPC does: each keeps all its calls while it has one
/// endpoint that is not ejected.
const OVERPROVISIONING: u32 = 1_000_000;

const MANAGER: &str = "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
const ROUTER: &str = "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router";
