//! Probes the port of a server. The operating system accepts a connection even while the server's process
//! does not run, so a probe has no handshake.

use std::io::{self, ErrorKind};

use tribune_base::time::Duration;
use tribune_raft::ProbeResult;

use crate::net::Net;

/// Connects to `address`, which is `host:port`. The probe fails only if all addresses of the host do.
pub(super) async fn run(net: impl Net, address: &str, timeout: Duration) -> ProbeResult {
    let mut result = ProbeResult::Inconclusive;
    for addr in net.resolve(address).await.unwrap_or_default() {
        match tokio::time::timeout(timeout, net.connect(addr)).await {
            Err(_) => result = ProbeResult::TimedOut,
            Ok(Err(error)) if is_refusal(&error) => {
                if result != ProbeResult::TimedOut {
                    result = ProbeResult::Refused;
                }
            }
            Ok(_) => return ProbeResult::Inconclusive,
        }
    }
    result
}

/// Other errors, such as a lack of file descriptors, say nothing about the server.
fn is_refusal(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
    )
}

#[tokio::test]
async fn a_closed_port_fails_a_probe_but_an_idle_listener_and_a_local_error_do_not() {
    let probe =
        async |address: &str| run(crate::net::TokioNet, address, Duration::from_mins(1)).await;
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    assert_eq!(probe(&address).await, ProbeResult::Refused);
    let _never_accepts = socket.listen(8).unwrap();
    assert_eq!(probe(&address).await, ProbeResult::Inconclusive);
    assert_eq!(probe("no port").await, ProbeResult::Inconclusive);
}
