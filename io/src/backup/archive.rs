//! The format of backups: a tar archive, compressed with gzip, with three files in this order.
//!
//! ```text
//!   meta.json    the index, the term, and the length of state.bin
//!   state.bin    (len:u32 chunk)*     the chunks of a snapshot; lengths are big-endian
//!   SHA256SUMS   the checksums of both, as `sha256sum` prints them
//! ```
//!
//! The original's backups have the same files, so its command line can verify these. The content of
//! `state.bin` differs.

use std::io::{self, Read, Write};

use aws_lc_rs::digest::{Context, Digest, SHA256, digest};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use tribune_base::id::Term;
use tribune_base::time::{Instant, WallTime};
use tribune_core::View;
use tribune_state::snapshot::Loader;
use tribune_state::{RestoreError, Snapshot};

/// The content of an archive that is not written yet.
#[derive(Clone, Debug)]
pub struct Backup {
    state: Snapshot,
    term: Term,
    time: WallTime,
    datacenter: String,
}

/// The description of a backup.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Meta {
    /// The term, the index, and the time in milliseconds.
    #[serde(rename = "ID")]
    pub id: String,
    /// The length of the state before compression, in bytes.
    pub size: u64,
    /// The backup contains exactly the changes up to this index.
    pub index: u64,
    /// The Raft term of the server that took the backup.
    pub term: u64,
    /// The version of the archive's format.
    pub version: u64,
    /// The program that took the backup.
    pub producer: String,
    /// The datacenter of the backup.
    pub datacenter: String,
    /// When the backup was taken (RFC 3339).
    pub time: String,
    /// When its cluster was founded (RFC 3339). Backups of earlier releases do not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub founded: Option<String>,
}

/// Why an archive cannot be used. The operator needs another backup.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The archive is damaged or incomplete, or cannot be read.
    #[error("failed to decompress snapshot: {0}")]
    Io(#[from] io::Error),
    /// The archive has other content than a backup.
    #[error("failed to read snapshot file: {0}")]
    Content(&'static str),
    /// The original took the backup.
    #[error(
        "this is a backup of Consul, whose state has another format: read it with `tribune import -snapshot`"
    )]
    Foreign,
    /// The archive is intact, but the state in it is not.
    #[error("failed to read snapshot file: {0}")]
    State(#[from] RestoreError),
}

impl Backup {
    /// A backup of a server's state. This takes constant time.
    pub fn of(view: &View, now: Instant) -> Self {
        let (state, datacenter) = (view.snapshot.to_backup(), view.context.datacenter.clone());
        Self { state, term: view.term, time: view.wall(now), datacenter }
    }

    /// Writes the archive, with one chunk in memory at a time.
    ///
    /// # Errors
    ///
    /// The first error of `out`.
    pub fn write(&self, out: impl Write) -> io::Result<()> {
        let meta = self.meta();
        let json = serde_json::to_vec(&meta)?;
        let mut out = GzEncoder::new(out, Compression::fast());
        self.append(&mut out, META, json.len() as u64, |out| out.write_all(&json))?;
        let mut hash = Context::new(&SHA256);
        self.append(&mut out, STATE, meta.size, |out| {
            self.state.save(|chunk| {
                let len = u32::try_from(chunk.len()).map_err(io::Error::other)?.to_be_bytes();
                [&len, chunk].into_iter().try_for_each(|bytes| {
                    hash.update(bytes);
                    out.write_all(bytes)
                })
            })
        })?;
        let sums = checksums(&json, hash.finish());
        self.append(&mut out, SUMS, sums.len() as u64, |out| out.write_all(sums.as_bytes()))?;
        out.write_all(&[0; 2 * BLOCK_LEN])?;
        out.finish().map(drop)
    }

    /// Encodes the whole state, because tar needs the length of a file before its content.
    fn meta(&self) -> Meta {
        let mut size = 0;
        let Ok(()) = self.state.save(|chunk| {
            size += (size_of::<u32>() + chunk.len()) as u64;
            Ok::<_, !>(())
        });
        let (index, term) = (self.state.index().0, self.term.0);
        Meta {
            id: format!("{term}-{index}-{}", self.time.0),
            size,
            index,
            term,
            version: VERSION,
            producer: PRODUCER.to_owned(),
            datacenter: self.datacenter.clone(),
            time: self.time.to_string(),
            founded: self.state.founded().map(|it| format!("{it:#}")),
        }
    }

    /// Appends a file. `tar::Builder` would need its content as a reader, or an output that can seek.
    fn append<W: Write>(
        &self,
        out: &mut W,
        name: &str,
        len: u64,
        content: impl FnOnce(&mut W) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_path(name)?;
        header.set_size(len);
        header.set_mode(0o600);
        header.set_mtime(self.time.0 / 1_000);
        header.set_cksum();
        out.write_all(header.as_bytes())?;
        content(out)?;
        let padding = len.next_multiple_of(BLOCK_LEN as u64) - len;
        out.write_all(&[0; BLOCK_LEN][..padding as usize])
    }
}

/// Passes the chunks of an archive to `chunk`, each with the description. They are verified only when this function has succeeded.
///
/// # Errors
///
/// The archive is not an intact backup, or `chunk` has failed.
pub fn read(
    input: impl Read,
    mut chunk: impl FnMut(&Meta, Bytes) -> Result<(), ArchiveError>,
) -> Result<Meta, ArchiveError> {
    let mut archive = tar::Archive::new(GzDecoder::new(input));
    // Without `raw`, the library would read extended headers of any length into memory.
    let mut files = archive.entries()?.raw(true);
    let mut next = |name: &str| {
        let file = files.next().transpose()?.filter(|it| *it.path_bytes() == *name.as_bytes());
        file.ok_or(ArchiveError::Content("the archive does not have the files of a backup"))
    };
    let json = read_up_to(next(META)?, TEXT_LEN_MAX)?;
    let meta: Meta =
        serde_json::from_slice(&json).map_err(|_| ArchiveError::Content("meta.json is invalid"))?;
    if meta.producer != PRODUCER {
        return Err(ArchiveError::Foreign);
    }
    if meta.version != VERSION {
        return Err(RestoreError::Version { version: meta.version }.into());
    }
    let (mut state, mut hash) = (next(STATE)?, Context::new(&SHA256));
    while let Ok(prefix) = <[u8; 4]>::try_from(read_up_to(&mut state, 4)?) {
        let len = u32::from_be_bytes(prefix);
        let bytes = read_up_to(&mut state, len.min(CHUNK_LEN_MAX))?;
        if len == 0 || bytes.len() != len as usize {
            return Err(ArchiveError::Content("state.bin is damaged or incomplete"));
        }
        hash.update(&prefix);
        hash.update(&bytes);
        chunk(&meta, bytes.into())?;
    }
    if read_up_to(next(SUMS)?, TEXT_LEN_MAX)? != checksums(&json, hash.finish()).as_bytes() {
        return Err(ArchiveError::Content("the checksums are wrong"));
    }
    // The checksum of gzip follows the padding of tar.
    read_up_to(archive.into_inner(), TEXT_LEN_MAX)?;
    Ok(meta)
}

/// The description in an archive, which is not verified. This reads only its beginning.
pub(super) fn meta_of(input: impl Read) -> Option<Meta> {
    let mut archive = tar::Archive::new(GzDecoder::new(input));
    let json = read_up_to(archive.entries().ok()?.raw(true).next()?.ok()?, TEXT_LEN_MAX).ok()?;
    serde_json::from_slice(&json).ok()
}

/// Reads an archive into memory, and checks all its rows.
///
/// # Errors
///
/// The archive is not an intact backup.
pub fn load(input: impl Read) -> Result<(Meta, Snapshot), ArchiveError> {
    let mut loader = Loader::for_backup();
    let meta = read(input, |_, chunk| Ok(loader.add(&chunk)?))?;
    Ok((meta, loader.finish()?))
}

fn read_up_to(input: impl Read, len: u32) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(len.into()).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn checksums(meta: &[u8], state: Digest) -> String {
    let hex = |it: Digest| HEXLOWER.encode(it.as_ref());
    format!("{}  {META}\n{}  {STATE}\n", hex(digest(&SHA256, meta)), hex(state))
}

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";

const PRODUCER: &str = "Tribune";
const VERSION: u64 = 1;

/// The unit of tar, in bytes.
const BLOCK_LEN: usize = 512;

/// The maximum length of the two small files.
const TEXT_LEN_MAX: u32 = 64 << 10;

/// A longer chunk would not fit into the log.
const CHUNK_LEN_MAX: u32 = 64 << 20;

#[cfg(test)]
pub(crate) mod tests {
    use tribune_base::id::Index;
    use tribune_state::{Store, kv};

    use super::*;

    pub(crate) fn backup() -> Backup {
        backup_at(2, 7)
    }

    pub(crate) fn backup_at(term: u64, index: u64) -> Backup {
        let mut store = Store::default();
        let set = kv::Command::Set { key: "colour".into(), value: "blue".into(), flags: 0 };
        store.apply(Index(index), &set.into());
        Backup {
            state: store.snapshot(),
            term: Term(term),
            time: WallTime(5_000),
            datacenter: "dc1".into(),
        }
    }

    fn archive() -> Vec<u8> {
        let mut bytes = Vec::new();
        backup().write(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn an_archive_is_read_only_if_it_is_complete() {
        let bytes = archive();
        assert_eq!(load(&*bytes).unwrap(), (backup().meta(), backup().state));
        for len in 0..bytes.len() {
            assert!(load(&bytes[..len]).is_err(), "{len} of {} bytes", bytes.len());
        }
    }

    #[test]
    fn a_changed_archive_is_refused_even_if_its_compression_is_intact() {
        let cases = [("blue", "checksums"), ("dc1", "checksums"), (PRODUCER, "backup of Consul")];
        for (word, want) in cases {
            let mut tar = read_up_to(GzDecoder::new(&*archive()), u32::MAX).unwrap();
            let at = tar.windows(word.len()).position(|it| it == word.as_bytes()).unwrap();
            tar[at] = b'x';
            let error = load(flate2::read::GzEncoder::new(&*tar, Compression::fast())).unwrap_err();
            assert!(error.to_string().contains(want), "{word}: {error}");
        }
    }
}
