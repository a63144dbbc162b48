//! Injects faults into a cluster.

use std::fmt;
use std::thread;
use std::time::Duration;

use tribune_base::rng::Rng;
use tribune_tests::client::Client;
use tribune_tests::cluster::Cluster;
use tribune_tests::network::Network;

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

/// A fault that affects a server.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Kills the server with SIGKILL and restarts it.
    Kill,
    /// Pauses the process with SIGSTOP and resumes it with SIGCONT.
    Pause,
    /// Cuts the links between the server and the others, in both directions.
    Isolate,
    /// Drops all packets to the server.
    DropInput,
    /// Drops all packets from the server.
    DropOutput,
    /// Cuts the link between the other servers.
    CutOthers,
    /// Kills all servers at once.
    KillAll,
    /// Delays each flush of the server's files.
    SlowDisk,
}

/// The server that a fault affects.
#[derive(Clone, Copy, Debug)]
enum Target {
    Leader,
    /// The server that is this many places after the leader.
    After(usize),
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
    pub(crate) fn run(&self, cluster: &mut Cluster, network: Option<&Network>) {
        for Step { pause, faults, length } in &self.0 {
            thread::sleep(*pause);
            let leader = leader(cluster);
            for (fault, target) in faults {
                let server = match target {
                    Target::Leader => leader,
                    Target::After(places) => (leader + places) % cluster.servers.len(),
                };
                fault.inject(server, cluster, network);
            }
            thread::sleep(*length);
            end_faults(cluster, network);
        }
    }
}

impl Fault {
    fn inject(self, server: usize, cluster: &mut Cluster, network: Option<&Network>) {
        let others: Vec<_> = (0..cluster.servers.len()).filter(|it| *it != server).collect();
        match (self, network) {
            (Self::Pause, _) if cluster.servers[server].is_running() => {
                cluster.servers[server].signal("STOP");
            }
            (Self::SlowDisk, _) => cluster.servers[server].delay_flushes(FLUSH_DELAY),
            (Self::Kill, _) => cluster.servers[server].kill(),
            (Self::KillAll, _) => cluster.servers.iter_mut().for_each(|it| it.kill()),
            (Self::Isolate, Some(network)) => {
                others.iter().for_each(|it| network.partition(*it, server));
            }
            (Self::DropInput, Some(network)) => {
                others.iter().for_each(|it| network.cut(*it, server));
            }
            (Self::DropOutput, Some(network)) => {
                others.iter().for_each(|it| network.cut(server, *it));
            }
            (Self::CutOthers, Some(network)) => network.partition(others[0], others[1]),
            (Self::Pause, _) => {}
            (Self::Isolate | Self::DropInput | Self::DropOutput | Self::CutOthers, None) => {
                panic!("{self:?} needs a network")
            }
        }
    }
}

fn choose_target(rng: &mut Rng) -> Target {
    if rng.chance(1, 2) { Target::Leader } else { Target::After(1 + rng.below(2) as usize) }
}

fn choose_fault(rng: &mut Rng, network: bool) -> (Fault, Target) {
    let target = choose_target(rng);
    let kinds: &[Fault] = if network { &FAULTS[..] } else { &FAULTS[..PROCESS_FAULT_COUNT] };
    let fault = kinds[rng.below(kinds.len() as u64) as usize];
    (fault, target)
}

/// Starts or resumes all servers, and restores all links.
fn end_faults(cluster: &mut Cluster, network: Option<&Network>) {
    if let Some(network) = network {
        network.heal();
    }
    for server in &mut cluster.servers {
        server.end_flush_delay();
        if server.ended().is_some() {
            // The server has ended by itself, which the test reports later.
        } else if server.is_running() {
            server.signal("CONT");
        } else {
            server.spawn();
        }
    }
}

/// Returns the leader that a running server names, or else the first server.
fn leader(cluster: &Cluster) -> usize {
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

/// The faults of a random plan. Those of processes come first, because they need no [`Network`].
const FAULTS: [Fault; 7] = [
    Fault::Kill,
    Fault::Pause,
    Fault::KillAll,
    Fault::Isolate,
    Fault::DropInput,
    Fault::DropOutput,
    Fault::CutOthers,
];

/// The number of faults that need no [`Network`].
const PROCESS_FAULT_COUNT: usize = 3;

/// The minimum duration of all steps. With start and recovery, a history takes about ten seconds.
const DURATION_MIN: Duration = Duration::from_secs(6);
