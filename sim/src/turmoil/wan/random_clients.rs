//! Starts the random clients of all datacenters, and derives their forecast from the conditions of a scenario.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::{Value, json};
use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::client::SimClients;
use super::forecast::{Dc, FaultForecast};
use super::journal::Journal;
use super::key_oracle::KeyOracle;
use super::local_latency::LocalLatency;
use super::verdict::Verdicts;
use super::{WORLD, clients_name, port};
use crate::scenario::{Conditions, Topology};
use crate::turmoil::host::Host;

/// What the world shares with the clients.
pub(crate) struct RandomClients {
    topology: Rc<Topology>,
    forecast: FaultForecast,
    verdicts: Verdicts,
    key_oracle: KeyOracle,
    journal: Journal,
    rng: Rng,
    ready: Rc<Cell<usize>>,
    local_latency: Rc<RefCell<LocalLatency>>,
    /// The datacenters that have a fault, with what they will have to recover from.
    impaired: BTreeMap<Dc, Damage>,
    /// For each pair of datacenters, whether the first gets answers from the second. `None`: it may.
    links: BTreeMap<(Dc, Dc), Option<bool>>,
    /// Whether the check of the service at each port passes.
    services: BTreeMap<u16, bool>,
    /// `None`: the clients are not ready yet.
    next_toggle: Option<Duration>,
    faulty_until: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct Damage {
    has_restart: bool,
    /// A client agent could not reach a quorum, so the catalog may be wrong.
    has_lost_agent: bool,
}

/// The settings that the time limits of these clients assume. Snapshots are frequent, so that slow followers need one.
pub(crate) fn settings() -> Value {
    json!({
        "performance": { "raft_multiplier": 1 },
        "raft_snapshot_threshold": 64,
        "raft_trailing_logs": 16,
        "retry_interval": "5s",
        "retry_interval_wan": "5s",
    })
}

impl RandomClients {
    pub(crate) fn start(
        sim: &mut turmoil::Sim<'_>,
        topology: Topology,
        seed: u64,
        verdicts: Verdicts,
        journal: Journal,
    ) -> Self {
        let this = Self {
            topology: Rc::new(topology),
            forecast: FaultForecast::default(),
            key_oracle: KeyOracle::new(verdicts.clone()),
            verdicts,
            journal,
            rng: Rng::stream(seed, "services"),
            ready: Rc::default(),
            local_latency: Rc::default(),
            impaired: BTreeMap::new(),
            links: BTreeMap::new(),
            services: BTreeMap::new(),
            next_toggle: None,
            faulty_until: Duration::ZERO,
        };
        for (dc, name) in this.topology.datacenters.iter().enumerate() {
            let clients = SimClients {
                dc,
                topology: Rc::clone(&this.topology),
                seed,
                forecast: this.forecast.clone(),
                verdicts: this.verdicts.clone(),
                key_oracle: this.key_oracle.clone(),
                journal: this.journal.clone(),
                ready: Rc::clone(&this.ready),
                local_latency: Rc::clone(&this.local_latency),
            };
            sim.client(clients_name(name), clients.run());
        }
        this
    }

    /// Returns whether the clients of all datacenters have completed their start.
    pub(crate) fn follow_start(&mut self, now: Duration) -> bool {
        let (ready, count) = (self.ready.get(), self.topology.datacenters.len());
        if ready < count && now < START_MAX {
            return false;
        }
        self.verdicts.check("LV-2", ready == count, || {
            format!("{ready} datacenters are ready after {START_MAX:?}")
        });
        for dc in 0..count {
            self.forecast.set_working(dc, now);
            for other in (0..count).filter(|it| *it != dc) {
                self.forecast.set_reachable(dc, other, now);
                self.links.insert((dc, other), Some(true));
            }
            for agent in 0..self.topology.agents(dc).count() {
                self.forecast.set_service(port(dc, agent), true, now);
                self.services.insert(port(dc, agent), true);
            }
        }
        self.next_toggle = Some(now + self.rng.up_to(TOGGLE_PAUSE_MAX));
        true
    }

    /// Updates the forecast after a change of the conditions.
    pub(crate) fn follow(&mut self, now: Duration, conditions: &Conditions, has_fault: bool) {
        if has_fault || self.faulty_until == Duration::MAX {
            self.faulty_until = if has_fault { Duration::MAX } else { now + RECOVERY_TIME };
        }
        if self.next_toggle.is_none() {
            return;
        }
        for dc in 0..self.topology.datacenters.len() {
            self.follow_datacenter(dc, now, conditions);
        }
        for (&(from, to), known) in &mut self.links {
            let is_impaired = self.impaired.contains_key(&from) || self.impaired.contains_key(&to);
            let reaches =
                reaches(&self.topology, from, to, conditions).filter(|it| !it || !is_impaired);
            if reaches != std::mem::replace(known, reaches) {
                match reaches {
                    Some(true) => self.forecast.set_reachable(from, to, now + RECONNECT_MAX),
                    Some(false) => self.forecast.set_unreachable(from, to, now),
                    None => self.forecast.set_uncertain(from, to),
                }
            }
        }
    }

    /// Now and then makes a random service fail, or pass again.
    pub(crate) fn advance(&mut self, now: Duration, hosts: &[Host]) {
        self.forecast.set_faulty(now < self.faulty_until);
        if self.next_toggle.is_none_or(|it| now < it) {
            return;
        }
        self.next_toggle = Some(now + self.rng.up_to(TOGGLE_PAUSE_MAX));
        let dc = self.rng.below(self.topology.datacenters.len() as u64) as Dc;
        let agent = self.rng.below(self.topology.agents(dc).count().max(1) as u64) as usize;
        let Some(host) = self.topology.agents(dc).nth(agent).map(|it| &hosts[it]) else { return };
        let (port, healthy) = (port(dc, agent), host.checks.is_broken());
        host.checks.set_broken(!healthy);
        self.services.insert(port, healthy);
        self.forecast.set_service(
            port,
            healthy,
            self.forecast.service_since(port).max(now + CHECK_MAX),
        );
        let text = format!(
            "the service of {} {} its check",
            host.name,
            if healthy { "passes" } else { "fails" }
        );
        self.journal.note(now, None, WORLD, "check", text);
    }

    pub(crate) fn begin_burst(&self, now: Duration) {
        self.forecast.set_burst(now);
    }

    pub(crate) fn begin_final_checks(&self, now: Duration) {
        self.local_latency.borrow_mut().check(&self.verdicts);
        self.forecast.set_healed(now);
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.key_oracle.acknowledged()
    }

    fn follow_datacenter(&mut self, dc: Dc, now: Duration, conditions: &Conditions) {
        let (topology, machines) = (&self.topology, self.topology.of(dc));
        let is_stopped = |it: usize| conditions.stopped.contains(&it);
        machines
            .clone()
            .for_each(|it| self.forecast.set_excluded(topology.name(it), is_stopped(it)));
        self.forecast.set_down(dc, machines.clone().all(is_stopped));
        let is_sound = |one, other| {
            conditions.connects(one, other) && !conditions.round_trips.contains_key(&(one, other))
        };
        let has_fault =
            !machines.clone().all(|one| machines.clone().all(|other| is_sound(one, other)));
        // A restarted server knows only the datacenters that it has reached since.
        let mut others = (0..topology.datacenters.len()).filter(|it| *it != dc);
        let lacks_others = self.impaired.get(&dc).is_some_and(|it| it.has_restart)
            && others.any(|it| reaches(topology, dc, it, conditions) != Some(true));
        if has_fault || lacks_others {
            self.forecast.set_impaired(dc);
            let damage = self.impaired.entry(dc).or_default();
            damage.has_restart |= machines.clone().any(is_stopped);
            damage.has_lost_agent |=
                topology.agents(dc).any(|it| !reaches_quorum(topology, it, conditions));
        } else if let Some(damage) = self.impaired.remove(&dc) {
            self.forecast.set_working(
                dc,
                now + if damage.has_restart { RESTART_MAX } else { RECONNECT_MAX },
            );
            for agent in (0..topology.agents(dc).count()).filter(|_| damage.has_lost_agent) {
                self.forecast.set_service(
                    port(dc, agent),
                    self.services[&port(dc, agent)],
                    now + CATALOG_MAX,
                );
            }
        }
    }
}

/// Whether the servers of two datacenters reach each other. `None`: some do.
fn reaches(topology: &Topology, one: Dc, other: Dc, conditions: &Conditions) -> Option<bool> {
    let pairs =
        topology.servers(one).flat_map(|from| topology.servers(other).map(move |to| (from, to)));
    let mut links = pairs.map(|(from, to)| conditions.connects(from, to));
    let first = links.next()?;
    links.all(|it| it == first).then_some(first)
}

fn reaches_quorum(topology: &Topology, agent: usize, conditions: &Conditions) -> bool {
    let servers = topology.servers(topology.machines[agent].datacenter);
    let peers = |server| servers.clone().filter(|it| conditions.connects(server, *it)).count();
    servers
        .clone()
        .any(|it| conditions.connects(agent, it) && servers.clone().count() < 2 * peers(it))
}

/// How long it may take until all datacenters reach each other for the first time.
const START_MAX: Duration = Duration::from_secs(60);

/// The time without faults before the final checks.
pub(crate) const RECOVERY_TIME: Duration = Duration::from_secs(14);

/// How long it may take after a fault until requests between datacenters work. Broken connections are
/// detected within two seconds and redialled every second. Servers that are seen as failed are still
/// tried, after all others.
const RECONNECT_MAX: Duration = Duration::from_secs(10);

/// How long a datacenter takes to restart, and until its catalog is correct.
const RESTART_MAX: Duration = Duration::from_secs(12);
const CATALOG_MAX: Duration = Duration::from_secs(40);

/// How long it may take until clients must see a changed service.
const CHECK_MAX: Duration = Duration::from_secs(5);

/// The longest time between two changes of services.
const TOGGLE_PAUSE_MAX: Duration = Duration::from_secs(20);
