//! Restores the state of an agent from its data directory.

use std::path::Path;
use std::{panic, thread};

use tokio::sync::mpsc;
use tracing::{info, warn};
use tribune_base::cbor;
use tribune_base::id::{Index, NodeId};
use tribune_io::lock::Lock;
use tribune_io::storage::{FileStorage, SNAPSHOTS};
use tribune_io::wal::{Event, Found, MappedWal, MemoryWal, Options, WITNESS, Wal};
use tribune_io::{format0, raft_log, snapshot};
use tribune_local::{CheckDefinition, ServiceDefinition};
use tribune_raft::{Configuration, Payload, SnapshotMeta};
use tribune_state::Format;

use super::{Failed, identity, recovery};
use crate::config::Config;

/// The restored state of an agent, and the log to append to.
pub(super) struct Restored {
    pub(super) node_id: NodeId,
    pub(super) core: tribune_core::Restored,
    pub(super) wal: Box<dyn Wal>,
    pub(super) wal_events: mpsc::UnboundedReceiver<Event>,
    /// Locks the data directory against other agents while this one runs.
    _lock: Option<Lock>,
}

impl Restored {
    /// Returns the empty state of an agent in development mode, which stores nothing.
    pub(super) fn empty(config: &Config) -> Result<Self, Failed> {
        let (services, checks) = definitions(config)?;
        let core = tribune_core::Restored { services, checks, ..Default::default() };
        let node_id = identity::node_id(None, config)?;
        Ok(Self::with_log_in_memory(node_id, core, None))
    }

    fn with_log_in_memory(
        node_id: NodeId,
        core: tribune_core::Restored,
        lock: Option<Lock>,
    ) -> Self {
        let (events, wal_events) = mpsc::unbounded_channel();
        Self { node_id, core, wal: Box::new(MemoryWal::new(events)), wal_events, _lock: lock }
    }
}

/// Opens the data directory of a client agent, which contains its registrations and its cluster.
pub(super) fn open_client(dir: &Path, config: &Config) -> Result<Restored, Failed> {
    let in_dir = |why: &dyn std::fmt::Display| Failed::new("data_dir", why);
    let lock = Lock::acquire(dir).map_err(|it| in_dir(&it))?;
    let node_id = identity::node_id(Some(dir), config)?;
    let storage = FileStorage::new(dir);
    storage.prepare().map_err(|it| in_dir(&it))?;
    let files =
        storage.load(&["services", "checks", "checks/state", tribune_core::identity::DIRECTORY]);
    let files = files.map_err(|it| in_dir(&it))?;
    let (services, checks) = definitions(config)?;
    let core = tribune_core::Restored { files, services, checks, ..Default::default() };
    Ok(Restored::with_log_in_memory(node_id, core, Some(lock)))
}

/// Locks the data directory `dir` of a server and restores its state. Converts data of format 0.
pub(super) fn open(dir: &Path, config: &Config) -> Result<Restored, Failed> {
    let not_converted = |it| Failed::new("data_dir: the data of format 0 cannot be converted", it);
    format0::resume(dir).map_err(not_converted)?;
    // Other starts do not pay for reading the log twice.
    open_current(dir, config).or_else(|failed| {
        if format0::convert(dir).map_err(not_converted)? {
            open_current(dir, config)
        } else {
            Err(failed)
        }
    })
}

fn open_current(dir: &Path, config: &Config) -> Result<Restored, Failed> {
    let in_dir = |why: &dyn std::fmt::Display| Failed::new("data_dir", why);
    let lock = Lock::acquire(dir).map_err(|it| in_dir(&it))?;
    refuse_foreign_state(dir)?;
    let node_id = identity::node_id(Some(dir), config)?;
    let storage = FileStorage::new(dir);
    storage.prepare().map_err(|it| in_dir(&it))?;

    let snapshots = dir.join(SNAPSHOTS);
    let (meta, snapshot_len, chunks) = newest_snapshot(&snapshots)?;
    let (events, wal_events) = mpsc::unbounded_channel();
    // The snapshot and the log are read at the same time.
    let restore = move || chunks.map(snapshot::restore).transpose();
    let store = thread::Builder::new().name("restore".into()).spawn(restore);
    let store = store.map_err(|it| Failed::new("threads cannot be started", it))?;
    let (wal, raft) = open_log(dir, config, node_id, meta, snapshot_len, events)?;
    let store = store.join().unwrap_or_else(|it| panic::resume_unwind(it));
    let store = store.map_err(|it| Failed::new(snapshots.display(), it))?.unwrap_or_default();
    let recover = recovery::read(dir, &raft, node_id)?;
    if recover.is_none() && config.join.start_join.is_empty() && config.join.retry_join.is_empty() {
        check_membership(&raft, node_id)?;
    }
    let files = storage.load(&[
        "services",
        "checks",
        "checks/state",
        tribune_core::identity::SERVER_DIRECTORY,
    ]);
    let (services, checks) = definitions(config)?;
    let core = tribune_core::Restored {
        store,
        raft,
        recover,
        files: files.map_err(|it| in_dir(&it))?,
        services,
        checks,
    };
    Ok(Restored { node_id, core, wal: Box::new(wal), wal_events, _lock: Some(lock) })
}

/// Opens the log, and checks that it continues the snapshot `meta`.
fn open_log(
    dir: &Path,
    config: &Config,
    node_id: NodeId,
    meta: Option<SnapshotMeta>,
    snapshot_len: u64,
    events: mpsc::UnboundedSender<Event>,
) -> Result<(MappedWal, tribune_raft::Restored), Failed> {
    let in_dir = |why: &dyn std::fmt::Display| Failed::new("data_dir", why);
    let covered = meta.as_ref().map_or(0, |it| it.last.index.0);
    // Raft compares the last entry of the snapshot with the log. Only followers that lag need earlier ones.
    let needed = Index(covered.saturating_sub(config.raft.trailing_logs));
    let options = Options { needed, covered: Index(covered), segment_len: config.segment_len };
    let found = Found::read(&dir.join(LOG), options).map_err(|it| in_dir(&it))?;
    let recovered = &found.recovered;
    if covered + 1 < recovered.first.0 {
        return Err(in_dir(&format!(
            "the log begins at entry {}, and the newest snapshot ends at {covered}: the entries \
             between them are lost. {DAMAGE_REMEDY}",
            recovered.first
        )));
    }
    let snapshot_term = meta.as_ref().map_or_else(Default::default, |it| it.last.term);
    if recovered.hard_state.term < snapshot_term {
        return Err(in_dir(&format!(
            "the newest snapshot has term {snapshot_term}, but the newest term in the log \
             is {}: the log was removed or is older. {DAMAGE_REMEDY}",
            recovered.hard_state.term
        )));
    }
    info!(
        entries = recovered.entries.len(),
        snapshot = covered,
        "state recovered from the data directory"
    );
    let raft = raft_log::restored(recovered, meta, snapshot_len).map_err(|it| in_dir(&it))?;
    check_formats(&raft.entries)?;
    check_lost_end(&found, &dir.join(LOG), &raft, node_id)?;
    let (wal, _) = found.open(events).map_err(|it| in_dir(&it))?;
    Ok((wal, raft))
}

/// Refuses a log that has lost its end, unless it names other voters, with which Raft repairs it.
fn check_lost_end(
    found: &Found,
    log: &Path,
    raft: &tribune_raft::Restored,
    id: NodeId,
) -> Result<(), Failed> {
    let Some(lost_until) = found.lost_until else { return Ok(()) };
    if newest_configuration(raft).is_some_and(|it| !it.is_lone_voter(id.into())) {
        return Ok(());
    }
    let why = format!(
        "the write-ahead log in {} has lost its end: it reached to {lost_until}. Check the disk, and put that file \
         back. If other servers have a quorum, empty the data directory instead. To start without the lost \
         writes, delete {}",
        log.display(),
        log.join(WITNESS).display()
    );
    Err(Failed::new("data_dir", why))
}

fn newest_configuration(raft: &tribune_raft::Restored) -> Option<&Configuration> {
    let appended = raft.entries.iter().rev().find_map(|it| match &it.payload {
        Payload::Configuration(configuration) => Some(&**configuration),
        Payload::Empty | Payload::Command(_) => None,
    });
    appended.or_else(|| raft.snapshot.as_ref().map(|it| &it.configuration))
}

/// Refuses a data directory that belongs to a server of the original. The agent would otherwise start with
/// an empty state, and without any error.
fn refuse_foreign_state(dir: &Path) -> Result<(), Failed> {
    let foreign = dir.join("raft/raft.db");
    if !foreign.exists() || dir.join(LOG).exists() {
        return Ok(());
    }
    let why = format!(
        "{} is the state of a Consul server, which Tribune cannot read. Choose an empty directory, \
         and copy the data with `tribune import`",
        foreign.display()
    );
    Err(Failed::new("data_dir", why))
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

/// Refuses a node id that is not in the restored Raft configuration. Such a server would wait for a leader
/// forever.
fn check_membership(raft: &tribune_raft::Restored, id: NodeId) -> Result<(), Failed> {
    let newest = newest_configuration(raft);
    let Some(configuration) = newest.filter(|it| !it.is_member(id.into())) else { return Ok(()) };
    let members: Vec<_> = configuration.members().map(|it| NodeId::from(it).to_string()).collect();
    let why = format!(
        "this server has the id {id}, but the servers of its cluster are {}: write the right id to the \
         file node-id",
        members.join(", ")
    );
    Err(Failed::new("data_dir", why))
}

fn newest_snapshot(
    dir: &Path,
) -> Result<(Option<SnapshotMeta>, u64, Option<snapshot::Chunks>), Failed> {
    let failed = |why: &dyn std::fmt::Display| Failed::new(dir.display(), why);
    let Some(loaded) = snapshot::load_newest(dir).map_err(|it| failed(&it))? else {
        return Ok((None, 0, None));
    };
    for warning in &loaded.warnings {
        warn!("{warning}. The agent uses an older snapshot and the log instead. Check the disk");
    }
    let configuration = cbor::decode(&loaded.meta);
    let configuration = configuration.map_err(|it| failed(&it))?;
    Ok((Some(SnapshotMeta { last: loaded.last, configuration }), loaded.len, Some(loaded.chunks)))
}

/// Returns the services and checks that the configuration files define.
pub(super) fn definitions(
    config: &Config,
) -> Result<(Vec<ServiceDefinition>, Vec<CheckDefinition>), Failed> {
    let unknown = tribune_local::definition::UnknownFields::Refused;
    let services = config.services.iter().map(|it| {
        let parsed = ServiceDefinition::from_value(&it.value, unknown);
        parsed.map_err(|error| Failed::new(&it.origin, error))
    });
    let checks = config.checks.iter().map(|it| {
        let parsed = CheckDefinition::from_value(&it.value, unknown);
        parsed.map_err(|error| Failed::new(&it.origin, error))
    });
    Ok((services.collect::<Result<_, _>>()?, checks.collect::<Result<_, _>>()?))
}

/// An old copy lacks writes that this server has acknowledged, so it is the last resort.
const DAMAGE_REMEDY: &str = "If the other servers have a quorum, move the data directory aside, and start this server \
    with an empty one. Otherwise recover the cluster from another server, or restore a backup";

/// The directory of the Raft log inside the data directory.
const LOG: &str = "raft/wal";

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
