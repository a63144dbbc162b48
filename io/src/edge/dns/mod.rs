//! The DNS server of the agent. It answers queries from the catalog.
//!
//! ```text
//!   udp ──┐                                      ┌── encode <── Answer <──┐
//!         ├──> Responder::respond ────────decode─┤                        │ tribune_api::dns
//!   tcp ──┘                                      └─────────── Question ───┘
//! ```
//!
//! The task that receives a question also answers it, from the newest view of its [`Source`] and without the
//! thread of the agent. If the answer needs another agent or a recursor, a separate task waits for it.
//!
//! # Where to start reading
//!
//! [`Responder::respond`] answers a packet, for both transports.

mod costly;
mod count;
mod encode;
pub(super) mod exchange;
mod recursor;
mod recursor_health;
mod responder;
pub(super) mod settings;
mod source;
pub mod srv;
mod tcp;
mod udp;
mod wire;

#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::task::JoinSet;

pub use self::recursor::Recursion;
pub use self::responder::Responder;
pub use self::settings::Settings;
pub use self::source::{Catalog, DnsView, Source};
pub use self::udp::Wildcard;
pub use self::wire::Transport;
use crate::limit::Connections;
use crate::net::{Listener as _, Net, Udp};

/// The maximum number of connections from one address. The server closes further ones at once.
const CONNECTIONS_PER_ADDRESS_MAX: usize = 1_024;

/// A running DNS server. Dropping it stops the server.
#[derive(Debug)]
pub struct Server {
    addr: SocketAddr,
    _tasks: JoinSet<()>,
}

impl Server {
    /// Starts a server at `addr` for TCP only. [`serve_udp`] answers UDP packets, on other threads. The
    /// server shares the total limit of `connections`.
    ///
    /// # Errors
    ///
    /// The server cannot listen at the address.
    pub async fn start<N: Net, S: Source>(
        net: &N,
        addr: SocketAddr,
        source: Arc<S>,
        connections: &Connections,
        seed: u64,
    ) -> io::Result<Self> {
        let limits = connections.share(CONNECTIONS_PER_ADDRESS_MAX);
        let listener = net.listen(addr).await?;
        let addr = listener.local_addr()?;
        let mut tasks = JoinSet::new();
        tasks.spawn(tcp::serve(listener, source, limits, seed));
        Ok(Self { addr, _tasks: tasks })
    }

    /// Returns the local address of the server.
    pub const fn local_addr(&self) -> SocketAddr {
        self.addr
    }
}

/// Answers the packets that arrive at `socket`, without end. Run it on its own thread with its own runtime.
/// Otherwise a packet may have to wait until another thread wakes up.
pub async fn serve_udp<U: Udp, S: Source>(socket: U, source: Arc<S>, seed: u64) {
    udp::serve(socket, Responder::new(source, seed)).await;
}

/// Like [`serve_udp`]. Each response comes from the address that its question was sent to.
pub async fn serve_wildcard<S: Source>(socket: Wildcard, source: Arc<S>, seed: u64) {
    udp::serve(socket, Responder::new(source, seed)).await;
}
