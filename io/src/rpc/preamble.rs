//! The handshake of a connection. Each side sends a preamble with its identity and its protocol versions.

use std::io;
use std::sync::{Mutex, PoisonError};

use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};
use minicbor::{Decode, Encode};
use rustls::InvalidMessage;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tribune_base::cbor::{self, Malformed};
use tribune_base::id::{ClusterId, ServerId};
use tribune_core::rpc::{Kinship, Origins};

use crate::frame::{self, FrameError};
use crate::tls::IdentityError;

/// The first data that an agent sends on a connection.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Preamble {
    /// The oldest version of the protocol that the agent supports.
    #[n(0)]
    pub oldest: u64,
    /// The newest version of the protocol that the agent supports.
    #[n(1)]
    pub newest: u64,
    /// The id of the agent.
    #[n(2)]
    pub server: ServerId,
    /// The datacenter of the agent.
    #[n(3)]
    pub datacenter: String,
    /// Whether this connection carries only calls between datacenters.
    #[n(4)]
    pub cross_datacenter: bool,
    /// The ids that the agent's cluster has had, the current one last. Empty if the agent has no cluster.
    #[n(5)]
    #[cbor(default)]
    pub clusters: Vec<ClusterId>,
    /// Unpredictable bytes, if the agent has a gossip key. If both preambles have them, each is followed by a
    /// frame that proves the key.
    #[cbor(n(6), with = "cbor::bytes", has_nil)]
    pub challenge: Option<Bytes>,
    /// `Some(true)`: this listener refuses the dialer, because the dialer is evicted.
    #[n(7)]
    pub evicts: Option<bool>,
}

/// The preamble of this agent. Its cluster ids change when the agent creates or joins a cluster.
#[derive(Debug)]
pub(super) struct OwnPreamble {
    preamble: Preamble,
    clusters: Mutex<Vec<ClusterId>>,
    /// The clusters that this agent expects. They are not sent, because earlier releases would refuse all calls.
    pub(super) origins: ArcSwap<Origins>,
}

impl OwnPreamble {
    pub(super) fn new(preamble: Preamble) -> Self {
        Self { preamble, clusters: Mutex::new(Vec::new()), origins: ArcSwap::default() }
    }

    pub(super) fn set_clusters(&self, clusters: &[ClusterId]) {
        let mut known = self.clusters.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != clusters {
            *known = clusters.to_vec();
        }
    }

    /// How the agent with this preamble is related to the clusters that this one expects.
    pub(super) fn kinship(&self, theirs: &Preamble) -> Kinship {
        let expected = self.origins.load();
        if theirs.datacenter == self.preamble.datacenter {
            Kinship::in_own_datacenter(&expected, &theirs.datacenter, &theirs.clusters)
        } else {
            Kinship::of(&expected, &theirs.datacenter, &theirs.clusters)
        }
    }

    /// Returns the preamble for a connection, which carries either only calls between datacenters or none.
    pub(super) fn for_connection(&self, cross_datacenter: bool) -> Preamble {
        let clusters = self.clusters.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Preamble { clusters, ..self.preamble.with_cross_datacenter(cross_datacenter) }
    }
}

/// Why two agents refuse to communicate. An operator must correct the configuration.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum HandshakeRefusal {
    /// The peer is this agent itself, or an agent with a copy of its data directory.
    #[error("the peer has the id of this agent")]
    SameAgent,
    /// The peer belongs to another datacenter, and the connection is not one between datacenters.
    #[error(
        "the peer belongs to datacenter \"{theirs}\", and this agent to \"{ours}\": correct \
         `datacenter`, or the addresses in `retry_join`, on one of the two"
    )]
    Datacenter {
        /// The datacenter of this agent.
        ours: String,
        /// The datacenter of the peer.
        theirs: String,
    },
    /// The peer belongs to another cluster, whose log has a different history.
    #[error("the peer belongs to cluster {theirs}, and this agent to cluster {ours}")]
    Cluster {
        /// The cluster of this agent.
        ours: ClusterId,
        /// The cluster of the peer.
        theirs: ClusterId,
    },
    /// The certificate of the peer does not fit its preamble.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The peer has neither a certificate nor the gossip key.
    #[error(
        "the peer does not have the gossip key: all agents of a pool need the same `encrypt` key"
    )]
    GossipKey,
    /// An operator has evicted the peer.
    #[error("the peer was evicted")]
    Evicted,
    /// An operator has evicted this agent.
    #[error("this agent was evicted")]
    OwnEviction,
    /// One side does not use TLS, and the other requires it.
    #[error("the connection does not use TLS, which `verify_incoming` of its listener requires")]
    Plain,
    /// The two releases have no version of the protocol in common.
    #[error(
        "the peer supports versions {} to {} of the protocol, and this agent {} to {}: upgrade the \
         older one, through the releases between them", theirs.0, theirs.1, ours.0, ours.1
    )]
    Version {
        /// The oldest and the newest version of this agent.
        ours: (u64, u64),
        /// The oldest and the newest version of the peer.
        theirs: (u64, u64),
    },
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The connection failed.
    #[error(transparent)]
    Io(io::Error),
    /// One side has refused the certificate or the algorithms of the other.
    #[error("the TLS handshake failed: {}", crate::tls::describe(.0))]
    Tls(rustls::Error),
    /// The listener cannot use TLS.
    #[error("the peer does not accept TLS: it needs `cert_file` and `key_file`")]
    NoCertificate,
    /// The peer uses another protocol.
    #[error(
        "the peer does not use the protocol of this agent. Only agents of this cluster may connect \
         to `ports.server` and, over TCP, to `ports.serf_lan`. The addresses in `retry_join` need \
         one of these ports"
    )]
    Magic,
    /// The frame of the peer's preamble is invalid.
    #[error("the handshake of the peer is damaged: {0}")]
    Frame(#[from] FrameError),
    /// The content of the peer's preamble is invalid.
    #[error("the handshake of the peer is malformed: {0}")]
    Malformed(#[from] Malformed),
    /// The peer is not allowed to communicate with this agent.
    #[error(transparent)]
    Refused(#[from] HandshakeRefusal),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        match error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
                Self::NoCertificate
            }
            Some(error) => Self::Tls(error.clone()),
            None if error.kind() == io::ErrorKind::UnexpectedEof => Self::Io(io::Error::new(
                error.kind(),
                "the peer closed the connection during the handshake",
            )),
            None => Self::Io(error),
        }
    }
}

impl Preamble {
    /// Returns the preamble of an agent with the protocol versions of this release.
    pub fn new(server: ServerId, datacenter: &str) -> Self {
        Self {
            oldest: OLDEST,
            newest: NEWEST,
            server,
            datacenter: datacenter.to_owned(),
            cross_datacenter: false,
            clusters: Vec::new(),
            challenge: None,
            evicts: None,
        }
    }

    /// The datacenter of the agent, if the connection is one between datacenters.
    pub(super) fn other_datacenter(&self) -> Option<String> {
        self.cross_datacenter.then(|| self.datacenter.clone())
    }

    /// Returns a copy with another value of `cross_datacenter`.
    #[must_use]
    pub fn with_cross_datacenter(&self, cross_datacenter: bool) -> Self {
        Self { cross_datacenter, ..self.clone() }
    }

    /// Announces that the agent [answers probes](super::Port::answering_probes) even while it is busy.
    #[must_use]
    pub fn answering_probes(self) -> Self {
        Self { newest: self.newest.max(ANSWERS_PROBES), ..self }
    }

    pub(super) const fn answers_probes(&self) -> bool {
        ANSWERS_PROBES <= self.newest
    }

    /// Returns the magic and the encoded preamble.
    pub fn encode(&self) -> BytesMut {
        let mut out = BytesMut::from(&MAGIC[..]);
        frame::put(&cbor::encode(self), &mut out);
        out
    }

    /// Removes the preamble from the start of `buffer`. Returns `None` if it is not complete yet.
    ///
    /// # Errors
    ///
    /// The buffer does not start with a valid preamble.
    pub fn take(buffer: &mut BytesMut) -> Result<Option<Self>, HandshakeError> {
        let len = buffer.len().min(MAGIC.len());
        if buffer[..len] != MAGIC[..len] {
            return Err(HandshakeError::Magic);
        }
        if len < MAGIC.len() {
            return Ok(None);
        }
        let mut rest = buffer.split_off(len);
        let payload = frame::take(&mut rest, LEN_MAX)?;
        let Some(payload) = payload else {
            buffer.unsplit(rest);
            return Ok(None);
        };
        *buffer = rest;
        Ok(Some(cbor::decode(&payload)?))
    }

    /// Reads the preamble of the peer. Bytes that follow it stay in `buffer`.
    ///
    /// # Errors
    ///
    /// The connection ended, or the peer sent something else.
    pub async fn read(
        stream: &mut (impl AsyncRead + Unpin),
        buffer: &mut BytesMut,
    ) -> Result<Self, HandshakeError> {
        loop {
            if let Some(preamble) = Self::take(buffer)? {
                return Ok(preamble);
            }
            if stream.read_buf(buffer).await? == 0 {
                return Err(HandshakeError::Io(io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    /// Returns the version of the protocol that both agents use on this connection.
    ///
    /// # Errors
    ///
    /// The two agents must not communicate.
    pub fn negotiate(&self, theirs: &Self) -> Result<u64, HandshakeRefusal> {
        if self.server == theirs.server {
            return Err(HandshakeRefusal::SameAgent);
        }
        let cross_datacenter = self.cross_datacenter && theirs.cross_datacenter;
        if self.datacenter != theirs.datacenter && !cross_datacenter {
            let (ours, theirs) = (self.datacenter.clone(), theirs.datacenter.clone());
            return Err(HandshakeRefusal::Datacenter { ours, theirs });
        }
        if !cross_datacenter
            && let (Some(ours), Some(other)) = (self.clusters.last(), theirs.clusters.last())
        {
            // A recovery gives the cluster a new id. A server that has not applied it yet has an earlier id.
            let is_same = self.clusters.contains(other) || theirs.clusters.contains(ours);
            if !is_same {
                return Err(HandshakeRefusal::Cluster { ours: *ours, theirs: *other });
            }
        }
        let version = self.newest.min(theirs.newest);
        if version < self.oldest.max(theirs.oldest) {
            let (ours, theirs) = ((self.oldest, self.newest), (theirs.oldest, theirs.newest));
            return Err(HandshakeRefusal::Version { ours, theirs });
        }
        Ok(version)
    }
}

/// The first bytes of every connection, in both directions.
pub const MAGIC: &[u8; 8] = b"tribrpc\n";

/// The versions of the protocol that this release supports.
const OLDEST: u64 = 1;
const NEWEST: u64 = 1;

/// This version differs from the first only in that the listener answers probes while it is busy.
const ANSWERS_PROBES: u64 = 2;

/// The maximum length of an encoded preamble. This leaves space for fields of later releases.
pub(super) const LEN_MAX: usize = 4 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn preamble(server: u128) -> Preamble {
        Preamble::new(ServerId(server), "dc1")
    }

    #[test]
    fn a_preamble_is_read_however_tcp_splits_it() {
        let mut bytes = preamble(7).encode();
        bytes.extend_from_slice(b"what follows");
        let len = bytes.len() - 12;
        for cut in 0..len {
            let mut buffer = BytesMut::from(&bytes[..cut]);
            assert!(matches!(Preamble::take(&mut buffer), Ok(None)), "cut to {cut}");
            buffer.extend_from_slice(&bytes[cut..]);
            assert_eq!(Preamble::take(&mut buffer).unwrap(), Some(preamble(7)), "cut to {cut}");
            assert_eq!(&buffer[..], b"what follows");
        }
    }

    /// Agents of all releases must be able to read each other's preambles.
    #[test]
    fn the_bytes_of_a_preamble_do_not_change() {
        let text: String = preamble(7).encode().iter().map(|it| format!("{it:02x}")).collect();
        let want = "747269627270630a 1a000000 614775cb \
                    86 01 01 50 00000000000000000000000000000007 63646331 f4 80";
        assert_eq!(text, want.replace(' ', ""));
    }

    #[test]
    fn an_http_client_is_refused_before_a_whole_magic_has_arrived() {
        let mut buffer = BytesMut::from("GET");
        assert!(matches!(Preamble::take(&mut buffer), Err(HandshakeError::Magic)));
    }

    #[test]
    fn agents_of_two_clusters_refuse_each_other() {
        let of = |server, clusters: &[u64]| {
            let clusters = clusters.iter().copied().map(ClusterId).collect();
            Preamble { clusters, ..preamble(server) }
        };
        let other = Err(HandshakeRefusal::Cluster { ours: ClusterId(7), theirs: ClusterId(8) });
        assert_eq!(of(1, &[7]).negotiate(&of(2, &[8])), other);
        let [ours, theirs] = [of(1, &[7]), of(2, &[8])].map(|it| it.with_cross_datacenter(true));
        assert_eq!(ours.negotiate(&theirs), Ok(1));
        for (ours, theirs) in [(&[7][..], &[7][..]), (&[7], &[]), (&[7], &[7, 8]), (&[7, 8], &[7])]
        {
            assert_eq!(of(1, ours).negotiate(&of(2, theirs)), Ok(1), "{ours:?} and {theirs:?}");
        }
    }

    #[test]
    fn agents_need_the_same_datacenter_and_a_common_version() {
        let ours = Preamble { oldest: 2, newest: 4, ..preamble(1) };
        let theirs = |oldest, newest| Preamble { oldest, newest, ..preamble(2) };
        let refused = |theirs| Err(HandshakeRefusal::Version { ours: (2, 4), theirs });
        let other_datacenter = Preamble { datacenter: "dc2".into(), ..theirs(2, 4) };
        let datacenter = HandshakeRefusal::Datacenter { ours: "dc1".into(), theirs: "dc2".into() };
        let [ours_marked, theirs_marked] =
            [&ours, &other_datacenter].map(|it| it.with_cross_datacenter(true));
        assert_eq!(ours_marked.negotiate(&theirs_marked), Ok(4), "both mark the connection");
        assert_eq!(ours.negotiate(&theirs_marked), Err(datacenter.clone()));
        assert_eq!(ours_marked.negotiate(&other_datacenter), Err(datacenter.clone()));
        let cases = [
            ("the same versions", theirs(2, 4), Ok(4)),
            ("an older release", theirs(1, 3), Ok(3)),
            ("a newer release", theirs(4, 9), Ok(4)),
            ("too old", theirs(1, 1), refused((1, 1))),
            ("too new", theirs(5, 9), refused((5, 9))),
            ("another datacenter", other_datacenter, Err(datacenter)),
            ("the same agent", ours.clone(), Err(HandshakeRefusal::SameAgent)),
        ];
        for (name, theirs, want) in cases {
            assert_eq!(ours.negotiate(&theirs), want, "{name}");
        }
    }
}
