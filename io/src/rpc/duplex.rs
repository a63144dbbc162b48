//! Reads and writes a connection at the same time.
//!
//! Both sides may send a long message at once. If each of them wrote the whole message before it reads, both
//! would wait for ever.

use std::future::{Future as _, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::task::Poll;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, sleep};
use tribune_base::time::Duration;
use tribune_core::admission::{CanAllocate, QUEUE_TIMEOUT};

use crate::frame;
use crate::memory::can_allocate;

/// A stream with a buffer for each direction.
#[derive(Debug)]
pub(super) struct Duplex<S> {
    stream: S,
    /// Received bytes. The owner removes complete frames.
    pub(super) incoming: BytesMut,
    /// Bytes to write. The owner appends frames.
    pub(super) outgoing: BytesMut,
    /// The maximum length of `outgoing` since it was allocated.
    outgoing_peak: usize,
    /// Whether `incoming` was allocated for a long frame.
    is_incoming_long: bool,
    /// Since when a long frame has waited for its buffer.
    lacks_room_since: Option<Instant>,
    can_allocate: CanAllocate,
}

/// A step of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Progress {
    /// Bytes were written.
    Written,
    /// Bytes arrived.
    Read,
    /// The other side has closed its direction.
    Closed,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Duplex<S> {
    /// `incoming` has the bytes that were read from `stream` before.
    pub(super) fn new(stream: S, incoming: BytesMut) -> Self {
        Self {
            stream,
            incoming,
            outgoing: BytesMut::new(),
            outgoing_peak: 0,
            is_incoming_long: false,
            lacks_room_since: None,
            can_allocate,
        }
    }

    /// Gives a long frame a buffer of its own length, and frees that afterwards. A buffer that doubles would take up to
    /// three times as much, and stay. The owner has checked the length. Returns false if the heap has no room for the
    /// frame and its decoding.
    fn fit_incoming(&mut self) -> bool {
        let long = frame::announced_len(&self.incoming).filter(|it| READ_LEN < *it);
        let needed =
            long.map_or(0, |it| frame::HEADER_LEN + it).max(self.incoming.len()) + READ_LEN;
        let was_long = std::mem::replace(&mut self.is_incoming_long, long.is_some());
        let fits = if long.is_some() { needed <= self.incoming.capacity() } else { !was_long };
        if !fits {
            if long.is_some() && !(self.can_allocate)(&[needed; 2]) {
                return false;
            }
            let rest = std::mem::replace(&mut self.incoming, BytesMut::with_capacity(needed));
            self.incoming.extend_from_slice(&rest);
        }
        true
    }

    /// Waits until bytes are written or read. No bytes are lost if the future is dropped.
    pub(super) async fn progress(&mut self) -> io::Result<Progress> {
        // Free the buffer after a long message. A server has one for each agent, and most of them need it only once.
        let is_oversized = SHORT_LEN_MAX < self.outgoing_peak
            && (1..self.outgoing_peak / 64).contains(&self.outgoing.len());
        if is_oversized || self.outgoing.is_empty() && KEPT_LEN_MAX < self.outgoing_peak {
            (self.outgoing, self.outgoing_peak) = (self.outgoing[..].into(), 0);
        }
        self.outgoing_peak = self.outgoing_peak.max(self.outgoing.len());
        while !self.fit_incoming() {
            if QUEUE_TIMEOUT <= self.lacks_room_since.get_or_insert_with(Instant::now).elapsed() {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            sleep(Duration::from_millis(5)).await;
        }
        self.lacks_room_since = None;
        let Self { stream, incoming, outgoing, .. } = self;
        poll_fn(|cx| {
            if !outgoing.is_empty()
                && let Poll::Ready(written) = pin!(stream.write_buf(outgoing)).poll(cx)
            {
                return Poll::Ready(match written {
                    Ok(0) => Err(io::ErrorKind::WriteZero.into()),
                    Ok(_) => Ok(Progress::Written),
                    Err(error) => Err(error),
                });
            }
            // TLS keeps bytes that the socket has not taken.
            if let Poll::Ready(Err(error)) = Pin::new(&mut *stream).poll_flush(cx) {
                return Poll::Ready(Err(error));
            }
            incoming.reserve(READ_LEN);
            pin!(stream.read_buf(incoming)).poll(cx).map_ok(|len| match len {
                0 => Progress::Closed,
                _ => Progress::Read,
            })
        })
        .await
    }

    /// Writes the rest of `outgoing`, and closes this direction.
    pub(super) async fn close(mut self) -> io::Result<()> {
        self.stream.write_all_buf(&mut self.outgoing).await?;
        self.stream.shutdown().await
    }
}

/// The minimum free space in the buffer for each read.
pub(super) const READ_LEN: usize = 64 << 10;

/// The maximum length of a buffer that is reused for the next messages.
const KEPT_LEN_MAX: usize = 512 << 10;

/// The maximum length of a buffer that is also kept while the messages are much shorter.
const SHORT_LEN_MAX: usize = 16 << 10;

#[tokio::test]
async fn a_long_frame_takes_its_own_length_and_leaves_no_buffer() {
    let (mut peer, stream) = tokio::io::duplex(READ_LEN);
    let payloads = [vec![1; 5 << 20], vec![2; 3 << 20], vec![3; 9], vec![4; 9]];
    let (mut duplex, sent) = (Duplex::new(stream, BytesMut::new()), payloads.clone());
    tokio::spawn(async move {
        for payload in sent {
            frame::write(&mut peer, &payload).await.unwrap();
            sleep(Duration::from_millis(1)).await;
        }
    });
    for payload in payloads {
        let received = loop {
            match frame::take(&mut duplex.incoming, usize::MAX).unwrap() {
                Some(received) => break received,
                None => _ = duplex.progress().await.unwrap(),
            }
        };
        assert_eq!(received, payload);
        assert!(duplex.incoming.capacity() < 3 * READ_LEN, "{}", duplex.incoming.capacity());
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_frame_waits_for_room_and_then_ends_its_connection() {
    let mut sent = BytesMut::new();
    frame::put(&vec![1; 2 * READ_LEN], &mut sent);
    let (mut peer, stream) = tokio::io::duplex(sent.len());
    peer.write_all(&sent[100..]).await.unwrap();
    let (mut duplex, start) = (Duplex::new(stream, sent[..100].into()), Instant::now());
    duplex.can_allocate = |_| false;
    assert_eq!(duplex.progress().await.unwrap_err().kind(), io::ErrorKind::OutOfMemory);
    assert_eq!(start.elapsed(), QUEUE_TIMEOUT);

    duplex.can_allocate = |_| true;
    assert_eq!(duplex.progress().await.unwrap(), Progress::Read);
    assert_eq!(duplex.incoming, sent);
}
