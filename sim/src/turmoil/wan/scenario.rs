//! The scenarios with several datacenters, and the faults in them.

use std::fmt;

use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::forecast::Dc;
use super::world;
use super::{DATACENTERS, Progress, Run, Size, dc_name};
use crate::turmoil::tap::Tap;

/// A scenario with several datacenters.
#[derive(Clone, Copy, Debug)]
pub struct WanScenario {
    /// The name on the command line.
    pub name: &'static str,
    /// A description in one line.
    pub what: &'static str,
    plan: fn(&mut Rng, Size) -> Vec<Step>,
}

/// A fault or another event, with its length.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Step {
    pub(super) fault: Fault,
    pub(super) length: Duration,
}

/// A fault or another event.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Fault {
    /// No fault.
    Calm,
    /// A datacenter and all others cannot reach each other.
    Isolate(Dc),
    /// Messages between a datacenter and the others are lost in one direction.
    OneWay {
        /// The datacenter.
        dc: Dc,
        /// Whether the lost messages are those from the datacenter. Otherwise, they are those to it.
        outgoing: bool,
    },
    /// All agents of a datacenter are down.
    PowerOff(Dc),
    /// The leader of each datacenter is isolated from all other agents.
    IsolateLeaders,
    /// The link between two datacenters fails repeatedly.
    Flap(Dc, Dc),
    /// All links between datacenters have this latency.
    Slow(Duration),
    /// A minority of the servers of a datacenter is isolated from its other agents.
    Split(Dc),
    /// The server with this number restarts in each datacenter.
    Restart(usize),
    /// Many clients send requests at the same time.
    Burst,
}

/// All scenarios.
pub const WAN_SCENARIOS: &[WanScenario] = &[
    WanScenario { name: "wan-calm", what: "three datacenters without faults", plan: calm },
    WanScenario {
        name: "wan-cut",
        what: "one datacenter's links to the others are cut",
        plan: cut,
    },
    WanScenario {
        name: "wan-asymmetric",
        what: "messages from or to one datacenter are lost",
        plan: one_way,
    },
    WanScenario { name: "dark", what: "a datacenter loses power and restarts", plan: dark },
    WanScenario {
        name: "headless",
        what: "the leaders of all datacenters are isolated at the same time",
        plan: |rng, _| vec![step(Fault::IsolateLeaders, seconds(rng, 10, 25))],
    },
    WanScenario {
        name: "flapping",
        what: "the link between two datacenters fails repeatedly",
        plan: flapping,
    },
    WanScenario {
        name: "slow-wan",
        what: "all links between datacenters take 300 ms one way",
        plan: |rng, _| vec![step(Fault::Slow(SLOW_LATENCY), seconds(rng, 15, 30))],
    },
    WanScenario {
        name: "lan-split",
        what: "a datacenter is partitioned, while the WAN works",
        plan: |rng, _| vec![step(Fault::Split(random_dc(rng)), seconds(rng, 10, 30))],
    },
    WanScenario {
        name: "rolling",
        what: "all servers restart, one after the other",
        plan: rolling,
    },
    WanScenario {
        name: "storm",
        what: "many clients send requests at once after a datacenter was isolated",
        plan: storm,
    },
    WanScenario {
        name: "worst-day",
        what: "three other scenarios, one after the other",
        plan: worst_day,
    },
];

impl WanScenario {
    /// Returns the scenario with this name.
    pub fn find(name: &str) -> Option<Self> {
        WAN_SCENARIOS.iter().find(|it| it.name == name).copied()
    }

    /// Runs the scenario. `seed` determines all random choices, `progress` receives the events during
    /// the run, and `tap` records the messages between agents.
    pub fn run(
        &self,
        seed: u64,
        size: Size,
        tap: &Tap,
        progress: &mut dyn FnMut(Progress<'_>),
    ) -> Run {
        let mut rng = Rng::stream(seed, self.name);
        let plan = (self.plan)(&mut rng, size);
        world::run(seed, size, (&plan, rng), tap, progress)
    }
}

fn calm(_: &mut Rng, _: Size) -> Vec<Step> {
    vec![step(Fault::Calm, Duration::from_secs(20))]
}

fn cut(rng: &mut Rng, _: Size) -> Vec<Step> {
    // A long cut makes the gossip pool report the members as failed, and a short one does not.
    let long = rng.chance(1, 4);
    let length = if long { seconds(rng, 70, 100) } else { seconds(rng, 5, 25) };
    vec![step(Fault::Isolate(random_dc(rng)), length)]
}

fn one_way(rng: &mut Rng, _: Size) -> Vec<Step> {
    let (dc, outgoing) = (random_dc(rng), rng.chance(1, 2));
    vec![step(Fault::OneWay { dc, outgoing }, seconds(rng, 10, 30))]
}

fn dark(rng: &mut Rng, _: Size) -> Vec<Step> {
    let long = rng.chance(1, 4);
    let length = if long { seconds(rng, 70, 100) } else { seconds(rng, 5, 20) };
    vec![step(Fault::PowerOff(random_dc(rng)), length)]
}

fn flapping(rng: &mut Rng, _: Size) -> Vec<Step> {
    let one = random_dc(rng);
    let other = (one + 1 + rng.below(DATACENTERS as u64 - 1) as Dc) % DATACENTERS;
    vec![step(Fault::Flap(one, other), seconds(rng, 15, 30))]
}

fn rolling(_: &mut Rng, size: Size) -> Vec<Step> {
    (0..size.servers).map(|it| step(Fault::Restart(it), Duration::from_secs(8))).collect()
}

fn storm(rng: &mut Rng, _: Size) -> Vec<Step> {
    let length = seconds(rng, 10, 20);
    vec![step(Fault::Isolate(random_dc(rng)), length), step(Fault::Burst, Duration::from_secs(8))]
}

fn worst_day(rng: &mut Rng, size: Size) -> Vec<Step> {
    let scenarios: Vec<_> =
        WAN_SCENARIOS.iter().filter(|it| !WORST_DAY_OMITS.contains(&it.name)).collect();
    let draw =
        |rng: &mut Rng| (scenarios[rng.below(scenarios.len() as u64) as usize].plan)(rng, size);
    (0..3).flat_map(|_| draw(rng)).collect()
}

const fn step(fault: Fault, length: Duration) -> Step {
    Step { fault, length }
}

fn random_dc(rng: &mut Rng) -> Dc {
    rng.below(DATACENTERS as u64) as Dc
}

fn seconds(rng: &mut Rng, min: u64, max: u64) -> Duration {
    Duration::from_millis(min * 1_000 + rng.below((max - min) * 1_000))
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Calm => f.write_str("calm"),
            Self::Isolate(dc) => write!(f, "{} is isolated", dc_name(*dc)),
            Self::OneWay { dc, outgoing: true } => {
                write!(f, "messages from {} are lost", dc_name(*dc))
            }
            Self::OneWay { dc, outgoing: false } => {
                write!(f, "messages to {} are lost", dc_name(*dc))
            }
            Self::PowerOff(dc) => write!(f, "{} has no power", dc_name(*dc)),
            Self::IsolateLeaders => f.write_str("all leaders are isolated"),
            Self::Flap(one, other) => {
                write!(f, "the link {}-{} fails repeatedly", dc_name(*one), dc_name(*other))
            }
            Self::Slow(latency) => write!(f, "links between datacenters take {latency:?}"),
            Self::Split(dc) => write!(f, "{} is partitioned", dc_name(*dc)),
            Self::Restart(server) => write!(f, "server {} restarts in each datacenter", server + 1),
            Self::Burst => f.write_str("many clients send requests at once"),
        }
    }
}

/// The latency of a slow link.
const SLOW_LATENCY: Duration = Duration::from_millis(300);

/// Scenarios that `worst-day` does not include.
const WORST_DAY_OMITS: &[&str] = &["wan-calm", "storm", "rolling", "worst-day"];

#[test]
fn scenarios_have_unique_names_and_plans_that_depend_only_on_the_seed() {
    let names: std::collections::BTreeSet<_> = WAN_SCENARIOS.iter().map(|it| it.name).collect();
    assert_eq!(names.len(), WAN_SCENARIOS.len());
    for scenario in WAN_SCENARIOS {
        let plan = |seed| (scenario.plan)(&mut Rng::stream(seed, scenario.name), Size::default());
        assert_eq!(plan(7), plan(7), "{}", scenario.name);
        assert!(!plan(1).is_empty(), "{}", scenario.name);
    }
}
