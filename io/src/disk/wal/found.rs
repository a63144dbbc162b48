//! Reads a log from its directory, and changes none of its entries.

use std::fs;
use std::io;
use std::path::Path;

use tribune_wal::{Recovered, Recovery, SegmentId, Witness};

use super::device::Directory;
use super::{OpenError, Options, WITNESS, segment};
use crate::disk::lock::Lock;

/// A log that is read and locked. The caller can still refuse it, before [`Found::open`] discards its tail.
#[derive(Debug)]
pub struct Found {
    /// The content. Its term and vote are the last known ones, also if the log has lost them.
    pub recovered: Recovered,
    /// The witness, if the log now ends before it.
    pub lost: Option<Witness>,
    pub(super) files: Directory,
    pub(super) ids: Vec<SegmentId>,
    pub(super) options: Options,
    pub(super) lock: Lock,
}

impl Found {
    /// Reads the log in `dir`, or creates the directory.
    ///
    /// # Errors
    ///
    /// Another process uses the log, the log is damaged, or the disk fails. An operator has to act.
    pub fn read(dir: &Path, options: Options) -> Result<Self, OpenError> {
        let lock = Lock::acquire(dir)?;
        let files = Directory { path: dir.to_owned() };
        make_durable(dir).map_err(OpenError::at(dir))?;
        let ids = files.list().map_err(OpenError::at(dir))?;
        let mut recovered = recover(&files, &ids, options)?;
        if let Some(damage) = recovered.damage {
            return Err(OpenError::Damaged { dir: dir.to_owned(), damage });
        }

        let path = dir.join(WITNESS);
        let witness = read_witness(&path).map_err(OpenError::at(&path))?.unwrap_or_default();
        let lost = (recovered.tail.position() < witness.end).then_some(witness);
        if let Some(hard_state) = witness.lost_hard_state(recovered.hard_state) {
            recovered.hard_state = hard_state;
        }
        Ok(Self { recovered, lost, files, ids, options, lock })
    }
}

/// Makes the entry of `dir` in its parent directory durable, because `dir` may be new.
fn make_durable(dir: &Path) -> io::Result<()> {
    let dir = dir.canonicalize()?;
    fs::File::open(&dir)?.sync_all()?;
    // If this process may not open a parent directory, it has not created `dir` there.
    let parents = dir.ancestors().skip(1).take(2).filter_map(|it| fs::File::open(it).ok());
    parents.into_iter().try_for_each(|it| it.sync_all())
}

/// Recovers the log from the segments `ids`. None of them is still mapped afterwards.
fn recover(files: &Directory, ids: &[SegmentId], options: Options) -> Result<Recovered, OpenError> {
    let mut recovery = Recovery::starting_at(options.needed);
    for &id in ids {
        let bytes = files.file(id).and_then(|it| segment::map(&it));
        recovery.segment(id, &bytes.map_err(OpenError::at(&files.path.join(id.to_string())))?);
        recovery.drop_covered(options.covered);
        recovery.detach();
    }
    Ok(recovery.finish())
}

/// Returns `None` if there is no such file. A power cut can tear it, which gives the default: that proves nothing.
pub(super) fn read_witness(path: &Path) -> io::Result<Option<Witness>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(Witness::read(&bytes).unwrap_or_default())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
