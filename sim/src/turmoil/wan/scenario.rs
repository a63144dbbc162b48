//! The scenarios with several datacenters that check Tribune itself. Their files are in `scenarios/checks`.

use std::rc::Rc;

use super::{Progress, Run, Size};
use crate::scenario::{self, Scenario, Timeline};
use crate::turmoil::tap::Tap;

/// A scenario with several datacenters.
#[derive(Clone, Copy, Debug)]
pub struct WanScenario {
    /// The name on the command line.
    pub name: &'static str,
    /// A description in one line.
    pub what: &'static str,
    file: &'static str,
}

macro_rules! scenarios {
    ($($name:literal: $what:literal,)*) => {
        &[$(WanScenario {
            name: $name,
            what: $what,
            file: include_str!(concat!("../../../scenarios/checks/", $name, ".hcl")),
        }),*]
    };
}

/// All scenarios.
pub const WAN_SCENARIOS: &[WanScenario] = scenarios! {
    "wan-calm": "three datacenters without faults",
    "wan-cut": "one datacenter's links to the others are cut",
    "wan-asymmetric": "messages from or to one datacenter are lost",
    "dark": "a datacenter loses power and restarts",
    "headless": "the leaders of all datacenters are isolated at the same time",
    "flapping": "the link between two datacenters fails repeatedly",
    "slow-wan": "all links between datacenters take 300 ms one way",
    "lan-split": "a datacenter is partitioned, while the WAN works",
    "rolling": "all servers restart, one after the other",
    "storm": "many clients send requests at once after a datacenter was isolated",
    "worst-day": "the faults of other scenarios, also at the same time",
};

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
        let result = Scenario::parse_resized(self.file, Some(size)).and_then(|scenario| {
            let timeline = Timeline::draw(&scenario, seed);
            scenario::run(Rc::new(scenario), timeline, tap, progress)
        });
        result.map_or_else(|it| Run::not_started(it.cause), |it| it.1)
    }
}

#[test]
fn each_file_is_valid_in_any_size() {
    for scenario in WAN_SCENARIOS {
        for size in
            [None, Some(Size { servers: 1, agents: 0 }), Some(Size { servers: 5, agents: 1 })]
        {
            assert_eq!(
                Scenario::parse_resized(scenario.file, size).err(),
                None,
                "{}",
                scenario.name
            );
        }
    }
}
