//! The simulated network, which decides when each message arrives, and whether it does.

use tribune_base::time::Duration;

use super::Subject;
use crate::choice::SeededChoice;
use crate::plan::Knobs;
use crate::time::SimTime;

/// The links between all agents.
#[derive(Debug)]
pub(crate) struct Network {
    seed: u64,
    /// The number of agents.
    agents: usize,
    links: Vec<Link>,
    /// Whether the faults are healed.
    healed: bool,
}

/// One direction between two agents.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    /// The number of messages so far, from which their fates are drawn.
    count: u64,
    in_flight: u32,
    /// The number of faults that currently cut the link.
    cuts: u32,
    clogged_until: SimTime,
    /// When the last message arrives. With `fifo`, later ones do not overtake it.
    last: SimTime,
}

/// When a message and its duplicate arrive. A lost message has no arrival, and most have no duplicate.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Fate {
    pub(crate) first: Option<SimTime>,
    pub(crate) again: Option<SimTime>,
}

impl Network {
    pub(crate) fn new(seed: u64, agents: usize) -> Self {
        Self { seed, agents, links: vec![Link::default(); agents * agents], healed: false }
    }

    fn link(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.agents + to]
    }

    /// Decides the fate of the next message on a link.
    pub(crate) fn fate(&mut self, now: SimTime, from: usize, to: usize, knobs: &Knobs) -> Fate {
        let (seed, healed) = (self.seed, self.healed);
        let link = self.link(from, to);
        link.count += 1;
        let mut choice = SeededChoice::about(
            seed,
            &[Subject::Traffic as u64, from as u64, to as u64, link.count],
        );
        let (lost, duplicated) = (choice.permille(knobs.loss), choice.permille(knobs.duplicate));
        let tail = if choice.permille(knobs.tail) && !healed { 20 } else { 1 };
        let latency_max =
            if healed { knobs.latency_max.min(HEALED_LATENCY_MAX) } else { knobs.latency_max };
        let latency = LATENCY_MIN + choice.up_to(latency_max) * tail;
        if link.cuts != 0 || !healed && (lost || knobs.in_flight_max <= link.in_flight) {
            return Fate::default();
        }
        let mut at = (now + latency).max(link.clogged_until);
        if knobs.fifo {
            at = at.max(link.last);
        }
        at = round_up(at, knobs.quantum);
        link.last = at;
        link.in_flight += 1;
        let again = (duplicated && !healed).then(|| {
            link.in_flight += 1;
            round_up(at + choice.up_to(knobs.duplicate_delay_max), knobs.quantum)
        });
        Fate { first: Some(at), again }
    }

    /// Removes an arriving message from the link. Returns false if the link is cut, so that the
    /// message is lost.
    pub(crate) fn arrive(&mut self, from: usize, to: usize) -> bool {
        let link = self.link(from, to);
        link.in_flight -= 1;
        link.cuts == 0
    }

    /// Whether no fault cuts a link between the two agents.
    pub(crate) fn connects(&self, a: usize, b: usize) -> bool {
        [a * self.agents + b, b * self.agents + a].iter().all(|it| self.links[*it].cuts == 0)
    }

    /// The same, and none delays a message.
    pub(crate) fn is_clear(&self, now: SimTime, a: usize, b: usize) -> bool {
        self.connects(a, b)
            && [a * self.agents + b, b * self.agents + a]
                .iter()
                .all(|it| self.links[*it].clogged_until <= now)
    }

    /// Gives the last message another fate.
    pub(crate) fn replace(&mut self, from: usize, to: usize, old: Fate, new: Fate) {
        let arrivals = |it: Fate| u32::from(it.first.is_some()) + u32::from(it.again.is_some());
        let link = self.link(from, to);
        link.in_flight = link.in_flight + arrivals(new) - arrivals(old);
    }

    /// Cancels the duplicate of the last message.
    pub(crate) fn withdraw(&mut self, from: usize, to: usize) {
        self.link(from, to).in_flight -= 1;
    }

    /// Adds or removes a fault that cuts the link.
    pub(crate) fn cut(&mut self, from: usize, to: usize, cut: bool) {
        let link = self.link(from, to);
        link.cuts = if cut { link.cuts + 1 } else { link.cuts.saturating_sub(1) };
    }

    /// Delays all new messages on a link until `until`.
    pub(crate) fn clog(&mut self, from: usize, to: usize, until: SimTime) {
        let link = self.link(from, to);
        link.clogged_until = link.clogged_until.max(until);
    }

    /// Heals the links between the agents for which `healed` returns true, and cuts all other links.
    pub(crate) fn heal(&mut self, now: SimTime, healed: impl Fn(usize) -> bool) {
        self.healed = true;
        for from in 0..self.agents {
            for to in 0..self.agents {
                let cut = !(healed(from) && healed(to));
                let link = self.link(from, to);
                link.clogged_until = now;
                link.last = now;
                link.cuts = u32::from(cut);
            }
        }
    }
}

fn round_up(at: SimTime, quantum: Duration) -> SimTime {
    SimTime(at.0.next_multiple_of(quantum.as_nanos() as u64))
}

/// The minimum latency.
const LATENCY_MIN: Duration = Duration::from_micros(50);

/// The maximum latency after the faults are healed.
const HEALED_LATENCY_MAX: Duration = Duration::from_millis(20);

#[test]
fn a_cut_link_loses_messages_and_a_clogged_link_delays_them() {
    let knobs = crate::plan::Plan::calm(1, 3, Duration::ZERO).knobs;
    let mut network = Network::new(1, 3);
    network.cut(0, 1, true);
    assert_eq!(network.fate(SimTime(0), 0, 1, &knobs), Fate::default());
    assert!(network.fate(SimTime(0), 1, 0, &knobs).first.is_some());
    network.cut(0, 1, false);
    let until = SimTime::default() + Duration::from_secs(1);
    network.clog(0, 1, until);
    assert_eq!(network.fate(SimTime(0), 0, 1, &knobs).first, Some(until));
    network.heal(until, |it| it != 2);
    assert!(network.fate(until, 0, 1, &knobs).first.is_some());
    assert_eq!(network.fate(until, 0, 2, &knobs), Fate::default());
}
