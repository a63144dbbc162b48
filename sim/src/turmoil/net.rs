//! The simulated network, with the interface that the driver uses.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tribune_io::net::{Listener, Net, Peer, Udp};
use turmoil::net::{TcpListener, TcpStream, UdpSocket};

use super::links::{Links, Retransmission};
use super::tap::Tap;

/// The sockets of one simulated host. Clones belong to the same host.
#[derive(Clone, Debug, Default)]
pub struct TurmoilNet {
    connections: Arc<Mutex<Connections>>,
    /// Records its messages.
    tap: Tap,
    /// Its address, once it runs.
    ip: Option<IpAddr>,
    links: Links,
}

/// The connections of a host. In a crash, they close in the order in which they were opened.
///
/// The runtime alone would drop a host's tasks by numbers that it assigns across the whole process.
/// Other simulations in the process would then influence which peer notices the crash first.
#[derive(Debug, Default)]
struct Connections {
    made: u64,
    open: u64,
    /// Whether the host has crashed and some of its connections are not dropped yet.
    crashing: bool,
    /// The connections that were dropped since the crash, by number.
    dropped: BTreeMap<u64, TcpStream>,
}

/// A simulated connection.
#[derive(Debug)]
pub struct SimStream {
    number: u64,
    /// Invariant: `Some` until this value is dropped.
    stream: Option<TcpStream>,
    host: TurmoilNet,
    /// The local and the remote address.
    ends: Option<(SocketAddr, SocketAddr)>,
    /// The total numbers of bytes written and read.
    written: u64,
    read: u64,
    retransmission: Option<Retransmission>,
}

/// A simulated UDP socket.
#[derive(Debug)]
pub struct SimUdp {
    socket: UdpSocket,
    host: TurmoilNet,
}

/// A simulated TCP listener.
pub struct SimListener {
    listener: TcpListener,
    host: TurmoilNet,
}

impl TurmoilNet {
    /// Creates the network of a host whose messages `tap` records.
    pub fn tapped(tap: Tap) -> Self {
        Self { tap, ..Self::default() }
    }

    /// Returns the same network for a host that runs at `ip`.
    pub fn at(&self, ip: IpAddr) -> Self {
        Self { ip: Some(ip), ..self.clone() }
    }

    /// Returns the same network, whose messages pass over these links.
    pub(crate) fn over(self, links: &Links) -> Self {
        Self { links: links.clone(), ..self }
    }

    /// Prepares for a crash: all connections of the host are dropped next.
    pub fn crash(&self) {
        let mut connections = self.lock();
        connections.crashing = 0 < connections.open;
    }

    fn connection(&self, stream: TcpStream) -> SimStream {
        let mut connections = self.lock();
        connections.made += 1;
        connections.open += 1;
        let ends = stream.local_addr().ok().zip(stream.peer_addr().ok());
        let number = connections.made;
        let retransmission = ends.map(|(own, other)| self.links.receive_on((other.ip(), own.ip())));
        let (stream, host) = (Some(stream), self.clone());
        SimStream { number, stream, host, ends, written: 0, read: 0, retransmission }
    }

    fn reaches(&self, to: SocketAddr) -> bool {
        self.ip.is_none_or(|it| self.links.passes((it, to.ip())))
    }

    fn lock(&self) -> MutexGuard<'_, Connections> {
        self.connections.lock().expect("a simulation has one thread")
    }
}

impl Net for TurmoilNet {
    type Udp = SimUdp;
    type Listener = SimListener;
    type Stream = SimStream;

    async fn bind(&self, addr: SocketAddr) -> io::Result<SimUdp> {
        let socket = UdpSocket::bind(addr).await?;
        Ok(SimUdp { socket, host: self.clone() })
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<SimListener> {
        let listener = TcpListener::bind(addr).await?;
        Ok(SimListener { listener, host: self.clone() })
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let malformed = || io::Error::new(io::ErrorKind::InvalidInput, "no host:port");
        let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
        let port = port.parse().map_err(|_| malformed())?;
        Ok(vec![SocketAddr::new(turmoil::lookup(host), port)])
    }

    async fn connect(&self, addr: SocketAddr) -> io::Result<(SimStream, Peer)> {
        if let Some(ip) = self.ip {
            self.links.dial(ip, addr.ip()).await?;
        }
        let stream = self.connection(TcpStream::connect(addr).await?);
        if let Some((own, other)) = stream.ends {
            self.tap.connected(own, other);
        }
        Ok((stream, Peer { address: addr }))
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        let Some(stream) = self.stream.take() else { return };
        let mut connections = self.host.lock();
        connections.open -= 1;
        if !connections.crashing {
            return;
        }
        connections.dropped.insert(self.number, stream);
        if connections.open == 0 {
            connections.crashing = false;
            // A map drops its values in the order of their keys.
            drop(std::mem::take(&mut connections.dropped));
        }
    }
}

impl SimStream {
    fn pinned(&mut self) -> Pin<&mut TcpStream> {
        Pin::new(self.stream.as_mut().expect("the connection is open until it is dropped"))
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = match &mut *self {
            Self { stream: Some(stream), retransmission: Some(it), .. } => {
                it.poll_read(Pin::new(stream), context, buf)
            }
            other => other.pinned().poll_read(context, buf),
        };
        self.read += (buf.filled().len() - before) as u64;
        if let Some((own, other)) = self.ends {
            self.host.tap.read(other, own, self.read);
        }
        polled
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = self.pinned().poll_write(context, bytes);
        if let (Poll::Ready(Ok(len)), Some((own, other))) = (&polled, self.ends) {
            self.written += *len as u64;
            self.host.tap.wrote(own, other, self.written);
        }
        polled
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.pinned().poll_shutdown(context)
    }
}

impl Udp for SimUdp {
    async fn recv(&self, buf: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (len, from) = self.socket.recv_from(buf).await?;
        self.record_received(&buf[..len], from);
        Ok((len, from))
    }

    async fn send(&self, packet: &[u8], to: SocketAddr) -> io::Result<()> {
        self.host.tap.sent(self.host.ip, to, packet);
        if self.host.reaches(to) {
            self.socket.send_to(packet, to).await?;
        }
        Ok(())
    }

    fn try_recv(&self, buf: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (len, from) = self.socket.try_recv_from(buf)?;
        self.record_received(&buf[..len], from);
        Ok((len, from))
    }

    fn try_send(&self, packet: &[u8], to: SocketAddr) -> io::Result<()> {
        if self.host.reaches(to) {
            self.socket.try_send_to(packet, to)?;
        }
        self.host.tap.sent(self.host.ip, to, packet);
        Ok(())
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

impl SimUdp {
    fn record_received(&self, packet: &[u8], from: SocketAddr) {
        if let (Some(ip), Ok(own)) = (self.host.ip, self.socket.local_addr()) {
            self.host.tap.received(from.ip(), SocketAddr::new(ip, own.port()), packet);
        }
    }
}

impl Listener for SimListener {
    type Stream = SimStream;

    async fn accept(&self) -> io::Result<(SimStream, Peer)> {
        let (stream, address) = self.listener.accept().await?;
        Ok((self.host.connection(stream), Peer { address }))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
