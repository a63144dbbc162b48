//! Snapshot files of the replicated state. A file is either complete or does not exist, and the
//! newest two are kept.
//!
//! A file is named `<term>-<index>.snap` after its last entry, in hexadecimal, so that the names
//! sort in the order of the log. It gets this name when its content is durable. `tribune_wal`
//! defines the format, which detects any damage. If the newest file is damaged, the server starts
//! from the one before, and the log since then.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;

use bytes::Bytes;
use tribune_base::id::{Index, LogId, Term};
use tribune_state::Store;
use tribune_state::snapshot::{DecodedChunk, Loader, RestoreError};
use tribune_wal::{Piece, SnapshotReader, SnapshotWriter};

use crate::disk::damage::is_temporary;
use crate::disk::private;
use crate::disk::storage::sync_dir;

/// A snapshot file whose checksums are all valid.
#[derive(Debug)]
pub struct Loaded {
    /// The caller's description of the snapshot.
    pub meta: Bytes,
    /// The last entry in the snapshot.
    pub last: LogId,
    /// The size of the file in bytes.
    pub len: u64,
    /// The state, in the chunks that were saved. Reading them checks them again.
    pub chunks: Chunks,
    /// Newer files that are damaged, for the log. An operator should examine the disk.
    pub warnings: Vec<String>,
}

/// The chunks of a snapshot file, read one at a time.
#[derive(Debug)]
pub struct Chunks<R = File> {
    file: R,
    path: PathBuf,
    reader: SnapshotReader,
    /// The number of bytes after the last frame.
    left: u64,
    done: bool,
}

/// Writes the next chunk of a snapshot.
pub type WriteChunk<'a> = &'a mut dyn FnMut(&[u8]) -> io::Result<()>;

/// Why no snapshot was loaded although there may be one.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// There are snapshot files, but all are damaged. Only a log with all entries can replace them.
    #[error("all snapshots in {} are damaged: {}", .dir.display(), .problems.join("; "))]
    Damaged {
        /// The directory.
        dir: PathBuf,
        /// The problem of each file, the newest first.
        problems: Vec<String>,
    },

    /// The directory cannot be read.
    #[error("cannot read the snapshots in {}: {error}", .dir.display())]
    Io {
        /// The directory.
        dir: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
}

/// Writes a snapshot to `dir`, durably, and removes all but the newest two. `state` passes its chunks
/// to a function, until that fails. Returns the size of the file in bytes.
///
/// # Errors
///
/// The disk failed or is full. The older snapshots still exist, so another attempt is safe.
pub fn save(
    dir: &Path,
    meta: impl AsRef<[u8]>,
    last: LogId,
    state: impl FnOnce(WriteChunk<'_>) -> io::Result<()>,
) -> io::Result<u64> {
    if !dir.exists() {
        private::create_folder(dir)?;
        sync_dir(dir.parent().unwrap_or(dir))?;
    }
    let unfinished = dir.join(file_name(last)).with_extension(UNFINISHED);
    let len = write_file(&unfinished, meta.as_ref(), last, state).inspect_err(|_| {
        // An incomplete snapshot is useless, and the full disk needs the space.
        _ = fs::remove_file(&unfinished);
    })?;
    publish(dir, &unfinished, last)?;
    Ok(len)
}

/// Renames a durable file to the name of snapshot `last`, durably, and removes all but the newest
/// two.
fn publish(dir: &Path, unfinished: &Path, last: LogId) -> io::Result<()> {
    fs::rename(unfinished, dir.join(file_name(last)))?;
    File::open(dir)?.sync_all()?;
    // Remove the old snapshots last, because the new one was not durable before.
    for (_, old) in list(dir)?.into_iter().skip(KEPT) {
        match fs::remove_file(old) {
            // A server can save its own snapshot while it installs that of the leader.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result?,
        }
    }
    Ok(())
}

/// Reads `len` bytes of the snapshot `last` in `dir`, or the rest of it. The second value tells
/// whether the file ends there. Returns `None` if there is no such snapshot.
///
/// # Errors
///
/// The file cannot be read.
pub fn read_piece(
    dir: &Path,
    last: LogId,
    offset: u64,
    len: u64,
) -> io::Result<Option<(Bytes, bool)>> {
    let mut file = match File::open(dir.join(file_name(last))) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let left = file.metadata()?.len().saturating_sub(offset);
    let mut piece = vec![0; usize::try_from(left.min(len)).map_err(io::Error::other)?];
    file.seek(io::SeekFrom::Start(offset))?;
    file.read_exact(&mut piece)?;
    Ok(Some((piece.into(), left <= len)))
}

/// Writes a piece of a snapshot from another server. Offset zero starts a new file.
///
/// # Errors
///
/// The disk failed or is full. [`io::ErrorKind::InvalidData`]: the file does not reach to `offset`.
pub fn write_piece(dir: &Path, offset: u64, data: &[u8]) -> io::Result<()> {
    let path = dir.join(RECEIVED);
    let mut file = if offset == 0 {
        private::create(&path)?
    } else {
        let file = match File::options().append(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }
            file => file?,
        };
        // An earlier attempt may have written a part of this piece.
        let len = file.metadata()?.len();
        if len < offset {
            let text = format!("the file has {len} bytes, and the next piece starts at {offset}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        file.set_len(offset)?;
        file
    };
    file.write_all(data)
}

/// Makes the file of [`write_piece`] the snapshot `last`, durably, and returns the state in it.
///
/// # Errors
///
/// The disk failed, and another attempt is safe. [`io::ErrorKind::InvalidData`]: the pieces are not this snapshot.
pub fn install(dir: &Path, last: LogId) -> io::Result<Store> {
    // An earlier attempt may have failed after it has renamed the file.
    let path = [dir.join(RECEIVED), dir.join(file_name(last))].into_iter().find(|it| it.exists());
    let path =
        path.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "its file is gone"))?;
    let (_, chunks) = Chunks::open(&path)?.begin(last)?;
    let store = restore(chunks)?;
    File::open(&path)?.sync_all().inspect_err(|_| {
        // A second flush would succeed without writing the pages that this one has lost.
        _ = fs::remove_file(dir.join(RECEIVED));
    })?;
    publish(dir, &path, last)?;
    Ok(store)
}

/// Builds the state from `chunks`, while a second thread reads and decodes the next ones.
///
/// # Errors
///
/// The file cannot be read. [`io::ErrorKind::InvalidData`]: the chunks are not a valid state.
pub fn restore(chunks: impl Iterator<Item = io::Result<Bytes>> + Send) -> io::Result<Store> {
    let mut chunks =
        chunks.enumerate().map(|(n, it)| DecodedChunk::new(&it?, n == 0).map_err(invalid));
    thread::scope(|scope| {
        // After an error, the receiver is dropped, which ends the thread.
        let (sender, decoded) = mpsc::sync_channel(DECODED_MAX);
        let decode = move || _ = chunks.try_for_each(|it| sender.send(it));
        thread::Builder::new().name("decode".into()).spawn_scoped(scope, decode)?;
        let mut loader = Loader::default();
        for chunk in decoded {
            loader.add_decoded(chunk?).map_err(invalid)?;
        }
        loader.finish().map(Store::from).map_err(invalid)
    })
}

/// Builds the state from chunks in memory, on this thread.
///
/// # Errors
///
/// [`io::ErrorKind::InvalidData`]: the chunks are not a valid state.
pub fn restore_from_memory(chunks: &[Bytes]) -> io::Result<Store> {
    Store::restore(chunks.iter().cloned()).map_err(invalid)
}

fn invalid(error: RestoreError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Returns the content of a snapshot file.
pub fn to_bytes(
    meta: &[u8],
    last: LogId,
    state: impl FnOnce(WriteChunk<'_>) -> io::Result<()>,
) -> Bytes {
    let mut out = Vec::new();
    write(&mut out, meta, last, state).expect("writing to memory cannot fail");
    out.into()
}

/// Returns `len` bytes from `offset` on, or the rest. The second value tells whether `bytes` end there.
pub fn piece(bytes: &Bytes, offset: u64, len: u64) -> (Bytes, bool) {
    let at = |it: u64| usize::try_from(it).unwrap_or(usize::MAX).min(bytes.len());
    let (start, end) = (at(offset), at(offset.saturating_add(len)));
    (bytes.slice(start..end), end == bytes.len())
}

/// Decodes the content of the snapshot file `last`. Returns the caller's description and the chunks.
///
/// # Errors
///
/// [`io::ErrorKind::InvalidData`]: the bytes are not this snapshot.
pub fn from_bytes(bytes: Bytes, last: LogId) -> io::Result<(Bytes, Vec<Bytes>)> {
    let (len, path) = (bytes.len() as u64, PathBuf::from(file_name(last)));
    let (meta, chunks) = Chunks::new(io::Cursor::new(bytes), len, &path).begin(last)?;
    Ok((meta, chunks.collect::<io::Result<_>>()?))
}

/// Finds the newest undamaged snapshot in `dir`. Returns `None` if there has never been one.
///
/// Reads the whole file to check it first, so that a later restore does not fail halfway.
///
/// # Errors
///
/// All snapshots are damaged, or the directory cannot be read.
pub fn load_newest(dir: &Path) -> Result<Option<Loaded>, LoadError> {
    let files = match remove_unfinished(dir).and_then(|()| list(dir)) {
        Ok(files) => files,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(LoadError::Io { dir: dir.to_owned(), error }),
    };
    let mut problems = Vec::new();
    for (last, path) in files {
        match verify(&path, last) {
            Ok((meta, chunks)) => {
                let len = chunks.file.metadata().map_or(0, |it| it.len());
                return Ok(Some(Loaded { meta, last, len, chunks, warnings: problems }));
            }
            Err(error) if is_temporary(&error) => {
                return Err(LoadError::Io { dir: dir.to_owned(), error });
            }
            Err(error) => problems.push(problem(&path, &error)),
        }
    }
    if problems.is_empty() {
        return Ok(None);
    }
    Err(LoadError::Damaged { dir: dir.to_owned(), problems })
}

/// Reads all `len` bytes of `file`, which was opened at `path`, and checks that they are the snapshot `last`.
pub(super) fn check(file: impl Read, len: u64, path: &Path, last: LogId) -> io::Result<()> {
    let (_, mut chunks) = Chunks::new(file, len, path).begin(last)?;
    chunks.try_for_each(|it| it.map(drop))
}

/// Describes a failed read of a snapshot, with the name of its file.
pub(super) fn problem(path: &Path, error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::InvalidData {
        return error.to_string();
    }
    format!("{}: {error}", path.display())
}

impl<R: Read> Iterator for Chunks<R> {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        match self.piece() {
            Ok(Piece::Chunk(chunk)) => Some(Ok(chunk)),
            Ok(Piece::End) => {
                self.done = true;
                (0 < self.left).then(|| Err(self.damaged()))
            }
            Ok(Piece::Start { .. }) => {
                unreachable!("the reader accepts a start only as the first frame")
            }
            Err(error) => {
                self.done = true;
                Some(Err(error))
            }
        }
    }
}

impl Chunks {
    fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        Ok(Self::new(file, len, path))
    }
}

impl<R: Read> Chunks<R> {
    fn new(file: R, len: u64, path: &Path) -> Self {
        let reader = SnapshotReader::default();
        Self { file, path: path.to_owned(), reader, left: len, done: false }
    }

    /// Reads the start of the snapshot `last`. Returns the caller's description of it.
    fn begin(mut self, last: LogId) -> io::Result<(Bytes, Self)> {
        match self.piece()? {
            // A copy, so that the frame can be freed.
            Piece::Start { last: found, meta } if found == last => {
                Ok((Bytes::copy_from_slice(&meta), self))
            }
            Piece::Start { .. } | Piece::Chunk(_) | Piece::End => Err(self.damaged()),
        }
    }

    /// Reads the next frame.
    fn piece(&mut self) -> io::Result<Piece> {
        let mut header = [0; SnapshotReader::HEADER_LEN];
        let rest = self.left.checked_sub(header.len() as u64).ok_or_else(|| self.damaged())?;
        self.file.read_exact(&mut header)?;
        let len = SnapshotReader::frame_len(&header);
        let body_len = len - header.len() as u64;
        self.left = rest.checked_sub(body_len).ok_or_else(|| self.damaged())?;
        let mut frame = vec![0; usize::try_from(len).map_err(io::Error::other)?];
        frame[..header.len()].copy_from_slice(&header);
        self.file.read_exact(&mut frame[header.len()..])?;
        self.reader.frame(&frame.into()).ok_or_else(|| self.damaged())
    }

    fn damaged(&self) -> io::Error {
        let path = self.path.display();
        let text = format!("{path} is damaged {} bytes before its end", self.left);
        io::Error::new(io::ErrorKind::InvalidData, text)
    }
}

/// Writes a file, and flushes it in steps. The log uses the same disk, so its flushes would
/// wait for one long flush at the end.
struct Flushing<'a> {
    file: &'a File,
    unflushed_len: u64,
}

impl io::Write for Flushing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if FLUSH_STEP <= self.unflushed_len {
            self.flush()?;
        }
        let written = self.file.write(bytes)?;
        self.unflushed_len += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unflushed_len = 0;
        self.file.sync_data()
    }
}

fn write_file(
    path: &Path,
    meta: &[u8],
    last: LogId,
    state: impl FnOnce(WriteChunk<'_>) -> io::Result<()>,
) -> io::Result<u64> {
    let file = private::create(path)?;
    let mut buffered =
        BufWriter::with_capacity(BUFFER_LEN, Flushing { file: &file, unflushed_len: 0 });
    write(&mut buffered, meta, last, state)?;
    buffered.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.sync_all()?;
    Ok(file.metadata()?.len())
}

fn write(
    file: &mut impl io::Write,
    meta: &[u8],
    last: LogId,
    state: impl FnOnce(WriteChunk<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut writer = SnapshotWriter::default();
    let mut frame = Vec::new();
    writer.start(last, meta, &mut frame);
    file.write_all(&frame)?;
    state(&mut |chunk| {
        frame.clear();
        writer.chunk(chunk, &mut frame);
        file.write_all(&frame)
    })?;
    frame.clear();
    writer.end(&mut frame);
    file.write_all(&frame)
}

/// Reads all of `path` to check it, and returns to its first chunk.
pub(super) fn verify(path: &Path, last: LogId) -> io::Result<(Bytes, Chunks)> {
    let (meta, mut chunks) = Chunks::open(path)?.begin(last)?;
    let (reader, left) = (chunks.reader.clone(), chunks.left);
    let at = chunks.file.stream_position()?;
    chunks.by_ref().try_for_each(|it| it.map(drop))?;
    chunks.file.seek(io::SeekFrom::Start(at))?;
    Ok((meta, Chunks { reader, left, done: false, ..chunks }))
}

/// Removes the incomplete files of earlier processes.
fn remove_unfinished(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == UNFINISHED) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Returns the snapshots in `dir`, the newest first.
///
/// # Errors
///
/// The directory cannot be read.
pub fn list(dir: &Path) -> io::Result<Vec<(LogId, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|it| it.to_str());
        if let Some(last) = name.and_then(parse_file_name) {
            files.push((last, path));
        }
    }
    files.sort_unstable_by(|a, b| b.cmp(a));
    Ok(files)
}

pub(super) fn file_name(last: LogId) -> String {
    format!("{:016x}-{:016x}.snap", last.term.0, last.index.0)
}

fn parse_file_name(name: &str) -> Option<LogId> {
    let (term, index) = name.strip_suffix(".snap")?.split_once('-')?;
    let number = |it| u64::from_str_radix(it, 16).ok();
    let last = LogId::new(Term(number(term)?), Index(number(index)?));
    (file_name(last) == name).then_some(last)
}

const UNFINISHED: &str = "tmp";
/// The file with the pieces from another server.
const RECEIVED: &str = "received.tmp";
/// The number of snapshots that are kept. The second one is used if the newest is damaged.
const KEPT: usize = 2;
const BUFFER_LEN: usize = 128 << 10;
/// The maximum number of chunks that are decoded in advance.
const DECODED_MAX: usize = 16;
/// The number of bytes between two flushes of a new snapshot.
const FLUSH_STEP: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn last(index: u64) -> LogId {
        LogId::new(Term(3), Index(index))
    }

    fn chunks(index: u64) -> impl Iterator<Item = Bytes> {
        (0..50).map(move |n| Bytes::from(format!("{index}-{n}").repeat(n * 20)))
    }

    fn save_some(dir: &Path, indexes: &[u64]) {
        for &index in indexes {
            let state = |write: WriteChunk<'_>| chunks(index).try_for_each(|it| write(&it));
            save(dir, format!("meta {index}"), last(index), state).unwrap();
        }
    }

    fn flip_byte(path: &Path) {
        let mut bytes = fs::read(path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(path, bytes).unwrap();
    }

    #[test]
    fn the_newest_snapshot_is_loaded() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().to_owned();
        assert!(load_newest(&dir.join("none")).unwrap().is_none());
        assert!(load_newest(&dir).unwrap().is_none());
        save_some(&dir, &[5, 70, 9]);

        let loaded = load_newest(&dir).unwrap().unwrap();
        assert_eq!((loaded.last, &loaded.meta[..]), (last(70), &b"meta 70"[..]));
        assert!(loaded.warnings.is_empty());
        assert!(loaded.chunks.map(Result::unwrap).eq(chunks(70)));

        let kept: Vec<_> = list(&dir).unwrap().into_iter().map(|(last, _)| last).collect();
        assert_eq!(kept, [last(70), last(9)]);
    }

    #[test]
    fn the_snapshot_before_a_damaged_one_is_loaded() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().to_owned();
        save_some(&dir, &[5, 9]);
        flip_byte(&dir.join(file_name(last(9))));
        let loaded = load_newest(&dir).unwrap().unwrap();
        assert_eq!(loaded.last, last(5));
        assert!(loaded.warnings[0].contains(&file_name(last(9))), "{:?}", loaded.warnings);

        flip_byte(&dir.join(file_name(last(5))));
        let error = load_newest(&dir).unwrap_err().to_string();
        assert!(
            error.contains("all snapshots in") && error.contains(&file_name(last(5))),
            "{error}"
        );
    }

    #[test]
    fn a_renamed_snapshot_is_rejected() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().to_owned();
        save_some(&dir, &[5]);
        fs::rename(dir.join(file_name(last(5))), dir.join(file_name(last(6)))).unwrap();
        assert!(matches!(load_newest(&dir), Err(LoadError::Damaged { .. })));
    }

    #[test]
    fn an_unfinished_snapshot_is_removed() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().to_owned();
        save_some(&dir, &[5]);
        let unfinished = dir.join(file_name(last(9))).with_extension(UNFINISHED);
        fs::write(&unfinished, b"half").unwrap();
        assert_eq!(load_newest(&dir).unwrap().unwrap().last, last(5));
        assert!(!unfinished.exists());
    }

    /// Saves a snapshot of a state, and returns the state.
    fn save_state(dir: &Path, last: LogId) -> Store {
        let mut store = Store::default();
        for n in 1..=last.index.0 {
            let (key, value) = (Bytes::from(n.to_string()), Bytes::from(vec![n as u8; 3_000]));
            let set = tribune_state::kv::Command::Set { key, value, flags: n };
            store.apply(Index(n), &tribune_state::Command::Kv(set).into());
        }
        save(dir, "meta", last, |write| store.view().save(write)).unwrap();
        store
    }

    /// Copies the snapshot in pieces of `len` bytes.
    fn send(from: &Path, to: &Path, last: LogId, len: u64) {
        let mut offset = 0;
        loop {
            let (piece, done) = read_piece(from, last, offset, len).unwrap().unwrap();
            write_piece(to, offset, &piece).unwrap();
            offset += piece.len() as u64;
            if done {
                return;
            }
        }
    }

    #[test]
    fn a_snapshot_is_installed_from_its_pieces() {
        let temporary = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [from, to] = temporary.each_ref().map(|it| it.path().to_owned());
        let store = save_state(&from, last(40));
        assert_eq!(read_piece(&from, last(41), 0, 9).unwrap(), None);
        send(&from, &to, last(40), 1_000);
        assert!(load_newest(&to).unwrap().is_none(), "the pieces are not installed yet");

        save_some(&to, &[7]);
        // Start again from the first byte, and write one piece twice, as after a failed attempt.
        send(&from, &to, last(40), 7_777);
        let (piece, _) = read_piece(&from, last(40), 7_777, 7_777).unwrap().unwrap();
        write_piece(&to, 7_777, &piece).unwrap();
        let (rest, done) = read_piece(&from, last(40), 15_554, 1 << 30).unwrap().unwrap();
        write_piece(&to, 15_554, &rest).unwrap();
        assert!(done);
        assert_eq!(install(&to, last(40)).unwrap(), store);

        let loaded = load_newest(&to).unwrap().unwrap();
        assert_eq!((loaded.last, &loaded.meta[..]), (last(40), &b"meta"[..]));
        assert_eq!(restore(loaded.chunks).unwrap(), store);
    }

    #[test]
    fn an_installation_can_be_repeated_and_asks_for_new_pieces_if_they_are_gone() {
        let temporary = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [from, to] = temporary.each_ref().map(|it| it.path().to_owned());
        let store = save_state(&from, last(40));
        assert_eq!(install(&to, last(40)).unwrap_err().kind(), io::ErrorKind::InvalidData);
        send(&from, &to, last(40), 1 << 30);
        (0..2).for_each(|_| assert_eq!(install(&to, last(40)).unwrap(), store));
    }

    #[test]
    fn two_threads_can_remove_the_same_old_snapshots() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        (0..2_000).for_each(|it| fs::write(dir.join(file_name(last(it))), "").unwrap());
        thread::scope(|scope| {
            _ = [3_000, 3_001].map(|it| scope.spawn(move || save_some(dir, &[it])));
        });
        assert_eq!(list(dir).unwrap().len(), KEPT);
    }

    #[test]
    fn a_snapshot_with_damaged_pieces_is_not_installed() {
        let temporary = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [from, to] = temporary.each_ref().map(|it| it.path().to_owned());
        save_state(&from, last(40));
        save_some(&to, &[7]);
        let kind = |result: io::Result<Store>| result.unwrap_err().kind();
        let flip = |_: &Path| flip_byte(&to.join(RECEIVED));
        let cut = |_: &Path| write_piece(&to, 5_000, b"").unwrap();
        for damage in [&flip as &dyn Fn(&Path), &cut] {
            send(&from, &to, last(40), 1 << 30);
            damage(&to);
            assert_eq!(kind(install(&to, last(40))), io::ErrorKind::InvalidData);
        }
        send(&from, &to, last(40), 1 << 30);
        let other = kind(install(&to, last(41)));
        assert_eq!(other, io::ErrorKind::InvalidData, "the file has another snapshot");
        assert_eq!(load_newest(&to).unwrap().unwrap().last, last(7));
        assert_eq!(write_piece(&to, 1 << 40, b"").unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn a_snapshot_has_the_same_bytes_in_memory_and_on_disk() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().to_owned();
        let store = save_state(&dir, last(9));
        let file = Bytes::from(fs::read(dir.join(file_name(last(9)))).unwrap());
        assert_eq!(to_bytes(b"meta", last(9), |write| store.view().save(write)), file);
        let (meta, chunks) = from_bytes(file.clone(), last(9)).unwrap();
        assert_eq!(&meta[..], b"meta");
        assert_eq!(restore_from_memory(&chunks).unwrap(), store);
        assert_eq!(piece(&file, 3, 4), (file.slice(3..7), false));
        assert_eq!(piece(&file, 3, u64::MAX), (file.slice(3..), true));
        assert_eq!(piece(&file, u64::MAX, 4), (Bytes::new(), true));
    }

    #[test]
    fn a_restore_stops_reading_at_the_first_error() {
        let empty = Store::default().view().to_chunks().into_iter();
        for (byte, want) in [(0, "values after the end"), (0xff, "damaged")] {
            let endless = empty.clone().chain(std::iter::repeat(vec![byte].into()));
            let error = restore(endless.map(Ok)).unwrap_err();
            assert!(error.to_string().contains(want), "{error}");
        }
    }

    #[test]
    fn damage_after_the_first_check_is_detected() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().to_owned();
        save_some(&dir, &[5]);
        let mut loaded = load_newest(&dir).unwrap().unwrap();
        flip_byte(&dir.join(file_name(last(5))));
        assert!(loaded.chunks.any(|it| it.is_err()));
        assert!(loaded.chunks.next().is_none());
    }
}
