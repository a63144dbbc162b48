//! Runs three datacenters in turmoil, and causes the faults of a scenario.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::panic::{self, AssertUnwindSafe};
use std::rc::Rc;

use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::agent_log::AgentLog;
use super::client::SimClients;
use super::forecast::{Dc, FaultForecast};
use super::journal::{Event, Journal};
use super::key_oracle::KeyOracle;
use super::local_latency::LocalLatency;
use super::scenario::{Fault, Step};
use super::verdict::{Verdicts, Violation};
use super::{
    AgentMessage, DATACENTERS, Progress, Run, Size, agent_name, dc_name, port, server_name,
};
use crate::turmoil::host::{Host, RPC_PORT, WAN_PORT};
use crate::turmoil::net::TurmoilNet;
use crate::turmoil::scenario::network;
use crate::turmoil::tap::{Message, Tap};

/// A running simulation.
struct World<'a> {
    sim: turmoil::Sim<'a>,
    /// The hosts by datacenter, servers first.
    hosts: Vec<Vec<Host>>,
    size: Size,
    forecast: FaultForecast,
    verdicts: Verdicts,
    journal: Journal,
    rng: Rng,
    ready: Rc<Cell<usize>>,
    local_latency: Rc<RefCell<LocalLatency>>,
    /// The normal latency of each link between datacenters.
    latencies: Vec<(Dc, Dc, Duration)>,
    expected: Duration,
    steps: u64,
    /// The number of events that were reported to the caller.
    reported: usize,
}

/// Runs `plan`. All violations are in the verdicts, and so are panics.
pub(super) fn run(
    seed: u64,
    size: Size,
    (plan, rng): (&[Step], Rng),
    tap: &Tap,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Run {
    let (verdicts, journal) = (Verdicts::default(), Journal::default());
    let key_oracle = KeyOracle::new(verdicts.clone());
    let (elapsed, addresses) = (Cell::new(Duration::ZERO), RefCell::default());
    let agent_log = AgentLog::dispatch(journal.clone());
    let simulate = AssertUnwindSafe(|| {
        tracing::dispatcher::with_default(&agent_log, || {
            let mut world = World::build(seed, size, rng, (&verdicts, &journal, &key_oracle, tap));
            *addresses.borrow_mut() = world.addresses();
            world.expected = START_MAX / 4 + END_MAX / 2;
            world.expected += plan.iter().map(|it| it.length + CALM_AFTER_FAULT).sum::<Duration>();
            let ended = world.run_plan(plan, progress, &elapsed);
            if let Err(error) = ended {
                verdicts.check("panic", false, || error.text);
            }
        });
    });
    if let Err(panicked) = panic::catch_unwind(simulate) {
        let text = panicked.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panicked.downcast_ref::<&str>().map(|it| (*it).to_owned()));
        verdicts.check("panic", false, || text.unwrap_or_default());
    }
    verdicts.check("panic", true, String::new);
    let place = |dc| {
        let servers = (0..size.servers).map(|it| server_name(dc, it));
        let agents = (0..size.agents).map(|it| agent_name(dc, it));
        let clients = [format!("{}-c", dc_name(dc))];
        (dc_name(dc), servers.chain(agents).chain(clients).collect())
    };
    let places = (0..DATACENTERS).map(place).collect();
    let messages = agent_messages(&tap.messages(), &addresses.into_inner(), size);
    let acknowledged = key_oracle.acknowledged();
    Run { verdicts, journal, places, messages, elapsed: elapsed.get(), acknowledged }
}

/// Converts recorded messages from addresses to the numbers of agents.
fn agent_messages(
    messages: &[Message],
    addresses: &BTreeMap<IpAddr, usize>,
    size: Size,
) -> Vec<AgentMessage> {
    let dc = |place: usize| place / (size.servers + size.agents + 1);
    let convert = |it: &Message| {
        let (from, to) = (*addresses.get(&it.from)?, *addresses.get(&it.to.ip())?);
        let channel = match it.to.port() {
            WAN_PORT => 3,
            _ if dc(from) != dc(to) => 1,
            RPC_PORT => 0,
            _ => 2,
        };
        Some(AgentMessage { from, to, sent: it.sent, arrived: it.arrived, channel })
    };
    messages.iter().filter_map(convert).collect()
}

impl World<'_> {
    fn build(
        seed: u64,
        size: Size,
        mut rng: Rng,
        (verdicts, journal, key_oracle, tap): (&Verdicts, &Journal, &KeyOracle, &Tap),
    ) -> Self {
        let mut sim = network(seed, RUN_MAX, LAN_LATENCY_MAX).tick_duration(TICK).build();
        let hosts: Vec<Vec<_>> = (0..DATACENTERS).map(|dc| hosts(dc, size, (seed, tap))).collect();
        for host in hosts.iter().flatten() {
            let running = host.clone();
            sim.host(host.name.as_str(), move || running.clone().run());
        }
        let (forecast, ready, local_latency) =
            (FaultForecast::default(), Rc::default(), Rc::default());
        for dc in 0..DATACENTERS {
            let clients = SimClients {
                dc,
                size,
                seed,
                forecast: forecast.clone(),
                verdicts: verdicts.clone(),
                key_oracle: key_oracle.clone(),
                journal: journal.clone(),
                ready: Rc::clone(&ready),
                local_latency: Rc::clone(&local_latency),
            };
            sim.client(format!("{}-c", dc_name(dc)), clients.run());
        }
        let pairs =
            (0..DATACENTERS).flat_map(|one| (one + 1..DATACENTERS).map(move |it| (one, it)));
        let latency = |(one, other)| (one, other, Duration::from_millis(5 + rng.below(60)));
        let latencies: Vec<_> = pairs.map(latency).collect();
        let world = Self {
            sim,
            hosts,
            size,
            forecast,
            verdicts: verdicts.clone(),
            journal: journal.clone(),
            rng,
            ready,
            local_latency,
            latencies,
            expected: Duration::ZERO,
            steps: 0,
            reported: 0,
        };
        world.restore_latencies();
        world
    }

    /// Returns the number of each agent, by address.
    fn addresses(&self) -> BTreeMap<IpAddr, usize> {
        let places = |dc: Dc| self.hosts[dc].iter().map(Some).chain([None]);
        let all = (0..DATACENTERS).flat_map(places).enumerate();
        let at = |(place, host): (usize, Option<&Host>)| {
            host.map(|it| (self.sim.lookup(it.name.as_str()), place))
        };
        all.filter_map(at).collect()
    }

    /// Starts the datacenters, runs `plan`, and waits for the final checks of the clients.
    fn run_plan(
        &mut self,
        plan: &[Step],
        progress: &mut dyn FnMut(Progress<'_>),
        elapsed: &Cell<Duration>,
    ) -> Result<(), Violation> {
        let mut until = |world: &mut Self, at: Duration| -> Result<bool, Violation> {
            while world.sim.elapsed() < at {
                let over = world.step(progress)?;
                elapsed.set(world.sim.elapsed());
                if over || world.verdicts.are_broken() {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        while self.ready.get() < DATACENTERS && self.sim.elapsed() < START_MAX {
            let at = self.sim.elapsed() + Duration::from_millis(100);
            until(self, at)?;
        }
        let ready = self.ready.get();
        self.verdicts.check("LV-2", ready == DATACENTERS, || {
            format!("{ready} datacenters are ready after {START_MAX:?}")
        });
        self.set_all_working(Duration::ZERO);
        for dc in 0..DATACENTERS {
            for agent in 0..self.size.agents {
                self.forecast.set_service(port(dc, agent), true, self.sim.elapsed());
            }
        }
        self.note("ready", "all datacenters reach each other".into());
        let at = self.sim.elapsed() + CALM_AT_START;
        let mut running = until(self, at)?;
        for step in plan {
            if !running {
                break;
            }
            running = self.run_fault(step, &mut until)?;
        }
        if running {
            self.local_latency.borrow_mut().check(&self.verdicts);
            self.note("healed", "all faults have ended".into());
            self.forecast.set_healed(self.sim.elapsed());
            let end = self.sim.elapsed() + END_MAX;
            if until(self, end)? {
                self.verdicts
                    .check("BQ-4", false, || "the final checks of the clients do not end".into());
            }
        }
        for Violation { id, at, text } in self.verdicts.violations() {
            self.journal.note(at, None, WORLD, "violated", format!("{id}: {text}"));
        }
        Ok(())
    }

    /// Runs one step of simulated time. Returns whether all clients have finished.
    fn step(&mut self, progress: &mut dyn FnMut(Progress<'_>)) -> Result<bool, Violation> {
        let over = self.sim.step().map_err(|error| Violation {
            id: "panic",
            at: self.sim.elapsed(),
            text: error.to_string(),
        })?;
        self.verdicts.at(self.sim.elapsed());
        self.steps += 1;
        if self.steps.is_multiple_of(REPORT_INTERVAL) || over {
            let events: Vec<Event> = self.journal.events(self.reported);
            self.reported += events.len();
            let (elapsed, expected) = (self.sim.elapsed(), self.expected);
            progress(Progress { elapsed, expected, events: &events });
        }
        Ok(over)
    }

    /// Runs one step of the plan, and leaves time to recover. Returns false if the run is over.
    fn run_fault(
        &mut self,
        step: &Step,
        until: &mut impl FnMut(&mut Self, Duration) -> Result<bool, Violation>,
    ) -> Result<bool, Violation> {
        let Step { fault, length } = step;
        let end = self.sim.elapsed() + *length;
        self.note("inject", fault.to_string());
        self.forecast.set_faulty(!matches!(fault, Fault::Calm | Fault::Burst));
        let affected = self.begin_fault(fault);
        if let Fault::Flap(one, other) = fault {
            let mut up = true;
            while self.sim.elapsed() < end {
                up = !up;
                self.note("flap", (if up { "up" } else { "down" }).to_owned());
                self.link(*one, *other, up);
                let at = self.sim.elapsed() + self.rng.up_to(Duration::from_secs(5));
                if !until(self, at.min(end))? {
                    return Ok(false);
                }
            }
        } else if matches!(fault, Fault::Restart(_)) {
            let at = self.sim.elapsed() + self.rng.up_to(Duration::from_secs(2));
            if !until(self, at)? {
                return Ok(false);
            }
        } else {
            let half = self.sim.elapsed() + self.rng.up_to(*length / 2);
            if !until(self, half)? {
                return Ok(false);
            }
            self.toggle_service();
        }
        if !matches!(fault, Fault::Restart(_)) && !until(self, end)? {
            return Ok(false);
        }
        self.note("heal", fault.to_string());
        self.end_fault(fault, &affected);
        if matches!(fault, Fault::Restart(_)) {
            return until(self, end);
        }
        self.toggle_service();
        let at = self.sim.elapsed() + CALM_AFTER_FAULT;
        let running = until(self, at)?;
        self.forecast.set_faulty(false);
        Ok(running)
    }

    /// Begins a fault. Returns the affected hosts, if they are not determined by `fault`.
    fn begin_fault(&mut self, fault: &Fault) -> Vec<Host> {
        let now = self.sim.elapsed();
        match fault {
            Fault::Calm => {}
            Fault::Flap(one, other) => {
                self.forecast.set_uncertain(*one, *other);
                self.forecast.set_uncertain(*other, *one);
            }
            Fault::Burst => self.forecast.set_burst(now),
            Fault::Isolate(dc) => {
                others(*dc).for_each(|it| {
                    self.link(*dc, it, false);
                    self.set_pair_unreachable(*dc, it);
                });
            }
            Fault::OneWay { dc, outgoing } => {
                for it in others(*dc) {
                    let (from, to) = if *outgoing { (*dc, it) } else { (it, *dc) };
                    for (from, to) in self.servers(from, to) {
                        self.sim.partition_oneway(from, to);
                    }
                    self.set_pair_unreachable(*dc, it);
                }
            }
            Fault::PowerOff(dc) => {
                self.forecast.set_down(*dc, true);
                self.forecast.set_impaired(*dc);
                others(*dc).for_each(|it| self.set_pair_unreachable(*dc, it));
                for host in self.hosts[*dc].clone() {
                    self.note_at(&host, "off");
                    host.crash(&mut self.sim);
                }
            }
            Fault::IsolateLeaders => {
                let leaders = self.hosts.iter().flatten().filter(|it| it.agent.leads());
                let leaders: Vec<Host> = leaders.cloned().collect();
                self.set_all_uncertain();
                for leader in &leaders {
                    self.note_at(leader, "isolated");
                    self.forecast.set_excluded(&leader.name, true);
                    self.isolate(leader, true);
                }
                return leaders;
            }
            Fault::Slow(latency) => {
                for (one, other, _) in self.latencies.clone() {
                    self.set_latency(one, other, *latency);
                }
            }
            Fault::Split(dc) => return self.split(*dc),
            Fault::Restart(server) => {
                self.set_all_uncertain();
                let affected: Vec<_> = self.hosts.iter().map(|it| it[*server].clone()).collect();
                for host in &affected {
                    self.forecast.set_excluded(&host.name, true);
                    self.note_at(host, "off");
                    host.crash(&mut self.sim);
                }
                return affected;
            }
        }
        Vec::new()
    }

    /// Isolates a minority of the servers of `dc` from its other agents.
    fn split(&mut self, dc: Dc) -> Vec<Host> {
        let mut servers: Vec<_> = self.hosts[dc][..self.size.servers].to_vec();
        self.rng.shuffle(&mut servers);
        servers.truncate((self.size.servers - 1) / 2);
        self.set_dc_uncertain(dc);
        for host in &servers {
            self.note_at(host, "isolated");
            self.set_split(dc, host, &servers, false);
        }
        servers
    }

    fn set_split(&self, dc: Dc, host: &Host, minority: &[Host], connected: bool) {
        let in_minority = |it: &&Host| minority.iter().any(|own| own.name == it.name);
        for other in self.hosts[dc].iter().filter(|it| !in_minority(it)) {
            self.set_connected(&host.name, &other.name, connected);
        }
    }

    /// Ends a fault.
    fn end_fault(&mut self, fault: &Fault, affected: &[Host]) {
        let now = self.sim.elapsed();
        match fault {
            Fault::Calm | Fault::Burst => {}
            Fault::Slow(_) => self.restore_latencies(),
            Fault::Isolate(dc) => {
                others(*dc).for_each(|it| self.link(*dc, it, true));
                self.set_dc_reachable(*dc, now + RECONNECT_MAX);
            }
            Fault::OneWay { dc, outgoing } => {
                for it in others(*dc) {
                    let (from, to) = if *outgoing { (*dc, it) } else { (it, *dc) };
                    for (from, to) in self.servers(from, to) {
                        self.sim.repair_oneway(from, to);
                    }
                }
                self.set_dc_reachable(*dc, now + RECONNECT_MAX);
            }
            Fault::Flap(one, other) => {
                self.link(*one, *other, true);
                self.forecast.set_reachable(*one, *other, now + RECONNECT_MAX);
                self.forecast.set_reachable(*other, *one, now + RECONNECT_MAX);
            }
            Fault::PowerOff(dc) => {
                for host in &self.hosts[*dc] {
                    self.note_at(host, "on");
                    self.sim.bounce(host.name.as_str());
                }
                self.forecast.set_down(*dc, false);
                self.forecast.set_working(*dc, now + RESTART_MAX);
                self.set_dc_reachable(*dc, now + RESTART_MAX);
                for agent in 0..self.size.agents {
                    let healthy = !self.hosts[*dc][self.size.servers + agent].checks.is_broken();
                    self.forecast.set_service(port(*dc, agent), healthy, now + CATALOG_MAX);
                }
            }
            Fault::IsolateLeaders => {
                for leader in affected {
                    self.note_at(leader, "heard");
                    self.isolate(leader, false);
                    self.forecast.set_excluded(&leader.name, false);
                }
                self.set_all_working(RECONNECT_MAX);
            }
            Fault::Split(dc) => {
                for host in affected {
                    self.note_at(host, "heard");
                    self.set_split(*dc, host, affected, true);
                }
                self.forecast.set_working(*dc, now + RECONNECT_MAX);
                self.set_dc_reachable(*dc, now + RECONNECT_MAX);
            }
            Fault::Restart(_) => {
                for host in affected {
                    self.note_at(host, "on");
                    self.sim.bounce(host.name.as_str());
                    self.forecast.set_excluded(&host.name, false);
                }
                self.set_all_working(RESTART_MAX);
            }
        }
    }

    /// Makes a random service fail, or pass again.
    fn toggle_service(&mut self) {
        let (dc, count) = (self.rng.below(DATACENTERS as u64) as Dc, self.size.agents);
        if count == 0 || self.forecast.is_down(dc) {
            return;
        }
        let agent = self.rng.below(count as u64) as usize;
        let host = &self.hosts[dc][self.size.servers + agent];
        let healthy = host.checks.is_broken();
        host.checks.set_broken(!healthy);
        let since =
            self.forecast.service_since(port(dc, agent)).max(self.sim.elapsed() + CHECK_MAX);
        self.forecast.set_service(port(dc, agent), healthy, since);
        let result = if healthy { "passes" } else { "fails" };
        let text = format!("the service of {} {result} its check", host.name);
        self.note("check", text);
    }

    /// Connects the servers of two datacenters, or disconnects them.
    fn link(&self, one: Dc, other: Dc, connected: bool) {
        for (one, other) in self.servers(one, other) {
            self.set_connected(one, other, connected);
        }
    }

    fn isolate(&self, host: &Host, isolated: bool) {
        for other in self.hosts.iter().flatten().filter(|it| it.name != host.name) {
            self.set_connected(&host.name, &other.name, !isolated);
        }
    }

    fn set_connected(&self, one: &str, other: &str, connected: bool) {
        if connected {
            self.sim.repair(one, other);
        } else {
            self.sim.partition(one, other);
        }
    }

    /// Returns all pairs of servers of two datacenters. Client agents do not communicate with other
    /// datacenters.
    fn servers(&self, one: Dc, other: Dc) -> Vec<(&str, &str)> {
        let servers = |dc: Dc| self.hosts[dc][..self.size.servers].iter();
        let pairs = servers(one).flat_map(|it| servers(other).map(move |other| (it, other)));
        pairs.map(|(one, other)| (one.name.as_str(), other.name.as_str())).collect()
    }

    fn restore_latencies(&self) {
        for (one, other, latency) in &self.latencies {
            self.set_latency(*one, *other, *latency);
        }
    }

    fn set_latency(&self, one: Dc, other: Dc, latency: Duration) {
        for (one, other) in self.servers(one, other) {
            self.sim.set_link_latency(one, other, latency);
        }
    }

    /// Records that two datacenters cannot get responses from each other.
    fn set_pair_unreachable(&self, one: Dc, other: Dc) {
        let now = self.sim.elapsed();
        self.forecast.set_unreachable(one, other, now);
        self.forecast.set_unreachable(other, one, now);
    }

    fn set_dc_reachable(&self, dc: Dc, since: Duration) {
        for it in others(dc) {
            self.forecast.set_reachable(dc, it, since);
            self.forecast.set_reachable(it, dc, since);
        }
    }

    fn set_dc_uncertain(&self, dc: Dc) {
        self.forecast.set_impaired(dc);
        for it in others(dc) {
            self.forecast.set_uncertain(dc, it);
            self.forecast.set_uncertain(it, dc);
        }
    }

    fn set_all_uncertain(&self) {
        (0..DATACENTERS).for_each(|it| self.set_dc_uncertain(it));
    }

    /// Records that all datacenters work and reach each other after this time.
    fn set_all_working(&self, after: Duration) {
        let since = self.sim.elapsed() + after;
        for dc in 0..DATACENTERS {
            self.forecast.set_working(dc, since);
            self.set_dc_reachable(dc, since);
        }
    }

    fn note_at(&self, host: &Host, kind: &'static str) {
        self.journal.note(self.sim.elapsed(), None, &host.name, kind, String::new());
    }

    fn note(&self, kind: &'static str, text: String) {
        self.journal.note(self.sim.elapsed(), None, WORLD, kind, text);
    }
}

fn hosts(dc: Dc, size: Size, (seed, tap): (u64, &Tap)) -> Vec<Host> {
    let servers = |dc: Dc| (0..size.servers).map(move |it| server_name(dc, it));
    let agents = (0..size.agents).map(|it| (agent_name(dc, it), true));
    let all = servers(dc).map(|it| (it, false)).chain(agents);
    let host = |(name, client): (String, bool)| Host {
        datacenter: dc_name(dc),
        servers: servers(dc).collect(),
        wan_servers: if client { Vec::new() } else { others(dc).flat_map(servers).collect() },
        client,
        write_max: WRITE_MAX,
        net: TurmoilNet::tapped(tap.clone()),
        ..Host::new(name, seed)
    };
    all.map(host).collect()
}

fn others(dc: Dc) -> impl Iterator<Item = Dc> {
    (0..DATACENTERS).filter(move |it| *it != dc)
}

/// The name in the journal for events that concern all datacenters.
pub(super) const WORLD: &str = "world";

/// The step of simulated time. The cost of a run is mostly proportional to the number of steps and
/// hosts.
const TICK: Duration = Duration::from_millis(5);

/// The maximum latency of links within a datacenter.
const LAN_LATENCY_MAX: Duration = Duration::from_millis(4);

/// How long a write may wait for a quorum.
const WRITE_MAX: Duration = Duration::from_secs(8);

/// How long it may take until all datacenters reach each other for the first time.
const START_MAX: Duration = Duration::from_secs(60);

/// The time without faults at the start, and after each fault.
const CALM_AT_START: Duration = Duration::from_secs(4);
const CALM_AFTER_FAULT: Duration = Duration::from_secs(14);

/// How long it may take after a fault until requests between datacenters work. Broken connections are
/// detected within two seconds and redialled every second. Servers that are seen as failed are still
/// tried, after all others.
const RECONNECT_MAX: Duration = Duration::from_secs(10);

/// How long a datacenter takes to restart, and until its catalog is correct.
const RESTART_MAX: Duration = Duration::from_secs(12);
const CATALOG_MAX: Duration = Duration::from_secs(40);

/// How long it may take until clients must see a changed service.
const CHECK_MAX: Duration = Duration::from_secs(5);

/// How long the final checks may take.
const END_MAX: Duration = Duration::from_secs(130);

/// The limit of simulated time, which no run reaches.
const RUN_MAX: Duration = Duration::from_secs(1_200);

/// The number of steps between two progress reports.
const REPORT_INTERVAL: u64 = 20;

#[test]
fn servers_know_the_servers_of_other_datacenters() {
    let hosts = hosts(1, Size { servers: 2, agents: 1 }, (7, &Tap::default()));
    let names: Vec<_> = hosts.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["dc2-n1", "dc2-n2", "dc2-a1"]);
    assert_eq!(hosts[0].wan_servers, ["dc1-n1", "dc1-n2", "dc3-n1", "dc3-n2"]);
    assert!(hosts[2].client && hosts[2].wan_servers.is_empty());
}
