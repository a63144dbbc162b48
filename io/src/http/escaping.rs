//! Escapes characters in the request line that some clients send unescaped.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::receive::Phase;

/// A connection whose first request line may have unescaped characters: `?filter=Node=="n1"`.
///
/// `curl` sends such characters without escaping them. The original accepts these requests, but hyper
/// rejects them without an explanation. Clients that reuse a connection escape correctly, so this reader
/// checks only the first bytes of a connection.
#[derive(Debug)]
pub(super) struct EscapingReader<S> {
    stream: S,
    phase: Phase,
    /// `None` before the first read, then the bytes that did not fit into the reader's buffer.
    rest: Option<Bytes>,
}

impl<S> EscapingReader<S> {
    /// Returns a reader of `stream` that notifies `phase` when bytes arrive.
    pub(super) const fn new(stream: S, phase: Phase) -> Self {
        Self { stream, phase, rest: None }
    }
}

impl<S: AsyncRead + Unpin> EscapingReader<S> {
    /// Reads from the stream without escaping.
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        if start < buf.filled().len() {
            self.phase.received();
        }
        Poll::Ready(Ok(()))
    }
}

/// Returns `head` with its request line escaped, or `None` if that changes nothing.
fn escaped(head: &[u8]) -> Option<Vec<u8>> {
    let line = head.split(|it| *it == b'\n').next().unwrap_or_default();
    if !line.iter().any(|it| needs_escape(*it)) {
        return None;
    }
    let mut out = Vec::with_capacity(head.len() + 64);
    for byte in line {
        if needs_escape(*byte) {
            out.extend(format!("%{byte:02X}").into_bytes());
        } else {
            out.push(*byte);
        }
    }
    out.extend(&head[line.len()..]);
    Some(out)
}

/// Returns whether `byte` is invalid in a request target (RFC 3986, section 2), but some clients send it.
const fn needs_escape(byte: u8) -> bool {
    matches!(byte, b'"' | b'<' | b'>' | b'`')
}

impl<S: AsyncRead + Unpin> AsyncRead for EscapingReader<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(rest) = &mut self.rest {
            if !rest.is_empty() {
                let len = rest.len().min(buf.remaining());
                buf.put_slice(&rest.split_to(len));
                return Poll::Ready(Ok(()));
            }
            return self.poll_receive(cx, buf);
        }
        let start = buf.filled().len();
        ready!(self.poll_receive(cx, buf))?;
        let Some(head) = escaped(&buf.filled()[start..]) else {
            self.rest = Some(Bytes::new());
            return Poll::Ready(Ok(()));
        };
        buf.set_filled(start);
        self.rest = Some(head.into());
        self.poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for EscapingReader<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[tokio::test]
async fn unescaped_characters_in_the_request_line_are_escaped() {
    use tokio::io::{AsyncReadExt as _, BufReader};

    let cases = [
        (
            "GET /?filter=Node==\"n1\" HTTP/1.1\r\nA: \"b\"\r\n\r\n",
            "GET /?filter=Node==%22n1%22 HTTP/1.1\r\nA: \"b\"\r\n\r\n",
        ),
        ("PUT /v1/kv/<a>` HTTP/1.1\r\n\r\n<", "PUT /v1/kv/%3Ca%3E%60 HTTP/1.1\r\n\r\n<"),
        ("GET /?a=%22 HTTP/1.1\r\n\r\n", "GET /?a=%22 HTTP/1.1\r\n\r\n"),
        ("", ""),
    ];
    for (sent, want) in cases {
        // The buffer has room for the original request, but not for the escaped one.
        let room = sent.len().max(1);
        let mut text = Vec::new();
        let mut reader =
            BufReader::with_capacity(room, EscapingReader::new(sent.as_bytes(), Phase::default()));
        while let Ok(byte) = reader.read_u8().await {
            text.push(byte);
        }
        assert_eq!(String::from_utf8_lossy(&text), want);
    }
}
