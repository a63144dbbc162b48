//! Probes the port of a server, to tell a busy one from one that is frozen or gone.
//!
//! The operating system accepts the connection even while the server's process does not run. The prober then closes
//! its direction without a byte, and the [process](super::reception) answers by closing the other one. So a probe
//! needs no handshake and reveals nothing, and no release logs it as an error.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tribune_base::time::Duration;
use tribune_raft::ProbeResult;

use crate::net::{Net, Stream};

/// What has to answer a probe.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Subject {
    /// The operating system. The process of an earlier release does not answer while it is busy.
    Host,
    /// The operating system, and then the process.
    Process,
}

/// Connects to `address`, which is `host:port`. The probe fails only if all addresses of the host do. The host has
/// `timeout` for its answer. The process has half as much again, because it may wait for a processor.
pub(super) async fn run(
    net: impl Net,
    address: &str,
    timeout: Duration,
    subject: Subject,
) -> ProbeResult {
    let mut result = ProbeResult::Inconclusive;
    for addr in net.resolve(address).await.unwrap_or_default() {
        match within(timeout, net.connect(addr)).await {
            None => result = ProbeResult::TimedOut,
            Some(Err(error)) if is_refusal(&error) => {
                if result != ProbeResult::TimedOut {
                    result = ProbeResult::Refused;
                }
            }
            Some(Ok((stream, _))) if subject == Subject::Process => {
                if within(timeout + timeout / 2, ask(stream)).await.is_some() {
                    return ProbeResult::Inconclusive;
                }
                result = ProbeResult::TimedOut;
            }
            Some(_) => return ProbeResult::Inconclusive,
        }
    }
    result
}

/// Waits for any reaction of the process.
async fn ask(mut stream: impl Stream) -> io::Result<u8> {
    stream.shutdown().await?;
    stream.read_u8().await
}

/// Whether the process at `address` answers within `patience`. Probes overlap, because a packet may be lost.
pub(super) async fn is_alive(net: &impl Net, address: &Arc<str>, patience: Duration) -> bool {
    let mut probes = JoinSet::new();
    for _ in 0..PROBES {
        let (net, address) = (net.clone(), Arc::clone(address));
        probes.spawn(async move { run(net, &address, patience, Subject::Process).await });
        let result = within(patience / PROBES, probes.join_next()).await;
        if matches!(result, Some(Some(Ok(ProbeResult::Inconclusive)))) {
            return true;
        }
    }
    false
}

/// Probes a server that owes an answer. Ends when it is not alive, or has been busy for too long.
pub(super) async fn outwait(net: impl Net, address: Arc<str>, patience: Duration) {
    for _ in 0..BUSY_PAUSES_MAX {
        if !is_alive(&net, &address, patience).await {
            return;
        }
        sleep_awake(BUSY_PAUSE).await;
    }
}

async fn within<T>(timeout: Duration, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        result = work => Some(result),
        () = sleep_awake(timeout) => None,
    }
}

/// Sleeps in steps, so that a pause of this thread counts as one step at most. The peer may have paused too.
async fn sleep_awake(mut rest: Duration) {
    while !rest.is_zero() {
        sleep(rest.min(STEP)).await;
        rest = rest.saturating_sub(STEP);
    }
}

const STEP: Duration = Duration::from_millis(50);

/// After so many probes without an answer, a server is not alive.
const PROBES: u32 = 3;

/// The pause after a probe that a busy server has answered. Thousands of agents may wait for it.
const BUSY_PAUSE: Duration = Duration::from_secs(1);

/// After so many, the server's main thread probably hangs, or a firewall has forgotten the connection.
const BUSY_PAUSES_MAX: u32 = 4;

/// Other errors, such as a lack of file descriptors, say nothing about the server.
fn is_refusal(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
    )
}

#[tokio::test]
async fn a_closed_port_fails_a_probe_but_an_idle_listener_and_a_local_error_do_not() {
    let probe = async |address: &str| {
        run(crate::net::TokioNet, address, Duration::from_mins(1), Subject::Host).await
    };
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    assert_eq!(probe(&address).await, ProbeResult::Refused);
    let _never_accepts = socket.listen(8).unwrap();
    assert_eq!(probe(&address).await, ProbeResult::Inconclusive);
    assert_eq!(probe("no port").await, ProbeResult::Inconclusive);
}

#[tokio::test(start_paused = true)]
async fn a_pause_of_the_prober_does_not_count() {
    let pause = Duration::from_secs(10);
    let answer = async {
        tokio::task::yield_now().await;
        tokio::time::advance(pause).await;
        sleep(STEP * 2).await;
    };
    assert_eq!(within(STEP * 4, answer).await, Some(()));
    assert_eq!(within(STEP * 4, sleep(STEP * 5)).await, None);
}
