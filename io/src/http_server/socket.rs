//! The stream that hyper reads and writes.

use std::borrow::Cow;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::{Pin, pin};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tribune_api::memory::{CONNECTION_LEN, Purpose, Rank};
use tribune_base::time::Duration;
use tribune_core::admission::{CHECK_INTERVAL, Reader};

use super::Connection;
use super::escape::Escaper;
use crate::admission::{MemoryBudget, Reservation};
use crate::net::Stream;

/// A connection with escaped targets. It fails if a head is late or finds no memory, or if its client stops reading.
pub(super) struct Socket<'a, E> {
    pub(super) stream: Pin<Box<dyn Stream>>,
    pub(super) escaper: E,
    settings: &'a Connection<'a>,
    /// Escaped bytes that hyper has not taken yet.
    unread: Bytes,
    /// For hyper's read buffer, which grows with long reads and long heads, and never shrinks.
    growth: Reservation,
    /// The number of an incomplete head, and its deadline. hyper's timer would also end an idle connection.
    head_deadline: Option<(u64, Pin<Box<Sleep>>)>,
    stall: Stall,
    pub(super) pending: Arc<PendingResponse>,
    /// When the last bytes have arrived.
    read_at: Instant,
    /// After the end of the input: the time in which a request that may wait can still get its response.
    grace: Option<Pin<Box<Sleep>>>,
    /// After the end of the input: how often hyper has asked for more since it last wrote.
    idle_polls: Option<u8>,
    /// How many bytes are written, until those in [`Escaper::ZEROED`] are.
    written: usize,
}

/// The response in progress on a connection.
#[derive(Default)]
pub(super) struct PendingResponse {
    /// Whether its request may wait for long.
    may_wait: AtomicBool,
}

impl PendingResponse {
    /// A response is in progress until the result is dropped.
    pub(super) fn begin(self: &Arc<Self>, may_wait: bool) -> Weak<Self> {
        self.may_wait.store(may_wait, Relaxed);
        Arc::downgrade(self)
    }
}

/// Watches a client while it takes fewer bytes than there are for it.
#[derive(Default)]
pub(super) struct Stall(Option<(Reader, Pin<Box<Sleep>>)>);

impl Stall {
    pub(super) fn on_progress(&mut self, budget: &MemoryBudget) {
        self.0.iter_mut().for_each(|it| it.0.on_progress(budget.mark()));
    }

    /// Is ready when the client is dropped.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, budget: &MemoryBudget) -> Poll<io::Error> {
        let begin = || (Reader::new(budget.mark()), Box::pin(sleep(CHECK_INTERVAL)));
        let (reader, check) = self.0.get_or_insert_with(begin);
        loop {
            ready!(check.as_mut().poll(cx));
            if budget.ask(|it, now| it.drops_reader(now, reader)) {
                return Poll::Ready(io::Error::new(
                    ErrorKind::TimedOut,
                    "the client does not read",
                ));
            }
            check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        }
    }
}

impl<'a, E: Escaper> Socket<'a, E> {
    /// The `first` bytes of the stream are read already.
    pub(super) fn new(
        settings: &'a Connection<'a>,
        stream: Pin<Box<dyn Stream>>,
        first: Vec<u8>,
    ) -> Self {
        let mut escaper = E::default();
        Self {
            stream,
            unread: escaper.escape(&first).into_owned().into(),
            escaper,
            settings,
            growth: settings.budget.record(Purpose::Connections, 0),
            head_deadline: None,
            stall: Stall::default(),
            pending: Arc::default(),
            read_at: Instant::now(),
            grace: None,
            idle_polls: None,
            written: 0,
        }
    }

    fn poll_head_deadline(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let head = self.escaper.head();
        self.head_deadline.take_if(|it| it.0 != head.number);
        if head.len == 0 {
            return Poll::Pending;
        }
        let begin = || (head.number, Box::pin(sleep(self.settings.timeouts.head)));
        ready!(self.head_deadline.get_or_insert_with(begin).1.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(ErrorKind::TimedOut, "the head of a request is late")))
    }

    /// At the end of the input, hyper cancels its request. But `nc` and its like end their input and still read. So hyper
    /// learns of the end only when it has nothing to write, and owes no response.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let is_idle = self.stall.0.is_none() && !self.owes_response(cx);
        let polls = self.idle_polls.get_or_insert(0);
        if *polls == IDLE_POLLS_MAX {
            return Poll::Ready(Ok(()));
        }
        if is_idle {
            *polls += 1;
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Whether a client that has ended its input gets a response yet. It may also have gone, so no request may wait for long.
    fn owes_response(&mut self, cx: &mut Context<'_>) -> bool {
        if Arc::weak_count(&self.pending) == 0 || self.escaper.is_within_request() {
            return false;
        }
        let begin = || Box::pin(sleep_until(self.read_at + GRACE));
        !self.pending.may_wait.load(Relaxed)
            || self.grace.get_or_insert_with(begin).as_mut().poll(cx).is_pending()
    }

    /// Writes bytes that come before the end of [`Escaper::ZEROED`].
    fn poll_write_first(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut bytes = bufs.iter().find(|it| !it.is_empty()).map_or(Vec::new(), |it| it.to_vec());
        for (at, byte) in (self.written..E::ZEROED.end).zip(&mut bytes) {
            if E::ZEROED.contains(&at) {
                *byte = 0;
            }
        }
        let len = ready!(self.stream.as_mut().poll_write(cx, &bytes))?;
        self.written += len;
        Poll::Ready(Ok(len))
    }

    fn on_write<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_pending() {
            return self.stall.poll(cx, self.settings.budget).map(Err);
        }
        self.stall.on_progress(self.settings.budget);
        if let Some(polls @ ..IDLE_POLLS_MAX) = &mut self.idle_polls {
            *polls = 0;
            cx.waker().wake_by_ref();
        }
        result
    }
}

impl<E: Escaper> AsyncRead for Socket<'_, E> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, start) = (self.get_mut(), buf.filled().len());
        while this.unread.is_empty() {
            if this.idle_polls.is_none() {
                match pin!((&mut this.stream).take(READ_LEN_MAX)).poll_read(cx, buf) {
                    Poll::Pending => return this.poll_head_deadline(cx),
                    // HTTP shows by itself whether a request is whole, so TLS may end without `close_notify`.
                    Poll::Ready(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => {}
                    Poll::Ready(result) => result?,
                }
            }
            let read = &buf.filled()[start..];
            if read.is_empty() {
                return this.poll_end(cx);
            }
            this.read_at = Instant::now();
            if CONNECTION_LEN / 2 <= read.len() {
                this.growth.raise_to(2 * read.len());
            }
            let escaped = this.escaper.escape(read);
            if let len @ CONNECTION_LEN.. = this.escaper.head().len {
                this.growth.grow_to(Rank::Urgent, 2 * len).map_err(io::Error::other)?;
            }
            let Cow::Owned(escaped) = escaped else { return Poll::Ready(Ok(())) };
            this.unread = escaped.into();
            buf.set_filled(start);
        }
        buf.put_slice(&this.unread.split_to(buf.remaining().min(this.unread.len())));
        Poll::Ready(Ok(()))
    }
}

impl<E: Escaper> AsyncWrite for Socket<'_, E> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.written < E::ZEROED.end {
            let result = self.poll_write_first(cx, bufs);
            return self.on_write(cx, result);
        }
        let stream = self.stream.as_mut();
        let result = match bufs {
            [head, body] if head.len() + body.len() <= COPIED_LEN_MAX => {
                stream.poll_write(cx, &[&**head, body].concat())
            }
            _ => stream.poll_write_vectored(cx, bufs),
        };
        self.on_write(cx, result)
    }

    /// Otherwise hyper would copy each body, outside the budget.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = self.stream.as_mut().poll_flush(cx);
        if result.is_pending() || self.stall.0.take().is_some() {
            self.on_write(cx, result)
        } else {
            result
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = self.stream.as_mut().poll_shutdown(cx);
        self.on_write(cx, result)
    }
}

/// hyper doubles its buffer whenever a read fills it. This limit stops that at 32 KiB.
const READ_LEN_MAX: u64 = (32 << 10) - 1;

/// Up to this length, a copy of a response costs less than a write in two parts.
const COPIED_LEN_MAX: usize = 2 << 10;

/// A request that may wait, and need not, has its response within this time.
const GRACE: Duration = Duration::from_millis(500);

/// A body yields to other tasks between its pieces, so one poll without a write is not enough.
const IDLE_POLLS_MAX: u8 = 6;
