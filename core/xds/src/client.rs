//! The messages of a client, for tests, simulations and fuzzing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::Bytes;
use prost::Message as _;

use crate::name;
use crate::proto::{self, HEAD_LEN};
use crate::request::TOKEN_FIELD;
pub use crate::resource::Kind;

/// A request with the frame around it. `nonce` is that of the last update, which it confirms unless it has a `rejection`.
pub fn request(
    kind: Kind,
    names: &[&str],
    token: &str,
    nonce: &str,
    rejection: Option<&str>,
) -> Bytes {
    let fields = [(TOKEN_FIELD.to_owned(), proto::Value { string_value: token.to_owned() })].into();
    proto::framed(&proto::DiscoveryRequest {
        node: Some(proto::Node {
            metadata: Some(proto::Struct { fields }),
            ..proto::Node::default()
        }),
        resource_names: names.iter().map(|it| (*it).to_owned()).collect(),
        type_url: kind.url().to_owned(),
        response_nonce: nonce.to_owned(),
        error_detail: rejection.map(|it| proto::Status { message: it.into() }),
    })
}

/// A message of an agent.
#[derive(Debug)]
pub struct Update {
    /// The kind of its resources.
    pub kind: Kind,
    /// What the client confirms it with.
    pub nonce: String,
    /// The names of the resources. Endpoints come with their priorities.
    pub resources: BTreeMap<String, Vec<Priority>>,
}

/// The addresses of one priority, with their weights.
pub type Priority = BTreeMap<SocketAddr, u32>;

impl Update {
    /// Removes the first message from `bytes`, if it is complete.
    ///
    /// # Panics
    ///
    /// If gRPC would reject it.
    pub fn take(bytes: &mut Vec<u8>) -> Option<Self> {
        let [_, len @ ..] = *bytes.first_chunk::<HEAD_LEN>()?;
        let end = HEAD_LEN + u32::from_be_bytes(len) as usize;
        let message =
            proto::DiscoveryResponse::decode(bytes.get(HEAD_LEN..end)?).expect("a response");
        bytes.drain(..end);
        let kind = Kind::of(&message.type_url).expect("a known kind");
        let resource = |any: proto::Any| match kind {
            // The name is the first field of each resource, as a text is of its wrapper.
            Kind::Listener | Kind::Cluster => {
                (String::decode(any.value).expect("a name"), Vec::new())
            }
            Kind::Endpoints => {
                let it = proto::ClusterLoadAssignment::decode(any.value).expect("endpoints");
                let is_for_envoy = name::split_in(&it.cluster_name).1.is_none();
                (it.cluster_name, priorities(it.endpoints, is_for_envoy))
            }
        };
        let resources = message.resources.into_iter().map(resource).collect();
        Some(Self { kind, nonce: message.nonce, resources })
    }
}

fn priorities(localities: Vec<proto::LocalityLbEndpoints>, is_for_envoy: bool) -> Vec<Priority> {
    let (mut priorities, mut zones, mut all) =
        (Vec::<Priority>::new(), BTreeSet::new(), BTreeSet::new());
    for it in localities {
        assert!(zones.insert((it.priority, it.locality.zone)), "a duplicate locality");
        if it.priority as usize == priorities.len() {
            priorities.push(Priority::new());
        }
        let priority = priorities.get_mut(it.priority as usize).expect("no gap in the priorities");
        let weights = it.lb_endpoints.iter().map(|it| it.load_balancing_weight);
        assert!(
            !is_for_envoy || weights.sum::<u32>() == it.load_balancing_weight,
            "gRPC and Envoy get different weights"
        );
        for proto::LbEndpoint { endpoint, load_balancing_weight: weight, .. } in it.lb_endpoints {
            let proto::SocketAddress { address, port_value } = endpoint.address.socket_address;
            let port = port_value.try_into().expect("a port");
            let address = SocketAddr::new(address.parse().expect("an IP address"), port);
            assert!(all.insert(address) && weight != 0, "a duplicate address, or no weight");
            priority.insert(address, weight);
        }
    }
    priorities
}
