//! Finds the request lines among the bytes of a connection (RFC 9112, sections 6 and 7).
//!
//! Only hyper judges requests. Those that it accepts have the same parts here. After any other, it closes the connection.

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
        while start < bytes.len() {
            if self.opaque != 0 {
                let passed = self.opaque.min((bytes.len() - start) as u64);
                self.opaque -= passed;
                start += passed as usize;
                continue;
            }
            let len = line_len(&bytes[start..]);
            let end = len.map_or(bytes.len(), |it| start + it);
            if self.part == Part::RequestLine {
                found(start..end);
            }
            let piece = &bytes[start..end];
            if len.is_none() {
                self.line.extend(piece);
                if *HEAD_LEN.end() < self.line.len() {
                    (self.opaque, self.part, self.line) = (LOST.0, LOST.1, Vec::new());
                }
                return;
            }
            let next = if self.line.is_empty() {
                self.part.after(piece)
            } else {
                self.part.after(&[&std::mem::take(&mut self.line), piece].concat())
            };
            (self.opaque, self.part) = next.unwrap_or(LOST);
            start = end;
        }
    }
}

/// After a malformed request, all bytes stay as they are.
const LOST: (u64, Part) = (u64::MAX, Part::Trailer);

/// The length of the first line with its line feed. Lines are short, so this reads eight bytes at a time without
/// aligning them first.
fn line_len(bytes: &[u8]) -> Option<usize> {
    let repeated = |byte| u64::from_le_bytes([byte; 8]);
    let (words, rest) = bytes.as_chunks();
    for (n, word) in words.iter().enumerate() {
        // A line feed becomes zero, and the subtraction sets the highest bit of the first zero.
        let word = u64::from_le_bytes(*word) ^ repeated(b'\n');
        let zeros = word.wrapping_sub(repeated(1)) & !word & repeated(0x80);
        if zeros != 0 {
            return Some(8 * n + zeros.trailing_zeros() as usize / 8 + 1);
        }
    }
    rest.iter().position(|it| *it == b'\n').map(|it| 8 * words.len() + it + 1)
}

impl Part {
    /// The number of opaque bytes after this line, and the part after those. `None`: the line is malformed.
    fn after(self, line: &[u8]) -> Option<(u64, Self)> {
        // The first letter of most headers shows that they announce no body.
        if let (Self::Header(_), [first @ b'A'..=b'z', ..]) = (self, line)
            && !matches!(first, b'C' | b'c' | b'T' | b't')
        {
            return Some((0, self));
        }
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

#[test]
fn a_line_ends_at_its_first_line_feed_among_any_other_bytes() {
    for other in (0..=u8::MAX).filter(|it| *it != b'\n') {
        for len in 0..20 {
            let mut bytes = vec![other; len];
            assert_eq!(line_len(&bytes), None);
            bytes.extend([b'\n', other, b'\n', other]);
            assert_eq!(line_len(&bytes), Some(len + 1));
        }
    }
}
