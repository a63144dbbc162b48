//! TLS for the HTTP API.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, RawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::warn;
use tribune_base::time::Duration;

use super::agents::{HANDSHAKES_MAX, paced};
use super::trust::Trust;
use super::{Material, Settings, SettingsError, describe};
use crate::net::{Listener, Peer};
use crate::throttle::LogThrottle;

/// How an agent accepts HTTPS connections. The default refuses all.
#[derive(Clone, Debug, Default)]
pub struct Https(Option<Arc<ServerConfig>>);

/// Accepts connections with the newest settings.
#[derive(Debug)]
pub struct HttpsListener {
    listener: TcpListener,
    https: watch::Receiver<Https>,
    handshake_max: Duration,
    log_throttle: Arc<LogThrottle>,
    is_http2: bool,
}

/// A connection whose handshake runs when it is first used. So a slow client does not delay the listener, and
/// counts for the limits on connections.
pub struct Accepting {
    handshake: Option<Handshake>,
    stream: Option<Box<TlsStream<TcpStream>>>,
    descriptor: RawFd,
}

type Handshake = Pin<Box<dyn Future<Output = io::Result<TlsStream<TcpStream>>> + Send>>;

impl Https {
    /// Checks the settings.
    ///
    /// # Errors
    ///
    /// The material is invalid, or insufficient for the settings.
    pub fn new(settings: &Settings, material: &Material) -> Result<Self, SettingsError> {
        // A browser asks its user for a certificate, even if that is optional.
        let clients = if settings.verify_incoming {
            Trust::new(material, true)?.with_hints()
        } else {
            Trust::default()
        };
        Ok(Self(settings.server_config(
            material,
            Arc::new(clients),
            &[b"h2", b"http/1.1", b"http/1.0"],
        )?))
    }

    async fn accept(self, stream: TcpStream, is_http2: bool) -> io::Result<TlsStream<TcpStream>> {
        let mut config = self.0.ok_or_else(|| io::Error::other("this agent has no certificate"))?;
        if is_http2 {
            Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".into()];
        }
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        paced(&HANDSHAKES, async { start.into_stream(config).await }).await
    }
}

impl HttpsListener {
    /// A connection is closed if its handshake takes longer than `handshake_max`.
    pub fn new(
        listener: TcpListener,
        https: watch::Receiver<Https>,
        handshake_max: Duration,
    ) -> Self {
        Self { listener, https, handshake_max, log_throttle: Arc::default(), is_http2: false }
    }

    /// Offers only HTTP/2, as gRPC requires.
    #[must_use]
    pub fn for_http2(self) -> Self {
        Self { is_http2: true, ..self }
    }
}

impl Listener for HttpsListener {
    type Stream = Accepting;

    const HAS_TLS: bool = true;

    async fn accept(&self) -> io::Result<(Accepting, Peer)> {
        let (stream, peer) = Listener::accept(&self.listener).await?;
        let descriptor = stream.as_raw_fd();
        let accepted = self.https.borrow().clone().accept(stream, self.is_http2);
        let accepted = timeout(self.handshake_max, accepted);
        let protocol = if self.is_http2 { "xDS" } else { "HTTPS" };
        let (ip, log_throttle) = (peer.address.ip(), Arc::clone(&self.log_throttle));
        let handshake = async move {
            accepted.await?.inspect_err(|error| {
                // Health checks of load balancers close their connections without a handshake.
                if error.kind() != io::ErrorKind::UnexpectedEof
                    && log_throttle.is_due(&ip.to_string())
                {
                    let cause = error.get_ref().and_then(|it| it.downcast_ref());
                    let cause = cause.map_or_else(|| error.to_string(), describe);
                    warn!(%ip, "the TLS handshake of an {protocol} client failed: {cause}");
                }
            })
        };
        Ok((Accepting { handshake: Some(Box::pin(handshake)), stream: None, descriptor }, peer))
    }

    fn descriptor(stream: &Accepting) -> Option<RawFd> {
        Some(stream.descriptor)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl Accepting {
    fn poll_stream(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Pin<&mut TlsStream<TcpStream>>>> {
        if let Some(handshake) = &mut self.handshake {
            let accepted = ready!(handshake.as_mut().poll(cx));
            self.handshake = None;
            self.stream = Some(Box::new(accepted?));
        }
        let stream = self.stream.as_deref_mut().map(Pin::new);
        Poll::Ready(stream.ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}

impl AsyncRead for Accepting {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_stream(cx))?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Accepting {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_stream(cx))?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_stream(cx))?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A flush must not complete the handshake: a reader that waits for it would not be woken.
        self.stream.as_mut().map_or(Poll::Ready(Ok(())), |it| Pin::new(it).poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().map_or(Poll::Ready(Ok(())), |it| Pin::new(it).poll_shutdown(cx))
    }
}

static HANDSHAKES: Semaphore = Semaphore::const_new(HANDSHAKES_MAX);
