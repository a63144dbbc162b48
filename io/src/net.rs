//! The interface between the agent and the network.
//!
//! The servers, gossip and the connections between agents are generic over [`Net`]. Production uses
//! [`TokioNet`], and the simulator has its own implementation. Health checks and queries to
//! recursors use the operating system's network directly. All of them open connections with `open`.

use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd as _, RawFd};
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UdpSocket, UnixListener, UnixStream};

/// A real or simulated network.
pub trait Net: Clone + Send + Sync + 'static {
    /// The type of socket that [`bind`](Self::bind) returns.
    type Udp: Udp;
    /// The type of listener that [`listen`](Self::listen) returns.
    type Listener: Listener<Stream = Self::Stream>;
    /// An accepted or an outgoing connection.
    type Stream: Stream;

    /// Opens a UDP socket at `addr`.
    fn bind(&self, addr: SocketAddr) -> impl Future<Output = io::Result<Self::Udp>> + Send;

    /// Listens for connections at `addr`.
    fn listen(&self, addr: SocketAddr) -> impl Future<Output = io::Result<Self::Listener>> + Send;

    /// Resolves `address`, which is `host:port`. A host name may have several addresses, and they
    /// may change.
    fn resolve(&self, address: &str) -> impl Future<Output = io::Result<Vec<SocketAddr>>> + Send;

    /// Connects to `addr`.
    fn connect(
        &self,
        addr: SocketAddr,
    ) -> impl Future<Output = io::Result<(Self::Stream, Peer)>> + Send;
}

/// The remote side of an outgoing or accepted connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Peer {
    /// Its address. Clients of a Unix socket have `0.0.0.0:0`.
    pub address: SocketAddr,
}

/// A byte stream between two hosts.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for T {}

/// A UDP socket.
pub trait Udp: Send + Sync + 'static {
    /// Waits for a packet, and returns its length and its sender. Bytes that do not fit into `buf`
    /// are lost.
    fn recv(&self, buf: &mut [u8]) -> impl Future<Output = io::Result<(usize, SocketAddr)>> + Send;

    /// Sends a packet.
    fn send(&self, packet: &[u8], to: SocketAddr) -> impl Future<Output = io::Result<()>> + Send;

    /// Receives a packet that has already arrived, or returns [`io::ErrorKind::WouldBlock`].
    fn try_recv(&self, buf: &mut [u8]) -> io::Result<(usize, SocketAddr)>;

    /// Sends a packet if that is possible without waiting, or returns
    /// [`io::ErrorKind::WouldBlock`].
    fn try_send(&self, packet: &[u8], to: SocketAddr) -> io::Result<()>;

    /// Sends one or more of the first `packets` like [`try_send`](Self::try_send), and returns their number. An
    /// error is that of the first packet. `packets` must not be empty.
    fn try_send_many(&self, packets: &[(Vec<u8>, SocketAddr)]) -> io::Result<usize> {
        self.try_send(&packets[0].0, packets[0].1).map(|()| 1)
    }

    /// Returns the local address of this socket.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A socket that accepts connections.
pub trait Listener: Send + 'static {
    /// The type of the accepted connections.
    type Stream;

    /// Whether its connections have the buffers of TLS.
    const HAS_TLS: bool = false;

    /// Waits for a connection, and returns it with its client.
    fn accept(&self) -> impl Future<Output = io::Result<(Self::Stream, Peer)>> + Send;

    /// Returns the local address of this listener.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Returns a connection as a socket of the operating system, if it is plain TCP.
    fn into_tcp(stream: Self::Stream) -> Result<TcpStream, Self::Stream> {
        Err(stream)
    }

    /// Returns the socket of the operating system that carries a connection, if it has one.
    fn descriptor(_stream: &Self::Stream) -> Option<RawFd> {
        None
    }
}

/// The operating system's network.
#[derive(Clone, Copy, Debug, Default)]
pub struct TokioNet;

impl Net for TokioNet {
    type Udp = UdpSocket;
    type Listener = TcpListener;
    type Stream = TcpStream;

    /// Several sockets may be bound to one address. The kernel distributes the packets among them.
    async fn bind(&self, addr: SocketAddr) -> io::Result<UdpSocket> {
        let socket = Socket::new(Domain::for_address(addr), Type::DGRAM, Some(Protocol::UDP))?;
        socket.set_reuse_port(true)?;
        include_ipv4(&socket, addr)?;
        socket.set_nonblocking(true)?;
        socket.bind(&addr.into())?;
        UdpSocket::from_std(socket.into())
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
        // Without this, a restarted agent could not listen until the old connections have left
        // `TIME_WAIT`.
        socket.set_reuse_address(true)?;
        include_ipv4(&socket, addr)?;
        socket.set_nonblocking(true)?;
        socket.bind(&addr.into())?;
        socket.listen(BACKLOG)?;
        TcpListener::from_std(socket.into())
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        crate::resolver::resolve(address).await
    }

    async fn connect(&self, addr: SocketAddr) -> io::Result<(TcpStream, Peer)> {
        Ok((open(addr).await?, Peer { address: addr }))
    }
}

/// Opens a TCP connection. All outgoing TCP connections of the process use this function.
pub(crate) async fn open(addr: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(addr).await?;
    configure(&stream)?;
    Ok(stream)
}

/// Makes `::` stand for both families, also on a system with another default.
fn include_ipv4(socket: &Socket, addr: SocketAddr) -> io::Result<()> {
    if addr.ip() == Ipv6Addr::UNSPECIFIED { socket.set_only_v6(false) } else { Ok(()) }
}

/// Returns where to listen for `addr`, which is one of `all`. `0.0.0.0` becomes `::`, which includes it, unless the
/// machine has no IPv6 or the others name an IPv6 address.
pub fn with_ipv6(addr: SocketAddr, mut all: impl Iterator<Item = SocketAddr>) -> SocketAddr {
    let is_wider = addr.ip() == Ipv4Addr::UNSPECIFIED
        && all.all(|it| it.is_ipv4())
        && std::net::UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    if is_wider { (Ipv6Addr::UNSPECIFIED, addr.port()).into() } else { addr }
}

/// Sets the options of each TCP connection. Without keepalives, a NAT may forget a blocking query.
pub(crate) fn configure(stream: &TcpStream) -> io::Result<()> {
    const PAUSE: Duration = Duration::from_secs(30);
    stream.set_nodelay(true)?;
    SockRef::from(stream)
        .set_tcp_keepalive(&TcpKeepalive::new().with_time(PAUSE).with_interval(PAUSE))
}

impl Udp for UdpSocket {
    async fn recv(&self, buf: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.recv_from(buf).await
    }

    async fn send(&self, packet: &[u8], to: SocketAddr) -> io::Result<()> {
        self.send_to(packet, to).await.map(drop)
    }

    fn try_recv(&self, buf: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.try_recv_from(buf)
    }

    fn try_send(&self, packet: &[u8], to: SocketAddr) -> io::Result<()> {
        self.try_send_to(packet, to).map(drop)
    }

    fn try_send_many(&self, packets: &[(Vec<u8>, SocketAddr)]) -> io::Result<usize> {
        crate::platform::udp::send(self, packets)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

impl Listener for TcpListener {
    type Stream = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, Peer)> {
        let (stream, mut address) = self.accept().await?;
        address.set_ip(address.ip().to_canonical());
        configure(&stream)?;
        Ok((stream, Peer { address }))
    }

    fn into_tcp(stream: TcpStream) -> Result<TcpStream, TcpStream> {
        Ok(stream)
    }

    fn descriptor(stream: &TcpStream) -> Option<RawFd> {
        Some(stream.as_raw_fd())
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }
}

/// A Unix socket, for clients on the same machine. These clients have no IP address.
impl Listener for UnixListener {
    type Stream = UnixStream;

    async fn accept(&self) -> io::Result<(UnixStream, Peer)> {
        let (stream, _) = self.accept().await?;
        Ok((stream, Peer { address: UNIX_ADDRESS }))
    }

    fn descriptor(stream: &UnixStream) -> Option<RawFd> {
        Some(stream.as_raw_fd())
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(UNIX_ADDRESS)
    }
}

/// The address that stands for a Unix socket and its clients.
const UNIX_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The maximum number of connections that wait to be accepted.
const BACKLOG: i32 = 4_096;
