//! Snapshot files: a stream of chunks that is either complete or not a snapshot.

use bytes::Bytes;
use tribune_base::id::{Index, LogId, Term};

use crate::frame::{self, Kind};
use crate::segment::{Position, SegmentId};

/// Encodes the frames of a snapshot file, in this order: start, chunks, end.
#[derive(Clone, Debug, Default)]
pub struct SnapshotWriter(Cursor);

/// Decodes the frames of a snapshot file.
///
/// For each frame, the caller reads [`SnapshotReader::HEADER_LEN`] bytes, gets the length of the
/// frame from [`SnapshotReader::frame_len`], reads the rest and passes the whole frame to
/// [`SnapshotReader::frame`].
#[derive(Clone, Debug, Default)]
pub struct SnapshotReader {
    cursor: Cursor,
    /// Frames read so far. The first must be the start.
    count: u64,
    ended: bool,
}

/// The content of a frame in a snapshot file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Piece {
    /// The first frame.
    Start {
        /// The last entry in the snapshot.
        last: LogId,
        /// The caller's description of the snapshot.
        meta: Bytes,
    },
    /// A part of the state, as the writer received it.
    Chunk(Bytes),
    /// The last frame. The file is complete, and no bytes may follow.
    End,
}

/// The position of the next frame, and the totals so far.
#[derive(Clone, Debug, Default)]
struct Cursor {
    offset: u64,
    chain: u32,
    chunks: u64,
    bytes: u64,
}

impl SnapshotWriter {
    /// Appends the start to `out`.
    pub fn start(&mut self, last: LogId, meta: &[u8], out: &mut Vec<u8>) {
        self.put(Kind::SnapshotStart, out, |out| {
            out.extend_from_slice(MAGIC);
            out.extend_from_slice(&VERSION.to_le_bytes());
            out.extend_from_slice(&[0; 4]);
            out.extend_from_slice(&last.term.0.to_le_bytes());
            out.extend_from_slice(&last.index.0.to_le_bytes());
            out.extend_from_slice(meta);
        });
    }

    /// Appends a chunk to `out`.
    pub fn chunk(&mut self, chunk: &[u8], out: &mut Vec<u8>) {
        self.0.chunks += 1;
        self.0.bytes += chunk.len() as u64;
        self.put(Kind::SnapshotChunk, out, |out| out.extend_from_slice(chunk));
    }

    /// Appends the end to `out`.
    pub fn end(mut self, out: &mut Vec<u8>) {
        let Cursor { chunks, bytes, .. } = self.0;
        self.put(Kind::SnapshotEnd, out, |out| {
            out.extend_from_slice(&chunks.to_le_bytes());
            out.extend_from_slice(&bytes.to_le_bytes());
        });
    }

    fn put(&mut self, kind: Kind, out: &mut Vec<u8>, write_body: impl FnOnce(&mut Vec<u8>)) {
        let from = out.len();
        let chain = frame::put(out, kind, self.0.position(), self.0.chain, write_body);
        self.0.advance((out.len() - from) as u64, chain);
    }
}

impl SnapshotReader {
    /// How many bytes [`SnapshotReader::frame_len`] needs.
    pub const HEADER_LEN: usize = frame::HEADER_LEN;

    /// The length of the frame with this `header`. No checksum protects it yet: compare it with the
    /// rest of the file before allocating memory.
    pub fn frame_len(header: &[u8; Self::HEADER_LEN]) -> u64 {
        let body_len = u64::from(frame::u32_at(header, 4).unwrap_or(0));
        (Self::HEADER_LEN as u64 + body_len).next_multiple_of(frame::ALIGN as u64)
    }

    /// Decodes the next frame. Returns `None` if it is not the frame that was written there. Then
    /// the file is damaged, and the reader must not be used again.
    pub fn frame(&mut self, bytes: &Bytes) -> Option<Piece> {
        let frame = frame::read_first(bytes, self.cursor.position(), self.cursor.chain)?;
        if self.ended || frame.end != bytes.len() {
            return None;
        }
        self.cursor.advance(frame.end as u64, frame.crc);
        self.count += 1;
        let body = bytes.slice(frame.body);
        match frame.kind {
            Kind::SnapshotStart if self.count == 1 => start(&body),
            Kind::SnapshotChunk if 1 < self.count => {
                self.cursor.chunks += 1;
                self.cursor.bytes += body.len() as u64;
                Some(Piece::Chunk(body))
            }
            Kind::SnapshotEnd if 1 < self.count => {
                let Cursor { chunks, bytes, .. } = self.cursor;
                let totals = (frame::u64_at(&body, 0)?, frame::u64_at(&body, 8)?);
                self.ended = true;
                (totals == (chunks, bytes)).then_some(Piece::End)
            }
            Kind::SnapshotStart
            | Kind::SnapshotChunk
            | Kind::SnapshotEnd
            | Kind::Start
            | Kind::Entry
            | Kind::HardState
            | Kind::Truncate
            | Kind::Commit => None,
        }
    }
}

impl Cursor {
    const fn position(&self) -> Position {
        Position { segment: SegmentId(0), offset: self.offset }
    }

    const fn advance(&mut self, len: u64, chain: u32) {
        self.offset += len;
        self.chain = chain;
    }
}

fn start(body: &Bytes) -> Option<Piece> {
    let known = body.starts_with(MAGIC) && frame::u32_at(body, 8)? == VERSION;
    let term = Term(frame::u64_at(body, 16)?);
    let last = LogId::new(term, Index(frame::u64_at(body, 24)?));
    known.then(|| Piece::Start { last, meta: body.slice(START_LEN..) })
}

const MAGIC: &[u8; 8] = b"tribsnap";
const VERSION: u32 = 1;
/// The body of a start without `meta`.
const START_LEN: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: LogId = LogId { term: Term(2), index: Index(9) };

    fn sample() -> Vec<u8> {
        let mut writer = SnapshotWriter::default();
        let mut out = Vec::new();
        writer.start(LAST, b"meta", &mut out);
        writer.chunk(b"one", &mut out);
        writer.chunk(b"", &mut out);
        writer.end(&mut out);
        out
    }

    /// All pieces, or `None` if one is invalid or missing.
    fn read(file: &[u8]) -> Option<Vec<Piece>> {
        let (mut reader, mut rest) = (SnapshotReader::default(), file);
        let mut pieces = Vec::new();
        while let Some(header) = rest.first_chunk() {
            let len = usize::try_from(SnapshotReader::frame_len(header)).unwrap();
            pieces.push(reader.frame(&Bytes::copy_from_slice(rest.get(..len)?))?);
            rest = &rest[len..];
        }
        (rest.is_empty() && pieces.last() == Some(&Piece::End)).then_some(pieces)
    }

    #[test]
    fn a_snapshot_is_read_as_it_was_written() {
        let meta = Bytes::from_static(b"meta");
        let chunk = |it| Piece::Chunk(Bytes::from_static(it));
        let want = vec![Piece::Start { last: LAST, meta }, chunk(b"one"), chunk(b""), Piece::End];
        assert_eq!(read(&sample()), Some(want));
    }

    #[test]
    fn an_incomplete_or_damaged_snapshot_is_rejected() {
        let whole = sample();
        for len in 0..whole.len() {
            assert_eq!(read(&whole[..len]), None, "cut to {len}");
        }
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(read(&flipped), None, "bit {bit}");
        }
        assert_eq!(read(&[whole.clone(), whole].concat()), None, "twice");
    }
}
