//! Outgoing connections to other agents, with a queue for each address and channel.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::error;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_core::rpc::{Call, CallId, Channel, Frame, Group, Kinship, Reply, Request, RpcError};
use tribune_raft::ProbeResult;

use super::codec;
use super::conn::Conn;
use super::probe::{self, Subject};
use super::{Limits, Rpc};
use crate::frame::Payload;
use crate::net::Net;

/// Sends frames to other agents. No method waits for a peer.
#[derive(Debug)]
pub struct Pool<N> {
    net: N,
    rpc: Rpc,
    seed: u64,
    results: mpsc::UnboundedSender<CallResult>,
    queues: BTreeMap<(Arc<str>, Channel), Queue>,
    conns: JoinSet<()>,
}

/// The result of a call. Each request has exactly one result, unless it is cancelled.
pub type CallResult = (CallId, Result<Reply, RpcError>);

/// The queue of a connection's task.
#[derive(Debug)]
struct Queue {
    frames: mpsc::Sender<Queued>,
    /// The number of bytes in `frames`.
    bytes: Arc<AtomicUsize>,
    /// Whether the peer has promised in the last handshake to answer probes.
    answers_probes: Arc<AtomicBool>,
}

/// A frame that waits for its connection. Dropping it subtracts its length from the queue's bytes.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) since: Instant,
    pub(super) payload: Payload,
    /// The length of the payload before it is sent.
    len: usize,
    pub(super) kind: Kind,
    pub(super) is_poll: bool,
    /// See [`Frame::is_acknowledged`].
    pub(super) is_acknowledged: bool,
    /// How the recipient must be related to this agent at least.
    pub(super) kinship: Kinship,
    /// The agents that may receive the frame. `None`: all.
    pub(super) recipients: Option<Group<String>>,
    bytes: Arc<AtomicUsize>,
}

/// The kind of a frame, as far as it matters to the connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    /// The caller expects a response.
    Request(CallId),
    /// The caller no longer expects the response.
    Cancel(CallId),
    /// The frame has no response.
    Message,
}

impl<N: Net> Pool<N> {
    /// Returns a pool that sends the results of calls to `results`. `seed` determines the random pauses
    /// between attempts to connect.
    pub fn new(net: N, rpc: Rpc, seed: u64, results: mpsc::UnboundedSender<CallResult>) -> Self {
        Self { net, rpc, seed, results, queues: BTreeMap::new(), conns: JoinSet::new() }
    }

    /// Sends a frame to the agent that listens at address `to`. Messages may be lost. The result of a request
    /// that cannot be sent is an error. Call this inside a runtime.
    pub fn send(&mut self, to: &Arc<str>, channel: Channel, frame: &Frame) {
        let kind = Kind::of(frame);
        if let Err(error) = self.enqueue(to, channel, frame)
            && let Kind::Request(id) = kind
        {
            // This fails only while the agent stops.
            let _ = self.results.send((id, Err(error)));
        }
    }

    /// Probes the server at address `to` in a new task, which passes the result to `report`.
    pub(crate) fn probe(
        &self,
        to: Arc<str>,
        timeout: Duration,
        report: impl FnOnce(ProbeResult) + Send + 'static,
    ) {
        let net = self.net.clone();
        let queue = self.queues.get(&(Arc::clone(&to), Channel::Control));
        let answers = queue.is_some_and(|it| it.answers_probes.load(Ordering::Relaxed));
        let subject = if answers { Subject::Process } else { Subject::Host };
        tokio::spawn(async move { report(probe::run(net, &to, timeout, subject).await) });
    }

    fn enqueue(&mut self, to: &Arc<str>, channel: Channel, frame: &Frame) -> Result<(), RpcError> {
        let rpc = self.rpc.clone();
        let (counts, limits) = (rpc.counts(), &rpc.0.limits);
        let payload = codec::encode(frame);
        let len = payload.len();
        if limits.frame_len_max < len {
            error!(target: "rpc", peer = %to, len, "dropped an outgoing message that is too long");
            counts.dropped_long.add(1);
            return Err(RpcError::Unsupported);
        }
        let key = (Arc::clone(to), channel);
        // The task of an idle connection ends after a while.
        if self.queues.get(&key).is_none_or(|it| it.frames.is_closed()) {
            self.open(key.clone(), frame);
        }
        let queue = &self.queues[&key];
        let waiting = queue.bytes.load(Ordering::Relaxed);
        if waiting != 0 && limits.queue_bytes_max < waiting + len {
            counts.dropped_full.add(1);
            return Err(RpcError::Unsent);
        }
        match queue.frames.try_send(Queued::new(frame, payload, &queue.bytes)) {
            Ok(()) => Ok(()),
            Err(TrySendError::Full(_) | TrySendError::Closed(_)) => {
                counts.dropped_full.add(1);
                Err(RpcError::Unsent)
            }
        }
    }

    /// Sends the queued frames, for at most `wait_max`, and closes the connections.
    pub async fn close(mut self, wait_max: Duration) {
        self.queues.clear();
        let all = async { while self.conns.join_next().await.is_some() {} };
        // Frames that a peer does not read in time are lost.
        let _ = tokio::time::timeout(wait_max, all).await;
    }

    fn open(&mut self, key: (Arc<str>, Channel), first: &Frame) {
        while self.conns.try_join_next().is_some() {}
        self.queues.retain(|_, it| !it.frames.is_closed());

        let (frames, queue) = mpsc::channel(self.rpc.0.limits.queue_len_max);
        let rng = Rng::stream(self.seed, &format!("{} {:?}", key.0, key.1));
        let results = self.results.clone();
        let mut conn =
            Conn::new(self.net.clone(), self.rpc.clone(), key.clone(), (queue, results), rng);
        if let Frame::Request { call: Call::Forward(forward), .. } = first
            && matches!(forward.request, Request::Survey(_))
        {
            conn.idle_max = SURVEY_IDLE_MAX;
        }
        let answers_probes = Arc::clone(&conn.answers_probes);
        self.conns.spawn(conn.run());
        self.queues.insert(key, Queue { frames, bytes: Arc::default(), answers_probes });
    }
}

impl Kind {
    const fn of(frame: &Frame) -> Self {
        match frame {
            Frame::Request { id, .. } => Self::Request(*id),
            Frame::Cancel(id) => Self::Cancel(*id),
            Frame::Response { .. } | Frame::Message(_) | Frame::Keepalive => Self::Message,
        }
    }
}

impl Queued {
    fn new(frame: &Frame, payload: Payload, bytes: &Arc<AtomicUsize>) -> Self {
        let len = payload.len();
        bytes.fetch_add(len, Ordering::Relaxed);
        let (kind, recipients) = (Kind::of(frame), frame.route().map(|it| it.recipients.owned()));
        let is_poll = matches!(frame, Frame::Request { call: Call::Poll(_), .. });
        Self {
            since: Instant::now(),
            payload,
            len,
            kind,
            is_poll,
            is_acknowledged: frame.is_acknowledged(),
            kinship: match frame {
                Frame::Request { call, .. } => call.kinship(),
                Frame::Message(_) => Kinship::Own,
                Frame::Response { .. } | Frame::Cancel(_) | Frame::Keepalive => Kinship::Twin,
            },
            recipients,
            bytes: Arc::clone(bytes),
        }
    }

    /// Whether this frame has waited for so long that it is useless.
    pub(super) fn is_late(&self, now: Instant, limits: &Limits) -> bool {
        limits.age_max < now.duration_since(self.since)
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.bytes.fetch_sub(self.len, Ordering::Relaxed);
    }
}

/// A survey calls each agent once. Its connections to thousands of them must not be open together.
const SURVEY_IDLE_MAX: Duration = Duration::from_millis(250);
