//! Accepts connections of other agents, passes their calls and messages on, and returns the responses.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::BytesMut;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};
use tribune_api::memory::{self, CONNECTION_LEN, Purpose};
use tribune_base::id::ServerId;
use tribune_core::admission::Claim;
use tribune_core::rpc::{CallId, Channel, Frame, Peer, Reply, RpcError};

use super::alarm::Alarm;
use super::budget::{Budget, Reserved};
use super::codec;
use super::duplex::{Duplex, Progress, READ_LEN};
use super::handshake::{Accepted, Remote, Session};
use super::outbox::Outbox;
use super::preamble::HandshakeError;
use super::strangers::Strangers;
use super::{Limits, Rpc};
use crate::accept::Acceptor;
use crate::admission::{MemoryBudget, Reservation};
use crate::frame::{self, FrameError, Payload};
use crate::limit::{Connections, Refusal};
use crate::net::{Listener, Stream};
use crate::tls::enroll;

/// An event on an accepted connection.
#[derive(Debug)]
pub enum Received {
    /// Frames have arrived.
    Frames {
        /// The number of the connection. Numbers are not reused.
        connection: u64,
        /// The agent that opened it.
        from: ServerId,
        /// What its certificate proves.
        peer: Peer,
        /// Its datacenter, if the connection is one between datacenters.
        datacenter: Option<String>,
        /// The frames, in order. Never empty.
        frames: Vec<Frame>,
        /// Sends the responses.
        responses: Responses,
    },
    /// The connection is closed. The responses to its calls are no longer needed.
    Closed {
        /// The number of the connection.
        connection: u64,
    },
}

/// Sends responses to the agent that opened a connection.
#[derive(Clone, Debug)]
pub struct Responses {
    queue: mpsc::UnboundedSender<Queued>,
    /// The number of bytes in `queue`.
    waiting: Arc<AtomicUsize>,
    waiting_max: usize,
    frame_len_max: usize,
    budget: MemoryBudget,
}

/// An item in the queue of a connection.
#[derive(Debug)]
enum Queued {
    Response(CallId, Payload, Option<Reservation>),
    /// Requests a confirmation when all responses are written.
    Flush(oneshot::Sender<()>),
}

/// Accepts connections of other agents.
#[derive(Clone, Debug)]
pub struct Server {
    rpc: Rpc,
    connections: Connections,
    budget: Budget,
    received: mpsc::Sender<Received>,
    last_connection: Arc<AtomicU64>,
    strangers: Strangers,
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("the peer closed the connection")]
    Closed,
    #[error("the peer sent nothing for too long")]
    Idle,
    #[error("this agent is stopping")]
    Stopped,
    #[error("the peer is no longer accepted")]
    Revoked,
    #[error("the address is not in serf_lan_allowed_cidrs or serf_wan_allowed_cidrs")]
    Outside,
    #[error("the peer does not read")]
    Stuck,
    #[error("too many long messages are arriving")]
    OverLimit,
    #[error("a message took too long to arrive")]
    Slow,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error(transparent)]
    Frame(#[from] FrameError),
}

impl Responses {
    /// Sends the result of a call. If it exceeds a limit, the caller gets an error instead.
    pub fn send(&self, id: CallId, result: Result<Reply, RpcError>) {
        let is_delivery = matches!(result, Ok(Reply::Delivery(_)));
        let mut payload = codec::encode(&Frame::Response { id, result });
        let (waiting, cost) = (self.waiting.load(Ordering::Relaxed), memory::cost(payload.len()));
        // The agent asks for a lost delivery again. Other responses have waited for room, or cannot be refused.
        let reservation = (CONNECTION_LEN < payload.len()).then(|| match is_delivery {
            true => self.budget.try_reserve(Claim::urgent(Purpose::Subscriptions, cost)),
            false => Ok(self.budget.record(Purpose::Answers, cost)),
        });
        // Long responses leave room for short ones.
        let max = self.waiting_max - if reservation.is_some() { self.waiting_max / 8 } else { 0 };
        let (mut reservation, has_room) =
            (reservation.transpose(), waiting == 0 || waiting + payload.len() <= max);
        let error = if self.frame_len_max < payload.len() {
            Some(RpcError::Unsupported)
        } else if !has_room || reservation.is_err() {
            Some(RpcError::Overloaded)
        } else {
            None
        };
        if let Some(error) = error {
            (payload, reservation) =
                (codec::encode(&Frame::Response { id, result: Err(error) }), Ok(None));
        }
        self.waiting.fetch_add(payload.len(), Ordering::Relaxed);
        // This fails if the connection is closed.
        let _ = self.queue.send(Queued::Response(id, payload, reservation.unwrap_or_default()));
    }

    /// Whether more responses wait than a read of the peer takes.
    pub(crate) fn has_backlog(&self) -> bool {
        READ_LEN < self.waiting.load(Ordering::Relaxed)
    }

    /// Waits until all responses are written, or the connection is closed.
    pub async fn flush(&self) {
        let (written, flushed) = oneshot::channel();
        if self.queue.send(Queued::Flush(written)).is_ok() {
            let _ = flushed.await;
        }
    }
}

impl Server {
    /// Returns a server that sends frames to `received`. While that channel is full, the server does not
    /// read, so that the queues of the peers fill.
    pub fn new(rpc: Rpc, received: mpsc::Sender<Received>) -> Self {
        let Limits { connections_per_address_max, connections_max, .. } = rpc.0.limits;
        let connections = Connections::new(connections_per_address_max, connections_max);
        let budget = Budget::new(rpc.0.limits.arriving_len_max);
        Self {
            rpc,
            connections,
            budget,
            received,
            last_connection: Arc::default(),
            strangers: Strangers::default(),
        }
    }

    /// Serves all connections to `listener`. Dropping the future closes them.
    pub async fn listen<L>(self, listener: L)
    where
        L: Listener,
        L::Stream: Stream,
    {
        let mut acceptor = Acceptor::new(listener, "RPC");
        loop {
            let (stream, from) = acceptor.next().await;
            let mut admitted = self.connections.admit(from.ip());
            if matches!(admitted, Err(Refusal::Agent)) {
                self.strangers.close_oldest().await;
                admitted = self.connections.admit(from.ip());
            }
            let Ok(admitted) = admitted else {
                self.reject(from.ip());
                continue;
            };
            let this = self.clone();
            acceptor.spawn(async move {
                this.serve(stream, from.ip()).await;
                drop(admitted);
            });
        }
    }

    /// Serves one connection until it ends.
    pub async fn serve<S: Stream>(&self, stream: S, ip: IpAddr) {
        let Err(ended) = self.serve_until_end(stream, ip).await else { return };
        match &ended {
            // The dialing agent reports these errors, because it knows the address that it dialed.
            Ended::Closed
            | Ended::Idle
            | Ended::Stopped
            | Ended::Stuck
            | Ended::Revoked
            | Ended::Io(_)
            | Ended::Handshake(HandshakeError::Io(_) | HandshakeError::NoCertificate) => {
                debug!(target: "rpc", %ip, "connection ended: {ended}");
            }
            Ended::OverLimit | Ended::Slow => {
                self.rpc.counts().over_limit.add(1);
                if self.rpc.0.log_throttle.is_due(&format!("load of {ip}")) {
                    warn!(target: "rpc", %ip, "a connection was closed: {ended}");
                }
            }
            Ended::Handshake(_) | Ended::Frame(_) | Ended::Outside => {
                if matches!(&ended, Ended::Handshake(it) if it.is_mismatch())
                    || matches!(ended, Ended::Outside)
                {
                    let refusal =
                        super::Refusal { reason: ended.to_string(), has_foreign_authority: false };
                    self.rpc.record_refusal(ip.to_string(), refusal);
                }
                self.rpc.counts().invalid.add(1);
                if self.rpc.0.log_throttle.is_due(&format!("from {ip}: {:.64}", ended.to_string()))
                {
                    warn!(target: "rpc", %ip, "a connection was closed: {ended}");
                    if let Some(protection) = self.rpc.0.protection.get() {
                        protection.peer_refused(&ip.to_string(), &ended.to_string());
                    }
                }
            }
        }
    }

    /// Completes the handshake, and carries frames in both directions until the connection ends.
    async fn serve_until_end<S: Stream>(&self, stream: S, ip: IpAddr) -> Result<(), Ended> {
        let handshake_max = self.rpc.0.limits.handshake_max;
        let accepted = self
            .strangers
            .run(timeout(handshake_max, self.rpc.accept(stream)))
            .await
            .ok_or(Ended::Idle)?;
        let Session { stream, incoming, remote } = match accepted.map_err(|_| Ended::Idle)?? {
            Accepted::Calls(session) => session,
            Accepted::Enrollment(stream) => {
                let enrollments = self.rpc.0.enrollments.get();
                let served =
                    self.strangers.run(enroll::serve(stream, ip, enrollments, handshake_max)).await;
                return Ok(served.ok_or(Ended::Idle)??);
            }
        };
        let connection = self.last_connection.fetch_add(1, Ordering::Relaxed);
        let ended = self.carry(Duplex::new(stream, incoming), (ip, remote, connection)).await;
        // This fails only while the agent stops.
        let _ = self.received.send(Received::Closed { connection }).await;
        ended
    }

    async fn carry<S: Stream>(
        &self,
        mut duplex: Duplex<S>,
        (ip, mut remote, connection): (IpAddr, Remote, u64),
    ) -> Result<(), Ended> {
        let limits = self.rpc.0.limits;
        let (sender, mut queue) = mpsc::unbounded_channel();
        let responses = Responses {
            queue: sender,
            waiting: Arc::default(),
            waiting_max: limits.responses_len_max,
            frame_len_max: limits.frame_len_max,
            budget: self.rpc.budget(),
        };
        let mut sending = Sending::default();
        let mut arriving = Arriving::default();
        let (mut timers, mut alarm) = (Timers::new(limits), Alarm::default());
        let mut rechecked = pin!(self.rpc.rechecked(remote.clone()));
        loop {
            let before = duplex.incoming.len();
            let mut frames = self.decode(&mut duplex.incoming, &remote, &responses)?;
            timers.on_decoded(&frames, &duplex.incoming);
            frames.retain(|it| !matches!(it, Frame::Keepalive));
            if frames.iter().any(|it| self.rpc.is_outside(it, ip)) {
                return Err(Ended::Outside);
            }
            arriving.update(&self.budget, ip, &duplex.incoming, before, limits)?;
            std::iter::from_fn(|| queue.try_recv().ok()).for_each(|it| sending.add(it));
            frames.iter().for_each(|it| sending.on_frame(it, &responses));
            if !frames.is_empty() {
                let (from, peer, responses) =
                    (remote.preamble.server, remote.peer.clone(), responses.clone());
                let datacenter = remote.preamble.other_datacenter();
                let received =
                    Received::Frames { connection, from, peer, datacenter, frames, responses };
                self.received.send(received).await.map_err(|_| Ended::Stopped)?;
            }
            sending.fill(&mut duplex.outgoing, limits.write_len_max, &responses);
            if duplex.outgoing.is_empty()
                && let Some(written) = sending.flush.take()
            {
                // The driver may have stopped waiting.
                let _ = written.send(());
            }
            if duplex.outgoing.is_empty() && timers.is_keepalive_due() {
                codec::encode(&Frame::Keepalive).put(&mut duplex.outgoing);
            }
            timers.on_outgoing(duplex.outgoing.is_empty());
            tokio::select! {
                biased;
                checked = &mut rechecked => {
                    remote = checked.ok_or(Ended::Revoked)?;
                    rechecked.set(self.rpc.rechecked(remote.clone()));
                }
                progress = duplex.progress() => match progress? {
                    Progress::Written => timers.on_written(),
                    Progress::Read => timers.on_read(),
                    Progress::Closed => return Err(Ended::Closed),
                },
                Some(queued) = queue.recv() => sending.add(queued),
                () = alarm.at(timers.next(&arriving)) => timers.check(&arriving)?,
            }
        }
    }

    /// Removes all complete frames from `buffer`, and decodes them.
    fn decode(
        &self,
        buffer: &mut BytesMut,
        remote: &Remote,
        responses: &Responses,
    ) -> Result<Vec<Frame>, FrameError> {
        let (peer, len_max) = (&remote.preamble, remote.frame_len_max(&self.rpc.0.limits));
        let mut frames = Vec::new();
        while let Some(payload) = frame::take(buffer, len_max)? {
            match codec::decode(&payload) {
                // Connections between datacenters carry only the WAN channel, and no others carry it.
                Ok(frame)
                    if frame
                        .channel()
                        .is_some_and(|it| peer.cross_datacenter != (it == Channel::Wan)) =>
                {
                    self.rpc.counts().misplaced.add(1);
                }
                Ok(frame) => frames.push(frame),
                Err(error) => {
                    if let Some(id) = Frame::request_id(&payload) {
                        responses.send(id, Err(RpcError::Unsupported));
                    }
                    self.rpc.counts().unknown.add(1);
                    let server = tribune_base::id::NodeId::from(peer.server).0;
                    if self.rpc.0.log_throttle.is_due(&format!("of {server}")) {
                        warn!(target: "rpc", %server, "ignored a message that is malformed or of a later release: {error}");
                    }
                }
            }
        }
        Ok(frames)
    }

    fn reject(&self, ip: IpAddr) {
        self.rpc.counts().over_limit.add(1);
        if self.rpc.0.log_throttle.is_due(&format!("limit of {ip}")) {
            warn!(
                target: "rpc", %ip,
                "a connection was closed because there are too many. See \
                 limits.rpc_max_conns_per_client"
            );
        }
    }
}

/// What a connection has taken from its queue. A long payload is copied part by part, so that it exists only once.
#[derive(Default)]
struct Sending {
    waiting: Outbox<(CallId, Payload, Option<Reservation>)>,
    /// The part of a payload that is not in the buffer yet.
    rest: Option<(Payload, Option<Reservation>)>,
    flush: Option<oneshot::Sender<()>>,
}

impl Sending {
    fn add(&mut self, queued: Queued) {
        match queued {
            Queued::Response(id, it, reservation) => {
                self.waiting.push(it.len(), (id, it, reservation));
            }
            Queued::Flush(it) => self.flush = Some(it),
        }
    }

    /// Drops a response that the caller has given up. On a full link, it would make the next ones late too.
    fn on_frame(&mut self, frame: &Frame, responses: &Responses) {
        if let Frame::Cancel(id) = frame
            && let Some((_, payload, _)) = self.waiting.remove_long(|it| it.0 == *id)
        {
            responses.waiting.fetch_sub(payload.len(), Ordering::Relaxed);
        }
    }

    /// Fills `outgoing` until it has `len_max` bytes.
    fn fill(&mut self, outgoing: &mut BytesMut, len_max: usize, responses: &Responses) {
        while outgoing.len() < len_max {
            if self.rest.is_none() {
                let Some((_, payload, reservation)) = self.waiting.pop() else { return };
                responses.waiting.fetch_sub(payload.len(), Ordering::Relaxed);
                payload.put_header(outgoing);
                self.rest = Some((payload, reservation));
            }
            self.rest.take_if(|it| it.0.put_part(outgoing));
        }
    }
}

/// The deadlines of a connection.
struct Timers {
    limits: Limits,
    read_at: Instant,
    /// Whether bytes have arrived since the last decoding.
    has_read: bool,
    sent_at: Instant,
    /// The time of the next keepalive, which confirms to the peer that its bytes have arrived.
    keepalive_at: Option<Instant>,
    /// The time since which the peer has not read any of the waiting bytes.
    stuck_since: Option<Instant>,
}

impl Timers {
    fn new(limits: Limits) -> Self {
        let now = Instant::now();
        Self {
            limits,
            read_at: now,
            has_read: false,
            sent_at: now,
            keepalive_at: None,
            stuck_since: None,
        }
    }

    fn on_read(&mut self) {
        (self.read_at, self.has_read) = (Instant::now(), true);
    }

    /// The bytes so far have given these frames, and the `rest` of an incomplete one.
    fn on_decoded(&mut self, frames: &[Frame], rest: &[u8]) {
        let needs_none = matches!((frames, rest), ([only], []) if !only.is_acknowledged());
        if std::mem::take(&mut self.has_read) && !needs_none {
            self.keepalive_at.get_or_insert(self.sent_at + self.limits.keepalive_min);
        }
    }

    const fn on_written(&mut self) {
        self.stuck_since = None;
    }

    /// Call this before each wait. `is_empty`: there are no bytes to write.
    fn on_outgoing(&mut self, is_empty: bool) {
        if is_empty {
            self.stuck_since = None;
        } else {
            let now = Instant::now();
            (self.keepalive_at, self.sent_at) = (None, now);
            self.stuck_since = self.stuck_since.or(Some(now));
        }
    }

    fn is_keepalive_due(&self) -> bool {
        self.keepalive_at.is_some_and(|it| it <= Instant::now())
    }

    /// Returns the earliest deadline.
    fn next(&self, arriving: &Arriving) -> Instant {
        let stuck_at = self.stuck_since.map(|it| it + self.limits.silence_max);
        let others = [self.keepalive_at, stuck_at, arriving.deadline()];
        others.into_iter().flatten().fold(self.read_at + self.limits.idle_max * 2, Instant::min)
    }

    /// Returns an error if a deadline that ends the connection has passed.
    fn check(&self, arriving: &Arriving) -> Result<(), Ended> {
        let now = Instant::now();
        if self.stuck_since.is_some_and(|it| it + self.limits.silence_max <= now) {
            return Err(Ended::Stuck);
        }
        if arriving.deadline().is_some_and(|it| it <= now) {
            return Err(Ended::Slow);
        }
        if self.read_at + self.limits.idle_max * 2 <= now { Err(Ended::Idle) } else { Ok(()) }
    }
}

/// The reservation and the deadline of the long frame that is arriving, if there is one.
#[derive(Default)]
struct Arriving(Option<(Reserved, Instant)>);

impl Arriving {
    /// Reserves memory if `buffer` starts with an incomplete long frame. Call this after all complete frames
    /// were removed. `len_before` is the length before that.
    fn update(
        &mut self,
        budget: &Budget,
        ip: IpAddr,
        buffer: &BytesMut,
        len_before: usize,
        limits: Limits,
    ) -> Result<(), Ended> {
        if buffer.len() < len_before {
            self.0 = None;
        }
        let announced = frame::announced_len(buffer).filter(|it| READ_LEN < *it);
        if let (None, Some(len)) = (&self.0, announced) {
            let reserved = budget.reserve(ip, len).ok_or(Ended::OverLimit)?;
            self.0 = Some((reserved, Instant::now() + limits.arrival_max));
        }
        Ok(())
    }

    fn deadline(&self) -> Option<Instant> {
        self.0.as_ref().map(|(_, deadline)| *deadline)
    }
}
