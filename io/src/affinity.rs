//! Moves connections to the thread of a client agent while their requests only pass through that thread.
//!
//! A request that a server answers goes from the thread of its connection to the agent's thread, and back. Waking these
//! threads takes longer than all other work for the request. So after a few such requests, the connection's task and
//! its socket move to the agent's thread.
//!
//! That thread also answers gossip, so connections return to the edge before any long work, and under load.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tribune_base::time::Duration;

use crate::admission::lock;

/// The thread of a client agent.
#[derive(Debug)]
pub(crate) struct AgentThread {
    runtime: Handle,
    /// One for each connection that may be there.
    permits: Semaphore,
    /// The number of [`Relay`] values.
    relays: AtomicUsize,
    started: Instant,
    /// Until so many seconds after `started`, all connections stay at the edge.
    busy_until: AtomicU64,
}

/// A relayed request in progress.
pub(crate) struct Relay<'a>(&'a AgentThread);

/// Where one connection runs.
#[derive(Default)]
struct Placement {
    /// How many requests in a row were only relayed.
    relayed: AtomicU8,
    is_on_agent_thread: AtomicBool,
}

/// The future of a connection, which a task of either runtime polls.
type Connection = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A socket that the thread of its connection waits for.
pub(crate) struct Socket {
    /// `None` after a failed move.
    stream: Option<TcpStream>,
    is_on_agent_thread: bool,
    placement: Arc<Placement>,
    agent_runtime: Handle,
}

tokio::task_local!(static PLACEMENT: Arc<Placement>);

/// Moves the current connection to the edge, unless it is there. It stays until its next requests are only relayed.
async fn leave() {
    let must_wait = |placement: &Arc<Placement>| {
        // Under load, each request comes here, and a write would move this memory between processors.
        if placement.relayed.load(Relaxed) != 0 {
            placement.relayed.store(0, Relaxed);
        }
        placement.is_on_agent_thread.load(Relaxed)
    };
    // This needs no waker, because the edge polls a connection when it gets it back.
    poll_fn(|_| {
        if PLACEMENT.try_with(must_wait) == Ok(true) { Poll::Pending } else { Poll::Ready(()) }
    })
    .await;
}

impl AgentThread {
    /// The thread of the current runtime.
    pub(crate) fn current() -> Self {
        let (relays, busy_until) = Default::default();
        let permits = Semaphore::new(CONNECTIONS_MAX);
        Self { runtime: Handle::current(), permits, relays, started: Instant::now(), busy_until }
    }

    /// Begins a request of the current connection. Unless it `is_relayed` beside few others, it continues at the edge.
    pub(crate) async fn begin(&self, is_relayed: impl FnOnce() -> bool) -> Option<Relay<'_>> {
        let now = self.started.elapsed().as_secs();
        if self.busy_until.load(Relaxed) <= now && is_relayed() {
            let relay = Relay(self);
            if self.relays.fetch_add(1, Relaxed) < RELAYS_MAX {
                return Some(relay);
            }
            self.busy_until.store(now + BUSY_SECONDS, Relaxed);
        }
        leave().await;
        None
    }

    /// Runs a connection to its end. Call this in a task of the edge.
    pub(crate) async fn run<F>(&self, stream: TcpStream, serve: impl FnOnce(Socket) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let placement = Arc::new(Placement::default());
        let socket = Socket {
            stream: Some(stream),
            is_on_agent_thread: false,
            placement: Arc::clone(&placement),
            agent_runtime: self.runtime.clone(),
        };
        let mut connection: Connection =
            Box::pin(PLACEMENT.scope(Arc::clone(&placement), serve(socket)));
        loop {
            let at_edge = poll_fn(|cx| match connection.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(None),
                Poll::Pending if !placement.is_relaying() => Poll::Pending,
                Poll::Pending => match self.permits.try_acquire() {
                    Ok(permit) => Poll::Ready(Some(permit)),
                    Err(_) => Poll::Pending,
                },
            });
            let Some(_permit) = at_edge.await else { return };
            let Some(returned) = Box::pin(self.lend(connection, &placement)).await else { return };
            connection = returned;
        }
    }

    /// Runs a connection on the agent's thread for a while. Returns it, unless it has ended there.
    async fn lend(&self, connection: Connection, placement: &Arc<Placement>) -> Option<Connection> {
        let lent = Arc::new(Mutex::new(Some(connection)));
        let (edge, own_lent, own_placement) =
            (Handle::current(), Arc::clone(&lent), Arc::clone(placement));
        let while_relaying = poll_fn(move |cx| {
            // Timers and tasks that the connection starts must outlive the agent's runtime.
            let _edge = edge.enter();
            let mut connection = lock(&own_lent);
            connection.take_if(|it| it.as_mut().poll(cx).is_ready());
            let stays = connection.is_some() && own_placement.is_relaying();
            if stays { Poll::Pending } else { Poll::Ready(()) }
        });
        placement.is_on_agent_thread.store(true, Relaxed);
        let mut task = JoinSet::new();
        task.spawn_on(while_relaying, &self.runtime);
        // The task also ends if the agent stops. The connection then still sends its response.
        _ = timeout(STAY_MAX, task.join_next()).await;
        let connection = lock(&lent).take();
        placement.is_on_agent_thread.store(false, Relaxed);
        placement.relayed.store(0, Relaxed);
        connection
    }
}

impl Relay<'_> {
    /// The request has got its response. A long one is sent from the edge.
    pub(crate) async fn finish(self, is_long: bool) {
        if is_long {
            return leave().await;
        }
        _ = PLACEMENT.try_with(|it| {
            it.relayed.store(it.relayed.load(Relaxed).saturating_add(1), Relaxed);
        });
    }
}

impl Drop for Relay<'_> {
    fn drop(&mut self) {
        self.0.relays.fetch_sub(1, Relaxed);
    }
}

impl Placement {
    fn is_relaying(&self) -> bool {
        RELAYED_MIN <= self.relayed.load(Relaxed)
    }
}

impl Socket {
    /// The stream, registered with the runtime that now has its connection.
    fn stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        let is_on_agent_thread = self.placement.is_on_agent_thread.load(Relaxed);
        if self.is_on_agent_thread != is_on_agent_thread
            && let Some(stream) = self.stream.take()
        {
            self.is_on_agent_thread = is_on_agent_thread;
            let _runtime = is_on_agent_thread.then(|| self.agent_runtime.enter());
            self.stream = Some(TcpStream::from_std(stream.into_std()?)?);
        }
        self.stream.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(cx)
    }
}

/// After so many relayed requests in a row, a connection moves. One that has a single request would gain nothing.
const RELAYED_MIN: u8 = 2;

/// The most connections on the agent's thread. If all of them wake at once, gossip waits for about a millisecond.
const CONNECTIONS_MAX: usize = 64;

/// More relayed requests at once share their wake-ups, and gain more from the threads of the edge.
const RELAYS_MAX: usize = 8;

/// After such a load, no connection moves for up to this time. Moving back and forth would cost more than it saves.
const BUSY_SECONDS: u64 = 2;

/// A connection returns after this time, so that idle ones make room, and none stays at a thread that hangs.
const STAY_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
