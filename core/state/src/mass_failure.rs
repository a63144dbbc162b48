//! Mass failures: most instances of a service have become critical within a short time.
//!
//! The cause is then often the check or the network, and not the service. The table follows the catalog, so a
//! mass failure begins in the same log entry as the failure that completes it. It ends when enough instances
//! have recovered, or after [`Settings::duration`]. The checks keep their true status.
//!
//! A change of the settings takes effect when all voters that run have it.

use std::collections::BTreeSet;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::{Needs, Resource};
use tribune_base::id::Index;
use tribune_base::time::{Duration, LeaderTime};
use tribune_base::tree::Tree;

use crate::catalog::{self, Check, Instance, Name, Status, fold};
use crate::format::Format;
use crate::outcome::{Outcome, Reply};
use crate::reader::Reader;
use crate::table::{self, Snapshot, Tx};

/// What counts as a mass failure, and what follows from it.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Settings {
    /// Whether clients still get the failed instances. Otherwise the failure is only reported.
    #[n(0)]
    pub keeps: bool,
    /// More than this share of the instances must fail.
    #[n(1)]
    pub percent: u64,
    /// At least so many instances must fail.
    #[n(2)]
    pub instances_min: u64,
    /// The time within which they must fail.
    #[n(3)]
    pub window: Duration,
    /// After this time, the failures count as real.
    #[n(4)]
    pub duration: Duration,
}

/// A command of the leader.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Replaces the settings. `None` turns the detection off.
    #[n(1)]
    Configure(#[n(0)] Option<Settings>),
    /// Ends the mass failures whose time has passed.
    #[n(2)]
    Expire,
}

/// No table reacts to mass failures.
#[derive(Clone, Debug)]
pub enum Change {}

/// Queries wait for the health of the service instead.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Topic {}

#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(1)]
    Settings(#[n(0)] Settings),
    /// A service, a node and an id.
    #[n(2)]
    Failed(#[n(0)] [String; 3], #[n(1)] LeaderTime),
    #[n(3)]
    Ongoing(#[n(0)] String, #[n(1)] LeaderTime),
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Table {
    settings: Option<Settings>,
    /// By service. Invariant: none is empty.
    failed: Tree<Name, Failed>,
    /// The services with a mass failure, each with its latest end.
    ongoing: Tree<Name, LeaderTime>,
    /// The same services by their ends.
    ends: Ends,
}

type Ends = Tree<(LeaderTime, Name), Name>;

/// Follows the mass failures from state to state.
#[derive(Debug, Default)]
pub struct Watch(Ends);

impl Watch {
    /// The services whose mass failures have begun or ended since the last call. The others cost no time.
    pub fn changed(&mut self, state: &Snapshot) -> BTreeSet<String> {
        if self.0.is_empty() && state.mass_failure.ends.is_empty() {
            return BTreeSet::new();
        }
        let before = std::mem::replace(&mut self.0, state.mass_failure.ends.clone());
        before.differences(&self.0).map(ToString::to_string).collect()
    }
}

/// Critical instances by node and id, each with the time of its failure.
type Failed = Tree<(Name, Name), LeaderTime>;

/// The mass failure of one service.
#[derive(Clone, Copy, Debug)]
pub struct MassFailure<'a> {
    /// Whether clients still get the failed instances.
    pub keeps: bool,
    failed: &'a Failed,
}

/// A [`MassFailure`] in the update of an [excerpt](crate::excerpt).
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub(crate) struct Ongoing {
    #[n(0)]
    settings: Settings,
    /// By node and id.
    #[n(1)]
    failed: Vec<[String; 2]>,
}

impl Table {
    fn begin(&mut self, service: &Name, end: LeaderTime) {
        self.end(service);
        self.ongoing.insert(Arc::clone(service), end);
        self.ends.insert((end, Arc::clone(service)), Arc::clone(service));
    }

    fn end(&mut self, service: &Name) {
        if let Some(end) = self.ongoing.remove(service) {
            self.ends.remove(&(end, Arc::clone(service)));
        }
    }

    /// The current mass failure of the service with this name in lower case.
    pub(crate) fn ongoing(&self, service: &Name) -> Option<Ongoing> {
        let failed = self.failed.get(service).filter(|_| self.ongoing.contains_key(service))?;
        let failed = failed.iter().map(|((node, id), _)| [node, id].map(ToString::to_string));
        Some(Ongoing { settings: self.settings?, failed: failed.collect() })
    }

    /// The table of an excerpt of this service. It has no times.
    pub(crate) fn of(service: Name, ongoing: Option<&Ongoing>) -> Self {
        let Some(Ongoing { settings, failed }) = ongoing else { return Self::default() };
        let time = LeaderTime::default();
        let failed = failed.iter().map(|[node, id]| (((&**node).into(), (&**id).into()), time));
        let mut table = Self { settings: Some(*settings), ..Self::default() };
        table.begin(&service, time);
        table.failed.insert(service, failed.collect());
        table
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

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        let Snapshot { mass_failure: table, catalog, clock, format, .. } = &mut *tx.state;
        match command {
            Command::Configure(settings) => {
                table.ongoing.iter().for_each(|it| catalog.touch_health(it.0, &mut tx.effects));
                match settings {
                    Some(_) => table.settings = *settings,
                    None => *table = Self::default(),
                }
            }
            Command::Expire => {
                for (_, service) in table.ends.clone().iter().take_while(|it| it.0.0 <= *clock) {
                    table.end(service);
                    table.failed.remove(service);
                    catalog.touch_health(service, &mut tx.effects);
                }
                // Servers of earlier releases raise these indexes too, and all must have the same state.
                if *format < Format::THIRD {
                    table
                        .ongoing
                        .iter()
                        .for_each(|it| catalog.raise_health_index(it.0, &mut tx.effects));
                }
            }
        }
        Ok(Reply::Done)
    }

    fn follow(tx: &mut Tx<'_>, change: &table::Change) {
        let (table::Change::Catalog(change), Some(settings)) =
            (change, tx.state.mass_failure.settings)
        else {
            return;
        };
        if let catalog::Change::InstanceRemoved { node, service } = change {
            let instance = (fold(&node.name), service.id.as_str().into());
            record(tx.state, &settings, fold(&service.name), instance, false);
        } else if let catalog::Change::Health { check, old: Some(old), new } = change {
            let has_failed = *new == Some(Status::Critical);
            let has_recovered =
                *old == Status::Critical && !tx.state.mass_failure.failed.is_empty();
            if has_failed || has_recovered {
                for (service, id) in affected(tx.state, check, has_failed.then_some(tx.effects.at))
                {
                    record(tx.state, &settings, service, (fold(&check.node), id), has_failed);
                }
            }
        }
    }

    fn expiry(&self) -> Option<(LeaderTime, Command)> {
        // The mass failures of one second end together.
        self.ends.first().map(|((end, _), _)| {
            (LeaderTime(end.0.div_ceil(1_000).saturating_mul(1_000)), Command::Expire)
        })
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        self.settings.into_iter().for_each(|it| out(Record::Settings(it)));
        for (service, failed) in self.failed.iter() {
            for ((node, id), at) in failed.iter() {
                out(Record::Failed([service, node, id].map(ToString::to_string), *at));
            }
        }
        self.ongoing
            .iter()
            .for_each(|(service, end)| out(Record::Ongoing(service.to_string(), *end)));
    }

    fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        match record {
            Record::Settings(it) => self.settings = Some(it),
            Record::Failed(names, at) => {
                let [service, node, id] = names.map(Name::from);
                let mut failed = self.failed.remove(&service).unwrap_or_default();
                failed.insert((node, id), at);
                self.failed.insert(service, failed);
            }
            Record::Ongoing(service, end) => self.begin(&service.into(), end),
        }
        Ok(())
    }
}

/// The names and ids of the instances that fail or recover with a check, because no other check keeps them
/// critical. `failed_at`: the index of a failure. Checks that fail in one log entry count as one.
fn affected(state: &Snapshot, check: &Check, failed_at: Option<Index>) -> Vec<(Name, Name)> {
    let others = match check.is_of_node() {
        true => state.all().node_checks(&check.node).1,
        false => state.catalog.checks_about(&check.node, &check.service_id).collect(),
    };
    let others =
        others.iter().filter(|it| it.status == Status::Critical && Some(it.modify) != failed_at);
    let critical: BTreeSet<_> = others.map(|it| it.service_id.as_str()).collect();
    let mut instances = vec![(&check.service_name, &check.service_id)];
    if check.is_of_node() {
        let services =
            state.all().node_services(&check.node).1.into_iter().flat_map(|it| it.services);
        instances = services.map(|it| (&it.name, &it.id)).collect();
    }
    instances.retain(|(_, id)| !critical.contains("") && !critical.contains(id.as_str()));
    instances.into_iter().map(|(name, id)| (fold(name), id.as_str().into())).collect()
}

/// Records that an instance has failed or no longer has, and begins or ends the mass failure of its service.
fn record(
    state: &mut Snapshot,
    settings: &Settings,
    service: Name,
    instance: (Name, Name),
    has_failed: bool,
) {
    let Snapshot { mass_failure: table, catalog, clock, .. } = state;
    let mut failed = table.failed.remove(&service).unwrap_or_default();
    if has_failed {
        failed.insert(instance, *clock);
    } else {
        failed.remove(&instance);
    }
    let size = catalog.service_size(&service) as u64;
    let is_most = |it: &Failed| settings.percent.saturating_mul(size) < it.len() as u64 * 100;
    if !is_most(&failed) {
        table.end(&service);
    } else if has_failed && !table.ongoing.contains_key(&service) {
        let recent = failed.iter().filter(|(it, at)| {
            clock.since(**at) <= settings.window && catalog.has_instance(&service, it)
        });
        failed = recent.map(|(it, at)| (it.clone(), *at)).collect();
        if is_most(&failed) && settings.instances_min <= failed.len() as u64 {
            table.begin(&service, *clock + settings.duration);
        }
    }
    if !failed.is_empty() {
        table.failed.insert(service, failed);
    }
}

impl Snapshot {
    /// The settings for mass failures. `None`: they are not detected.
    pub const fn mass_failure_settings(&self) -> Option<Settings> {
        self.mass_failure.settings
    }
}

impl<'a> Reader<'a> {
    /// Whether an instance with this status is part of a mass failure whose instances clients still get.
    pub fn mass_failure_keeps(self, it: Instance<'_>, status: Status) -> bool {
        let position = || (fold(&it.node.name), it.service.id.as_str().into());
        status == Status::Critical
            && self
                .mass_failure(&it.service.name)
                .is_some_and(|it| it.keeps && it.failed.contains_key(&position()))
    }

    /// The services with a mass failure, in lower case. Their topic is [`catalog::Topic::All`].
    pub fn mass_failure_names(self) -> impl Iterator<Item = &'a str> {
        let names = self.state.mass_failure.ongoing.iter().map(|it| &**it.0);
        names.filter(move |it| self.sees(Resource::Service, it))
    }

    /// The current mass failure of a service. Its topic is [`catalog::Topic::Health`].
    pub fn mass_failure(self, service: &str) -> Option<MassFailure<'a>> {
        let table = &self.state.mass_failure;
        if table.ongoing.is_empty() || !self.sees(Resource::Service, service) {
            return None;
        }
        let (service, _) = table.ongoing.get_key_value(&fold(service))?;
        Some(MassFailure { keeps: table.settings?.keeps, failed: table.failed.get(service)? })
    }
}

#[cfg(test)]
mod tests;
