//! TLS between agents, and the roles that certificates prove.

use std::io;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::Acceptor;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, TlsConnector};
use tribune_base::id::ServerId;
use tribune_base::time::Duration;
use tribune_core::rpc::{Peer, Role};
use tribune_state::trust::{MemberAuthorities, Signer};

use super::certificate::Certificate;
use super::trust::Trust;
use super::{Material, Settings, SettingsError, Stream, enroll};
use crate::net;

/// How an agent uses TLS with other agents. The default is not at all.
#[derive(Debug, Default)]
pub struct AgentTls {
    pub(crate) settings: Settings,
    domain: String,
    /// The authorities of this datacenter.
    trust: Trust,
    members: MemberAuthorities,
    /// `None`: the agent trusts no authority.
    pub(super) client: Option<Arc<ClientConfig>>,
    /// For calls, and for requests for certificates. `None`: the agent has no certificate.
    server: Option<(Arc<ServerConfig>, Arc<ServerConfig>)>,
}

/// The verified certificates of the other side of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Presented {
    pub(crate) certificate: Certificate,
    /// Invariant: not empty.
    chain: Vec<CertificateDer<'static>>,
    verified_at: UnixTime,
}

/// Why the certificate of an agent does not fit its preamble.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum IdentityError {
    /// The certificate names another node or datacenter.
    #[error("the certificate of the peer belongs to another node: {0}")]
    Node(String),
    /// The peer needs the certificate of a server with this name.
    #[error("the certificate of the peer is not valid for {0}")]
    Server(String),
    /// The authority of the certificate does not vouch for the datacenter with this name.
    #[error(
        "the certificate of the peer is not signed by the CA of {0}. A new or retired datacenter needs a token from \
         `tribune join-token create -new-datacenter`"
    )]
    Authority(String),
}

impl AgentTls {
    /// `domain` is the DNS domain in the names of servers.
    ///
    /// # Errors
    ///
    /// The material is invalid, or insufficient for the settings.
    pub fn new(
        settings: &Settings,
        material: &Material,
        domain: &str,
    ) -> Result<Self, SettingsError> {
        Self::in_federation(settings, material, domain, MemberAuthorities::default())
    }

    /// Like [`new`](Self::new), for a server that also accepts the servers of these members.
    ///
    /// # Errors
    ///
    /// The material is invalid, or insufficient for the settings.
    pub fn in_federation(
        settings: &Settings,
        material: &Material,
        domain: &str,
        members: MemberAuthorities,
    ) -> Result<Self, SettingsError> {
        let settings = Settings { accepts_tls12: false, ..settings.clone() };
        let trust = Trust::new(material, settings.verify_incoming)?;
        // The handshake does not know the datacenter of the peer yet.
        let mut any = trust.clone();
        any.pinned = members.datacenters.values().flatten().copied().collect();
        let client = match material.trusted[..] {
            [] if settings.verify_outgoing => return Err(SettingsError::NoAuthority),
            [] => None,
            _ => Some(any.clone().client_config(material, PROTOCOL)?),
        };
        let mut lenient = trust.clone();
        (lenient.ignores_dates, lenient.is_required) = (true, false);
        let calls = settings.server_config(material, Arc::new(any), &[PROTOCOL])?;
        let enrollment =
            settings.server_config(material, Arc::new(lenient), &[enroll::PROTOCOL])?;
        Ok(Self {
            settings,
            domain: domain.to_owned(),
            trust,
            members,
            client,
            server: calls.zip(enrollment),
        })
    }

    pub(crate) const fn can_connect(&self) -> bool {
        self.client.is_some()
    }

    pub(crate) const fn can_accept(&self) -> bool {
        self.server.is_some()
    }

    /// Completes the handshake of an outgoing connection.
    pub(crate) async fn connect<S: net::Stream>(&self, stream: S) -> io::Result<Stream<S>> {
        connect(self.client.clone().ok_or(io::ErrorKind::Unsupported)?, stream).await
    }

    /// Completes the handshake of an incoming connection, from which `first` was already read. Also returns
    /// whether the peer asks for a certificate. Such a connection must not carry calls.
    pub(crate) async fn accept<S: net::Stream>(
        &self,
        first: &[u8],
        stream: S,
    ) -> io::Result<(Stream<S>, bool)> {
        let (calls, enrollment) = self.server.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let start = read_hello(first, stream).await?;
        let enrolls =
            start.client_hello().alpn().into_iter().flatten().any(|it| it == enroll::PROTOCOL);
        let config = Arc::clone(if enrolls { enrollment } else { calls });
        let stream = paced(&HANDSHAKES, async { start.into_stream(config).await }).await?;
        Ok((Stream::Right(Box::new(stream.into())), enrolls))
    }

    /// What a peer has proven that claims an id and a datacenter. `own` is the datacenter of this agent.
    pub(crate) fn peer(
        &self,
        presented: Option<&Presented>,
        (id, datacenter): (ServerId, &str),
        own: &str,
    ) -> Result<Peer, IdentityError> {
        let Some(presented @ Presented { certificate, .. }) = presented else {
            return Ok(Peer::UNPROVEN);
        };
        // Without members, the handshake has accepted only the authorities of this datacenter.
        if !self.members.datacenters.is_empty() && !self.is_vouched_for(presented, datacenter, own)
        {
            return Err(IdentityError::Authority(datacenter.to_owned()));
        }
        let node = certificate.node.as_ref();
        if let Some(node) = node.filter(|it| id != it.id.into() || it.datacenter != datacenter) {
            return Err(IdentityError::Node(node.to_string()));
        }
        let served = certificate.server_datacenters(&self.domain);
        let role = match (served.contains(&datacenter), datacenter == own) {
            (true, true) => Role::Server,
            (true, false) => Role::OtherDatacenter(datacenter.into()),
            (false, _) if node.is_none() && !self.settings.verify_server_hostname => Role::Unproven,
            (false, true) if served.is_empty() => Role::Agent,
            (false, _) => {
                return Err(IdentityError::Server(format!("server.{datacenter}.{}", self.domain)));
            }
        };
        Ok(Peer { role, node: node.map(|it| it.name.as_str().into()) })
    }

    /// Whether these settings would have accepted an existing incoming connection from a datacenter.
    pub(crate) fn still_accepts(
        &self,
        presented: Option<&Presented>,
        datacenter: &str,
        own: &str,
    ) -> bool {
        match presented {
            Some(it) if self.can_connect() => self.is_vouched_for(it, datacenter, own),
            Some(_) | None => !self.settings.verify_incoming,
        }
    }

    fn is_vouched_for(&self, presented: &Presented, datacenter: &str, own: &str) -> bool {
        let Presented { chain, verified_at, .. } = presented;
        let verifies = |trust: &Trust| trust.verify(&chain[0], &chain[1..], *verified_at).is_ok();
        self.members.vouch_for(datacenter, own, |signer| match signer {
            Signer::Own => verifies(&self.trust),
            Signer::Member(id) => verifies(&self.trust.only(id)),
        })
    }
}

impl Presented {
    /// The certificates that the handshake has just verified.
    pub(crate) fn of<S>(stream: &Stream<S>) -> io::Result<Option<Self>> {
        let Stream::Right(stream) = stream else { return Ok(None) };
        let Some(chain @ [leaf, ..]) = stream.get_ref().1.peer_certificates() else {
            return Ok(None);
        };
        let malformed = rustls::Error::from(rustls::CertificateError::BadEncoding);
        let certificate = Certificate::parse(leaf).ok_or_else(|| io::Error::other(malformed))?;
        Ok(Some(Self { certificate, chain: chain.to_vec(), verified_at: UnixTime::now() }))
    }
}

/// Reads the hello of a dialer, which starts with `first` and may end there.
async fn read_hello<S: net::Stream>(
    mut first: &[u8],
    mut stream: S,
) -> io::Result<StartHandshake<S>> {
    let mut acceptor = Acceptor::default();
    while !first.is_empty() && 0 < acceptor.read_tls(&mut first)? {}
    match acceptor.accept() {
        Ok(Some(hello)) => Ok(StartHandshake::from_parts(hello, stream)),
        Ok(None) => LazyConfigAcceptor::new(acceptor, stream).await,
        Err((error, mut alert)) => {
            let mut bytes = Vec::new();
            alert.write_all(&mut bytes)?;
            stream.write_all(&bytes).await?;
            Err(io::Error::other(error))
        }
    }
}

/// Completes the handshake with another agent. Its name is not known yet, so none is sent.
pub(super) async fn connect<S: net::Stream>(
    config: Arc<ClientConfig>,
    stream: S,
) -> io::Result<Stream<S>> {
    let name = ServerName::from(Ipv4Addr::UNSPECIFIED);
    Ok(Stream::Right(Box::new(TlsConnector::from(config).connect(name, stream).await?.into())))
}

/// Runs a handshake when one of the `turns` is free, so that a flood of them leaves time for other tasks. A
/// slow peer loses its turn and continues without one. Otherwise a few silent peers would block all others.
pub(super) async fn paced<T>(turns: &Semaphore, handshake: impl Future<Output = T>) -> T {
    let mut handshake = pin!(handshake);
    let turn = turns.acquire().await;
    if let Ok(done) = timeout(TURN_MAX, &mut handshake).await {
        return done;
    }
    drop(turn);
    handshake.await
}

/// The number of handshakes at once, with agents and again with clients.
pub(super) const HANDSHAKES_MAX: usize = 64;

static HANDSHAKES: Semaphore = Semaphore::const_new(HANDSHAKES_MAX);

const TURN_MAX: Duration = Duration::from_millis(20);

/// The name of the protocol inside TLS (RFC 7301).
const PROTOCOL: &[u8] = b"tribune/rpc";
