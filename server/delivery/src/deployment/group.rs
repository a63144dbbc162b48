//! Follows the instances of one application or service through a deployment.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tribune_api::diagnosis::list;
use tribune_base::duration;

use super::Policy;

/// What a deployment watches.
#[derive(Clone, Debug)]
pub enum Subject {
    /// The instances that report under this name.
    Application(String),
    /// The instances of a service, by their health checks.
    Service(String),
}

/// An instance at one moment.
#[derive(Clone, Debug, Default)]
pub struct InstanceStatus {
    /// Its name in messages.
    pub id: String,
    /// Tells this process from an earlier one with the same id. `None`: it has ended, or fails its health checks.
    pub session: Option<String>,
    /// How it fares with the current keys.
    pub condition: Condition,
    /// Which keys of the deployment concern it.
    pub reads: Reads,
    /// Whether it has begun to use the current keys. `None`: it does not say, so it may have.
    pub has_started: Option<bool>,
    /// How many processes with its id have just ended badly with the current keys.
    pub crashes: usize,
    /// The key that was written last, among those that it reads.
    pub newest_key: NewestKey,
}

/// A key with the index of its last change. The default stands for none.
#[derive(Clone, Debug, Default)]
pub struct NewestKey {
    /// Its name.
    pub key: String,
    /// Its `ModifyIndex`.
    pub index: u64,
}

/// How an instance fares with the current keys.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum Condition {
    /// It has passed its trial, or passes its health checks.
    Well,
    /// It has not seen the keys, or waits for its turn or for the end of its trial.
    #[default]
    Unfinished,
    /// It cannot use them, for this reason.
    Waiting(String),
    /// It has failed with them.
    Failed(String),
    /// It has ended with a failure that followed no change, and another instance runs on the same keys.
    Crashed(String),
    /// Its health checks have not passed since this index.
    Unhealthy(u64),
}

/// Which keys of a deployment an instance reads.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Reads {
    /// None, so it does not count.
    #[default]
    Nothing,
    /// Only keys that this run does not change.
    Unchanged,
    /// Keys that this run changes.
    Changes,
}

/// Why a deployment does not pass.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) cause: String,
    /// Whether the changes of this run may have caused it.
    pub(super) is_of_changes: bool,
    /// The name under which the affected instances report. `None`: they belong to a service, or to any subject.
    pub(super) application: Option<String>,
}

#[derive(Debug)]
pub(super) struct Group {
    subject: Subject,
    instances_min: usize,
    /// How each instance has fared with the keys before the write.
    earlier: BTreeMap<String, Earlier>,
    /// How many of their predecessors have crashed with those keys.
    earlier_crashes: usize,
    /// Whether any of them ran then.
    has_run_earlier: bool,
    /// Those of them that have to run, or to be replaced.
    expected: BTreeSet<String>,
    /// All instances that have run since the deployment began.
    known: BTreeMap<String, Record>,
    /// The session of each instance that runs, by its id.
    present: BTreeMap<String, String>,
    /// Those that are not well, each with the reason if it gives one.
    unfinished: BTreeMap<String, Option<String>>,
    /// How many instances of a service fail their checks.
    unhealthy: usize,
    /// The instances that are gone and not replaced. The oldest is first.
    missing: VecDeque<Missing>,
    /// Whether an instance has gone after it had begun to use the changes. Its successors may die before they can say so.
    has_lost_any: bool,
    warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Earlier {
    Well,
    Unknown,
    Failing,
}

/// What any report of an instance has shown.
#[derive(Clone, Copy, Debug, Default)]
struct Record {
    reads: Reads,
    /// Whether it has begun to use the keys of this deployment.
    has_started: bool,
}

#[derive(Debug)]
struct Missing {
    id: String,
    since: Duration,
}

impl Fault {
    /// The first one that the changes may have caused, or else the first one.
    pub(super) fn gravest(faults: impl IntoIterator<Item = Self>) -> Option<Self> {
        faults.into_iter().min_by_key(|it| !it.is_of_changes)
    }
}

impl Group {
    /// Takes the instances before the write.
    pub(super) fn new(
        subject: Subject,
        statuses: &[InstanceStatus],
        policy: &Policy,
    ) -> Result<Self, String> {
        let mut group = Self {
            subject,
            instances_min: policy.instances_min,
            earlier: BTreeMap::new(),
            earlier_crashes: 0,
            has_run_earlier: statuses.iter().any(|it| it.session.is_some()),
            expected: BTreeSet::new(),
            known: BTreeMap::new(),
            present: BTreeMap::new(),
            unfinished: BTreeMap::new(),
            unhealthy: 0,
            missing: VecDeque::new(),
            has_lost_any: false,
            warnings: Vec::new(),
        };
        for status in statuses.iter().filter(|it| it.reads != Reads::Nothing) {
            group.add_earlier(status, policy.unchanged_since);
        }
        if group.present.is_empty() && group.has_run_earlier {
            let name = group.name();
            return Err(format!("no instance of {name} reads any of these keys: check -prefix"));
        }
        group.warnings = group.first_warnings(policy);
        Ok(group)
    }

    fn add_earlier(&mut self, status: &InstanceStatus, unchanged_since: Option<u64>) {
        let InstanceStatus { id, session, condition, reads, has_started, crashes, .. } = status;
        let earlier = match condition {
            Condition::Well => Earlier::Well,
            Condition::Unfinished => Earlier::Unknown,
            Condition::Waiting(_)
            | Condition::Failed(_)
            | Condition::Crashed(_)
            | Condition::Unhealthy(_) => Earlier::Failing,
        };
        self.earlier.insert(id.clone(), earlier);
        self.earlier_crashes += crashes;
        if let Some(session) = session {
            // The current keys are still the earlier ones.
            let has_started = has_started.is_none_or(|it| it && *reads != Reads::Changes);
            self.known.insert(id.clone(), Record { reads: *reads, has_started });
            self.present.insert(id.clone(), session.clone());
            self.expected.insert(id.clone());
        } else if let Condition::Unhealthy(since) = condition
            && unchanged_since.is_some_and(|it| it < *since)
        {
            // The run that has written the keys may have been killed before it could roll them back.
            self.missing.push_back(Missing { id: id.clone(), since: Duration::ZERO });
            self.expected.insert(id.clone());
        }
    }

    fn first_warnings(&self, policy: &Policy) -> Vec<String> {
        let name = self.name();
        let uncounted = self.earlier.keys().filter(|it| !self.expected.contains(*it));
        let uncounted: Vec<_> = uncounted.cloned().collect();
        let is_concerned = self.known.values().any(|it| it.reads == Reads::Changes);
        Vec::from_iter(match &self.subject {
            Subject::Application(_) if self.present.is_empty() => {
                Some(format!("no instance runs with -report={name}, so this waits for one"))
            }
            Subject::Service(_) if self.present.is_empty() => Some(format!(
                "no instance of the service {name} passes its checks, so this waits for one"
            )),
            Subject::Application(_) => (!is_concerned && policy.unchanged_since.is_none())
                .then(|| format!("no instance of {name} reads the keys that change")),
            Subject::Service(_) => (!uncounted.is_empty()).then(|| {
                format!("these are unhealthy already, and do not count: {}", list(&uncounted))
            }),
        })
    }

    /// Takes the instances as they are now. Returns a fault that ends the deployment.
    pub(super) fn update(
        &mut self,
        statuses: &[InstanceStatus],
        grace: Duration,
        now: Duration,
    ) -> Option<Fault> {
        let before = std::mem::take(&mut self.present);
        (self.unfinished, self.unhealthy) = (BTreeMap::new(), 0);
        let mut faults: Vec<_> = statuses.iter().filter_map(|it| self.add(it)).collect();
        self.missing.retain(|it| !self.present.contains_key(&it.id));
        for id in before.into_keys() {
            if !self.present.contains_key(&id) {
                let has_last_report = statuses.iter().any(|it| it.id == id);
                self.on_gone(id, has_last_report, now);
            }
        }
        // In a rolling restart, the count stays lower while different instances are missing. One with a new id replaces
        // the one that has been missing longest.
        let lacking = self.expected.len().saturating_sub(self.present.len());
        self.missing.drain(..self.missing.len().saturating_sub(lacking));
        if let Some(Missing { id, .. }) = self.missing.front().filter(|it| it.since + grace <= now)
        {
            let cause =
                format!("{id} has been missing or unhealthy for {}", duration::format(grace));
            faults.push(self.fault(cause, self.has_lost_any));
        }
        Fault::gravest(faults)
    }

    /// Returns the failure of the instance.
    fn add(&mut self, status: &InstanceStatus) -> Option<Fault> {
        let InstanceStatus { id, session, condition, .. } = status;
        let earlier = self.known.get(id).copied();
        let mut record = earlier.unwrap_or_default();
        // A template that fails may not reach the keys that it has read before.
        record.reads = record.reads.max(status.reads);
        record.has_started |= status.has_started.unwrap_or(true);
        if record.reads == Reads::Nothing {
            return None;
        }
        if session.is_some() || earlier.is_some() {
            self.known.insert(id.clone(), record);
        }
        if let Some(session) = session {
            self.present.insert(id.clone(), session.clone());
            if self.earlier.contains_key(id) {
                self.expected.insert(id.clone());
            }
            if let Condition::Waiting(why) = condition {
                self.unfinished.insert(id.clone(), Some(why.clone()));
            } else if *condition != Condition::Well {
                self.unfinished.insert(id.clone(), None);
            }
        }
        match condition {
            Condition::Crashed(_) if earlier.is_none() => {}
            Condition::Failed(why) | Condition::Crashed(why) => {
                let is_of_changes = record.reads == Reads::Changes;
                return Some(self.fault(format!("{id} has failed: {why}"), is_of_changes));
            }
            Condition::Unhealthy(_) => self.unhealthy += 1,
            Condition::Well | Condition::Unfinished | Condition::Waiting(_) => {}
        }
        None
    }

    /// An instance reports before it uses new keys. So if its last report does not say so, they have not ended it. Most
    /// often, the earlier keys have, and only its report was left.
    fn on_gone(&mut self, id: String, has_last_report: bool, now: Duration) {
        let Record { reads, has_started } = self.known[&id];
        if !has_started && has_last_report && self.expected.remove(&id) {
            self.warnings
                .push(format!("{id} has ended before it tried the keys, or can no longer report. It does not count"));
            self.earlier.insert(id, Earlier::Failing);
            return;
        }
        self.has_lost_any |= has_started && reads == Reads::Changes;
        self.missing.push_back(Missing { id, since: now });
    }

    /// Why the soak cannot begin.
    pub(super) fn obstacle(&self) -> Option<Fault> {
        let (name, count) = (self.name(), self.present.len());
        if !self.unfinished.is_empty() || !self.missing.is_empty() {
            let is_of_changes = self.has_lost_any
                || self.unfinished.keys().any(|it| self.known[it].reads == Reads::Changes);
            let cause = format!("not all instances of {name} run well on the keys");
            return Some(self.fault(cause, is_of_changes));
        }
        (count < self.instances_min).then(|| {
            self.fault(
                format!("{name} has {count} of at least {} instances", self.instances_min),
                false,
            )
        })
    }

    fn fault(&self, cause: String, is_of_changes: bool) -> Fault {
        Fault { cause, is_of_changes, application: self.application().map(str::to_owned) }
    }

    pub(super) fn application(&self) -> Option<&str> {
        match &self.subject {
            Subject::Application(name) => Some(name),
            Subject::Service(_) => None,
        }
    }

    /// Whether this is an application, and `application` names another one. A service may belong to any.
    pub(super) fn is_other_than(&self, application: Option<&str>) -> bool {
        self.application().zip(application).is_some_and(|(own, other)| own != other)
    }

    /// Why the earlier keys must not be restored.
    pub(super) fn objection(&self) -> Option<String> {
        let count = |wanted| self.earlier.values().filter(|it| **it == wanted).count();
        if !self.has_run_earlier {
            return Some(format!("no instance of {} ran on the earlier keys", self.name()));
        }
        (count(Earlier::Well) < count(Earlier::Failing) + self.earlier_crashes)
            .then(|| format!("{} has failed with the earlier keys too", self.name()))
    }

    /// Whether an instance ran well on the earlier keys.
    pub(super) fn was_well(&self) -> bool {
        self.earlier.values().any(|it| *it == Earlier::Well)
    }

    pub(super) const fn unhealthy(&self) -> usize {
        self.unhealthy
    }

    pub(super) fn progress(&self) -> String {
        let total = self.expected.len().max(self.present.len() + self.unhealthy);
        let word = match self.subject {
            Subject::Application(_) => "applied",
            Subject::Service(_) => "passing",
        };
        let mut text = format!("{}: {} of {total} {word}", self.name(), self.finished());
        if let Some((id, Some(why))) = self.unfinished.iter().find(|it| it.1.is_some()) {
            text += &format!("; {id} waits: {why}");
        }
        text
    }

    /// How many instances are well.
    pub(super) fn finished(&self) -> usize {
        self.present.len() - self.unfinished.len()
    }

    pub(super) fn sessions(&self) -> impl Iterator<Item = &str> {
        self.present.values().map(String::as_str)
    }

    pub(super) const fn has_lost_any(&self) -> bool {
        self.has_lost_any
    }

    pub(super) fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    fn name(&self) -> &str {
        let (Subject::Application(name) | Subject::Service(name)) = &self.subject;
        name
    }
}
