//! Waits for the next connection of a listener.

use std::net::SocketAddr;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::warn;
use tribune_base::time::Duration;

use crate::net::{Listener, Peer};

/// Returns the next connection and its origin, or `None` once `stop` is true. Meanwhile it collects the `tasks` that
/// have ended. `protocol` is for the log.
pub(super) async fn next<L: Listener>(
    listener: &mut L,
    protocol: &str,
    tasks: &mut JoinSet<()>,
    stop: &mut watch::Receiver<bool>,
) -> Option<(L::Stream, SocketAddr)> {
    while !*stop.borrow() {
        let accepted = tokio::select! {
            biased;
            _ = stop.changed() => break,
            _ = tasks.join_next(), if !tasks.is_empty() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, Peer { address })) => return Some((stream, address)),
            Err(error) => {
                // The process probably has too many open files. An immediate attempt would fail too.
                warn!(%error, "cannot accept an {protocol} connection");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
    None
}

/// The pause after a connection could not be accepted.
const RETRY: Duration = Duration::from_millis(100);
