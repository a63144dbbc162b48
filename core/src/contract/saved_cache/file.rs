//! The format of the saved cache. It is written and read subject by subject, so that no second copy of the cache exists.
//!
//! The file has a CBOR map, and then the CRC-32 of those bytes in big-endian order. The keys are in this order:
//!
//! | Key | Value |
//! | --- | --- |
//! | 1 | the version. A release ignores a file with a greater one |
//! | 2 to 4 | the fields of [`Head`] |
//! | 5 | a list of [`SavedSubject`] |
//! | 6 | a list of [`SavedAnswer`] |
//! | 7 | a list of [`SavedToken`], for those answers |

use std::io::{self, BufRead as _, BufReader, Read, Seek, SeekFrom, Write};

use minicbor::{Decode, Decoder, Encode, Encoder, decode};
use tribune_base::cbor;
use tribune_base::id::{ClusterId, NodeId};

use super::{CacheJob, Confirmation, SavedAnswer, SavedSubject, SavedToken};
use crate::contract::config::Config;

/// What the file says before its rows.
#[derive(Debug)]
pub(crate) struct Head {
    owner: Owner,
    /// Whether access control was on.
    pub(super) has_acl: bool,
    pub(crate) confirmation: Confirmation,
}

/// The agent that has written a file.
#[derive(Debug, Decode, Encode, Eq, PartialEq)]
struct Owner {
    #[n(0)]
    node: NodeId,
    #[n(1)]
    datacenter: String,
    #[n(2)]
    origin: Option<ClusterId>,
}

/// Why an agent does not use a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum CacheFileError {
    #[error("is damaged")]
    Damaged,
    #[error("cannot be read")]
    Unreadable,
    #[error("is from a later release")]
    Later,
    #[error("belongs to another agent or cluster")]
    Foreign,
    #[error("is from before access control was turned on")]
    Unguarded,
    #[error("is older than cache.max_age")]
    Expired,
}

/// The bytes of a file, which the shell provides.
pub trait CacheFile: Read + Seek {}

impl<T: Read + Seek> CacheFile for T {}

/// Reads the values of a file in their order.
pub(crate) struct Reader<'a> {
    file: &'a mut dyn CacheFile,
    /// Bytes of the file, of which those from `start` on are not decoded yet.
    buffer: Vec<u8>,
    start: usize,
    /// The number of subjects that are not read yet.
    subjects: u64,
}

struct Writer<'a> {
    file: &'a mut dyn Write,
    checksum: crc32fast::Hasher,
    len: usize,
}

impl Head {
    pub(crate) fn new(
        config: &Config,
        origin: Option<ClusterId>,
        confirmation: Confirmation,
    ) -> Self {
        Self { owner: Owner::of(config, origin), has_acl: config.context.acl.is_on(), confirmation }
    }
}

impl Owner {
    fn of(config: &Config, origin: Option<ClusterId>) -> Self {
        Self { node: config.id, datacenter: config.datacenter.clone(), origin }
    }
}

impl From<io::Error> for CacheFileError {
    fn from(_: io::Error) -> Self {
        Self::Unreadable
    }
}

/// Writes a file, and returns its length.
pub(super) fn write(
    job: CacheJob,
    answers: &[SavedAnswer],
    file: &mut dyn Write,
) -> io::Result<usize> {
    let mut writer = Writer { file, checksum: crc32fast::Hasher::new(), len: 0 };
    let mut start = Encoder::new(Vec::new());
    start.map(7).map_err(io::Error::other)?;
    writer.put(start.writer())?;
    writer.field(1, &VERSION)?;
    writer.field(2, &job.head.owner)?;
    writer.field(3, &job.head.has_acl)?;
    writer.field(4, &job.head.confirmation)?;
    let mut start = Encoder::new(Vec::new());
    start.u8(5).and_then(|it| it.array(job.subjects.len() as u64)).map_err(io::Error::other)?;
    writer.put(start.writer())?;
    for (excerpt, views) in job.subjects {
        let (subject, rows) = (excerpt.subject().clone(), excerpt.to_update());
        writer.put(&cbor::encode(&SavedSubject { subject, rows, views }))?;
    }
    writer.field(6, &answers)?;
    writer.field(7, &job.tokens)?;
    writer.put(&writer.checksum.clone().finalize().to_be_bytes())?;
    Ok(writer.len)
}

impl Writer<'_> {
    fn field(&mut self, key: u8, value: &impl Encode<()>) -> io::Result<()> {
        self.put(&cbor::encode(&key))?;
        self.put(&cbor::encode(value))
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.len += bytes.len();
        self.file.write_all(bytes)
    }
}

impl<'a> Reader<'a> {
    /// Checks that a file is whole and for this agent, and reads it up to its first subject.
    pub(crate) fn open(
        config: &Config,
        origin: Option<ClusterId>,
        file: &'a mut dyn CacheFile,
    ) -> Result<(Head, Self), CacheFileError> {
        verify_checksum(file)?;
        let mut reader = Self { file, buffer: Vec::new(), start: 0, subjects: 0 };
        reader.decode(|it| it.map())?;
        if VERSION < reader.field(1)? {
            return Err(CacheFileError::Later);
        }
        let head = Head {
            owner: reader.field(2)?,
            has_acl: reader.field(3)?,
            confirmation: reader.field(4)?,
        };
        if head.owner != Owner::of(config, origin) {
            return Err(CacheFileError::Foreign);
        }
        if config.context.acl.is_on() && !head.has_acl {
            return Err(CacheFileError::Unguarded);
        }
        reader.key(5)?;
        reader.subjects = reader.decode(|it| it.array())?.ok_or(CacheFileError::Damaged)?;
        Ok((head, reader))
    }

    /// `None` after the last subject, or after an error, which [`finish`](Self::finish) then returns.
    pub(crate) fn next_subject(&mut self) -> Option<SavedSubject> {
        let rest = self.subjects.checked_sub(1)?;
        let subject = self.decode(|it| it.decode()).ok()?;
        self.subjects = rest;
        Some(subject)
    }

    /// Reads what follows the subjects.
    pub(crate) fn finish(mut self) -> Result<(Vec<SavedAnswer>, Vec<SavedToken>), CacheFileError> {
        if self.subjects != 0 {
            return Err(CacheFileError::Damaged);
        }
        Ok((self.field(6)?, self.field(7)?))
    }

    fn key(&mut self, key: u8) -> Result<(), CacheFileError> {
        if self.decode(|it| it.u8())? == key { Ok(()) } else { Err(CacheFileError::Damaged) }
    }

    fn field<T: for<'b> Decode<'b, ()>>(&mut self, key: u8) -> Result<T, CacheFileError> {
        self.key(key)?;
        self.decode(|it| it.decode())
    }

    /// Decodes the next value, after reading as much of the file as that needs.
    fn decode<T>(
        &mut self,
        value: impl Fn(&mut Decoder<'_>) -> Result<T, decode::Error>,
    ) -> Result<T, CacheFileError> {
        loop {
            let mut decoder = Decoder::new(&self.buffer[self.start..]);
            match value(&mut decoder) {
                Ok(value) => {
                    self.start += decoder.position();
                    return Ok(value);
                }
                Err(error) if error.is_end_of_input() => {}
                Err(_) => return Err(CacheFileError::Damaged),
            }
            self.buffer.drain(..std::mem::take(&mut self.start));
            let more = self.buffer.len().max(READ_LEN_MIN);
            self.buffer.reserve_exact(more);
            if (&mut self.file).take(more as u64).read_to_end(&mut self.buffer)? == 0 {
                return Err(CacheFileError::Damaged);
            }
        }
    }
}

/// Reads a whole file, and returns to its start.
fn verify_checksum(file: &mut dyn CacheFile) -> Result<(), CacheFileError> {
    let mut stored = [0; 4];
    let len = file.seek(SeekFrom::End(0))?.checked_sub(4).ok_or(CacheFileError::Damaged)?;
    file.rewind()?;
    let mut checksum = crc32fast::Hasher::new();
    let mut content = BufReader::with_capacity(READ_LEN_MIN, (&mut *file).take(len));
    while let bytes @ [_, ..] = content.fill_buf()? {
        checksum.update(bytes);
        let len = bytes.len();
        content.consume(len);
    }
    file.read_exact(&mut stored)?;
    file.rewind()?;
    if checksum.finalize().to_be_bytes() == stored { Ok(()) } else { Err(CacheFileError::Damaged) }
}

const VERSION: u64 = 1;

const READ_LEN_MIN: usize = 64 << 10;
