//! Opens the log and the snapshots of a server, or replaces them if they are damaged.
//!
//! | The files | The server |
//! | --- | --- |
//! | have all entries, although a snapshot is damaged | starts, and saves a new snapshot |
//! | lack the end of the log, and name other voters | starts, and Raft repairs the log |
//! | lack anything else | starts without them, and waits for a leader. Without other servers, it exits |

use std::fmt::Display;
use std::path::Path;
use std::{fs, io, panic, thread};

use tokio::sync::mpsc::UnboundedSender;
use tracing::info;
use tribune_base::cbor;
use tribune_base::id::{Index, NodeId};
use tribune_base::time::Duration;
use tribune_core::identity::SERVER_DIRECTORY;
use tribune_io::disk::damage::{self, DAMAGED};
use tribune_io::disk::raft_log;
use tribune_io::disk::scrub;
use tribune_io::disk::snapshot::{self, LoadError, Loaded};
use tribune_io::disk::storage::{LOG, SNAPSHOTS};
use tribune_io::disk::wal::{Event, Found, MappedWal, Options, Replacement, WITNESS, Wal};
use tribune_io::driver::PEERS;
use tribune_raft::{Configuration, Payload, SnapshotMeta};
use tribune_state::{Format, Store};

use crate::agent::Failed;
use crate::config::Config;

/// The log to append to, and what the files have.
pub(super) struct Opened {
    pub(super) wal: Box<dyn Wal>,
    pub(super) raft: tribune_raft::Restored,
    pub(super) store: Store,
}

/// Why the files cannot be used.
enum Unusable {
    /// They lack acknowledged entries. The text names a file.
    Damaged(String),
    /// The same, and only the witness shows it.
    LostEnd(String),
    Failed(Failed),
}

/// Opens the files in the locked data directory `dir`. The log and the scrub report to `events`.
pub(super) fn open(
    dir: &Path,
    config: &Config,
    id: NodeId,
    events: UnboundedSender<Event>,
) -> Result<Opened, Failed> {
    let (cause, option) = match read(dir, config, id, &events) {
        Ok(opened) => return Ok(opened),
        Err(Unusable::Failed(failed)) => return Err(failed),
        Err(Unusable::Damaged(cause)) => (cause, String::new()),
        Err(Unusable::LostEnd(cause)) => {
            let witness = dir.join(LOG).join(WITNESS);
            (cause, format!(". To start without the lost writes, delete {}", witness.display()))
        }
    };
    let has_status = |name| dir.join(SERVER_DIRECTORY).join(name).exists();
    // Only servers with peers write the first file. A halted one may have the last copy of some writes.
    let has_peers = has_status("committed") || 1 < config.bootstrap_expect;
    if !has_peers || has_status("halted") || dir.join(PEERS).exists() {
        return Err(Failed::new("data_dir", format!("{cause}. {REMEDY}{option}")));
    }
    if REPLACEMENTS_MAX <= damage::count_replacements(dir, Duration::from_hours(24)) {
        let why = format!(
            "{cause}. This server has replaced damaged files {REPLACEMENTS_MAX} times within a day. Repair or replace \
             the disk, and delete {}",
            dir.join(DAMAGED).display()
        );
        return Err(Failed::new("data_dir", why));
    }

    _ = events.send(Event::Damaged(cause.clone()));
    let (dir, reports, interval) = (dir.to_owned(), events.clone(), config.raft.scrub_interval);
    let options = Options { segment_len: config.segment_len, ..Options::default() };
    let wal = Replacement::new(events, move || {
        damage::set_all_aside(&dir, &cause)?;
        info!(folder = %dir.join(DAMAGED).display(), "the damaged files are moved aside");
        let found = Found::read(&dir.join(LOG), options).map_err(io::Error::other)?;
        start_log(&dir, found, interval, reports)
    });
    Ok(Opened { wal: Box::new(wal), raft: Default::default(), store: Store::default() })
}

/// Changes no entry and no snapshot, unless it succeeds.
fn read(
    dir: &Path,
    config: &Config,
    id: NodeId,
    events: &UnboundedSender<Event>,
) -> Result<Opened, Unusable> {
    let (snapshots, log) = (dir.join(SNAPSHOTS), dir.join(LOG));
    let (loaded, mut causes) = match snapshot::load_newest(&snapshots) {
        Ok(loaded) => {
            let causes = loaded.as_ref().map(|it| it.warnings.clone()).unwrap_or_default();
            (loaded, causes)
        }
        Err(LoadError::Damaged { problems, .. }) => (None, problems),
        Err(error @ LoadError::Io { .. }) => return Err(failed(error)),
    };
    let meta = loaded.as_ref().map(meta_of).transpose().map_err(|it| failed_in(&snapshots, it))?;
    let snapshot_len = loaded.as_ref().map_or(0, |it| it.len);
    // The snapshot and the log are read at the same time.
    let restore = move || loaded.map(|it| snapshot::restore(it.chunks)).transpose();
    let store = thread::Builder::new().name("restore".into()).spawn(restore).map_err(failed)?;
    let found = read_log(dir, config, meta.as_ref(), &causes);
    let store = store.join().unwrap_or_else(|it| panic::resume_unwind(it));
    let store = store.map_err(|it| failed_in(&snapshots, it))?.unwrap_or_default();
    let found = found?;

    let last = meta.as_ref().map(|it| it.last).unwrap_or_default();
    let raft = raft_log::restored(&found.recovered, meta, snapshot_len).map_err(failed)?;
    check_formats(&raft.entries).map_err(Unusable::Failed)?;
    let has_damaged_snapshots = !causes.is_empty();
    if let Some(witness) = found.lost {
        let (log, end) = (log.display(), witness.end);
        causes.push(format!("the write-ahead log in {log} has lost its end: it reached to {end}"));
        if newest_configuration(&raft).is_none_or(|it| it.is_lone_voter(id.into())) {
            return Err(Unusable::LostEnd(causes.join("; ")));
        }
    }
    info!(
        entries = raft.entries.len(),
        snapshot = last.index.0,
        "state recovered from the data directory"
    );

    if has_damaged_snapshots {
        let files = snapshot::list(&snapshots).map_err(failed)?.into_iter();
        damage::set_aside(dir, &Vec::from_iter(files.filter(|it| last < it.0).map(|it| it.1)), &[]);
        _ = events.send(Event::NeedsSnapshot(Index(0)));
    }
    if !causes.is_empty() {
        _ = events.send(Event::Damaged(causes.join("; ")));
    }
    let wal = start_log(dir, found, config.raft.scrub_interval, events.clone()).map_err(failed)?;
    Ok(Opened { wal: Box::new(wal), raft, store })
}

/// Reads the log, and checks that it continues the snapshot `meta`. `problems` are those of newer snapshots.
fn read_log(
    dir: &Path,
    config: &Config,
    meta: Option<&SnapshotMeta>,
    problems: &[String],
) -> Result<Found, Unusable> {
    let log = dir.join(LOG);
    let damaged = |cause: String| Unusable::Damaged([problems, &[cause]].concat().join("; "));
    // Each start leaves a lock file there, before it writes any status.
    let is_empty = match fs::read_dir(&log) {
        Ok(mut files) => files.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    if is_empty && dir.join(SERVER_DIRECTORY).exists() {
        return Err(damaged(format!("the write-ahead log in {} is missing", log.display())));
    }

    let last = meta.map(|it| it.last).unwrap_or_default();
    // Raft compares the last entry of the snapshot with the log. Only followers that lag need earlier ones.
    let needed = Index(last.index.0.saturating_sub(config.raft.trailing_logs));
    let options = Options { needed, covered: last.index, segment_len: config.segment_len };
    let found = Found::read(&log, options).map_err(|error| {
        if error.is_loss() { damaged(error.to_string()) } else { failed(error) }
    })?;

    let (recovered, log) = (&found.recovered, log.display());
    if last.index.next() < recovered.first {
        return Err(damaged(format!(
            "the log in {log} begins at entry {}, and the newest snapshot in {} ends at {}: the entries between them \
             are lost",
            recovered.first,
            dir.join(SNAPSHOTS).display(),
            last.index
        )));
    }
    if recovered.hard_state.term < last.term {
        return Err(damaged(format!(
            "the newest snapshot has term {}, but the newest term in {log} is {}: the log was removed or is older",
            last.term, recovered.hard_state.term
        )));
    }
    if meta.is_none() && recovered.entries.is_empty() && !problems.is_empty() {
        return Err(damaged(format!("the log in {log} has no entries")));
    }
    Ok(found)
}

/// Opens the log for writing, and starts the scrub.
fn start_log(
    dir: &Path,
    found: Found,
    scrub_interval: Duration,
    events: UnboundedSender<Event>,
) -> io::Result<MappedWal> {
    let (wal, _) = found.open(events.clone()).map_err(io::Error::other)?;
    scrub::start(dir, wal.segments(), scrub_interval, events)?;
    Ok(wal)
}

fn meta_of(loaded: &Loaded) -> Result<SnapshotMeta, cbor::Malformed> {
    Ok(SnapshotMeta { last: loaded.last, configuration: cbor::decode(&loaded.meta)? })
}

fn failed(why: impl Display) -> Unusable {
    Unusable::Failed(Failed::new("data_dir", why))
}

fn failed_in(folder: &Path, why: impl Display) -> Unusable {
    Unusable::Failed(Failed::new(folder.display(), why))
}

pub(super) fn newest_configuration(raft: &tribune_raft::Restored) -> Option<&Configuration> {
    let appended = raft.entries.iter().rev().find_map(|it| match &it.payload {
        Payload::Configuration(configuration) => Some(&**configuration),
        Payload::Empty | Payload::Command(_) => None,
    });
    appended.or_else(|| raft.snapshot.as_ref().map(|it| &it.configuration))
}

/// Refuses a log that this release cannot apply, before the server votes or writes.
fn check_formats(entries: &[tribune_raft::Entry]) -> Result<(), Failed> {
    let formats = entries.iter().filter_map(|it| match &it.payload {
        Payload::Command(bytes) => Format::of_entry(bytes),
        Payload::Empty | Payload::Configuration(_) => None,
    });
    let Some(format) = formats.max().filter(|it| Format::NEWEST < *it) else { return Ok(()) };
    let why = format!(
        "the log has format {format}, and this release supports formats up to {}: the cluster has used \
         features of a later release. Install that release again. No data is lost",
        Format::NEWEST
    );
    Err(Failed::new("data_dir", why))
}

/// An old copy lacks writes that this server has acknowledged, so it is the last resort.
const REMEDY: &str = "Check the disk, and put that file back. Otherwise move the content of the data directory aside: \
    this server then joins the others again if they have a quorum, or can restore a backup";

/// After so many replacements within a day, a server leaves further damage to an operator.
const REPLACEMENTS_MAX: usize = 3;

#[test]
fn a_log_with_an_entry_of_a_later_release_is_refused() {
    let entry = |format: u64| tribune_raft::Entry {
        id: Default::default(),
        payload: Payload::Command(cbor::encode(&format)),
    };
    assert!(check_formats(&[entry(1), entry(Format::NEWEST.0)]).is_ok());
    let refusal = check_formats(&[entry(1), entry(99), entry(1)]).unwrap_err().to_string();
    assert!(refusal.contains("the log has format 99"), "{refusal}");
}
