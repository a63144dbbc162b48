//! The bytes of one connection. Its buffers count in the account, and it ends if its client stops reading.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, Bytes, BytesMut};
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, Sleep, sleep};
use tribune_api::memory::{CONNECTION_LEN, Purpose, Rank};
use tribune_base::time::Duration;

use super::framing::Framing;
use crate::account::{Account, Mark, Share};
use crate::net::Stream;

/// A connection with its share of the account.
pub(super) struct Socket<'a> {
    stream: Pin<Box<dyn Stream>>,
    /// What has arrived, and is not parsed yet.
    pub(super) input: BytesMut,
    /// What the next [`send`](Self::send) begins with.
    pub(super) output: Vec<u8>,
    pub(super) account: &'a Account,
    /// The most bytes that the next read takes.
    read_len: usize,
    _connection: Share,
    /// The share for an `input` that has grown.
    growth: Option<Share>,
}

/// The client takes fewer bytes than there are for it.
struct Stall {
    /// When it has last taken any.
    since: Instant,
    mark: Mark,
    next_check: Pin<Box<Sleep>>,
}

impl<'a> Socket<'a> {
    pub(super) fn new(stream: Pin<Box<dyn Stream>>, account: &'a Account) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            output: Vec::new(),
            account,
            read_len: READ_LEN_MIN,
            _connection: account.record(Purpose::Connections, CONNECTION_LEN),
            growth: None,
        }
    }

    /// Adds to the input, of which the caller expects `wanted` more bytes. The end of the stream is an error.
    pub(super) fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        wanted: usize,
    ) -> Poll<io::Result<()>> {
        self.input.reserve(wanted.clamp(1, self.read_len));
        let mut room = (&mut self.input).limit(self.read_len);
        let len = ready!(pin!(self.stream.read_buf(&mut room)).poll(cx))?;
        if len == self.read_len {
            self.read_len = READ_LEN_MAX.min(2 * len);
            self.growth().raise_to(2 * len);
        }
        Poll::Ready(if len == 0 { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) })
    }

    /// Returns the next part of a body, or `None` at its end.
    pub(super) fn poll_part(
        &mut self,
        cx: &mut Context<'_>,
        body: &mut Framing,
    ) -> Poll<io::Result<Option<Bytes>>> {
        loop {
            let part = body.take_part(&mut self.input)?;
            if part.is_some() || body.has_ended() {
                return Poll::Ready(Ok(part));
            }
            ready!(self.poll_receive(cx, body.rest_len()))?;
        }
    }

    /// Asks the account for the memory of a long head. A body has a share of its own.
    pub(super) fn admit_input(&mut self) -> io::Result<()> {
        match self.input.len() {
            ..CONNECTION_LEN => Ok(()),
            len => self.growth().grow_to(Rank::Urgent, 2 * len).map_err(io::Error::other),
        }
    }

    fn growth(&mut self) -> &mut Share {
        self.growth.get_or_insert_with(|| self.account.record(Purpose::Connections, 0))
    }

    /// Frees the buffers of a long request.
    pub(super) fn shrink(&mut self) {
        if self.growth.is_some() && self.input.is_empty() {
            (self.input, self.read_len, self.growth) = (BytesMut::new(), READ_LEN_MIN, None);
        }
        self.output.shrink_to(2 * COPIED_LEN_MAX);
    }

    /// Is ready when the client has gone. One that has sent its next request counts as present.
    pub(super) fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        // Some clients send one empty line after each body.
        while matches!(&self.input[..], b"" | b"\r" | b"\n" | b"\r\n") {
            if let Err(error) = ready!(self.poll_receive(cx, 1)) {
                return Poll::Ready(error);
            }
        }
        Poll::Pending
    }

    /// Sends the output, `body` and `end`.
    pub(super) fn send<'b>(
        &'b mut self,
        mut body: &'b [u8],
        mut end: &'b [u8],
    ) -> impl Future<Output = io::Result<()>> {
        if body.len() <= COPIED_LEN_MAX {
            self.output.extend_from_slice(std::mem::take(&mut body));
            self.output.extend_from_slice(std::mem::take(&mut end));
        }
        let (mut sent, mut stall) = (0, None::<Stall>);
        poll_fn(move |cx| {
            while sent < self.output.len() + body.len() + end.len() {
                let written = if body.is_empty() {
                    self.stream.as_mut().poll_write(cx, &self.output[sent..])
                } else {
                    let mut parts = &mut [&self.output, body, end].map(IoSlice::new)[..];
                    IoSlice::advance_slices(&mut parts, sent);
                    self.stream.as_mut().poll_write_vectored(cx, parts)
                };
                sent += match written? {
                    Poll::Pending => return self.poll_stalled(cx, &mut stall),
                    Poll::Ready(0) => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                    Poll::Ready(len) => len,
                };
                if let Some(stall) = &mut stall {
                    stall.since = Instant::now();
                    self.account.on_progress(&mut stall.mark);
                }
            }
            // Only TLS has bytes of its own to flush.
            if self.stream.as_mut().poll_flush(cx)?.is_pending() {
                return self.poll_stalled(cx, &mut stall);
            }
            self.output.clear();
            Poll::Ready(Ok(()))
        })
    }

    /// Tells the client that no more bytes follow.
    pub(super) async fn shut_down(&mut self) -> io::Result<()> {
        let mut stall = None;
        poll_fn(|cx| match self.stream.as_mut().poll_shutdown(cx) {
            Poll::Pending => self.poll_stalled(cx, &mut stall),
            ready @ Poll::Ready(_) => ready,
        })
        .await
    }

    /// Frees the buffers and their shares.
    pub(super) fn into_stream(self) -> Pin<Box<dyn Stream>> {
        self.stream
    }

    /// Fails when a client that does not read loses its connection.
    fn poll_stalled(
        &self,
        cx: &mut Context<'_>,
        stall: &mut Option<Stall>,
    ) -> Poll<io::Result<()>> {
        let stall = stall.get_or_insert_with(|| Stall {
            since: Instant::now(),
            mark: self.account.mark(),
            next_check: Box::pin(sleep(CHECK)),
        });
        loop {
            ready!(stall.next_check.as_mut().poll(cx));
            if self.account.gives_up_on(stall.since.elapsed(), stall.mark) {
                return Err(io::Error::new(ErrorKind::TimedOut, "the client does not read")).into();
            }
            stall.next_check.as_mut().reset(Instant::now() + CHECK);
        }
    }
}

const READ_LEN_MIN: usize = CONNECTION_LEN / 2;
const READ_LEN_MAX: usize = 60 << 10;

/// Up to this length, a copy of a body costs less than a write in several parts.
const COPIED_LEN_MAX: usize = 2 << 10;

const CHECK: Duration = Duration::from_millis(250);
