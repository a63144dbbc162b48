//! Keeps what the process knows about itself, for metrics, diagnoses and `/v1/agent/self`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tribune_api::agent::{Resources, Telemetry};
use tribune_api::diagnosis::{BackupRecord, Diagnosis, Incident, Journal, OutageTracker};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::subscription::MISSED_MAX;
use tribune_core::{Event, PoolKind};
use tribune_gossip::Change;
use tribune_state::catalog::Name;

/// The observations of a process. Reads and writes of clients never wait for them.
#[derive(Debug, Default)]
pub struct Observer {
    observations: Mutex<Observations>,
    /// The services whose lookups have found no instance since the last sample.
    missed: Mutex<BTreeSet<Name>>,
}

#[derive(Debug, Default)]
pub(crate) struct Observations {
    pub(crate) settings: Settings,
    pub(crate) journal: Journal,
    pub(crate) services: OutageTracker,
    pub(crate) resources: Resources,
    pub(crate) diagnosis: Arc<Diagnosis>,
}

/// The parts of the configuration that an [`Observer`] needs.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The data directory, if there is one.
    pub data_dir: Option<PathBuf>,
    /// The settings of the metrics.
    pub telemetry: Arc<Telemetry>,
    /// The configuration as the API shows it, without secrets.
    pub shown: Arc<BTreeMap<String, serde_json::Value>>,
}

impl Observer {
    /// Replaces the settings.
    pub fn configure(&self, settings: Settings) {
        self.lock().settings = settings;
    }

    /// Replaces the diagnosis that metrics and the web interface show.
    pub fn publish(&self, diagnosis: Diagnosis) {
        let mut observed = self.lock();
        let backups = observed.journal.newest_backups();
        observed.diagnosis = Arc::new(Diagnosis { backups, ..diagnosis });
    }

    /// This server has completed a backup, or has found one in its directory.
    pub fn on_backup_known(&self, now: WallTime, record: BackupRecord) {
        let observed = &mut *self.lock();
        observed.journal.on_backup_known(now, record);
        Arc::make_mut(&mut observed.diagnosis).backups = observed.journal.newest_backups();
    }

    /// This server takes backups at this interval while it leads.
    pub fn set_backup_interval(&self, interval: Duration) {
        self.lock().journal.set_backup_interval(interval);
    }

    /// A scheduled backup has ended, with this error if it failed.
    pub fn on_backup(&self, error: Option<String>) {
        self.lock().journal.on_backup(error);
    }

    /// This client agent has tried to save its certificate, with this error if it failed.
    pub fn on_certificate_saved(&self, error: Option<String>) {
        self.lock().journal.on_certificate_saved(error);
    }

    pub(crate) fn on_event(&self, now: Instant, event: &Event) {
        #[allow(clippy::wildcard_enum_match_arm)] // Most events are only for the log.
        let incident = match event {
            Event::RoleChanged { leader: Some(_), .. } => Incident::NewLeader,
            Event::Member { pool: PoolKind::Lan, change: Change::Failed, name, .. } => {
                Incident::MemberFailed(name.clone())
            }
            Event::Refused { other, reason, .. } => {
                Incident::Refused { address: other.to_string(), reason: reason.clone() }
            }
            Event::LogIncomplete { .. } => return self.lock().journal.set_log_incomplete(true),
            Event::LogRepaired => return self.lock().journal.set_log_incomplete(false),
            Event::DiskDamaged(cause) => return self.lock().journal.on_damage(now, cause.clone()),
            Event::Missed(service) => return self.on_missed(service.clone()),
            _ => return,
        };
        self.lock().journal.record(now, incident);
    }

    /// A lookup has found no instance of this service. Under load some are not counted, but others follow.
    pub(crate) fn on_missed(&self, service: Name) {
        if let Ok(mut missed) = self.missed.try_lock()
            && missed.len() < MISSED_MAX
        {
            missed.insert(service);
        }
    }

    pub(crate) fn take_missed(&self) -> BTreeSet<Name> {
        std::mem::take(&mut self.missed.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The diagnosis that was published last.
    pub(crate) fn diagnosis(&self) -> Arc<Diagnosis> {
        Arc::clone(&self.lock().diagnosis)
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
