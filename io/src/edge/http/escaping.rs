//! Escapes characters in the request line that some clients send unescaped.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use percent_encoding::percent_encode_byte;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::framing::Framing;
use super::receive::Phase;

/// A connection whose request lines may have unescaped characters: `?filter=Node=="n1"`.
///
/// `curl` sends such characters without escaping them. The original accepts these requests, but hyper
/// rejects them without an explanation.
#[derive(Debug)]
pub(super) struct EscapingReader<S> {
    stream: S,
    phase: Phase,
    framing: Framing,
    /// Escaped bytes that the reader has not taken yet.
    rest: Bytes,
}

impl<S> EscapingReader<S> {
    /// Returns a reader of `stream` that notifies `phase` when bytes arrive.
    pub(super) fn new(stream: S, phase: Phase) -> Self {
        Self { stream, phase, framing: Framing::default(), rest: Bytes::new() }
    }
}

/// Returns the next bytes of a connection with their request lines escaped, or `None` if that changes nothing.
fn escaped(framing: &mut Framing, bytes: &[u8]) -> Option<Vec<u8>> {
    let (mut out, mut copied) = (Vec::new(), 0);
    framing.advance(bytes, |line| {
        if !bytes[line.clone()].iter().fold(false, |any, it| any | needs_escape(*it)) {
            return;
        }
        for at in line.filter(|at| needs_escape(bytes[*at])) {
            out.extend(&bytes[copied..at]);
            out.extend(percent_encode_byte(bytes[at]).bytes());
            copied = at + 1;
        }
    });
    (copied != 0).then(|| [&out, &bytes[copied..]].concat())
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

impl<S: AsyncRead + Unpin> AsyncRead for EscapingReader<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.rest.is_empty() {
            let start = buf.filled().len();
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
            if start < buf.filled().len() {
                self.phase.received();
            }
            let Some(escaped) = escaped(&mut self.framing, &buf.filled()[start..]) else {
                return Poll::Ready(Ok(()));
            };
            buf.set_filled(start);
            self.rest = escaped.into();
        }
        let len = self.rest.len().min(buf.remaining());
        buf.put_slice(&self.rest.split_to(len));
        Poll::Ready(Ok(()))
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
async fn each_request_line_is_escaped_and_nothing_else_however_the_bytes_arrive() {
    use tokio::io::{AsyncReadExt as _, BufReader};

    // `^` is a quote in a request line.
    let requests = concat!(
        "GET /?filter=Node==^n1^ HTTP/1.1\r\nA: \"b\"\r\n\r\n",
        "\r\nPUT /^ HTTP/1.1\r\ncontent-LENGTH:  12 \r\n\r\n\r\n\r\nGET /\"\r\n",
        "PUT /^ HTTP/1.1\nContent-Length: 1\nTransfer-Encoding: gzip, Chunked\n\n",
        "A ;x=\"\"\r\n0\r\n\r\n\"\"\"\"\"\r\n1\r\n\"\r\n0\r\nA: \"\"\r\n\r\n",
        "GET /^ HTTP/1.1\r\nContent-Length: 0\r\n\r\n",
        "PUT /^ HTTP/1.1\r\nContent-Length: x\r\n\r\nGET /\" HTTP/1.1\r\n\r\n",
    );
    let sent = requests.replace('^', "\"");
    for room in 1..=sent.len() {
        let reader = EscapingReader::new(sent.as_bytes(), Phase::default());
        let (mut reader, mut text) = (BufReader::with_capacity(room, reader), Vec::new());
        while let Ok(byte) = reader.read_u8().await {
            text.push(byte);
        }
        assert_eq!(String::from_utf8_lossy(&text), requests.replace('^', "%22"), "{room}");
    }
}
