//! Reads the names and dates of certificates.

use std::fmt;

use minicbor::{Decode, Encode};
use tribune_base::id::NodeId;
use tribune_base::time::WallTime;
use x509_parser::extensions::GeneralName;

/// The parts of a certificate that agents use.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Certificate {
    /// The end of its validity.
    pub expires: WallTime,
    /// Its DNS names, in lower case.
    pub names: Vec<String>,
    /// The node that it names. Certificates of the cluster's own authority have one.
    pub node: Option<Node>,
}

/// A node, which a certificate names as `tribune://<datacenter>/<server|agent>/<name>/<id>`.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are the parts of the URI.
pub struct Node {
    #[n(0)]
    pub datacenter: String,
    #[n(1)]
    pub is_server: bool,
    #[n(2)]
    pub name: String,
    #[n(3)]
    pub id: NodeId,
}

impl Certificate {
    /// Parses a certificate in DER format, without verifying it.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let seconds = u64::try_from(parsed.validity().not_after.timestamp()).ok()?;
        let mut this =
            Self { expires: WallTime(seconds.checked_mul(1_000)?), names: Vec::new(), node: None };
        let extension = parsed.subject_alternative_name().ok()?;
        for name in extension.iter().flat_map(|it| &it.value.general_names) {
            if let GeneralName::DNSName(name) = name {
                this.names.push(name.to_ascii_lowercase());
            } else if let GeneralName::URI(uri) = name
                && let Some(path) = uri.strip_prefix(SCHEME)
            {
                this.node = Some(Node::parse(path)?);
            }
        }
        Some(this)
    }

    /// The datacenters in which this is the certificate of a server. A wildcard names none.
    pub fn server_datacenters(&self, domain: &str) -> Vec<&str> {
        if let Some(node) = &self.node {
            return node.is_server.then_some(&*node.datacenter).into_iter().collect();
        }
        let names = self.names.iter();
        names
            .filter_map(|it| it.strip_prefix("server.")?.strip_suffix(domain)?.strip_suffix('.'))
            .collect()
    }
}

impl Node {
    /// Whether a certificate can name a node that has this name.
    pub fn is_valid_name(name: &str) -> bool {
        let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b"-_.".contains(&it);
        (1..=128).contains(&name.len()) && name.bytes().all(is_allowed)
    }

    fn parse(path: &str) -> Option<Self> {
        let parts: Vec<_> = path.split('/').collect();
        let [datacenter, role @ ("server" | "agent"), name, id] = parts[..] else { return None };
        let (datacenter, name) = (datacenter.to_owned(), name.to_owned());
        Some(Self { datacenter, is_server: role == "server", name, id: NodeId(id.parse().ok()?) })
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.is_server { "server" } else { "agent" };
        write!(f, "{SCHEME}{}/{role}/{}/{}", self.datacenter, self.name, self.id)
    }
}

const SCHEME: &str = "tribune://";
