//! The faults of one seed with their times, and the conditions that they cause together.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::duration;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::block::{Mistake, Span};
use super::fault::{Direction, Effect, Fault, Role, Start, Target};
use super::topology::Machines;
use super::{LENGTH_MAX, Scenario};

/// What a seed has drawn for a scenario. Times count from the moment at which all clients have started.
#[derive(Clone, Debug)]
pub struct Timeline {
    /// The seed.
    pub seed: u64,
    pub(super) steps: Vec<Step>,
    /// The length of the run.
    pub length: Duration,
    /// As in the topology.
    round_trips: BTreeMap<(usize, usize), Duration>,
}

/// A fault, or one turn of it.
#[derive(Clone, Debug)]
pub(super) struct Step {
    /// Its position in the scenario.
    pub(super) fault: usize,
    pub(super) text: String,
    pub(super) begin: Duration,
    /// `Duration::MAX`: never.
    pub(super) end: Duration,
    /// The times at which it pauses and resumes.
    pub(super) toggles: Vec<Duration>,
    pub(super) machines: Machines,
    /// These join `machines` when it begins.
    roles: Vec<Role>,
}

/// The state of the machines and their links at one time.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Conditions {
    /// The machines whose agents are down.
    pub stopped: Machines,
    /// Those of them that have no power.
    pub off: Machines,
    /// The links that lose all messages, as pairs of sender and receiver.
    pub cut: BTreeSet<(usize, usize)>,
    /// The links between datacenters and those that a fault slows, with the earlier machine first.
    pub(crate) round_trips: BTreeMap<(usize, usize), Duration>,
    /// The instances that do not work, as pairs of service and machine.
    pub(super) failing: BTreeSet<(usize, usize)>,
    /// The actions that are due or done, in the order of time, as pairs of fault and machine.
    pub(super) actions: Vec<(usize, usize)>,
}

impl Timeline {
    /// Draws the times of the faults and the latencies.
    pub fn draw(scenario: &Scenario, seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "timeline");
        let mut this = Self::place(scenario, seed, &mut |it| it.draw(&mut rng));
        for step in &mut this.steps {
            let Some(flap) = &scenario.faults[step.fault].flap else { continue };
            let mut at = step.begin + flap.draw(&mut rng);
            while at < step.end.min(this.length) {
                step.toggles.push(at);
                at += flap.draw(&mut rng);
            }
        }
        this
    }

    /// Checks that each fault begins within the run, and that no run is too long, with any seed.
    pub(super) fn check(scenario: &Scenario) -> Result<(), Mistake> {
        for (before, fault) in scenario.faults.iter().zip(scenario.faults.iter().skip(1)) {
            if before.length.is_none() && matches!(fault.start, Start::After(_)) {
                return Err(Mistake::at(fault.line, "after needs an end of the fault before it"));
            }
        }
        let longest = Self::place(scenario, 0, &mut Span::longest);
        if let Some(late) = longest.steps.iter().find(|it| longest.length <= it.begin) {
            let line = scenario.faults[late.fault].line;
            return Err(Mistake::at(line, "this fault can begin after the duration of the run"));
        }
        if LENGTH_MAX < longest.length {
            let [length, max] = [longest.length, LENGTH_MAX].map(duration::format);
            return Err(Mistake::of_file(format!(
                "a run can take {length}, and the limit is {max}"
            )));
        }
        Ok(())
    }

    /// The number of faults. Each turn of one counts.
    pub const fn fault_count(&self) -> usize {
        self.steps.len()
    }

    /// The times at which the conditions change.
    pub fn changes(&self) -> BTreeSet<Duration> {
        let mut all = BTreeSet::new();
        for step in &self.steps {
            all.extend([step.begin, step.end].iter().chain(&step.toggles));
        }
        all.retain(|it| *it < self.length);
        all
    }

    /// Returns the conditions from `now` on. `find` says which machine has a role now.
    pub fn advance(
        &mut self,
        scenario: &Scenario,
        now: Duration,
        find: impl Fn(Role) -> Option<usize>,
    ) -> Conditions {
        let mut conditions = self.without_faults(scenario);
        for step in self.steps.iter_mut().filter(|it| it.is_active(now)) {
            step.machines.extend(step.roles.drain(..).filter_map(&find));
            conditions.add(&scenario.faults[step.fault].effect, &step.machines);
        }
        let mut due: Vec<_> = self.steps.iter().filter(|it| it.begin <= now).collect();
        due.sort_by_key(|it| it.begin);
        for step in due.into_iter().filter(|it| scenario.faults[it.fault].is_action()) {
            conditions.actions.extend(step.machines.first().map(|it| (step.fault, *it)));
        }
        conditions
    }

    pub(super) fn without_faults(&self, scenario: &Scenario) -> Conditions {
        let mut conditions = Conditions::default();
        for (&(one, other), &time) in &self.round_trips {
            for machine in scenario.topology.of(one) {
                let links = scenario.topology.of(other).map(|it| ((machine, it), time));
                conditions.round_trips.extend(links);
            }
        }
        conditions
    }

    fn place(scenario: &Scenario, seed: u64, draw: &mut dyn FnMut(&Span) -> Duration) -> Self {
        let links = scenario.topology.round_trips.iter();
        let round_trips = links.map(|(pair, span)| (*pair, draw(span))).collect();
        let (mut steps, mut rng) = (Vec::<Step>::new(), Rng::stream(seed, "minorities"));
        for (number, fault) in scenario.faults.iter().enumerate() {
            let mut begin = match &fault.start {
                Start::At(at) => draw(at),
                Start::After(pause) => {
                    steps.last().map_or(Duration::ZERO, |it| it.end) + draw(pause)
                }
            };
            for (subject, machines, roles) in turns(fault, scenario, &mut rng) {
                let end = fault.length.as_ref().map_or(Duration::MAX, |it| begin + draw(it));
                let text = fault.describe(&subject, &scenario.workload);
                let toggles = Vec::new();
                steps.push(Step { fault: number, text, begin, end, toggles, machines, roles });
                begin += fault.in_turn.unwrap_or_default();
            }
        }
        let last_change =
            steps.iter().map(|it| if it.end == Duration::MAX { it.begin } else { it.end });
        let needed = last_change.max().unwrap_or_default() + scenario.recovery_time();
        Self { seed, steps, length: scenario.duration.unwrap_or(needed), round_trips }
    }
}

/// Returns the subject, the machines and the roles of each turn of a fault.
fn turns(fault: &Fault, scenario: &Scenario, rng: &mut Rng) -> Vec<(String, Machines, Vec<Role>)> {
    let (topology, mut machines, mut roles) = (&scenario.topology, Machines::new(), Vec::new());
    for target in &fault.targets {
        match target {
            Target::Machines(selected) => machines.extend(selected),
            Target::Minority(datacenter) => {
                let mut servers: Vec<_> = topology.servers(*datacenter).collect();
                rng.shuffle(&mut servers);
                machines.extend(&servers[..(servers.len() - 1) / 2]);
            }
            Target::Role(role) => roles.push(*role),
        }
    }
    if fault.in_turn.is_none() {
        return vec![(fault.subject.clone(), machines, roles)];
    }
    machines.into_iter().map(|it| (topology.name(it).to_owned(), [it].into(), Vec::new())).collect()
}

impl Step {
    pub(super) fn is_active(&self, now: Duration) -> bool {
        let toggled = self.toggles.partition_point(|it| *it <= now);
        (self.begin..self.end).contains(&now) && toggled.is_multiple_of(2)
    }
}

impl Conditions {
    /// Whether messages pass from one machine to the other.
    pub fn passes(&self, from: usize, to: usize) -> bool {
        !self.off.contains(&from) && !self.off.contains(&to) && !self.cut.contains(&(from, to))
    }

    /// Whether the agents of two machines run, and reach each other.
    pub(crate) fn connects(&self, one: usize, other: usize) -> bool {
        let both_run = !self.stopped.contains(&one) && !self.stopped.contains(&other);
        both_run && self.passes(one, other) && self.passes(other, one)
    }

    /// Whether a program on the machine `caller` can use the instance of `service` on `machine`.
    pub(super) fn serves(&self, caller: usize, service: usize, machine: usize) -> bool {
        let works = !self.failing.contains(&(service, machine));
        works && self.passes(caller, machine) && self.passes(machine, caller)
    }

    fn add(&mut self, effect: &Effect, machines: &Machines) {
        for &own in machines {
            match effect {
                Effect::PowerOff => {
                    self.stopped.insert(own);
                    self.off.insert(own);
                }
                Effect::Crash => _ = self.stopped.insert(own),
                Effect::Isolate(others, direction) => {
                    for &other in others.machines.difference(machines) {
                        self.cut.extend((*direction != Direction::In).then_some((own, other)));
                        self.cut.extend((*direction != Direction::Out).then_some((other, own)));
                    }
                }
                Effect::Slow(others, time) => {
                    for &other in others.machines.difference(machines) {
                        let known =
                            self.round_trips.entry((own.min(other), own.max(other))).or_default();
                        *known = (*known).max(*time);
                    }
                }
                Effect::FailCheck(service) => _ = self.failing.insert((*service, own)),
                Effect::Action(_) => {}
            }
        }
    }
}
