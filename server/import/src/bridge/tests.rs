//! The bridge between two model clusters, with moves and faults that a seed draws.

mod cluster;
mod import;

use std::collections::{BTreeSet, VecDeque};

use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_golden::depth::seeds;

use self::cluster::{Cluster, Services};
use super::catalog::{Node, Row, SOURCE_MARK, Side};
use super::machine::{Bridge, Observation, Outcome};
use super::shared::Shared;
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
    /// The imported nodes, and the record that outlasts a bridge.
    imported: BTreeSet<String>,
    record: Shared,
    /// The imported nodes that an operator has deleted, or only their service `db`.
    deleted: Vec<(Side, String, Row)>,
    /// Whether a node may be registered between the proof that its copy is empty and the deletion.
    has_races: bool,
}

const MACHINES: [&str; 3] = ["a", "b", "c"];
const SERVICES: [&str; 3] = ["db", "web", "mail"];

impl World {
    fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(seed),
            now: Instant::START,
            bridge: Bridge::new(true, Shared::default()),
            imported: BTreeSet::new(),
            record: Shared::default(),
            deleted: Vec::new(),
            has_races: false,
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

    /// A change of an external node by an operator, an import or the bridge of another cluster.
    fn intervene(&mut self) {
        let (n, side, coin) =
            (self.pick(&[0, 1, 2]), self.pick(&Side::BOTH), self.rng.chance(1, 2));
        let (external, imported) = (format!("rds{n}"), format!("imported{n}"));
        let cluster = &mut self.clusters[side as usize];
        match self.rng.below(11) {
            0 | 1 => self.import(&imported),
            9 => self.import_namesake(),
            // No bridge sees the node on both sides. The next one may be a standby.
            10 => {
                self.import(&imported);
                self.clusters[side as usize].leave(&imported);
                self.deleted.push((side, imported, Row::Node));
                if coin {
                    self.restart();
                }
            }
            2 if coin && self.imported.contains(&imported) => {
                cluster.leave(&imported);
                self.deleted.push((side, imported, Row::Node));
            }
            2 if cluster.catalog.nodes.get(&imported).is_some_and(Node::is_external) => {
                cluster.register(&imported, &Services::new(), true);
                self.deleted.push((side, imported, Row::Service("db".to_owned())));
            }
            2 | 3 => cluster.edit(&imported, coin, |_| {}),
            4 if cluster.catalog.nodes.get(&external).is_some_and(Node::is_copy) => {
                cluster.obstruct(&external);
            }
            4 | 5 => cluster.restore(|it| it.starts_with("rds")),
            6 => {
                let id = if coin { "Cache" } else { "cache" }.to_owned();
                cluster.register(&format!("case{side}").to_lowercase(), &[(id, true)].into(), true);
            }
            7 => {
                let name = format!("full{side}").to_lowercase();
                cluster.register(&name, &[("db".to_owned(), true)].into(), true);
                let pairs =
                    (0..if coin { 0 } else { 64 }).map(|it| (it.to_string(), String::new()));
                cluster.edit(&name, coin, |it| it.meta.extend(pairs.clone()));
            }
            _ => {
                cluster.register("foreign", &Services::new(), true);
                let marks = [("tribune-copy", "foreign"), (SOURCE_MARK, "third")];
                let head = &mut cluster.catalog.nodes.get_mut("foreign").unwrap().head;
                head.meta.extend(marks.map(|it| (it.0.to_owned(), it.1.to_owned())));
            }
        }
    }

    /// The new bridge lacks the import's file.
    fn restart(&mut self) {
        (self.bridge, self.observations) =
            (Bridge::new(true, Shared::default()), Default::default());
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
        match self.rng.below(8) {
            0 => cluster.is_down = true,
            1 | 2 => _ = cluster.hidden.insert(name.to_owned()),
            3 => self.restart(),
            4 => cluster.allowance = Some(1),
            // Both addresses lead to this side.
            5 => {
                let mut bridge = Bridge::new(true, Shared::default());
                for it in Side::BOTH {
                    bridge.observe(it, Observation::All(cluster.visible()));
                }
                assert!(bridge.poll(self.now).is_empty());
            }
            _ => (cluster.is_down, cluster.hidden, cluster.allowance) = Default::default(),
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
        self.bridge.on_record(Some(self.record.clone()));
        let mut due = self.bridge.poll(self.now);
        // A service with too much metadata is refused for good.
        let count = due.iter().filter(|it| !it.1.node.starts_with("full")).count();
        due.retain(|(side, work)| {
            work.missing().all(|it| self.clusters[side.other() as usize].confirms(&work.origin, it))
        });
        for (node, row) in self.bridge.unseen() {
            if self.clusters.iter().all(|it| it.confirms(&node, &row)) {
                self.bridge.shared.forget(&node, &row);
            }
        }
        self.record.clone_from(&self.bridge.shared);
        self.bridge.saved.clone_from(&self.record);
        self.bridge.on_ended(self.now);
        self.transactions.extend(due);
        self.rng.shuffle(&mut self.transactions);
        for (side, work) in std::mem::take(&mut self.transactions) {
            if is_reliable || self.rng.chance(1, 2) {
                let outcome = self.send(side, &work);
                self.bridge.on_outcome(side, &work.node, &outcome, self.now);
            }
            if !is_reliable && self.rng.chance(1, 2) {
                self.transactions.push((side, work));
            }
        }
        for (side, name, row) in &self.deleted {
            let [here, there] =
                [*side, side.other()].map(|it| self.clusters[it as usize].catalog.nodes.get(name));
            let has = |it: &Node| *row == Row::Node || it.services.contains_key("db");
            // After a deletion on both sides, an outdated answer may cause a copy, which the next answer removes.
            let remains = there.is_some_and(|it| it.real_rows().contains(row));
            assert!(!(remains && here.is_some_and(has)), "{row:?} of {name} is back in {side}");
        }
        count
    }

    fn send(&mut self, side: Side, work: &Work) -> Outcome {
        let cluster = &mut self.clusters[side as usize];
        if work.deletes_node() {
            let is_external = work.node.starts_with("rds") && work.node == work.origin;
            if !cluster.is_empty(&work.node) {
                return Outcome::Kept;
            } else if self.has_races && is_external && self.rng.chance(1, 3) {
                cluster.register(&work.node, &[("web".to_owned(), true)].into(), false);
            }
        }
        cluster.apply(work)
    }

    /// Ends all faults, and waits until the bridge has been idle for a minute. Calls `check` after each step.
    fn settle(&mut self, check: impl Fn(&Self)) {
        self.clusters
            .iter_mut()
            .for_each(|it| (it.is_down, it.hidden, it.allowance) = Default::default());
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
            for service in node
                .services
                .values()
                .filter(|it| !["consul", "vault"].contains(&&*it.id) && of(name))
            {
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
            // A service that both sides have had needs no copy, and its node has a conflict unless both still have it.
            let is_plain = |name: &str| {
                let has_third = self.clusters[side as usize].catalog.nodes.contains_key("foreign");
                !(self.record.has(name, &Row::Node) || has_third && name.starts_with("rds"))
            };
            assert_eq!(
                self.healthy(side, true, is_plain),
                self.healthy(side.other(), false, is_plain)
            );
            let catalog = &self.clusters[side as usize].catalog;
            // Of a shared node that this side has deleted, exactly the other side's own services have copies.
            let is_deleted =
                |it: &str| self.record.has(it, &Row::Node) && !catalog.nodes.contains_key(it);
            let mut rest = self.healthy(side.other(), false, is_deleted);
            rest.retain(|it| {
                it.split_once('/')
                    .is_some_and(|(node, id)| !self.record.has(node, &Row::Service(id.to_owned())))
            });
            assert_eq!(self.healthy(side, true, is_deleted), rest);
            for name in catalog.nodes.keys().filter(|it| original(side, it).is_none()) {
                if catalog.nodes[name].services.contains_key("vault") {
                    continue;
                }
                let own = name.split('-').next().unwrap();
                assert!(original(side.other(), own).is_some(), "{name} has no original");
                let is_taken =
                    catalog.pool.contains(own) || original(side, own).is_some() || is_deleted(own);
                assert_eq!(own != name, is_taken, "the name {name} in {side}");
            }
        }
        for name in &self.imported {
            let [in_consul, in_tribune] =
                Side::BOTH.map(|side| self.healthy(side, false, |it| it == name));
            let is_deleted = self.deleted.iter().any(|it| it.1 == *name);
            assert!(is_deleted || in_tribune.len() <= in_consul.len(), "{name} stays healthy");
            let is_named = self.bridge.conflicts().iter().any(|it| it.starts_with(name));
            assert!(in_consul == in_tribune || is_named, "{name} differs silently");
        }
    }
}

#[test]
#[allow(clippy::print_stdout)]
fn copies_converge_no_real_row_changes_and_what_is_deleted_stays_deleted() {
    for seed in 0..seeds(5_000) {
        // The output of a failed test ends with its seed.
        println!("seed {seed}");
        let mut world = World::new(seed);
        world.has_races = true;
        for _ in 0..80 {
            (0..world.rng.below(3)).for_each(|_| world.change());
            if world.rng.chance(1, 3) {
                world.intervene();
            }
            if world.rng.chance(1, 5) {
                world.fault();
            }
            world.step(false);
        }
        world.has_races = false;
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

    world.clusters[Side::Tribune as usize].add_service("rds", "db");
    world.settle(|_| {});
    world.clusters[Side::Consul as usize].leave("rds");
    world.settle(|_| {});
    let instances = [true, false].map(|it| world.healthy(Side::Tribune, it, |_| true).join(" "));
    assert_eq!(instances, ["", "rds/db"]);
}

#[test]
fn a_node_that_both_sides_register_has_all_services_and_a_side_deletes_only_its_own() {
    for side in Side::BOTH {
        let mut world = World::new(0);
        for (n, id) in ["db", "web"].into_iter().enumerate() {
            world.clusters[n].register("rds", &[(id.to_owned(), true)].into(), false);
            world.settle(|_| {});
        }
        let copies =
            |world: &World| Side::BOTH.map(|it| world.healthy(it, true, |_| true).join(" "));
        assert_eq!(copies(&world), ["rds/web", "rds/db"]);
        world.clusters[side as usize].leave("rds");
        world.deleted.push((side, "rds".to_owned(), Row::Node));
        world.settle(|_| {});
        assert_eq!(copies(&world), [["rds/web", ""], ["", "rds/db"]][side as usize]);
    }
}

#[test]
fn a_name_that_an_import_has_freed_is_mirrored_although_the_bridge_has_missed_its_deletion() {
    for (is_freed, want) in [(true, "rds/db"), (false, "")] {
        let mut world = World::new(0);
        world.import("rds");
        world.settle(|_| {});
        world.clusters[Side::Consul as usize].leave("rds");
        world.settle(|_| {});
        // Between two observations, an import prunes the node, and a program registers it again.
        if is_freed {
            world.record = Shared::default();
        } else {
            world.bridge.on_record(None);
            assert_ne!(world.bridge.shared, world.bridge.saved, "a lost record is written again");
        }
        world.settle(|_| {});
        assert_eq!(world.healthy(Side::Consul, true, |_| true).join(" "), want);
    }
}

#[test]
fn each_write_that_a_rate_limit_permits_copies_a_node() {
    let mut world = World::new(0);
    for n in 0..99 {
        world.clusters[Side::Consul as usize].register(&format!("rds{n}"), &Services::new(), true);
    }
    for _ in 0..10 {
        world.now = world.now + Duration::from_secs(1);
        world.clusters[Side::Tribune as usize].allowance = Some(10);
        world.step(true);
    }
    assert_eq!(world.clusters[Side::Tribune as usize].catalog.nodes.len(), 101);
}

#[test]
fn a_copy_follows_its_original_although_a_hidden_check_has_the_id_of_its_own() {
    for seed in 0..seeds(200) {
        let mut world = World::new(seed);
        let (side, is_noisy) = (world.pick(&Side::BOTH), world.rng.chance(1, 2));
        let [here, there] = [side, side.other()].map(|it| it as usize);
        world.clusters[there].register("rds", &[("db".to_owned(), true)].into(), true);
        if world.rng.chance(1, 2) {
            world.clusters[here].register("rds", &Services::new(), true);
        }
        world.settle(|_| {});
        world.clusters[here].obstruct("rds");
        for passes in [false, true, false] {
            world.clusters[there].edit("rds", passes, |_| {});
            for n in 0..30 {
                let node = world.clusters[there].catalog.nodes.get_mut("rds").unwrap();
                if is_noisy {
                    node.checks.get_mut("db-check").unwrap().output = n.to_string();
                }
                world.step(5 < n);
            }
            assert_eq!(
                world.healthy(side, true, |_| true).len(),
                usize::from(passes),
                "seed {seed}"
            );
        }
    }
}
