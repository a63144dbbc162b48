//! UDP checks, for services that need not respond.
//!
//! A check is critical if its name has no address within the timeout. After a refusal, it tries the first address of
//! the other family, so `localhost` reaches both IPv4 and IPv6.

use std::io;
use std::net::SocketAddr;

use tokio::net::UdpSocket;
use tokio::time::{self, Instant};
use tribune_base::time::Duration;
use tribune_local::CheckOutcome;

use super::{critical, passing};
use crate::tls::{lookup, reason};

/// Sends a packet to `address`. The check is critical if the address cannot be resolved, or if the network
/// reports an error, for example that no process listens there. Otherwise it passes, even without a response.
pub(super) async fn run(address: &str, timeout: Duration) -> CheckOutcome {
    let began = Instant::now();
    let addrs = match time::timeout(timeout, lookup(address)).await {
        Ok(Ok(addrs)) => addrs,
        Ok(Err(error)) => return critical(error.to_string()),
        Err(_) => return critical(format!("dial udp {address}: lookup: i/o timeout")),
    };
    let mut errors = Vec::new();
    for addr in first_of_each_family(&addrs) {
        let wait = timeout.saturating_sub(began.elapsed()).max(timeout.min(WAIT_MIN));
        match exchange(addr, wait).await {
            Ok(()) => return passing(format!("UDP connect {address}: Success")),
            Err(error) => errors.push(format!("UDP {addr}: {}", reason(&error))),
        }
    }
    critical(errors.join("; "))
}

/// Silence counts as a success. So among many hosts, one that is unreachable would let a dead service pass.
fn first_of_each_family(addrs: &[SocketAddr]) -> Vec<SocketAddr> {
    let Some(first) = addrs.first() else { return Vec::new() };
    let other = addrs.iter().find(|it| it.is_ipv4() != first.is_ipv4());
    [first].into_iter().chain(other).copied().collect()
}

/// Sends a packet, and waits for a response or a network error.
async fn exchange(addr: SocketAddr, wait: Duration) -> io::Result<()> {
    let any: SocketAddr = if addr.is_ipv4() { ([0; 4], 0).into() } else { ([0; 16], 0).into() };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(addr).await?;
    socket.send(b"\0").await?;
    match time::timeout(wait, socket.recv(&mut [0])).await {
        Ok(received) => received.map(drop),
        Err(_) => socket.take_error()?.map_or(Ok(()), Err),
    }
}

/// A refusal has this time to arrive, also if the lookup has taken nearly all of the timeout.
const WAIT_MIN: Duration = Duration::from_millis(250);

#[test]
fn only_the_first_address_of_each_family_is_tried() {
    let addrs = ["[::1]:1", "[::2]:1", "10.0.0.1:1", "10.0.0.2:1"].map(|it| it.parse().unwrap());
    assert_eq!(first_of_each_family(&addrs), [addrs[0], addrs[2]]);
    assert_eq!(first_of_each_family(&addrs[2..]), [addrs[2]]);
}
