//! Waits for the next request, with deadlines for clients that start one and do not complete it.
//!
//! A connection may be idle between requests for [`Timeouts::idle`]. The head of a request must be
//! complete within [`Timeouts::head`]. After that, the client must send [`BODY_STEP`] bytes of the
//! body in every [`BODY_PAUSE_MAX`], so a long upload may take any time.

use std::io;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use http::StatusCode;
use memchr::memmem::Finder;
use percent_encoding::percent_encode_byte;
use tokio::time::{Sleep, sleep};
use tribune_base::time::Duration;

use super::head::{Head, TOO_LARGE};
use super::socket::Socket;

/// The configured time limits of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timeouts {
    /// From the first byte of a request to the end of its head.
    pub head: Duration,
    /// Between two requests. `None`: no limit.
    pub idle: Option<Duration>,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self { head: HEAD_MAX, idle: None }
    }
}

/// Why a connection has no further request.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    #[error("one side has closed the connection between two requests")]
    Closed,
    #[error("the head of a request did not arrive in time")]
    Late,
    #[error("the head of a request was refused with {0}")]
    Refused(StatusCode),
    #[error(transparent)]
    Broken(#[from] io::Error),
}

/// The head of a request while it arrives.
#[derive(Default)]
pub(super) struct NextHead {
    /// The length of the empty lines before it.
    skipped: usize,
    /// The end of the head is not among so many bytes of the input.
    searched: usize,
    has_begun: bool,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl NextHead {
    /// Returns the bytes for [`Head::parse`].
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut Socket<'_>,
        (timeouts, len_max): (&Timeouts, usize),
    ) -> Poll<Result<BytesMut, End>> {
        loop {
            if !socket.input.is_empty()
                && let Some(head) = self.take(&mut socket.input, len_max).map_err(End::Refused)?
            {
                return Poll::Ready(Ok(head));
            }
            let is_idle = socket.input.is_empty();
            match socket.poll_receive(cx, if is_idle { usize::MAX } else { 1 }) {
                Poll::Ready(Ok(())) => socket.admit_input()?,
                Poll::Ready(Err(error)) => {
                    let is_closed = is_idle && error.kind() == io::ErrorKind::UnexpectedEof;
                    return Poll::Ready(Err(if is_closed { End::Closed } else { error.into() }));
                }
                Poll::Pending => break,
            }
        }
        let limit = if self.has_begun { Some(timeouts.head) } else { timeouts.idle };
        let Some(limit) = limit else { return Poll::Pending };
        ready!(self.deadline.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(cx));
        Poll::Ready(Err(End::Late))
    }

    /// Takes the head from the input, if it is complete.
    fn take(
        &mut self,
        input: &mut BytesMut,
        len_max: usize,
    ) -> Result<Option<BytesMut>, StatusCode> {
        while let Some(len) = empty_line_len(input) {
            input.advance(len);
            self.skipped += len;
        }
        if let Some(len) = head_len(&input[self.searched..]) {
            return Ok(Some(escaped(input.split_to(self.searched + len))));
        }
        self.searched = input.len().saturating_sub("\n\r".len());
        // Some clients send one empty line after each body.
        if !self.has_begun && (!input.is_empty() || "\r\n".len() < self.skipped) {
            (self.has_begun, self.deadline) = (true, None);
            // A client that speaks another protocol, such as TLS, learns that at once.
            Head::default().parse(&escaped(input.clone()))?;
        }
        if self.skipped + input.len() < len_max { Ok(None) } else { Err(TOO_LARGE) }
    }
}

/// The length up to the end of the first empty line.
fn head_len(bytes: &[u8]) -> Option<usize> {
    static ENDS: LazyLock<[Finder<'static>; 2]> =
        LazyLock::new(|| ["\n\r\n", "\n\n"].map(Finder::new));
    let [usual, short] = &*ENDS;
    let len = usual.find(bytes).map(|at| at + 3);
    short.find(&bytes[..len.unwrap_or(bytes.len())]).map(|at| at + 2).or(len)
}

const fn empty_line_len(bytes: &[u8]) -> Option<usize> {
    match bytes {
        [b'\n', ..] => Some(1),
        [b'\r', b'\n', ..] => Some(2),
        _ => None,
    }
}

/// Escapes the characters of the request line that `curl` sends as they are: `?filter=Node=="n1"`.
fn escaped(head: BytesMut) -> BytesMut {
    let (line, rest) = head.split_at(memchr::memchr(b'\n', &head).unwrap_or(head.len()));
    if !line.iter().fold(false, |any, it| any | needs_escape(*it)) {
        return head;
    }
    let line = line.chunks(1).flat_map(|it| match needs_escape(it[0]) {
        true => percent_encode_byte(it[0]).as_bytes(),
        false => it,
    });
    line.chain(rest).collect()
}

/// Returns whether `byte` is invalid in a request target (RFC 3986, section 2), but some clients send it.
const fn needs_escape(byte: u8) -> bool {
    // A table needs no branch.
    const TABLE: &[bool; 256] = &{
        let (mut table, mut byte) = ([false; 256], 0);
        while byte < table.len() {
            table[byte] = matches!(byte as u8, b'"' | b'#' | b'<' | b'>' | b'`' | 0x80..);
            byte += 1;
        }
        table
    };
    TABLE[byte as usize]
}

/// The default of [`Timeouts::head`].
pub(super) const HEAD_MAX: Duration = Duration::from_secs(10);

/// The maximum time for the next [`BODY_STEP`] bytes of a body, or for its end.
pub(super) const BODY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The number of bytes after which the deadline of a body is extended.
pub(super) const BODY_STEP: usize = 1 << 10;
