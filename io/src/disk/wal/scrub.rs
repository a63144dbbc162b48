//! Checks the segments of an open log on the disk.

use std::io::{self, Read as _};
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};
use std::thread;
use std::time::Duration;

use tribune_base::id::Index;
use tribune_wal::{Checksums, Position, SegmentId, SnapshotReader};

use super::segment_allocator::Shared;
use crate::disk::damage::{Damage, is_temporary};
use crate::disk::uncached::Uncached;

/// The segments that an open log has in use.
#[derive(Clone)]
pub struct Segments {
    pub(super) shared: Arc<Shared>,
    pub(super) path: PathBuf,
    /// The last entry of the snapshot with which the log was opened.
    pub(super) covered: Index,
}

impl Segments {
    /// Reads the log up to its last flush. Returns the newest segment that is damaged.
    ///
    /// # Errors
    ///
    /// The process lacks memory or may open no file.
    pub(crate) fn check(&self) -> io::Result<Option<(SegmentId, Damage)>> {
        let (ids, end) = {
            let state = self.shared.lock();
            (Vec::from_iter(state.segments.iter().map(|it| it.0)), state.durable)
        };
        let (mut checksums, mut found) = (Checksums::default(), None);
        for id in ids {
            let len_max = if id == end.segment { end.offset } else { u64::MAX };
            let before = checksums.position();
            let (id, cause) = match self.read(id, len_max, &mut checksums) {
                Err(error) if is_temporary(&error) => return Err(error),
                Err(error) => (id, error.to_string()),
                // Either the start of this segment is damaged, or the previous one has ended early.
                Ok(()) if checksums.position().segment != id => {
                    (id, format!("it does not continue the log, which is intact up to {before}"))
                }
                Ok(()) if id == end.segment && checksums.position() < end => {
                    let Position { offset, .. } = checksums.position();
                    (id, format!("a checksum is wrong at offset {offset}"))
                }
                Ok(()) => continue,
            };
            // A snapshot may have replaced it in the meantime.
            if self.shared.lock().segments.iter().any(|it| it.0 == id) {
                let path = self.path.join(id.to_string());
                let cause = format!("{}: {cause}", path.display());
                let previous = self.path.join(before.segment.to_string());
                found = Some((id, Damage { cause, files: vec![previous, path] }));
            }
            checksums = Checksums::default();
        }
        Ok(found)
    }

    /// Passes the frames of a segment to `checksums`, until one is invalid or ends after `len_max` bytes.
    fn read(&self, id: SegmentId, len_max: u64, checksums: &mut Checksums) -> io::Result<()> {
        let (file, len) = Uncached::open(&self.path.join(id.to_string()))?;
        let mut file = file.take(len.min(len_max));
        let (mut header, mut frame) = ([0; SnapshotReader::HEADER_LEN], Vec::new());
        while header.len() as u64 <= file.limit() {
            file.read_exact(&mut header)?;
            let rest = SnapshotReader::frame_len(&header) - header.len() as u64;
            if file.limit() < rest {
                break;
            }
            frame.clear();
            frame.extend_from_slice(&header);
            file.by_ref().take(rest).read_to_end(&mut frame)?;
            if !checksums.frame(id, &frame) {
                break;
            }
        }
        Ok(())
    }

    /// Waits until the log has continued after the segment `damaged`. Returns the last entry before that.
    pub(crate) fn leave(&self, damaged: SegmentId) -> Option<Index> {
        loop {
            let mut state = self.shared.lock();
            if let Some((_, first)) = state.segments.iter().find(|it| damaged < it.0) {
                return Some(first.prev());
            }
            if state.closed {
                return None;
            }
            state.damaged = Some(damaged);
            drop(state);
            self.shared.set_room(0);
            self.shared.writer.notify_one();
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// An entry that a snapshot has had.
    pub(crate) fn covered(&self) -> Index {
        self.covered.max(self.shared.lock().forget)
    }

    /// Waits for `interval`, or until the writer has lost its file. Returns `false` if the log is closed.
    pub(crate) fn wait_for_next_pass(&self, interval: Duration) -> bool {
        let state = self.shared.lock();
        let woken = self
            .shared
            .scrub
            .wait_timeout_while(state, interval, |it| !it.closed && !it.is_scrub_due);
        let (mut state, _) = woken.unwrap_or_else(PoisonError::into_inner);
        state.is_scrub_due = false;
        !state.closed
    }
}
