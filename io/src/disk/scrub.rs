//! The scrub reads the log and the snapshots of a running server, to find damage while the state in memory can still
//! replace them.
//!
//! A server that loses the segment in use begins a pass at once. After damage, it continues its log in a new segment, and
//! saves a snapshot that replaces the earlier files. That needs no other server, but waits until the entries in the log
//! are committed.

use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;
use tracing::warn;
use tribune_base::id::Index;

use crate::disk::damage::{self, is_temporary};
use crate::disk::snapshot;
use crate::disk::storage::SNAPSHOTS;
use crate::disk::uncached::Uncached;
use crate::disk::wal::{Event, Segments};
use crate::platform;

/// Starts a thread that scrubs the data directory `dir` until its log is closed, and pauses for `interval` before each
/// pass.
///
/// # Errors
///
/// No thread can be started.
pub fn start(
    dir: &Path,
    segments: Segments,
    interval: Duration,
    events: UnboundedSender<Event>,
) -> io::Result<()> {
    let scrub = Scrub { dir: dir.to_owned(), segments, events };
    let run = move || {
        platform::lower_thread_priority();
        while scrub.segments.wait_for_next_pass(interval) {
            if let Err(error) = scrub.pass() {
                warn!(%error, "cannot check the log and the snapshots");
            }
        }
    };
    thread::Builder::new().name("scrub".into()).spawn(run).map(drop)
}

struct Scrub {
    dir: PathBuf,
    segments: Segments,
    events: UnboundedSender<Event>,
}

impl Scrub {
    fn pass(&self) -> io::Result<()> {
        let (mut causes, snapshots) = self.check_snapshots()?;
        let (mut segment, mut segments) = (None, Vec::new());
        if let Some((id, damage)) = self.segments.check()? {
            causes.push(damage.cause);
            (segment, segments) = (Some(id), damage.files);
        }
        if !causes.is_empty() {
            damage::set_aside(&self.dir, &snapshots, &segments);
            _ = self.events.send(Event::Damaged(causes.join("; ")));
            let through = segment.and_then(|it| self.segments.leave(it)).unwrap_or_default();
            _ = self.events.send(Event::NeedsSnapshot(through));
        }
        _ = self.events.send(Event::Scrubbed);
        Ok(())
    }

    /// Returns what is wrong with the snapshots, and the damaged files.
    fn check_snapshots(&self) -> io::Result<(Vec<String>, Vec<PathBuf>)> {
        let (mut causes, mut damaged) = (Vec::new(), Vec::new());
        let (covered, folder) = (self.segments.covered(), self.dir.join(SNAPSHOTS));
        let files = match snapshot::list(&folder) {
            Ok(files) => files,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) if is_temporary(&error) => return Err(error),
            Err(error) => return Ok((vec![format!("{}: {error}", folder.display())], damaged)),
        };
        if files.first().map_or(Index(0), |it| it.0.index) < covered {
            causes.push(format!("{} has lost the snapshot with entry {covered}", folder.display()));
        }
        for (last, path) in files {
            let opened = Uncached::open(&path);
            match opened.and_then(|(file, len)| snapshot::check(file, len, &path, last)) {
                Ok(()) => {}
                Err(error) if is_temporary(&error) => return Err(error),
                // A newer one has replaced it.
                Err(_) if !path.exists() => {}
                Err(error) => {
                    causes.push(snapshot::problem(&path, &error));
                    damaged.push(path);
                }
            }
        }
        Ok((causes, damaged))
    }
}
