//! Connections to the HTTP API of the agent in this process. If the agent serves only HTTPS, its watches use
//! them, and need no certificate that the listener would accept.

use std::io;
use std::net::SocketAddr;
use std::sync::OnceLock;

use tokio::net::UnixStream;
use tokio::sync::{Mutex, mpsc};
use tribune_io::net::{Listener, Peer};

/// Accepts the connections. A process has at most one.
#[derive(Debug)]
pub struct OwnListener(Mutex<mpsc::Receiver<UnixStream>>);

impl OwnListener {
    pub fn install() -> Self {
        let (sender, receiver) = mpsc::channel(1);
        LISTENER.set(sender).expect("a process runs one agent");
        Self(Mutex::new(receiver))
    }
}

impl Listener for OwnListener {
    type Stream = UnixStream;

    async fn accept(&self) -> io::Result<(UnixStream, Peer)> {
        let stream = self.0.lock().await.recv().await.expect("the sender is static");
        Ok((stream, Peer { address: self.local_addr()? }))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 0).into())
    }
}

pub(super) async fn connect() -> io::Result<UnixStream> {
    let (client, server) = UnixStream::pair()?;
    let listener = LISTENER.get().ok_or(io::ErrorKind::ConnectionRefused)?;
    listener.send(server).await.or(Err(io::ErrorKind::ConnectionRefused))?;
    Ok(client)
}

static LISTENER: OnceLock<mpsc::Sender<UnixStream>> = OnceLock::new();
