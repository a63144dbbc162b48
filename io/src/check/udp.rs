//! UDP checks, for services that need not respond.

use std::io;
use std::net::SocketAddr;

use tokio::net::UdpSocket;
use tokio::time;
use tribune_base::time::Duration;
use tribune_local::CheckOutcome;

use super::{critical, passing};
use crate::tls::{lookup, reason};

/// Sends a packet to `address`. The check is critical if the address cannot be resolved, or if the network
/// reports an error, for example that no process listens there. Otherwise it passes, even without a response.
pub(super) async fn run(address: &str, timeout: Duration) -> CheckOutcome {
    let exchange = async {
        let addrs = lookup(address).await.map_err(|error| error.to_string())?;
        let addr = *addrs.first().ok_or_else(|| format!("lookup {address}: no such host"))?;
        let explain = |error: io::Error| format!("UDP {addr}: {}", reason(&error));
        exchange(addr).await.map_err(explain)
    };
    match time::timeout(timeout, exchange).await {
        Ok(Err(error)) => critical(error),
        Ok(Ok(())) | Err(_) => passing(format!("UDP connect {address}: Success")),
    }
}

/// Sends a packet, and waits for a response or a network error.
async fn exchange(addr: SocketAddr) -> io::Result<()> {
    let any: SocketAddr = if addr.is_ipv4() { ([0; 4], 0).into() } else { ([0; 16], 0).into() };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(addr).await?;
    socket.send(b"\0").await?;
    socket.recv(&mut [0]).await.map(drop)
}
