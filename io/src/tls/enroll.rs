//! The protocol with which an agent gets a certificate of the cluster's own authority.
//!
//! The agent opens a TLS connection to any TCP port for agents of a server. It checks that the other side is a
//! server of the expected authority before it sends a secret. Then each side sends one
//! [frame]: a [`Request`], and a [`Grant`] or the text of a refusal.

use std::io;
use std::net::{IpAddr, SocketAddr};

use bytes::BytesMut;
use minicbor::Decode;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tribune_base::cbor;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::Duration;
use tribune_core::background::enroll::Enrollment;
pub use tribune_core::background::enroll::{EnrollError, Grant, Proof, Request};
use tribune_state::trust::KeyId;

use super::trust::Trust;
use super::{Material, Presented, Stream, agents, dial, is_foreign_authority};
use crate::frame;
use crate::{clock, entropy, net};

/// A join token, written as `tj1.<authority>.<secret>`. That of a new datacenter ends with `.<datacenter>`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct JoinToken {
    /// The authority that has signed the certificates of the servers.
    pub authority: KeyId,
    /// Proves to the servers that the agent may join.
    pub secret: Secret,
    /// The new datacenter that it admits instead of nodes.
    pub datacenter: Option<String>,
}

/// The channel to the task that answers requests.
pub type Enrollments = mpsc::Sender<(Enrollment, oneshot::Sender<Result<Grant, EnrollError>>)>;

impl JoinToken {
    /// Draws a token for the servers of an authority.
    pub fn generate(authority: KeyId) -> Self {
        Self { authority, secret: draw_secret(), datacenter: None }
    }

    /// Parses a token.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.trim().strip_prefix("tj1.")?.splitn(3, '.');
        let (authority, secret, datacenter) = (parts.next()?, parts.next()?, parts.next());
        let is_valid = secret.len() == 32 && secret.bytes().all(|it| it.is_ascii_hexdigit());
        let authority = Digest::parse(authority).filter(|_| is_valid && datacenter != Some(""))?;
        let datacenter = datacenter.map(str::to_owned);
        Some(Self { authority, secret: Secret(secret.to_owned()), datacenter })
    }

    /// The text of the token.
    pub fn text(&self) -> Secret {
        let datacenter = self.datacenter.as_ref().map(|it| format!(".{it}")).unwrap_or_default();
        Secret(format!("tj1.{}.{}{datacenter}", self.authority, self.secret.0))
    }
}

/// Draws 32 hexadecimal digits.
pub fn draw_secret() -> Secret {
    Secret(format!("{:032x}", u128::from_be_bytes(entropy::secret())))
}

/// Sends the request to a server whose authority is in `material`, or is `pinned`. The handshake presents the
/// certificate in `material`, if there is one.
///
/// # Errors
///
/// The server cannot be reached, is not trusted, or has refused.
pub async fn send(
    request: &Request,
    server: SocketAddr,
    material: &Material,
    pinned: Option<KeyId>,
    domain: &str,
) -> Result<Grant, EnrollError> {
    let is_of_datacenter = matches!(request.proof, Proof::DatacenterToken(..));
    let exchange = async {
        let mut trust = Trust::new(material, false).map_err(io::Error::other)?;
        trust.pinned.extend(pinned);
        let config = trust.client_config(material, PROTOCOL).map_err(io::Error::other)?;
        let connect = async { agents::connect(config, net::open(server).await?).await };
        let mut stream = timeout(CONNECT_MAX, connect).await??;
        let datacenter = &*request.node.datacenter;
        let presented = Presented::of(&stream)?;
        let served = presented.as_ref().map(|it| it.certificate.server_datacenters(domain));
        let served = served.unwrap_or_default();
        if is_of_datacenter && served.is_empty() {
            return Err(io::Error::other(NOT_PRIMARY));
        }
        if !is_of_datacenter && !served.contains(&datacenter) {
            return Err(io::Error::other(format!("it is not a server of {datacenter}")));
        }
        frame::write(&mut stream, &cbor::encode(request)).await?;
        timeout(ANSWER_MAX, read(&mut stream, GRANT_LEN_MAX)).await?
    };
    exchange.await.map_err(|error| {
        let cause = error.get_ref().and_then(|it| it.downcast_ref());
        let is_other = is_of_datacenter && cause.is_some_and(is_foreign_authority);
        let reason = if is_other { NOT_PRIMARY.to_owned() } else { dial::reason(&error) };
        EnrollError::Unavailable(format!("{server}: {reason}"))
    })?
}

/// Reads the request of an agent within `request_max`, and sends it the answer of `enrollments`.
pub(crate) async fn serve<S: net::Stream>(
    mut stream: Stream<S>,
    address: IpAddr,
    enrollments: Option<&Enrollments>,
    request_max: Duration,
) -> io::Result<()> {
    let certificate = Presented::of(&stream)?.map(|it| it.certificate);
    let request: Request = timeout(request_max, read(&mut stream, REQUEST_LEN_MAX)).await??;
    let is_too_old = certificate
        .as_ref()
        .is_some_and(|it| !request.proof.counts_certificate(it.expires, clock::wall()));
    let certified = certificate.and_then(|it| it.node);
    let (reply, result) = oneshot::channel();
    let answer = async {
        if is_too_old {
            return Some(Err(EnrollError::Unavailable(TOO_OLD.to_owned())));
        }
        enrollments?.send((Enrollment { request, certified, address }, reply)).await.ok()?;
        result.await.ok()
    };
    let result = timeout(ANSWER_MAX, answer).await?.unwrap_or_else(|| {
        Err(EnrollError::Unavailable("the server issues no certificates".to_owned()))
    });
    timeout(request_max, frame::write(&mut stream, &cbor::encode(&result))).await?
}

async fn read<T: for<'a> Decode<'a, ()>>(
    stream: &mut impl net::Stream,
    len_max: usize,
) -> io::Result<T> {
    let payload = frame::read(stream, &mut BytesMut::new(), len_max).await?;
    cbor::decode(&payload).map_err(io::Error::other)
}

/// The name of the protocol inside TLS (RFC 7301).
pub(super) const PROTOCOL: &[u8] = b"tribune/enroll";

const NOT_PRIMARY: &str = "it is not a server of the primary datacenter that has created the join token. Name one with \
                           -retry-join-wan. If the primary has moved or rotated its key since, create a new token";

const TOO_OLD: &str = "the certificate of this agent expired too long ago to be renewed";

const REQUEST_LEN_MAX: usize = 4 << 10;
const GRANT_LEN_MAX: usize = 64 << 10;
const CONNECT_MAX: Duration = Duration::from_secs(5);

/// A server may have to wait for a leader.
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// Agents of different releases use this protocol with each other.
#[test]
fn the_bytes_of_requests_and_grants_do_not_change() {
    let node = super::certificate::Node {
        datacenter: "dc1".into(),
        is_server: false,
        name: "c1".into(),
        id: Default::default(),
    };
    let (proof, attempt) = (Proof::JoinToken(Secret("s".into())), Secret("a".into()));
    let request =
        Request { node, proof, public_key: b"k".into(), version: 2, attempt, names: vec![] };
    let want = [&b"\x86\x84cdc1\xf4bc1P"[..], &[0; 16], b"\x82\x01\x81asAk\x02aa\x80"].concat();
    assert_eq!(cbor::encode(&request), want);
    let lan_keys = vec![Secret("l".into())];
    let grant = Grant { certificate: "c".into(), version: 2, lan_keys, ..Grant::default() };
    let answers = [Ok(grant), Err(EnrollError::Refused("r".into()))];
    assert_eq!(
        cbor::encode(&answers),
        b"\x82\x82\0\x86ac`\x02\x81al\x80\x80\x82\x01\x82\x01\x81ar"[..]
    );
}
