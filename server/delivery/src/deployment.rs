//! Decides how `tribune kv apply` ends, from what the command reads after its write. Times count from that write.
//!
//! Each application or service is judged by itself, by its instances that read the changes. Each of them has a place, which
//! its successors take over. An instance *lasts* if it stays healthy for its [`Soak`].
//!
//! | If | Then |
//! | --- | --- |
//! | another writer has changed a key of the directory | `Unverified` |
//! | in each place an instance has lasted, or it was told to stop and has no successor | `Passed` |
//! | a subject fails, and no more of its instances had failed on the earlier keys than had worked | `RollBack` |
//! | a subject fails otherwise | `Unverified`, unless another one causes a rollback meanwhile |
//!
//! The caller makes a rollback depend on the indexes of all keys of the directory.
//!
//! A subject also fails if its instances do not last, and none has taken the change or been replaced for the first time
//! within `-timeout`. It does not matter what ends them, so a liveness probe that sends SIGTERM counts too.
//!
//! An instance of a service has failed on the earlier keys if it has turned unhealthy since the directory's keys were
//! last written, unless it was registered after them. With `-instances`, all these count if fewer instances are
//! healthy, and none otherwise. One that crashes again and again has failed until it has lasted, by the clock of the
//! command's machine. A check's status counts from its last change in the catalog, and a new output is such a change.
//!
//! A run with changes does not wait for instances that are unhealthy already. A run without changes does not watch
//! those that have lasted already. If as many as `-instances` run, it also ignores unhealthy instances that were
//! registered after the keys, and older ones if each has a healthy successor.

mod group;
#[cfg(test)]
mod model;
mod place;
mod soak;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tribune_api::diagnosis::list;
use tribune_base::duration;

use crate::report::Failure;
use group::Group;
pub use soak::Soak;
pub use status::{Condition, InstanceStatus};

/// What a deployment watches.
#[derive(Clone, Debug)]
pub enum Subject {
    /// The instances that report under this name.
    Application(String),
    /// The instances of a service, by their health checks.
    Service(String),
}

/// What a deployment asks of the instances.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    /// How long all must be well.
    pub soak: Duration,
    /// How long an instance may be missing.
    pub grace: Duration,
    /// How long it may take, besides the soak, until one more instance has the change.
    pub timeout: Duration,
    /// How long the report of a killed instance can stay. Zero: there are no reports.
    pub report_expiry: Duration,
    /// The fewest instances of each subject, if the user names a number.
    pub instances_min: Option<usize>,
    /// Whether this run changes keys.
    pub has_changes: bool,
    /// The newest index of the directory's keys, before this run.
    pub written_at: u64,
    /// An index that is older than a verification takes, or 0.
    pub settled_at: u64,
}

/// The instances of one datacenter before the write.
#[derive(Debug)]
pub struct Site {
    /// With the indexes of that datacenter.
    pub policy: Policy,
    /// Each subject with its instances.
    pub subjects: Vec<(Subject, Vec<InstanceStatus>)>,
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
#[derive(Debug, Default)]
pub struct Deployment {
    policy: Policy,
    groups: Vec<Group>,
    /// The index of each key of the directory, after the write.
    indexes: BTreeMap<String, u64>,
    /// The steps of all subjects, at the last reading.
    steps: usize,
    /// The most that they have had.
    steps_max: usize,
    /// When that number was reached.
    progressed_at: Duration,
    needs_whole: bool,
    /// What the user should know. The caller takes them.
    pub warnings: Vec<String>,
}

impl Deployment {
    /// Takes the datacenters that have the keys, that of the command first.
    pub fn new(sites: Vec<Site>) -> Self {
        let policy = sites.first().map(|it| it.policy).unwrap_or_default();
        let mut before = Vec::new();
        for Site { policy, subjects } in sites {
            before.extend(
                subjects.into_iter().map(|(subject, statuses)| (subject, statuses, policy)),
            );
        }
        let may_idle =
            before.iter().flat_map(|it| &it.1).any(|it| it.session.is_some() && it.reads_keys);
        let (mut groups, mut idle, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
        for (subject, statuses, policy) in before {
            let group = Group::new(subject, &statuses, policy, may_idle);
            if !group.is_concerned() && statuses.is_empty() {
                idle.push(group.name().to_owned());
            } else if group.is_affected() {
                warnings.extend(group.warnings(&statuses));
            }
            groups.push(group);
        }
        if NAMED_MAX < warnings.len() {
            let more = warnings.drain(NAMED_MAX..).count();
            warnings.push(format!("{more} more applications or services have such a warning"));
        }
        if !idle.is_empty() {
            warnings.push(format!("these have no instance, and are not verified: {}", list(&idle)));
        }
        if !groups.is_empty() && !groups.iter().any(Group::is_affected) {
            warnings.push("no instance reads the keys that change".to_owned());
        }
        Self { policy, groups, needs_whole: true, warnings, ..Self::default() }
    }

    /// The changes are written. `indexes` also has the keys of the directory that needed no change.
    pub fn on_written(&mut self, indexes: BTreeMap<String, u64>) {
        self.indexes = indexes;
    }

    /// Stops watching the subjects at these positions. Later observations lack them.
    pub fn leave_out(&mut self, subjects: Range<usize>) {
        self.groups.drain(subjects);
        self.steps_max = 0;
    }

    /// Whether the next reading has to be a whole one, with the folder. Only such a reading gives a verdict.
    pub const fn needs_whole(&self) -> bool {
        self.needs_whole
    }

    /// Returns the verdict, once there is one.
    pub fn observe(&mut self, seen: &Observation, now: Duration) -> Option<Verdict> {
        let groups = self.groups.iter_mut().zip(&seen.groups);
        let causes: Vec<_> =
            groups.map(|(it, all)| it.update(all, &seen.leader, now, &mut self.warnings)).collect();
        let steps = self.groups.iter().map(Group::steps).sum();
        if self.steps_max < steps {
            (self.steps_max, self.progressed_at) = (steps, now);
        }
        let mut faults = Vec::new();
        for (number, (group, cause)) in self.groups.iter().zip(causes).enumerate() {
            let fault = cause.map(|it| (it, true)).or_else(|| group.lateness(self.deadline(), now));
            faults.extend(fault.filter(|_| group.failure.is_none()).map(|it| (number, it)));
        }
        // A killed instance that reads no changed key counts until its report has expired.
        let is_due = !self.policy.has_changes || self.policy.report_expiry <= now;
        let is_over = |this: &Self| this.watched().all(|it| is_due && it.has_passed(now));
        // Another writer may have caused a step back, or the last step.
        let last = std::mem::replace(&mut self.steps, steps);
        let has_news = steps < last || last < steps && self.watched().all(Group::is_soaking);
        self.needs_whole = has_news || !faults.is_empty() || is_over(self);

        let edited = self.edited(seen.folder.as_ref()?);
        if !edited.is_empty() {
            // The instances no longer run the keys of this deployment, so it learns nothing from them.
            let keys = list(&edited);
            return Some(Verdict::Unverified(format!("another writer has changed {keys}")));
        }
        for (number, (mut cause, is_worse)) in faults {
            let may_restore = is_worse && self.policy.has_changes;
            if 1 < self.groups.len() {
                cause = format!("{}: {cause}", self.groups[number].name());
            }
            let group = &mut self.groups[number];
            group.failure = Some(match group.objection().filter(|_| may_restore) {
                Some(why) => format!("{cause}, but {why}"),
                None if may_restore => return Some(Verdict::RollBack(cause)),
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
        let has_others = self.watched().any(Group::is_concerned);
        let others = if has_others { ". The other instances are healthy" } else { "" };
        Some(Verdict::Unverified(format!("{}{others}", failures.join("; "))))
    }

    /// A reading has failed. That says nothing about the keys, so no rollback follows.
    pub fn on_error(&mut self, error: &Failure, now: Duration) -> Option<Verdict> {
        for place in self.groups.iter_mut().flat_map(|it| it.places.values_mut()) {
            place.soak.reset();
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
        match self.groups.iter().filter(|it| it.is_affected()).find_map(Group::objection) {
            _ if !self.policy.has_changes => Verdict::Unverified(cause),
            Some(why) => Verdict::Unverified(format!("{cause}, but {why}")),
            None => Verdict::RollBack(cause),
        }
    }

    /// How far the instances have come.
    pub fn progress(&self) -> String {
        let mut shown: Vec<_> = self.watched().filter(|it| it.is_concerned()).collect();
        let mut parts = Vec::new();
        if NAMED_MAX < shown.len() {
            let all = shown.len();
            shown.retain(|it| !it.is_soaking());
            let healthy = all - shown.len();
            parts.push(format!("{healthy} of {all} applications and services are healthy"));
        }
        parts.extend(shown.into_iter().take(NAMED_MAX).map(Group::progress));
        let time = self.policy.soak + self.policy.report_expiry;
        let is_waiting = self.watched().any(|it| !it.has_passed(Duration::ZERO));
        if is_waiting && self.watched().all(Group::is_soaking) {
            parts.push(format!("watching for {}", duration::format(time)));
        }
        parts.join("; ")
    }

    /// The subjects that have not failed.
    fn watched(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter().filter(|it| it.failure.is_none())
    }

    fn deadline(&self) -> Duration {
        self.progressed_at + self.policy.timeout + self.policy.soak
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
