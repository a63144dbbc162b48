//! Seeded runs in which pods come and go, watches break, versions expire, syncs die, and transactions arrive late.
//! `SIM_SEEDS` sets their number.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_kubernetes::{Kind, Mirror, Selection, Step};

use crate::api::{Api, Stream, service, slice};
use crate::catalog::Catalog;

struct World {
    rng: Rng,
    now: Instant,
    has_faults: bool,
    api: Api,
    catalog: Catalog,
    /// The running syncs. Only the last one has the lock.
    syncs: Vec<Sync>,
    /// Transactions whose sync has given up.
    late: Vec<String>,
    /// Whether each pod is ready, by its Service and its number. No number is used twice.
    pods: BTreeMap<(&'static str, u32), bool>,
    last_pod: u32,
    /// The instances that were passing in the catalog while their pods were ready, as those still are.
    settled: BTreeSet<String>,
    /// The instances that have left the catalog after their pods had ended.
    ended: BTreeSet<String>,
}

struct Sync {
    mirror: Mirror,
    streams: [Option<Stream>; 3],
}

impl World {
    fn new(seed: u64) -> Self {
        let mut api = Api::default();
        SERVICES.iter().for_each(|it| api.put(Kind::Services, service(it, &[])));
        Self {
            rng: Rng::new(seed),
            now: Instant::START,
            has_faults: true,
            api,
            catalog: Catalog::default(),
            syncs: Vec::new(),
            late: Vec::new(),
            pods: BTreeMap::new(),
            last_pod: 0,
            settled: BTreeSet::new(),
            ended: BTreeSet::new(),
        }
    }

    fn fault(&mut self, one_in: u64) -> bool {
        self.has_faults && self.rng.chance(1, one_in)
    }

    fn step(&mut self) {
        self.now = self.now + Duration::from_millis(200);
        if self.fault(4) {
            self.change_pod();
        }
        if self.fault(40) {
            self.api.compact();
        }
        if self.syncs.is_empty() || self.fault(80) {
            self.start_sync();
        }
        if self.fault(10)
            && let Some(body) = self.late.pop()
        {
            self.catalog.transact(&body);
        }
        let at = self.rng.below(self.syncs.len() as u64) as usize;
        let mut sync = self.syncs.remove(at);
        let kind = Kind::ALL[self.rng.below(3) as usize];
        self.follow(&mut sync, kind);
        if self.write(&mut sync.mirror) && !self.fault(150) {
            self.syncs.insert(at, sync);
        } else if at == self.syncs.len() {
            self.start_sync();
        }
    }

    fn start_sync(&mut self) {
        let mirror = self.catalog.new_mirror(Selection::default());
        self.syncs.drain(..self.syncs.len().saturating_sub(1));
        self.syncs.push(Sync { mirror, streams: Default::default() });
    }

    /// A pod is created, becomes ready, and ends.
    fn change_pod(&mut self) {
        let existing = self.pods.keys().nth(self.rng.below(12) as usize).copied();
        let pod = existing.unwrap_or_else(|| {
            self.last_pod += 1;
            (SERVICES[self.rng.below(2) as usize], self.last_pod)
        });
        match self.pods.get(&pod) {
            Some(true) => _ = self.pods.remove(&pod),
            state => _ = self.pods.insert(pod, state.is_some()),
        }
        let name = format!("{}-{}", pod.0, pod.1 % 3);
        let of_slice = self.pods.iter().filter(|it| it.0.0 == pod.0 && it.0.1 % 3 == pod.1 % 3);
        match of_slice.map(|it| (it.0.1, *it.1)).collect::<Vec<_>>() {
            pods if pods.is_empty() => self.api.delete(Kind::EndpointSlices, "shop", &name),
            pods => self.api.put(Kind::EndpointSlices, slice(pod.0, &name, pods)),
        }
    }

    fn follow(&mut self, sync: &mut Sync, kind: Kind) {
        let (source, slot) = (&mut sync.mirror.source, &mut sync.streams[kind as usize]);
        let Some(mut stream) = slot.take() else {
            let opened = self.api.open(kind, &source.begin(kind), 2);
            let opened = if self.fault(8) {
                Err([403, 429, 500, 504][self.rng.below(4) as usize])
            } else {
                opened
            };
            *slot = opened.map_err(|status| source.on_refusal(kind, status)).ok();
            return;
        };
        if self.fault(12) {
            return;
        }
        if !self.api.advance(&mut stream) {
            return source.on_end(kind).unwrap();
        }
        let len = stream.unread.len();
        let len = if self.fault(3) { self.rng.below(len as u64 + 1) as usize } else { len };
        let bytes: Vec<_> = stream.unread.drain(..len).collect();
        *slot = source.on_bytes(kind, &bytes).ok().map(|()| stream);
    }

    /// Returns false if the sync has to start again.
    fn write(&mut self, mirror: &mut Mirror) -> bool {
        match mirror.poll(self.now) {
            Step::Read => self.catalog.read_into(mirror),
            Step::Write(body) => {
                let (status, body) = if self.fault(30) {
                    self.late.push(body);
                    (500, Vec::new())
                } else if self.fault(10) {
                    (429, Vec::new())
                } else {
                    self.catalog.transact(&body)
                };
                return mirror.on_response(self.now, status, &body).is_ok();
            }
            Step::Wait(_) => {}
        }
        true
    }

    fn wanted(&self) -> BTreeMap<String, bool> {
        self.pods
            .iter()
            .map(|((service, n), it)| (format!("shop.{service}.10.0.0.{n}"), *it))
            .collect()
    }

    fn check(&mut self, before: &BTreeSet<String>, seed: u64) {
        let (wanted, catalog) = (self.wanted(), &self.catalog);
        self.settled.retain(|it| wanted.contains_key(it));
        for id in &self.settled {
            assert_eq!(
                catalog.is_passing(id),
                Some(true),
                "seed {seed}: the ready pod {id} has left"
            );
        }
        self.settled
            .extend(wanted.keys().filter(|it| catalog.is_passing(it) == Some(true)).cloned());
        for id in catalog.rows.keys() {
            assert!(!self.ended.contains(id), "seed {seed}: the ended pod {id} has returned");
        }
        for id in before.iter().filter(|it| !catalog.rows.contains_key(*it)) {
            assert!(!wanted.contains_key(id), "seed {seed}: the pod {id} was removed too early");
            self.ended.insert(id.clone());
        }
    }

    fn assert_current(&self, seed: u64) {
        let health = |id: &String| (id.clone(), self.catalog.is_passing(id).unwrap());
        assert_eq!(self.wanted(), self.catalog.rows.keys().map(health).collect(), "seed {seed}");
    }

    fn run(&mut self, steps: u32, seed: u64) {
        for _ in 0..steps {
            let before = self.catalog.rows.keys().cloned().collect();
            self.step();
            self.check(&before, seed);
        }
    }
}

#[test]
fn no_ready_pod_leaves_the_catalog_and_no_ended_one_stays() {
    let seeds = tribune_golden::depth::seeds(5_000);
    let mut ended = 0;
    for seed in 0..seeds {
        let mut world = World::new(seed);
        world.run(400, seed);
        world.has_faults = false;
        world.run(100, seed);
        world.assert_current(seed);
        // Another program removes an instance.
        world.catalog.rows.pop_first().inspect(|it| _ = world.settled.remove(&it.0));
        world.run(400, seed);
        world.assert_current(seed);
        let index = world.catalog.index;
        world.run(400, seed);
        assert_eq!(world.catalog.index, index, "seed {seed}: an idle sync has written");
        ended += world.ended.len() as u64;
    }
    assert!(5 * seeds < ended, "only {ended} pods have ended");
}

const SERVICES: [&str; 2] = ["db", "web"];
