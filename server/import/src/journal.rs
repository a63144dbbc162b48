//! The record of what an import has written. It tells copies from the target's own data.
//!
//! Each line has an object and the fingerprints that it may have in the target: the old and the new one before a
//! write, and only the new one after it. So a crash at any point loses nothing. The last line of an object counts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use tribune_base::hash::fnv1a;
use tribune_client::command::terminal::describe;

use super::object::{Fingerprint, Id};

#[derive(Default)]
pub(super) struct Journal {
    expected: BTreeMap<Id, Vec<Fingerprint>>,
    path: PathBuf,
    /// `None` in a dry run.
    file: Option<File>,
}

impl Journal {
    /// Opens the journal of `route`, which names a source and a target.
    pub(super) fn open(directory: &Path, route: &str, is_read_only: bool) -> Result<Self, String> {
        let path = directory.join(format!("tribune-import-{:016x}.state", fnv1a(route.as_bytes())));
        let mut journal = Self { path, ..Self::default() };
        journal.load(is_read_only).map_err(|it| journal.failed(&it))?;
        Ok(journal)
    }

    fn load(&mut self, is_read_only: bool) -> io::Result<()> {
        if !is_read_only {
            let file = File::options().create(true).append(true).mode(0o600).open(&self.path)?;
            file.try_lock().map_err(|it| match it {
                fs::TryLockError::WouldBlock => {
                    io::Error::other("the same import is already running")
                }
                fs::TryLockError::Error(error) => error,
            })?;
            self.file = Some(file);
        } else if !self.path.exists() {
            return Ok(());
        }
        // A crash can cut a line. Its write was then not sent, or an earlier line has announced it.
        for line in fs::read(&self.path)?.split(|it| *it == b'\n') {
            self.expected.extend(serde_json::from_slice::<(Id, Vec<Fingerprint>)>(line).ok());
        }
        Ok(())
    }

    /// The fingerprints that the object may have if only this import has written it. Empty: it is no copy.
    pub(super) fn expected(&self, id: &Id) -> &[Fingerprint] {
        self.expected.get(id).map_or(&[], Vec::as_slice)
    }

    /// The objects that the import has certainly written.
    pub(super) fn copies(&self) -> impl Iterator<Item = &Id> {
        self.expected.iter().filter(|it| matches!(it.1[..], [Some(_), ..])).map(|it| it.0)
    }

    pub(super) fn record(&mut self, lines: Vec<(&Id, Vec<Fingerprint>)>) -> Result<(), String> {
        let mut text = Vec::new();
        for line in &lines {
            text.push(b'\n');
            serde_json::to_writer(&mut text, line).expect("a line is valid JSON");
        }
        self.file
            .iter()
            .try_for_each(|mut it| it.write_all(&text))
            .map_err(|it| self.failed(&it))?;
        self.expected.extend(lines.into_iter().map(|(id, expected)| (id.clone(), expected)));
        Ok(())
    }

    /// Forgets objects, so that their names are free again.
    pub(super) fn forget(&mut self, is_gone: impl Fn(&Id) -> bool) -> Result<(), String> {
        self.expected.retain(|_, it| !it.is_empty());
        let gone: Vec<_> = self.expected.keys().filter(|it| is_gone(it)).cloned().collect();
        self.record(gone.iter().map(|it| (it, Vec::new())).collect())
    }

    pub(super) fn flush(&self) -> Result<(), String> {
        self.file.iter().try_for_each(File::sync_data).map_err(|it| self.failed(&it))
    }

    fn failed(&self, error: &io::Error) -> String {
        format!("Error using {}: {}", self.path.display(), describe(error))
    }
}
