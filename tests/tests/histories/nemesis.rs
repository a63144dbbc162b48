//! Injects faults into a cluster.

use std::time::Duration;
use std::{fmt, fs, thread};

use serde_json::json;
use tribune_base::rng::Rng;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::client::Client;
use tribune_tests::clock;
use tribune_tests::cluster::Cluster;
use tribune_tests::disk::SmallDisk;

use crate::setup::{SERVERS, Setup};

/// The faults of one history, in order.
#[derive(Debug)]
pub(crate) struct Plan(Vec<Step>);

/// A pause without faults, followed by one or two simultaneous faults.
#[derive(Debug)]
struct Step {
    pause: Duration,
    faults: Vec<(Fault, Target)>,
    length: Duration,
}

/// A fault of some agents. It lasts until [`end_faults`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Fault {
    /// Kills them with SIGKILL.
    Kill,
    /// Pauses them with SIGSTOP.
    Pause,
    /// Cuts their links with the other servers, in both directions.
    Isolate,
    /// Drops all packets from the other servers to them.
    DropInput,
    /// Drops all packets from them to the other servers.
    DropOutput,
    /// Cuts the links among the other servers.
    CutOthers,
    /// Cuts the links among them.
    Separate,
    /// Kills them, and drops all packets of their machines.
    PowerOff,
    /// Delays each flush of their files.
    SlowDisk,
    /// Fills their disks, which must be small ones.
    FullDisk,
    /// Restarts them with a wall clock that is ahead by this many hours.
    WrongClock(i64),
    /// Restarts each of these servers with a `peers.json` that lists only itself.
    Recover,
}

/// The agents that a fault affects.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Target {
    Leader,
    /// The server that is this many places after the leader.
    After(usize),
    Servers,
    Clients,
    /// The agent at this place of the [`Setup`].
    At(usize),
}

impl Plan {
    /// Chooses the faults for `seed`. Without a network, they only affect processes.
    pub(crate) fn new(seed: u64, network: bool) -> Self {
        let mut rng = Rng::stream(seed, "nemesis");
        let (mut steps, mut time) = (Vec::new(), Duration::ZERO);
        while time < DURATION_MIN {
            let pause = Duration::from_millis(100) + rng.up_to(Duration::from_millis(900));
            let length = Duration::from_millis(50) + rng.up_to(Duration::from_millis(2_500));
            let count = 1 + u64::from(rng.chance(1, 4));
            let faults = (0..count).map(|_| choose_fault(&mut rng, network)).collect();
            time += pause + length;
            steps.push(Step { pause, faults, length });
        }
        Self(steps)
    }

    /// Chooses one fault for each interval of `duration`. Each of four kinds occurs at least once.
    pub(crate) fn periodic(seed: u64, duration: Duration, interval_max: Duration) -> Self {
        let mut rng = Rng::stream(seed, "nemesis");
        let kinds = [Fault::Kill, Fault::Pause, Fault::Isolate, Fault::SlowDisk];
        let count = kinds.len().max(duration.div_duration_f64(interval_max) as usize);
        let interval = duration / count as u32;
        let step = |fault| {
            let faults = vec![(fault, choose_target(&mut rng))];
            Step { pause: interval * 2 / 5, faults, length: interval * 3 / 5 }
        };
        Self(kinds.into_iter().cycle().take(count).map(step).collect())
    }

    /// Injects the faults. Afterwards, all servers run and all links work.
    pub(crate) fn run(&self, all: &mut Setup) {
        for Step { pause, faults, length } in &self.0 {
            thread::sleep(*pause);
            inject(all, faults);
            thread::sleep(*length);
            end_faults(all);
        }
    }
}

/// Injects faults at the same time.
pub(crate) fn inject(all: &mut Setup, faults: &[(Fault, Target)]) {
    let leader = leader(&all.datacenter);
    for (fault, target) in faults {
        let places = match *target {
            Target::Leader => vec![leader],
            Target::After(places) => vec![(leader + places) % SERVERS],
            Target::Servers => (0..SERVERS).collect(),
            Target::Clients => all.client_places().collect(),
            Target::At(place) => vec![place],
        };
        fault.inject(&places, all);
    }
}

impl Fault {
    fn inject(self, places: &[usize], all: &mut Setup) {
        let others: Vec<_> = (0..SERVERS).filter(|it| !places.contains(it)).collect();
        match self {
            Self::Kill => all.at(places).for_each(Agent::kill),
            Self::Pause => {
                all.at(places).filter(|it| it.is_running()).for_each(|it| it.signal("STOP"));
            }
            Self::Isolate => {
                Self::DropInput.inject(places, all);
                Self::DropOutput.inject(places, all);
            }
            Self::DropInput => all.network().cut_all(&others, places),
            Self::DropOutput => all.network().cut_all(places, &others),
            Self::CutOthers => Self::Separate.inject(&others, all),
            Self::Separate => all.network().cut_all(places, places),
            Self::PowerOff => {
                all.network().cut_all(places, &Vec::from_iter(0..all.client_places().end));
                Self::Kill.inject(places, all);
            }
            Self::SlowDisk => all.at(places).for_each(|it| it.delay_flushes(FLUSH_DELAY)),
            Self::FullDisk => all.at(places).for_each(|it| it.disk.as_ref().unwrap().fill()),
            Self::WrongClock(hours) => all.at(places).for_each(|it| restart_with_clock(it, hours)),
            Self::Recover => all.at(places).for_each(recover),
        }
    }
}

fn restart_with_clock(agent: &mut Agent, hours: i64) {
    agent.kill();
    agent.clock_offset = hours * 3_600;
    agent.spawn();
    wait_until_it_listens(agent);
    assert_eq!(clock::is_shifted(agent.pid()), hours != 0, "libfaketime needs a dynamic binary");
}

fn recover(server: &mut Agent) {
    server.kill();
    let id = fs::read_to_string(server.data().join("node-id")).unwrap();
    let peers = json!([{ "id": id.trim(), "address": server.server }]);
    fs::write(server.data().join("raft/peers.json"), peers.to_string()).unwrap();
    server.spawn();
}

fn choose_target(rng: &mut Rng) -> Target {
    if rng.chance(1, 2) { Target::Leader } else { Target::After(1 + rng.below(2) as usize) }
}

fn choose_fault(rng: &mut Rng, network: bool) -> (Fault, Target) {
    let target = choose_target(rng);
    let kinds = if network { &FAULTS[..] } else { &FAULTS[..PROCESS_FAULT_COUNT] };
    let (fault, own_target) = kinds[rng.below(kinds.len() as u64) as usize];
    (fault, own_target.unwrap_or(target))
}

/// Starts or resumes all agents, and restores their links, disks and clocks.
pub(crate) fn end_faults(all: &mut Setup) {
    if let Some(network) = &all.network {
        network.heal();
    }
    for agent in all.agents_mut() {
        agent.end_flush_delay();
        agent.disk.iter().for_each(SmallDisk::free);
        if agent.ended().is_some() {
            // The agent has ended by itself, which the test reports later.
        } else if agent.clock_offset != 0 {
            restart_with_clock(agent, 0);
        } else if agent.is_running() {
            agent.signal("CONT");
        } else {
            agent.spawn();
        }
    }
}

/// Waits until an agent that has just been started answers requests.
pub(crate) fn wait_until_it_listens(agent: &mut Agent) {
    eventually("the agent listens", || {
        agent.assert_runs();
        agent.try_call("GET", "/", b"").is_ok()
    });
}

/// Returns the leader that a running server names, or else the first server.
pub(crate) fn leader(cluster: &Cluster) -> usize {
    for server in cluster.servers.iter().filter(|it| it.is_running()) {
        let mut client = Client::new(server.http, Duration::from_millis(200));
        let Ok(response) = client.call("GET", "/v1/status/leader", b"") else { continue };
        let led_by = |addr: String| response.body == format!("\"{addr}\"").into_bytes();
        if let Some(leader) = cluster.servers.iter().position(|it| led_by(it.server.to_string())) {
            return leader;
        }
    }
    0
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, Step { pause, faults, length }) in self.0.iter().enumerate() {
            let comma = if n == 0 { "" } else { ", " };
            write!(f, "{comma}{pause:.1?}+{length:.1?}")?;
            for (fault, target) in faults {
                write!(f, " {fault:?} {target:?}")?;
            }
        }
        Ok(())
    }
}

/// How much longer a slow disk takes for a flush.
const FLUSH_DELAY: Duration = Duration::from_millis(300);

/// The faults of a random plan, some with a fixed target. Those of processes come first, because they need no network.
const FAULTS: [(Fault, Option<Target>); 7] = [
    (Fault::Kill, None),
    (Fault::Pause, None),
    (Fault::Kill, Some(Target::Servers)),
    (Fault::Isolate, None),
    (Fault::DropInput, None),
    (Fault::DropOutput, None),
    (Fault::CutOthers, None),
];

/// The number of faults that need no network.
const PROCESS_FAULT_COUNT: usize = 3;

/// The minimum duration of all steps. With start and recovery, a history takes about ten seconds.
const DURATION_MIN: Duration = Duration::from_secs(6);
