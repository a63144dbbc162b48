//! Operators' accidents in pairs, among crashes and partitions.
//!
//! The oracles of [`world`](crate::world) rely on one history that never loses a committed entry, and on one process for
//! each node. So that simulation switches a copy off before its original is silent, and leaves out each recovery that
//! would lose a write. Here any number of processes and clusters run on one network, and only what users see is checked:
//! the acknowledged writes, who answers, and the findings. `sim/README.md` has the invariants ID-7 to ID-16.
//!
//! | module | part |
//! | --- | --- |
//! | `machine` | a machine, its configuration and its disk |
//! | `network` | the [shells](tribune_shell) of all agents, and the traffic between them |
//! | `requests` | the requests of clients and of the operator |
//! | `operator` | faults, writes, and the steps of the manual |
//! | `scenarios` | each accident, with its invariants |
//! | `recoveries` | the same for needed and mistaken recoveries |
//! | `splits` | which side of a recovery accepts writes |
//! | `forgery` | forged messages on the same network, for a fuzzer |
//! | `features` | the data of all features on that network, through procedures that must lose nothing |
//! | `transcript` | the requests for that |
//! | `federation` | three datacenters on that network |

mod damage;
pub mod features;
pub(crate) mod federation;
pub(crate) mod forgery;
mod machine;
mod network;
mod operator;
mod recoveries;
mod requests;
mod scenarios;
mod splits;
mod transcript;

use std::ops::Range;
use std::thread;

use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use self::operator::{Checked, Datacenter};
pub(crate) use self::requests::request as request_to;
use crate::oracle::Violation;
use crate::swarm::processors;
use crate::world::catch_panic;

/// A kind of accident.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Accident {
    /// The disk of a silent server starts elsewhere, and the old machine returns.
    MoveServer,
    /// The same for a client agent.
    MoveClient,
    /// A new server takes the name of a silent one, which returns. Or all servers are replaced in turn.
    Replace,
    /// Most servers go back to earlier disks.
    Revert,
    /// Most servers lose their disks.
    Empty,
    /// One server recovers the cluster, with or without need, and the others return.
    Recover,
    /// New servers restore a backup, and the old ones stop one after the other and return.
    Restore,
    /// One value changes on the disk of one server.
    Corrupt,
}

impl Accident {
    /// All kinds.
    pub const ALL: [Self; 8] = [
        Self::MoveServer,
        Self::MoveClient,
        Self::Replace,
        Self::Revert,
        Self::Empty,
        Self::Recover,
        Self::Restore,
        Self::Corrupt,
    ];
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The first violation, if there was one.
    pub violation: Option<Violation>,
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// How often a server has halted.
    pub halts: u64,
    /// The steps of the operator, and the events of the agents.
    pub lines: Vec<String>,
}

/// The accidents of a seed.
pub fn plan(seed: u64) -> [Accident; 2] {
    let mut rng = Rng::stream(seed, "accidents");
    [(); 2].map(|()| Accident::ALL[rng.below(Accident::ALL.len() as u64) as usize])
}

/// Runs the accidents of a seed. `keep` says whether to keep the lines.
pub fn run(seed: u64, keep: bool) -> Outcome {
    judge(Datacenter::new(seed, keep), |datacenter| {
        datacenter.settle()?;
        plan(seed).into_iter().try_for_each(|it| datacenter.have(it))
    })
}

/// Starts five empty servers that each expect three, almost at once. They must become
/// one cluster.
pub fn bootstrap(seed: u64, keep: bool) -> Outcome {
    judge(Datacenter::new(seed, keep), |datacenter| {
        let more = [(); 2].map(|()| datacenter.new_server(None));
        datacenter.servers.extend(more);
        let mut servers = datacenter.servers.clone();
        datacenter.rng.shuffle(&mut servers);
        for (at, n) in servers.iter().enumerate() {
            // Each knows the one before it, or the first one, so that different groups of three meet.
            let known = datacenter.pick(&[0, at.saturating_sub(1)]);
            datacenter.network.machines[*n].told = Some(vec![servers[known]]);
            datacenter.network.start(*n);
            let pause = datacenter.rng.up_to(Duration::from_millis(4));
            datacenter.network.run_until(datacenter.network.now + pause);
        }
        datacenter.writers.clone_from(&servers);
        datacenter.disturb(&servers)?;
        datacenter.settle()
    })
}

/// Damages the files of one server after the other, and finally those of most.
pub fn damage(seed: u64, keep: bool) -> Outcome {
    judge(Datacenter::new(seed, keep), |datacenter| {
        datacenter.settle()?;
        datacenter.damage_minority()?;
        datacenter.damage_snapshot()?;
        datacenter.damage_minority()?;
        datacenter.damage_majority()
    })
}

/// Calls `play`. A panic is a violation too.
fn judge(mut datacenter: Datacenter, play: impl FnOnce(&mut Datacenter) -> Checked) -> Outcome {
    let result = catch_panic(|| play(&mut datacenter));
    let violation = result.map_or_else(
        |(location, text)| Some(datacenter.violation(&format!("panic {location}"), text)),
        Result::err,
    );
    let network = datacenter.network;
    let (acknowledged, halts) = (network.acknowledged_count, network.halts);
    Outcome { violation, acknowledged, halts, lines: network.lines.unwrap_or_default() }
}

/// Runs seeds on all processors. Returns their outcomes in order.
///
/// # Panics
///
/// If a thread cannot be started.
pub fn swarm(seeds: Range<u64>, run: fn(u64, bool) -> Outcome) -> Vec<(u64, Outcome)> {
    let threads = processors();
    let share = |thread| {
        seeds.clone().skip(thread).step_by(threads).map(|it| (it, run(it, false))).collect()
    };
    let mut outcomes: Vec<_> = thread::scope(|scope| {
        let all: Vec<_> = (0..threads).map(|it| scope.spawn(move || share(it))).collect();
        all.into_iter()
            .flat_map(|it| -> Vec<_> { it.join().expect("a run catches its panics") })
            .collect()
    });
    outcomes.sort_by_key(|it| it.0);
    outcomes
}
