//! The start of an agent, which reads registrations from files and the configuration.
//!
//! The checks begin at a rate of 100 in a second. A TTL check whose report has expired gets the status of its definition.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::time::{Duration, Instant};

use super::LocalServices;
use crate::check::CheckSource;
use crate::definition::{CheckDefinition, ServiceDefinition};
use crate::output::{ChangeSeq, Event, PersistedFile};
use crate::persist::{self, Record, State};
use crate::table::Origin;

/// The contents of the files, with their names.
#[derive(Default)]
struct Records {
    services: Vec<(String, ServiceDefinition)>,
    checks: Vec<(String, CheckDefinition)>,
    containers: Vec<(String, persist::ContainerService)>,
    maintenance: Vec<(String, tribune_state::Check)>,
    /// With the time since the report.
    states: BTreeMap<String, (State, Duration)>,
    invalid: BTreeSet<String>,
}

impl LocalServices {
    /// Registers the services and checks of the configuration, and those from requests before the restart.
    /// If both have the same id, the configuration takes precedence, and the file is removed. The agent
    /// reports invalid files and refused definitions, and keeps their files, with those of their checks.
    ///
    /// Call this once, before any other registration.
    pub fn restore(
        &mut self,
        now: Instant,
        files: Vec<PersistedFile>,
        config_services: Vec<ServiceDefinition>,
        config_checks: Vec<CheckDefinition>,
    ) {
        let records = self.read_files(files);
        self.is_restoring = true;
        self.change = ChangeSeq(self.change.0 + 1);
        let configured = with_sidecars(&config_services);
        let services: BTreeSet<_> = configured.iter().map(|it| it.id().to_owned()).collect();
        let mut checks: BTreeSet<_> = config_checks.iter().map(|it| it.id().to_owned()).collect();
        checks.extend(configured.iter().flat_map(|it| it.named_checks()).map(|it| it.id));
        let mut defined = services.clone();
        defined.extend(records.services.iter().map(|it| it.1.id().to_owned()));
        // A service that is refused or unreadable can return at a later start.
        let may_return = |id: &str| {
            let files = [persist::service_path(id), persist::container_path(id)];
            defined.contains(id) || files.iter().any(|it| records.invalid.contains(it))
        };

        // Files come first, so that sidecars of the configuration do not get the ports in them.
        for (file, service) in records.services {
            if services.contains(service.id()) {
                self.purge(file);
            } else {
                self.restore_service(now, service, Origin::Api);
            }
        }
        for service in config_services {
            self.restore_service(now, service, Origin::Config);
        }
        for (file, service) in records.containers {
            if !self.restore_container(now, service) {
                self.purge(file);
            }
        }
        self.tables.services.values_mut().for_each(|it| it.is_restored = true);
        for check in config_checks {
            self.restore_check(now, check, Origin::Config);
        }
        for (file, check) in records.checks {
            let orphan = !check.service_id.is_empty()
                && !self.tables.services.contains_key(&check.service_id);
            if orphan && !may_return(&check.service_id) || checks.contains(check.id()) {
                self.purge(file);
            } else if !orphan {
                self.restore_check(now, check, Origin::Api);
            }
        }
        for (file, check) in records.maintenance {
            let service = &check.service_id;
            if service.is_empty() || self.tables.services.contains_key(service) {
                self.put_maintenance(now, check);
            } else if !may_return(service) {
                self.purge(file);
            }
        }
        for (n, (file, saved)) in (0..).zip(records.states) {
            self.restore_state(now, file, saved, now + FIRST_RUN_SPACING * n);
        }
        self.is_restoring = false;
        self.finish(now);
    }

    fn read_files(&mut self, files: Vec<PersistedFile>) -> Records {
        let mut records = Records::default();
        for PersistedFile { name, bytes, age } in files {
            match persist::read(&bytes) {
                Ok(Record::Service(it)) => records.services.push((name, it)),
                Ok(Record::Container(it)) => records.containers.push((name, it)),
                Ok(Record::Check(it)) => records.checks.push((name, *it)),
                Ok(Record::Maintenance(it)) => records.maintenance.push((name, it)),
                Ok(Record::State(it)) => _ = records.states.insert(name, (it, age)),
                Err(reason) => {
                    records.invalid.insert(name.clone());
                    self.event(Event::FileSkipped { name, reason });
                }
            }
        }
        records
    }

    pub(super) fn restore_service(
        &mut self,
        now: Instant,
        service: ServiceDefinition,
        origin: Origin,
    ) {
        let id = service.id().to_owned();
        if let Err(error) = self.register_service(now, service, origin, false) {
            self.event(Event::DefinitionRefused { id, reason: error.to_string() });
        }
    }

    pub(super) fn restore_check(&mut self, now: Instant, check: CheckDefinition, origin: Origin) {
        let id = check.id().to_owned();
        if let Err(error) = self.register_check(now, check, origin) {
            self.event(Event::DefinitionRefused { id, reason: error.to_string() });
        }
    }

    /// Restores the status of a container's check, a recent result of a probe, or a report to a TTL check that is still
    /// valid. Otherwise removes the file.
    fn restore_state(
        &mut self,
        now: Instant,
        file: String,
        (state, age): (State, Duration),
        first_run: Instant,
    ) {
        let check = self.tables.checks.get_mut(&state.check_id);
        let check = check
            .filter(|it| it.origin == Origin::Container || persist::probe_hash(it) == state.probe);
        let resumed = check.and_then(|check| match &mut check.source {
            CheckSource::Ttl(ttl) => ttl.resume(now, age).then_some(check),
            CheckSource::Probe(_) | CheckSource::Container if check.origin == Origin::Container => {
                Some(check)
            }
            CheckSource::Probe(probe) => probe.resume(first_run, age).then_some(check),
            CheckSource::Container
            | CheckSource::Alias(_)
            | CheckSource::Maintenance
            | CheckSource::Unsupported => None,
        });
        let (Some(check), Some(status)) = (resumed, state.status()) else {
            return self.purge(file);
        };
        check.row.output = state.output;
        check.set_status(now, status);
        self.stale_targets.insert(check.row.service_id.clone());
        let id = state.check_id;
        self.sync.mark(crate::sync::Key::Check(id.clone()), self.change);
        self.schedule(&id);
    }

    fn purge(&mut self, file: String) {
        if self.config.persist {
            self.files.write(self.change, file.clone(), None);
        }
        self.event(Event::FilePurged { name: file });
    }
}

/// The time between the runs that confirm restored statuses, so that a thousand checks do not start at once.
const FIRST_RUN_SPACING: Duration = Duration::from_millis(10);

/// The services and their sidecars, for the ids of both and of their checks.
pub(super) fn with_sidecars(services: &[ServiceDefinition]) -> Vec<ServiceDefinition> {
    services.iter().cloned().chain(services.iter().filter_map(|it| it.sidecar(|| 0))).collect()
}
