//! Follows the instances of one application or service through a deployment.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tribune_api::diagnosis::list;
use tribune_base::duration;

use super::{Policy, Soak, TIME_UP};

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
    /// It was told to stop, or is in maintenance.
    Stopped,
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

/// Why a subject does not pass.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) cause: String,
    /// Whether the changes of this run may have caused it.
    pub(super) is_of_changes: bool,
}

/// One subject. Its instances count if they read the changes, or in a run without changes any of the keys.
#[derive(Debug)]
pub(super) struct Group {
    subject: Subject,
    policy: Policy,
    /// The ids of the instances before the write.
    earlier: BTreeSet<String>,
    /// Those of them that worked on the earlier keys.
    worked: BTreeSet<String>,
    /// All instances that have run since the deployment began, and whether each has begun to use its keys.
    known: BTreeMap<String, bool>,
    /// How many have to run.
    wanted: usize,
    /// The session of each instance that runs, by its id.
    present: BTreeMap<String, String>,
    /// Those that are not well, each with the reason if it gives one.
    unfinished: BTreeMap<String, Option<String>>,
    /// How many others run, and do not count.
    others: usize,
    /// How many instances of a service fail their checks.
    pub(super) unhealthy: usize,
    /// The instances that are gone and not replaced, each with the time. The oldest is first.
    missing: VecDeque<(String, Duration)>,
    /// Whether an instance has gone after it had begun to use the keys. Its successors may die before they can say so.
    has_lost_any: bool,
    pub(super) soak: Soak,
    has_soaked: bool,
    /// Why it has failed without a rollback. It is no longer watched then.
    pub(super) failure: Option<String>,
    pub(super) warnings: Vec<String>,
}

impl Group {
    /// Takes the instances before the write.
    pub(super) fn new(subject: Subject, statuses: &[InstanceStatus], policy: Policy) -> Self {
        let mut group = Self {
            subject,
            policy,
            earlier: BTreeSet::new(),
            worked: BTreeSet::new(),
            known: BTreeMap::new(),
            wanted: 0,
            present: BTreeMap::new(),
            unfinished: BTreeMap::new(),
            others: 0,
            unhealthy: 0,
            missing: VecDeque::new(),
            has_lost_any: false,
            soak: Soak::new(policy.timing.soak, policy.report_expiry),
            has_soaked: false,
            failure: None,
            warnings: Vec::new(),
        };
        let counted: Vec<_> = statuses.iter().filter(|it| group.counts(it)).collect();
        if counted.is_empty() && !statuses.is_empty() {
            group.policy.instances_min = 0;
        }
        let is_failing = |it: &Condition| {
            !matches!(it, Condition::Well | Condition::Unfinished | Condition::Stopped)
        };
        let is_any_failing = counted.iter().any(|it| is_failing(&it.condition));
        let mut uncounted = Vec::new();
        for InstanceStatus { id, session, condition, has_started, .. } in counted {
            group.earlier.insert(id.clone());
            if let Some(session) = session {
                // An instance on trial has worked so far.
                if *condition == Condition::Well || !is_any_failing {
                    group.worked.insert(id.clone());
                }
                // In a run with changes, the current keys are still the earlier ones.
                let has_started = has_started.is_none_or(|it| it && !group.has_changes());
                group.known.insert(id.clone(), has_started);
                group.present.insert(id.clone(), session.clone());
            } else if let Condition::Unhealthy(since) = condition {
                // The run that has written the keys may have been killed before it could roll them back.
                if policy.unchanged_since.is_some_and(|it| it < *since) {
                    group.missing.push_back((id.clone(), Duration::ZERO));
                } else {
                    uncounted.push(id);
                }
            }
        }
        group.wanted = group.present.len() + group.missing.len();
        let name = group.name();
        group.warnings.extend(match &group.subject {
            _ if !group.is_concerned() => None,
            Subject::Application(_) if group.present.is_empty() => {
                Some(format!("no instance runs with -report={name}, so this waits for one"))
            }
            Subject::Service(_) if group.present.is_empty() => Some(format!(
                "no instance of the service {name} passes its checks, so this waits for one"
            )),
            _ if uncounted.is_empty() => None,
            Subject::Application(_) | Subject::Service(_) => {
                Some(format!("these are unhealthy already, and do not count: {}", list(&uncounted)))
            }
        });
        group
    }

    const fn has_changes(&self) -> bool {
        self.policy.unchanged_since.is_none()
    }

    /// A template that fails may not reach the keys that it has read before.
    fn counts(&self, status: &InstanceStatus) -> bool {
        let least = if self.has_changes() { Reads::Changes } else { Reads::Unchanged };
        least <= status.reads || self.known.contains_key(&status.id)
    }

    /// Whether the deployment waits for it.
    pub(super) fn is_concerned(&self) -> bool {
        self.policy.instances_min != 0 || !self.known.is_empty()
    }

    /// Takes the instances as they are now. Returns a fault that ends its verification.
    pub(super) fn update(
        &mut self,
        statuses: &[InstanceStatus],
        leader: &str,
        now: Duration,
    ) -> Option<Fault> {
        let before = std::mem::take(&mut self.present);
        (self.unfinished, self.others, self.unhealthy) = (BTreeMap::new(), 0, 0);
        let mut causes: Vec<_> = statuses.iter().filter_map(|it| self.add(it)).collect();
        self.missing.retain(|it| !self.present.contains_key(&it.0));
        for (id, session) in before {
            if !self.present.contains_key(&id) {
                let last_report = statuses.iter().find(|it| it.id == id);
                self.on_gone(id, &session, last_report, now);
            }
        }
        self.replace(statuses, now);

        let (grace, has_failed) = (self.policy.timing.grace, !causes.is_empty());
        if let Some((id, _)) = self.missing.front().filter(|it| it.1 + grace <= now) {
            causes.push(format!(
                "{id} has been missing or unhealthy for {}",
                duration::format(grace)
            ));
        }
        let sessions: BTreeSet<_> = self.present.values().map(String::as_str).collect();
        self.soak.check(&sessions);
        if has_failed || self.obstacle().is_some() {
            self.soak.reset();
        } else {
            self.has_soaked = self.soak.observe(sessions, leader, now);
        }
        let is_of_changes = self.has_changes() && (has_failed || self.has_lost_any);
        causes.into_iter().next().map(|cause| Fault { cause, is_of_changes })
    }

    /// A new instance replaces the one that has been missing longest, or one that was told to stop. Then it must be well.
    fn replace(&mut self, statuses: &[InstanceStatus], now: Duration) {
        let is_new = |id| self.known.contains_key(id) || !self.earlier.contains(id);
        let unhealthy =
            statuses.iter().filter(|it| matches!(it.condition, Condition::Unhealthy(_)));
        let successors: Vec<_> = unhealthy.map(|it| &it.id).filter(|it| is_new(*it)).collect();
        let usual = self.earlier.iter().filter(|it| self.known.contains_key(*it)).count();
        self.wanted = self.wanted.max(usual.min(self.present.len() + successors.len()));
        let lacking = self.wanted.saturating_sub(self.present.len());
        self.missing.drain(..self.missing.len().saturating_sub(lacking));
        for id in successors {
            if self.missing.len() < lacking && self.missing.iter().all(|it| it.0 != *id) {
                self.missing.push_back((id.clone(), now));
                self.has_lost_any = true;
            }
        }
    }

    /// Returns the failure of the instance.
    fn add(&mut self, status: &InstanceStatus) -> Option<String> {
        let InstanceStatus { id, session, condition, has_started, .. } = status;
        if !self.counts(status) {
            self.others += usize::from(session.is_some());
            return None;
        }
        let is_known = self.known.contains_key(id);
        if session.is_some() || is_known {
            *self.known.entry(id.clone()).or_default() |= has_started.unwrap_or(true);
        }
        if let Some(session) = session {
            self.present.insert(id.clone(), session.clone());
            if let Condition::Waiting(why) = condition {
                self.unfinished.insert(id.clone(), Some(why.clone()));
            } else if *condition != Condition::Well {
                self.unfinished.insert(id.clone(), None);
            }
        }
        self.unhealthy += usize::from(matches!(condition, Condition::Unhealthy(_)));
        let (Condition::Failed(why) | Condition::Crashed(why)) = condition else { return None };
        let is_earlier_crash = !is_known && matches!(condition, Condition::Crashed(_));
        (!is_earlier_crash).then(|| format!("{id} has failed: {why}"))
    }

    fn on_gone(
        &mut self,
        id: String,
        session: &str,
        last_report: Option<&InstanceStatus>,
        now: Duration,
    ) {
        let has_started = self.known[&id];
        if last_report.is_some_and(|it| it.condition == Condition::Stopped) {
            self.wanted = self.wanted.saturating_sub(1);
            self.soak.release(session, self.policy.instances_min.max(1));
        } else if !has_started && last_report.is_some() && self.earlier.remove(&id) {
            // An instance reports before it uses new keys. So the earlier ones have ended it, and only its report was left.
            self.wanted = self.wanted.saturating_sub(1);
            self.worked.remove(&id);
            self.warnings.push(format!(
                "{id} has ended before it tried the keys, or can no longer report. It does not count"
            ));
        } else {
            self.has_lost_any |= has_started;
            self.missing.push_back((id, now));
        }
    }

    /// Why the soak cannot begin.
    fn obstacle(&self) -> Option<String> {
        let (name, count, count_min) =
            (self.name(), self.present.len() + self.others, self.policy.instances_min);
        // The trial of an instance that starts during the soak does not hold that up.
        let has_joined = |id| self.is_soaking() && !self.soak.counted.contains(&self.present[id]);
        let is_waiting = self.unfinished.iter().any(|(id, why)| why.is_some() || !has_joined(id));
        if is_waiting || !self.missing.is_empty() {
            return Some(format!("not all instances of {name} run well on the keys"));
        }
        (count < count_min).then(|| format!("{name} has {count} of at least {count_min} instances"))
    }

    /// Its fault when the time is up.
    pub(super) fn lateness(&self) -> Fault {
        let cause = self.obstacle().unwrap_or_else(|| "instances keep ending".to_owned());
        // A supervisor may have stopped each instance for what the keys do to it.
        let has_lost_all = self.present.is_empty() && self.known.values().any(|it| *it);
        let is_of_changes = self.has_changes()
            && (self.has_lost_any || has_lost_all || !self.unfinished.is_empty());
        Fault { cause: format!("{TIME_UP}: {cause}"), is_of_changes }
    }

    /// Why the earlier keys are no better.
    pub(super) fn objection(&self) -> Option<String> {
        self.worked
            .is_empty()
            .then(|| format!("no instance of {} worked on the earlier keys", self.name()))
    }

    pub(super) const fn is_soaking(&self) -> bool {
        self.soak.since().is_some()
    }

    pub(super) const fn has_soaked(&self) -> bool {
        self.is_soaking() && self.has_soaked
    }

    pub(super) fn progress(&self) -> String {
        let total = self.wanted.max(self.present.len() + self.unhealthy);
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

    /// How many instances are healthy.
    pub(super) fn finished(&self) -> usize {
        self.present.len() - self.unfinished.len()
    }

    pub(super) fn name(&self) -> &str {
        let (Subject::Application(name) | Subject::Service(name)) = &self.subject;
        name
    }
}
