//! The settings that decide which instances a Service gets. They are those of consul-k8s.

use crate::objects::Name;

/// How Services become instances.
#[derive(Clone, Debug)]
pub struct Mapping {
    /// Whether a name ends with its namespace, unless an annotation sets it.
    pub adds_namespace: bool,
    /// The tag of each instance. Empty: none.
    pub tag: String,
    /// The address for the instances of a `NodePort`.
    pub node_port_address: NodePortAddress,
    /// Whether the instances of a `LoadBalancer` are its pods.
    pub bypasses_load_balancers: bool,
}

/// One of the addresses of a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The names explain the variants.
pub enum NodePortAddress {
    ExternalFirst,
    ExternalOnly,
    InternalOnly,
}

impl Default for Mapping {
    fn default() -> Self {
        Self {
            adds_namespace: true,
            tag: "k8s".to_owned(),
            node_port_address: NodePortAddress::ExternalFirst,
            bypasses_load_balancers: false,
        }
    }
}

impl Mapping {
    pub(crate) fn default_name(&self, (namespace, service): &Name) -> String {
        if self.adds_namespace { format!("{service}-{namespace}") } else { service.clone() }
    }
}
