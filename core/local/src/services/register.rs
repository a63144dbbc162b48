//! The methods that register, change and remove services and checks.

use std::collections::BTreeSet;

use bytes::Bytes;
use tribune_base::text::is_dns_label;
use tribune_base::time::{Duration, Instant};
use tribune_state::catalog::{NODE_MAINTENANCE, SERF_HEALTH, is_reserved_check};
use tribune_state::{Check, Status};

use super::LocalServices;
use crate::alias;
use crate::check::{CheckSource, LocalCheck, Probe, truncate};
use crate::definition::mesh::sidecar_name;
use crate::definition::{
    CheckDefinition, CheckKind, CheckSpec, InvalidCheck, InvalidService, ServiceDefinition,
    Unsupported,
};
use crate::maintenance;
use crate::memory;
use crate::output::{ChangeSeq, CheckOutcome, Event, Output};
use crate::persist;
use crate::sync::Key;
use crate::table::{LocalService, Origin, service_row};
use crate::ttl::Ttl;

/// The reason why a registration was refused. Nothing has changed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum RegisterError {
    /// The definition of the service is invalid.
    #[error(transparent)]
    Service(#[from] InvalidService),

    /// The check has no name.
    #[error("Missing check name")]
    MissingCheckName,

    /// The initial status of the check is invalid.
    #[error("Bad check status")]
    CheckStatus,

    /// The definition of the check is invalid.
    #[error("Invalid check: {0}")]
    Check(#[from] InvalidCheck),

    /// The check would replace the one that tells whether the node is alive or in maintenance.
    #[error("Invalid check: the id {0:?} is reserved for another check. Choose another one")]
    ReservedCheck(String),

    /// Requests may not register checks that start programs.
    #[error(
        "Scripts are disabled on this agent from remote calls; to enable, configure \
         'enable_script_checks' to true"
    )]
    RemoteScripts,

    /// This agent may not start programs.
    #[error(
        "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or \
         'enable_local_script_checks' to true"
    )]
    LocalScripts,

    /// The service of the check is not registered with this agent.
    #[error("ServiceID {0:?} does not exist")]
    UnknownService(String),

    /// The agent has the maximum number of services. Either a client registers too many, or the operator
    /// has to raise the limit.
    #[error("this agent has {0} services, the most it may have")]
    TooManyServices(usize),

    /// The agent has the maximum number of checks.
    #[error("this agent has {0} checks, the most it may have")]
    TooManyChecks(usize),
}

/// The reason why a report was refused. Nothing has changed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum UpdateCheckError {
    /// The check does not exist, or is not a TTL check.
    #[error("CheckID {0:?} does not have associated TTL")]
    NoTtl(String),
}

/// The reason why maintenance was refused. Nothing has changed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum MaintenanceError {
    /// The service is not registered with this agent.
    #[error("No service registered with ID {0:?}")]
    UnknownService(String),
}

impl LocalServices {
    /// Registers a service with its checks, or replaces the service with the same id. Its other checks
    /// stay, unless `replace_existing_checks` is set. Existing checks keep their status and output.
    ///
    /// # Errors
    ///
    /// The definition is invalid or not allowed. Nothing has changed.
    pub fn register_service(
        &mut self,
        now: Instant,
        definition: ServiceDefinition,
        origin: Origin,
        replace_existing_checks: bool,
    ) -> Result<ChangeSeq, RegisterError> {
        self.add_service(now, definition, origin, replace_existing_checks)?;
        self.finish(now);
        Ok(self.change)
    }

    /// Registers a service without producing outputs, so that further changes reach the catalog together with it.
    pub(super) fn add_service(
        &mut self,
        now: Instant,
        definition: ServiceDefinition,
        origin: Origin,
        replace_existing_checks: bool,
    ) -> Result<(), RegisterError> {
        definition.validate()?;
        let sidecar = definition.sidecar(|| self.sidecar_port(definition.id()).unwrap_or(0));
        if let Some(sidecar) = &sidecar {
            if sidecar.port == 0 {
                return Err(InvalidService::Mesh(NO_SIDECAR_PORT).into());
            }
            sidecar.validate()?;
        }
        let services: Vec<_> = [definition].into_iter().chain(sidecar).collect();
        let checks: Vec<_> = services.iter().flat_map(ServiceDefinition::named_checks).collect();
        let mut kinds = Vec::new();
        for check in &checks {
            kinds.push(self.admit(check, origin)?);
        }
        let count_max = self.config.service_count_max;
        let new = services.iter().filter(|it| !self.tables.services.contains_key(it.id())).count();
        if new != 0 && count_max < self.tables.services.len() + new {
            return Err(RegisterError::TooManyServices(count_max));
        }
        let ids: BTreeSet<_> = checks.iter().map(|it| it.id.as_str()).collect();
        self.admit_count(&ids)?;

        self.change = ChangeSeq(self.change.0 + 1);
        for service in services {
            if origin != Origin::Container {
                self.release_container_service(service.id());
            }
            let is_replaced =
                |old: &&String| replace_existing_checks && !ids.contains(old.as_str());
            let replaced: Vec<_> =
                self.tables.check_ids(service.id()).filter(is_replaced).cloned().collect();
            self.put_service(service, origin);
            replaced.iter().for_each(|it| self.remove_check(it));
        }
        for (check, kind) in checks.into_iter().zip(kinds) {
            self.put_check(now, check, kind, origin);
        }
        Ok(())
    }

    /// The port for the sidecar of a service: the one that it has, or else the first free one.
    fn sidecar_port(&self, service: &str) -> Option<i64> {
        if let Some(sidecar) = self.sidecar_of(service) {
            return Some(sidecar.port);
        }
        let used: BTreeSet<_> = self.services().map(|it| it.port).collect();
        self.config.sidecar_ports.clone().map(i64::from).find(|it| !used.contains(it))
    }

    /// The sidecar that this agent has registered for a service.
    fn sidecar_of(&self, service: &str) -> Option<&ServiceDefinition> {
        let found = self.tables.services.get(&sidecar_name(service));
        found.map(|it| &it.definition).filter(|it| it.mesh.is_sidecar)
    }

    /// Removes a service, its checks and its sidecar. `None` if there is no such service.
    pub fn deregister_service(&mut self, now: Instant, id: &str) -> Option<ChangeSeq> {
        let removed = self.remove_service(id);
        self.finish(now);
        removed.then_some(self.change)
    }

    /// Registers a check, or replaces the check with the same id.
    ///
    /// # Errors
    ///
    /// The definition is invalid or not allowed. Nothing has changed.
    pub fn register_check(
        &mut self,
        now: Instant,
        mut definition: CheckDefinition,
        origin: Origin,
    ) -> Result<ChangeSeq, RegisterError> {
        if definition.name.is_empty() {
            return Err(RegisterError::MissingCheckName);
        }
        if definition.id.is_empty() {
            definition.id.clone_from(&definition.name);
        }
        if !definition.status.is_empty() && definition.status.parse::<Status>().is_err() {
            return Err(RegisterError::CheckStatus);
        }
        let kind = self.admit(&definition, origin)?;
        self.admit_count(&[definition.id.as_str()].into())?;
        if !definition.service_id.is_empty() {
            let Some(service) = self.tables.services.get(&definition.service_id) else {
                return Err(RegisterError::UnknownService(definition.service_id));
            };
            if definition.token.is_empty() {
                definition.token.clone_from(&service.definition.token);
            }
        }
        self.change = ChangeSeq(self.change.0 + 1);
        self.put_check(now, definition, kind, origin);
        self.finish(now);
        Ok(self.change)
    }

    /// Removes a check. `None` if there is no such check.
    pub fn deregister_check(&mut self, now: Instant, id: &str) -> Option<ChangeSeq> {
        let known = self.tables.checks.contains_key(id);
        if known {
            self.change = ChangeSeq(self.change.0 + 1);
            self.remove_check(id);
        }
        self.finish(now);
        known.then_some(self.change)
    }

    /// Handles a client's report to a TTL check. Returns the change that the client has to wait for. If the status stays, that is
    /// an earlier one, and the report is saved in the background.
    ///
    /// # Errors
    ///
    /// There is no such check, or it is not a TTL check.
    pub fn update_check(
        &mut self,
        now: Instant,
        id: &str,
        status: Status,
        output: &str,
    ) -> Result<ChangeSeq, UpdateCheckError> {
        assert!(status != Status::Maintenance, "maintenance is not a status of a report");
        let check = self.tables.checks.get_mut(id);
        let Some(LocalCheck { source: CheckSource::Ttl(ttl), output_max, row, .. }) = check else {
            return Err(UpdateCheckError::NoTtl(id.to_owned()));
        };
        ttl.renew(now);
        let output = truncate(output, *output_max);
        let is_saved = ttl.take_save_due(now, (status, &output) == (row.status, &row.output));
        let (mut awaited, report) = (ttl.changed, ChangeSeq(self.change.0 + 1));
        self.change = report;
        self.observe(now, id, CheckOutcome { status, output });
        if report != self.change
            && let Some(LocalCheck { source: CheckSource::Ttl(ttl), .. }) =
                self.tables.checks.get_mut(id)
        {
            (ttl.changed, awaited) = (self.change, self.change);
        }
        if is_saved {
            self.save_state(id);
        }
        self.schedule(id);
        self.finish(now);
        Ok(awaited)
    }

    /// Enables maintenance of the node with a reason for people, or disables it with `None`. An empty
    /// reason stands for a default text.
    pub fn set_node_maintenance(&mut self, now: Instant, enable: Option<&str>) -> ChangeSeq {
        self.set_maintenance(now, "", NODE_MAINTENANCE, enable)
    }

    /// Enables or disables maintenance of a service, as for the node.
    ///
    /// # Errors
    ///
    /// There is no such service.
    pub fn set_service_maintenance(
        &mut self,
        now: Instant,
        id: &str,
        enable: Option<&str>,
    ) -> Result<ChangeSeq, MaintenanceError> {
        if !self.tables.services.contains_key(id) {
            return Err(MaintenanceError::UnknownService(id.to_owned()));
        }
        Ok(self.set_maintenance(now, id, &maintenance::service_check_id(id), enable))
    }

    fn set_maintenance(
        &mut self,
        now: Instant,
        service: &str,
        check: &str,
        enable: Option<&str>,
    ) -> ChangeSeq {
        let known = self.tables.checks.contains_key(check);
        // If maintenance is already enabled, the first reason stays.
        if known != enable.is_some() {
            self.change = ChangeSeq(self.change.0 + 1);
            match enable {
                Some(reason) => {
                    self.put_maintenance(now, maintenance::check(service, Some(reason)));
                }
                None => self.remove_check(check),
            }
        }
        self.finish(now);
        self.change
    }

    /// Checks whether this agent accepts a definition, and returns the kind of check.
    pub(super) fn admit(
        &self,
        definition: &CheckDefinition,
        origin: Origin,
    ) -> Result<CheckKind, RegisterError> {
        let (id, service) = (definition.id(), &definition.service_id);
        let is_reserved =
            id == SERF_HEALTH || !service.is_empty() && is_reserved_check(id, service);
        // Without a check that it was saved with, a service would count as passing.
        let is_saved = self.is_restoring && origin != Origin::Config;
        if is_reserved && !is_saved {
            return Err(RegisterError::ReservedCheck(id.to_owned()));
        }
        let kind = definition.kind(self.config.output_max)?;
        if let CheckKind::Alias { node, .. } = &kind
            && !node.is_empty()
            && !node.eq_ignore_ascii_case(&self.config.node)
        {
            return Ok(alias::remote(definition));
        }
        let CheckKind::Probe {
            spec: spec @ (CheckSpec::Script { .. } | CheckSpec::Docker { .. }),
            ..
        } = &kind
        else {
            return Ok(kind);
        };
        let allowed = self.config.script_checks;
        let refusal = match origin {
            Origin::Api if allowed.remote => return Ok(kind),
            Origin::Config if allowed.local || allowed.remote => return Ok(kind),
            Origin::Api => RegisterError::RemoteScripts,
            Origin::Config | Origin::Container => RegisterError::LocalScripts,
        };
        // Files with Docker checks are valid without the switches, so that an agent starts after an upgrade.
        let is_in_file = origin == Origin::Config || self.is_restoring;
        let stays = is_in_file && matches!(spec, CheckSpec::Docker { .. });
        if stays { Ok(CheckKind::Unsupported(Unsupported::Docker)) } else { Err(refusal) }
    }

    /// Checks whether the agent has room for the checks with these ids.
    fn admit_count(&self, ids: &BTreeSet<&str>) -> Result<(), RegisterError> {
        let new = ids.iter().filter(|id| !self.tables.checks.contains_key(**id)).count();
        let count_max = self.config.check_count_max;
        if new != 0 && count_max < self.tables.checks.len() + new {
            return Err(RegisterError::TooManyChecks(count_max));
        }
        Ok(())
    }

    pub(super) fn put_service(&mut self, mut definition: ServiceDefinition, origin: Origin) {
        let row = service_row(&definition, self.config.locality.as_ref());
        let id = row.id.clone();
        self.pending_tokens.remove(&Key::Service(id.clone()));
        definition.checks.clear();
        if origin == Origin::Config
            && let Some(old) = self.tables.services.get(&id)
            && (old.origin, &old.definition) == (origin, &definition)
        {
            // The configuration has not changed. Keep the row, because its tags may be from the catalog.
            return;
        }
        let is_new = self.tables.services.get(&id).is_none_or(|it| it.row.name != row.name);
        if is_new && !is_dns_label(&row.name) {
            self.event(Event::NotInDns { service: row.name.clone() });
        }
        self.write_file(origin, persist::service_path(&id), || persist::service(&definition));
        self.tables.memory.set(Key::Service(id.clone()), memory::of_service(&definition));
        let service = LocalService { definition, origin, row, is_restored: false };
        let old = self.tables.services.insert(id.clone(), service);
        let row = &self.tables.services[&id].row;
        if old.is_none_or(|it| it.row != *row) {
            self.sync.mark(Key::Service(id.clone()), self.change);
        }
        self.tables.refresh_checks_of(&id);
        self.stale_targets.insert(id);
    }

    /// Adds or replaces a check. An existing check keeps its status and output, even if the definition has
    /// another kind or status: that status is only for new checks. Its TTL and its time until the
    /// deregistration begin again, unless the configuration or a container only repeats the definition.
    pub(super) fn put_check(
        &mut self,
        now: Instant,
        definition: CheckDefinition,
        kind: CheckKind,
        origin: Origin,
    ) {
        let id = definition.id.clone();
        self.write_file(origin, persist::check_path(&id), || persist::check(&definition));
        if let Some(old) = self.tables.checks.get_mut(&id)
            && old.definition == definition
        {
            old.origin = origin;
            if origin == Origin::Api {
                old.start_timers(now);
                self.schedule(&id);
            }
            return;
        }
        let mut row = self.row(&definition, kind.name());
        let unsupported = match kind {
            CheckKind::Unsupported(it) => Some(it),
            CheckKind::Ttl(_) | CheckKind::Alias { .. } | CheckKind::Probe { .. } => None,
        };
        let deregister_after = self.deregister_after(&definition);
        let source = self.source(now, &definition, kind);
        if let Some(old) = self.tables.checks.get(&id) {
            row.status = old.row.status;
            row.output.clone_from(&old.row.output);
        }
        if let Some(unsupported) = unsupported {
            row.status = Status::Critical;
            row.output = unsupported.to_string();
        }
        let mut check = LocalCheck {
            output_max: definition.output_max(self.config.output_max),
            definition,
            origin,
            source,
            deregister_after,
            critical_since: None,
            deferred: None,
            timer: None,
            row,
        };
        check.start_timers(now);
        self.insert_check(check);
    }

    pub(super) fn put_maintenance(&mut self, now: Instant, mut row: Check) {
        row.node.clone_from(&self.config.node);
        let mut check = LocalCheck {
            definition: CheckDefinition::default(),
            origin: Origin::Api,
            source: CheckSource::Maintenance,
            output_max: 0,
            deregister_after: None,
            critical_since: None,
            deferred: None,
            timer: None,
            row,
        };
        check.set_status(now, Status::Critical);
        let path = persist::check_path(&check.row.id);
        self.write_file(Origin::Api, path, || persist::maintenance(&check.row));
        self.insert_check(check);
    }

    pub(super) fn insert_check(&mut self, check: LocalCheck) {
        let id = check.row.id.clone();
        let to = check.row.service_id.clone();
        self.stale_targets.insert(to.clone());
        if let Some(old) = self.tables.insert_check(check) {
            self.stale_targets.insert(old.row.service_id.clone());
            self.stop(&old);
            if old.row.service_id != to {
                self.event(Event::CheckMoved { check: id.clone(), from: old.row.service_id, to });
            }
        }
        self.sync.mark(Key::Check(id.clone()), self.change);
        self.schedule(&id);
    }

    /// Removes a service, its checks and its sidecar. Returns `false` if there is no such service.
    pub(super) fn remove_service(&mut self, id: &str) -> bool {
        if !self.tables.services.contains_key(id) {
            return false;
        }
        self.change = ChangeSeq(self.change.0 + 1);
        self.keep_token(Key::Service(id.to_owned()));
        let checks: Vec<_> = self.tables.check_ids(id).cloned().collect();
        for check in checks {
            self.remove_check(&check);
        }
        let service =
            self.tables.services.remove(id).expect("the service exists, as checked above");
        self.tables.memory.set(Key::Service(id.to_owned()), 0);
        self.remove_file(service.origin, persist::service_path(id));
        if service.origin == Origin::Container {
            self.save_container_file(id, None);
        }
        self.sync.mark(Key::Service(id.to_owned()), self.change);
        self.stale_targets.insert(id.to_owned());
        if self.sidecar_of(id).is_some() {
            self.remove_service(&sidecar_name(id));
        }
        true
    }

    pub(super) fn remove_check(&mut self, id: &str) {
        self.keep_token(Key::Check(id.to_owned()));
        let check = self.tables.remove_check(id).expect("the caller has found the check");
        self.stop(&check);
        self.remove_file(check.origin, persist::check_path(id));
        let has_state = matches!(check.source, CheckSource::Ttl(_)) || check.saves_changes();
        if has_state && self.config.persist {
            self.files.write(self.change, persist::state_path(id), None);
        }
        self.sync.mark(Key::Check(id.to_owned()), self.change);
        self.stale_targets.insert(check.row.service_id);
    }

    /// Stops the current run of a check, if there is one.
    fn stop(&mut self, check: &LocalCheck) {
        if let Some(run) = check.run() {
            self.runs.remove(&run);
            self.outputs.push_back(Output::StopCheck { run });
        }
    }

    pub(super) fn row(&self, definition: &CheckDefinition, kind: &str) -> Check {
        Check {
            node: self.config.node.clone(),
            id: definition.id.clone(),
            name: definition.name.clone(),
            status: definition.status.parse().unwrap_or_default(),
            notes: definition.notes.clone(),
            service_id: definition.service_id.clone(),
            kind: kind.to_owned(),
            ..Check::default()
        }
    }

    fn source(
        &mut self,
        now: Instant,
        definition: &CheckDefinition,
        kind: CheckKind,
    ) -> CheckSource {
        match kind {
            CheckKind::Ttl(ttl) => CheckSource::Ttl(Ttl::new(now, ttl)),
            CheckKind::Alias { service, .. } => CheckSource::Alias(service),
            CheckKind::Unsupported(_) => CheckSource::Unsupported,
            CheckKind::Probe { spec, interval, timeout } => {
                let min = self.config.check_interval_min;
                if interval < min {
                    let check = definition.id.clone();
                    self.event(Event::IntervalRaised { check, from: interval, to: min });
                }
                let interval = interval.max(min);
                let probe = Probe::new(spec, interval, timeout, definition, now, &mut self.rng);
                CheckSource::Probe(probe.into())
            }
        }
    }

    fn deregister_after(&mut self, definition: &CheckDefinition) -> Option<Duration> {
        let after = definition.deregister_critical_service_after;
        if after.is_zero() {
            return None;
        }
        let min = self.config.deregister_after_min;
        if after < min {
            let check = definition.id.clone();
            self.event(Event::DeregisterAfterRaised { check, from: after, to: min });
        }
        Some(after.max(min))
    }

    /// Writes the file of a registration from a request. Registrations from the configuration need none.
    fn write_file(&mut self, origin: Origin, path: String, bytes: impl FnOnce() -> Bytes) {
        if self.config.persist && origin == Origin::Api {
            self.files.write(self.change, path, Some(bytes()));
        }
    }

    /// Removes the file of a registration from a request.
    pub(super) fn remove_file(&mut self, origin: Origin, path: String) {
        if self.config.persist && origin == Origin::Api {
            self.files.write(self.change, path, None);
        }
    }
}

const NO_SIDECAR_PORT: &str = "no port provided for sidecar_service, and none is left between \
    ports.sidecar_min_port and ports.sidecar_max_port";
