//! The folder in which a server keeps its damaged files for the operator.
//!
//! It has the files of the last damage, and a file with the time and the cause of each replacement of the whole log.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use tribune_base::time::Duration;

use crate::clock;
use crate::disk::storage::{self, LOG, SNAPSHOTS, sync_dir};
use crate::disk::{private, snapshot};

/// The folder, inside the data directory.
pub const DAMAGED: &str = "raft/damaged";

/// What the disk has lost or changed.
#[derive(Debug)]
pub(crate) struct Damage {
    /// Names the file.
    pub(crate) cause: String,
    /// The files that may have it.
    pub(crate) files: Vec<PathBuf>,
}

/// Removes damaged `snapshots` from the data directory `dir`, and keeps them and the `segments` in the folder.
pub fn set_aside(dir: &Path, snapshots: &[PathBuf], segments: &[PathBuf]) {
    // On a full disk, the repair matters more than the copies.
    let folder = empty_folder(dir).unwrap_or_else(|_| dir.join(DAMAGED));
    let kept = |path: &Path| folder.join(path.file_name().unwrap_or_default());
    for path in segments {
        _ = fs::hard_link(path, kept(path));
    }
    for path in snapshots {
        _ = fs::rename(path, kept(path)).or_else(|_| fs::remove_file(path));
    }
}

/// Moves the log and the snapshots of the data directory `dir` to the folder, durably.
///
/// # Errors
///
/// The disk failed or is full.
pub fn set_all_aside(dir: &Path, cause: &str) -> io::Result<()> {
    let folder = empty_folder(dir)?;
    let line = format!("{} {cause}\n", clock::wall().0);
    storage::replace(&folder.join(REPLACEMENTS), (replacements(dir) + &line).as_bytes())?;
    // After a crash, snapshots without a log still show the damage. An old log alone might not.
    if dir.join(LOG).exists() {
        fs::rename(dir.join(LOG), folder.join("wal"))?;
        sync_dir(&dir.join("raft"))?;
    }
    for (_, path) in snapshot::list(&dir.join(SNAPSHOTS))? {
        fs::rename(&path, folder.join(path.file_name().unwrap_or_default()))?;
    }
    sync_dir(&dir.join(SNAPSHOTS))?;
    sync_dir(&folder)
}

/// How often [`set_all_aside`] was called for the data directory `dir` within this time.
pub fn count_replacements(dir: &Path, within: Duration) -> usize {
    let (text, now) = (replacements(dir), clock::wall());
    let times = text.lines().filter_map(|it| it.split(' ').next()?.parse().ok());
    times.filter(|it| Duration::from_millis(now.0.abs_diff(*it)) < within).count()
}

fn replacements(dir: &Path) -> String {
    fs::read_to_string(dir.join(DAMAGED).join(REPLACEMENTS)).unwrap_or_default()
}

/// Creates the folder, or removes the files of earlier damage from it.
fn empty_folder(dir: &Path) -> io::Result<PathBuf> {
    let folder = dir.join(DAMAGED);
    private::create_folder(&folder)?;
    for entry in fs::read_dir(&folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if entry.file_name() != REPLACEMENTS {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(folder)
}

/// Whether a failed read says nothing about its file.
pub(crate) fn is_temporary(error: &io::Error) -> bool {
    is_out_of_files(error) || error.kind() == io::ErrorKind::OutOfMemory
}

/// Whether the process or the system has too many open files.
pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

const REPLACEMENTS: &str = "replacements";
