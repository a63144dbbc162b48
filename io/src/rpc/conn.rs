//! An outgoing connection to another agent. It carries requests and messages to the peer, and responses
//! back. It is opened when there is a frame to send.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, info, warn};
use tribune_base::cbor;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_core::rpc::{CallId, Channel, Frame, RpcError};

use super::duplex::{Duplex, Progress};
use super::frame;
use super::pool::{CallResult, Kind, Queued};
use super::preamble::{HandshakeError, HandshakeRefusal, Preamble};
use super::{Limits, Rpc};
use crate::net::Net;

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
    waiting: VecDeque<Queued>,
    /// Requests that were sent and have no response yet.
    pending: BTreeSet<CallId>,
    rng: Rng,
}

/// Why a connection ended.
#[derive(Debug)]
enum Ended {
    /// The agent stops.
    Done,
    /// There was no frame to send for [`Limits::idle_max`].
    Idle,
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
        let (waiting, pending) = (VecDeque::new(), BTreeSet::new());
        Self { net, rpc, address, channel, queue, results, waiting, pending, rng }
    }

    /// Connects when there is a frame to send, and reconnects after errors. Ends when the connection is
    /// idle or the agent stops.
    pub(super) async fn run(mut self) {
        let mut failures = 0;
        loop {
            if self.waiting.is_empty() {
                let Some(first) = self.queue.recv().await else { return };
                self.waiting.push_back(first);
            }
            match self.connect().await {
                Ok((stream, incoming)) => {
                    failures = 0;
                    match self.carry(Duplex::new(stream, incoming)).await {
                        Ended::Done | Ended::Idle => return,
                        Ended::Broken(error) => {
                            debug!(target: "rpc", peer = %self.address, %error, "connection lost");
                            for id in std::mem::take(&mut self.pending) {
                                self.report(id, RpcError::ConnectionLost);
                            }
                        }
                    }
                }
                Err(error) => {
                    self.log_failure(&error);
                    self.fail_requests();
                    let pause = self.pause(failures, &error);
                    failures += 1;
                    sleep(pause).await;
                    if self.queue.is_closed() {
                        return;
                    }
                    self.drop_late_messages();
                }
            }
        }
    }

    fn report(&self, id: CallId, error: RpcError) {
        // This fails only while the agent stops.
        let _ = self.results.send((id, Err(error)));
    }

    /// Connects to the peer and exchanges preambles. Returns the stream, and the bytes that arrived after the
    /// peer's preamble.
    async fn connect(&self) -> Result<(N::Stream, BytesMut), HandshakeError> {
        let mut stream = self.dial().await?;
        let ours = self.rpc.0.own_preamble.for_connection(self.channel == Channel::Wan);
        let mut incoming = BytesMut::new();
        let exchange = async {
            stream.write_all(&ours.encode()).await?;
            Preamble::read(&mut stream, &mut incoming).await
        };
        let theirs =
            timeout(self.rpc.0.limits.silence_max, exchange).await.map_err(timed_out)??;
        let version = ours.negotiate(&theirs)?;
        debug!(target: "rpc", peer = %self.address, server = %theirs.server.0, version, "connected");
        Ok((stream, incoming))
    }

    /// Resolves the address of the peer, and tries each result.
    async fn dial(&self) -> io::Result<N::Stream> {
        let Limits { resolve_max, connect_max, .. } = self.rpc.0.limits;
        let found = timeout(resolve_max, self.net.resolve(&self.address)).await;
        let mut last = io::Error::from(io::ErrorKind::NotFound);
        for addr in found.map_err(timed_out)?? {
            match timeout(connect_max, self.net.connect(addr)).await.map_err(timed_out).flatten() {
                Ok((stream, _)) => return Ok(stream),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Carries frames in both directions until the connection ends.
    async fn carry(&mut self, mut duplex: Duplex<N::Stream>) -> Ended {
        let limits = self.rpc.0.limits;
        // The time when the last frame was sent, and the time of the first frame since the peer's last bytes.
        let (mut sent_at, mut silent_since) = (Instant::now(), None);
        loop {
            if let Err(error) = self.receive(&mut duplex.incoming) {
                return Ended::Broken(error);
            }
            if self.fill(&mut duplex.outgoing) {
                sent_at = Instant::now();
            } else if !self.pending.is_empty() && sent_at + limits.keepalive_max <= Instant::now() {
                frame::put(&cbor::encode(&Frame::Keepalive), &mut duplex.outgoing);
                sent_at = Instant::now();
            }
            if !duplex.outgoing.is_empty() {
                silent_since = silent_since.or_else(|| Some(Instant::now()));
            }
            let deadline = match silent_since {
                Some(since) => since + limits.silence_max,
                None if self.pending.is_empty() => sent_at + limits.idle_max,
                None => sent_at + limits.keepalive_max,
            };
            tokio::select! {
                biased;
                progress = duplex.progress() => match progress {
                    Ok(Progress::Written) => {}
                    Ok(Progress::Read) => silent_since = None,
                    Ok(Progress::Closed) => {
                        return Ended::Broken(io::ErrorKind::UnexpectedEof.into());
                    }
                    Err(error) => return Ended::Broken(error),
                },
                frame = self.queue.recv(), if duplex.outgoing.len() < limits.write_len_max => {
                    let Some(frame) = frame else {
                        // The agent stops and no longer needs responses.
                        let _ = duplex.close().await;
                        return Ended::Done;
                    };
                    self.waiting.push_back(frame);
                }
                () = sleep_until(deadline) => match silent_since {
                    Some(_) => return Ended::Broken(io::ErrorKind::TimedOut.into()),
                    None if self.pending.is_empty() => return Ended::Idle,
                    None => {}
                },
            }
        }
    }

    /// Removes all complete frames from `incoming`, and reports the responses.
    fn receive(&mut self, incoming: &mut BytesMut) -> io::Result<()> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let len_max = self.rpc.0.limits.frame_len_max;
        while let Some(payload) = frame::take(incoming, len_max).map_err(invalid)? {
            match cbor::decode(&payload) {
                Ok(Frame::Response { id, result }) => {
                    if self.pending.remove(&id) {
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
        Ok(())
    }

    /// Moves waiting frames to `outgoing`, up to a limit. Returns whether there were any.
    fn fill(&mut self, outgoing: &mut BytesMut) -> bool {
        let (limits, now) = (self.rpc.0.limits, Instant::now());
        let mut filled = false;
        while outgoing.is_empty() || outgoing.len() < limits.write_len_max {
            let next = self.waiting.pop_front().or_else(|| self.queue.try_recv().ok());
            let Some(queued) = next else { break };
            match queued.kind {
                Kind::Request(id) => _ = self.pending.insert(id),
                Kind::Cancel(id) => _ = self.pending.remove(&id),
                Kind::Message if queued.is_late(now, &limits) => {
                    self.rpc.counts().dropped_late.add(1);
                    continue;
                }
                Kind::Message => {}
            }
            frame::put(&queued.payload, outgoing);
            filled = true;
        }
        filled
    }

    /// Reports all waiting requests as unsent, so that their callers can try another agent.
    fn fail_requests(&mut self) {
        while let Ok(queued) = self.queue.try_recv() {
            self.waiting.push_back(queued);
        }
        for queued in std::mem::take(&mut self.waiting) {
            match queued.kind {
                Kind::Request(id) => self.report(id, RpcError::Unsent),
                Kind::Cancel(_) => {}
                Kind::Message => self.waiting.push_back(queued),
            }
        }
    }

    /// Drops messages that have waited for too long, because newer ones have replaced them.
    fn drop_late_messages(&mut self) {
        self.fail_requests();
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
            HandshakeError::Io(_) => backoff_min.saturating_mul(1 << failures.min(16)),
            HandshakeError::Magic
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
        if !self.rpc.0.log_throttle.is_due(peer) {
            return;
        }
        match error {
            HandshakeError::Refused(HandshakeRefusal::SameAgent) => {
                info!(target: "rpc", peer, "the address belongs to this agent: {error}");
            }
            HandshakeError::Io(_)
            | HandshakeError::Magic
            | HandshakeError::Frame(_)
            | HandshakeError::Malformed(_)
            | HandshakeError::Refused(_) => {
                warn!(target: "rpc", peer, "cannot connect to another agent: {error}");
            }
        }
    }
}

fn timed_out(_: Elapsed) -> io::Error {
    io::ErrorKind::TimedOut.into()
}
