//! Remembers across restarts that a file has changed, and that its command has not yet succeeded.
//!
//! The record is an empty file `.tribune-*.owed` beside the destination.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tribune_base::secret::Digest;

/// An empty, hidden file beside a destination.
#[derive(Debug)]
pub(crate) struct OwedMark(PathBuf);

impl OwedMark {
    pub(crate) fn beside(destination: &Path) -> Self {
        let digest = Digest::of(&[destination.file_name().unwrap_or_default().as_encoded_bytes()]);
        Self(destination.with_file_name(format!(".tribune-{:.16}.owed", digest.to_string())))
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.exists()
    }

    pub(crate) fn set(&self) -> io::Result<()> {
        match File::create_new(&self.0) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            created => created.map(drop),
        }
    }

    /// If that fails, the next start runs the command once more.
    pub(crate) fn clear(&self) {
        _ = fs::remove_file(&self.0);
    }
}
