//! Counts the buffers of a connection, and ends the connection if its client stops reading.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use tribune_api::memory::{CONNECTION_LEN, Purpose, Rank};
use tribune_base::time::Duration;

use super::receive::Phase;
use crate::account::{Account, Mark, Share};

/// A connection with its share of the account.
#[derive(Debug)]
pub(super) struct Counted<S> {
    stream: S,
    account: Account,
    phase: Phase,
    _connection: Share,
    /// The share for a buffer that has grown. hyper keeps it until the connection ends.
    buffer: Share,
    /// The bytes of the head that is arriving.
    head_len: usize,
    stall: Option<Stall>,
}

/// The client takes fewer bytes than there are for it.
#[derive(Debug)]
struct Stall {
    /// When it has last taken any.
    since: Instant,
    mark: Mark,
    next_check: Pin<Box<Sleep>>,
}

impl<S> Counted<S> {
    pub(super) fn new(stream: S, account: &Account, phase: Phase) -> Self {
        Self {
            stream,
            account: account.clone(),
            phase,
            _connection: account.record(Purpose::Connections, CONNECTION_LEN),
            buffer: account.record(Purpose::Connections, 0),
            head_len: 0,
            stall: None,
        }
    }

    /// Passes on the result of a write of `len` bytes, or an error if the client has stalled for too long.
    #[inline]
    fn watch(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
        len: impl FnOnce() -> usize,
    ) -> Poll<io::Result<usize>> {
        match (&written, &mut self.stall) {
            (Poll::Pending, _) => return self.wait(cx).map(Err),
            (Poll::Ready(Ok(taken)), Some(stall)) if *taken < len() => {
                stall.since = Instant::now();
                self.account.on_progress(&mut stall.mark);
            }
            (Poll::Ready(_), stall) => *stall = None,
        }
        written
    }

    /// Is ready when the client loses its connection.
    fn wait(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let (since, mark) = (Instant::now(), self.account.mark());
        let stall = self.stall.get_or_insert_with(|| Stall {
            since,
            mark,
            next_check: Box::pin(sleep(CHECK)),
        });
        loop {
            ready!(stall.next_check.as_mut().poll(cx));
            if self.account.gives_up_on(stall.since.elapsed(), stall.mark) {
                return io::Error::new(io::ErrorKind::TimedOut, "the client does not read").into();
            }
            stall.next_check.as_mut().reset(Instant::now() + CHECK);
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Counted<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        if buf.remaining() <= READ_LEN_MAX {
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        } else {
            let mut part = ReadBuf::new(buf.initialize_unfilled_to(READ_LEN_MAX));
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut part))?;
            let len = part.filled().len();
            buf.advance(len);
        }
        let len = buf.filled().len() - before;
        self.head_len = len + if self.phase.is_in_head() { self.head_len } else { 0 };
        // A read that fills the first buffer doubles it.
        if self.head_len < CONNECTION_LEN / 2 {
            return Poll::Ready(Ok(()));
        }
        let grown = 2 * self.head_len;
        // A body has been admitted, and the first read may have a short head with a part of its body.
        if self.phase.is_responding() || self.head_len < CONNECTION_LEN {
            self.buffer.raise_to(grown);
            return Poll::Ready(Ok(()));
        }
        Poll::Ready(self.buffer.grow_to(Rank::Urgent, grown).map_err(io::Error::other))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Counted<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.watch(cx, written, || buf.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.watch(cx, written, || bufs.iter().map(|it| it.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Only TLS has bytes of its own to flush. Success is no progress of a write that still waits.
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        if flushed.is_ready() { flushed } else { self.wait(cx).map(Err) }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// hyper doubles its buffer whenever a read fills it, so this length keeps it at 64 KiB.
const READ_LEN_MAX: usize = 60 << 10;

const CHECK: Duration = Duration::from_millis(250);
