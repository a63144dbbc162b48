//! Finds the request lines among the bytes of a connection (RFC 9112, sections 6 and 7).
//!
//! Only hyper judges requests. Those that it accepts have the same parts here. After any other, it closes the connection.

use std::io::BufRead as _;
use std::ops::Range;

use super::HEAD_LEN;

/// The position in the requests of a connection.
#[derive(Debug, Default)]
pub(super) struct Framing {
    part: Part,
    /// The bytes to pass over before `part`: a body or a chunk.
    opaque: u64,
    /// The beginning of a line whose end has not arrived.
    line: Vec<u8>,
}

/// What the next line is.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Part {
    #[default]
    RequestLine,
    /// A header, after those that announced this body.
    Header(Body),
    ChunkSize,
    Trailer,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Body {
    Len(u64),
    Chunked,
}

impl Framing {
    /// Takes the next bytes, and calls `found` with the position of each request line, or of a piece of one.
    pub(super) fn advance(&mut self, bytes: &[u8], mut found: impl FnMut(Range<usize>)) {
        let mut start = 0;
        loop {
            let passed = self.opaque.min((bytes.len() - start) as u64);
            self.opaque -= passed;
            start += passed as usize;
            let end = start + (&bytes[start..]).skip_until(b'\n').unwrap_or_default();
            if self.part == Part::RequestLine {
                found(start..end);
            }
            let piece = &bytes[start..end];
            if !piece.ends_with(b"\n") {
                self.line.extend(piece);
                if *HEAD_LEN.end() < self.line.len() {
                    *self = Self::LOST;
                }
                return;
            }
            let next = if self.line.is_empty() {
                self.part.after(piece)
            } else {
                self.part.after(&[&self.line, piece].concat())
            };
            *self =
                next.map_or(Self::LOST, |(opaque, part)| Self { part, opaque, line: Vec::new() });
            start = end;
        }
    }

    /// After a malformed request, all bytes stay as they are.
    const LOST: Self = Self { part: Part::Trailer, opaque: u64::MAX, line: Vec::new() };
}

impl Part {
    /// The number of opaque bytes after this line, and the part after those. `None`: the line is malformed.
    fn after(self, line: &[u8]) -> Option<(u64, Self)> {
        Some(match (self, line.trim_ascii_end()) {
            (Self::RequestLine | Self::Trailer, b"") => (0, Self::RequestLine),
            (Self::RequestLine, _) => (0, Self::Header(Body::Len(0))),
            (Self::Header(Body::Len(len)), b"") => (len, Self::RequestLine),
            (Self::Header(Body::Chunked), b"") => (0, Self::ChunkSize),
            (Self::Header(Body::Len(_)), line)
                if let Some(len) = value(line, b"content-length:") =>
            {
                (0, Self::Header(Body::Len(number(len, 10)?)))
            }
            (Self::Header(_), line) if value(line, b"transfer-encoding:").is_some() => {
                (0, Self::Header(Body::Chunked))
            }
            (Self::Header(_) | Self::Trailer, _) => (0, self),
            (Self::ChunkSize, line) => match number(line.split(|it| *it == b';').next()?, 16)? {
                0 => (0, Self::Trailer),
                len => (len.checked_add("\r\n".len() as u64)?, Self::ChunkSize),
            },
        })
    }
}

fn value<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    line.split_at_checked(name.len()).filter(|it| it.0.eq_ignore_ascii_case(name)).map(|it| it.1)
}

fn number(text: &[u8], radix: u32) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(text.trim_ascii()).ok()?, radix).ok()
}
