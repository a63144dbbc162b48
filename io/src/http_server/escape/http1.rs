//! Finds the request lines of HTTP/1 (RFC 9112, sections 6 and 7).
//!
//! The requests that hyper accepts have the same parts here. After any other, hyper closes the connection.

use std::borrow::Cow;

use super::{Escaper, NextHead, Probe, escaped};

#[derive(Default)]
pub(crate) struct Http1Escaper {
    /// The bytes to pass over before `next`: a body or a chunk.
    opaque: u64,
    next: Line,
    /// The beginning of a line whose end has not arrived.
    begun: Vec<u8>,
    head: NextHead,
    /// The length of the empty line before a request.
    skipped: usize,
}

#[derive(Clone, Copy, Default, Eq, PartialEq)]
enum Line {
    #[default]
    Request,
    /// A header, after those that have announced a body of this length. `None`: it is chunked.
    Header(Option<u64>),
    ChunkSize,
    Trailer,
    /// A line meant nothing here. All further bytes stay as they are, and count as a head that never ends.
    Lost,
}

impl Escaper for Http1Escaper {
    const PROBE: Probe = Probe::Output(b"HTTP/1.");

    fn escape<'a>(&mut self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        let (mut out, mut copied, mut end) = (Vec::new(), 0, 0);
        loop {
            let passed = self.opaque.min((bytes.len() - end) as u64);
            self.opaque -= passed;
            let start = end + passed as usize;
            end = memchr::memchr(b'\n', &bytes[start..]).map_or(bytes.len(), |it| start + it + 1);
            if start == end {
                return if copied == 0 {
                    bytes.into()
                } else {
                    [&out, &bytes[copied..]].concat().into()
                };
            }
            if let Some(replacement) = self.take(&bytes[start..end]) {
                out.extend(bytes[copied..start].iter().chain(&replacement));
                copied = end;
            }
        }
    }

    fn is_within_request(&self) -> bool {
        self.opaque != 0 || self.next != Line::Request || self.head.len != 0
    }

    fn head(&self) -> NextHead {
        self.head
    }
}

impl Http1Escaper {
    /// Replaces a trailer that ends with a lone line feed. hyper would take the next request for the rest of that trailer.
    pub(crate) const MALFORMED: &[u8] = b"\r\0";

    /// Takes a line or a piece of one, and returns its replacement.
    fn take(&mut self, piece: &[u8]) -> Option<Vec<u8>> {
        // Some clients send an empty line after each body. While hyper has unread bytes, it misses that a client has gone.
        if !self.is_within_request() && self.skipped < 2 && matches!(piece, b"\r" | b"\n" | b"\r\n")
        {
            self.skipped += piece.len();
            return Some(Vec::new());
        }
        let kind = self.next;
        if let Line::Request | Line::Header(_) | Line::Lost = kind {
            self.head.len += piece.len();
        }
        let is_complete = piece.ends_with(b"\n");
        if !is_complete || !self.begun.is_empty() {
            self.begun.extend(piece.iter().take(LINE_LEN_MAX - self.begun.len()));
        }
        if is_complete {
            let begun = std::mem::take(&mut self.begun);
            let line = if begun.is_empty() { piece } else { &begun };
            (self.opaque, self.next) = kind.after(line).unwrap_or((0, Line::Lost));
            if matches!((kind, self.next), (Line::Header(_), Line::Request | Line::ChunkSize)) {
                self.head.complete();
                self.skipped = 0;
            }
        }
        match (kind, self.next) {
            (Line::Request, _) => escaped(piece),
            (Line::Trailer, Line::Lost) => Some(Self::MALFORMED.into()),
            _ => None,
        }
    }
}

impl Line {
    /// The number of opaque bytes after this line, and the line after those.
    fn after(self, line: &[u8]) -> Option<(u64, Self)> {
        let value = |name: &[u8]| {
            Some(line.split_at_checked(name.len()).filter(|it| it.0.eq_ignore_ascii_case(name))?.1)
        };
        let number = |text: &[u8], radix| {
            let text =
                str::from_utf8(text.trim_ascii()).ok().filter(|_| text.len() < LINE_LEN_MAX / 2)?;
            u64::from_str_radix(text, radix).ok()
        };
        let is_empty = matches!(line, b"\n" | b"\r\n");
        Some(match self {
            Self::Trailer if !line.ends_with(b"\r\n") => return None,
            Self::Request | Self::Trailer if is_empty => (0, Self::Request),
            Self::Request => (0, Self::Header(Some(0))),
            Self::Header(Some(len)) if is_empty => (len, Self::Request),
            Self::Header(None) if is_empty => (0, Self::ChunkSize),
            Self::Header(Some(_)) if let Some(len) = value(b"content-length:") => {
                (0, Self::Header(Some(number(len, 10)?)))
            }
            Self::Header(_) if value(b"transfer-encoding:").is_some() => (0, Self::Header(None)),
            Self::Header(_) | Self::Trailer | Self::Lost => (0, self),
            Self::ChunkSize => match number(line.split(|it| *it == b';').next()?, 16)? {
                0 => (0, Self::Trailer),
                len => (len.checked_add("\r\n".len() as u64)?, Self::ChunkSize),
            },
        })
    }
}

/// Only so much of a line is kept.
const LINE_LEN_MAX: usize = 1 << 10;
