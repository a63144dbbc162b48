//! The record of what an import has written. It tells copies from the target's own data.
//!
//! Each line has an object and the fingerprints that it may have in the target: the old and the new one before a
//! write, and only the new one after it. So a crash at any point loses nothing. The last line of an object counts.
//! Between these lines are remarks about the source, which earlier releases skip.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tribune_base::hash::fnv1a;
use tribune_client::command::terminal::describe;

use super::object::{Fingerprint, Id};
use super::rebuilt::Lineage;

#[derive(Default)]
pub(super) struct Journal {
    expected: BTreeMap<Id, Vec<Fingerprint>>,
    /// The copies from before a rebuild of the source, which it has not shown since.
    stranded: BTreeSet<Id>,
    lineage: Lineage,
    path: PathBuf,
    /// `None` in a dry run.
    file: Option<File>,
}

#[derive(Deserialize, Serialize)]
enum Remark {
    /// Strands each object until its next line.
    Rebuilt,
    Lineage(Lineage),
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
            if let Ok((id, expected)) = serde_json::from_slice(line) {
                self.insert(id, expected);
            } else if let Ok(remark) = serde_json::from_slice(line) {
                self.apply(remark);
            }
        }
        Ok(())
    }

    fn insert(&mut self, id: Id, expected: Vec<Fingerprint>) {
        self.stranded.remove(&id);
        self.expected.insert(id, expected);
    }

    fn apply(&mut self, remark: Remark) {
        match remark {
            Remark::Rebuilt => self.stranded = self.expected.keys().cloned().collect(),
            Remark::Lineage(lineage) => self.lineage = lineage,
        }
    }

    /// The fingerprints that the object may have if only this import has written it. Empty: it is no copy.
    pub(super) fn expected(&self, id: &Id) -> &[Fingerprint] {
        self.expected.get(id).map_or(&[], Vec::as_slice)
    }

    /// The objects that the import has certainly written.
    pub(super) fn copies(&self) -> impl Iterator<Item = &Id> {
        self.expected.iter().filter(|it| matches!(it.1[..], [Some(_), ..])).map(|it| it.0)
    }

    pub(super) fn is_stranded(&self, id: &Id) -> bool {
        self.stranded.contains(id)
    }

    /// Whether the object may be a copy, and is not stranded.
    pub(super) fn is_followed(&self, id: &Id) -> bool {
        self.expected(id).iter().any(Option::is_some) && !self.is_stranded(id)
    }

    pub(super) fn followed(&self) -> impl Iterator<Item = &Id> {
        self.expected.keys().filter(|it| self.is_followed(it))
    }

    pub(super) fn strand_all(&mut self) -> Result<(), String> {
        self.remark(Remark::Rebuilt)
    }

    pub(super) fn follow_again(&mut self, is_back: impl Fn(&Id) -> bool) -> Result<(), String> {
        let back: Vec<_> = self.stranded.iter().filter(|it| is_back(it)).cloned().collect();
        self.record(back.iter().map(|it| (it, self.expected(it).to_vec())).collect())
    }

    pub(super) const fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    pub(super) fn set_lineage(&mut self, lineage: Lineage) -> Result<(), String> {
        self.remark(Remark::Lineage(lineage))
    }

    fn remark(&mut self, remark: Remark) -> Result<(), String> {
        self.append(&[&remark])?;
        self.apply(remark);
        Ok(())
    }

    pub(super) fn record(&mut self, lines: Vec<(&Id, Vec<Fingerprint>)>) -> Result<(), String> {
        self.append(&lines)?;
        for (id, expected) in lines {
            self.insert(id.clone(), expected);
        }
        Ok(())
    }

    fn append(&self, lines: &[impl Serialize]) -> Result<(), String> {
        let mut text = Vec::new();
        for line in lines {
            text.push(b'\n');
            serde_json::to_writer(&mut text, line).expect("a line is valid JSON");
        }
        self.file.iter().try_for_each(|mut it| it.write_all(&text)).map_err(|it| self.failed(&it))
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
