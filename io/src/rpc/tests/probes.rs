//! Peers that are frozen or busy.

use tokio::time::Instant;
use tribune_raft::ProbeResult;

use super::*;
use crate::net::Listener as _;
use crate::rpc::probe::{self, Subject};
use crate::rpc::{AgentNet, Port};

/// A port at which no task accepts connections. That of a frozen process answers no probes either.
async fn port(is_frozen: bool) -> (Port, Arc<str>) {
    let mut port = AgentNet.listen(([127, 0, 0, 1], 0).into()).await.unwrap();
    if !is_frozen {
        port = Port::answering_probes(vec![port], 2).unwrap().remove(0);
    }
    let to = address(port.local_addr().unwrap());
    (port, to)
}

/// Calls a peer that sends at most a preamble. Returns the error, the seconds until it, and the result of a probe.
async fn call(is_frozen: bool, preamble: Option<Preamble>) -> (RpcError, u64, ProbeResult) {
    ignore_stalls();
    let ((port, to), (mut pool, rpc, mut results)) =
        (port(is_frozen).await, pool(Limits::default()));
    let (_rpc, start) = (rpc.with_probes(true), Instant::now());
    send_to(&mut pool, &to, &propose(1, 10));
    let (mut stream, _) = port.accept().await.unwrap();
    stream.write_all(&preamble.map(|it| it.encode()).unwrap_or_default()).await.unwrap();
    let (error, seconds) = (result(&mut results).await.1.unwrap_err(), start.elapsed().as_secs());
    let (report, probed) = tokio::sync::oneshot::channel();
    pool.probe(to, Duration::from_millis(500), |it| _ = report.send(it));
    (error, seconds, probed.await.unwrap())
}

fn preamble() -> Preamble {
    Preamble::new(ServerId(2), "dc1")
}

#[tokio::test]
async fn a_frozen_server_is_left_early() {
    let ended = call(true, Some(preamble().answering_probes())).await;
    assert_eq!(ended, (RpcError::ConnectionLost, 1, ProbeResult::TimedOut));
}

#[tokio::test]
async fn a_busy_server_is_left_late() {
    let ended = call(false, Some(preamble().answering_probes())).await;
    assert!(
        matches!(ended, (RpcError::ConnectionLost, 4.., ProbeResult::Inconclusive)),
        "{ended:?}"
    );
}

#[tokio::test]
async fn a_silent_server_of_an_earlier_release_does_not_count_as_frozen() {
    let ended = call(true, Some(preamble())).await;
    assert_eq!(ended, (RpcError::ConnectionLost, 2, ProbeResult::Inconclusive));
}

#[tokio::test]
async fn the_handshake_with_a_frozen_server_fails_early() {
    assert!(matches!(call(true, None).await, (RpcError::Unsent, ..2, _)));
}

#[tokio::test]
async fn the_handshake_with_a_busy_server_has_its_whole_time() {
    assert!(matches!(call(false, None).await, (RpcError::Unsent, 2.., _)));
}

#[tokio::test]
async fn probes_are_answered_while_other_connections_exceed_the_limit() {
    let (port, to) = port(false).await;
    let mut others = Vec::new();
    for first in [&MAGIC[..], b""].repeat(10) {
        others.push(dial(port.local_addr().unwrap(), first).await);
    }
    assert_eq!(
        probe::run(TokioNet, &to, WAIT_MAX, Subject::Process).await,
        ProbeResult::Inconclusive
    );
    assert_eq!(read_all(&mut others[18]).await, b"");
    assert_eq!(port.accept().await.unwrap().0.read_u8().await.unwrap(), MAGIC[0]);
}

#[tokio::test]
async fn a_call_that_blocks_leaves_a_server_that_freezes_later() {
    assert_eq!(seconds_until_left(&propose(1, 10), 5_000).await, 1);
}

#[tokio::test]
async fn a_poll_leaves_it_as_soon_in_a_small_pool() {
    assert_eq!(seconds_until_left(&request(1, Call::Poll(Box::default())), 1_000).await, 1);
}

#[tokio::test]
async fn a_poll_in_a_large_pool_has_few_keepalives() {
    assert_eq!(seconds_until_left(&request(1, Call::Poll(Box::default())), 1_001).await, 6);
}

/// Calls a server that confirms the call and then freezes.
async fn seconds_until_left(call: &Frame, members: usize) -> u64 {
    ignore_stalls();
    let ((port, to), (mut pool, rpc, mut results)) = (port(true).await, pool(Limits::default()));
    rpc.with_probes(true).set_pool_size(members);
    send_to(&mut pool, &to, call);
    let ((mut stream, _), mut bytes) = (port.accept().await.unwrap(), BytesMut::new());
    stream.write_all(&preamble().answering_probes().encode()).await.unwrap();
    Preamble::read(&mut stream, &mut bytes).await.unwrap();
    frame::read(&mut stream, &mut bytes, 1_000).await.unwrap();
    frame::write(&mut stream, &cbor::encode(&Frame::Keepalive)).await.unwrap();
    let start = Instant::now();
    assert_eq!(result(&mut results).await, (CallId(1), Err(RpcError::ConnectionLost)));
    start.elapsed().as_secs()
}
