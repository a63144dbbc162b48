//! The stream that hyper reads and writes.

use std::borrow::Cow;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use tribune_api::memory::{CONNECTION_LEN, Purpose, Rank};
use tribune_core::admission::{CHECK_INTERVAL, Reader};

use super::Connection;
use super::escape::{Escaper, Probe};
use super::half_close::{HalfClose, Requests};
use super::read_ahead::ReadAhead;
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
    pub(super) requests: Arc<Requests>,
    /// When hyper has last got bytes from the stream.
    read_at: Instant,
    /// Whether a read has found no bytes since the last flush.
    is_reading: bool,
    /// `Some` from a flush without such a read until hyper reads the stream again.
    read_ahead: Option<ReadAhead>,
    /// `Some` after the end of the input.
    half_close: Option<HalfClose>,
    /// After the end of the input: how often hyper has asked for more since it last wrote.
    idle_polls: u8,
    /// How many bytes of the next response were sent as probes.
    probed_len: usize,
    /// How many bytes are written, until those in [`Escaper::ZEROED`] are.
    written: usize,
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
            requests: Requests::on(settings.socket),
            read_at: Instant::now(),
            is_reading: false,
            read_ahead: None,
            half_close: None,
            idle_polls: 0,
            probed_len: 0,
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

    /// Reads from the stream. No bytes mean that the input has ended.
    fn poll_stream(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.half_close.is_some() {
            return Poll::Ready(Ok(()));
        }
        let start = buf.filled().len();
        let result = pin!((&mut self.stream).take(READ_LEN_MAX)).poll_read(cx, buf);
        self.is_reading = result.is_pending();
        match ready!(result) {
            // HTTP shows by itself whether a request is whole, so TLS may end without `close_notify`.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {}
            result => result?,
        }
        if buf.filled().len() == start {
            self.half_close = Some(HalfClose::new(self.read_at, &self.requests));
        }
        Poll::Ready(Ok(()))
    }

    /// At the end of the input, hyper cancels its requests. But `nc` and its like end their input and still read. So hyper
    /// learns of the end only when it has nothing to write, and owes no response.
    fn poll_end(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let half_close = self.half_close.as_mut().expect("the input has ended");
        if self.idle_polls == IDLE_POLLS_MAX {
            return Poll::Ready(Ok(()));
        }
        if !self.escaper.is_within_request() && half_close.is_owed(cx, &self.requests) {
            if let Probe::Input(frame) = E::PROBE {
                ready!(half_close.poll_probe(cx, &self.requests));
                self.unread = Bytes::from_static(frame);
                return self.take_unread(buf);
            }
        } else if self.stall.0.is_none() {
            self.idle_polls += 1;
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    fn take_unread(&mut self, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let len = buf.remaining().min(self.unread.len()).min(READ_LEN_MAX as usize);
        buf.put_slice(&self.unread.split_to(len));
        if self.unread.is_empty() {
            // An empty rest would keep the whole buffer.
            self.unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Looks for the end of the input while hyper does not.
    fn read_ahead(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while !self.is_reading && self.half_close.is_none() && !self.is_within_own_body() {
            let (request, budget) = (self.requests.begun(), self.settings.budget);
            let ahead = self.read_ahead.get_or_insert_with(|| ReadAhead::new(request, budget));
            let mut bytes = [0; 2 << 10];
            if ahead.poll_room(cx, request, self.unread.len() + bytes.len()) != Poll::Ready(true) {
                break;
            }
            let mut buf = ReadBuf::new(&mut bytes);
            if self.poll_stream(cx, &mut buf)?.is_ready() {
                let mut unread = BytesMut::from(std::mem::take(&mut self.unread));
                unread.extend_from_slice(&self.escaper.escape(buf.filled()));
                self.unread = unread.freeze();
            }
        }
        self.is_reading = false;
        Ok(())
    }

    /// Whether the body of the request in progress is still arriving. hyper reads that as fast as the request takes it.
    fn is_within_own_body(&self) -> bool {
        let head = self.escaper.head();
        self.escaper.is_within_request() && head.len == 0 && head.number <= self.requests.begun()
    }

    /// Probes a client with the first bytes of its response. Call this only when all earlier responses are written.
    fn probe_with(&mut self, cx: &mut Context<'_>, start: &[u8]) -> io::Result<()> {
        self.read_ahead(cx)?;
        let Some(half_close) = &mut self.half_close else { return Ok(()) };
        while let Some(byte) = start.get(self.probed_len..=self.probed_len)
            && half_close.poll_probe(cx, &self.requests).is_ready()
        {
            if let Poll::Ready(len) = self.stream.as_mut().poll_write(cx, byte)? {
                self.probed_len += len;
                _ = self.stream.as_mut().poll_flush(cx)?;
            }
        }
        Ok(())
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
        if self.half_close.is_some() && self.idle_polls < IDLE_POLLS_MAX {
            self.idle_polls = 0;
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
            this.read_ahead = None;
            if this.poll_stream(cx, buf)?.is_pending() {
                return this.poll_head_deadline(cx);
            }
            let read = &buf.filled()[start..];
            if read.is_empty() {
                return this.poll_end(cx, buf);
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
        this.take_unread(buf)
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
        if self.probed_len != 0 {
            let len = self.probed_len.min(bufs.iter().map(|it| it.len()).sum());
            self.probed_len -= len;
            return Poll::Ready(Ok(len));
        }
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
        let mut result = self.stream.as_mut().poll_flush(cx);
        if result.is_pending() || self.stall.0.take().is_some() {
            result = self.on_write(cx, result);
        }
        ready!(result)?;
        // hyper flushes whenever its task runs, after it has written all that it has.
        if let Probe::Output(start) = E::PROBE
            && self.requests.lacks_head()
            && self.idle_polls == 0
        {
            self.probe_with(cx, start)?;
        }
        Poll::Ready(Ok(()))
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

/// A body yields to other tasks between its pieces, so one poll without a write is not enough.
const IDLE_POLLS_MAX: u8 = 6;
