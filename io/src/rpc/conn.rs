//! An outgoing connection to another agent. It carries requests and messages to the peer, and responses
//! back. It is opened when there is a frame to send.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};
use tribune_base::id_map::IdMap;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_core::rpc::{CallId, Channel, Frame, Group, Peer, Reply, Role, RpcError};

use super::alarm::Alarm;
use super::codec;
use super::duplex::{Duplex, Progress};
use super::handshake::{Policy, Remote, Session};
use super::outbox::Outbox;
use super::pool::{CallResult, Kind, Queued};
use super::preamble::{HandshakeError, HandshakeRefusal};
use super::{Limits, Rpc, probe};
use crate::admission::MemoryBudget;
use crate::frame;
use crate::net::Net;
use crate::tls::Stream;

/// The state of a connection's task.
#[derive(Debug)]
pub(super) struct Conn<N> {
    net: N,
    rpc: Rpc,
    address: Arc<str>,
    channel: Channel,
    queue: mpsc::Receiver<Queued>,
    results: mpsc::UnboundedSender<CallResult>,
    /// Frames that were taken from `queue` and are not sent yet.
    waiting: Outbox<Queued>,
    /// Requests that were sent and have no response yet, and whether each is a poll.
    pending: IdMap<CallId, bool>,
    /// Whether the peer has promised in the last handshake to answer probes.
    pub(super) answers_probes: Arc<AtomicBool>,
    /// Whether any handshake has succeeded.
    knows_peer: bool,
    /// How long the peer's host took to accept the last connection.
    round_trip: Duration,
    /// Whether this connection only waits for the responses to `pending`.
    is_retired: bool,
    connected_at: Instant,
    /// Whether the last handshake has kept a frame from the peer, which may have joined the cluster since.
    doubts_handshake: bool,
    /// How long the connection stays open without a call.
    pub(super) idle_max: Duration,
    rng: Rng,
}

/// Why a connection ended.
#[derive(Debug)]
enum Ended {
    /// The agent stops.
    Done,
    /// There was no frame to send for [`Limits::idle_max`].
    Idle,
    /// The next frames need a connection with a new handshake.
    Outdated,
    /// The connection is lost.
    Broken(io::Error),
}

impl<N: Net> Conn<N> {
    /// Returns a connection that sends the frames in `queue` to an address, and the results of calls to
    /// `results`.
    pub(super) fn new(
        net: N,
        rpc: Rpc,
        (address, channel): (Arc<str>, Channel),
        (queue, results): (mpsc::Receiver<Queued>, mpsc::UnboundedSender<CallResult>),
        rng: Rng,
    ) -> Self {
        let (waiting, pending) = (Outbox::default(), IdMap::default());
        Self {
            idle_max: rpc.0.limits.idle_max,
            net,
            rpc,
            address,
            channel,
            queue,
            results,
            waiting,
            pending,
            answers_probes: Arc::default(),
            knows_peer: false,
            round_trip: Duration::ZERO,
            is_retired: false,
            connected_at: Instant::now(),
            doubts_handshake: false,
            rng,
        }
    }

    /// Connects when there is a frame to send, and reconnects after errors. Ends when the connection is
    /// idle or the agent stops.
    pub(super) async fn run(mut self) {
        let mut failures = 0;
        loop {
            if self.waiting.len() == 0 {
                let Some(first) = self.queue.recv().await else { return };
                self.add(first);
            }
            match self.connect().await {
                Ok(Session { stream, incoming, remote }) => {
                    (failures, self.knows_peer, self.connected_at) = (0, true, Instant::now());
                    self.answers_probes.store(remote.preamble.answers_probes(), Ordering::Relaxed);
                    let clusters = remote.preamble.clusters.clone();
                    self.rpc.handshakes().insert(Arc::clone(&self.address), clusters);
                    let (mut duplex, rpc) = (Duplex::new(stream, incoming), self.rpc.clone());
                    match self.carry(&mut duplex, &remote, rpc.outdated(&remote)).await {
                        Ended::Done => {
                            // The agent stops and no longer needs responses.
                            let _ = duplex.close().await;
                            return;
                        }
                        Ended::Idle => return,
                        Ended::Outdated => self.retire(duplex, remote),
                        Ended::Broken(error) => {
                            debug!(target: "rpc", peer = %self.address, %error, "connection lost");
                            self.fail_pending();
                        }
                    }
                }
                Err(error) => {
                    self.log_failure(&error);
                    let is_evicted =
                        matches!(error, HandshakeError::Refused(HandshakeRefusal::OwnEviction));
                    let reason = if is_evicted { RpcError::Evicted } else { RpcError::Unsent };
                    self.fail_requests(reason);
                    let pause = self.pause(failures, &error);
                    failures += 1;
                    sleep(pause).await;
                    if self.queue.is_closed() {
                        return;
                    }
                    self.fail_requests(reason);
                    self.drop_late_messages();
                }
            }
        }
    }

    fn report(&self, id: CallId, error: RpcError) {
        // This fails only while the agent stops.
        let _ = self.results.send((id, Err(error)));
    }

    fn fail_pending(&mut self) {
        for id in std::mem::take(&mut self.pending).keys_where(|_| true) {
            self.report(id, RpcError::ConnectionLost);
        }
    }

    /// Leaves a connection to another task, which receives the responses of its pending calls.
    fn retire(&mut self, mut duplex: Duplex<Stream<N::Stream>>, remote: Remote) {
        let (no_frames, queue) = mpsc::channel(1);
        let (to, rng) = ((Arc::clone(&self.address), self.channel), self.rng.clone());
        let mut retired =
            Self::new(self.net.clone(), self.rpc.clone(), to, (queue, self.results.clone()), rng);
        (retired.pending, retired.is_retired) = (std::mem::take(&mut self.pending), true);
        retired.round_trip = self.round_trip;
        tokio::spawn(async move {
            retired.carry(&mut duplex, &remote, sleep(RETIRED_MAX)).await;
            retired.fail_pending();
            drop(no_frames);
        });
    }

    /// Connects to the peer, with TLS if both sides have it.
    async fn connect(&mut self) -> Result<Session<N::Stream>, HandshakeError> {
        let policy = self.rpc.policy();
        let settings = &policy.tls.settings;
        if policy.tls.can_connect() {
            match self.open(&policy, true).await {
                // Without `verify_incoming`, client agents need no certificates, but they gossip.
                Err(HandshakeError::NoCertificate)
                    if !settings.verify_outgoing
                        || !settings.verify_incoming && self.channel == Channel::Bulk => {}
                Err(error @ HandshakeError::Tls(_)) if !settings.verify_outgoing => {
                    if self.rpc.0.log_throttle.is_due(&format!("TLS of {}", self.address)) {
                        warn!(target: "rpc", peer = %self.address, "connecting without TLS: {error}");
                    }
                }
                result => return result,
            }
        }
        let mut session = self.open(&policy, false).await?;
        if settings.verify_outgoing {
            session.remote.peer.role = Role::Member;
        }
        Ok(session)
    }

    async fn open(
        &mut self,
        policy: &Policy,
        uses_tls: bool,
    ) -> Result<Session<N::Stream>, HandshakeError> {
        let stream = self.dial().await?;
        let handshake = self.rpc.open(policy, stream, uses_tls, self.channel == Channel::Wan);
        let is_alive = async {
            sleep(PROBE_DELAY + self.round_trip * 4).await;
            probe::is_alive(&self.net, &self.address, self.patience()).await
        };
        let session = tokio::select! {
            biased;
            result = timeout(self.rpc.0.limits.silence_max, handshake) => result.map_err(timed_out)??,
            false = is_alive, if self.probes_handshake() => {
                return Err(HandshakeError::Io(io::ErrorKind::TimedOut.into()));
            }
        };
        let server = session.remote.preamble.server.0;
        debug!(target: "rpc", peer = %self.address, %server, tls = uses_tls, "connected");
        Ok(session)
    }

    /// Whether a call waits for a server that may answer probes. An unknown one is probed too: if it is a busy server
    /// of an earlier release, calls that were never sent go to another one a little sooner.
    fn probes_handshake(&self) -> bool {
        let calls_server = |it: &Queued| {
            matches!(
                (it.kind, &it.recipients),
                (Kind::Request(_), Some(Group::Servers | Group::Datacenter(_)))
            )
        };
        self.rpc.0.probes.load(Ordering::Relaxed)
            && (self.answers_probes.load(Ordering::Relaxed)
                || !self.knows_peer && self.waiting.iter().any(calls_server))
    }

    /// How long the peer may take to answer a probe, which needs two round trips.
    fn patience(&self) -> Duration {
        let least = if self.channel == Channel::Wan { PATIENCE * 2 } else { PATIENCE };
        least.max(self.round_trip * 4)
    }

    /// The longest time without a frame while responses are expected.
    fn keepalive_max(&self, probes: bool) -> Duration {
        let max = self.rpc.0.limits.keepalive_max;
        let is_pool_small = self.rpc.0.is_pool_small.load(Ordering::Relaxed);
        let is_urgent = probes && (is_pool_small || self.pending.any(|is_poll| !is_poll));
        if is_urgent { max.min(URGENT_KEEPALIVE) } else { max }
    }

    /// Resolves the address of the peer, and tries each result.
    async fn dial(&mut self) -> io::Result<N::Stream> {
        let Limits { resolve_max, connect_max, .. } = self.rpc.0.limits;
        let found = timeout(resolve_max, self.net.resolve(&self.address)).await;
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        for addr in found.map_err(timed_out)?? {
            let attempt = |delay| {
                let net = self.net.clone();
                async move {
                    if let Some(delay) = delay {
                        sleep(delay).await;
                    }
                    let start = Instant::now();
                    net.connect(addr).await.map(|it| (it.0, start.elapsed()))
                }
            };
            // TCP repeats a lost request only after a second.
            let [first, second, third] =
                [None, Some(connect_max / 3), Some(connect_max * 2 / 3)].map(attempt);
            let any = async {
                tokio::select! {
                    biased;
                    result = first => result,
                    Ok(opened) = second => Ok(opened),
                    Ok(opened) = third => Ok(opened),
                }
            };
            match timeout(connect_max, Box::pin(any)).await.map_err(timed_out).flatten() {
                Ok((stream, round_trip)) => {
                    self.round_trip = round_trip.min(connect_max);
                    return Ok(stream);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Carries frames in both directions until the connection ends or is `outdated`.
    async fn carry(
        &mut self,
        duplex: &mut Duplex<Stream<N::Stream>>,
        remote: &Remote,
        outdated: impl Future<Output = ()>,
    ) -> Ended {
        let mut outdated = pin!(outdated);
        let (limits, budget) = (self.rpc.0.limits, self.rpc.budget());
        // The time when the last frame was sent, and the time of the first frame since the peer's last bytes.
        let (mut sent_at, mut silent_since, mut expects_answer) = (Instant::now(), None, true);
        let may_probe =
            self.rpc.0.probes.load(Ordering::Relaxed) && remote.preamble.answers_probes();
        // The task that probes the silent peer, and ends to give it up.
        let (mut probing, mut alarm) = (JoinSet::new(), Alarm::default());
        loop {
            match self.receive(&mut duplex.incoming, remote, &budget) {
                Ok(true) => budget.backpressure().await,
                Ok(false) => {}
                Err(error) => return Ended::Broken(error),
            }
            if self.is_retired && self.pending.is_empty() && duplex.outgoing.is_empty() {
                return Ended::Idle;
            }
            if let Some(is_acknowledged) = self.fill(&mut duplex.outgoing, remote) {
                (sent_at, expects_answer) = (Instant::now(), is_acknowledged);
            } else if !self.pending.is_empty()
                && sent_at + self.keepalive_max(may_probe) <= Instant::now()
            {
                codec::encode(&Frame::Keepalive).put(&mut duplex.outgoing);
                (sent_at, expects_answer) = (Instant::now(), true);
            }
            if std::mem::take(&mut self.doubts_handshake) {
                return Ended::Outdated;
            }
            if expects_answer && !duplex.outgoing.is_empty() {
                silent_since = silent_since.or_else(|| Some(Instant::now()));
            }
            let probes = may_probe && !self.pending.is_empty();
            let deadline = match silent_since {
                Some(since) if probes => since + limits.keepalive_min + PROBE_DELAY,
                Some(since) => since + limits.silence_max,
                None if self.pending.is_empty() => sent_at + self.idle_max,
                None => sent_at + self.keepalive_max(may_probe),
            };
            tokio::select! {
                biased;
                () = &mut outdated => return Ended::Outdated,
                progress = duplex.progress() => match progress {
                    Ok(Progress::Written) => {}
                    Ok(Progress::Read) if probing.is_empty() => silent_since = None,
                    Ok(Progress::Read) => (silent_since, probing) = (None, JoinSet::new()),
                    Ok(Progress::Closed) => {
                        return Ended::Broken(io::ErrorKind::UnexpectedEof.into());
                    }
                    Err(error) => return Ended::Broken(error),
                },
                _ = probing.join_next(), if !probing.is_empty() => {
                    return Ended::Broken(io::ErrorKind::TimedOut.into());
                }
                frame = self.queue.recv(), if duplex.outgoing.len() < limits.write_len_max => {
                    let Some(frame) = frame else { return Ended::Done };
                    self.add(frame);
                }
                () = alarm.at(deadline), if probing.is_empty() => match silent_since {
                    Some(_) if probes => {
                        let (net, address) = (self.net.clone(), Arc::clone(&self.address));
                        probing.spawn(probe::outwait(net, address, self.patience()));
                    }
                    Some(_) => return Ended::Broken(io::ErrorKind::TimedOut.into()),
                    None if self.pending.is_empty() => return Ended::Idle,
                    None => {}
                },
            }
        }
    }

    /// Removes all complete frames from `incoming`, and reports the responses. Returns whether one was long.
    fn receive(
        &mut self,
        incoming: &mut BytesMut,
        remote: &Remote,
        budget: &MemoryBudget,
    ) -> io::Result<bool> {
        let mut is_long = false;
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let len_max = remote.frame_len_max(&self.rpc.0.limits);
        while let Some(payload) = frame::take(incoming, len_max).map_err(invalid)? {
            match codec::decode(&payload) {
                Ok(Frame::Response { id, mut result }) => {
                    if let Ok(Reply::Response(response)) = &mut result {
                        is_long |= budget.on_arrival(&mut response.body);
                    }
                    if self.pending.remove(id).is_some() {
                        // Only the handshake of a server tells this agent that it is evicted.
                        let result = result.map_err(|it| {
                            if it == RpcError::Evicted { RpcError::Denied } else { it }
                        });
                        let _ = self.results.send((id, result));
                    }
                }
                Ok(Frame::Keepalive) => {}
                Ok(Frame::Request { .. } | Frame::Cancel(_) | Frame::Message(_)) => {
                    self.rpc.counts().misplaced.add(1);
                }
                // This may be a response of a later release. Its call ends at the deadline of the caller.
                Err(_) => self.rpc.counts().unknown.add(1),
            }
        }
        Ok(is_long)
    }

    fn add(&mut self, queued: Queued) {
        let len = queued.payload.len();
        match queued.kind {
            Kind::Request(_) if self.channel != Channel::Control && !queued.is_poll => {
                self.waiting.push(len, queued);
            }
            // The cancellation would pass its request.
            Kind::Cancel(id)
                if self.waiting.remove_long(|it| it.kind == Kind::Request(id)).is_some() => {}
            Kind::Request(_) | Kind::Cancel(_) | Kind::Message => {
                self.waiting.push_in_order(len, queued);
            }
        }
    }

    fn take_queued(&mut self) {
        for _ in self.waiting.len()..self.rpc.0.limits.queue_len_max {
            let Ok(queued) = self.queue.try_recv() else { return };
            self.add(queued);
        }
    }

    /// Moves waiting frames into `outgoing`. If there were any, returns whether the peer acknowledges them.
    fn fill(&mut self, outgoing: &mut BytesMut, remote: &Remote) -> Option<bool> {
        let (limits, now) = (self.rpc.0.limits, Instant::now());
        let mut filled = None;
        let kinship = self.rpc.0.own_preamble.kinship(&remote.preamble).min(remote.kinship);
        self.take_queued();
        while outgoing.is_empty() || outgoing.len() < limits.write_len_max {
            let Some(mut queued) = self.waiting.pop() else { break };
            let is_related = queued.kinship <= kinship;
            self.doubts_handshake |= !is_related && self.connected_at + HANDSHAKE_PAUSE <= now;
            if !is_related || !self.may_receive(&remote.peer, &queued) {
                if let Kind::Request(id) = queued.kind {
                    self.report(id, RpcError::Unsent);
                }
                continue;
            }
            match queued.kind {
                Kind::Request(id) => _ = self.pending.insert(id, queued.is_poll),
                Kind::Cancel(id) => _ = self.pending.remove(id),
                Kind::Message if queued.is_late(now, &limits) => {
                    self.rpc.counts().dropped_late.add(1);
                    continue;
                }
                Kind::Message => {}
            }
            queued.payload.put(outgoing);
            filled = filled.max(Some(queued.is_acknowledged));
        }
        filled
    }

    /// Whether the role of the peer permits a frame.
    fn may_receive(&self, peer: &Peer, queued: &Queued) -> bool {
        let Some(group) = queued.recipients.as_ref().filter(|it| !peer.is_in(it)) else {
            return true;
        };
        self.rpc.counts().misplaced.add(1);
        if self.rpc.0.log_throttle.is_due(&format!("role of {}", self.address)) {
            warn!(
                target: "rpc", peer = %self.address,
                "a message for {group} was not sent, because the peer is {peer}"
            );
        }
        false
    }

    /// Reports why the waiting requests are not sent, so that their callers can try another agent.
    fn fail_requests(&mut self, reason: RpcError) {
        while let Ok(queued) = self.queue.try_recv() {
            self.add(queued);
        }
        for queued in self.waiting.iter() {
            if let Kind::Request(id) = queued.kind {
                self.report(id, reason);
            }
        }
        self.waiting.retain(|it| it.kind == Kind::Message);
    }

    /// Drops messages that have waited for too long, because newer ones have replaced them.
    fn drop_late_messages(&mut self) {
        let (now, limits) = (Instant::now(), &self.rpc.0.limits);
        let before = self.waiting.len();
        self.waiting.retain(|it| !it.is_late(now, limits));
        self.rpc.counts().dropped_late.add((before - self.waiting.len()) as u64);
    }

    /// Returns the pause before the next attempt to connect. It is long after a refused handshake, because
    /// the peer will probably refuse the next one too.
    fn pause(&mut self, failures: u32, error: &HandshakeError) -> Duration {
        let Limits { backoff_min, backoff_max, .. } = self.rpc.0.limits;
        let base = match error {
            // The attempt itself has been a pause.
            HandshakeError::Io(it) if it.kind() == io::ErrorKind::TimedOut => backoff_min,
            HandshakeError::Io(_) => backoff_min.saturating_mul(1 << failures.min(2)),
            HandshakeError::Magic
            | HandshakeError::Tls(_)
            | HandshakeError::NoCertificate
            | HandshakeError::Frame(_)
            | HandshakeError::Malformed(_)
            | HandshakeError::Refused(_) => backoff_max,
        };
        self.rng.jitter(base.min(backoff_max) / 2)
    }

    fn log_failure(&self, error: &HandshakeError) {
        let peer = &*self.address;
        let is_invalid = !matches!(error, HandshakeError::Io(_));
        self.rpc.counts().invalid.add(u64::from(is_invalid));
        if error.is_mismatch() {
            self.rpc.record_refusal(peer.to_owned(), error.refusal());
        }
        if !self.rpc.0.log_throttle.is_due(peer) {
            return;
        }
        warn!(target: "rpc", peer, "cannot connect to another agent: {error}");
    }
}

fn timed_out(_: Elapsed) -> io::Error {
    io::ErrorKind::TimedOut.into()
}

/// How long a retired connection waits for responses. Only blocking queries take longer, and they are repeated.
const RETIRED_MAX: Duration = Duration::from_secs(35);

/// The shortest time between two handshakes with an agent that does not belong to this cluster.
const HANDSHAKE_PAUSE: Duration = Duration::from_millis(250);

/// How late an answer may be before the server is probed.
const PROBE_DELAY: Duration = Duration::from_millis(100);

/// How long a near server of this datacenter may take to answer a probe.
const PATIENCE: Duration = Duration::from_millis(750);

/// With keepalives at this interval, a blocking query leaves a frozen server within two seconds.
const URGENT_KEEPALIVE: Duration = Duration::from_millis(500);
