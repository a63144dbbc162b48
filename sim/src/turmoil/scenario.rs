//! A scenario with a single server that crashes repeatedly. Every second seed has access control.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use turmoil::Sim;

use super::disk::Disk;
use super::host::{Host, access};
use super::oracle::Oracle;
use super::trace::Trace;
use super::writer::Writer;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// A hash of the trace. Runs with the same seed have the same hash.
    pub hash: u64,
    /// The trace, with a line for each event.
    pub lines: Vec<String>,
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// The number of crashes.
    pub crashes: u32,
    /// How many snapshots from other servers were installed.
    pub installed: u32,
    /// Simulated time.
    pub elapsed: Duration,
}

/// The number of clients. Each writes its own key.
const WRITERS: u64 = 4;

/// Crashes a server repeatedly during concurrent writes. No acknowledged write may be lost, no value
/// may appear that was never written, and no value may go back. After the last crash, the server must
/// serve again.
///
/// # Panics
///
/// If one of these checks fails.
pub fn crash_restart(seed: u64) -> Outcome {
    crash_restart_on(seed, Disk::new(seed))
}

/// Runs [`crash_restart`] on this disk.
///
/// # Panics
///
/// As [`crash_restart`].
pub fn crash_restart_on(seed: u64, disk: Disk) -> Outcome {
    let mut rng = Rng::stream(seed, "scenario");
    let latency_max = Duration::from_millis(1 + rng.below(40));
    let mut sim = network(seed, Duration::from_secs(600), latency_max).build();
    let host = Host {
        seed,
        disk,
        snapshot_entries_min: 5 + rng.below(60),
        trailing_entries_max: 0,
        ..Host::new("n1".into(), seed)
    };
    let running = host.clone();
    sim.host("n1", move || running.clone().run_with(access(seed)));
    let writers = Writers::start(&mut sim, seed, WRITERS, 1);

    let crashes = 2 + rng.below(6) as u32;
    for _ in 0..crashes {
        run_for(&mut sim, Duration::from_millis(200) + rng.up_to(Duration::from_secs(4)));
        writers.trace.note(sim.elapsed(), "n1", format_args!("crash"));
        host.crash(&mut sim);
        run_for(&mut sim, rng.up_to(Duration::from_secs(1)));
        writers.trace.note(sim.elapsed(), "n1", format_args!("restart"));
        sim.bounce("n1");
    }
    let outcome = writers.finish(&mut sim, &[host], crashes, &format!("seed {seed}"));
    assert!(0 < outcome.acknowledged, "seed {seed}: nothing was ever acknowledged");
    outcome
}

/// What all [`Writer`]s of a run share.
#[derive(Default)]
pub(super) struct Writers {
    pub(super) trace: Trace,
    healed: Rc<Cell<bool>>,
    oracle: Rc<RefCell<Oracle>>,
}

impl Writers {
    /// Adds `count` clients for this number of servers to the simulation.
    pub(super) fn start(sim: &mut Sim<'_>, seed: u64, count: u64, servers: usize) -> Self {
        let Self { trace, healed, oracle } = Self::default();
        for number in 0..count {
            let (trace, healed, oracle) = (trace.clone(), Rc::clone(&healed), Rc::clone(&oracle));
            let writer = Writer { number, count, servers, seed, healed, oracle, trace };
            sim.client(format!("c{number}"), writer.run());
        }
        Self { trace, healed, oracle }
    }

    /// Runs the checks that follow the last fault. `run` names the run if one of them fails.
    pub(super) fn finish(
        self,
        sim: &mut Sim<'_>,
        hosts: &[Host],
        crashes: u32,
        run: &str,
    ) -> Outcome {
        self.healed.set(true);
        self.trace.note(sim.elapsed(), "all", format_args!("healed"));
        sim.run().unwrap_or_else(|error| panic!("{run}: {error}"));
        let acknowledged = self.oracle.borrow().acknowledged();
        let (hash, lines, elapsed) = (self.trace.hash(), self.trace.lines(), sim.elapsed());
        let installed = hosts.iter().map(|it| it.disk.installed()).sum();
        Outcome { hash, lines, acknowledged, crashes, installed, elapsed }
    }
}

/// Returns a network that depends only on `seed`, and not on the real time. `longest` is the maximum
/// simulated time of the run.
pub(crate) fn network(seed: u64, longest: Duration, latency_max: Duration) -> turmoil::Builder {
    let mut network = turmoil::Builder::new();
    network
        .rng_seed(seed)
        .epoch(std::time::UNIX_EPOCH)
        .simulation_duration(longest)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(latency_max)
        .tcp_capacity(65_536);
    network
}

/// Advances the simulation by this time.
pub(super) fn run_for(sim: &mut Sim<'_>, time: Duration) {
    let end = sim.elapsed() + time;
    while sim.elapsed() < end {
        sim.step().expect("hosts do not fail by themselves");
    }
}
