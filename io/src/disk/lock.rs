//! The lock that allows one process per data directory.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// An exclusive lock on a directory. It ends when this value is dropped or the process ends, even
/// by a crash.
#[derive(Debug)]
pub struct Lock {
    /// Closing this file releases the operating system's lock.
    _file: File,
}

/// Why a directory could not be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process has locked it. The operator stops that process or selects another directory.
    #[error(
        "{} is in use by another agent: stop that agent, or give this one a data directory of its \
         own", .dir.display()
    )]
    InUse {
        /// The directory.
        dir: PathBuf,
    },

    /// The lock file cannot be created, or the file system does not support locks.
    #[error("cannot lock {}: {error}", .path.display())]
    Io {
        /// The lock file.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
}

impl Lock {
    /// Locks `dir`. Creates it if it does not exist.
    ///
    /// # Errors
    ///
    /// Another process has locked it, or the file system returned an error.
    pub fn acquire(dir: &Path) -> Result<Self, LockError> {
        let path = dir.join(FILE_NAME);
        let open = || {
            fs::create_dir_all(dir)?;
            OpenOptions::new().write(true).create(true).truncate(false).open(&path)
        };
        let file = open().map_err(|error| LockError::Io { path: path.clone(), error })?;
        match file.try_lock() {
            Ok(()) => Ok(Self { _file: file }),
            Err(TryLockError::WouldBlock) => Err(LockError::InUse { dir: dir.to_owned() }),
            Err(TryLockError::Error(error)) => Err(LockError::Io { path, error }),
        }
    }
}

/// The name of the lock file. The file remains after the process ends, and only its lock matters.
const FILE_NAME: &str = "lock";

#[test]
fn a_locked_directory_cannot_be_locked_again_until_it_is_released() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().join("data");
    let lock = Lock::acquire(&dir).unwrap();
    let refused = Lock::acquire(&dir).unwrap_err();
    assert!(matches!(&refused, LockError::InUse { dir: named } if *named == dir));
    assert!(refused.to_string().contains("in use by another agent"), "{refused}");
    drop(lock);
    Lock::acquire(&dir).unwrap();
}
