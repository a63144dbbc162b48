//! Decides when an instance takes new keys, when these count as good, and what follows if they fail.
//!
//! ```text
//!  new keys ──► wait for a turn ──► Starting ──► OnTrial ──► Good
//!                     │                 └───────────┴──► Failed, or FallingBack to the good keys
//!                     └──► they have failed elsewhere: keep the good keys
//! ```
//!
//! An instance reads the recorded failures after it has got its turn, and keeps that turn until it has recorded its own
//! failure. So a bad version starts once for each turn, and once more for each session that ends during its trial.

#[cfg(test)]
pub(crate) mod model;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tribune_api::delivery::halted_reason;

use crate::progress::State;

/// For the hash of each key and prefix that an instance reads, a hash of its last changes.
pub(crate) type Version = BTreeMap<u64, u64>;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Policy {
    /// How many instances may try a change at once. `None`: they take no turns.
    pub(crate) max_parallel: Option<u64>,
    pub(crate) min_healthy_time: Duration,
    pub(crate) falls_back: bool,
}

/// That a change has failed, as other instances learn it.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct FailedChange {
    instance: String,
    reason: String,
    version: Version,
    /// The sources in which it differs from the good version of that instance.
    changed: BTreeSet<u64>,
}

/// A rendering of the newest keys.
#[derive(Debug)]
pub(crate) struct Offer<'a> {
    pub(crate) version: &'a Version,
    /// Whether an output that is due differs from the installed one.
    pub(crate) differs: bool,
    /// Whether no output lacks a source, has an error or waits for `-wait`.
    pub(crate) is_complete: bool,
    /// Why these values cannot be rendered.
    pub(crate) error: Option<&'a str>,
}

/// What an instance needs from the cluster.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Need {
    Nothing,
    /// Each change of the recorded failures, and no turn.
    Failures,
    /// A turn, and the failures as they are then. Each turn has a new number.
    Turn(u64),
    /// To record this, while it keeps its turn.
    Record(FailedChange),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// Since then, the first start waits for the recorded failures.
    Unstarted(Option<Instant>),
    Starting,
    /// The version is good at this time.
    OnTrial(Instant),
    Good,
    /// A check or a command has failed, and is repeated.
    Failed,
    /// The program has failed, and the process is about to exit.
    Ended,
    FallingBack,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Turn {
    Unwanted,
    Wanted,
    Held,
}

/// Why the instance does not run a version.
#[derive(Debug)]
struct Rejection {
    version: Version,
    state: State,
    uses_good: bool,
    /// Whether it ends when an operator removes the recorded failure.
    is_recorded: bool,
}

#[derive(Debug)]
pub(crate) struct Rollout {
    /// The name after `-report`.
    application: String,
    id: String,
    policy: Policy,
    good: Option<Version>,
    running: Option<Version>,
    /// That of `running`.
    stage: Stage,
    rejection: Option<Rejection>,
    turn: Turn,
    turn_number: u64,
    /// The recorded failures, as they were last read.
    failures: Option<Vec<FailedChange>>,
    unrecorded: Option<FailedChange>,
}

/// How long a first start waits for the recorded failures.
const FIRST_READ_MAX: Duration = Duration::from_secs(3);

/// How long the process takes to notice a timer, or the end of its program.
const NOTICE_MAX: Duration = Duration::from_millis(250);

impl Policy {
    const fn is_guarded(self) -> bool {
        self.falls_back || self.max_parallel.is_some()
    }
}

impl FailedChange {
    /// Instances may read different prefixes. A failure applies if all shared ones are equal, and one of them is new to both.
    fn applies_to(&self, version: &Version, good: Option<&Version>) -> bool {
        let is_new = |source| {
            version.get(source).is_some_and(|it| good.and_then(|it| it.get(source)) != Some(it))
        };
        self.version
            .iter()
            .all(|(source, failed)| version.get(source).is_none_or(|it| it == failed))
            && self.changed.iter().any(is_new)
    }
}

impl Rollout {
    /// `good` is the version of the last good copy.
    pub(crate) const fn new(
        application: String,
        id: String,
        policy: Policy,
        good: Option<Version>,
    ) -> Self {
        let (stage, turn) = (Stage::Unstarted(None), Turn::Unwanted);
        Self {
            application,
            id,
            policy,
            good,
            running: None,
            stage,
            rejection: None,
            turn,
            turn_number: 0,
            failures: None,
            unrecorded: None,
        }
    }

    /// Call this before each rendering. If it returns `true`, deliver the good keys at once, and make no offer.
    pub(crate) fn selects_good(&mut self, newest: impl FnOnce() -> Version) -> bool {
        self.rejection.take_if(|it| it.version != newest());
        let uses_good = self.stage == Stage::FallingBack
            || self.rejection.as_ref().is_some_and(|it| it.uses_good);
        if uses_good {
            (self.running, self.stage) = (self.good.clone(), Stage::Good);
        }
        uses_good
    }

    /// Returns whether to install the outputs that are due.
    pub(crate) fn on_offer(&mut self, offer: &Offer<'_>, now: Instant) -> bool {
        let installs = self.consider(offer, now);
        if !self.is_on_trial() && (installs || !offer.is_complete || self.rejection.is_some()) {
            self.turn = Turn::Unwanted;
        }
        installs
    }

    fn consider(&mut self, offer: &Offer<'_>, now: Instant) -> bool {
        let (version, is_first) = (offer.version, self.running.is_none());
        if self.running.as_ref() == Some(version) {
            return true;
        }
        if let Some(error) = offer
            .error
            .filter(|_| is_first && self.policy.is_guarded() && self.has_other_good(version))
        {
            let (version, state) = (version.clone(), State::Failed(error.to_owned()));
            self.rejection =
                Some(Rejection { version, state, uses_good: true, is_recorded: false });
            return false;
        }
        let is_change = offer.differs || is_first && offer.is_complete;
        if is_change && !self.may_start(offer, now) {
            return false;
        }
        if is_change {
            self.stage = Stage::Starting;
        }
        // Other keys with the same outputs are as good as those that run.
        if is_change || offer.is_complete {
            self.running = Some(version.clone());
            if self.stage == Stage::Good {
                self.pass();
            }
        }
        true
    }

    fn may_start(&mut self, offer: &Offer<'_>, now: Instant) -> bool {
        if self.policy.max_parallel.is_none() {
            // The first trial has to end, or there would be nothing to fall back to.
            return !(self.policy.falls_back
                && self.good.is_none()
                && matches!(self.stage, Stage::OnTrial(_)));
        }
        if !offer.is_complete
            || self.is_on_trial()
            || self.unrecorded.is_some()
            || self.rejection.is_some()
        {
            return false;
        }
        if let Stage::Unstarted(since) = self.stage {
            if !self.has_other_good(offer.version) {
                return true;
            }
            let since = since.unwrap_or(now);
            self.stage = Stage::Unstarted(Some(since));
            if self.failures.is_none() {
                return since + FIRST_READ_MAX <= now;
            }
        } else if self.turn != Turn::Held {
            self.turn_number += u64::from(self.turn == Turn::Unwanted);
            self.turn = Turn::Wanted;
            return false;
        }
        self.rejection = self.failure_of(offer.version).map(|it| {
            let text = halted_reason(&it.instance, &self.application);
            // An instance that has restarted must not hide its own failure.
            let state = if it.instance == self.id {
                State::Failed(it.reason.clone())
            } else {
                State::Waiting(text)
            };
            Rejection {
                version: offer.version.clone(),
                state,
                uses_good: self.good.is_some(),
                is_recorded: true,
            }
        });
        self.rejection.is_none()
    }

    /// The outputs are installed, their commands have succeeded, and the program has got them.
    pub(crate) fn on_delivered(&mut self, now: Instant) {
        if matches!(self.stage, Stage::Starting | Stage::Failed) {
            (self.stage, self.rejection) =
                (Stage::OnTrial(now + self.policy.min_healthy_time), None);
            self.handle_timeout(now);
        }
    }

    /// A check or a command has failed. Returns whether the good keys follow.
    pub(crate) fn on_delivery_error(&mut self, error: &str) -> bool {
        self.policy.is_guarded() && self.stage == Stage::Starting && self.fail(error)
    }

    /// The program has ended by itself. Returns whether it starts again, with the good keys.
    pub(crate) fn on_exit(&mut self, error: Option<&str>) -> bool {
        match (error, self.stage) {
            (Some(error), Stage::Starting | Stage::OnTrial(_)) => _ = self.fail(error),
            // These keys are good, so it neither falls back nor halts the others.
            (Some(error), Stage::Good) if self.rejection.is_none() => _ = self.fail(error),
            (None, Stage::OnTrial(_)) => self.pass(),
            _ => {}
        }
        if error.is_some() && self.stage == Stage::Failed {
            self.stage = Stage::Ended;
        }
        self.stage == Stage::FallingBack
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        let Stage::OnTrial(end) = self.stage else { return };
        if end + NOTICE_MAX < now {
            // The process was paused, and may not yet have noticed the end of its program.
            self.stage = Stage::OnTrial(now + NOTICE_MAX);
        } else if end <= now {
            self.pass();
        }
    }

    fn pass(&mut self) {
        (self.good, self.stage, self.turn) = (self.running.clone(), Stage::Good, Turn::Unwanted);
    }

    fn fail(&mut self, error: &str) -> bool {
        let version = self.running.clone().unwrap_or_default();
        // Without a good version, the fault may lie in the instance.
        let is_new = |(source, hash): &(&u64, &u64)| {
            self.good.as_ref().is_some_and(|it| it.get(source) != Some(hash))
        };
        let changed: BTreeSet<_> = version.iter().filter(is_new).map(|it| *it.0).collect();
        let uses_good = self.policy.falls_back && !changed.is_empty();
        let is_recorded = self.policy.max_parallel.is_some() && !changed.is_empty();
        if is_recorded {
            self.unrecorded = Some(FailedChange {
                instance: self.id.clone(),
                reason: format!("{error:.200}"),
                version: version.clone(),
                changed,
            });
        }
        self.rejection = Some(Rejection {
            version,
            state: State::Failed(error.to_owned()),
            uses_good,
            is_recorded,
        });
        (self.stage, self.turn) =
            (if uses_good { Stage::FallingBack } else { Stage::Failed }, Turn::Unwanted);
        uses_good
    }

    pub(crate) fn need(&self) -> Need {
        match (&self.unrecorded, self.turn) {
            (Some(failure), _) => Need::Record(failure.clone()),
            (None, Turn::Wanted | Turn::Held) => Need::Turn(self.turn_number),
            _ if matches!(self.stage, Stage::Unstarted(Some(_))) => Need::Failures,
            _ if self.rejection.as_ref().is_some_and(|it| it.is_recorded) => Need::Failures,
            _ => Need::Nothing,
        }
    }

    /// The cluster has met `need`, and has had these failures then.
    pub(crate) fn on_met(&mut self, need: &Need, failures: Vec<FailedChange>) {
        if *need != self.need() {
            return;
        }
        (self.failures, self.unrecorded) = (Some(failures), None);
        if let Need::Turn(_) = need {
            self.turn = Turn::Held;
        }
        if self
            .rejection
            .as_ref()
            .is_some_and(|it| it.is_recorded && self.failure_of(&it.version).is_none())
        {
            self.rejection = None;
        }
    }

    /// The session may have ended. A trial goes on, because to stop it would restart the program.
    pub(crate) fn on_turn_lost(&mut self) {
        if self.turn == Turn::Held {
            self.turn = Turn::Wanted;
        }
    }

    /// When to render and to offer again, without other news.
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        match self.stage {
            Stage::OnTrial(end) => Some(end),
            Stage::Unstarted(since) => since.map(|it| it + FIRST_READ_MAX).filter(|it| now < *it),
            Stage::FallingBack => Some(now),
            Stage::Starting | Stage::Good | Stage::Failed | Stage::Ended => None,
        }
    }

    pub(crate) const fn running(&self) -> Option<&Version> {
        self.running.as_ref()
    }

    pub(crate) fn runs_good(&self) -> bool {
        self.stage == Stage::Good
    }

    /// The version that it refuses, and what it reports about that.
    pub(crate) fn rejected(&self) -> Option<(&Version, &State)> {
        self.rejection.as_ref().map(|it| (&it.version, &it.state))
    }

    const fn is_on_trial(&self) -> bool {
        matches!(self.stage, Stage::Starting | Stage::OnTrial(_))
    }

    fn has_other_good(&self, version: &Version) -> bool {
        self.good.as_ref().is_some_and(|it| it != version)
    }

    fn failure_of(&self, version: &Version) -> Option<&FailedChange> {
        self.failures.iter().flatten().find(|it| it.applies_to(version, self.good.as_ref()))
    }
}
