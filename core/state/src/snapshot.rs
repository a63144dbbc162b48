//! The format of snapshots: the state as a sequence of records, for files and for other servers.
//!
//! ```text
//!   snapshot := header (record fields?)* count     each a CBOR value
//!   header   := [version, index, last change of each table, clock]
//!   fields   := a map, from format 2 on, in the chunk of its record
//!   count    := number of records
//! ```
//!
//! The sequence is split into chunks, each of which contains whole values. Files and connections have their
//! own checksums, so chunks arrive complete and in order or not at all. But they may come from a later
//! release, end early, or not be a snapshot.
//!
//! Indexes over rows are not saved. Restoring builds them again. Equal states have equal bytes, so the digest
//! of the bytes identifies the state.

mod kept;

use std::{iter, mem};

use bytes::Bytes;
use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode};
use tribune_base::cbor::{self, Malformed};
use tribune_base::id::Index;
use tribune_base::time::LeaderTime;

pub(crate) use self::kept::KeptChunk;
use crate::format::{Format, fields};
use crate::store::Store;
use crate::table::{NUMBERS, Record, Snapshot};

#[derive(Decode, Encode)]
struct Header {
    #[n(0)]
    version: u64,
    /// The index of the last entry that was applied.
    #[n(1)]
    index: Index,
    #[n(2)]
    last_changes: [Index; NUMBERS],
    #[n(3)]
    clock: LeaderTime,
}

/// One value of the sequence.
#[allow(clippy::large_enum_variant)] // Almost all values are records.
enum Value {
    Header(Header),
    Record(Record),
    /// A record that had [`fields`] after it.
    WithFields(Record),
    Count(u64),
}

/// The values of a chunk. Decoding takes about half of the time of a restore, and needs no [`Loader`], so
/// another thread can do it.
pub struct DecodedChunk(Vec<Value>);

/// Why chunks are not a snapshot.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum RestoreError {
    /// The bytes are damaged, or contain a record of a later release.
    #[error("damaged, or written by a later release: {0}")]
    Malformed(#[from] Malformed),
    /// A later release wrote the snapshot in another format.
    #[error("snapshot format {version} needs a later release")]
    Version {
        /// The number of the format.
        version: u64,
    },
    /// The records contradict each other.
    #[error("inconsistent snapshot: {0}")]
    Inconsistent(&'static str),
    /// The end is missing.
    #[error("the snapshot ends early")]
    Truncated,
}

impl Snapshot {
    /// Passes the state to `write` in chunks of about 64 KiB, until one fails. Only a large record
    /// makes a chunk longer.
    ///
    /// # Errors
    ///
    /// The first error of `write`.
    pub fn save<E>(&self, mut write: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let (mut chunk, mut count, mut written) = (Vec::new(), 0_u64, Ok(()));
        let Self { index, last_changes, clock, .. } = *self;
        let header = Header { version: self.format.0, index, last_changes, clock };
        cbor::encode_to(&mut chunk, &header);
        self.save_records(&mut |record| {
            if written.is_err() {
                return;
            }
            fields::encode_to(&mut chunk, &record, self.format);
            count += 1;
            if CHUNK_LEN <= chunk.len() {
                written = write(&chunk);
                chunk.clear();
            }
        });
        written?;
        cbor::encode_to(&mut chunk, &count);
        write(&chunk)
    }

    /// The state as chunks in memory.
    pub fn to_chunks(&self) -> Vec<Bytes> {
        let mut chunks = Vec::new();
        let Ok(()) = self.save(|chunk| {
            chunks.push(Bytes::copy_from_slice(chunk));
            Ok::<_, !>(())
        });
        chunks
    }

    /// A hash of the state, for comparisons. O(size).
    pub fn digest(&self) -> u64 {
        let mut digest = 0;
        let Ok(()) = self.save(|chunk| {
            digest = mix(digest, chunk);
            Ok::<_, !>(())
        });
        digest
    }
}

impl Store {
    /// The state that [`Snapshot::save`] wrote as `chunks`.
    ///
    /// # Errors
    ///
    /// The chunks are damaged, incomplete, or written by a later release.
    pub fn restore(chunks: impl IntoIterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let mut loader = Loader::default();
        chunks.into_iter().try_for_each(|it| loader.add(&it))?;
        loader.finish().map(Self::from)
    }
}

impl DecodedChunk {
    /// Decodes a chunk. Only the first one of a snapshot has the header.
    ///
    /// # Errors
    ///
    /// The chunk is damaged, or a later release wrote it.
    pub fn new(chunk: &[u8], is_first: bool) -> Result<Self, RestoreError> {
        values(chunk, is_first).collect::<Result<_, _>>().map(Self)
    }
}

/// Builds a state from the chunks of a snapshot.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Loader {
    state: Snapshot,
    has_header: bool,
    count: u64,
    is_complete: bool,
    is_backup: bool,
}

impl Loader {
    /// A loader for the chunks of [`Snapshot::to_backup`].
    pub fn for_backup() -> Self {
        Self { is_backup: true, ..Self::default() }
    }

    /// Adds the next chunk.
    ///
    /// # Errors
    ///
    /// The chunk is damaged, or a later release wrote it. Discard the loader.
    pub fn add(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        values(chunk, !self.has_header).try_for_each(|it| self.add_value(it?))
    }

    /// Adds the next chunk, which is already decoded.
    ///
    /// # Errors
    ///
    /// Its records contradict earlier ones. Discard the loader.
    pub fn add_decoded(&mut self, chunk: DecodedChunk) -> Result<(), RestoreError> {
        chunk.0.into_iter().try_for_each(|it| self.add_value(it))
    }

    /// The rows so far, which are not checked yet.
    pub(crate) const fn state(&self) -> &Snapshot {
        &self.state
    }

    /// Checks and returns the state. O(size).
    ///
    /// # Errors
    ///
    /// Chunks are missing, or their records contradict each other.
    pub fn finish(self) -> Result<Snapshot, RestoreError> {
        if !self.is_complete {
            return Err(RestoreError::Truncated);
        }
        self.state.check_integrity().map_err(RestoreError::Inconsistent)?;
        Ok(self.state)
    }

    pub(crate) fn size(&self) -> usize {
        self.state.size()
    }

    fn add_value(&mut self, value: Value) -> Result<(), RestoreError> {
        let inconsistent = |problem| Err(RestoreError::Inconsistent(problem));
        let with_fields = if self.is_backup { Format::FOURTH } else { Format::SECOND };
        match value {
            _ if self.is_complete => return inconsistent("values after the end"),
            Value::Header(header) => {
                self.state.format = Format(header.version);
                self.state.index = header.index;
                self.state.last_changes = header.last_changes;
                self.state.clock = header.clock;
                self.has_header = true;
            }
            _ if !self.has_header => return inconsistent("the header is missing"),
            // Backups inside of backups could exhaust the stack.
            Value::Record(Record::Restore(_)) if self.is_backup => {
                return inconsistent("a backup contains an upload");
            }
            Value::Record(Record::Federation(_)) if self.is_backup => {
                return inconsistent("a backup contains the record of a federation");
            }
            Value::Record(Record::Receipt(_)) if self.is_backup => {
                return inconsistent("a backup contains a receipt");
            }
            // Servers without format 4 would refuse such a backup, and the others restore it.
            Value::WithFields(_) if self.state.format < with_fields => {
                return inconsistent("a record has fields of another format");
            }
            Value::Record(record) | Value::WithFields(record) => {
                self.state.restore_record(record).map_err(RestoreError::Inconsistent)?;
                self.count += 1;
            }
            Value::Count(count) if count == self.count => self.is_complete = true,
            Value::Count(_) => return inconsistent("records are missing"),
        }
        Ok(())
    }
}

/// Decodes the values of a chunk. The caller must stop at the first error.
fn values(chunk: &[u8], mut is_first: bool) -> impl Iterator<Item = Result<Value, RestoreError>> {
    let mut decoder = Decoder::new(chunk);
    iter::from_fn(move || {
        (decoder.position() < chunk.len()).then(|| value(&mut decoder, mem::take(&mut is_first)))
    })
}

fn value(decoder: &mut Decoder<'_>, is_first: bool) -> Result<Value, RestoreError> {
    Ok(if is_first {
        let header: Header = decode(decoder)?;
        if !Format(header.version).is_supported() {
            return Err(RestoreError::Version { version: header.version });
        }
        Value::Header(header)
    } else if matches!(decoder.datatype(), Ok(Type::Array)) {
        let mut record: Record = decode(decoder)?;
        let has_fields = fields::decode_into(&mut record, decoder)?;
        if has_fields { Value::WithFields(record) } else { Value::Record(record) }
    } else {
        Value::Count(decode(decoder)?)
    })
}

fn decode<'b, T: Decode<'b, ()>>(decoder: &mut Decoder<'b>) -> Result<T, Malformed> {
    decoder.decode().map_err(|error| Malformed { at: error.position() })
}

/// Updates a digest with `bytes`, a word at a time. This detects differences, but not deliberate collisions.
fn mix(digest: u64, bytes: &[u8]) -> u64 {
    let words = bytes.chunks(8).map(|it| {
        let mut word = [0; 8];
        word[..it.len()].copy_from_slice(it);
        u64::from_le_bytes(word)
    });
    words.chain([bytes.len() as u64]).fold(digest, |digest, word| {
        (digest ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
    })
}

/// A chunk of at least this many bytes is written.
const CHUNK_LEN: usize = 64 << 10;

#[cfg(test)]
mod tests;
