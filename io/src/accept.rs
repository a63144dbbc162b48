//! The accept loop of all listeners.

use std::net::SocketAddr;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::warn;
use tribune_base::time::Duration;

use crate::net::{Listener, Peer};

/// A listener and the tasks of its connections. Dropping it closes them.
pub(crate) struct Acceptor<L> {
    listener: L,
    /// For the log.
    protocol: &'static str,
    tasks: JoinSet<()>,
}

impl<L: Listener> Acceptor<L> {
    pub(crate) fn new(listener: L, protocol: &'static str) -> Self {
        Self { listener, protocol, tasks: JoinSet::new() }
    }

    /// Returns the next connection and its origin.
    pub(crate) async fn next(&mut self) -> (L::Stream, SocketAddr) {
        loop {
            let accepted = tokio::select! {
                biased;
                _ = self.tasks.join_next(), if !self.tasks.is_empty() => continue,
                accepted = self.listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, Peer { address })) => return (stream, address),
                Err(error) => {
                    // The process probably has too many open files. An immediate attempt would fail too.
                    warn!(%error, protocol = self.protocol, "cannot accept a connection");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    /// Like [`next`](Self::next). Returns `None` once `stop` is true.
    pub(crate) async fn next_until(
        &mut self,
        stop: &mut watch::Receiver<bool>,
    ) -> Option<(L::Stream, SocketAddr)> {
        tokio::select! {
            biased;
            _ = stop.wait_for(|it| *it) => None,
            accepted = self.next() => Some(accepted),
        }
    }

    pub(crate) fn connections(&self) -> usize {
        self.tasks.len()
    }

    pub(crate) fn spawn(&mut self, connection: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(connection);
    }

    /// Waits for the end of all connections.
    pub(crate) async fn drain(mut self) {
        while self.tasks.join_next().await.is_some() {}
    }
}

/// The pause after a connection could not be accepted.
const RETRY: Duration = Duration::from_millis(100);
