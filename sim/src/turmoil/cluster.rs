//! Scenarios with several servers. They form a cluster, and then crash or lose contact while clients
//! write and read. No acknowledged write may be lost, each read must show all writes that were
//! acknowledged before it began, and all servers must serve again after the last fault. Every
//! second seed has access control.

use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::disk::Disk;
use super::fault::{Fault, Kind, LATENCY_MAX, name};
use super::host::{Host, access};
use super::scenario::{Outcome, Writers, network, run_for};
use super::trace::Trace;

/// A scenario with one cluster.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name on the command line.
    pub name: &'static str,
    /// The number of servers.
    pub servers: usize,
    /// The kinds of faults.
    pub kinds: &'static [Kind],
}

/// All scenarios. A shallow search runs only the first one.
pub const SCENARIOS: &[Scenario] = &[
    Scenario { name: "all3", servers: 3, kinds: ALL },
    Scenario { name: "calm3", servers: 3, kinds: &[] },
    Scenario { name: "calm5", servers: 5, kinds: &[] },
    Scenario { name: "crash3", servers: 3, kinds: &[Kind::Crash] },
    Scenario { name: "crash5", servers: 5, kinds: &[Kind::Crash] },
    Scenario { name: "split3", servers: 3, kinds: &[Kind::Split] },
    Scenario { name: "split5", servers: 5, kinds: &[Kind::Split] },
    Scenario { name: "one-way", servers: 5, kinds: &[Kind::OneWay] },
    Scenario { name: "bridge", servers: 5, kinds: &[Kind::Bridge] },
    Scenario { name: "slow", servers: 5, kinds: &[Kind::Slow, Kind::Hold] },
    Scenario { name: "all5", servers: 5, kinds: ALL },
];

const ALL: &[Kind] =
    &[Kind::Crash, Kind::Split, Kind::OneWay, Kind::Bridge, Kind::Slow, Kind::Hold];

impl Scenario {
    /// Returns the scenario with this name.
    pub fn find(name: &str) -> Option<Self> {
        SCENARIOS.iter().find(|it| it.name == name).copied()
    }

    /// Runs the scenario.
    ///
    /// # Panics
    ///
    /// If a check fails.
    pub fn run(&self, seed: u64) -> Outcome {
        self.run_on(seed, |_| {})
    }

    /// Runs the scenario on disks that `prepare` has changed.
    ///
    /// # Panics
    ///
    /// As [`run`](Self::run).
    pub fn run_on(&self, seed: u64, prepare: impl Fn(&Disk)) -> Outcome {
        self.play(seed, &prepare)
    }

    /// This function is not generic, so that its callers do not compile the whole shell again.
    fn play(&self, seed: u64, prepare: &dyn Fn(&Disk)) -> Outcome {
        let mut rng = Rng::stream(seed, "scenario");
        let mut sim =
            network(seed, Duration::from_secs(600), LATENCY_MAX).tick_duration(TICK).build();
        let mut hosts = Vec::new();
        for server in 0..self.servers {
            let host = self.host(server, seed, &mut rng);
            prepare(&host.disk);
            hosts.push(host.clone());
            sim.host(name(server), move || host.clone().run_with(access(seed)));
        }
        let writers = Writers::start(&mut sim, seed, WRITERS, self.servers);
        let crashes = self.inject_faults(&mut sim, &hosts, &mut rng, &writers.trace);
        writers.finish(&mut sim, &hosts, crashes, &format!("{} {seed}", self.name))
    }

    /// Causes random faults one after the other, and ends each. Returns the number of crashes.
    fn inject_faults(
        &self,
        sim: &mut turmoil::Sim<'_>,
        hosts: &[Host],
        rng: &mut Rng,
        trace: &Trace,
    ) -> u32 {
        let mut crashes = 0;
        // The cluster needs time to form.
        run_for(sim, Duration::from_secs(8));
        for _ in 0..4 + rng.below(4) {
            let fault =
                (!self.kinds.is_empty()).then(|| Fault::draw(rng, self.kinds, self.servers));
            if let Some(fault) = &fault {
                trace.note(sim.elapsed(), "all", format_args!("{fault}"));
                fault.begin(sim, hosts);
                crashes += u32::from(matches!(fault, Fault::Crash(_)));
            }
            run_for(sim, rng.up_to(Duration::from_secs(8)));
            if let Some(fault) = &fault {
                trace.note(sim.elapsed(), "all", format_args!("over: {fault}"));
                fault.heal(sim);
            }
            run_for(sim, rng.up_to(Duration::from_secs(5)));
        }
        crashes
    }

    fn host(&self, server: usize, seed: u64, rng: &mut Rng) -> Host {
        Host {
            snapshot_entries_min: 5 + rng.below(60),
            trailing_entries_max: rng.below(30),
            servers: (0..self.servers).map(name).collect(),
            ..Host::new(name(server), seed)
        }
    }
}

/// The number of clients. Each writes its own key.
const WRITERS: u64 = 3;

/// The step of simulated time. The cost of a run is mostly proportional to the number of steps and
/// hosts.
const TICK: Duration = Duration::from_millis(4);
