//! A thread that accepts the connections of other agents, and answers their [probes](super::probe).
//!
//! It needs no disk, no log and no other thread, so it answers as long as the process runs. All other connections
//! go to the agent's thread, which applies the limits and does the handshake.

use std::net::SocketAddr;
use std::{io, thread};

use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Builder;
use tokio::sync::{Mutex, mpsc};
use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;
use tribune_base::time::Duration;

use super::strangers::Strangers;
use crate::accept::Acceptor;
use crate::net::{Listener, Net, Peer, TokioNet};

/// The operating system's network, with a [`Port`] as its listener.
#[derive(Clone, Copy, Debug)]
pub struct AgentNet;

/// A listener for other agents.
#[derive(Debug)]
pub struct Port(Source);

#[derive(Debug)]
enum Source {
    Socket(TcpListener),
    Reception(SocketAddr, Mutex<mpsc::Receiver<Arrival>>),
}

type Arrival = io::Result<(std::net::TcpStream, Peer)>;

impl Port {
    /// Moves the sockets of `ports` to a thread that answers probes, and ends when the returned ports are dropped.
    /// At each port, `waiting_max` connections may wait for the agent's thread. Further ones are closed.
    ///
    /// # Errors
    ///
    /// The thread cannot be started.
    pub fn answering_probes(ports: Vec<Self>, waiting_max: usize) -> io::Result<Vec<Self>> {
        let (mut moved, mut sockets) = (Vec::new(), Vec::new());
        for port in ports {
            let Source::Socket(socket) = port.0 else {
                moved.push(port);
                continue;
            };
            let (arrivals, queue) = mpsc::channel(waiting_max.max(1));
            moved.push(Self(Source::Reception(socket.local_addr()?, Mutex::new(queue))));
            sockets.push((socket.into_std()?, arrivals));
        }
        let (report, started) = std::sync::mpsc::channel();
        let run = move |report: &std::sync::mpsc::Sender<io::Result<()>>| {
            Builder::new_current_thread().enable_all().build()?.block_on(async {
                let mut tasks = JoinSet::new();
                for (socket, arrivals) in sockets {
                    tasks.spawn(receive(TcpListener::from_std(socket)?, arrivals));
                }
                _ = report.send(Ok(()));
                tasks.join_all().await;
                Ok(())
            })
        };
        let thread = thread::Builder::new().name("reception".into()).stack_size(STACK_LEN);
        thread.spawn(move || report.send(run(&report)))?;
        started.recv().map_err(io::Error::other)?.map(|()| moved)
    }
}

/// Accepts connections until the agent stops.
async fn receive(socket: TcpListener, arrivals: mpsc::Sender<Arrival>) {
    let (mut acceptor, silent) = (Acceptor::new(socket, "RPC"), Strangers::default());
    loop {
        let (stream, address) = tokio::select! {
            biased;
            () = arrivals.closed() => return,
            accepted = acceptor.next() => accepted,
        };
        if arrivals.max_capacity() <= acceptor.connections() {
            silent.close_oldest().await;
        }
        acceptor.spawn(sort(stream, Peer { address }, silent.clone(), arrivals.clone()));
        yield_now().await;
    }
}

/// Closes the connection if it is a probe, and passes it on otherwise.
async fn sort(stream: TcpStream, peer: Peer, silent: Strangers, to: mpsc::Sender<Arrival>) {
    let first = silent.run(timeout(SILENT_MAX, stream.peek(&mut [0]))).await;
    if !matches!(first, Some(Ok(Ok(0) | Err(_)))) {
        _ = to.try_send(stream.into_std().map(|it| (it, peer)));
    }
}

impl Listener for Port {
    type Stream = TcpStream;

    async fn accept(&self) -> io::Result<(TcpStream, Peer)> {
        match &self.0 {
            Source::Socket(socket) => Listener::accept(socket).await,
            Source::Reception(_, queue) => {
                let arrival = queue.lock().await.recv().await;
                let (stream, peer) = arrival.ok_or(io::ErrorKind::BrokenPipe)??;
                Ok((TcpStream::from_std(stream)?, peer))
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            Source::Socket(socket) => socket.local_addr(),
            Source::Reception(addr, _) => Ok(*addr),
        }
    }
}

impl Net for AgentNet {
    type Udp = UdpSocket;
    type Listener = Port;
    type Stream = TcpStream;

    async fn bind(&self, addr: SocketAddr) -> io::Result<UdpSocket> {
        TokioNet.bind(addr).await
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<Port> {
        TokioNet.listen(addr).await.map(|it| Port(Source::Socket(it)))
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        TokioNet.resolve(address).await
    }

    async fn connect(&self, addr: SocketAddr) -> io::Result<(TcpStream, Peer)> {
        TokioNet.connect(addr).await
    }
}

/// A connection that is silent for so long is no probe.
const SILENT_MAX: Duration = Duration::from_millis(500);

/// A limit of the process's memory counts the whole stack.
const STACK_LEN: usize = 256 << 10;
