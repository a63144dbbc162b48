//! Finds the body of a request among the bytes of its connection (RFC 9112, sections 6 and 7).

use std::io;

use bytes::{Bytes, BytesMut};
use httparse::{EMPTY_HEADER, Status};

/// The position in a body.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Framing {
    /// The rest of the body, or of its current chunk.
    pub(super) data_len: u64,
    /// What comes after these bytes. `None`: the next request.
    line: Option<Line>,
    /// The length of all extensions of chunks, or of all trailers.
    ignored_len: usize,
}

#[derive(Clone, Copy, Debug)]
enum Line {
    ChunkSize,
    ChunkEnd,
    Trailer,
}

impl Framing {
    pub(super) const CHUNKED: Self = Self { line: Some(Line::ChunkSize), ..Self::of_len(0) };

    pub(super) const fn of_len(data_len: u64) -> Self {
        Self { data_len, line: None, ignored_len: 0 }
    }

    pub(super) const fn has_ended(&self) -> bool {
        self.data_len == 0 && self.line.is_none()
    }

    /// How many more bytes belong to the body, at most.
    pub(super) fn rest_len(&self) -> usize {
        usize::try_from(self.data_len).ok().filter(|_| self.line.is_none()).unwrap_or(usize::MAX)
    }

    /// Takes the next part of the body. `None`: it has ended, or needs more input.
    pub(super) fn take_part(&mut self, input: &mut BytesMut) -> io::Result<Option<Bytes>> {
        let malformed = || io::Error::new(io::ErrorKind::InvalidData, "a chunk is malformed");
        while !self.has_ended() {
            if self.data_len != 0 && !input.is_empty() {
                return Ok(Some(self.take_data(input)));
            } else if let Some(end) = memchr::memchr(b'\n', input) {
                self.pass(&input.split_to(end + 1)).ok_or_else(malformed)?;
            } else if IGNORED_LEN_MAX < input.len() {
                return Err(malformed());
            } else {
                break;
            }
        }
        Ok(None)
    }

    /// Takes as much of [`data_len`](Self::data_len) as has arrived.
    pub(super) fn take_data(&mut self, input: &mut BytesMut) -> Bytes {
        let len = self.data_len.min(input.len() as u64);
        self.data_len -= len;
        input.split_to(len as usize).freeze()
    }

    /// Goes on behind a line. `None`: it is malformed. A proxy may not take a lone line feed for its end.
    fn pass(&mut self, line: &[u8]) -> Option<()> {
        let text = line.strip_suffix(b"\r\n").filter(|it| it.len() < IGNORED_LEN_MAX)?;
        self.line = match (self.line?, text) {
            (Line::ChunkSize, [first, ..]) if first.is_ascii_hexdigit() => {
                // The parser takes 16 digits, also if they are zeros.
                let zeros = line.windows(2).take_while(|it| *it == b"00").count();
                let Ok(Status::Complete((_, len))) = httparse::parse_chunk_size(&line[zeros..])
                else {
                    return None;
                };
                let extensions = text.iter().skip_while(|it| **it != b';').count();
                self.data_len = len;
                self.ignored_len = if len == 0 { 0 } else { self.ignored_len + extensions };
                Some(if len == 0 { Line::Trailer } else { Line::ChunkEnd })
            }
            (Line::ChunkEnd, []) => Some(Line::ChunkSize),
            (Line::Trailer, []) => None,
            (Line::Trailer, _) => {
                httparse::parse_headers(line, &mut [EMPTY_HEADER]).ok()?;
                self.ignored_len += line.len();
                self.line
            }
            (Line::ChunkSize | Line::ChunkEnd, _) => return None,
        };
        (self.ignored_len <= IGNORED_LEN_MAX).then_some(())
    }
}

const IGNORED_LEN_MAX: usize = 16 << 10;
