//! The file that contains the process id.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process;

/// A file with the id of this process. It is deleted when the value is dropped.
#[derive(Debug)]
pub struct PidFile {
    path: PathBuf,
}

impl PidFile {
    /// Writes the file, and replaces one that an earlier process has left.
    ///
    /// # Errors
    ///
    /// The error of the system. The agent must not start then, because other programs rely on the file to
    /// find the process.
    pub fn create(path: &Path) -> io::Result<Self> {
        fs::write(path, process::id().to_string())?;
        Ok(Self { path: path.to_owned() })
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // The file may already be deleted.
        _ = fs::remove_file(&self.path);
    }
}

#[test]
fn the_pid_file_is_deleted_when_the_value_is_dropped() {
    let temporary = tempfile::tempdir().unwrap();
    let path = temporary.path().join("pid");
    let file = PidFile::create(&path).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), process::id().to_string());
    drop(file);
    assert!(!path.exists());
}
