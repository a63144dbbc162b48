//! Decides how `tribune kv apply` ends, from what the command reads after its write. Times count from that write.
//!
//! ```text
//!  written ──► all instances are well ──► the soak ──► the reports of killed ones would have expired ──► Passed
//!     ├──► an instance fails with the changes, and the earlier keys did not fail ──► RollBack
//!     └──► another writer has changed the folder, or any other fault ──► Unverified
//! ```
//!
//! 1. `Passed`: the folder equals the directory, and all counted instances were alive together, each after its trial.
//! 2. `RollBack` follows only a failure of the changed keys or an interruption, and restores no keys that are known to
//!    fail. The caller makes its write depend on the indexes of all keys.
//! 3. Nothing that the earlier keys have caused keeps a deployment from beginning, or counts against it.
//! 4. Each application is judged by itself. If a rollback cannot help one, the others are still watched, and a failure of
//!    theirs restores the earlier keys for all.

mod group;
#[cfg(test)]
mod model;
mod soak;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tribune_base::duration;

use crate::report::Failure;
pub use group::{Condition, InstanceStatus, NewestKey, Reads, Subject};
use group::{Fault, Group};
pub use soak::Soak;

/// The durations that a user chooses.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// How long all must be well.
    pub soak: Duration,
    /// How long an instance may be missing.
    pub grace: Duration,
    /// How long it may take, besides the soak, until one more instance has the change.
    pub timeout: Duration,
}

/// What a deployment asks of the instances.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// The durations.
    pub timing: Timing,
    /// How long the report of a killed instance can stay. Zero: there are no reports.
    pub report_expiry: Duration,
    /// The fewest instances of each subject.
    pub instances_min: usize,
    /// If this run has no changes: the index at which an earlier run has written the keys.
    pub unchanged_since: Option<u64>,
}

/// What the command has read, in the order of the fields.
#[derive(Debug, Default)]
pub struct Observation {
    /// The instances of each subject.
    pub groups: Vec<Vec<InstanceStatus>>,
    /// The address of the leader.
    pub leader: String,
    /// Only a whole reading has it.
    pub folder: Option<Folder>,
}

/// The keys of the folder.
#[derive(Debug, Default)]
pub struct Folder {
    /// The index of each key.
    pub indexes: BTreeMap<String, u64>,
    /// The keys that the command would delete if it ran again.
    pub surplus: Vec<String>,
}

/// How a deployment ends.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// The exit code is 0.
    Passed {
        /// How many instances of services fail their checks, and do not count.
        unhealthy: usize,
    },
    /// The earlier keys are to be restored, for this reason.
    RollBack(String),
    /// The deployment fails for this reason, and the keys stay as they are.
    Unverified(String),
}

/// One run of `tribune kv apply`.
#[derive(Debug)]
pub struct Deployment {
    policy: Policy,
    groups: Vec<Group>,
    /// The index of each key of the directory, after the write.
    indexes: BTreeMap<String, u64>,
    /// The newest index of the keys that the directory has or that instances read, as of the write.
    written_at: u64,
    /// The newest key that instances read, if another writer has changed it since.
    later_key: Option<NewestKey>,
    /// The applications that have failed without a rollback, each with the reason. They are no longer watched.
    unverified: BTreeMap<String, String>,
    soak: Soak,
    /// The most instances that have been well at once.
    finished_max: usize,
    /// When that number was reached.
    progressed_at: Duration,
    needs_whole: bool,
}

impl Deployment {
    /// Takes each subject with its instances before the write.
    ///
    /// # Errors
    ///
    /// The instances of a subject read none of the keys, so nothing is to be written.
    pub fn new(
        policy: Policy,
        before: Vec<(Subject, Vec<InstanceStatus>)>,
    ) -> Result<Self, String> {
        let (mut groups, mut written_at) = (Vec::new(), 0);
        for (subject, statuses) in before {
            written_at = statuses.iter().map(|it| it.newest_key.index).fold(written_at, u64::max);
            groups.push(Group::new(subject, &statuses, &policy)?);
        }
        Ok(Self {
            policy,
            groups,
            indexes: BTreeMap::new(),
            written_at,
            later_key: None,
            unverified: BTreeMap::new(),
            soak: Soak::new(policy.timing.soak, policy.report_expiry),
            finished_max: 0,
            progressed_at: Duration::ZERO,
            needs_whole: true,
        })
    }

    /// The changes are written. `indexes` also has the keys of the directory that needed no change.
    pub fn on_written(&mut self, indexes: BTreeMap<String, u64>) {
        self.written_at = indexes.values().copied().fold(self.written_at, u64::max);
        self.indexes = indexes;
    }

    /// Whether the next reading has to be a whole one, with the folder. Only such a reading gives a verdict.
    pub const fn needs_whole(&self) -> bool {
        self.needs_whole
    }

    /// Returns the verdict, once there is one.
    pub fn observe(&mut self, seen: &Observation, now: Duration) -> Option<Verdict> {
        let outcome = self.judge(seen, now);
        self.needs_whole = self.notices_later_write(seen) || outcome.is_some();
        let edited = self.edited(seen.folder.as_ref()?);
        if !edited.is_empty() {
            // The instances no longer run the keys of this deployment, so it learns nothing from them.
            let keys = tribune_api::diagnosis::list(&edited);
            return Some(Verdict::Unverified(format!("another writer has changed {keys}")));
        }
        Some(match outcome? {
            Ok(()) if self.unverified.is_empty() => {
                Verdict::Passed { unhealthy: self.groups.iter().map(Group::unhealthy).sum() }
            }
            Ok(()) => {
                let reasons: Vec<_> = self.unverified.values().map(String::as_str).collect();
                Verdict::Unverified(format!("{}. The other instances are well", reasons.join("; ")))
            }
            Err(fault) => self.verdict_after(&fault),
        })
    }

    /// A reading has failed. That says nothing about the keys, so no rollback follows.
    pub fn on_error(&mut self, error: &Failure, now: Duration) -> Option<Verdict> {
        self.soak.reset();
        self.needs_whole = true;
        match error {
            Failure::Refusal(why) => Some(Verdict::Unverified(why.clone())),
            Failure::Outage(why) => {
                (self.deadline() <= now).then(|| Verdict::Unverified(format!("{TIME_UP}: {why}")))
            }
        }
    }

    /// The user has cancelled the command.
    pub fn on_interrupt(&self) -> Verdict {
        self.roll_back("the verification was interrupted".to_owned(), None)
    }

    /// What the user should know, since the last call.
    pub fn take_warnings(&mut self) -> Vec<String> {
        self.groups.iter_mut().flat_map(Group::take_warnings).collect()
    }

    /// How far the instances have come.
    pub fn progress(&self) -> String {
        let mut parts: Vec<_> = self.watched().map(Group::progress).collect();
        let time = self.policy.timing.soak + self.policy.report_expiry;
        if self.is_soaking() && !time.is_zero() {
            parts.push(format!("watching for {}", duration::format(time)));
        }
        parts.join("; ")
    }

    pub(crate) const fn is_soaking(&self) -> bool {
        self.soak.since().is_some()
    }

    fn judge(&mut self, seen: &Observation, now: Duration) -> Option<Result<(), Fault>> {
        let mut faults = Vec::new();
        for (group, statuses) in self.groups.iter_mut().zip(&seen.groups) {
            faults.extend(group.update(statuses, self.policy.timing.grace, now));
        }
        let is_whole = seen.folder.is_some();
        faults.retain(|it| {
            self.is_watched(it.application.as_deref()) && !(is_whole && self.stop_watching(it))
        });
        if let Some(fault) = Fault::gravest(faults) {
            self.soak.reset();
            return Some(Err(fault));
        }
        let finished = self.groups.iter().map(Group::finished).sum();
        if self.finished_max < finished {
            (self.finished_max, self.progressed_at) = (finished, now);
        }
        let obstacle = Fault::gravest(self.watched().filter_map(Group::obstacle));
        let watched = self.groups.iter().filter(|it| self.is_watched(it.application()));
        let sessions: BTreeSet<_> = watched.flat_map(Group::sessions).collect();
        if obstacle.is_some() {
            self.soak.reset();
        } else if self.soak.observe(sessions, &seen.leader, now) {
            return Some(Ok(()));
        }
        // A soak that has begun in time may end.
        if self.soak.since().unwrap_or(now) <= self.deadline() {
            return None;
        }
        let fault = obstacle.unwrap_or_else(|| Fault {
            cause: "instances keep ending".to_owned(),
            is_of_changes: self.watched().any(Group::has_lost_any),
            application: None,
        });
        Some(Err(Fault { cause: format!("{TIME_UP}: {}", fault.cause), ..fault }))
    }

    fn watched(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter().filter(|it| self.is_watched(it.application()))
    }

    fn is_watched(&self, application: Option<&str>) -> bool {
        application.is_none_or(|it| !self.unverified.contains_key(it))
    }

    /// Goes on without the application of `fault`, if that causes no rollback and others remain. Returns whether it does.
    fn stop_watching(&mut self, fault: &Fault) -> bool {
        if let Some(name) = &fault.application
            && self.watched().any(|it| it.is_other_than(Some(name)))
            && let Verdict::Unverified(why) = self.verdict_after(fault)
        {
            self.unverified.insert(name.clone(), why);
            return true;
        }
        false
    }

    fn verdict_after(&self, fault: &Fault) -> Verdict {
        let application = fault.application.as_deref();
        let cause = match application {
            Some(name) if self.groups.iter().any(|it| it.is_other_than(application)) => {
                format!("{name}: {}", fault.cause)
            }
            _ => fault.cause.clone(),
        };
        if !fault.is_of_changes {
            return Verdict::Unverified(cause);
        }
        match &self.later_key {
            Some(NewestKey { key, .. }) => {
                Verdict::Unverified(format!("{cause}, but another writer has changed {key}"))
            }
            None => self.roll_back(cause, application),
        }
    }

    /// Instances also read keys outside the directory. After a change of those, a failure may be theirs.
    fn notices_later_write(&mut self, seen: &Observation) -> bool {
        let known = self.later_key.as_ref().map_or(self.written_at, |it| it.index);
        let concerned = seen.groups.iter().flatten().filter(|it| it.reads == Reads::Changes);
        let later = concerned.map(|it| &it.newest_key).find(|it| known < it.index);
        if later.is_some() {
            self.later_key = later.cloned();
        }
        later.is_some()
    }

    fn deadline(&self) -> Duration {
        let Timing { soak, timeout, .. } = self.policy.timing;
        self.progressed_at + timeout + soak
    }

    /// The keys in which the folder is not as this run has left it.
    fn edited(&self, folder: &Folder) -> Vec<String> {
        let mut keys = folder.surplus.clone();
        for (key, index) in &self.indexes {
            if folder.indexes.get(key) != Some(index) {
                keys.push(key.clone());
            }
        }
        keys
    }

    fn roll_back(&self, cause: String, application: Option<&str>) -> Verdict {
        if self.policy.unchanged_since.is_some() {
            return Verdict::Unverified(cause);
        }
        let concerned = || self.groups.iter().filter(|it| !it.is_other_than(application));
        match concerned().find_map(Group::objection) {
            Some(why) => Verdict::Unverified(format!("{cause}, but {why}")),
            None if concerned().all(Group::was_well) => Verdict::RollBack(cause),
            None => Verdict::RollBack(format!(
                "{cause}. No instance had passed its trial with the earlier keys either"
            )),
        }
    }
}

const TIME_UP: &str = "the time is up";
