//! One container: its last inspection, the signals that it has got since, and what both mean for its services.
//!
//! The signals are not saved, so an agent that restarts forgets that a container was told to stop.

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_base::time::{Duration, Instant};
use tribune_state::Status;

use super::address::Host;
use super::engine::{EngineTime, Health, Inspection, State};
use super::label::{self, Offer};
use crate::output::CheckOutcome;

/// What the agent knows about a container.
#[derive(Debug, Default)]
pub(crate) struct Container {
    /// The last inspection, and when it began. Time passes for a container only by inspections, so nothing
    /// changes while the engine is unreachable.
    last: Option<(Inspection, Instant)>,
    /// The last event of each signal, of [`DIED`] and of [`STOPPED`].
    marks: BTreeMap<u8, Mark>,
    /// When an inspection first found that the current run has ended.
    ended: Option<Instant>,
    /// The services of its settings. `None`: unknown, because a container has ports only while it runs.
    offer: Option<Offer>,
    verdict: Option<Verdict>,
}

/// The last result of a run's `HEALTHCHECK`. When Docker restarts with live-restore, it calls each running container
/// `starting` until its next probe, and has usually lost the log of probes. So the agent remembers and saves this.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Verdict {
    /// When the run began.
    pub(crate) started: EngineTime,
    pub(crate) is_healthy: bool,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    at: EngineTime,
    received: Instant,
}

impl Container {
    /// A container that had services before the agent started.
    pub(super) fn remembered(verdict: Option<Verdict>) -> Self {
        Self { verdict, ..Self::default() }
    }

    pub(crate) const fn verdict(&self) -> Option<Verdict> {
        self.verdict
    }

    pub(crate) fn inspection(&self) -> Option<&Inspection> {
        self.last.as_ref().map(|it| &it.0)
    }

    pub(crate) const fn offer(&self) -> Option<&Offer> {
        self.offer.as_ref()
    }

    /// Whether the container has a claim to the ids of its services. It has one until the engine says otherwise.
    pub(crate) fn is_alive(&self) -> bool {
        self.inspection().is_none_or(|it| !matches!(it.state, State::Exited(_) | State::Absent))
    }

    /// A word for the state, and the result of the container's own check. `None`: it is not inspected yet.
    pub(crate) fn condition(&self) -> Option<(&'static str, CheckOutcome)> {
        let inspection = self.inspection()?;
        let (word, text) = match (inspection.state, &inspection.health) {
            (State::Exited(code), _) => ("crashed", format!("has ended with exit code {code}")),
            (State::Absent, _) => ("created", "has not started".into()),
            (State::Restarting, _) => ("restarting", "is restarting".into()),
            (State::Stopping, _) => ("stopping", "is stopping".into()),
            _ if self.stopping_until().is_some() => ("stopping", "is stopping".into()),
            (State::Paused, _) => ("paused", "is paused".into()),
            (State::Running, Some(Health::Starting))
                if self.verdict.is_none_or(|it| !it.is_healthy) =>
            {
                ("starting", "has not passed its HEALTHCHECK yet".into())
            }
            (State::Running, Some(Health::Unhealthy(why))) => {
                ("unhealthy", format!("fails its HEALTHCHECK: {why}"))
            }
            (State::Running, Some(Health::Healthy | Health::Starting)) => {
                ("healthy", "passes its HEALTHCHECK".into())
            }
            (State::Running, None) => ("running", "is running".into()),
        };
        let status =
            if matches!(word, "healthy" | "running") { Status::Passing } else { Status::Critical };
        Some((
            word,
            CheckOutcome { status, output: format!("The container {} {text}", inspection.name) },
        ))
    }

    /// The container has got a signal, has [`DIED`] or was [`STOPPED`].
    pub(super) fn mark(&mut self, now: Instant, signal: u8, at: EngineTime) {
        if self.marks.get(&signal).is_none_or(|it| it.at <= at) {
            self.marks.insert(signal, Mark { at, received: now });
        }
    }

    /// When the run began that the agent knew of at this time. `None`: a later inspection may have found another.
    pub(super) fn run_known_at(&self, at: Instant) -> Option<EngineTime> {
        self.last.as_ref().filter(|it| it.1 <= at).map(|it| it.0.started)
    }

    /// Takes over an inspection that began at `since`. If the container uses the networks of another one, `owner`
    /// is what the agent knows about that one.
    pub(super) fn update(
        &mut self,
        since: Instant,
        inspection: Inspection,
        owner: Option<Option<&Self>>,
        host: &Host,
    ) {
        let is_same_run = self.inspection().is_some_and(|it| it.started == inspection.started);
        let has_exited = matches!(inspection.state, State::Exited(_));
        self.ended = has_exited.then(|| self.ended.filter(|_| is_same_run).unwrap_or(since));
        if bug!(E06) && inspection.state == State::Running {
            self.marks.clear();
        }
        // Podman has this state until 5.5.
        if inspection.state == State::Stopping {
            self.mark(since, KILL, inspection.started);
        }
        let is_up = matches!(inspection.state, State::Running | State::Paused);
        let place = match owner {
            None => Some(Some(&inspection)),
            Some(None) => Some(None),
            Some(Some(owner)) => owner.inspection().map(Some),
        };
        let offer = place.filter(|_| is_up).map(|it| label::offer(&inspection, it, host));
        self.verdict = self.judge(&inspection);
        self.last = Some((inspection, since));
        // A container loses its addresses while it stops. Those of an earlier run are wrong in any case.
        let keeps_offer = is_same_run && self.offer.is_some() && self.stopping_until().is_some();
        if offer.is_some() && !keeps_offer {
            self.offer = offer;
        }
    }

    /// Whether the container needs no services any more.
    pub(super) fn has_ended(&self, keep_failed: Duration) -> bool {
        !self.is_alive() && self.failed_until(keep_failed).is_none()
    }

    /// When another inspection may give another result, although nothing happens to the container.
    pub(super) fn next_change(&self, keep_failed: Duration) -> Option<Instant> {
        if self.is_alive() { self.stopping_until() } else { self.failed_until(keep_failed) }
    }

    fn judge(&self, inspection: &Inspection) -> Option<Verdict> {
        // Without the time of its start, a run cannot be told from the next.
        let started = Some(inspection.started).filter(|it| *it != EngineTime::default())?;
        let known = self.verdict.filter(|it| it.started == started).map(|it| it.is_healthy);
        let is_healthy = match inspection.health.as_ref()? {
            Health::Healthy => true,
            Health::Unhealthy(_) => false,
            // The log may be older than what the agent has seen.
            Health::Starting if known == Some(false) => false,
            Health::Starting => inspection.is_healthy_in_log.or(known)?,
        };
        Some(Verdict { started, is_healthy })
    }

    /// A program may ignore its stop signal, so the mark ends after some time.
    fn stopping_until(&self) -> Option<Instant> {
        let (_, seen) = self.last.as_ref()?;
        self.mark_ends(&[DIED, KILL, self.stop_signal()]).filter(|it| seen < it)
    }

    /// A run that has failed without a request to stop stays visible, so that alerts can fire.
    fn failed_until(&self, keep_failed: Duration) -> Option<Instant> {
        let ((inspection, seen), ended) = self.last.as_ref().zip(self.ended)?;
        let is_clean =
            [0, 128 + i64::from(self.stop_signal())].map(State::Exited).contains(&inspection.state);
        let was_asked =
            self.mark_ends(&[KILL, STOPPED, self.stop_signal()]).is_some_and(|it| ended < it);
        Some(ended + keep_failed).filter(|it| !is_clean && !was_asked && seen < it)
    }

    /// The end of the latest mark of the current run for one of these signals.
    fn mark_ends(&self, signals: &[u8]) -> Option<Instant> {
        let inspection = self.inspection()?;
        let killed_after = inspection.stop_timeout.unwrap_or(STOP_TIMEOUT) + KILL_MAX;
        let end = |signal: &u8| {
            let mark =
                self.marks.get(signal).filter(|it| inspection.started <= it.at || bug!(E07))?;
            let is_draining = *signal == self.stop_signal() && *signal != KILL;
            Some(
                mark.received
                    + if is_draining { killed_after.max(DRAIN_MAX) } else { killed_after },
            )
        };
        signals.iter().filter_map(end).max()
    }

    fn stop_signal(&self) -> u8 {
        self.inspection().and_then(|it| it.stop_signal).unwrap_or(TERM)
    }
}

/// Stand for the end of the process and of a stop among the marks. No signal has these numbers.
pub(super) const DIED: u8 = 0;
pub(super) const STOPPED: u8 = u8::MAX;

pub(super) const KILL: u8 = 9;
const TERM: u8 = 15;

/// The engines' default for the time between the stop signal and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A command such as `docker stop -t 60` can give a program more time than the container's description says.
const DRAIN_MAX: Duration = Duration::from_secs(15 * 60);

/// The time that an engine gets to kill a container.
const KILL_MAX: Duration = Duration::from_secs(2);
