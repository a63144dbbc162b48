//! Decides how `tribune kv apply` ends, from what the command reads after its write. Times count from that write.
//!
//! Each application or service is judged by itself, by its instances that read the changes.
//!
//! | If | Then |
//! | --- | --- |
//! | another writer has changed a key of the directory | `Unverified` |
//! | a subject fails with the changes, and one of its instances worked before | `RollBack` |
//! | a subject fails otherwise | `Unverified`, unless another one causes a rollback meanwhile |
//! | each subject has been well for its [`Soak`] | `Passed` |
//!
//! The caller makes a rollback depend on the indexes of all keys of the directory.

mod group;
#[cfg(test)]
mod model;
mod soak;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use tribune_api::diagnosis::list;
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

/// What a deployment need not wait for.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default)]
pub struct Exemptions {
    /// A subject may have no instance, as long as one of another subject runs and reads the changes.
    pub allows_idle: bool,
    /// This run has no changes, and the keys are older than a verification takes.
    pub has_old_keys: bool,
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
    /// The newest index of the keys that the directory has or that instances read.
    newest_index: u64,
    /// Whether the instances need no soak because each reading has found all well on old keys.
    has_old_keys: bool,
    /// The most instances that have been well at once.
    finished_max: usize,
    /// When that number was reached.
    progressed_at: Duration,
    needs_whole: bool,
    warnings: Vec<String>,
}

impl Deployment {
    /// Takes each subject with its instances before the write.
    ///
    /// # Errors
    ///
    /// Instances run, and all read none of the keys, so nothing is to be written.
    pub fn new(
        policy: Policy,
        before: Vec<(Subject, Vec<InstanceStatus>)>,
    ) -> Result<Self, String> {
        Self::with_exemptions(policy, Exemptions::default(), before)
    }

    /// The same with exemptions.
    #[doc(hidden)]
    pub fn with_exemptions(
        mut policy: Policy,
        Exemptions { allows_idle, has_old_keys }: Exemptions,
        before: Vec<(Subject, Vec<InstanceStatus>)>,
    ) -> Result<Self, String> {
        let applications = || before.iter().filter(|it| matches!(it.0, Subject::Application(_)));
        if applications().flat_map(|it| &it.1).all(|it| it.reads == Reads::Nothing)
            && let Some((Subject::Application(name), _)) =
                applications().find(|it| it.1.iter().any(|it| it.session.is_some()))
        {
            return Err(format!("no instance of {name} reads any of these keys: check -prefix"));
        }
        if has_old_keys {
            // No failure counts as one of a run that was killed.
            policy.unchanged_since = Some(u64::MAX);
        }
        let least = policy.unchanged_since.map_or(Reads::Changes, |_| Reads::Unchanged);
        let mut all = before.iter().flat_map(|it| &it.1);
        let allows_idle = allows_idle && all.any(|it| it.session.is_some() && least <= it.reads);
        let (mut groups, mut idle, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
        for (subject, statuses) in before {
            let is_idle = allows_idle && statuses.is_empty();
            let instances_min = if is_idle { 0 } else { policy.instances_min };
            let mut group = Group::new(subject, &statuses, Policy { instances_min, ..policy });
            idle.extend(is_idle.then(|| group.name().to_owned()));
            warnings.append(&mut group.warnings);
            groups.push(group);
        }
        if NAMED_MAX < warnings.len() {
            let more = warnings.drain(NAMED_MAX..).count();
            warnings.push(format!("{more} more applications or services have such a warning"));
        }
        if !idle.is_empty() {
            warnings.push(format!("these have no instance, and are not verified: {}", list(&idle)));
        }
        if !groups.is_empty() && !groups.iter().any(Group::is_concerned) {
            warnings.push("no instance reads the keys that change".to_owned());
        }
        Ok(Self {
            policy,
            groups,
            indexes: BTreeMap::new(),
            newest_index: 0,
            has_old_keys,
            finished_max: 0,
            progressed_at: Duration::ZERO,
            needs_whole: true,
            warnings,
        })
    }

    /// The changes are written. `indexes` also has the keys of the directory that needed no change.
    pub fn on_written(&mut self, indexes: BTreeMap<String, u64>) {
        self.indexes = indexes;
    }

    /// Whether the next reading has to be a whole one, with the folder. Only such a reading gives a verdict.
    pub const fn needs_whole(&self) -> bool {
        self.needs_whole
    }

    /// Returns the verdict, once there is one.
    pub fn observe(&mut self, seen: &Observation, now: Duration) -> Option<Verdict> {
        let faults = self.faults(seen, now);
        self.has_old_keys &= self.is_soaking();
        let is_over = |this: &Self| this.has_old_keys || this.watched().all(Group::has_soaked);
        let newest = seen
            .groups
            .iter()
            .flatten()
            .map(|it| it.newest_key.index)
            .fold(self.newest_index, u64::max);
        let has_later_write = std::mem::replace(&mut self.newest_index, newest) < newest;
        self.needs_whole = has_later_write || !faults.is_empty() || is_over(self);

        let edited = self.edited(seen.folder.as_ref()?);
        if !edited.is_empty() {
            // The instances no longer run the keys of this deployment, so it learns nothing from them.
            return Some(Verdict::Unverified(format!(
                "another writer has changed {}",
                list(&edited)
            )));
        }
        for (number, Fault { mut cause, is_of_changes }) in faults {
            if 1 < self.groups.len() {
                cause = format!("{}: {cause}", self.groups[number].name());
            }
            let group = &mut self.groups[number];
            group.failure = Some(match group.objection().filter(|_| is_of_changes) {
                Some(why) => format!("{cause}, but {why}"),
                None if is_of_changes => return Some(Verdict::RollBack(cause)),
                None => cause,
            });
        }
        if !is_over(self) {
            return None;
        }
        let failures: Vec<_> = self.groups.iter().filter_map(|it| it.failure.as_deref()).collect();
        if failures.is_empty() {
            let unhealthy = self.groups.iter().map(|it| it.unhealthy).sum();
            return Some(Verdict::Passed { unhealthy });
        }
        let others = if self.watched().any(Group::is_concerned) {
            ". The other instances are healthy"
        } else {
            ""
        };
        Some(Verdict::Unverified(format!("{}{others}", failures.join("; "))))
    }

    /// A reading has failed. That says nothing about the keys, so no rollback follows.
    pub fn on_error(&mut self, error: &Failure, now: Duration) -> Option<Verdict> {
        for group in &mut self.groups {
            group.soak.reset();
        }
        self.needs_whole = true;
        match error {
            Failure::Refusal(why) => Some(Verdict::Unverified(why.clone())),
            Failure::Outage(why) => {
                (self.deadline() <= now).then(|| Verdict::Unverified(format!("{TIME_UP}: {why}")))
            }
        }
    }

    /// The user has cancelled the command. Nothing has failed, so a correction for any subject stays.
    pub fn on_interrupt(&self) -> Verdict {
        let cause = "the verification was interrupted".to_owned();
        match self.groups.iter().filter(|it| it.is_concerned()).find_map(Group::objection) {
            _ if self.policy.unchanged_since.is_some() => Verdict::Unverified(cause),
            Some(why) => Verdict::Unverified(format!("{cause}, but {why}")),
            None => Verdict::RollBack(cause),
        }
    }

    /// What the user should know, since the last call.
    pub fn take_warnings(&mut self) -> Vec<String> {
        let of_groups = self.groups.iter_mut().flat_map(|it| it.warnings.drain(..));
        self.warnings.drain(..).chain(of_groups).collect()
    }

    /// How far the instances have come.
    pub fn progress(&self) -> String {
        let mut shown: Vec<_> = self.watched().filter(|it| it.is_concerned()).collect();
        let mut parts = Vec::new();
        if NAMED_MAX < shown.len() {
            let all = shown.len();
            shown.retain(|it| !it.is_soaking());
            parts.push(format!(
                "{} of {all} applications and services are healthy",
                all - shown.len()
            ));
        }
        parts.extend(shown.into_iter().take(NAMED_MAX).map(Group::progress));
        let time = self.policy.timing.soak + self.policy.report_expiry;
        if self.is_soaking() && !self.has_old_keys && !self.watched().all(Group::has_soaked) {
            parts.push(format!("watching for {}", duration::format(time)));
        }
        parts.join("; ")
    }

    pub(crate) const fn is_soaking(&self) -> bool {
        // A released constant function calls this one, so it can use no iterator.
        let mut groups = self.groups.as_slice();
        while let [first, others @ ..] = groups {
            if first.failure.is_none() && !first.is_soaking() {
                return false;
            }
            groups = others;
        }
        true
    }

    /// Updates the subjects, and returns their faults with their positions.
    fn faults(&mut self, seen: &Observation, now: Duration) -> Vec<(usize, Fault)> {
        let mut faults = Vec::new();
        for (group, statuses) in self.groups.iter_mut().zip(&seen.groups) {
            faults.push(group.update(statuses, &seen.leader, now));
        }
        let finished = self.groups.iter().map(Group::finished).sum();
        if self.finished_max < finished {
            (self.finished_max, self.progressed_at) = (finished, now);
        }
        let mut found = Vec::new();
        for (number, (group, fault)) in self.groups.iter().zip(faults).enumerate() {
            // A soak that has begun in time may end.
            let is_late = self.deadline() < group.soak.since().unwrap_or(now);
            let fault = fault.or_else(|| is_late.then(|| group.lateness()));
            found.extend(fault.filter(|_| group.failure.is_none()).map(|it| (number, it)));
        }
        found
    }

    /// The subjects that have not failed.
    fn watched(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter().filter(|it| it.failure.is_none())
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
}

/// How many subjects a line of progress names.
const NAMED_MAX: usize = 3;

const TIME_UP: &str = "the time is up";
