//! One container: its last inspection, the signals that it has got since, and what both mean for its services.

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
    /// The last event of each signal, and of [`DIED`].
    marks: BTreeMap<u8, Mark>,
    /// When an inspection first found that the current run has ended.
    ended: Option<Instant>,
    /// The services of its settings. `None`: unknown, because a container has ports only while it runs.
    offer: Option<Offer>,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    at: EngineTime,
    received: Instant,
}

impl Container {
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
            (State::Running, Some(Health::Starting)) => {
                ("starting", "has not passed its HEALTHCHECK yet".into())
            }
            (State::Running, Some(Health::Unhealthy(why))) => {
                ("unhealthy", format!("fails its HEALTHCHECK: {why}"))
            }
            (State::Running, Some(Health::Healthy)) => ("healthy", "passes its HEALTHCHECK".into()),
            (State::Running, None) => ("running", "is running".into()),
        };
        let status =
            if matches!(word, "healthy" | "running") { Status::Passing } else { Status::Critical };
        Some((
            word,
            CheckOutcome { status, output: format!("The container {} {text}", inspection.name) },
        ))
    }

    /// The container has got a signal, or has [`DIED`].
    pub(super) fn mark(&mut self, now: Instant, signal: u8, at: EngineTime) {
        if self.marks.get(&signal).is_none_or(|it| it.at <= at) {
            self.marks.insert(signal, Mark { at, received: now });
        }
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
        // Podman's events name no signal, but it has this state.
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

    /// A program may ignore its stop signal, so the mark ends after some time.
    fn stopping_until(&self) -> Option<Instant> {
        let (_, seen) = self.last.as_ref()?;
        self.mark_ends(&[DIED, KILL, self.stop_signal()]).filter(|it| seen < it)
    }

    /// A run that has failed without a stop signal stays visible, so that alerts can fire.
    fn failed_until(&self, keep_failed: Duration) -> Option<Instant> {
        let ((inspection, seen), ended) = self.last.as_ref().zip(self.ended)?;
        let is_clean =
            [0, 128 + i64::from(self.stop_signal())].map(State::Exited).contains(&inspection.state);
        let was_asked = self.mark_ends(&[KILL, self.stop_signal()]).is_some_and(|it| ended < it);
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

/// Stands for the end of the process among the marks. No signal has this number.
pub(super) const DIED: u8 = 0;
const KILL: u8 = 9;
const TERM: u8 = 15;

/// The engines' default for the time between the stop signal and SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A command such as `docker stop -t 60` can give a program more time than the container's description says.
const DRAIN_MAX: Duration = Duration::from_secs(15 * 60);

/// The time that an engine gets to kill a container.
const KILL_MAX: Duration = Duration::from_secs(2);
