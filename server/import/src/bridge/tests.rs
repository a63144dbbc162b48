//! The bridge between two model clusters, with moves and faults that a seed draws.

mod cluster;

use std::collections::VecDeque;

use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_golden::depth::seeds;

use self::cluster::{Cluster, Services};
use super::catalog::{Node, Side};
use super::machine::{Bridge, Observation};
use super::work::Work;

struct World {
    rng: Rng,
    now: Instant,
    bridge: Bridge,
    clusters: [Cluster; 2],
    /// The side on which each of `MACHINES` runs, and its services.
    machines: [(Option<Side>, Services); 3],
    /// On their way to the bridge, by side.
    observations: [VecDeque<Observation>; 2],
    /// On their way to their sides.
    transactions: Vec<(Side, Work)>,
}

const MACHINES: [&str; 3] = ["a", "b", "c"];
const SERVICES: [&str; 3] = ["db", "web", "mail"];

impl World {
    fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(seed),
            now: Instant::START,
            bridge: Bridge::new(true),
            clusters: Side::BOTH.map(Cluster::new),
            machines: Default::default(),
            observations: Default::default(),
            transactions: Vec::new(),
        }
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.rng.below(all.len() as u64) as usize]
    }

    /// A change by a machine, a leader or an operator.
    fn change(&mut self) {
        let (n, side, id) = (self.pick(&[0, 1, 2]), self.pick(&Side::BOTH), self.pick(&SERVICES));
        let (name, (place, services), coin) =
            (MACHINES[n], &mut self.machines[n], self.rng.chance(1, 2));
        let cluster = &mut self.clusters[place.unwrap_or(side) as usize];
        match (self.rng.below(8), *place) {
            (0..=3, None) => {
                *place = Some(side);
                cluster.join(name);
            }
            (0..=2, Some(_)) => {
                services.insert(id.to_owned(), coin);
                services.retain(|_, _| self.rng.chance(5, 6));
                cluster.register(name, services, self.rng.chance(1, 2));
            }
            (3, Some(_)) if coin => {
                *place = None;
                cluster.leave(name);
            }
            // It is killed, and found to have failed at some later time.
            (3 | 4, Some(_)) => *place = None,
            (5, _) => self.notice_failure(side, n, coin),
            (6, _) if coin => {
                let cluster = &mut self.clusters[side as usize];
                cluster.register(&format!("rds{n}"), &[(id.to_owned(), true)].into(), false);
            }
            (6, _)
                if cluster.catalog.nodes.get(&format!("rds{n}")).is_some_and(Node::is_external) =>
            {
                cluster.leave(&format!("rds{n}"));
            }
            _ => {
                let consul = &mut self.clusters[Side::Consul as usize];
                consul.reconcile();
                if coin && consul.left.remove(name) {
                    consul.catalog.pool.remove(name);
                }
            }
        }
    }

    fn notice_failure(&mut self, side: Side, n: usize, forces_leave: bool) {
        let (cluster, name) = (&mut self.clusters[side as usize], MACHINES[n]);
        if self.machines[n].0 != Some(side)
            && cluster.catalog.nodes.get(name).is_some_and(Node::has_agent)
        {
            if forces_leave { cluster.leave(name) } else { cluster.set_alive(name, false) }
        }
    }

    fn fault(&mut self) {
        let side = self.pick(&Side::BOTH);
        let name = self.pick(&["a", "b", "a-tribune", "rds0", "db", "web", "mail"]);
        let cluster = &mut self.clusters[side as usize];
        match self.rng.below(6) {
            0 => cluster.is_down = true,
            1 | 2 => _ = cluster.hidden.insert(name.to_owned()),
            3 => (self.bridge, self.observations) = (Bridge::new(true), Default::default()),
            _ => (cluster.is_down, cluster.hidden) = Default::default(),
        }
    }

    /// Lets the bridge work. Unless the network `is_reliable`, it delays, loses and repeats. Returns the number of
    /// new transactions.
    fn step(&mut self, is_reliable: bool) -> usize {
        self.now = self.now + self.rng.up_to(Duration::from_secs(if is_reliable { 8 } else { 3 }));
        for (side, cluster) in Side::BOTH.into_iter().zip(&self.clusters) {
            let queue = &mut self.observations[side as usize];
            queue.push_back(if cluster.is_down {
                Observation::Lost
            } else {
                Observation::All(cluster.visible())
            });
            while (is_reliable || self.rng.chance(3, 5))
                && let Some(it) = queue.pop_front()
            {
                self.bridge.observe(side, it);
            }
        }
        let mut due = self.bridge.poll(self.now);
        let count = due.len();
        due.retain(|(side, work)| self.clusters[side.other() as usize].confirms(work));
        self.bridge.on_ended(self.now);
        self.transactions.extend(due);
        self.rng.shuffle(&mut self.transactions);
        for (side, work) in std::mem::take(&mut self.transactions) {
            if is_reliable || self.rng.chance(1, 2) {
                self.clusters[side as usize].apply(&work);
            }
            if !is_reliable && self.rng.chance(1, 2) {
                self.transactions.push((side, work));
            }
        }
        count
    }

    /// Ends all faults, and waits until the bridge has been idle for a minute. Calls `check` after each step.
    fn settle(&mut self, check: impl Fn(&Self)) {
        self.clusters.iter_mut().for_each(|it| (it.is_down, it.hidden) = Default::default());
        let (end, mut last) = (self.now + Duration::from_secs(600), self.now);
        while self.now < last + Duration::from_secs(60) {
            assert!(self.now < end, "the bridge does not stop writing");
            if 0 < self.step(true) {
                last = self.now;
            }
            check(self);
        }
    }

    /// The healthy instances on `side` that the bridge has made, or the others, as `node/service`.
    fn healthy(&self, side: Side, are_copies: bool, of: impl Fn(&str) -> bool) -> Vec<String> {
        let (cluster, mut found) = (&self.clusters[side as usize], Vec::new());
        for (name, node) in &cluster.catalog.nodes {
            let name = name.split('-').next().unwrap();
            for service in node.services.values().filter(|it| it.id != "consul" && of(name)) {
                let mut checks =
                    node.checks.values().filter(|it| ["", &service.id].contains(&&*it.service));
                if cluster.is_made(service.modify_index) == are_copies
                    && checks.all(|it| it.status == "passing")
                {
                    found.push(format!("{name}/{}", service.id));
                }
            }
        }
        found.sort();
        found
    }

    fn assert_mirrored(&self) {
        let original = |side: Side, name: &str| {
            let cluster = &self.clusters[side as usize];
            cluster.catalog.nodes.get(name).filter(|it| !cluster.is_made(it.head.modify_index))
        };
        for side in Side::BOTH {
            let is_mirrored =
                |name: &str| !name.starts_with("rds") || original(side, name).is_none();
            assert_eq!(
                self.healthy(side, true, |_| true),
                self.healthy(side.other(), false, is_mirrored)
            );
            let catalog = &self.clusters[side as usize].catalog;
            for name in catalog.nodes.keys().filter(|it| original(side, it).is_none()) {
                let own = name.split('-').next().unwrap();
                assert!(original(side.other(), own).is_some(), "{name} has no original");
                let is_taken = catalog.pool.contains(own) || original(side, own).is_some();
                assert_eq!(own != name, is_taken, "the name {name} in {side}");
            }
        }
    }
}

#[test]
#[allow(clippy::print_stdout)]
fn copies_converge_and_no_fault_touches_a_foreign_row_or_removes_a_copy() {
    for seed in 0..seeds(5_000) {
        // The output of a failed test ends with its seed.
        println!("seed {seed}");
        let mut world = World::new(seed);
        for _ in 0..80 {
            (0..world.rng.below(3)).for_each(|_| world.change());
            if world.rng.chance(1, 5) {
                world.fault();
            }
            world.step(false);
        }
        world.settle(|_| {});
        world.assert_mirrored();

        // A filtered answer can make a name look free, so a copy may be added. None may be lost.
        let copies = |world: &World| Side::BOTH.map(|it| world.healthy(it, true, |_| true));
        let before = copies(&world);
        world.clusters[Side::Consul as usize].reconcile();
        for _ in 0..30 {
            world.fault();
            world.step(false);
            for (old, new) in before.iter().zip(copies(&world)) {
                assert!(old.iter().all(|it| new.contains(it)), "{old:?} has become {new:?}");
            }
        }
    }
}

#[test]
fn a_copy_of_many_services_changes_its_name_without_a_gap() {
    let mut world = World::new(0);
    let services: Services = (0..70).map(|n| (format!("s{n}"), true)).collect();
    for cluster in &mut world.clusters {
        cluster.join("a");
        cluster.register("a", &services, true);
    }
    world.clusters[Side::Tribune as usize].set_alive("a", false);
    world.settle(|_| {});
    world.clusters[Side::Tribune as usize].leave("a");
    world.settle(|world| {
        let mut copies = world.healthy(Side::Tribune, true, |_| true);
        copies.dedup();
        assert_eq!(copies.len(), 70);
    });
    world.assert_mirrored();
}

#[test]
fn a_foreign_service_on_a_copy_stays_and_a_refused_one_holds_up_no_other() {
    let mut world = World::new(0);
    let [consul, tribune] = &mut world.clusters;
    consul.register("rds", &SERVICES.map(|it| (it.to_owned(), true)).into(), true);
    tribune.hidden.insert("db".to_owned());
    (0..8).for_each(|_| _ = world.step(true));
    assert_eq!(world.healthy(Side::Tribune, true, |_| true), ["rds/mail", "rds/web"]);

    let tribune = &mut world.clusters[Side::Tribune as usize];
    let own = tribune.service("db");
    tribune.catalog.nodes.get_mut("rds").unwrap().services.insert("db".to_owned(), own);
    world.settle(|_| {});
    world.clusters[Side::Consul as usize].leave("rds");
    world.settle(|_| {});
    let instances = [true, false].map(|it| world.healthy(Side::Tribune, it, |_| true).join(" "));
    assert_eq!(instances, ["", "rds/db"]);
}

#[test]
fn an_imported_node_does_not_return_to_consul_after_its_deletion_there() {
    let mut world = World::new(0);
    let services = [("db".to_owned(), true)].into();
    world.clusters.iter_mut().for_each(|it| it.register("rds", &services, true));
    world.settle(|_| {});
    world.clusters[Side::Consul as usize].leave("rds");
    assert_eq!(world.step(true), 0);
}
