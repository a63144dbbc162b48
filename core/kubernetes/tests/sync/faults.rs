//! Seeded runs in which pods come and go, watches break, versions expire, syncs die, transactions arrive late, the
//! kubeconfig names another cluster, and Kubernetes is restored from a backup. `SIM_SEEDS` sets their number.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_kubernetes::{Kind, Mapping, Mirror, Request, Selection, Source, Step};

use crate::api::{Api, Stream, service, slice};
use crate::catalog::{CLUSTER, Catalog};

struct World {
    seed: u64,
    rng: Rng,
    now: Instant,
    has_faults: bool,
    api: Api,
    /// Whether new requests reach another cluster, which has no Services.
    is_misdirected: bool,
    catalog: Catalog,
    /// The running syncs. Only the last one has the lock.
    syncs: Vec<Sync>,
    /// Transactions whose sync has given up.
    late: Vec<String>,
    /// By the ids of their instances.
    pods: BTreeMap<String, Pod>,
    last_pod: u32,
    /// The instances in the catalog after the last transaction.
    listed: BTreeSet<String>,
    /// The instances that were passing in the catalog while their pods were ready, as those still are.
    settled: BTreeSet<String>,
    /// The instances that have left the catalog after their pods had ended.
    ended: BTreeSet<String>,
}

#[derive(Clone, Copy)]
struct Pod {
    service: &'static str,
    /// No number is used twice.
    number: u32,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Starting,
    Ready,
    Terminating,
}

struct Sync {
    mirror: Mirror,
    /// For each kind: its response, and when that or else the pause ends.
    streams: [(Option<Stream>, Instant); 3],
}

impl World {
    fn new(seed: u64) -> Self {
        let mut api = Api::default();
        SERVICES.iter().for_each(|it| api.put(Kind::Services, service(it, &[])));
        Self {
            seed,
            rng: Rng::new(seed),
            now: Instant::START,
            has_faults: true,
            api,
            is_misdirected: false,
            catalog: Catalog::default(),
            syncs: Vec::new(),
            late: Vec::new(),
            pods: BTreeMap::new(),
            last_pod: 0,
            listed: BTreeSet::new(),
            settled: BTreeSet::new(),
            ended: BTreeSet::new(),
        }
    }

    fn fault(&mut self, one_in: u64) -> bool {
        self.has_faults && self.rng.chance(1, one_in)
    }

    fn step(&mut self) {
        self.now = self.now + Duration::from_millis(500);
        if self.fault(4) {
            self.change_pod();
        }
        if self.fault(40) {
            self.api.compact();
        }
        self.is_misdirected =
            self.fault(100) || self.is_misdirected && self.has_faults && !self.fault(8);
        if self.syncs.is_empty() || self.fault(80) {
            self.start_sync();
        }
        if self.fault(10)
            && let Some(body) = self.late.pop()
        {
            self.transact(&body);
        }
        let at = self.rng.below(self.syncs.len() as u64) as usize;
        let mut sync = self.syncs.remove(at);
        for (kind, slot) in Kind::ALL.into_iter().zip(&mut sync.streams) {
            let source = &mut sync.mirror.source;
            if !self.fault(3)
                && let Err(status) = self.follow(source, kind, slot)
            {
                slot.1 = self.now + source.on_failure(kind, status, String::new());
            }
        }
        if self.write(&mut sync.mirror) && !self.fault(150) {
            self.syncs.insert(at, sync);
        } else if at == self.syncs.len() {
            self.start_sync();
        }
    }

    fn start_sync(&mut self) {
        let mirror = self.catalog.new_mirror(Selection::default(), Mapping::default());
        self.syncs.drain(..self.syncs.len().saturating_sub(1));
        self.syncs.push(Sync { mirror, streams: [(); 3].map(|()| (None, self.now)) });
    }

    /// A pod is created, enters its next phase, or ends.
    fn change_pod(&mut self) {
        let existing = self.pods.values().nth(self.rng.below(12) as usize).copied();
        let pod = existing.unwrap_or_else(|| {
            self.last_pod += 1;
            Pod {
                service: SERVICES[self.rng.below(2) as usize],
                number: self.last_pod,
                phase: Phase::Starting,
            }
        });
        let id = format!("shop.{}.10.0.0.{}", pod.service, pod.number);
        self.settled.remove(&id);
        match existing.map(|it| it.phase) {
            None => self.pods.insert(id, pod),
            Some(Phase::Starting) => self.pods.insert(id, Pod { phase: Phase::Ready, ..pod }),
            Some(Phase::Ready) if self.rng.chance(1, 2) => {
                self.pods.insert(id, Pod { phase: Phase::Terminating, ..pod })
            }
            Some(Phase::Ready | Phase::Terminating) => self.pods.remove(&id),
        };
        let name = format!("{}-{}", pod.service, pod.number % 3);
        let pods = self
            .pods
            .values()
            .filter(|it| it.service == pod.service && it.number % 3 == pod.number % 3);
        if pods.clone().next().is_none() {
            return self.api.delete(Kind::EndpointSlices, "shop", &name);
        }
        let mut slice = slice(
            pod.service,
            &name,
            pods.clone().map(|it| (it.number, it.phase != Phase::Starting)),
        );
        for (n, it) in pods.enumerate() {
            slice["endpoints"][n]["conditions"]["terminating"] =
                (it.phase == Phase::Terminating).into();
        }
        self.api.put(Kind::EndpointSlices, slice);
    }

    /// Takes a step of a request. An error has its status, if there is one.
    fn follow(
        &mut self,
        source: &mut Source,
        kind: Kind,
        (slot, until): &mut (Option<Stream>, Instant),
    ) -> Result<(), Option<u16>> {
        let Some(mut stream) = slot.take() else {
            if *until <= self.now {
                *slot = Some(self.open(source, kind)?);
                *until = self.now + Duration::from_secs(Request::WATCH_SECONDS);
            }
            return Ok(());
        };
        if self.fault(30) {
            return Err(None);
        }
        if !self.api.advance(&mut stream) || *until <= self.now {
            source.on_end(kind).map_err(|_| None)?;
            *until = self.now + source.on_success(self.now, kind);
            return Ok(());
        }
        let len = stream.unread.len();
        let len = if self.fault(3) { self.rng.below(len as u64 + 1) as usize } else { len };
        source.on_bytes(kind, &stream.unread.make_contiguous()[..len]).map_err(|_| None)?;
        stream.unread.drain(..len);
        *slot = Some(stream);
        Ok(())
    }

    fn open(&mut self, source: &mut Source, kind: Kind) -> Result<Stream, Option<u16>> {
        if self.fault(12) {
            return Err(Some([403, 429, 500, 504][self.rng.below(4) as usize]));
        }
        let (api, cluster) =
            if self.is_misdirected { (&Api::default(), "other") } else { (&self.api, CLUSTER) };
        let request = source.begin_at(self.now, kind, cluster).map_err(|_| None)?;
        Ok(api.open(kind, &request, 2).inspect(|_| source.on_open(kind))?)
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
                    self.transact(&body)
                };
                return mirror.on_response(self.now, status, &body).is_ok();
            }
            Step::Wait(_) => {}
        }
        true
    }

    /// Only this changes the catalog, so it checks the invariants.
    fn transact(&mut self, body: &str) -> (u16, Vec<u8>) {
        let response = self.catalog.transact(body);
        let Self { seed, catalog, pods, .. } = self;
        let passes = |id: &String| catalog.is_passing(id) == Some(true);
        for id in &self.settled {
            assert!(passes(id), "seed {seed}: the ready pod {id} has left");
        }
        let ready = pods.iter().filter(|it| it.1.phase == Phase::Ready).map(|it| it.0);
        self.settled.extend(ready.filter(|it| passes(it)).cloned());
        for id in catalog.rows.keys() {
            assert!(!self.ended.contains(id), "seed {seed}: the ended pod {id} has returned");
        }
        for id in self.listed.iter().filter(|it| !catalog.rows.contains_key(*it)) {
            assert!(!pods.contains_key(id), "seed {seed}: the pod {id} was removed too early");
            self.ended.insert(id.clone());
        }
        self.listed = catalog.rows.keys().cloned().collect();
        response
    }

    /// Within this time, the catalog equals Kubernetes, and the sync says so.
    #[track_caller]
    fn settle(&mut self, seconds: u32) {
        (0..2 * seconds).for_each(|_| self.step());
        let (catalog, seed) = (&self.catalog, self.seed);
        let phase = |id: &String| match catalog.is_passing(id).unwrap() {
            _ if catalog.maintenance.contains_key(id) => Phase::Terminating,
            true => Phase::Ready,
            false => Phase::Starting,
        };
        let wanted = Vec::from_iter(self.pods.iter().map(|it| (it.0, it.1.phase)));
        assert_eq!(
            wanted,
            Vec::from_iter(catalog.rows.keys().map(|it| (it, phase(it)))),
            "seed {seed}"
        );
        let mirror = &self.syncs[0].mirror;
        assert!(mirror.source.error().is_none() && !mirror.is_behind(self.now), "seed {seed}");
    }

    /// Kubernetes loses its last changes, and gets others. Its watches break, end early, or notice nothing.
    fn restore(&mut self) {
        let backup = (self.api.version(), self.pods.clone(), self.ended.clone());
        (0..4).for_each(|_| self.change_pod());
        self.settle(10);
        self.api.restore(backup.0);
        (_, self.pods, self.ended) = backup;
        self.settled.clear();
        self.change_pod();
        let (Sync { mirror, streams }, way) = (&mut self.syncs[0], self.rng.below(3));
        for (kind, slot) in Kind::ALL.into_iter().zip(streams) {
            match way {
                0 => *slot = (None, self.now + mirror.source.on_failure(kind, None, String::new())),
                1 => slot.1 = self.now,
                _ => {}
            }
        }
        // A watch that ends at about its time is no sign of an outage.
        self.settle(if way == 0 { 30 } else { 350 });
    }
}

#[test]
fn no_ready_pod_leaves_the_catalog_and_no_ended_one_stays() {
    let seeds = tribune_golden::depth::seeds(5_000);
    let mut ended = 0;
    for seed in 0..seeds {
        let mut world = World::new(seed);
        (0..400).for_each(|_| world.step());
        world.has_faults = false;
        world.syncs.drain(..world.syncs.len() - 1);
        world.settle(40);
        ended += world.ended.len() as u64;
        assert_eq!(
            world.catalog.failures, 0,
            "seed {seed}: a pod that stops has counted as failed"
        );
        world.restore();
        // Another program removes an instance.
        if let Some((id, _)) = world.catalog.rows.pop_first() {
            world.catalog.maintenance.remove(&id);
        }
        world.settle(65);
        let index = world.catalog.index;
        world.settle(65);
        assert_eq!(world.catalog.index, index, "seed {seed}: an idle sync has written");
    }
    assert!(5 * seeds < ended, "only {ended} pods have ended");
}

const SERVICES: [&str; 2] = ["db", "web"];
