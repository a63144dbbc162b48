//! The invariants of containers, which compare the catalog with the engine.

use std::collections::BTreeSet;

use tribune_base::time::{Duration, Instant};
use tribune_local::CatalogRows;
use tribune_local::container::engine::Event;
use tribune_state::Status;

use super::Outcome;
use super::engine::{Container, Engine, id};

#[derive(Debug)]
pub(super) struct Oracle {
    pub(super) outcome: Outcome,
    /// Whether the engine drops no event and answers each request, while it runs.
    is_reliable: bool,
    /// When a part was last away.
    last_fault: Instant,
    /// The runs, by their ports, that were in the catalog, and those that passed there.
    registered: BTreeSet<u16>,
    passed: BTreeSet<u16>,
    /// The runs whose stop signal has reached the agent since its start. No inspection shows a signal.
    draining: BTreeSet<u16>,
}

/// The port of a container's service, and whether the service passes.
type Row = Option<(i64, bool)>;

impl Oracle {
    pub(super) fn new(is_reliable: bool) -> Self {
        let (outcome, registered, passed, draining) = Default::default();
        Self { outcome, is_reliable, last_fault: Instant::START, registered, passed, draining }
    }

    pub(super) const fn on_fault(&mut self, now: Instant) {
        self.last_fault = now;
    }

    /// An event reaches the agent.
    pub(super) fn on_event(&mut self, engine: &Engine, event: &Event) {
        self.draining.extend(engine.stopped_by(event).map(|it| it.port));
    }

    pub(super) fn on_crash(&mut self) {
        self.draining.clear();
    }

    /// The agent may restore statuses that are older than those in the catalog.
    pub(super) fn on_lost_files(&mut self) {
        self.passed.clear();
    }

    /// CT-1: in the end, the catalog has exactly the containers of the engine's list.
    pub(super) fn check_end(&mut self, engine: &Engine, catalog: &CatalogRows) {
        for (n, it) in engine.containers.iter().enumerate() {
            let is_lost = !self.draining.contains(&it.port);
            let passes = it.is_healthy()
                && (it.signalled.is_none() || is_lost && row(catalog, n).is_some_and(|it| it.1));
            let (found, wanted) = (row(catalog, n), it.is_up().then(|| (it.port.into(), passes)));
            self.check("CT-1", found == wanted, || {
                format!("in the end, c{n} has {found:?}: {it:?}")
            });
        }
    }

    /// CT-2: a container that runs healthily neither leaves the catalog nor becomes critical.
    pub(super) fn check_change(&mut self, now: Instant, engine: &Engine, catalog: &CatalogRows) {
        for (n, it) in engine.containers.iter().enumerate().filter(|it| it.1.is_undisturbed) {
            let (found, port) = (row(catalog, n), i64::from(it.port));
            if self.registered.contains(&it.port) {
                let holds = found == Some((port, true))
                    || found.is_some() && !self.passed.contains(&it.port);
                self.check("CT-2", holds, || format!("at {now:?}, c{n} has {found:?}: {it:?}"));
            }
            self.registered.extend(found.filter(|it| it.0 == port).map(|_| it.port));
            self.passed.extend(found.filter(|it| *it == (port, true)).map(|_| it.port));
        }
    }

    /// CT-3: without faults, the catalog follows each change soon, also a stop signal.
    pub(super) fn check_prompt(&mut self, now: Instant, engine: &Engine, catalog: &CatalogRows) {
        if !self.is_reliable || now < self.last_fault + RECOVERY_MAX {
            return;
        }
        for (n, it) in
            engine.containers.iter().enumerate().filter(|it| it.1.changed + DELAY_MAX < now)
        {
            let Some(passes) = self.should_pass(it) else { continue };
            let found = row(catalog, n);
            let holds = if it.is_up() {
                found == Some((it.port.into(), passes))
            } else {
                found.is_none_or(|it| !it.1)
            };
            self.check("CT-3", holds, || format!("at {now:?}, c{n} has {found:?}: {it:?}"));
        }
    }

    /// CT-4: a restarted agent has the services that it has saved, before the engine answers.
    pub(super) fn check_restart(&mut self, saved: usize, restored: usize) {
        self.check("CT-4", saved == restored, || {
            format!("{restored} of {saved} services are restored")
        });
    }

    /// `None`: the agent may have missed the stop signal.
    fn should_pass(&self, it: &Container) -> Option<bool> {
        match it.signalled.filter(|_| it.is_healthy()) {
            Some(at) => (self.last_fault + RECOVERY_MAX < at).then_some(false),
            None => Some(it.is_healthy()),
        }
    }

    fn check(&mut self, invariant: &'static str, holds: bool, text: impl FnOnce() -> String) {
        *self.outcome.checks.entry(invariant).or_default() += 1;
        if !holds {
            self.outcome.violation.get_or_insert_with(|| (invariant, text()));
        }
    }
}

fn row(catalog: &CatalogRows, n: usize) -> Row {
    let service = catalog.services.iter().find(|it| it.id == id(n))?;
    let mut checks = catalog.checks.iter().filter(|it| it.service_id == service.id);
    Some((service.port, checks.all(|it| it.status == Status::Passing)))
}

/// The time for an event, two inspections and two writes to the catalog.
const DELAY_MAX: Duration = Duration::from_secs(4);

/// The time for a new subscription, a list and its inspections as well.
const RECOVERY_MAX: Duration = Duration::from_secs(10);
