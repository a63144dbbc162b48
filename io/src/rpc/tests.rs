//! Connections between two agents over the loopback interface.

mod probes;
mod security;

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tribune_base::cbor;
use tribune_base::id::{ClusterId, ServerId};
use tribune_base::time::Duration;
use tribune_core::message::BootstrapMessage;
use tribune_core::rpc::{Call, CallId, Channel, Frame, Reply, RpcError};
use tribune_core::{PoolKind, ServerMessage};

use super::preamble::MAGIC;
use super::{CallResult, Limits, Pool, Preamble, Received, Responses, Rpc, Server};
use crate::frame;
use crate::net::{Net as _, TokioNet};

/// Server 2, which accepts connections, with the frames that it has received.
struct Listener {
    addr: SocketAddr,
    rpc: Rpc,
    received: mpsc::Receiver<Received>,
    /// Sends responses over the connection that delivered the last frames.
    responses: Option<Responses>,
    task: JoinHandle<()>,
}

impl Listener {
    async fn start(limits: Limits) -> Self {
        Self::start_at(([127, 0, 0, 1], 0).into(), limits).await
    }

    async fn start_at(addr: SocketAddr, limits: Limits) -> Self {
        let listener = TokioNet.listen(addr).await.unwrap();
        let addr = listener.local_addr().unwrap();
        let rpc = rpc(2, limits);
        let (sender, received) = mpsc::channel(64);
        let task = tokio::spawn(Server::new(rpc.clone(), sender).listen(listener));
        Self { addr, rpc, received, responses: None, task }
    }

    fn address(&self) -> Arc<str> {
        address(self.addr)
    }

    /// Waits for the next `count` frames.
    async fn receive(&mut self, count: usize) -> Vec<Frame> {
        let mut all = Vec::new();
        while all.len() < count {
            if let Received::Frames { from, frames, responses, .. } = self.next().await {
                assert_eq!(from, ServerId(1));
                all.extend(frames);
                self.responses = Some(responses);
            }
        }
        all
    }

    async fn next(&mut self) -> Received {
        timeout(WAIT_MAX, self.received.recv()).await.expect("no frame arrives").unwrap()
    }

    fn respond(&self, id: u64, result: Result<Reply, RpcError>) {
        self.responses.as_ref().expect("a frame has arrived").send(CallId(id), result);
    }
}

type Results = mpsc::UnboundedReceiver<CallResult>;

fn address(addr: SocketAddr) -> Arc<str> {
    addr.to_string().into()
}

fn rpc(server: u128, limits: Limits) -> Rpc {
    Rpc::new(Preamble::new(ServerId(server), "dc1"), limits)
}

/// Returns the pool of server 1, which opens connections.
fn pool(limits: Limits) -> (Pool<TokioNet>, Rpc, Results) {
    let rpc = rpc(1, limits);
    let (sender, results) = mpsc::unbounded_channel();
    (Pool::new(TokioNet, rpc.clone(), 7, sender), rpc, results)
}

async fn result(results: &mut Results) -> CallResult {
    timeout(WAIT_MAX, results.recv()).await.expect("the call has no result").unwrap()
}

/// Limits with short timeouts and short queues.
fn small_limits() -> Limits {
    Limits {
        age_max: Duration::from_millis(100),
        handshake_max: Duration::from_millis(100),
        keepalive_min: Duration::from_millis(10),
        keepalive_max: Duration::from_millis(20),
        silence_max: Duration::from_millis(100),
        backoff_min: Duration::from_millis(2),
        backoff_max: Duration::from_millis(20),
        queue_bytes_max: 4 << 20,
        ..Limits::default()
    }
}

/// Lets the clock advance only while this thread runs, so that a busy machine exceeds none of those timeouts.
fn ignore_stalls() {
    tokio::time::pause();
    tokio::spawn(async {
        loop {
            std::thread::sleep(Duration::from_millis(1));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
}

fn request(id: u64, call: Call) -> Frame {
    Frame::Request { id: CallId(id), wait_ms: 10_000, call }
}

/// A call on the control channel.
fn propose(id: u64, len: usize) -> Frame {
    request(id, Call::Propose(vec![Bytes::from(vec![0; len]).into()]))
}

/// A call on the bulk channel.
fn exchange(id: u64, len: usize) -> Frame {
    let (from, payload) = (([127, 0, 0, 1], 1).into(), vec![b'x'; len].into());
    request(id, Call::Exchange { pool: PoolKind::Lan, from, payload })
}

fn reply(len: usize) -> Result<Reply, RpcError> {
    Ok(Reply::Exchange { pool: PoolKind::Lan, payload: vec![b'y'; len].into() })
}

const MESSAGE: Frame =
    Frame::Message(ServerMessage::Bootstrap(BootstrapMessage::Begin { round: 1 }));

fn send_to(pool: &mut Pool<TokioNet>, to: &Arc<str>, frame: &Frame) {
    pool.send(to, frame.channel().unwrap_or(Channel::Control), frame);
}

fn send(pool: &mut Pool<TokioNet>, to: &Listener, frame: &Frame) {
    send_to(pool, &to.address(), frame);
}

/// Returns the address of a closed port.
async fn closed_port() -> Arc<str> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    address(listener.local_addr().unwrap())
}

/// Connects without a [`Pool`] and sends `bytes`.
async fn dial(to: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream
}

/// Returns all bytes that the peer sends until it closes the connection.
async fn read_all(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    // If the peer has not read all bytes, the read ends with the error that the connection was reset.
    let read = timeout(WAIT_MAX, stream.read_to_end(&mut bytes)).await;
    let _ = read.expect("the connection stays open");
    bytes
}

/// Accepts a connection without a [`Server`], and sends the preamble of server 2.
async fn accept(listener: &TcpListener) -> TcpStream {
    let (mut stream, _) = timeout(WAIT_MAX, listener.accept()).await.unwrap().unwrap();
    stream.write_all(&Preamble::new(ServerId(2), "dc1").encode()).await.unwrap();
    stream
}

#[tokio::test]
async fn frames_of_one_channel_arrive_in_order() {
    let mut peer = Listener::start(Limits::default()).await;
    let (mut pool, rpc, _results) = pool(Limits::default());
    let count = 500;
    for id in 0..count {
        send(&mut pool, &peer, &propose(id, 100));
        send(&mut pool, &peer, &exchange(id, 5_000));
    }
    let (mut on_control, mut on_bulk) = (Vec::new(), Vec::new());
    for frame in peer.receive(count as usize * 2).await {
        let Frame::Request { id, call, .. } = frame else { panic!("not a request: {frame:?}") };
        if call.channel() == Channel::Control { &mut on_control } else { &mut on_bulk }.push(id.0);
    }
    assert!(on_control.into_iter().eq(0..count));
    assert!(on_bulk.into_iter().eq(0..count));
    assert_eq!(rpc.counts().dropped_full.get(), 0);
}

#[tokio::test]
async fn responses_return_in_any_order_over_the_same_connection() {
    let limits = Limits { connections_max: 1, ..Limits::default() };
    let mut peer = Listener::start(limits).await;
    let (mut pool, _, mut results) = pool(Limits::default());
    for id in 1..=3 {
        send(&mut pool, &peer, &exchange(id, 10));
    }
    peer.receive(3).await;
    for id in [2, 3, 1] {
        peer.respond(id, reply(id as usize));
        assert_eq!(result(&mut results).await, (CallId(id), reply(id as usize)));
    }
}

#[tokio::test]
async fn a_short_call_passes_long_ones_in_both_directions() {
    let mut peer = Listener::start(Limits::default()).await;
    let (mut pool, _, mut results) = pool(Limits::default());
    let len = |id| if id == 60 { 10 } else { 500_000 };
    (1..=60).for_each(|id| send(&mut pool, &peer, &exchange(id, len(id))));
    assert_eq!(peer.receive(60).await[0], exchange(60, 10));
    (1..=60).for_each(|id| peer.respond(id, reply(len(id))));
    assert_eq!(result(&mut results).await, (CallId(60), reply(10)));
    for id in 1..60 {
        assert_eq!(result(&mut results).await.0, CallId(id));
    }
}

#[tokio::test]
async fn long_requests_and_responses_are_not_sent_once_they_are_cancelled() {
    let mut peer = Listener::start(Limits::default()).await;
    let (mut pool, ..) = pool(Limits::default());
    send(&mut pool, &peer, &exchange(1, 500_000));
    pool.send(&peer.address(), Channel::Bulk, &Frame::Cancel(CallId(1)));
    send(&mut pool, &peer, &exchange(2, 500_000));
    assert_eq!(peer.receive(1).await, [exchange(2, 500_000)]);

    let mut bytes = BytesMut::from(&Preamble::new(ServerId(1), "dc1").encode()[..]);
    frame::put(&cbor::encode(&exchange(1, 10)), &mut bytes);
    let mut stream = dial(peer.addr, &bytes).await;
    peer.receive(1).await;
    (1..=100).for_each(|id| peer.respond(id, reply(1 << 20)));
    bytes.clear();
    (1..100).for_each(|id| frame::put(&cbor::encode(&Frame::Cancel(CallId(id))), &mut bytes));
    stream.write_all(&bytes).await.unwrap();
    peer.receive(99).await;
    stream.read_exact(&mut [0; MAGIC.len()]).await.unwrap();
    let (mut incoming, mut count) = (BytesMut::new(), 0);
    loop {
        let payload = frame::read(&mut stream, &mut incoming, usize::MAX).await.unwrap();
        if let Ok(Frame::Response { id: CallId(100), .. }) = cbor::decode(&payload) {
            break;
        }
        count += 1;
    }
    assert!(count < 50, "{count} frames came first");
}

/// The messages are longer than the buffers of the kernel.
#[tokio::test]
async fn long_messages_travel_in_both_directions_at_once() {
    let mut peer = Listener::start(Limits::default()).await;
    let (mut pool, _, mut results) = pool(Limits::default());
    send(&mut pool, &peer, &exchange(1, 10));
    peer.receive(1).await;
    peer.respond(1, reply(20 << 20));
    send(&mut pool, &peer, &exchange(2, 20 << 20));
    assert_eq!(peer.receive(1).await, [exchange(2, 20 << 20)]);
    assert_eq!(result(&mut results).await, (CallId(1), reply(20 << 20)));
}

#[tokio::test]
async fn calls_fail_when_their_connection_breaks() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (mut pool, _, mut results) = pool(Limits::default());
    let to = address(listener.local_addr().unwrap());
    send_to(&mut pool, &to, &propose(1, 10));
    send_to(&mut pool, &to, &propose(2, 10));
    let mut stream = accept(&listener).await;
    let mut bytes = BytesMut::new();
    Preamble::read(&mut stream, &mut bytes).await.unwrap();
    for _ in 0..2 {
        while frame::take(&mut bytes, 1_000).unwrap().is_none() {
            assert_ne!(stream.read_buf(&mut bytes).await.unwrap(), 0);
        }
    }
    drop(stream);
    for id in [1, 2] {
        assert_eq!(result(&mut results).await, (CallId(id), Err(RpcError::ConnectionLost)));
    }
}

#[tokio::test]
async fn a_server_reports_that_a_connection_is_closed() {
    let mut peer = Listener::start(Limits::default()).await;
    let (mut pool, _, _results) = pool(Limits::default());
    send(&mut pool, &peer, &propose(1, 10));
    peer.receive(1).await;
    pool.close(WAIT_MAX).await;
    assert!(matches!(peer.next().await, Received::Closed { .. }));
}

#[tokio::test]
async fn a_connection_stays_open_while_a_call_waits_for_its_response() {
    ignore_stalls();
    let idle_max = Duration::from_millis(30);
    let mut peer = Listener::start(Limits { idle_max, ..small_limits() }).await;
    let (mut pool, _, mut results) = pool(Limits { idle_max, ..small_limits() });
    send(&mut pool, &peer, &exchange(1, 10));
    peer.receive(1).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    peer.respond(1, reply(5));
    assert_eq!(result(&mut results).await, (CallId(1), reply(5)));
}

#[tokio::test]
async fn a_long_message_arrives() {
    let mut peer = Listener::start(Limits::default()).await;
    let (mut pool, _, _results) = pool(Limits::default());
    send(&mut pool, &peer, &exchange(1, 20 << 20));
    assert_eq!(peer.receive(1).await, [exchange(1, 20 << 20)]);
}

#[tokio::test]
async fn a_call_fails_if_its_request_is_too_long() {
    let (mut pool, rpc, mut results) = pool(Limits { frame_len_max: 1_000, ..Limits::default() });
    send_to(&mut pool, &closed_port().await, &exchange(1, 1_000));
    assert_eq!(rpc.counts().dropped_long.get(), 1);
    assert_eq!(result(&mut results).await, (CallId(1), Err(RpcError::Unsupported)));
}

#[tokio::test]
async fn a_call_fails_if_its_response_is_too_long() {
    let mut peer = Listener::start(Limits { frame_len_max: 1_000, ..Limits::default() }).await;
    let (mut pool, _, mut results) = pool(Limits::default());
    send(&mut pool, &peer, &exchange(1, 10));
    peer.receive(1).await;
    peer.respond(1, reply(1_000));
    assert_eq!(result(&mut results).await, (CallId(1), Err(RpcError::Unsupported)));
}

#[tokio::test]
async fn a_call_to_a_closed_port_is_reported_as_unsent() {
    let (mut pool, _, mut results) = pool(small_limits());
    let to = closed_port().await;
    send_to(&mut pool, &to, &MESSAGE);
    send_to(&mut pool, &to, &propose(3, 10));
    assert_eq!(result(&mut results).await, (CallId(3), Err(RpcError::Unsent)));
}

/// One failed peer has a closed port. The other one accepts connections, but sends nothing.
#[tokio::test]
async fn failed_peers_do_not_delay_messages_to_others() {
    ignore_stalls();
    let mut peer = Listener::start(Limits::default()).await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (mut pool, rpc, _results) = pool(small_limits());
    let (closed, silent) = (closed_port().await, address(silent.local_addr().unwrap()));
    for id in 0..50 {
        send_to(&mut pool, &closed, &MESSAGE);
        send_to(&mut pool, &silent, &MESSAGE);
        send(&mut pool, &peer, &propose(id, 10));
        assert_eq!(peer.receive(1).await, [propose(id, 10)]);
    }
    assert_eq!(rpc.counts().dropped_full.get(), 0);
    // Messages that wait for too long are dropped.
    let all_dropped = async {
        while rpc.counts().dropped_late.get() < 100 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(WAIT_MAX, all_dropped).await.expect("late messages are kept");
}

#[tokio::test]
async fn the_queue_for_a_peer_that_does_not_read_is_limited() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (mut pool, rpc, _results) = pool(small_limits());
    let to = address(listener.local_addr().unwrap());
    send_to(&mut pool, &to, &propose(0, 1));
    let _stream = accept(&listener).await;

    let (count, len) = (200, 1 << 20);
    for id in 0..count {
        send_to(&mut pool, &to, &propose(id, len));
        tokio::task::yield_now().await;
    }
    // Some requests wait in the queue, and others in the buffers of the kernel.
    let queued = count - rpc.counts().dropped_full.get();
    assert!(queued < 50, "{queued} of {count} MiB were taken");
    // The pool closes the connection. The next call opens another one.
    let reconnected = async {
        loop {
            send_to(&mut pool, &to, &propose(1, 1));
            tokio::select! {
                biased;
                accepted = listener.accept() => return accepted,
                () = tokio::time::sleep(Duration::from_millis(5)) => {}
            }
        }
    };
    timeout(WAIT_MAX, reconnected).await.expect("the connection stays open").unwrap();
}

#[tokio::test]
async fn a_pool_reconnects_to_a_restarted_peer() {
    ignore_stalls();
    let mut peer = Listener::start(Limits::default()).await;
    let (mut pool, _, _results) = pool(small_limits());
    send(&mut pool, &peer, &propose(1, 10));
    assert_eq!(peer.receive(1).await, [propose(1, 10)]);

    peer.task.abort();
    let addr = peer.addr;
    drop(peer);
    tokio::task::yield_now().await;
    let mut peer = Listener::start_at(addr, Limits::default()).await;
    // A call over a connection that has just ended is lost.
    let received = async {
        loop {
            send(&mut pool, &peer, &propose(2, 10));
            tokio::select! {
                biased;
                received = peer.received.recv() => return received.unwrap(),
                () = tokio::time::sleep(Duration::from_millis(5)) => {}
            }
        }
    };
    let received = timeout(WAIT_MAX, received).await.expect("no frame arrives");
    assert!(matches!(received, Received::Frames { frames, .. } if frames[0] == propose(2, 10)));
}

#[tokio::test]
async fn an_idle_connection_is_closed_and_opened_again() {
    ignore_stalls();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let limits = Limits { idle_max: Duration::from_millis(20), ..Limits::default() };
    let (mut pool, _, _results) = pool(limits);
    let to = address(listener.local_addr().unwrap());
    for _ in 0..2 {
        send_to(&mut pool, &to, &MESSAGE);
        let mut stream = accept(&listener).await;
        let mut keepalive = BytesMut::new();
        frame::put(&cbor::encode(&Frame::Keepalive), &mut keepalive);
        stream.write_all(&keepalive).await.unwrap();
        let mut bytes = BytesMut::from(&read_all(&mut stream).await[..]);
        assert!(matches!(Preamble::take(&mut bytes), Ok(Some(_))));
        let payload = frame::take(&mut bytes, 1_000).unwrap().unwrap();
        assert_eq!(cbor::decode(&payload), Ok(MESSAGE));
        assert!(bytes.is_empty());
    }
}

/// This happens after a partition, or if the process of the peer is suspended.
#[tokio::test]
async fn a_connection_is_closed_when_the_peer_sends_nothing() {
    ignore_stalls();
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (mut pool, _, mut results) = pool(small_limits());
    let to = address(silent.local_addr().unwrap());
    let mut streams = Vec::new();
    for id in 0..3 {
        send_to(&mut pool, &to, &propose(id, 1));
        let mut stream = accept(&silent).await;
        assert!(!read_all(&mut stream).await.is_empty());
        assert_eq!(result(&mut results).await, (CallId(id), Err(RpcError::ConnectionLost)));
        streams.push(stream);
    }
}

#[tokio::test]
async fn keepalives_keep_a_connection_open() {
    ignore_stalls();
    let mut peer = Listener::start(Limits { connections_max: 1, ..small_limits() }).await;
    let (mut pool, _, _results) = pool(small_limits());
    // Without keepalives, the pool would close the connection during one of the pauses.
    for id in 0..20 {
        send(&mut pool, &peer, &MESSAGE);
        peer.receive(1).await;
        tokio::time::sleep(Duration::from_millis(id * 5)).await;
    }
    assert_eq!(peer.rpc.counts().over_limit.get(), 0, "the pool connected again");
}

#[tokio::test]
async fn a_renewal_gets_no_keepalive_and_needs_none() {
    ignore_stalls();
    let limits = Limits { keepalive_max: WAIT_MAX, ..small_limits() };
    let poll = |millis| {
        let hold = Duration::from_millis(millis);
        request(
            1,
            Call::Poll(Box::new(tribune_core::subscription::Poll { hold, ..Default::default() })),
        )
    };
    let (mut peer, (mut pool, _, mut results)) = (Listener::start(limits).await, pool(limits));
    send(&mut pool, &peer, &poll(800));
    peer.receive(1).await;
    tokio::time::sleep(limits.silence_max * 2).await;
    peer.respond(1, reply(1));
    assert_eq!(result(&mut results).await, (CallId(1), reply(1)));

    let mut stream = TcpStream::connect(peer.addr).await.unwrap();
    let bytes = &mut BytesMut::new();
    stream.write_all(&Preamble::new(ServerId(1), "dc1").encode()).await.unwrap();
    Preamble::read(&mut stream, bytes).await.unwrap();
    for (millis, is_acknowledged) in [(800, false), (1_500, true)] {
        frame::write(&mut stream, &cbor::encode(&poll(millis))).await.unwrap();
        let keepalive = timeout(limits.silence_max, frame::read(&mut stream, bytes, 99)).await;
        assert_eq!(keepalive.is_ok(), is_acknowledged);
    }
}

#[tokio::test]
async fn queued_messages_are_sent_when_the_pool_is_closed() {
    let mut peer = Listener::start(Limits::default()).await;
    let (mut pool, _, _results) = pool(Limits::default());
    send(&mut pool, &peer, &propose(1, 10));
    pool.close(WAIT_MAX).await;
    assert_eq!(peer.receive(1).await, [propose(1, 10)]);
}

#[tokio::test]
async fn servers_of_two_datacenters_refuse_a_connection_within_a_cluster() {
    let mut peer = Listener::start(Limits::default()).await;
    let rpc = Rpc::new(Preamble::new(ServerId(1), "dc2"), small_limits());
    let (sender, _results) = mpsc::unbounded_channel();
    let mut pool = Pool::new(TokioNet, rpc.clone(), 7, sender);
    send(&mut pool, &peer, &propose(1, 10));
    let both = async {
        while rpc.counts().invalid.get() == 0 || peer.rpc.counts().invalid.get() == 0 {
            tokio::task::yield_now().await;
        }
    };
    timeout(WAIT_MAX, both).await.expect("one server accepts the other");
    assert!(peer.received.try_recv().is_err());
}

/// Calls between datacenters have connections of their own.
#[tokio::test]
async fn a_call_over_the_wrong_kind_of_connection_is_dropped() {
    let mut peer = Listener::start(Limits::default()).await;
    let (from, payload) = (([127, 0, 0, 1], 1).into(), Bytes::new());
    let wan = request(5, Call::Exchange { pool: PoolKind::Wan, from, payload });
    for (datacenter, cross_datacenter, misplaced, accepted) in
        [("dc2", true, propose(1, 10), wan.clone()), ("dc1", false, wan, propose(1, 10))]
    {
        let before = peer.rpc.counts().misplaced.get();
        let preamble = Preamble::new(ServerId(1), datacenter);
        let mut bytes = preamble.with_cross_datacenter(cross_datacenter).encode();
        frame::put(&cbor::encode(&misplaced), &mut bytes);
        frame::put(&cbor::encode(&accepted), &mut bytes);
        let _stream = dial(peer.addr, &bytes).await;
        assert_eq!(peer.receive(1).await, [accepted]);
        assert_eq!(peer.rpc.counts().misplaced.get(), before + 1);
    }
}

#[tokio::test]
async fn a_connection_with_another_protocol_is_closed() {
    let peer = Listener::start(Limits::default()).await;
    let mut stream = dial(peer.addr, b"GET / HTTP/1.1\r\n\r\n").await;
    assert_eq!(read_all(&mut stream).await, b"");
    assert_eq!(peer.rpc.counts().invalid.get(), 1);
}

#[tokio::test]
async fn a_connection_without_a_complete_handshake_is_closed() {
    let peer = Listener::start(small_limits()).await;
    let mut stream = dial(peer.addr, &MAGIC[..4]).await;
    assert_eq!(read_all(&mut stream).await, b"");
}

#[tokio::test]
async fn a_call_of_a_later_release_is_answered_as_unsupported() {
    let peer = Listener::start(Limits::default()).await;
    let mut bytes = Preamble::new(ServerId(1), "dc1").encode();
    // Request 7, with call number 200.
    frame::put(&[0x82, 1, 0xa3, 1, 7, 2, 0, 3, 0x82, 0x18, 200, 0x80], &mut bytes);
    let (mut stream, mut incoming) = (dial(peer.addr, &bytes).await, BytesMut::new());
    Preamble::read(&mut stream, &mut incoming).await.unwrap();
    let response = frame::read(&mut stream, &mut incoming, 100).await.unwrap();
    let want = Frame::Response { id: CallId(7), result: Err(RpcError::Unsupported) };
    assert_eq!(cbor::decode(&response), Ok(want));
}

#[tokio::test]
async fn unknown_messages_are_skipped_but_a_damaged_frame_ends_the_connection() {
    let mut peer = Listener::start(Limits::default()).await;
    let mut bytes = Preamble::new(ServerId(1), "dc1").encode();
    frame::put(&cbor::encode(&(1_000_u32, [0_u8; 0])), &mut bytes);
    frame::put(&cbor::encode(&MESSAGE), &mut bytes);
    let mut stream = dial(peer.addr, &bytes).await;
    assert_eq!(peer.receive(1).await, [MESSAGE]);
    assert_eq!(peer.rpc.counts().unknown.get(), 1);

    let mut damaged = BytesMut::new();
    frame::put(&cbor::encode(&MESSAGE), &mut damaged);
    damaged[frame::HEADER_LEN] ^= 1;
    stream.write_all(&damaged).await.unwrap();
    let mut answer = BytesMut::from(&read_all(&mut stream).await[..]);
    assert_eq!(Preamble::take(&mut answer).unwrap().unwrap().server, ServerId(2));
    assert!(matches!(peer.next().await, Received::Closed { .. }));
}

#[tokio::test]
async fn the_number_of_connections_is_limited() {
    let limits = Limits { connections_per_address_max: 1, ..Limits::default() };
    let mut peer = Listener::start(limits).await;
    let mut bytes = Preamble::new(ServerId(1), "dc1").encode();
    frame::put(&cbor::encode(&MESSAGE), &mut bytes);
    let _first = dial(peer.addr, &bytes).await;
    assert_eq!(peer.receive(1).await, [MESSAGE]);
    let mut second = TcpStream::connect(peer.addr).await.unwrap();
    assert_eq!(read_all(&mut second).await, b"");
    assert_eq!(peer.rpc.counts().over_limit.get(), 1);
}

/// Completes the handshake as server 1, and sends the first 1,000 bytes of a frame with `len` bytes.
async fn announce(to: SocketAddr, len: u32) -> TcpStream {
    let mut bytes = Preamble::new(ServerId(1), "dc1").encode();
    bytes.extend_from_slice(&len.to_le_bytes());
    bytes.extend_from_slice(&[0; 1_000]);
    dial(to, &bytes).await
}

/// Any host can complete the handshake.
#[tokio::test]
async fn the_memory_for_frames_that_one_host_announces_is_limited() {
    let limits = Limits { arriving_len_max: 4 << 20, ..Limits::default() };
    let mut peer = Listener::start(limits).await;
    let _first = announce(peer.addr, 1 << 20).await;
    let _second = announce(peer.addr, 900 << 10).await;
    let mut third = announce(peer.addr, 1 << 20).await;
    assert!(!read_all(&mut third).await.is_empty(), "the handshake failed");
    assert_eq!(peer.rpc.counts().over_limit.get(), 1);
    // Short messages still arrive.
    let (mut pool, _, _results) = pool(Limits::default());
    send(&mut pool, &peer, &propose(1, 10));
    assert_eq!(peer.receive(1).await, [propose(1, 10)]);
}

#[tokio::test]
async fn a_connection_is_closed_if_a_frame_does_not_arrive_in_time() {
    let limits = Limits { arrival_max: Duration::from_millis(20), ..Limits::default() };
    let peer = Listener::start(limits).await;
    let mut slow = announce(peer.addr, 1 << 20).await;
    read_all(&mut slow).await;
    assert_eq!(peer.rpc.counts().over_limit.get(), 1);
}

#[tokio::test]
async fn a_preamble_that_is_too_long_is_refused() {
    let peer = Listener::start(Limits::default()).await;
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&5_000_u32.to_le_bytes());
    bytes.extend_from_slice(&[0; 4]);
    let mut stream = dial(peer.addr, &bytes).await;
    assert_eq!(read_all(&mut stream).await, b"");
    assert_eq!(peer.rpc.counts().invalid.get(), 1);
}

/// Otherwise each stored value would keep the whole buffer in memory that it arrived in.
#[tokio::test]
async fn log_entries_do_not_share_memory_with_the_receive_buffer() {
    use tribune_base::id::{Index, LogId, Term};
    use tribune_raft::{Entry, Message, Payload};

    let mut peer = Listener::start(Limits::default()).await;
    let (mut pool, _, _results) = pool(Limits::default());
    let payload = Payload::Command(Bytes::from_static(b"value"));
    let entry = Entry { id: LogId::new(Term(1), Index(1)), payload };
    let append = ServerMessage::Raft(
        ClusterId(7),
        Message::AppendEntries {
            term: Term(1),
            prev_log: LogId::default(),
            entries: vec![entry],
            leader_commit: Index(0),
        },
    );
    send(&mut pool, &peer, &Frame::Message(append));
    let mut frames = peer.receive(1).await;
    let Some(Frame::Message(ServerMessage::Raft(_, Message::AppendEntries { mut entries, .. }))) =
        frames.pop()
    else {
        panic!("unexpected message");
    };
    let Some(Entry { payload: Payload::Command(command), .. }) = entries.pop() else {
        panic!("the message has no entry");
    };
    let own = command.try_into_mut().expect("the memory is not shared");
    assert_eq!((&own[..], own.capacity()), (&b"value"[..], 5));
}

/// How long a test waits for an event.
const WAIT_MAX: Duration = Duration::from_secs(10);
