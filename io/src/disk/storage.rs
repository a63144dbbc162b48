//! Files of an agent besides the log: its own registrations, and snapshots of the replicated state.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;
use tribune_base::cbor;
use tribune_base::id::LogId;
use tribune_core::output::{HashJob, StateHash};
use tribune_local::PersistedFile;
use tribune_raft::SnapshotMeta;
use tribune_state::{Snapshot, Store};

use crate::clock;
use crate::disk::snapshot::{self, WriteChunk};
use crate::disk::{damage, private};

/// The files of an agent besides its log.
pub trait Storage: Clone + Send + Sync + 'static {
    /// Writes files, and removes those without content. All changes are durable when this returns. Names
    /// are relative to the data directory.
    fn save(
        &self,
        writes: Vec<(String, Option<Bytes>)>,
    ) -> impl Future<Output = io::Result<()>> + Send;

    /// Replaces a file with the bytes that `write` produces, on a thread that may take long. Returns its result.
    /// After an error, the old content stays, unless it `must_go`.
    fn save_with(
        &self,
        name: &str,
        write: impl FnOnce(&mut dyn Write) -> io::Result<usize> + Send + 'static,
        must_go: bool,
    ) -> impl Future<Output = io::Result<usize>> + Send {
        async move {
            let mut bytes = Vec::new();
            let len = write(&mut bytes)?;
            let result = self.save(vec![(name.to_owned(), Some(bytes.into()))]).await;
            if result.is_err() && must_go {
                self.save(vec![(name.to_owned(), None)]).await?;
            }
            result.map(|()| len)
        }
    }

    /// Writes a snapshot, and returns its size in bytes when it is durable. If the future is dropped, the snapshot is
    /// saved completely or not at all.
    fn save_snapshot(
        &self,
        meta: SnapshotMeta,
        snapshot: Snapshot,
    ) -> impl Future<Output = io::Result<u64>> + Send;

    /// Reads `len` bytes of a snapshot, or the rest of it. The second value tells whether the snapshot
    /// ends there. Returns `None` if the snapshot does not exist any more.
    fn read_snapshot(
        &self,
        last: LogId,
        offset: u64,
        len: u64,
    ) -> impl Future<Output = io::Result<Option<(Bytes, bool)>>> + Send;

    /// Reads a whole snapshot, and removes it if it is damaged. The error names the file.
    fn check_snapshot(&self, _: LogId) -> impl Future<Output = io::Result<()>> + Send {
        async { Ok(()) }
    }

    /// Writes a piece of another server's snapshot to a temporary file. Offset zero starts a new file, and
    /// the other pieces follow in order.
    fn write_snapshot_piece(
        &self,
        last: LogId,
        offset: u64,
        data: Bytes,
    ) -> impl Future<Output = io::Result<()>> + Send;

    /// Makes the temporary file the newest snapshot, durably, and returns the state in it. The error for a
    /// damaged or incomplete file is [`io::ErrorKind::InvalidData`].
    fn install_snapshot(
        &self,
        meta: SnapshotMeta,
    ) -> impl Future<Output = io::Result<Store>> + Send;

    /// Hashes a state, which takes about as long as to encode its snapshot.
    fn hash(&self, job: HashJob) -> impl Future<Output = io::Result<StateHash>> + Send {
        async { Ok(job.run()) }
    }
}

/// Files in a data directory. This process has locked it.
#[derive(Clone, Debug)]
pub struct FileStorage {
    dir: Arc<Path>,
}

/// Storage for development mode, in memory. It keeps only what other servers may request.
#[derive(Clone, Debug, Default)]
pub struct NoStorage(Arc<Mutex<Memory>>);

#[derive(Debug, Default)]
struct Memory {
    /// The newest snapshot.
    saved: Option<Saved>,
    /// The pieces of a snapshot from another server.
    received: BytesMut,
}

#[derive(Debug)]
struct Saved {
    meta: SnapshotMeta,
    state: Snapshot,
    /// The content of the snapshot file, after another server has requested it.
    bytes: Option<Bytes>,
}

impl FileStorage {
    /// Storage in `dir`.
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.into() }
    }

    /// Creates the subdirectories, durably. Otherwise a crash could remove a directory with all its
    /// files.
    ///
    /// # Errors
    ///
    /// The disk failed or is full.
    pub fn prepare(&self) -> io::Result<()> {
        for folder in ["raft", SNAPSHOTS, "services", "checks", "checks/state"] {
            let folder = self.dir.join(folder);
            private::create_folder(&folder)
                .and_then(|()| private::close_folder(&folder))
                .and_then(|()| sync_dir(folder.parent().unwrap_or(&folder)))
                .map_err(at(&folder))?;
        }
        Ok(())
    }

    /// Reads all files in `folders`, sorted by name.
    ///
    /// # Errors
    ///
    /// An existing directory or file cannot be read.
    pub fn load(&self, folders: &[&str]) -> io::Result<Vec<PersistedFile>> {
        let mut files = Vec::new();
        for folder in folders {
            let dir = self.dir.join(folder);
            let entries = match fs::read_dir(&dir) {
                Ok(entries) => entries,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(at(&dir)(error)),
            };
            for entry in entries {
                let path = entry.map_err(at(&dir))?.path();
                let name = path.file_name().and_then(|it| it.to_str()).unwrap_or_default();
                if path.is_file() && !name.ends_with(UNFINISHED) {
                    files.push(PersistedFile {
                        name: format!("{folder}/{name}"),
                        bytes: fs::read(&path).map_err(at(&path))?.into(),
                        age: clock::age(&path)?,
                    });
                }
            }
        }
        files.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(files)
    }
}

impl Storage for FileStorage {
    async fn save(&self, writes: Vec<(String, Option<Bytes>)>) -> io::Result<()> {
        let dir = Arc::clone(&self.dir);
        blocking(move || {
            let mut folders = Vec::new();
            for (name, content) in writes {
                let path = dir.join(&name);
                let folder = path.parent().map(Path::to_path_buf).unwrap_or_default();
                match content {
                    Some(content) => replace(&path, &content)?,
                    None => remove(&path)?,
                }
                if !folders.contains(&folder) {
                    folders.push(folder);
                }
            }
            folders.iter().try_for_each(|it| sync_dir(it))
        })
        .await
    }

    async fn save_with(
        &self,
        name: &str,
        write: impl FnOnce(&mut dyn Write) -> io::Result<usize> + Send + 'static,
        must_go: bool,
    ) -> io::Result<usize> {
        let path = self.dir.join(name);
        blocking(move || {
            let folder = path.parent().unwrap_or(&path);
            let result = replace_with(&path, write).and_then(|len| sync_dir(folder).map(|()| len));
            if result.is_err() && must_go {
                discard(&path);
            }
            result
        })
        .await
    }

    async fn save_snapshot(&self, meta: SnapshotMeta, state: Snapshot) -> io::Result<u64> {
        let dir = self.dir.join(SNAPSHOTS);
        let (caller, _waiting) = oneshot::channel::<()>();
        // The writing thread frees the state after its last chunk, or as soon as the caller has dropped this future.
        let write_state = move |write: WriteChunk<'_>| {
            state.save(|chunk| {
                if caller.is_closed() {
                    return Err(io::Error::other("the snapshot was abandoned"));
                }
                write(chunk)
            })
        };
        let configuration = cbor::encode(&meta.configuration);
        blocking(move || snapshot::save(&dir, configuration, meta.last, write_state)).await
    }

    async fn read_snapshot(
        &self,
        last: LogId,
        offset: u64,
        len: u64,
    ) -> io::Result<Option<(Bytes, bool)>> {
        let dir = self.dir.join(SNAPSHOTS);
        blocking(move || snapshot::read_piece(&dir, last, offset, len)).await
    }

    async fn check_snapshot(&self, last: LogId) -> io::Result<()> {
        let dir = Arc::clone(&self.dir);
        blocking(move || {
            let path = dir.join(SNAPSHOTS).join(snapshot::file_name(last));
            match snapshot::verify(&path, last) {
                Err(error) if !damage::is_temporary(&error) && path.exists() => {
                    damage::set_aside(&dir, std::slice::from_ref(&path), &[]);
                    Err(io::Error::other(snapshot::problem(&path, &error)))
                }
                result => result.map(drop),
            }
        })
        .await
    }

    async fn write_snapshot_piece(&self, _: LogId, offset: u64, data: Bytes) -> io::Result<()> {
        let dir = self.dir.join(SNAPSHOTS);
        blocking(move || snapshot::write_piece(&dir, offset, &data)).await
    }

    async fn install_snapshot(&self, meta: SnapshotMeta) -> io::Result<Store> {
        let dir = self.dir.join(SNAPSHOTS);
        blocking(move || snapshot::install(&dir, meta.last)).await
    }

    async fn hash(&self, job: HashJob) -> io::Result<StateHash> {
        blocking(move || Ok(job.run())).await
    }
}

impl Storage for NoStorage {
    async fn save(&self, _: Vec<(String, Option<Bytes>)>) -> io::Result<()> {
        Ok(())
    }

    async fn save_snapshot(&self, meta: SnapshotMeta, state: Snapshot) -> io::Result<u64> {
        self.lock().saved = Some(Saved { meta, state, bytes: None });
        // The snapshot shares its memory with the state.
        Ok(0)
    }

    async fn read_snapshot(
        &self,
        last: LogId,
        offset: u64,
        len: u64,
    ) -> io::Result<Option<(Bytes, bool)>> {
        let mut memory = self.lock();
        let Some(saved) = memory.saved.as_mut().filter(|it| it.meta.last == last) else {
            return Ok(None);
        };
        let Saved { meta, state, bytes } = saved;
        let meta = cbor::encode(&meta.configuration);
        let bytes =
            bytes.get_or_insert_with(|| snapshot::to_bytes(&meta, last, |write| state.save(write)));
        Ok(Some(snapshot::piece(bytes, offset, len)))
    }

    async fn write_snapshot_piece(&self, _: LogId, offset: u64, data: Bytes) -> io::Result<()> {
        let received = &mut self.lock().received;
        received.truncate(usize::try_from(offset).map_err(io::Error::other)?);
        received.extend_from_slice(&data);
        Ok(())
    }

    async fn install_snapshot(&self, meta: SnapshotMeta) -> io::Result<Store> {
        let bytes = std::mem::take(&mut self.lock().received).freeze();
        let (_, chunks) = snapshot::from_bytes(bytes.clone(), meta.last)?;
        let store = snapshot::restore_from_memory(&chunks)?;
        let state = store.snapshot();
        self.lock().saved = Some(Saved { meta, state, bytes: Some(bytes) });
        Ok(store)
    }
}

impl NoStorage {
    fn lock(&self) -> MutexGuard<'_, Memory> {
        self.0.lock().expect("no code panics while it holds the lock")
    }
}

/// Replaces a small file. After a crash it has either the old or the new content.
///
/// # Errors
///
/// The disk failed or is full. The file then has its old content.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_with(path, |file| file.write_all(content))
}

fn replace_with<T>(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> io::Result<T> {
    if let Some(folder) = path.parent() {
        private::create_folder(folder)?;
    }
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(UNFINISHED);
    let unfinished = PathBuf::from(unfinished);
    let mut file = BufWriter::new(private::create(&unfinished)?);
    let written = write(&mut file).and_then(|it| {
        file.flush()?;
        file.get_ref().sync_all().map(|()| it)
    });
    // The rest of a long file would keep the disk full.
    let result = written.inspect_err(|_| _ = fs::remove_file(&unfinished))?;
    fs::rename(&unfinished, path).map(|()| result)
}

/// Removes a file if it exists.
///
/// # Errors
///
/// The file cannot be removed.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Empties and removes a file that must not be read again. Either is enough: the first needs no permission to change the
/// folder, and the second none to change the file.
pub fn discard(path: &Path) {
    let emptied =
        File::options().write(true).truncate(true).open(path).and_then(|it| it.sync_all());
    let removed = remove(path).and_then(|()| sync_dir(path.parent().unwrap_or(path)));
    if let (Err(_), Err(error)) = (emptied, removed) {
        tracing::warn!(%error, "cannot delete {}: delete it before the next start", path.display());
    }
}

/// Makes the names in `dir` durable. A directory that does not exist has none.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    match File::open(dir) {
        Ok(dir) => dir.sync_all(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns a function that adds `path` to the text of an error.
fn at(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Runs `work` on a thread that may wait for the disk.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// The directory of snapshots in a data directory.
pub const SNAPSHOTS: &str = "raft/snapshots";

/// The directory of the log, inside the data directory.
pub const LOG: &str = "raft/wal";

/// The suffix of a file that is not complete yet.
const UNFINISHED: &str = ".tmp";

#[test]
fn an_abandoned_snapshot_leaves_no_file() {
    use std::task::{Context, Waker};

    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build();
    let (runtime, dir) = (runtime.unwrap(), tempfile::tempdir().unwrap());
    let storage = FileStorage::new(dir.path());
    let save = || Box::pin(storage.save_snapshot(SnapshotMeta::default(), Snapshot::default()));
    let file_count = || fs::read_dir(dir.path().join(SNAPSHOTS)).unwrap().count();
    runtime.block_on(async {
        // The only thread is busy until the future is dropped.
        let (busy, dropped) = oneshot::channel::<()>();
        tokio::task::spawn_blocking(|| dropped.blocking_recv());
        assert!(save().as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        drop(busy);
        blocking(|| Ok(())).await.unwrap();
        assert_eq!(file_count(), 0);
        save().await.unwrap();
        assert_eq!(file_count(), 1);
    });
}
