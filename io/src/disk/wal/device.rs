//! The disk operations of the log. Tests replace them.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use tribune_wal::{Position, SegmentId, Tail};

use crate::disk::{private, storage};
use crate::platform;

/// A directory of segments.
pub(super) trait Device: Send + Sync + 'static {
    /// Creates segment `id` with `len` zero bytes, and replaces an existing file. The segment is durable when
    /// this returns.
    fn create(&self, id: SegmentId, len: u64, pause: Pause<'_>) -> io::Result<Box<dyn Segment>>;

    /// Opens segment `id` for writing.
    fn open(&self, id: SegmentId) -> io::Result<Box<dyn Segment>>;

    /// Removes segment `id`. The removal is durable when this returns.
    fn remove(&self, id: SegmentId) -> io::Result<()>;
}

/// Waits between two steps of creating a segment. It gets the number of bytes that are complete, and returns
/// how many should be. Its error cancels the creation.
pub(super) type Pause<'a> = &'a dyn Fn(u64) -> io::Result<u64>;

/// An open segment.
pub(super) trait Segment: Send {
    /// Writes `bytes` at `offset`. All of them must fit into the segment.
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes all writes durable.
    fn sync(&self) -> io::Result<()>;

    /// The length of the segment in bytes.
    fn len(&self) -> u64;

    /// Whether the directory still has this file. Another program may have deleted it, or replaced it with a copy.
    fn is_in_place(&self) -> bool;
}

/// A directory of files.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    pub(super) path: PathBuf,
}

/// An open file.
#[derive(Debug)]
struct SegmentFile {
    file: File,
    path: PathBuf,
    len: u64,
}

impl Device for Directory {
    /// Renames the file when it is complete, so that no incomplete segment exists.
    fn create(&self, id: SegmentId, len: u64, pause: Pause<'_>) -> io::Result<Box<dyn Segment>> {
        let path = self.path.join(id.to_string());
        let unfinished = path.with_extension(UNFINISHED);
        self.folder()?;
        let file = zeros(&unfinished, len, pause).inspect_err(|_| {
            // The disk may be full, so free the space.
            _ = fs::remove_file(&unfinished);
        })?;
        self.sync()?;
        if !is_at(&file, &unfinished) {
            return self.create(id, len, pause);
        }
        fs::rename(&unfinished, &path)?;
        self.sync()?;
        Ok(Box::new(SegmentFile { file, path, len }))
    }

    fn open(&self, id: SegmentId) -> io::Result<Box<dyn Segment>> {
        let file = self.file(id)?;
        let len = file.metadata()?.len();
        Ok(Box::new(SegmentFile { file, path: self.path.join(id.to_string()), len }))
    }

    fn remove(&self, id: SegmentId) -> io::Result<()> {
        // Open the directory first. If that fails, nothing was removed, and the caller can try again.
        let dir = self.folder()?;
        // The disk may have lost the file.
        storage::remove(&self.path.join(id.to_string()))?;
        dir.sync_all()
    }
}

impl Directory {
    /// Makes the names in the directory durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.folder()?.sync_all()
    }

    /// Opens the directory. Creates it again if it was deleted, so that the state in memory can replace its files.
    fn folder(&self) -> io::Result<File> {
        if !self.path.try_exists()? {
            DirBuilder::new().mode(0o700).create(&self.path)?;
            storage::sync_dir(&self.path.join(".."))?;
        }
        File::open(&self.path)
    }

    /// Returns the segments in the directory, in order. Removes unfinished files.
    pub(super) fn list(&self) -> io::Result<Vec<SegmentId>> {
        let mut ids = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it == UNFINISHED) {
                fs::remove_file(&path)?;
            }
            let name = path.file_name().and_then(|it| it.to_str());
            ids.extend(name.and_then(SegmentId::from_file_name));
        }
        ids.sort_unstable();
        Ok(ids)
    }

    /// Opens the file of an existing segment.
    pub(super) fn file(&self, id: SegmentId) -> io::Result<File> {
        OpenOptions::new().read(true).write(true).open(self.path.join(id.to_string()))
    }

    /// Writes the last flush of a recovered log again, durably. If that flush has failed, the kernel keeps its pages
    /// in the cache as if they were on the disk.
    pub(super) fn rewrite_unconfirmed(&self, tail: &Tail, segment: &dyn Segment) -> io::Result<()> {
        let end = tail.position();
        let from = tail.confirmed().max(Position { offset: 0, ..end }).offset;
        let mut bytes = vec![0; usize::try_from(end.offset - from).map_err(io::Error::other)?];
        self.file(end.segment)?.read_exact_at(&mut bytes, from)?;
        segment.write(&bytes, from)?;
        segment.sync()
    }

    /// Fills the segment with zeros after `end`, durably. Otherwise recovery could find an old batch after a
    /// new one.
    pub(super) fn clear(&self, end: Position) -> io::Result<()> {
        let file = self.file(end.segment)?;
        let len = file.metadata()?.len();
        let mut offset = end.offset;
        let mut page = [0; ZEROS.len()];
        while offset < len {
            // The first part ends at a page boundary, so that the others are whole pages.
            let part_len = (ZEROS.len() as u64 - offset % ZEROS.len() as u64).min(len - offset);
            let page = &mut page[..usize::try_from(part_len).unwrap_or(ZEROS.len())];
            file.read_exact_at(page, offset)?;
            if page.iter().any(|it| *it != 0) {
                file.write_all_at(&ZEROS[..page.len()], offset)?;
            }
            offset += part_len;
        }
        file.sync_data()
    }
}

impl Segment for SegmentFile {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn len(&self) -> u64 {
        self.len
    }

    fn is_in_place(&self) -> bool {
        is_at(&self.file, &self.path)
    }
}

/// Whether `path` names the open `file`. An error that says nothing about that counts as yes.
pub(super) fn is_at(file: &File, path: &Path) -> bool {
    match (file.metadata(), fs::metadata(path)) {
        (Ok(open), Ok(named)) => (open.dev(), open.ino()) == (named.dev(), named.ino()),
        (Err(error), _) | (_, Err(error)) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Creates a durable file of `len` zeros. This allocates all its blocks, so that later writes cannot fail
/// because of a full disk.
fn zeros(path: &Path, len: u64, pause: Pause<'_>) -> io::Result<File> {
    let mut file = private::create(path)?;
    platform::disable_copy_on_write(&file);
    // Reserve the space at once, if the file system can. The zeros are still necessary: a flush takes twice as
    // long if it is the first one for a reserved block.
    if let Err(error @ (Errno::NOSPC | Errno::DQUOT)) =
        fallocate(&file, FallocateFlags::empty(), 0, len)
    {
        return Err(error.into());
    }
    let mut next_pause = STEP_LEN;
    for done in (0..len).step_by(ZEROS.len()) {
        if next_pause <= done {
            file.sync_data()?;
            next_pause = pause(done)?.clamp(done + STEP_LEN, done + STEP_LEN_MAX);
        }
        file.write_all(&ZEROS[..(len - done).min(ZEROS.len() as u64) as usize])?;
    }
    file.sync_all()?;
    Ok(file)
}

/// The extension of segments that are not complete.
const UNFINISHED: &str = "tmp";
/// The zeros of one write, which is one page. Larger writes create larger folios in the page cache, and some
/// kernels flush a folio as a whole. Measured on Linux 6.18 and ext4 with six runs of
/// `durable_records_per_second`: the median flush of one page took 48 to 64 us in a file that was filled page
/// by page, and 56 to 72 us in one that was filled by 1 MiB.
static ZEROS: [u8; 4096] = [0; 4096];
/// The number of zeros between two flushes of a new file. The writer uses the same disk, so its flushes would
/// have to wait for a longer one.
const STEP_LEN: u64 = 128 << 10;
/// The same number if the log is idle, or grows faster than the new file.
const STEP_LEN_MAX: u64 = 4 << 20;
