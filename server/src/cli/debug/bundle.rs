//! The directory of a recording, and its archive. Only their owner can read them.

use std::cell::RefCell;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;

pub(super) struct Bundle {
    dir: PathBuf,
    errors: RefCell<Vec<String>>,
}

impl Bundle {
    /// Creates the directory. Fails if it or its archive exists.
    pub(super) fn create(dir: &Path) -> io::Result<Self> {
        let this = Self { dir: dir.components().collect(), errors: RefCell::default() };
        if this.archive_path().exists() {
            return Err(io::Error::other("its archive already exists"));
        }
        DirBuilder::new().mode(0o700).create(dir)?;
        Ok(this)
    }

    /// Writes a file, or records why it is missing.
    pub(super) fn add(&self, name: &str, content: Result<Bytes, String>) {
        let written =
            content.and_then(|it| fs::write(self.path(name), it).map_err(|it| it.to_string()));
        self.errors.borrow_mut().extend(written.err().map(|it| format!("{name}: {it}")));
    }

    pub(super) fn create_file(&self, name: &str) -> io::Result<File> {
        File::create(self.path(name))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(super) fn errors(&self) -> Vec<String> {
        self.errors.borrow().clone()
    }

    /// Returns the path of the result. The directory stays if the archive cannot be written.
    pub(super) fn finish(self, compress: bool) -> io::Result<PathBuf> {
        if !compress {
            return Ok(self.dir);
        }
        let path = self.archive_path();
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        archive.append_dir_all(self.dir.file_name().unwrap_or_default(), &self.dir)?;
        archive.into_inner()?.finish()?.sync_all()?;
        fs::remove_dir_all(self.dir).map(|()| path)
    }

    fn archive_path(&self) -> PathBuf {
        self.dir.with_added_extension("tar.gz")
    }
}
