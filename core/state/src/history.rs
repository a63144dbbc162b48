//! The history of the cluster: the times of log entries, changes of health and members, and leaders.
//!
//! Rows contain indexes but no times. This table maps an index to its approximate time. It stores samples
//! that are at least a second apart, and removes more of them the older they are.
//!
//! The table keeps a limited number of changes of health. The configuration of the leader sets the limit. A
//! check that changes all the time displaces only changes of its own service.

use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::{Needs, Resource};
use tribune_base::id::{Index, Term};
use tribune_base::time::WallTime;
use tribune_base::tree::Tree;

use crate::catalog::{self, Check, Name, Status, fold};
use crate::format::Format;
use crate::kv_history;
use crate::outcome::{Outcome, Reply};
use crate::reader::Reader;
use crate::shared::Shared;
use crate::table::{self, Snapshot, Tx};

/// A new event for the history. Changes of health need no command, because they follow from the catalog.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// A server has become the leader.
    #[n(1)]
    Lead {
        /// The name of its node.
        #[n(0)]
        node: String,
        #[allow(missing_docs)]
        #[n(1)]
        term: Term,
        /// How many changes of health its configuration allows.
        #[n(2)]
        health_max: u32,
    },
}

/// A change of a check's status, or the removal of an instance.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct HealthChange {
    /// When it happened.
    #[n(0)]
    pub at: WallTime,
    /// The name of the node.
    #[n(1)]
    pub node: String,
    /// The id of the check; empty for the removal of an instance.
    #[n(2)]
    pub check: String,
    /// The name of the check.
    #[n(3)]
    pub name: String,
    /// The id of the service; empty for a check of the node.
    #[n(4)]
    pub service_id: String,
    /// The name of the service; empty for a check of the node.
    #[n(5)]
    pub service: String,
    /// The status before. `None`: the check did not exist.
    #[n(6)]
    pub old: Option<Status>,
    /// The new status. `None`: the check no longer exists.
    #[n(7)]
    pub new: Option<Status>,
    /// The beginning of the output.
    #[n(8)]
    pub output: String,
}

/// The beginning of a server's leadership.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[allow(missing_docs)]
pub struct Leadership {
    #[n(0)]
    pub at: WallTime,
    #[n(1)]
    pub node: String,
    #[n(2)]
    pub term: Term,
}

/// No table reacts to the history.
#[derive(Clone, Debug)]
pub enum Change {}

/// No query waits for the history alone.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Topic {}

#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(1)]
    Limit(#[n(0)] u32),
    #[n(2)]
    Time(#[n(0)] Index, #[n(1)] WallTime),
    #[n(3)]
    Health(#[n(0)] u64, #[n(1)] HealthChange),
    #[n(4)]
    Leader(#[n(0)] Leadership),
}

/// The node or service whose check has changed.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Owner {
    Node(Name),
    Service(Name),
}

pub(crate) type Table = Shared<Contents>;

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Contents {
    times: Tree<Index, WallTime>,
    /// By number, in the order of the changes.
    health: Tree<u64, Arc<HealthChange>>,
    /// Invariant: one for each of `health`.
    owners: Tree<(Owner, u64), ()>,
    health_max: u32,
    leaders: Tree<Term, Arc<Leadership>>,
}

impl Default for Contents {
    fn default() -> Self {
        Self {
            times: Tree::default(),
            health: Tree::default(),
            owners: Tree::default(),
            health_max: HEALTH_MAX,
            leaders: Tree::default(),
        }
    }
}

impl Snapshot {
    /// The time of this cluster's first entry. Neither a recovery nor a restore changes it.
    pub fn founded(&self) -> Option<WallTime> {
        self.history.times.first().map(|it| *it.1)
    }

    /// The oldest format in which an entry with this stamp gets its own time. In earlier ones, it gets the newest time so
    /// far, even if that is from a clock that was ahead.
    pub fn format_for_time(&self, stamp: WallTime) -> Format {
        let adopted = self.restore.backup().filter(|it| kv_history::adopts(self, it));
        let times = [self.history.newest(), self.kv_history.newest()];
        let mut times = times.into_iter().chain(adopted.map(|it| it.kv_history.newest()));
        if times.any(|it| is_ahead(it, stamp)) { Format::FIFTH } else { Format::FIRST }
    }
}

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(_: &Snapshot, _: &Command, needs: &mut Needs<'_>) {
        needs.management();
    }

    fn apply(tx: &mut Tx<'_>, Command::Lead { node, term, health_max }: &Command) -> Outcome {
        let (at, history) = (tx.stamp, &mut tx.state.history);
        let leadership = Leadership { at, node: node.clone(), term: *term };
        history.leaders.insert(*term, leadership.into());
        if LEADERS_MAX < history.leaders.len()
            && let Some(oldest) = history.leaders.first().map(|it| *it.0)
        {
            history.leaders.remove(&oldest);
        }
        history.health_max = *health_max;
        history.forget_health();
        Ok(Reply::Done)
    }

    fn follow(tx: &mut Tx<'_>, change: &table::Change) {
        let table::Change::Catalog(change) = change else { return };
        if let catalog::Change::Health { check, old, new } = change {
            tx.state.history.add_health(tx.stamp, check, *old, *new);
        } else if let catalog::Change::InstanceRemoved { node, service } = change {
            let instance = Check {
                node: node.name.clone(),
                service_id: service.id.clone(),
                service_name: service.name.clone(),
                ..Check::default()
            };
            tx.state.history.add_health(tx.stamp, &instance, None, None);
        }
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        if self.health_max != HEALTH_MAX {
            out(Record::Limit(self.health_max));
        }
        self.times.iter().for_each(|(index, at)| out(Record::Time(*index, *at)));
        self.health.iter().for_each(|(n, it)| out(Record::Health(*n, HealthChange::clone(it))));
        self.leaders.values().for_each(|it| out(Record::Leader(Leadership::clone(it))));
    }

    fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        let is_new = match record {
            Record::Limit(max) => {
                self.health_max = max;
                true
            }
            Record::Time(index, at) => self.times.insert(index, at).is_none(),
            Record::Health(number, change) => {
                self.owners.insert((owner(&change), number), ());
                self.health.insert(number, change.into()).is_none()
            }
            Record::Leader(it) => self.leaders.insert(it.term, it.into()).is_none(),
        };
        if is_new { Ok(()) } else { Err("the history contains a record twice") }
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        let it = &state.history;
        let is_complete = it.owners.len() == it.health.len();
        if is_complete { Ok(()) } else { Err("a change of health has no owner") }
    }
}

impl Snapshot {
    /// How many changes of health are kept.
    pub fn health_history_max(&self) -> u32 {
        self.history.health_max
    }

    /// The newest leaders, by term.
    pub fn leaders(&self) -> impl DoubleEndedIterator<Item = &Leadership> {
        self.history.leaders.values().map(|it| &**it)
    }
}

/// Reads. Names of nodes and services may be in any case.
impl<'a> Reader<'a> {
    /// The approximate time of a log entry. `None`: it is older than the history.
    pub fn time_of(self, index: Index) -> Option<WallTime> {
        self.state.history.times.range(..=index).next_back().map(|(_, at)| *at)
    }

    /// The newest changes of a service's checks, in their order.
    pub fn service_history(self, name: &str) -> impl Iterator<Item = &'a HealthChange> {
        self.history(Owner::Service(fold(name)))
    }

    /// The newest changes of a node's own checks, in their order.
    pub fn node_history(self, name: &str) -> impl Iterator<Item = &'a HealthChange> {
        self.history(Owner::Node(fold(name)))
    }

    /// When agents joined, failed, returned and left, the newest change first.
    pub fn member_history(self) -> impl Iterator<Item = &'a HealthChange> {
        let changes = self.state.history.health.values().rev().map(|it| &**it);
        changes.filter(move |it| {
            it.check == catalog::SERF_HEALTH && self.sees(Resource::Node, &it.node)
        })
    }

    fn history(self, owner: Owner) -> impl Iterator<Item = &'a HealthChange> {
        let history = &self.state.history;
        let changes = history.numbers(&owner).into_iter().filter_map(|it| history.health.get(&it));
        changes.map(|it| &**it).filter(move |it| {
            self.sees(Resource::Node, &it.node)
                && (it.service.is_empty() || self.sees(Resource::Service, &it.service))
        })
    }
}

impl Table {
    /// Records the time of a log entry. Most entries follow another one within a second and change nothing.
    pub(crate) fn record_time(&mut self, index: Index, at: WallTime, format: Format) {
        let newest = self.newest();
        if at.0 < newest.0 + TIME_STEP_MS && !falls(newest, at, format) {
            return;
        }
        self.times.insert(index, at);
        if TIMES_MAX < self.times.len() {
            self.thin_out(at);
        }
    }

    fn newest(&self) -> WallTime {
        self.times.last().map_or(WallTime(0), |it| *it.1)
    }

    /// Removes samples so close to their neighbours that their age at `now` differs by less than 2 %.
    fn thin_out(&mut self, now: WallTime) {
        let mut kept = Tree::default();
        let mut last: Option<WallTime> = None;
        for (index, at) in self.times.iter() {
            let age = now.0.abs_diff(at.0);
            if last.is_none_or(|last| age / 100 <= last.0.abs_diff(at.0)) {
                kept.insert(*index, *at);
                last = Some(*at);
            }
        }
        self.times = kept;
    }

    fn add_health(
        &mut self,
        at: WallTime,
        check: &Check,
        old: Option<Status>,
        new: Option<Status>,
    ) {
        let end = check.output.char_indices().nth(OUTPUT_MAX).map_or(check.output.len(), |it| it.0);
        let change = HealthChange {
            at,
            node: check.node.clone(),
            check: check.id.clone(),
            name: check.name.clone(),
            service_id: check.service_id.clone(),
            service: check.service_name.clone(),
            old,
            new,
            output: check.output[..end].to_owned(),
        };
        let (owner, number) = (owner(&change), self.health.last().map_or(0, |it| it.0 + 1));
        let numbers = self.numbers(&owner);
        if OWNER_HEALTH_MAX <= numbers.len() {
            self.health.remove(&numbers[0]);
            self.owners.remove(&(owner.clone(), numbers[0]));
        }
        self.health.insert(number, change.into());
        self.owners.insert((owner, number), ());
        self.forget_health();
    }

    /// Removes the oldest changes of health beyond the limit.
    fn forget_health(&mut self) {
        let surplus = self.health.len().saturating_sub(self.health_max as usize);
        let oldest = self.health.iter().take(surplus).map(|(number, it)| (owner(it), *number));
        for (owner, number) in oldest.collect::<Vec<_>>() {
            self.health.remove(&number);
            self.owners.remove(&(owner, number));
        }
    }

    /// The numbers of an owner's changes of health, the oldest first.
    fn numbers(&self, owner: &Owner) -> Vec<u64> {
        let all = (owner.clone(), 0)..=(owner.clone(), u64::MAX);
        self.owners.range(all).map(|((_, number), ())| *number).collect()
    }
}

/// Whether `time` is further after `other` than the clocks of sound servers differ.
pub(crate) const fn is_ahead(time: WallTime, other: WallTime) -> bool {
    other.0.saturating_add(SKEW_MAX_MS) < time.0
}

/// Whether the time falls from `newest` to an entry's `stamp`. It does not for a new leader that is a little behind.
pub(crate) fn falls(newest: WallTime, stamp: WallTime, format: Format) -> bool {
    Format::FIFTH <= format && is_ahead(newest, stamp)
}

fn owner(change: &HealthChange) -> Owner {
    if change.service.is_empty() {
        Owner::Node(fold(&change.node))
    } else {
        Owner::Service(fold(&change.service))
    }
}

/// The default for the number of changes of health that are kept. They take about 5 MB.
pub const HEALTH_MAX: u32 = 20_000;

/// The number of changes of health that are kept for each owner.
const OWNER_HEALTH_MAX: usize = 100;

const LEADERS_MAX: usize = 100;

/// The number of characters of an output that are kept.
const OUTPUT_MAX: usize = 200;

/// Clocks that differ by more than this are not both right.
const SKEW_MAX_MS: u64 = 60_000;

/// The minimum time between two samples.
const TIME_STEP_MS: u64 = 1_000;

/// The number of samples at which some are removed. About 1,500 remain, also after years.
const TIMES_MAX: usize = 4_000;

#[cfg(test)]
mod tests;
