//! A health check: when it runs, how its results change the status, and when the catalog gets them.
//!
//! A second registration keeps the status, but restarts the TTL and the timer for deregistration.

use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_state::{Check, Status};

use crate::config::Config;
use crate::definition::{CheckDefinition, CheckSpec};
use crate::output::{CheckOutcome, RunId};
use crate::table::Origin;
use crate::ttl::Ttl;

/// A registered check.
#[derive(Debug)]
pub(crate) struct LocalCheck {
    pub(crate) definition: CheckDefinition,
    pub(crate) origin: Origin,
    /// The row for the API and the catalog.
    pub(crate) row: Check,
    pub(crate) source: CheckSource,
    /// The maximum length of the output in bytes.
    pub(crate) output_max: usize,
    /// The service is deregistered after the check was critical for longer than this.
    pub(crate) deregister_after: Option<Duration>,
    /// `None` unless the status is critical. After a registration, that counts only from the next result.
    pub(crate) critical_since: Option<Instant>,
    /// When to send a new output to the catalog whose status has not changed.
    pub(crate) deferred: Option<Instant>,
    /// The earliest timer of this check, if there is one.
    pub(crate) timer: Option<Instant>,
}

/// The source of a check's status.
#[derive(Debug)]
pub(crate) enum CheckSource {
    /// Reports from a client.
    Ttl(Ttl),
    /// Runs of the agent itself.
    Probe(Box<Probe>),
    /// The checks of this service, or those of the node if it is empty.
    Alias(String),
    /// None: the check exists because an operator has enabled maintenance, and is always critical.
    Maintenance,
    /// The engine of containers.
    Container,
    /// None, because this agent may not run this kind of check.
    Unsupported,
}

/// A check that the agent runs itself.
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) spec: CheckSpec,
    pub(crate) timeout: Duration,
    interval: Duration,
    thresholds: Thresholds,
    due: Instant,
    /// Until then, a failed run is repeated soon.
    eager_until: Instant,
    /// From then on, the next result is saved even if the status stays.
    save_due: Instant,
    /// The current run. The next one starts after its end.
    pub(crate) run: Option<RunId>,
}

/// How many equal results in a row change the status. A warning counts as a success. Zero means the same as
/// one.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Thresholds {
    success_before_passing: u32,
    failures_before_warning: u32,
    failures_before_critical: u32,
    /// The current numbers in a row. They start at the thresholds, so that the first result changes the
    /// status.
    successes: u32,
    failures: u32,
}

/// What a result has changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Change {
    /// Neither the status nor the output.
    Nothing,
    /// Only the output, which the catalog gets later.
    Later,
    /// The status, or an output that the catalog gets at once.
    Now,
}

impl LocalCheck {
    /// Updates the row with a result.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        outcome: CheckOutcome,
        config: &Config,
        rng: &mut Rng,
    ) -> Change {
        let CheckOutcome { status, output } = outcome;
        let output = if config.discard_check_output { String::new() } else { output };
        let before = self.row.status;
        self.set_status(now, status);
        if status == before && output == self.row.output {
            return Change::Nothing;
        }
        // Without its first output, the catalog cannot say why a new check is critical.
        let is_first = std::mem::replace(&mut self.row.output, output).is_empty();
        if status != before {
            self.deferred = None;
            return Change::Now;
        }
        let interval = config.check_update_interval;
        if interval.is_zero() || is_first {
            return Change::Now;
        }
        // Until then, only the last output is kept.
        self.deferred.get_or_insert_with(|| now + interval / 2 + rng.up_to(interval));
        Change::Later
    }

    /// Sets the status, and the time at which it became critical.
    pub(crate) fn set_status(&mut self, now: Instant, status: Status) {
        self.row.status = status;
        let critical = status == Status::Critical;
        self.critical_since = critical.then(|| self.critical_since.unwrap_or(now));
    }

    /// Starts the timers after a registration: the program may have just started. The runs of a probe keep their times.
    pub(crate) fn start_timers(&mut self, now: Instant) {
        self.critical_since = None;
        match &mut self.source {
            CheckSource::Ttl(ttl) => ttl.renew(now),
            CheckSource::Probe(_) => {}
            CheckSource::Alias(_)
            | CheckSource::Maintenance
            | CheckSource::Container
            | CheckSource::Unsupported => self.set_status(now, self.row.status),
        }
    }

    /// Whether each change of the status is saved. Otherwise a healthy instance would leave DNS when the agent restarts.
    pub(crate) fn saves_changes(&self) -> bool {
        matches!(self.source, CheckSource::Probe(_)) || self.origin == Origin::Container
    }

    /// The current run, if there is one.
    pub(crate) fn run(&self) -> Option<RunId> {
        match &self.source {
            CheckSource::Probe(probe) => probe.run,
            CheckSource::Ttl(_)
            | CheckSource::Alias(_)
            | CheckSource::Maintenance
            | CheckSource::Container
            | CheckSource::Unsupported => None,
        }
    }

    /// When the next action for this check is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let source = match &self.source {
            CheckSource::Ttl(ttl) => ttl.expires(),
            CheckSource::Probe(probe) => probe.deadline(),
            CheckSource::Alias(_)
            | CheckSource::Maintenance
            | CheckSource::Container
            | CheckSource::Unsupported => None,
        };
        [source, self.deferred].into_iter().flatten().min()
    }

    /// Whether the check was critical for so long that its service must be deregistered.
    pub(crate) fn deregister_timeout_elapsed(&self, now: Instant) -> bool {
        match (self.deregister_after, self.critical_since) {
            (Some(after), Some(since)) => after < now.since(since),
            (None, _) | (_, None) => false,
        }
    }
}

impl Probe {
    /// Creates a probe with its first run at a random time within `interval`, so that checks which are
    /// registered together do not run together.
    pub(crate) fn new(
        spec: CheckSpec,
        interval: Duration,
        timeout: Duration,
        definition: &CheckDefinition,
        now: Instant,
        rng: &mut Rng,
    ) -> Self {
        let thresholds = Thresholds::new(definition);
        Self {
            spec,
            timeout,
            interval,
            thresholds,
            due: now + rng.up_to(interval),
            eager_until: now,
            save_due: now,
            run: None,
        }
    }

    /// Runs the check now, and for one interval repeats it soon after each failure, because its program is starting.
    pub(crate) fn hasten(&mut self, now: Instant) {
        (self.due, self.eager_until) = (now, now + self.interval);
    }

    /// Whether a status that was saved `age` ago still counts after a restart. A run at `soon` then confirms it.
    pub(crate) fn resume(&mut self, soon: Instant, age: Duration) -> bool {
        let is_recent = age < self.interval.saturating_add(SAVE_INTERVAL * 2);
        if is_recent {
            // The alias of another node needs a server, which the agent has yet to find.
            let is_alias = matches!(self.spec, CheckSpec::Alias { .. });
            self.due = if is_alias { soon + self.interval } else { self.due.min(soon) };
        }
        is_recent
    }

    /// Whether the status has to be saved again, because the age of its file says how recent it is.
    pub(crate) fn take_save_due(&mut self, now: Instant) -> bool {
        let is_due = self.save_due <= now;
        if is_due {
            self.save_due = now + SAVE_INTERVAL;
        }
        is_due
    }

    /// When the next run is due. `None` during a run.
    fn deadline(&self) -> Option<Instant> {
        self.run.is_none().then_some(self.due)
    }

    /// Whether the next run is due.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.deadline().is_some_and(|it| it <= now)
    }

    /// Ends the current run. Returns the new result of the check, or `None` if the thresholds keep the
    /// `current` status.
    pub(crate) fn finish(
        &mut self,
        now: Instant,
        current: Status,
        outcome: CheckOutcome,
    ) -> Option<CheckOutcome> {
        assert!(self.run.is_some(), "the check is not running");
        self.run = None;
        // The interval begins at the end of a run, so that slow checks have the same pause as fast ones.
        let is_eager = now < self.eager_until && outcome.status == Status::Critical;
        self.due = now + if is_eager { EAGER_INTERVAL.min(self.interval) } else { self.interval };
        let status = self.thresholds.count(current, outcome.status)?;
        Some(CheckOutcome { status, ..outcome })
    }
}

impl Thresholds {
    fn new(definition: &CheckDefinition) -> Self {
        let critical = definition.failures_before_critical;
        let warning = match definition.failures_before_warning {
            0 => critical,
            count => count,
        };
        Self {
            success_before_passing: definition.success_before_passing,
            failures_before_warning: warning,
            failures_before_critical: critical,
            successes: definition.success_before_passing,
            failures: critical.max(warning),
        }
    }

    /// Counts a result. Returns the new status, or `None` if the `current` one stays. A failure never improves it.
    fn count(&mut self, current: Status, status: Status) -> Option<Status> {
        if status != Status::Critical {
            self.failures = 0;
            self.successes = self.successes.saturating_add(1);
            return (self.success_before_passing <= self.successes).then_some(status);
        }
        self.successes = 0;
        self.failures = self.failures.saturating_add(1);
        if self.failures_before_critical <= self.failures {
            return Some(status);
        }
        (self.failures_before_warning <= self.failures).then_some(current.max(Status::Warning))
    }
}

/// Truncates `output` to `len_max` bytes, and adds a note about that.
pub fn truncate(output: &str, len_max: usize) -> String {
    if output.len() <= len_max {
        return output.to_owned();
    }
    let end = output.floor_char_boundary(len_max);
    format!("{} ... (captured {end} of {} bytes)", &output[..end], output.len())
}

/// The maximum length of the prefix that the shell may add to the output of a run, in bytes.
pub(crate) const OUTPUT_PREFIX_MAX: usize = 1024;

const SAVE_INTERVAL: Duration = Duration::from_mins(5);

const EAGER_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests;
