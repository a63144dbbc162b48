//! Where gRPC and Envoy send their calls, given the resources of an agent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::Bytes;
use prost::Message as _;
use tribune_api::dns::Config;
use tribune_api::http::{Request, Response};
use tribune_api::plan::Context;
use tribune_base::time::Instant;

use crate::client::{self, Kind, Update};
use crate::proto::{self, LocalityLbEndpoints};
use crate::{Discovery, Output, Requests, StreamId};

/// The part of the calls that each port gets. Empty: all calls fail.
pub(super) type Shares = BTreeMap<u16, f64>;

/// An agent, and the API that it reads.
pub(super) struct Agent<'a> {
    pub(super) config: &'a Config,
    pub(super) api: &'a dyn Fn(&Request<'_>) -> Response,
}

impl Agent<'_> {
    /// gRPC obeys the listener, and treats the endpoints of a locality alike. It reaches none of the `crashed` ports.
    pub(super) fn grpc(&self, name: &str, crashed: &BTreeSet<u16>) -> Shares {
        let listener = proto::Listener::decode(self.resource(Kind::Listener, name)).unwrap();
        let manager = listener.api_listener.api_listener.value;
        let mut config = proto::HttpConnectionManager::decode(manager).unwrap().route_config;
        let route = config.virtual_hosts.remove(0).routes.remove(0).route;
        let weighted = route.weighted_clusters.into_iter().flat_map(|it| it.clusters);
        let clusters =
            weighted.map(|it| (it.name, it.weight)).chain(route.cluster.map(|it| (it, 1)));
        let mut shares = Shares::new();
        for (cluster, weight) in clusters {
            let within = self.cluster(&cluster, crashed, |_| 1.0);
            assert!(
                cluster == name
                    || !within.is_empty()
                    || self.cluster(name, crashed, |_| 1.0).is_empty()
            );
            for (port, share) in within {
                *shares.entry(port).or_default() += share * f64::from(weight);
            }
        }
        normalized(shares)
    }

    /// Envoy has one cluster for a name, and obeys the weights of endpoints. It has ejected the `crashed` ports.
    pub(super) fn envoy(&self, name: &str, crashed: &BTreeSet<u16>) -> Shares {
        self.cluster(name, crashed, f64::from)
    }

    /// Both use the first priority with an endpoint that works, and each such locality in it by its whole weight.
    fn cluster(&self, name: &str, crashed: &BTreeSet<u16>, weigh: fn(u32) -> f64) -> Shares {
        let resource = self.resource(Kind::Endpoints, name);
        let mut priorities = BTreeMap::<u32, Shares>::new();
        for locality in proto::ClusterLoadAssignment::decode(resource).unwrap().endpoints {
            let LocalityLbEndpoints { lb_endpoints, load_balancing_weight, priority, .. } =
                locality;
            let endpoints = lb_endpoints.iter().map(|it| {
                let port = it.endpoint.address.socket_address.port_value;
                (port.try_into().unwrap(), weigh(it.load_balancing_weight))
            });
            for (port, share) in normalized(endpoints.filter(|it| !crashed.contains(&it.0))) {
                priorities
                    .entry(priority)
                    .or_default()
                    .insert(port, share * f64::from(load_balancing_weight));
            }
        }
        normalized(priorities.into_values().next().unwrap_or_default())
    }

    fn resource(&self, kind: Kind, name: &str) -> Bytes {
        let (mut machine, now) = (Discovery::new(self.config.clone()), Instant::START);
        let request = client::request(kind, &[name], "", "", None);
        let request = Requests::default().push(&request).unwrap().remove(0);
        machine.on_request(now, StreamId(1), (SocketAddr::from(([10, 0, 0, 9], 1)), None), request);
        while let Some(output) = machine.poll_output() {
            if let Output::Ask(query) = output
                && !query.parameters.contains("index=")
            {
                let response = (self.api)(&query.request());
                machine.on_reading(now, query.read(&response, &Context::new("dc1", "n1")));
            }
        }
        let update = machine.poll_update(StreamId(1)).unwrap();
        assert_eq!(Update::take(&mut update.to_vec()).unwrap().kind, kind);
        proto::DiscoveryResponse::decode(&update[proto::HEAD_LEN..])
            .unwrap()
            .resources
            .remove(0)
            .value
    }
}

pub(super) fn normalized(weights: impl IntoIterator<Item = (u16, f64)>) -> Shares {
    let weights: Shares = weights.into_iter().filter(|it| it.1 != 0.0).collect();
    let sum: f64 = weights.values().sum();
    weights.into_iter().map(|it| (it.0, it.1 / sum)).collect()
}
