//! The messages with which an agent gets a certificate of the cluster's own authority, and the names in it.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use minicbor::{Decode, Encode};
use tribune_acl::{Caller, ClusterKey};
use tribune_api::error::Error;
use tribune_api::plan::{Write, WriteAnswer};
use tribune_base::id::NodeId;
use tribune_base::secret::Secret;
use tribune_base::time::WallTime;
use tribune_state::trust::{GRACE, Holder, KeyId, MemberAuthorities};
use tribune_state::{Entry, combine};

use crate::contract::call::Call;
use crate::contract::reply::Reply;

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

/// The names in a certificate.
#[derive(Clone, Debug, Default)]
pub struct Subject {
    /// The DNS names. The first one is also the common name.
    pub names: Vec<String>,
    /// The IP addresses.
    pub addresses: Vec<IpAddr>,
    /// The node.
    pub node: Option<Node>,
}

/// A request for a certificate.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Request {
    /// The node that the certificate should name.
    #[n(0)]
    pub node: Node,
    /// Why the agent may have it.
    #[n(1)]
    pub proof: Proof,
    /// The key of the certificate, in DER format.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub public_key: Vec<u8>,
    /// The version of the cluster keys whose authorities the agent has stored.
    #[n(3)]
    pub version: u64,
    /// The same in all repetitions of the request.
    #[n(4)]
    pub attempt: Secret,
    /// Further DNS names and IP addresses for the certificate, under `auto_encrypt`.
    #[n(5)]
    pub names: Vec<String>,
}

/// Why an agent may have a certificate.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub enum Proof {
    /// It has presented its previous certificate in the handshake.
    #[n(0)]
    Certificate,
    /// The secret of a join token.
    #[n(1)]
    JoinToken(#[n(0)] Secret),
    /// Its ACL token, under `auto_encrypt`.
    #[n(2)]
    AclToken(#[n(0)] Option<Secret>),
    /// The secret of a join token for its datacenter, and the authorities of that. It gets no certificate.
    #[n(3)]
    DatacenterToken(#[n(0)] Secret, #[n(1)] BTreeSet<KeyId>),
}

impl Proof {
    /// Whether a certificate that `expires` then still says which node asks. Only a recent one is a proof by itself.
    pub fn counts_certificate(&self, expires: WallTime, now: WallTime) -> bool {
        now < expires + GRACE || matches!(self, Self::JoinToken(_))
    }
}

/// What a server grants to an agent.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Grant {
    /// The certificate, in PEM format.
    #[n(0)]
    pub certificate: String,
    /// The authorities to trust, in PEM format.
    #[n(1)]
    pub authorities: String,
    /// The version of their keys.
    #[n(2)]
    pub version: u64,
    /// The keys of the LAN pool, the primary one first.
    #[n(3)]
    pub lan_keys: Vec<Secret>,
    /// The keys of the WAN pool, for a server.
    #[n(4)]
    pub wan_keys: Vec<Secret>,
    /// The cluster keys, for a server.
    #[n(5)]
    pub cluster_keys: Vec<ClusterKey>,
    /// The federation, for a server of a secure one.
    #[n(6)]
    pub federation: Option<Affiliation>,
}

/// What a server has to know about its federation before it has a copy of the record.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Affiliation {
    /// The datacenter that has admitted its own one. It is the default of `primary_datacenter`.
    #[n(0)]
    pub primary: Option<String>,
    /// The authorities of the members.
    #[n(1)]
    pub authorities: MemberAuthorities,
}

/// Why an agent has got no certificate.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq, thiserror::Error)]
pub enum EnrollError {
    /// Another attempt or another server may succeed.
    #[n(0)]
    #[error("{0}")]
    Unavailable(#[n(0)] String),
    /// The cluster has refused the request. The operator has to act.
    #[n(1)]
    #[error("{0}")]
    Refused(#[n(0)] String),
}

/// A request that a server has received.
#[derive(Debug)]
pub struct Enrollment {
    /// The request.
    pub request: Request,
    /// The node in the verified certificate of the agent, which may have expired: recently, or at any time beside
    /// a join token.
    pub certified: Option<Node>,
    /// The address of the agent.
    pub address: IpAddr,
}

/// The call that commits an entry if the caller has the permissions for it.
pub fn commit(caller: Caller, entry: impl Into<Entry>) -> Call {
    Call::Write(Write { entry: entry.into(), caller, answer: WriteAnswer::Empty, pretty: false })
}

/// Interprets the reply to a [`commit`].
///
/// # Errors
///
/// The entry was refused, or may not be committed.
pub fn committed(reply: Result<Reply, Error>) -> Result<(), EnrollError> {
    match reply {
        Ok(Reply::Committed { outcomes, .. }) => {
            combine(outcomes).map(drop).map_err(|it| EnrollError::Refused(it.text))
        }
        Ok(_) => Err(EnrollError::Unavailable("the request was not committed".to_owned())),
        Err(error) => Err(EnrollError::Unavailable(error.to_string())),
    }
}

impl Subject {
    /// The names that all agents with this role have: `server`, `client` or `cli`.
    pub fn of_role(role: &str, datacenter: &str, domain: &str) -> Self {
        let names = vec![format!("{role}.{datacenter}.{domain}"), "localhost".to_owned()];
        Self { names, addresses: vec![[127, 0, 0, 1].into()], node: None }
    }

    /// The names of a node at an address.
    pub fn of_node(node: &Node, address: IpAddr, domain: &str) -> Self {
        let role = if node.is_server { "server" } else { "client" };
        let mut this = Self::of_role(role, &node.datacenter, domain);
        this.names.push(format!("{}.node.{}.{domain}", node.name, node.datacenter));
        this.addresses.push(address.to_canonical());
        this.addresses.dedup();
        Self { node: Some(node.clone()), ..this }
    }
}

impl Node {
    /// Whether a certificate can name a node that has this name.
    pub fn is_valid_name(name: &str) -> bool {
        let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b"-_.".contains(&it);
        (1..=128).contains(&name.len()) && name.bytes().all(is_allowed)
    }

    /// The row of this node if it has this version of the keys.
    pub(crate) fn holder(&self, version: u64) -> Holder {
        Holder { id: self.id, name: self.name.clone(), is_server: self.is_server, version }
    }

    /// Parses the part of a URI after [`SCHEME`].
    pub fn parse(path: &str) -> Option<Self> {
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

/// The start of the URI of a node.
pub const SCHEME: &str = "tribune://";
