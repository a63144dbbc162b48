//! [`LocalServices`], the state machine. `register` has the methods that change registrations, `restore`
//! reads them again after a restart, and `exchange` has the requests to the catalog.

mod container;
mod exchange;
mod limits;
mod register;
mod reload;
mod restore;
mod token;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tribune_base::rng::Rng;
use tribune_base::time::Instant;
use tribune_state::{Check, Node, Service, Status, aggregate};

use crate::alias;
use crate::check::{Change, CheckSource, LocalCheck, OUTPUT_PREFIX_MAX, truncate};
use crate::config::Config;
use crate::output::{ChangeSeq, CheckOutcome, Event, Output, RunId, Settled};
use crate::persist::{self, Files};
use crate::sync::{Key, Sync};
use crate::table::{LocalService, Origin, Tables};
use crate::ttl::expired_output;

pub use register::{MaintenanceError, RegisterError, UpdateCheckError};
pub use reload::Reload;

/// The services and checks of this node. See the [crate documentation](crate) for the contract.
#[derive(Debug)]
pub struct LocalServices {
    config: Config,
    rng: Rng,
    tables: Tables,
    /// The number of the last change.
    change: ChangeSeq,

    /// The next deadline of each check. An entry may be stale, because [`LocalCheck::deadline`] can move.
    timers: BTreeSet<(Instant, String)>,
    /// The check of each run. Invariant: the probe of the check has the number of the run.
    runs: BTreeMap<RunId, String>,
    issued: RunId,
    /// The services whose aliases must be computed again. The empty id stands for the node, which concerns all.
    stale_targets: BTreeSet<String>,
    /// See [`Self::hide_aliased_output`].
    hides_aliased_output: bool,
    /// When to search for services that were critical for too long.
    reap_due: Instant,

    /// `None`: this agent registers no containers.
    registrar: Option<container::Registrar>,
    /// Whether the registrations come from the files of an earlier start.
    is_restoring: bool,
    files: Files,
    sync: Sync,
    /// The tokens of removed rows and those that clients have lent, until the catalog has all changes.
    pending_tokens: BTreeMap<Key, (String, Origin)>,
    outputs: VecDeque<Output>,
}

/// A service and its health.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceHealth<'a> {
    /// The worst status of `checks`.
    pub status: Status,
    /// The service.
    pub service: &'a Service,
    /// The checks of the service and of the node.
    pub checks: Vec<&'a Check>,
}

impl LocalServices {
    /// Creates the state of an agent without services. It starts with a full comparison with the catalog.
    pub fn new(config: Config, seed: u64, now: Instant) -> Self {
        let mut local = Self {
            rng: Rng::stream(seed, "agent"),
            tables: Tables::new(&config),
            change: ChangeSeq::default(),
            timers: BTreeSet::new(),
            runs: BTreeMap::new(),
            issued: RunId::default(),
            stale_targets: BTreeSet::new(),
            hides_aliased_output: false,
            reap_due: now + config.reap_interval,
            registrar: container::Registrar::new(&config, now),
            is_restoring: false,
            files: Files::default(),
            sync: Sync::new(seed, now),
            pending_tokens: BTreeMap::new(),
            outputs: VecDeque::new(),
            config,
        };
        local.finish(now);
        local
    }

    /// Handles the result of a run. Ignores it if the check was removed or replaced.
    pub fn checked(&mut self, now: Instant, run: RunId, outcome: CheckOutcome) {
        assert!(run <= self.issued, "unknown run: {run:?}");
        let Some(id) = self.runs.remove(&run) else { return };
        let check = self.tables.checks.get_mut(&id).expect("each run belongs to an existing check");
        let CheckSource::Probe(probe) = &mut check.source else { panic!("{id} is not a probe") };
        let is_save_due = probe.take_save_due(now);
        if let Some(outcome) = probe.finish(now, check.row.status, outcome) {
            let len_max = check.output_max + OUTPUT_PREFIX_MAX;
            let output = truncate(&outcome.output, len_max);
            self.observe(now, &id, CheckOutcome { output, ..outcome });
        }
        if is_save_due {
            self.save_state(&id);
        }
        self.schedule(&id);
        self.finish(now);
    }

    /// Confirms the [`Output::Save`] with this number.
    pub fn saved(&mut self, now: Instant, seq: ChangeSeq) {
        self.files.saved(seq);
        self.finish(now);
    }

    /// Sets the number of agents in the cluster. With more agents, each compares less often.
    pub fn set_member_count(&mut self, now: Instant, count: usize) {
        self.sync.set_member_count(count);
        self.finish(now);
    }

    /// Sets whether the aliases that clients have registered copy only the status of their target. With access control,
    /// the readers of an alias may lack the permission for that target.
    pub fn hide_aliased_output(&mut self, now: Instant, hides: bool) {
        self.hides_aliased_output = hides;
        self.stale_targets.insert(String::new());
        self.finish(now);
    }

    /// Repeats a failed exchange with the catalog soon, because there is a leader again.
    pub fn retry_sync(&mut self, now: Instant) {
        self.sync.leader_seen(now);
        self.finish(now);
    }

    /// Compares all rows with the catalog soon, because a server has joined the pool.
    pub fn compare_with_server(&mut self, now: Instant) {
        self.sync.server_seen(now);
        self.finish(now);
    }

    /// Compares all rows with the catalog soon, because the leader may have removed this node.
    pub fn compare_after_removal(&mut self, now: Instant) {
        self.sync.removal_seen(now);
        self.finish(now);
    }

    /// Performs the actions that are due at `now`.
    pub fn handle_timeout(&mut self, now: Instant) {
        while let Some((at, id)) = self.timers.first().cloned() {
            if now < at {
                break;
            }
            self.timers.remove(&(at, id.clone()));
            if let Some(check) = self.tables.checks.get_mut(&id) {
                // A later check with this id may have another timer.
                check.timer = check.timer.filter(|it| *it != at);
                self.on_timer(now, &id);
                self.schedule(&id);
            }
        }
        if self.reap_due <= now {
            self.reap_due = now + self.config.reap_interval;
            self.reap(now);
        }
        self.handle_container_timeout(now);
        self.finish(now);
    }

    /// Returns the next action for the caller. `None` if there is none until the next input.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    pub fn poll_timeout(&self) -> Option<Instant> {
        let timer = self.timers.first().map(|(at, _)| *at);
        let containers = self.registrar.as_ref().map(container::Registrar::poll_timeout);
        [timer, containers, self.sync.deadline(), Some(self.reap_due)].into_iter().flatten().min()
    }

    /// The current configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The row of this node.
    pub const fn node(&self) -> &Node {
        &self.tables.node
    }

    /// The number of the last change of a service or check.
    pub const fn last_change(&self) -> ChangeSeq {
        self.change
    }

    /// All services, by id.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.tables.services.values().map(|it| &it.row)
    }

    /// The service with this id.
    pub fn service(&self, id: &str) -> Option<&Service> {
        self.tables.services.get(id).map(|it| &it.row)
    }

    /// All checks, by id.
    pub fn checks(&self) -> impl Iterator<Item = &Check> {
        self.tables.checks.values().map(|it| &it.row)
    }

    /// The check with this id.
    pub fn check(&self, id: &str) -> Option<&Check> {
        self.tables.checks.get(id).map(|it| &it.row)
    }

    /// The health of the service with this id.
    pub fn health_of_service(&self, id: &str) -> Option<ServiceHealth<'_>> {
        self.tables.services.get(id).map(|it| self.health(it))
    }

    /// The health of all services with this name.
    pub fn health_of_services_named(&self, name: &str) -> Vec<ServiceHealth<'_>> {
        let named = |it: &&LocalService| it.row.name.eq_ignore_ascii_case(name);
        self.tables.services.values().filter(named).map(|it| self.health(it)).collect()
    }

    /// Whether a change is on disk and in the catalog. Numbers from before a restart count as settled.
    pub fn is_settled(&self, seq: ChangeSeq) -> Settled {
        Settled { saved: self.files.has_saved(seq), synced: self.sync.has_synced(seq) }
    }

    /// Whether all changes so far are on disk.
    pub fn is_saved(&self) -> bool {
        self.files.has_saved(self.change)
    }

    fn health<'a>(&'a self, service: &'a LocalService) -> ServiceHealth<'a> {
        let checks: Vec<_> = self.tables.checks_about(&service.row.id).map(|it| &it.row).collect();
        ServiceHealth { status: aggregate(checks.iter().copied()), service: &service.row, checks }
    }

    /// Performs the action of a check that is due. Does nothing if the timer was stale.
    fn on_timer(&mut self, now: Instant, id: &str) {
        let check = self.tables.checks.get_mut(id).expect("the caller has found the check");
        if check.deferred.take_if(|it| *it <= now).is_some() {
            self.sync.mark(Key::Check(id.to_owned()), self.change);
        }
        match &mut check.source {
            CheckSource::Ttl(ttl) => {
                if ttl.take_expired(now) {
                    let output = expired_output(&check.row.output);
                    self.observe(now, id, CheckOutcome { status: Status::Critical, output });
                }
            }
            CheckSource::Probe(probe) if probe.is_due(now) => {
                self.issued = RunId(self.issued.0 + 1);
                probe.run = Some(self.issued);
                self.runs.insert(self.issued, id.to_owned());
                self.outputs.push_back(Output::RunCheck {
                    check: id.to_owned(),
                    run: self.issued,
                    spec: probe.spec.clone(),
                    timeout: probe.timeout,
                });
            }
            CheckSource::Probe(_)
            | CheckSource::Alias(_)
            | CheckSource::Maintenance
            | CheckSource::Container
            | CheckSource::Unsupported => {}
        }
    }

    /// Updates a check with a result.
    fn observe(&mut self, now: Instant, id: &str, outcome: CheckOutcome) {
        let check = self.tables.checks.get_mut(id).expect("the caller has found the check");
        let (from, is_first) = (check.row.status, check.row.output.is_empty());
        let change = check.observe(now, outcome, &self.config, &mut self.rng);
        let (to, output) = (check.row.status, &check.row.output);
        let is_reported = from != to || (is_first && to == Status::Critical && !output.is_empty());
        let reported = is_reported.then(|| output.clone());
        let is_saved = check.saves_changes() && from != to;
        let service = check.row.service_id.clone();
        match change {
            Change::Nothing => return,
            Change::Later => {}
            Change::Now => {
                self.change = ChangeSeq(self.change.0 + 1);
                self.sync.mark(Key::Check(id.to_owned()), self.change);
            }
        }
        if is_saved {
            self.save_state(id);
        }
        self.stale_targets.insert(service);
        if let Some(output) = reported {
            self.event(Event::StatusChanged { check: id.to_owned(), from, to, output });
        }
        self.schedule(id);
    }

    /// Writes the status and the output of a check to its file.
    fn save_state(&mut self, id: &str) {
        if self.config.persist {
            let check = &self.tables.checks[id];
            let state = persist::State {
                probe: persist::probe_hash(check),
                ..persist::State::new(&check.row)
            };
            self.files.write(self.change, persist::state_path(id), Some(persist::state(&state)));
        }
    }

    /// Sets a timer for the next action of a check.
    fn schedule(&mut self, id: &str) {
        let Some(check) = self.tables.checks.get_mut(id) else { return };
        let Some(deadline) = check.deadline() else { return };
        if check.timer.is_none_or(|it| deadline < it) {
            check.timer = Some(deadline);
            self.timers.insert((deadline, id.to_owned()));
        }
    }

    /// Deregisters the services that were critical for too long.
    fn reap(&mut self, now: Instant) {
        let elapsed =
            |it: &&LocalCheck| it.deregister_timeout_elapsed(now) && !it.row.service_id.is_empty();
        let checks = self.tables.checks.values().filter(elapsed);
        let services: BTreeMap<String, String> =
            checks.map(|it| (it.row.service_id.clone(), it.row.id.clone())).collect();
        for (service, check) in services {
            self.remove_service(&service);
            self.event(Event::Reaped { service, check });
        }
    }

    /// Ends each method that changes the state: updates alias checks, and produces the outputs.
    fn finish(&mut self, now: Instant) {
        if !self.stale_targets.is_empty() {
            self.refresh_aliases(now);
        }
        self.outputs.extend(self.files.next());
        if !self.pending_tokens.is_empty() && self.sync.has_synced(self.change) {
            self.pending_tokens.clear();
        }
        self.start_exchange(now);
        self.check_invariants();
    }

    fn refresh_aliases(&mut self, now: Instant) {
        // Many aliases can have the same target.
        let mut outcomes = BTreeMap::new();
        for id in self.tables.aliases_of(&self.stale_targets) {
            let check = &self.tables.checks[&id];
            let CheckSource::Alias(service) = &check.source else { continue };
            let is_hidden = self.hides_aliased_output && check.origin != Origin::Config;
            let outcome = outcomes
                .entry((service.clone(), is_hidden))
                .or_insert_with(|| alias::outcome(&self.tables, service, is_hidden));
            let output = truncate(&outcome.output, check.output_max);
            self.observe(now, &id, CheckOutcome { status: outcome.status, output });
        }
        // The results do not depend on other aliases, so no further update is necessary.
        self.stale_targets.clear();
    }

    fn event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    fn check_invariants(&self) {
        assert!(self.runs.len() <= self.tables.checks.len(), "more runs than checks");
        debug_assert!(self.tables.is_consistent());
        debug_assert!(self.runs.iter().all(|(run, id)| {
            self.tables.checks.get(id).and_then(LocalCheck::run) == Some(*run)
        }));
        debug_assert!(
            self.tables
                .checks
                .values()
                .all(|it| it.critical_since.is_none() || it.row.status == Status::Critical)
        );
        debug_assert!(self.tables.checks.iter().all(|(id, it)| {
            it.timer.is_none_or(|at| self.timers.contains(&(at, id.clone())))
                && it.deadline().is_none_or(|due| it.timer.is_some_and(|at| at <= due))
        }));
    }
}

#[cfg(test)]
mod tests;
