//! The start of a connection: TLS, the preambles, and the proof of the gossip key.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tribune_base::cbor;
use tribune_base::id::ServerId;
use tribune_core::rpc::{Kinship, Peer, Role};

use super::preamble::{HandshakeError, HandshakeRefusal, LEN_MAX, MAGIC, Preamble};
use super::{Limits, Rpc};
use crate::frame;
use crate::gossip::Guard;
use crate::net;
use crate::tls::{AgentTls, Presented, Stream};

/// Decides which peers are accepted. It changes while the agent runs.
#[derive(Clone, Debug, Default)]
pub(super) struct Policy {
    pub(super) tls: Arc<AgentTls>,
    pub(super) evicted: Arc<BTreeSet<ServerId>>,
    /// The keys of the LAN pool and of the WAN pool.
    pub(super) guards: (Guard, Guard),
    /// The runtime for TLS handshakes, which would delay the agent's thread.
    pub(super) edge: Option<Handle>,
}

/// A connection after its handshake.
pub(super) struct Session<S> {
    pub(super) stream: Stream<S>,
    /// The bytes that have arrived after the handshake.
    pub(super) incoming: BytesMut,
    pub(super) remote: Remote,
}

/// The other side of a connection.
#[derive(Clone, Debug)]
pub(super) struct Remote {
    pub(super) preamble: Preamble,
    pub(super) peer: Peer,
    pub(super) kinship: Kinship,
    presented: Option<Presented>,
    /// The settings with which this agent has checked the peer.
    tls: Arc<AgentTls>,
}

/// An incoming connection after its handshake.
#[allow(clippy::large_enum_variant)] // It exists only for a moment.
pub(super) enum Accepted<S> {
    Calls(Session<S>),
    /// The peer asks for a certificate.
    Enrollment(Stream<S>),
}

impl Rpc {
    pub(super) fn policy(&self) -> Policy {
        self.0.policy.borrow().clone()
    }

    /// Completes the handshake of an outgoing connection.
    pub(super) async fn open<S: net::Stream>(
        &self,
        policy: &Policy,
        stream: S,
        uses_tls: bool,
        cross_datacenter: bool,
    ) -> Result<Session<S>, HandshakeError> {
        let tls = Arc::clone(&policy.tls);
        let mut stream = if uses_tls {
            policy.on_edge(async move { tls.connect(stream).await }).await?
        } else {
            Stream::Left(stream)
        };
        let ours = self.send_preamble(policy, &mut stream, cross_datacenter, false).await?;
        let mut incoming = BytesMut::new();
        match Preamble::read(&mut stream, &mut incoming).await {
            Err(HandshakeError::Magic) if incoming[0] == TLS_ALERT[0] => {
                Err(HandshakeRefusal::Plain.into())
            }
            theirs => policy.authenticate((stream, incoming), &ours, theirs?, true).await,
        }
    }

    /// Completes the handshake of an incoming connection. Its first byte tells whether it uses TLS.
    pub(super) async fn accept<S: net::Stream>(
        &self,
        mut stream: S,
    ) -> Result<Accepted<S>, HandshakeError> {
        let mut incoming = BytesMut::with_capacity(LEN_MAX);
        stream.read_buf(&mut incoming).await?;
        let policy = self.policy();
        let tls = Arc::clone(&policy.tls);
        let mut stream = match incoming.first() {
            Some(&TLS_HANDSHAKE) if tls.can_accept() => {
                let first = incoming.split();
                match policy.on_edge(async move { tls.accept(&first, stream).await }).await? {
                    (stream, true) => return Ok(Accepted::Enrollment(stream)),
                    (stream, false) => stream,
                }
            }
            // These answers tell the peer which protocol this agent expects.
            Some(&TLS_HANDSHAKE) => {
                stream.write_all(MAGIC).await?;
                return Err(HandshakeError::NoCertificate);
            }
            Some(_) if tls.settings.verify_incoming => {
                stream.write_all(&TLS_ALERT).await?;
                return Err(HandshakeRefusal::Plain.into());
            }
            Some(_) => Stream::Left(stream),
            None => return Err(HandshakeError::Io(io::ErrorKind::UnexpectedEof.into())),
        };
        let theirs = Preamble::read(&mut stream, &mut incoming).await?;
        // The peer gets the preamble even if it is refused, so that it can log the reason too.
        let evicts = policy.evicted.contains(&theirs.server);
        let ours =
            self.send_preamble(&policy, &mut stream, theirs.cross_datacenter, evicts).await?;
        policy.authenticate((stream, incoming), &ours, theirs, false).await.map(Accepted::Calls)
    }

    /// Waits until the peer is evicted, or the settings are no longer those that it was checked with.
    pub(super) async fn outdated(&self, remote: &Remote) {
        let is_outdated = |it: &Policy| {
            it.evicted.contains(&remote.preamble.server) || !Arc::ptr_eq(&it.tls, &remote.tls)
        };
        // This agent holds the sender, so the wait cannot fail.
        _ = self.0.policy.subscribe().wait_for(is_outdated).await;
    }

    /// Checks the dialer of an incoming connection again when it is [outdated](Self::outdated). Its role may
    /// change. `None`: it is no longer accepted.
    pub(super) async fn rechecked(&self, remote: Remote) -> Option<Remote> {
        self.outdated(&remote).await;
        let (Policy { tls, evicted, .. }, presented) = (self.policy(), remote.presented.as_ref());
        let (id, own) = (remote.preamble.server, self.0.own_preamble.for_connection(false));
        let datacenter = &*remote.preamble.datacenter;
        if evicted.contains(&id) || !tls.still_accepts(presented, datacenter, &own.datacenter) {
            return None;
        }
        let peer = tls.peer(presented, (id, datacenter), &own.datacenter).ok()?;
        Some(Remote { peer, tls, ..remote })
    }

    async fn send_preamble(
        &self,
        policy: &Policy,
        stream: &mut impl net::Stream,
        cross_datacenter: bool,
        evicts: bool,
    ) -> io::Result<Preamble> {
        let (challenge, evicts) =
            (policy.guard(cross_datacenter).prove(&[]), evicts.then_some(true));
        let ours =
            Preamble { challenge, evicts, ..self.0.own_preamble.for_connection(cross_datacenter) };
        stream.write_all(&ours.encode()).await?;
        stream.flush().await?;
        Ok(ours)
    }
}

impl Policy {
    /// Checks the preamble of the peer, and its certificate or else its gossip key.
    async fn authenticate<S: net::Stream>(
        &self,
        (mut stream, mut incoming): (Stream<S>, BytesMut),
        ours: &Preamble,
        theirs: Preamble,
        is_dialer: bool,
    ) -> Result<Session<S>, HandshakeError> {
        // Both kinds of peers get a few calls, so that the agents can tell their operators about each other.
        let kinship = match ours.negotiate(&theirs) {
            Err(HandshakeRefusal::SameAgent) => Kinship::Twin,
            Err(HandshakeRefusal::Cluster { .. }) => Kinship::Stranger,
            result => result.map(|_| Kinship::Own)?,
        };
        let presented = Presented::of(&stream)?;
        let claim = (theirs.server, &*theirs.datacenter);
        let peer = self.tls.peer(presented.as_ref(), claim, &ours.datacenter);
        let peer = peer.map_err(HandshakeRefusal::from)?;
        if self.evicted.contains(&theirs.server) {
            return Err(HandshakeRefusal::Evicted.into());
        }
        if theirs.evicts == Some(true) && peer.role == Role::Server {
            return Err(HandshakeRefusal::OwnEviction.into());
        }
        let (guard, mut proof) = (self.guard(ours.cross_datacenter), Bytes::new());
        if theirs.challenge.is_some()
            && let Some(own) = guard.prove(&statement(ours, &theirs, is_dialer))
        {
            frame::write(&mut stream, &own).await?;
            proof = frame::read(&mut stream, &mut incoming, LEN_MAX).await?;
        }
        if presented.is_none() && !guard.accepts(&statement(&theirs, ours, !is_dialer), &proof) {
            return Err(HandshakeRefusal::GossipKey.into());
        }
        let remote =
            Remote { preamble: theirs, peer, kinship, presented, tls: Arc::clone(&self.tls) };
        Ok(Session { stream, incoming, remote })
    }

    const fn guard(&self, cross_datacenter: bool) -> &Guard {
        if cross_datacenter { &self.guards.1 } else { &self.guards.0 }
    }

    /// Runs a TLS handshake on another thread. Dropping the future cancels it.
    async fn on_edge<T: Send + 'static>(
        &self,
        handshake: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        let mut task = JoinSet::new();
        task.spawn_on(handshake, &self.edge.clone().unwrap_or_else(Handle::current));
        task.join_next().await.expect("the set has a task")?
    }
}

impl Remote {
    /// The maximum length of a payload from this peer.
    pub(super) const fn frame_len_max(&self, limits: &Limits) -> usize {
        match self.peer.role {
            Role::Member | Role::Agent => limits.agent_frame_len_max,
            Role::Unproven | Role::Server | Role::OtherDatacenter(_) => limits.frame_len_max,
        }
    }
}

/// What a proof of the gossip key covers. Any host can get the proof of a listener, so it must not be valid for
/// a dialer.
fn statement(prover: &Preamble, verifier: &Preamble, is_dialer: bool) -> Bytes {
    let [from, to] = [prover, verifier].map(|it| (it.server, it.challenge.as_deref()));
    cbor::encode(&(is_dialer, from, to))
}

/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;

/// The fatal alert `unexpected_message` (RFC 8446, section 6).
const TLS_ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 10];
