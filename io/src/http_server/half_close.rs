//! What a connection does after its client has ended its input.
//!
//! A client that has given up looks the same as one that only has no more to send, such as `nc`. So the requests go on,
//! and the connection *probes* the client: it writes bytes that mean nothing to a client that still reads.
//! The machine of a client that has gone answers with a reset, and the next write fails.

use std::os::fd::RawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::task::{Context, Poll, ready};

use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tribune_base::time::Duration;

use crate::platform::socket::is_readable;

/// The requests in progress on a connection.
#[derive(Default)]
pub(super) struct Requests {
    socket: Option<RawFd>,
    /// How many have begun on this connection.
    begun: AtomicU64,
    /// The number of those that wait for no change, and of those that may.
    short: AtomicUsize,
    waiting: AtomicUsize,
    /// Whether the response to the newest one still lacks its head.
    lacks_head: AtomicBool,
    has_input_ended: AtomicBool,
}

/// A request is in progress until this is dropped.
pub(super) struct OpenRequest {
    requests: Arc<Requests>,
    may_wait: bool,
}

/// The time after the end of the input.
pub(super) struct HalfClose {
    waiting_ends: Pin<Box<Sleep>>,
    next_probe: Pin<Box<Sleep>>,
    probes: usize,
}

tokio::task_local!(static REQUESTS: Arc<Requests>);

/// Whether the client of the current task's request has ended its input, and so may have gone.
pub(crate) fn has_input_ended() -> bool {
    REQUESTS.try_with(|it| it.has_input_ended.load(Relaxed)).unwrap_or(false)
}

/// Waits until the connection of the current task has read all that its client has sent, so that it knows whether the
/// client has given up. After a stall, the runtime may learn of that later than of the agent's reply.
pub(crate) async fn await_input_read() {
    let socket = REQUESTS.try_with(|it| it.socket).ok().flatten();
    for _ in 0..READ_PAUSES_MAX {
        if has_input_ended() || !socket.is_some_and(is_readable) {
            break;
        }
        sleep(Duration::from_millis(1)).await;
    }
    // hyper now drops the request if its stream is reset.
    tokio::task::yield_now().await;
}

/// Runs a request whose connection has ended.
pub(crate) fn without_client<F: Future>(request: F) -> impl Future<Output = F::Output> {
    Arc::new(Requests { has_input_ended: true.into(), ..Requests::default() }).scope(request)
}

impl Requests {
    pub(super) fn on(socket: Option<RawFd>) -> Arc<Self> {
        Arc::new(Self { socket, ..Self::default() })
    }

    pub(super) fn begin(self: &Arc<Self>, may_wait: bool) -> OpenRequest {
        self.begun.fetch_add(1, Relaxed);
        self.count(may_wait).fetch_add(1, Relaxed);
        self.lacks_head.store(true, Relaxed);
        OpenRequest { requests: Arc::clone(self), may_wait }
    }

    /// Runs the task of the connection or of one of its streams, for [`has_input_ended`].
    pub(super) fn scope<F: Future>(self: Arc<Self>, task: F) -> impl Future<Output = F::Output> {
        REQUESTS.scope(self, task)
    }

    pub(super) fn lacks_head(&self) -> bool {
        self.lacks_head.load(Relaxed)
    }

    pub(super) fn begun(&self) -> u64 {
        self.begun.load(Relaxed)
    }

    const fn count(&self, may_wait: bool) -> &AtomicUsize {
        if may_wait { &self.waiting } else { &self.short }
    }
}

impl OpenRequest {
    pub(super) fn on_head(&self) {
        self.requests.lacks_head.store(false, Relaxed);
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.requests.count(self.may_wait).fetch_sub(1, Relaxed);
    }
}

impl HalfClose {
    /// The last bytes have arrived at `read_at`.
    pub(super) fn new(read_at: Instant, requests: &Requests) -> Self {
        requests.has_input_ended.store(true, Relaxed);
        let after = |time| Box::pin(sleep_until(read_at + time));
        Self { waiting_ends: after(WAIT_MAX), next_probe: after(FIRST_PROBE), probes: 0 }
    }

    /// Whether the client gets a response yet.
    pub(super) fn is_owed(&mut self, cx: &mut Context<'_>, requests: &Requests) -> bool {
        requests.short.load(Relaxed) != 0
            || requests.waiting.load(Relaxed) != 0
                && self.waiting_ends.as_mut().poll(cx).is_pending()
    }

    /// Is ready when the next probe is due.
    pub(super) fn poll_probe(&mut self, cx: &mut Context<'_>, requests: &Requests) -> Poll<()> {
        // A request that waits for a change usually ends unanswered, and its client should get no bytes then.
        if requests.short.load(Relaxed) == 0 {
            ready!(self.waiting_ends.as_mut().poll(cx));
        }
        // A machine resets a connection of its own before the write returns, so the second probe needs no pause.
        if self.probes != 1 {
            ready!(self.next_probe.as_mut().poll(cx));
            let pause = PAUSES[self.probes.saturating_sub(1).min(PAUSES.len() - 1)];
            self.next_probe.as_mut().reset(Instant::now() + pause);
        }
        self.probes += 1;
        Poll::Ready(())
    }
}

/// A client that never stops sending is still there.
const READ_PAUSES_MAX: usize = 250;

/// A response that is ready by then arrives in one piece.
const FIRST_PROBE: Duration = Duration::from_millis(100);

/// The pauses between the later probes. The last one is repeated.
const PAUSES: [Duration; 5] = [
    Duration::from_millis(10),
    Duration::from_millis(90),
    Duration::from_millis(400),
    Duration::from_millis(700),
    Duration::from_millis(1_000),
];

/// A request that may wait, and need not, has its response within this time.
const WAIT_MAX: Duration = Duration::from_millis(500);
