//! Converts the log and the snapshot of the first release, format 0, to format 1.
//!
//! Both formats have the same segments and frames, with other contents. Terms, indexes and votes stay, so the
//! servers of a cluster still agree after each has converted its own directory. The other files of a data
//! directory are equal in both formats.
//!
//! ```text
//!   raft/converting/   the result while it is written. The next attempt discards it
//!   raft/converted/    the same after it is durable. From this rename on, the conversion counts
//!   raft/format-0/     the original, after `converted` has taken its place
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use bytes::Bytes;
use tokio::sync::mpsc;
use tracing::info;
use tribune_base::cbor;
use tribune_base::codec::{DecodeError, Field};
use tribune_base::id::{ClusterId, LogId, ServerId};
use tribune_raft::{Configuration, Entry, HardState, Payload, Persist, PersistSeq};
use tribune_state::format::zero::{self, Loader, Message};
use tribune_wal::{Recovered, Recovery, SegmentId};

use crate::disk::lock::Lock;
use crate::disk::storage::sync_dir;
use crate::disk::wal::{Event, Found, Options, Wal as _};
use crate::disk::{private, raft_log, snapshot};

/// Converts the data directory `dir`. Returns `false` and changes nothing unless it has intact data of format 0
/// and no agent uses it.
///
/// # Errors
///
/// The disk failed or is full, or the content is damaged. The original is unchanged, or [`resume`] finishes the
/// work.
pub fn convert(dir: &Path) -> io::Result<bool> {
    let Ok(_lock) = Lock::acquire(dir) else { return Ok(false) };
    let raft = dir.join(RAFT);
    let (Ok(snapshot), Ok(log)) =
        (snapshot::load_newest(&raft.join(SNAPSHOTS)), read_log(&raft.join(WAL)))
    else {
        return Ok(false);
    };
    // Format 0 begins with a small tag, and format 1 with the head of a CBOR array.
    let first =
        snapshot.as_ref().map(|it| &it.meta).or_else(|| Some(&log.entries.first()?.payload));
    if log.damage.is_some() || first.and_then(|it| it.first()).is_none_or(|it| 0x80 <= *it) {
        return Ok(false);
    }
    info!("the data directory has format 0, and is converted now");
    let result = raft.join(CONVERTING);
    if result.exists() {
        fs::remove_dir_all(&result)?;
    }
    let written = private::create_folder(&result.join(SNAPSHOTS))
        .and_then(|()| snapshot.map_or(Ok(()), |it| write_snapshot(it, &result.join(SNAPSHOTS))))
        .and_then(|()| write_log(&log, &result.join(WAL)))
        .and_then(|()| sync_dir(&result));
    written.inspect_err(|_| _ = fs::remove_dir_all(&result))?;
    fs::rename(&result, raft.join(CONVERTED))?;
    sync_dir(&raft)?;
    replace_original(&raft).map(|()| true)
}

/// Finishes a conversion that a crash has interrupted after its result was durable. Call this before the data
/// directory is read.
///
/// # Errors
///
/// The disk failed, or another agent is converting the directory.
pub fn resume(dir: &Path) -> io::Result<()> {
    let raft = dir.join(RAFT);
    if !raft.join(CONVERTED).exists() {
        return Ok(());
    }
    let _lock = Lock::acquire(dir).map_err(io::Error::other)?;
    replace_original(&raft)
}

/// Can be repeated after a crash at any step.
fn replace_original(raft: &Path) -> io::Result<()> {
    let (converted, original) = (raft.join(CONVERTED), raft.join(ORIGINAL));
    private::create_folder(&original)?;
    let sync = || [raft, &original, &converted].into_iter().try_for_each(sync_dir);
    for name in [SNAPSHOTS, WAL].into_iter().filter(|it| converted.join(it).exists()) {
        if raft.join(name).exists() {
            fs::rename(raft.join(name), original.join(name))?;
            sync()?;
        }
        fs::rename(converted.join(name), raft.join(name))?;
        sync()?;
    }
    fs::remove_dir(&converted)?;
    sync_dir(raft)?;
    info!(original = %original.display(), "the data directory is converted. Keep the original until you have checked the data and saved a backup");
    Ok(())
}

/// Reads a log without changing its files.
fn read_log(dir: &Path) -> io::Result<Recovered> {
    let mut segments = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let id = entry.file_name().to_str().and_then(SegmentId::from_file_name);
        segments.extend(id.map(|it| (it, entry.path())));
    }
    let mut recovery = Recovery::default();
    for (id, path) in segments {
        recovery.segment(id, &fs::read(path)?.into());
        recovery.detach();
    }
    Ok(recovery.finish())
}

fn write_snapshot(old: snapshot::Loaded, dir: &Path) -> io::Result<()> {
    let configuration = configuration(old.meta).map_err(io::Error::other)?;
    let mut loader = Loader::default();
    for chunk in old.chunks {
        loader.add(chunk?).map_err(io::Error::other)?;
    }
    let state = loader.finish().map_err(io::Error::other)?;
    snapshot::save(dir, cbor::encode(&configuration), old.last, |write| state.save(write)).map(drop)
}

fn write_log(old: &Recovered, dir: &Path) -> io::Result<()> {
    let (sender, mut events) = mpsc::unbounded_channel();
    let opened = Found::read(dir, Options::default()).and_then(|it| it.open(sender));
    let (mut wal, _) = opened.map_err(io::Error::other)?;
    let mut entries = old.entries.iter().peekable();
    let hard_state = Some(HardState { term: old.hard_state.term, vote: old.hard_state.vote });
    for seq in (1..).map(PersistSeq) {
        let (mut batch, mut len) = (Vec::new(), 0);
        while let Some(it) = entries.next_if(|_| len < BATCH_LEN) {
            len += it.payload.len();
            let payload = payload(it.payload.clone());
            let payload = payload
                .map_err(|error| io::Error::other(format!("entry {}: {error}", it.index)))?;
            batch.push(Entry { id: LogId::new(it.term, it.index), payload });
        }
        wal.submit(raft_log::batch(&Persist {
            seq,
            hard_state,
            truncate_from: None,
            entries: batch,
        }));
        match events.blocking_recv() {
            Some(Event::Persisted(_)) if entries.peek().is_none() => break,
            Some(Event::Persisted(_)) => {}
            Some(Event::NoSpace(advice)) => return Err(io::Error::other(advice)),
            Some(Event::Failed(error)) => return Err(error),
            Some(Event::Space | Event::Damaged(_) | Event::NeedsSnapshot(_) | Event::Scrubbed)
            | None => return Err(io::Error::other("the log has stopped")),
        }
    }
    Ok(())
}

fn payload(bytes: Bytes) -> Result<Payload, zero::Error> {
    let entry = Message::read(bytes)?;
    Ok(match (entry.optional(3, Field::bytes)?, entry.optional(4, Field::bytes)?) {
        (Some(command), _) => Payload::Command(zero::entry(command)?.encode()),
        (None, Some(members)) => Payload::Configuration(configuration(members)?.into()),
        (None, None) => Payload::Empty,
    })
}

fn configuration(bytes: Bytes) -> Result<Configuration, DecodeError> {
    let groups = Message::read(bytes)?;
    let server = |it: &Message| Ok((ServerId(it.id(1)?.unwrap_or_default().0), it.text(2)?));
    let group = |tag| groups.messages(tag)?.iter().map(server).collect::<Result<_, DecodeError>>();
    Ok(Configuration {
        voters: group(1)?,
        non_voters: group(2)?,
        outgoing: group(3)?,
        clusters: vec![CLUSTER],
    })
}

/// Format 0 has no id of the cluster. One that followed from the first voters would differ between servers, because
/// a snapshot no longer knows them.
const CLUSTER: ClusterId = ClusterId(1);

/// The number of bytes after which a batch of the new log is written.
const BATCH_LEN: usize = 4 << 20;

const RAFT: &str = "raft";
const SNAPSHOTS: &str = "snapshots";
const WAL: &str = "wal";
const CONVERTING: &str = "converting";
const CONVERTED: &str = "converted";
const ORIGINAL: &str = "format-0";

#[test]
fn a_replacement_is_finished_after_a_crash_at_any_step() {
    let steps = [
        ("snapshots", "format-0/snapshots"),
        ("converted/snapshots", "snapshots"),
        ("wal", "format-0/wal"),
        ("converted/wal", "wal"),
    ];
    for done in 0..=steps.len() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().join("data");
        let raft = dir.join(RAFT);
        fs::create_dir_all(raft.join(ORIGINAL)).unwrap();
        for (from, _) in steps {
            fs::create_dir_all(raft.join(from).join(from.replace('/', "-"))).unwrap();
        }
        steps[..done]
            .iter()
            .for_each(|(from, to)| fs::rename(raft.join(from), raft.join(to)).unwrap());
        resume(&dir).unwrap();
        for (from, to) in steps {
            assert!(raft.join(to).join(from.replace('/', "-")).exists(), "{to} after {done} steps");
        }
        assert!(!raft.join(CONVERTED).exists());
    }
}
