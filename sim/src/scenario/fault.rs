//! The faults of a scenario, as its file describes them.

use tribune_base::duration;
use tribune_base::time::Duration;

use super::block::{Block, Mistake, Span, position};
use super::operation::Operation;
use super::topology::{Machines, Topology};
use super::workload::{Action, Workload};

/// A block `fault`, or a block `action` with a time.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) line: usize,
    pub(super) effect: Effect,
    pub(super) targets: Vec<Target>,
    /// The selectors of the targets, or what an action does.
    pub(super) subject: String,
    pub(super) start: Start,
    /// `None`: it never ends.
    pub(super) length: Option<Span>,
    /// It hits one machine after the other, this far apart.
    pub(super) in_turn: Option<Duration>,
    /// It pauses and resumes after these times.
    pub(super) flap: Option<Span>,
}

#[derive(Clone, Debug)]
pub(super) enum Effect {
    /// The machines are silent, and their programs are down.
    PowerOff,
    /// The agents are killed.
    Crash,
    Isolate(Peers, Direction),
    /// With this round trip.
    Slow(Peers, Duration),
    /// The instances of this service stop working.
    FailCheck(usize),
    /// The operator begins this on the machine.
    Action(Operation),
}

/// The other ends of the links that a fault affects. Links among its targets are never affected.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    pub(super) machines: Machines,
    /// `None`: all machines.
    selectors: Option<String>,
}

/// Which messages are lost, as the targets see them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Direction {
    Both,
    Out,
    In,
}

#[derive(Clone, Debug)]
pub(super) enum Target {
    Machines(Machines),
    /// As many random servers of this datacenter as its quorum can spare.
    Minority(usize),
    Role(Role),
}

/// A machine that is known only when a fault begins.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Role {
    /// The leader of this datacenter.
    Leader(usize),
    /// The first running server of this datacenter that does not lead.
    Follower(usize),
    /// The machine on which this client holds its lock.
    Holder(usize),
}

#[derive(Clone, Debug)]
pub(super) enum Start {
    At(Span),
    /// Counted from the end of the fault before it in the file.
    After(Span),
}

impl Fault {
    pub(super) fn read(
        block: &Block<'_>,
        topology: &Topology,
        workload: &Workload,
    ) -> Result<Self, Mistake> {
        const COMMON: [&str; 5] = ["at", "after", "for", "in_turn", "flap"];
        const EFFECTS: [&str; 5] = ["power_off", "crash", "isolate", "slow", "fail_check"];
        block
            .allow(&[&EFFECTS[..], &COMMON, &["from", "direction", "round_trip", "on"]].concat())?;
        let verb = block.one_of(&EFFECTS)?;
        let (effect, options) = Effect::read(verb, block, topology, workload)?;
        block.allow(&[&[verb][..], &COMMON, options].concat())?;
        let member = if matches!(effect, Effect::FailCheck(_)) { "on" } else { verb };
        let (selectors, mut targets) = (block.texts(member)?, Vec::new());
        for selector in &selectors {
            targets.push(Target::read(selector, block.line_of(member), topology, workload)?);
        }
        if targets.is_empty() {
            return Err(block.missing(&format!("machines in {member}")));
        }
        let start = Start::read(block)?;
        let in_turn = block.duration("in_turn", TIME_MIN)?;
        if in_turn.is_some() && !targets.iter().all(|it| matches!(it, Target::Machines(_))) {
            return Err(block.mistake("in_turn", "needs machines that are known before the run"));
        }
        let (length, flap) = (block.span("for", TIME_MIN)?, block.span("flap", TIME_MIN)?);
        let subject = selectors.join(" and ");
        Ok(Self { line: block.line, effect, targets, subject, start, length, in_turn, flap })
    }

    /// Refuses a fault that can have no effect. The clients would pass a test that has not taken place.
    pub(super) fn check_effect(
        &self,
        topology: &Topology,
        workload: &Workload,
    ) -> Result<(), Mistake> {
        let refuse =
            |cause: &str| Err(Mistake::at(self.line, format!("this fault has no effect: {cause}")));
        let (mut known, mut has_roles) = (Machines::new(), false);
        for target in &self.targets {
            match target {
                Target::Machines(machines) => known.extend(machines),
                Target::Minority(it) if topology.servers(*it).count() < 3 => {
                    return refuse("the quorum can spare no server");
                }
                Target::Role(Role::Follower(it)) if topology.servers(*it).count() < 2 => {
                    return refuse("a single server has no follower");
                }
                Target::Minority(_) | Target::Role(_) => has_roles = true,
            }
        }
        match &self.effect {
            Effect::Isolate(others, _) | Effect::Slow(others, _)
                if others.machines.is_subset(&known) && self.in_turn.is_none() =>
            {
                refuse("it leaves the links among its own machines alone, and there are no others")
            }
            Effect::FailCheck(it)
                if !has_roles && workload.services[*it].machines.is_disjoint(&known) =>
            {
                refuse("the service has no instance on these machines")
            }
            Effect::PowerOff
            | Effect::Crash
            | Effect::Isolate(..)
            | Effect::Slow(..)
            | Effect::FailCheck(_)
            | Effect::Action(_) => Ok(()),
        }
    }

    pub(super) const fn is_action(&self) -> bool {
        matches!(self.effect, Effect::Action(_))
    }

    /// Says what happens to `subject`.
    pub(super) fn describe(&self, subject: &str, workload: &Workload) -> String {
        let others = |word: &str, it: &Peers| {
            it.selectors.as_ref().map(|it| format!(" {word} {it}")).unwrap_or_default()
        };
        let text = match &self.effect {
            Effect::PowerOff => format!("loss of power in {subject}"),
            Effect::Crash => format!("crash of {subject}"),
            Effect::Isolate(it, Direction::Both) => {
                format!("isolation of {subject}{}", others("from", it))
            }
            Effect::Isolate(it, Direction::Out) => {
                format!("loss of messages from {subject}{}", others("to", it))
            }
            Effect::Isolate(it, Direction::In) => {
                format!("loss of messages{} to {subject}", others("from", it))
            }
            Effect::Slow(it, time) => {
                let time = duration::format(*time);
                format!("round trips of {time} from {subject}{}", others("to", it))
            }
            Effect::FailCheck(service) => {
                format!("failure of {} on {subject}", workload.services[*service].name)
            }
            Effect::Action(_) => subject.to_owned(),
        };
        if self.flap.is_some() { text + ", on and off" } else { text }
    }
}

impl Start {
    pub(super) fn read(block: &Block<'_>) -> Result<Self, Mistake> {
        match (block.span("at", Duration::ZERO)?, block.span("after", Duration::ZERO)?) {
            (Some(at), None) => Ok(Self::At(at)),
            (None, Some(after)) => Ok(Self::After(after)),
            _ => Err(block.missing("either at or after")),
        }
    }
}

impl Effect {
    /// Returns the effect with the options that suit it.
    fn read(
        verb: &str,
        block: &Block<'_>,
        topology: &Topology,
        workload: &Workload,
    ) -> Result<(Self, &'static [&'static str]), Mistake> {
        let others = if block.has("from") {
            let selectors = Some(block.texts("from")?.join(" and "));
            Peers { machines: topology.selected(block, "from")?, selectors }
        } else {
            Peers { machines: (0..topology.machines.len()).collect(), selectors: None }
        };
        Ok(match verb {
            "power_off" => (Self::PowerOff, &[]),
            "crash" => (Self::Crash, &[]),
            "isolate" => {
                let direction = block.choice("direction", ["both", "out", "in"])?.unwrap_or(0);
                let direction = [Direction::Both, Direction::Out, Direction::In][direction];
                (Self::Isolate(others, direction), &["from", "direction"])
            }
            "slow" => {
                let time = block.duration("round_trip", Duration::ZERO)?;
                let time = time.ok_or_else(|| block.missing("round_trip"))?;
                (Self::Slow(others, time), &["from", "round_trip"])
            }
            _ => {
                let name = block.required_text(verb)?;
                let service = position(name, workload.service_names(), block.line_of(verb))?;
                (Self::FailCheck(service), &["on"])
            }
        })
    }
}

impl Target {
    fn read(
        selector: &str,
        line: usize,
        topology: &Topology,
        workload: &Workload,
    ) -> Result<Self, Mistake> {
        let datacenter = |name| position(name, topology.datacenter_names(), line);
        Ok(match selector.split_once('/') {
            Some((name, "minority")) => Self::Minority(datacenter(name)?),
            Some((name, "leader")) => Self::Role(Role::Leader(datacenter(name)?)),
            Some((name, "follower")) => Self::Role(Role::Follower(datacenter(name)?)),
            Some((name, "holder")) => {
                let client =
                    position(name, workload.clients.iter().map(|it| it.name.as_str()), line)?;
                if !matches!(workload.clients[client].action, Action::Lock { .. }) {
                    return Err(Mistake::at(line, format!("the client {name} takes no lock")));
                }
                Self::Role(Role::Holder(client))
            }
            _ => Self::Machines(topology.select(selector, line)?),
        })
    }
}

/// The shortest fault, and the shortest pause of one.
const TIME_MIN: Duration = Duration::from_millis(100);
