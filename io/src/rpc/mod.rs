//! Connections between agents.
//!
//! ```text
//!   driver ──> [ pool ] ──> [ conn ] ── preamble, requests, messages ──> [ serve ] ──> driver
//!          <───────────────          <── preamble, responses ───────────          <───
//!                           one for each address and channel    one for each connection
//! ```
//!
//! An agent opens a connection when it has a frame to send, and the responses to its calls return over
//! the same connection. So the caller knows which calls are lost when the connection breaks, and the other
//! agent knows which results are no longer needed. There are up to three connections to a peer, one for
//! each [`Channel`](tribune_core::rpc::Channel), so that a long message does not delay a heartbeat. On a full connection,
//! short calls and responses pass long ones. Messages, polls and all frames to the control channel stay in order.
//!
//! # The format
//!
//! ```text
//!   connection := preamble frame*            in each direction
//!   preamble   := magic:8 frame              of at most 4 KiB
//!   frame      := len:u32 crc:u32 payload    little endian; `len` counts the payload
//! ```
//!
//! The magic is `tribrpc` and a line feed. `crc` is the CRC-32 (IEEE 802.3) of the four bytes of
//! `len` and the payload, so eight zero bytes are not a valid frame. Payloads are CBOR: the payload of the
//! preamble is a [`Preamble`], and all others are a [`Frame`](tribune_core::rpc::Frame).
//!
//! # The handshake
//!
//! Both sides use the lower of their newest protocol versions. If one of them does not support it, if the
//! datacenters differ, or if the magic is wrong, both sides close the connection and log the reason. The
//! datacenters may differ if both preambles mark the connection as one between datacenters. Such a
//! connection carries only calls of the WAN channel, and all others are dropped.
//!
//! With TLS, all of this is inside it. A dialer that trusts an authority tries TLS first. A peer without a
//! certificate has to prove that it has the gossip key, if there is one. When the settings change, dialers
//! replace their connections without losing a call, and listeners close those that they no longer accept.
//!
//! # Keepalives
//!
//! The listener confirms that bytes arrive: after it has read something, it sends a frame within
//! [`Limits::keepalive_min`], which is a keepalive if there is no response. The dialer closes the connection
//! if it has written something and then reads nothing for [`Limits::silence_max`]. While it waits for
//! responses, it sends a keepalive every [`Limits::keepalive_max`]. TCP alone would need minutes to
//! detect that a peer has crashed.
//!
//! [With probes](Rpc::with_probes), a dialer that waits for responses asks a silent server for a sign of life
//! instead, if the server's preamble promises one. It also sends its keepalives more often, unless it is one of
//! thousands of agents and waits only for a poll.
//!
//! # Damaged and malicious input
//!
//! * `len` is compared with [`Limits::frame_len_max`] first. A long frame then gets a buffer of its own length,
//!   which is freed after it.
//! * Before the handshake is complete, at most 4 KiB from a peer are buffered. After that, the long frames of
//!   all connections share [`Limits::arriving_len_max`], because any host can complete the handshake.
//! * A wrong checksum or length ends the connection, because the start of the next frame is unknown.
//! * A payload that cannot be decoded is counted and skipped. It is probably a message of a later release.
//! * If a peer crashes, TCP can end in the middle of a frame. That frame is lost.
//!
//! Every queue and every wait has a limit in [`Limits`]. Messages that exceed a limit are dropped and counted
//! in [`Counts`].

mod alarm;
mod budget;
mod codec;
mod conn;
mod duplex;
mod handshake;
mod outbox;
mod pool;
pub mod preamble;
mod probe;
mod reception;
mod refusal;
mod serve;
mod strangers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use tokio::runtime::Handle;
use tokio::sync::watch;
use tribune_base::id::{ClusterId, ServerId};
use tribune_base::time::Duration;

use crate::admission::MemoryBudget;
pub(crate) use crate::gossip::Guard;
use crate::throttle::LogThrottle;
use crate::tls::AgentTls;
use crate::tls::enroll::Enrollments;
use handshake::Policy;
use preamble::OwnPreamble;

pub use pool::{CallResult, Pool};
pub use preamble::Preamble;
pub use reception::{AgentNet, Port};
pub use refusal::GossipNetworks;
pub(crate) use refusal::Refusal;
pub use serve::{Received, Responses, Server};

/// The state that all connections of one agent share. Clones share it too.
#[derive(Clone, Debug)]
pub struct Rpc(Arc<Shared>);

/// What connections to other agents share with those of clients.
pub(crate) trait Protect: std::fmt::Debug + Send + Sync {
    /// The memory budget.
    fn shared_budget(&self) -> MemoryBudget;

    /// Records a refused connection in the audit log.
    fn peer_refused(&self, address: &str, reason: &str);
}

/// By the address of a peer, the ids that its cluster has had.
type Handshakes = BTreeMap<Arc<str>, Vec<ClusterId>>;

#[derive(Debug)]
struct Shared {
    own_preamble: OwnPreamble,
    limits: Limits,
    counts: Counts,
    log_throttle: LogThrottle,
    policy: watch::Sender<Policy>,
    enrollments: OnceLock<Enrollments>,
    protection: OnceLock<Arc<dyn Protect>>,
    refusals: refusal::Refusals,
    /// The clusters that peers have named in the handshakes of outgoing connections, until the agent gets them.
    handshakes: Mutex<Handshakes>,
    /// Whether connections probe a server that owes an answer.
    probes: AtomicBool,
    /// Whether the servers have so few agents that each can send frequent keepalives.
    is_pool_small: AtomicBool,
}

impl Rpc {
    /// Returns the state for an agent that sends `preamble` in its handshakes.
    pub fn new(preamble: Preamble, limits: Limits) -> Self {
        let own_preamble = OwnPreamble::new(preamble);
        let (counts, log_throttle) = (Counts::default(), LogThrottle::default());
        let (policy, enrollments, protection, refusals) = Default::default();
        Self(Arc::new(Shared {
            own_preamble,
            limits,
            counts,
            log_throttle,
            policy,
            enrollments,
            protection,
            refusals,
            handshakes: Mutex::default(),
            probes: AtomicBool::new(false),
            is_pool_small: AtomicBool::new(false),
        }))
    }

    /// Sets whether connections probe silent servers, to leave frozen ones sooner and busy ones later.
    #[must_use]
    pub fn with_probes(self, probes: bool) -> Self {
        self.0.probes.store(probes, Ordering::Relaxed);
        self
    }

    /// Sets the number of agents in this datacenter.
    pub(crate) fn set_pool_size(&self, members: usize) {
        self.0.is_pool_small.store(members <= SMALL_POOL_MAX, Ordering::Relaxed);
    }

    /// Changes the settings of TLS, also for existing connections.
    pub fn set_tls(&self, tls: AgentTls) {
        self.0.policy.send_modify(|it| it.tls = Arc::new(tls));
    }

    /// Refuses these agents, and ends their connections. The set rarely changes.
    pub(crate) fn follow_evictions(&self, evicted: &Arc<BTreeSet<ServerId>>) {
        if !Arc::ptr_eq(&self.0.policy.borrow().evicted, evicted) {
            self.0.policy.send_modify(|it| it.evicted = Arc::clone(evicted));
        }
    }

    /// Passes requests for certificates to a task. Only the first call has an effect.
    pub fn set_enrollments(&self, enrollments: Enrollments) {
        _ = self.0.enrollments.set(enrollments);
    }

    /// Only the first call has an effect.
    pub(crate) fn set_protection(&self, protection: Arc<dyn Protect>) {
        _ = self.0.protection.set(protection);
    }

    /// The memory budget of that protection.
    fn budget(&self) -> MemoryBudget {
        self.0.protection.get().map(|it| it.shared_budget()).unwrap_or_default()
    }

    /// Sets the keys that peers have to prove, and the runtime for TLS handshakes.
    pub(crate) fn attach(&self, lan: &Guard, wan: Option<&Guard>, edge: Handle) {
        // A peer must not avoid the proof by claiming to be in another datacenter.
        let guards = (lan.clone(), wan.unwrap_or(lan).clone());
        self.0.policy.send_modify(|it| (it.guards, it.edge) = (guards, Some(edge)));
    }

    /// Sets the ids that the cluster of this agent has had, the current one last. Handshakes of new
    /// connections include them.
    pub fn set_clusters(&self, clusters: &[ClusterId]) {
        self.0.own_preamble.set_clusters(clusters);
    }

    /// Sets the clusters that this agent expects. Servers of other ones get none of its requests.
    pub(crate) fn set_origins(&self, origins: tribune_core::rpc::Origins) {
        self.0.own_preamble.origins.store(Arc::new(origins));
    }

    /// Returns the clusters that peers have named since the last call.
    pub(crate) fn take_handshakes(&self) -> Handshakes {
        std::mem::take(&mut self.handshakes())
    }

    fn handshakes(&self) -> MutexGuard<'_, Handshakes> {
        self.0.handshakes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the counters of dropped messages and refused connections.
    pub fn counts(&self) -> &Counts {
        &self.0.counts
    }
}

/// The most agents that all send frequent keepalives. A server then gets up to 2,000 in a second.
const SMALL_POOL_MAX: usize = 1_000;

/// The limits of connections between agents.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of messages that wait for one connection. Further messages are dropped.
    pub queue_len_max: usize,
    /// The maximum number of bytes that wait for one connection. A message that exceeds it is dropped, unless
    /// the queue is empty.
    pub queue_bytes_max: usize,
    /// The number of bytes that are written at once. A single frame may be longer.
    pub write_len_max: usize,
    /// The maximum length of a payload.
    pub frame_len_max: usize,
    /// The maximum length of a payload from a peer that is proven to be a client agent.
    pub agent_frame_len_max: usize,
    /// The maximum number of bytes in the long frames that are arriving over all connections. One address may
    /// use half of them. A connection that announces more is closed.
    pub arriving_len_max: usize,
    /// The time in which a long frame must arrive.
    pub arrival_max: Duration,
    /// How long a message may wait for a connection. Then it is dropped.
    pub age_max: Duration,
    /// The maximum number of bytes in the responses that wait for one connection. A caller whose response
    /// exceeds it gets the error that this agent is overloaded.
    pub responses_len_max: usize,
    /// The timeout for resolving the address of a peer.
    pub resolve_max: Duration,
    /// The timeout for connecting to one address of a peer.
    pub connect_max: Duration,
    /// How long the handshake of an accepted connection may take.
    pub handshake_max: Duration,
    /// How long a peer may read nothing, or not confirm what it has read. Then the connection is closed.
    pub silence_max: Duration,
    /// The minimum time between two keepalives that confirm what was read. It must be much less than
    /// `silence_max`, also that of other agents.
    pub keepalive_min: Duration,
    /// The maximum time without a frame while responses are expected. Then the dialer sends a keepalive.
    pub keepalive_max: Duration,
    /// How long a connection may be idle. Listeners wait twice as long.
    pub idle_max: Duration,
    /// The longest pause after the first failure to connect. The shortest pause is half of it. Both double
    /// with each further failure.
    pub backoff_min: Duration,
    /// The longest pause between two attempts to connect.
    pub backoff_max: Duration,
    /// The maximum number of accepted connections from one address. Further ones are closed.
    pub connections_per_address_max: usize,
    /// The maximum number of accepted connections. Further ones are closed.
    pub connections_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            queue_len_max: 16_384,
            queue_bytes_max: 32 << 20,
            write_len_max: 256 << 10,
            frame_len_max: 128 << 20,
            agent_frame_len_max: 8 << 20,
            arriving_len_max: 256 << 20,
            arrival_max: Duration::from_mins(1),
            age_max: Duration::from_secs(2),
            responses_len_max: 128 << 20,
            resolve_max: Duration::from_secs(5),
            connect_max: Duration::from_secs(1),
            handshake_max: Duration::from_secs(5),
            silence_max: Duration::from_secs(2),
            keepalive_min: Duration::from_millis(250),
            keepalive_max: Duration::from_secs(5),
            idle_max: Duration::from_secs(15),
            backoff_min: Duration::from_millis(100),
            backoff_max: Duration::from_secs(1),
            connections_per_address_max: 100,
            connections_max: 1_024,
        }
    }
}

/// Counts dropped messages and refused connections, for the metrics. Raft and gossip tolerate these losses.
#[derive(Debug, Default)]
pub struct Counts {
    /// Messages that were dropped because too many waited for a connection.
    pub dropped_full: Count,
    /// Messages that were dropped because they had waited for too long.
    pub dropped_late: Count,
    /// Messages that were dropped because they were too long for a frame.
    pub dropped_long: Count,
    /// Received payloads that this release cannot decode.
    pub unknown: Count,
    /// Messages that were dropped because they arrived over the wrong kind of connection.
    pub misplaced: Count,
    /// Connections that ended because of a refused handshake or a malformed frame.
    pub invalid: Count,
    /// Connections that were closed because of a limit.
    pub over_limit: Count,
}

/// A counter.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, n: u64) {
        self.0.fetch_add(n, Ordering::Relaxed);
    }

    /// Returns the current count.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
