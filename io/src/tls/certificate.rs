//! Reads the names and dates of certificates.

use tribune_base::time::WallTime;
pub use tribune_core::background::enroll::Node;
use tribune_core::background::enroll::SCHEME;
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
