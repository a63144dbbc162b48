//! Restores the state of an agent from its data directory.

mod raft_files;

use std::path::Path;

use tokio::sync::mpsc;
use tribune_base::id::NodeId;
use tribune_io::disk::format0;
use tribune_io::disk::lock::Lock;
use tribune_io::disk::storage::{FileStorage, LOG};
use tribune_io::disk::wal::{Event, MemoryWal, Wal};
use tribune_local::{CheckDefinition, ServiceDefinition};

use self::raft_files::{Opened, newest_configuration};
use super::identity::{self, ServerIdentity};
use super::{Failed, recovery};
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
    let mut identity = ServerIdentity::read(dir, config)?;
    let storage = FileStorage::new(dir);
    storage.prepare().map_err(|it| in_dir(&it))?;

    let (events, wal_events) = mpsc::unbounded_channel();
    let Opened { wal, raft, store } = raft_files::open(dir, config, identity.id, events.clone())?;
    if let Some(cause) = identity.repair(newest_configuration(&raft)) {
        _ = events.send(Event::Damaged(cause));
    }
    let node_id = identity.id;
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
    Ok(Restored { node_id, core, wal, wal_events, _lock: Some(lock) })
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
