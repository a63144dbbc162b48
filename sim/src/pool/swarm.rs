//! Random faults in small pools. After the last fault, all members must agree on the real state.

use std::sync::Arc;

use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Config, MemberTable, QueryOptions, Status, Tags};

use super::network::{Network, PacketFaults, identity};
use super::oracle::Violation;
use crate::plan::pick;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The first violation, if there was one.
    pub violation: Option<Violation>,
    /// The time from the end of all faults until all members knew the real state.
    pub healed: Duration,
    /// Simulated time.
    pub simulated: Duration,
    /// The number of processed events.
    pub events: u64,
    /// A hash of the run. Runs with the same seed have the same hash.
    pub hash: u64,
}

/// A pool with its faults.
struct World {
    network: Network,
    /// The number of members in the datacenter's pool. Members of another pool have higher numbers.
    count: usize,
    /// Whether the faults are so mild that no running member may be reported as failed.
    calm: bool,
    serial: u64,
}

/// Runs a seed.
pub fn run(seed: u64) -> Outcome {
    let mut world = World::new(seed);
    world.form();
    let end = world.network.now() + Duration::from_secs(world.below(240) + 60);
    while world.network.now() < end && world.network.oracle.violation.is_none() {
        let gap = Duration::from_millis(world.below(8_000));
        world.network.run(gap);
        world.retry_join();
        world.inject_fault();
    }
    let healed = world.heal();
    world.finish(healed)
}

impl World {
    fn new(seed: u64) -> Self {
        let mut network = Network::new(seed);
        network.oracle.thorough = true;
        let calm = pick(network.rng(), &[false, true]);
        network.oracle.calm = calm;
        network.faults = PacketFaults {
            latency: Duration::from_micros(500),
            jitter: Duration::from_millis(pick(network.rng(), &[1, 20, 100])),
            loss: pick(network.rng(), if calm { &[0, 20, 50] } else { &[0, 50, 200] }),
            duplication: pick(network.rng(), &[0, 10, 100]),
            misrouting: 0,
        };
        let count = 3 + network.rng().below(8) as usize;
        Self { network, count, calm, serial: 0 }
    }

    /// Starts the members of the datacenter, either one by one or as a formed pool. In some runs,
    /// members of another pool run in the same network.
    fn form(&mut self) {
        let config = Config::lan("dc1");
        let known = self.below(2) == 0;
        let members: MemberTable = (0..self.count).map(identity).collect();
        for number in 0..self.count {
            let members = if known { members.clone() } else { MemberTable::default() };
            self.network.add(config.clone(), identity(number), members);
        }
        if self.below(2) == 0 {
            let reconnect_interval = config.reconnect_interval;
            let wan = Config { reconnect_interval, servers_only: false, ..Config::wan() };
            let count = self.count;
            let identity = |number: usize| {
                let mut it = identity(number);
                it.name = format!("{}.dc1", it.name).into();
                it
            };
            let members: MemberTable = (count..count + 3).map(identity).collect();
            for number in count..count + 3 {
                self.network.add(wan.clone(), identity(number), members.clone());
            }
            self.network.faults.misrouting = 20;
        }
        self.retry_join();
    }

    /// Lets members that are alone in their pool join again, like the option `retry_join` of an agent.
    fn retry_join(&mut self) {
        for host in 0..self.count {
            let alone = self.network.hosts[host].pool.as_ref().is_some_and(|it| it.live() == 1);
            if !alone || self.network.oracle.is_leaving(host) {
                continue;
            }
            let other = self.below(self.count as u64) as usize;
            let addrs = [0, other].map(|it| self.network.hosts[it].identity.addr);
            self.network.with(host, |pool, now| pool.join(now, addrs));
        }
    }

    /// Causes a random fault, or executes a random operation on a member.
    fn inject_fault(&mut self) {
        let host = self.below(self.count as u64) as usize;
        match self.below(if self.calm { 9 } else { 14 }) {
            0 | 1 => self.toggle(host),
            2 => self.leave(host),
            3 => self.force_leave(host),
            4 => self.set_tags(host),
            5 | 6 => self.fire(host),
            7 | 8 => {
                let stall = Duration::from_millis(self.below(2_500));
                self.network.stall(host, stall);
            }
            9 => {
                let stall = Duration::from_millis(self.below(30_000));
                self.network.stall(host, stall);
            }
            10 => {
                for host in 0..self.count {
                    self.network.hosts[host].group = self.below(2) as u32;
                }
            }
            11 => self.reconnect(),
            12 => {
                let to = self.below(self.count as u64) as usize;
                self.network.blocked.insert((host, to));
            }
            _ => {
                let blocked = &mut self.network.hosts[host].packets_blocked;
                *blocked = !*blocked;
            }
        }
    }

    /// Stops a running member, or starts a stopped one.
    fn toggle(&mut self, host: usize) {
        if self.network.hosts[host].pool.is_some() {
            if 2 < self.network.up().count() {
                self.network.crash(host);
            }
        } else {
            self.network.restart(host);
        }
    }

    fn leave(&mut self, host: usize) {
        if self.network.up().count() < 3 || self.network.oracle.left.contains(&host) {
            return;
        }
        if self.network.hosts[host].pool.as_ref().is_some_and(|it| 1 < it.live()) {
            self.network.oracle.leaving(host);
            self.network.with(host, |pool, now| pool.leave(now));
        }
    }

    /// Makes a member force another one, which it sees as failed, to leave.
    fn force_leave(&mut self, host: usize) {
        let prune = self.below(2) == 0;
        let Some(pool) = &self.network.hosts[host].pool else { return };
        let failed = pool.members().find(|it| it.status == Status::Failed);
        let Some(name) = failed.map(|it| it.name.clone()) else { return };
        self.network.oracle.forced(&name);
        let known = self.network.with(host, |pool, now| pool.force_leave(now, &name, prune));
        assert_eq!(known, Some(true), "the pool does not know the member that it lists");
    }

    fn set_tags(&mut self, host: usize) {
        self.serial += 1;
        let serial = self.serial.to_string();
        let pairs = [("dc", "dc1"), ("serial", &*serial)];
        let tags: Tags = pairs.iter().map(|(k, v)| (Arc::from(*k), Arc::from(*v))).collect();
        self.network.with(host, |pool, now| pool.set_tags(now, tags));
    }

    fn fire(&mut self, host: usize) {
        self.serial += 1;
        let payload = bytes::Bytes::from(self.serial.to_string());
        self.network.with(host, |pool, now| {
            pool.fire(now, "event", payload.clone(), false).expect("the payload is short");
            let _ = pool.query(now, "query", payload, QueryOptions::default());
        });
    }

    fn reconnect(&mut self) {
        self.network.blocked.clear();
        for host in &mut self.network.hosts {
            host.group = 0;
            host.packets_blocked = false;
        }
    }

    /// Ends all faults, and returns the time until all members know the real state.
    fn heal(&mut self) -> Duration {
        self.reconnect();
        self.network.faults.loss = 0;
        self.network.faults.duplication = 0;
        self.join_unknown_members();
        let start = self.network.now();
        while self.network.now() < start + HEAL_MAX && self.network.oracle.violation.is_none() {
            self.network.run(Duration::from_secs(1));
            self.retry_join();
            if self.agreed().is_ok() {
                break;
            }
        }
        if let Err(text) = self.agreed() {
            self.network.oracle.violate("GO-7", self.network.now(), text);
        }
        self.network.now().since(start)
    }

    /// Joins members that do not know each other, as an operator would. A member does not look for
    /// members that it has never known or was told to remove. So members that restarted on two sides of
    /// a partition, or were removed there, would not find each other.
    fn join_unknown_members(&mut self) {
        for host in 0..self.count {
            let Some(pool) = &self.network.hosts[host].pool else { continue };
            let unknown = |it: &usize| {
                let identity = &self.network.hosts[*it].identity;
                pool.member(&identity.name).is_none().then_some(identity.addr)
            };
            let up = self.network.up().map(|(it, _)| it).filter(|it| *it < self.count);
            let addrs: Vec<_> = up.filter_map(|it| unknown(&it)).collect();
            if !self.network.oracle.is_leaving(host) {
                self.network.with(host, |pool, now| pool.join(now, addrs));
            }
        }
    }

    fn agreed(&self) -> Result<(), String> {
        let (oracle, hosts) = (&self.network.oracle, &self.network.hosts);
        let mut present = self.network.up().filter(|(host, _)| !oracle.left.contains(host));
        present.try_for_each(|(host, pool)| oracle.check_view(host, pool, hosts))
    }

    fn finish(self, healed: Duration) -> Outcome {
        let Self { network, .. } = self;
        let mut hash = network.events();
        for (_, pool) in network.up() {
            let text = format!("{:?}", pool.counters());
            hash = tribune_base::hash::fnv1a_from(hash, text.as_bytes());
        }
        Outcome {
            violation: network.oracle.violation.clone(),
            healed,
            simulated: network.now().since(Instant::START),
            events: network.events(),
            hash,
        }
    }

    fn below(&mut self, end: u64) -> u64 {
        self.network.rng().below(end)
    }
}

/// The time for three full state exchanges and the longest suspicion.
const HEAL_MAX: Duration = Duration::from_secs(240);
