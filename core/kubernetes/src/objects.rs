//! The fields of Kubernetes objects that the sync needs.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use tribune_base::json::null_is_empty;

use crate::annotations::PREFIX;
use crate::mapping::NodePortAddress;
use crate::rows::Health;

/// The namespace and the name of an object.
pub(crate) type Name = (String, String);

pub(crate) trait Object: DeserializeOwned + PartialEq {
    fn metadata(&mut self) -> &mut Metadata;
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) resource_version: String,
    pub(crate) labels: Option<Labels>,
    /// Only those for the sync, without their common prefix.
    #[serde(deserialize_with = "own_annotations")]
    pub(crate) annotations: BTreeMap<String, String>,
}

#[derive(Debug, Deserialize, PartialEq)]
pub(crate) struct Labels {
    #[serde(rename = "kubernetes.io/service-name")]
    service: Option<String>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub(crate) struct Service {
    pub(crate) metadata: Metadata,
    pub(crate) spec: ServiceSpec,
    pub(crate) status: ServiceStatus,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub(crate) struct ServiceSpec {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) ports: Vec<Port>,
    #[serde(rename = "externalIPs", deserialize_with = "null_is_empty")]
    pub(crate) external_ips: Vec<String>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Port {
    pub(crate) name: String,
    pub(crate) port: Option<u16>,
    pub(crate) node_port: Option<u16>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ServiceStatus {
    pub(crate) load_balancer: LoadBalancer,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub(crate) struct LoadBalancer {
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) ingress: Vec<Ingress>,
}

#[derive(Debug, Deserialize, PartialEq)]
pub(crate) struct Ingress {
    pub(crate) ip: Option<String>,
    pub(crate) hostname: Option<String>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub(crate) struct Slice {
    pub(crate) metadata: Metadata,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) ports: Vec<Port>,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) endpoints: Vec<Endpoint>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Endpoint {
    /// Only the first one has a meaning.
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) addresses: Vec<String>,
    pub(crate) conditions: Conditions,
    pub(crate) node_name: Option<String>,
    pub(crate) target_ref: Option<Reference>,
    pub(crate) zone: Option<String>,
}

#[derive(Debug, Deserialize, Default, PartialEq)]
pub(crate) struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub(crate) struct Reference {
    pub(crate) kind: String,
    pub(crate) name: String,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub(crate) struct Node {
    metadata: Metadata,
    status: NodeStatus,
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct NodeStatus {
    #[serde(deserialize_with = "null_is_empty")]
    addresses: Vec<NodeAddress>,
}

#[derive(Debug, Deserialize, PartialEq)]
struct NodeAddress {
    #[serde(rename = "type")]
    kind: String,
    address: String,
}

impl Metadata {
    pub(crate) fn full_name(&self) -> Name {
        (self.namespace.clone(), self.name.clone())
    }
}

impl Slice {
    /// The Service that has these endpoints.
    pub(crate) fn service(&self) -> Option<Name> {
        Some((self.metadata.namespace.clone(), self.metadata.labels.as_ref()?.service.clone()?))
    }
}

impl Conditions {
    /// `ready` alone would not do: with `publishNotReadyAddresses`, it is also true for pods that start or stop.
    pub(crate) fn health(&self) -> Health {
        match (self.terminating, self.serving.or(self.ready)) {
            (Some(true), _) => Health::Stopping,
            (_, Some(false)) => Health::Failing,
            _ => Health::Passing,
        }
    }
}

impl Node {
    pub(crate) fn address(&self, choice: NodePortAddress) -> Option<&str> {
        let first = |kind| self.status.addresses.iter().find(|it| it.kind == kind);
        let external = first("ExternalIP").filter(|_| choice != NodePortAddress::InternalOnly);
        let internal = first("InternalIP").filter(|_| choice != NodePortAddress::ExternalOnly);
        external.or(internal).map(|it| it.address.as_str())
    }
}

impl Object for Service {
    fn metadata(&mut self) -> &mut Metadata {
        &mut self.metadata
    }
}

impl Object for Slice {
    fn metadata(&mut self) -> &mut Metadata {
        &mut self.metadata
    }
}

impl Object for Node {
    fn metadata(&mut self) -> &mut Metadata {
        &mut self.metadata
    }
}

fn own_annotations<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let all: BTreeMap<String, String> = null_is_empty(from)?;
    let own = |(key, value): (String, String)| Some((key.strip_prefix(PREFIX)?.to_owned(), value));
    Ok(all.into_iter().filter_map(own).collect())
}
