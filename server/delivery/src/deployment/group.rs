//! Counts the instances of one application or service that last on the keys.
//!
//! An instance that is told to stop counts as scaled in if no successor appears within `-grace`. If fewer than
//! `-instances` are left, the change is rolled back. The successor of an instance that has not lasted yet must last
//! itself. Without `-instances`, a name that has no instances only gives a warning, if an instance of another name
//! reads the changes. With it, each name needs that many healthy instances, also one that reads no changed key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tribune_api::diagnosis::list;
use tribune_base::duration;

use super::place::{Place, Stage};
use super::{Condition, InstanceStatus, Policy, Subject, TIME_UP};

/// One subject, with those of its instances that read the keys.
#[derive(Debug)]
pub(super) struct Group {
    subject: Subject,
    policy: Policy,
    /// The instances before the write, by their ids.
    earlier: BTreeMap<String, Record>,
    /// By the ids of their holders.
    pub(super) places: BTreeMap<String, Place>,
    /// How many instances are healthy, and read none of the keys that count.
    others: usize,
    /// How many instances of a service fail their checks.
    pub(super) unhealthy: usize,
    /// Why it has failed without a rollback. It is no longer watched then.
    pub(super) failure: Option<String>,
}

/// How an instance has fared with the keys before the write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Record {
    Worked,
    /// It runs, and it is too early to say more.
    Unproven,
    Failed,
    /// It is down, and says nothing about them.
    Absent,
}

impl Group {
    /// Takes the instances before the write. `may_idle`: it needs no instance if it has none, and the user names no number.
    pub(super) fn new(
        subject: Subject,
        statuses: &[InstanceStatus],
        mut policy: Policy,
        may_idle: bool,
    ) -> Self {
        let counted: Vec<_> = statuses.iter().filter(|it| it.reads_keys).collect();
        let running = counted.iter().filter(|it| it.session.is_some()).count();
        // An instance that is newer than the keys and unhealthy may have replaced another, or be a dead registration.
        let counts_newer = policy.instances_min.map_or(!policy.has_changes, |it| running < it);
        let is_successor = |it: &InstanceStatus| policy.written_at < it.registered_at;
        let failed = counted.iter().filter(|it| it.has_failed_since(policy.written_at));
        let lost = failed.filter(|it| !is_successor(it)).count();
        let successors = counted.iter().filter(|it| it.session.is_some() && is_successor(it));
        let is_replaced = policy.has_changes || lost <= successors.count();
        if is_replaced && policy.instances_min.is_some_and(|it| it <= running) {
            // As many run as the user expects, so all others are dead registrations.
            policy.written_at = u64::MAX;
        }
        let others = statuses.iter().filter(|it| it.session.is_some()).count() - running;
        let is_idle = if statuses.is_empty() { may_idle } else { counted.is_empty() };
        policy.instances_min.get_or_insert_with(|| usize::from(!is_idle));

        let (mut earlier, mut places) = (BTreeMap::new(), BTreeMap::new());
        for status in counted {
            let record = Record::of(status, &policy, counts_newer);
            // The run that has written the keys may have been killed before it could roll them back.
            let is_lost = record == Record::Failed
                && status.condition == Condition::Unhealthy
                && !policy.has_changes;
            if status.session.is_some() || is_lost {
                let mut place = Place::new(status, &policy, Duration::ZERO);
                let is_settled = record == Record::Worked && status.since <= policy.settled_at;
                if is_settled && status.crashes == 0 && !policy.has_changes {
                    place.stage = Stage::Lasted;
                }
                places.insert(status.id.clone(), place);
            }
            earlier.insert(status.id.clone(), record);
        }
        Self { subject, policy, earlier, places, others, unhealthy: 0, failure: None }
    }

    /// What the user should know before the write.
    pub(super) fn warnings(&self, statuses: &[InstanceStatus]) -> Vec<String> {
        if self.count(Place::runs) == 0 {
            let lack = match &self.subject {
                Subject::Application(name) => format!("runs with -report={name}"),
                Subject::Service(name) => format!("of the service {name} passes its checks"),
            };
            return vec![format!("no instance {lack}, so this waits for one")];
        }
        let objection = self.objection().filter(|_| self.policy.has_changes);
        let mut warnings =
            Vec::from_iter(objection.map(|it| it + ", so its failure will not restore them"));
        let unhealthy = statuses.iter().filter(|it| it.condition == Condition::Unhealthy);
        let (lost, dead): (Vec<_>, Vec<_>) =
            unhealthy.map(|it| &it.id).partition(|it| self.places.contains_key(*it));
        if !dead.is_empty() {
            warnings
                .push(format!("these are unhealthy already, and do not count: {}", list(&dead)));
        }
        if !lost.is_empty() {
            warnings.push(format!(
                "these have failed since the keys were written: {}. Deregister dead ones, or give -instances if \
                 they are newer than the keys or have successors",
                list(&lost)
            ));
        }
        warnings
    }

    /// Takes the instances as they are now. Returns why the verification fails.
    pub(super) fn update(
        &mut self,
        statuses: &[InstanceStatus],
        leader: &str,
        now: Duration,
        warnings: &mut Vec<String>,
    ) -> Option<String> {
        let mut counted = BTreeMap::new();
        (self.others, self.unhealthy) = (0, 0);
        for status @ InstanceStatus { id, condition, .. } in statuses {
            // A template that fails may not reach the keys that it has read before.
            let has_place = self.places.contains_key(id);
            if !has_place && !status.reads_keys {
                self.others += usize::from(*condition == Condition::Well);
            } else if let (Condition::Failed(why), _) | (Condition::Crashed(why), true) =
                (condition, has_place)
            {
                return Some(format!("{id} has failed: {why}"));
            } else {
                self.unhealthy += usize::from(status.condition == Condition::Unhealthy);
                counted.insert(id, status);
            }
        }
        for (id, place) in &mut self.places {
            let has_run = place.runs();
            place.update(counted.remove(id), now);
            if has_run
                && !place.runs()
                && !place.is_extra
                && !place.is_stopped()
                && place.is_excused()
            {
                self.earlier.insert(id.clone(), Record::Failed);
                warnings.push(format!(
                    "{id} has ended before it tried the keys, or can no longer report. It does not count"
                ));
            }
        }
        self.places.retain(|_, it| !it.is_extra || it.runs() || it.is_stopped());
        self.fill(counted.into_values().collect(), now);

        // The soak begins when the change has reached all instances that are left from before.
        let is_behind = |it: &Place| !it.is_extra && !it.has_lost_any && it.runs() && !it.is_well();
        let is_spreading = self.places.values().any(is_behind);
        for place in self.places.values_mut() {
            if is_spreading { place.begin_again() } else { place.watch(leader, now) }
        }
        let grace = self.policy.grace;
        let missing = self.places.values().filter(|it| it.is_missing());
        let Place { holder, changed_at, .. } = missing.min_by_key(|it| it.changed_at)?;
        let time = duration::format(grace);
        (*changed_at + grace <= now)
            .then(|| format!("{} has been missing or unhealthy for {time}", holder.id))
    }

    /// Gives the empty places to other instances, first those that must not stay empty, and of them the oldest.
    fn fill(&mut self, placeless: Vec<&InstanceStatus>, now: Duration) {
        let mut unhealthy = Vec::new();
        for status in placeless {
            let record = self.earlier.get(&status.id);
            if status.session.is_some() {
                let mut place = Place::new(status, &self.policy, now);
                place.update(Some(status), now);
                place.is_extra = !matches!(record, Some(Record::Failed | Record::Absent));
                self.places.insert(status.id.clone(), place);
            } else if status.condition == Condition::Unhealthy && record.is_none() {
                unhealthy.push(status);
            }
        }
        let (mut empty, mut spare) = (BTreeSet::new(), Vec::new());
        for (id, place) in &self.places {
            empty.extend(
                (!place.runs()).then(|| (place.is_excused(), place.changed_at, id.clone())),
            );
            spare.extend((place.runs() && place.is_extra).then(|| place.holder.clone()));
        }
        for (is_excused, _, id) in empty {
            // A successor that never becomes healthy must not pass for scaling in.
            let successor = spare.pop().or_else(|| unhealthy.pop_if(|_| is_excused).cloned());
            if let Some(successor) = successor
                && let Some(mut place) = self.places.remove(&id)
            {
                place.update(Some(&successor), now);
                self.places.insert(successor.id, place);
            }
        }
    }

    /// Whether the deployment waits for it.
    pub(super) fn is_concerned(&self) -> bool {
        !self.places.is_empty() || self.lacks(Place::runs)
    }

    /// Whether a rollback would change anything for it.
    pub(super) fn is_affected(&self) -> bool {
        !self.earlier.is_empty() || self.others == 0 && self.is_concerned()
    }

    fn count(&self, counts: fn(&Place) -> bool) -> usize {
        self.places.values().filter(|it| counts(it)).count()
    }

    /// Whether it has fewer instances than it needs, if only these places count.
    fn lacks(&self, counts: fn(&Place) -> bool) -> bool {
        Some(self.count(counts) + self.others) < self.policy.instances_min
    }

    /// The places whose instances run, and have yet to last. An added one matters only if it is needed, or was refilled.
    fn pending(&self) -> impl Iterator<Item = &Place> {
        let lacks = self.lacks(|it| it.runs() && it.stage == Stage::Lasted);
        self.places.values().filter(move |it| {
            let is_needed = !it.is_extra || it.has_lost_any || lacks;
            it.runs() && it.stage != Stage::Lasted && is_needed
                || matches!(it.holder.condition, Condition::Waiting(_))
        })
    }

    pub(super) fn is_soaking(&self) -> bool {
        let is_complete = self.count(Place::is_missing) == 0 && !self.lacks(Place::runs);
        is_complete && self.pending().all(|it| it.soak.since().is_some())
    }

    /// Only the grace shows whether an instance that was told to stop has a successor.
    pub(super) fn has_passed(&self, now: Duration) -> bool {
        let mut empty = self.places.values().filter(|it| !it.runs() && it.stage == Stage::Tried);
        let may_return = empty.any(|it| now < it.changed_at + self.policy.grace);
        self.is_soaking() && self.pending().next().is_none() && !may_return
    }

    /// Why it is too late, and whether instances have failed. A soak that has begun in time may end.
    pub(super) fn lateness(&self, deadline: Duration, now: Duration) -> Option<(String, bool)> {
        let is_in_time = |it: &Place| it.soak.since() <= Some(deadline);
        if now <= deadline || self.is_soaking() && self.pending().all(is_in_time) {
            return None;
        }
        let (name, count) = (self.name(), self.count(Place::runs) + self.others);
        let cause = match self.policy.instances_min.filter(|it| count < *it) {
            Some(count_min) => format!("{name} has {count} of at least {count_min} instances"),
            None => format!("not all instances of {name} last on the keys"),
        };
        // They may also have been too few from the start, and an outage restarts the soak.
        let has_failed = self.count(Place::is_missing) != 0
            || self.pending().any(|it| it.has_lost_any || !it.is_well())
            || self.lacks(Place::runs)
                && self.count(|it| !it.runs() && it.stage != Stage::Untried) != 0;
        Some((format!("{TIME_UP}: {cause}"), has_failed))
    }

    /// Why the earlier keys are no better.
    pub(super) fn objection(&self) -> Option<String> {
        let count = |record| self.earlier.values().filter(|it| **it == record).count();
        let (worked, name) = (count(Record::Worked), self.name());
        if worked + count(Record::Unproven) == 0 {
            return Some(format!("no instance of {name} worked on the earlier keys"));
        }
        (worked < count(Record::Failed))
            .then(|| format!("most instances of {name} have failed on the earlier keys"))
    }

    pub(super) fn progress(&self) -> String {
        let total = self.count(Place::runs) + self.unhealthy.max(self.count(Place::is_missing));
        let word = match self.subject {
            Subject::Application(_) => "applied",
            Subject::Service(_) => "passing",
        };
        let text = format!("{}: {} of {total} {word}", self.name(), self.count(Place::is_well));
        for Place { holder, .. } in self.places.values() {
            if let Condition::Waiting(why) = &holder.condition {
                return format!("{text}; {} waits: {why}", holder.id);
            }
        }
        text
    }

    /// Grows when an instance becomes healthy, and when a rolling replacement reaches a place.
    pub(super) fn steps(&self) -> usize {
        self.count(Place::is_well) + 2 * self.count(|it| it.has_lost_any && !it.is_extra)
    }

    pub(super) fn name(&self) -> &str {
        let (Subject::Application(name) | Subject::Service(name)) = &self.subject;
        name
    }
}

impl Record {
    fn of(status: &InstanceStatus, policy: &Policy, counts_newer: bool) -> Self {
        let InstanceStatus { condition, crashes, since, session, .. } = status;
        let has_failed = match *condition {
            Condition::Well if *crashes == 0 || *since <= policy.settled_at => return Self::Worked,
            Condition::Well => 1 < *crashes,
            Condition::Unfinished => session.is_some() && *crashes != 0,
            Condition::Waiting(_) | Condition::Failed(_) => true,
            Condition::Crashed(_) => *crashes != 0 && policy.settled_at < *since,
            Condition::Unhealthy => {
                status.has_failed_since(policy.written_at)
                    && (status.registered_at < policy.written_at || counts_newer)
            }
            Condition::Stopped => false,
        };
        match (has_failed, session) {
            (true, _) => Self::Failed,
            (false, Some(_)) => Self::Unproven,
            (false, None) => Self::Absent,
        }
    }
}
