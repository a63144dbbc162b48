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
use super::journal::Journal;
use super::key_oracle::KeyOracle;
use super::local_latency::LocalLatency;
use super::scenario::{Fault, Step};
use super::verdict::{Verdicts, Violation};
use super::{
    AgentMessage, DATACENTERS, Progress, Run, Size, agent_name, clients_name, dc_name, port,
    server_name,
};
use crate::turmoil::host::{Host, RPC_PORT, WAN_PORT, access};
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
    key_oracle: KeyOracle,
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
    progress: &'a mut dyn FnMut(Progress<'_>),
}

/// Runs `plan`. All violations are in the verdicts, and so are panics.
pub(super) fn run(
    seed: u64,
    size: Size,
    (plan, rng): (&[Step], Rng),
    tap: &Tap,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Run {
    let journal = Journal::default();
    let _agent_log = tracing::dispatcher::set_default(&AgentLog::dispatch(journal.clone()));
    let mut world = World::build(seed, size, rng, (journal, tap), progress);
    world.expected += plan.iter().map(|it| it.length + CALM_AFTER_FAULT).sum::<Duration>();
    if let Err(panicked) = panic::catch_unwind(AssertUnwindSafe(|| world.run_plan(plan))) {
        let text = panicked.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panicked.downcast_ref::<&str>().map(|it| (*it).to_owned()));
        world.verdicts.check("panic", false, || text.unwrap_or_default());
    }
    let World { sim, hosts, verdicts, key_oracle, journal, .. } = world;
    verdicts.check("panic", true, String::new);
    for Violation { id, at, text } in verdicts.violations() {
        journal.note(at, None, WORLD, "violated", format!("{id}: {text}"));
    }
    let place = |dc: Dc| {
        let agents = hosts[dc].iter().map(|it| it.name.clone());
        (dc_name(dc), agents.chain([clients_name(dc)]).collect())
    };
    let places: Vec<(_, Vec<_>)> = (0..DATACENTERS).map(place).collect();
    let addresses = places.iter().flat_map(|it| &it.1).map(|it| sim.lookup(it.as_str()));
    let messages = agent_messages(&tap.messages(), &addresses.zip(0..).collect(), size);
    let acknowledged = key_oracle.acknowledged();
    Run { verdicts, journal, places, messages, elapsed: sim.elapsed(), acknowledged }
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

impl<'a> World<'a> {
    fn build(
        seed: u64,
        size: Size,
        mut rng: Rng,
        (journal, tap): (Journal, &Tap),
        progress: &'a mut dyn FnMut(Progress<'_>),
    ) -> Self {
        let mut sim = network(seed, RUN_MAX, LAN_LATENCY_MAX).tick_duration(TICK).build();
        let hosts: Vec<Vec<_>> = (0..DATACENTERS).map(|dc| hosts(dc, size, (seed, tap))).collect();
        for host in hosts.iter().flatten() {
            let running = host.clone();
            sim.host(host.name.as_str(), move || running.clone().run_with(access(seed)));
        }
        let (forecast, ready, local_latency) =
            (FaultForecast::default(), Rc::default(), Rc::default());
        let verdicts = Verdicts::default();
        let key_oracle = KeyOracle::new(verdicts.clone());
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
            sim.client(clients_name(dc), clients.run());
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
            verdicts,
            key_oracle,
            journal,
            rng,
            ready,
            local_latency,
            latencies,
            expected: START_MAX / 4 + END_MAX / 2,
            steps: 0,
            reported: 0,
            progress,
        };
        world.restore_latencies();
        world
    }

    /// Starts the datacenters, runs `plan`, and waits for the final checks of the clients. Returns `None` as soon as
    /// the run is over.
    fn run_plan(&mut self, plan: &[Step]) -> Option<()> {
        while self.ready.get() < DATACENTERS && self.sim.elapsed() < START_MAX {
            self.run_for(Duration::from_millis(100))?;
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
        self.run_for(CALM_AT_START)?;
        plan.iter().try_for_each(|it| self.run_fault(it))?;
        self.local_latency.borrow_mut().check(&self.verdicts);
        self.note("healed", "all faults have ended".into());
        self.forecast.set_healed(self.sim.elapsed());
        self.run_for(END_MAX)?;
        self.verdicts.check("BQ-4", false, || "the final checks of the clients do not end".into());
        None
    }

    fn run_for(&mut self, time: Duration) -> Option<()> {
        self.run_until(self.sim.elapsed() + time)
    }

    /// Runs the simulation until `end`. Returns `None` if the run is over: all clients have finished, or there is a
    /// violation.
    fn run_until(&mut self, end: Duration) -> Option<()> {
        while self.sim.elapsed() < end {
            let step = self.sim.step();
            let over =
                step.map_err(|it| self.verdicts.check("panic", false, || it.to_string())).ok()?;
            self.verdicts.at(self.sim.elapsed());
            self.steps += 1;
            if self.steps.is_multiple_of(REPORT_INTERVAL) || over {
                let events = self.journal.events(self.reported);
                self.reported += events.len();
                let (elapsed, expected) = (self.sim.elapsed(), self.expected);
                (self.progress)(Progress { elapsed, expected, events: &events });
            }
            if over || self.verdicts.are_broken() {
                return None;
            }
        }
        Some(())
    }

    /// Runs one step of the plan, and leaves time to recover. Returns `None` if the run is over.
    fn run_fault(&mut self, Step { fault, length }: &Step) -> Option<()> {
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
                self.run_until(at.min(end))?;
            }
        } else if matches!(fault, Fault::Restart(_)) {
            let down = self.rng.up_to(Duration::from_secs(2));
            self.run_for(down)?;
            self.end_fault(fault, &affected);
            return self.run_until(end);
        } else {
            let half = self.rng.up_to(*length / 2);
            self.run_for(half)?;
            self.toggle_service();
            self.run_until(end)?;
        }
        self.end_fault(fault, &affected);
        self.toggle_service();
        self.run_for(CALM_AFTER_FAULT)?;
        self.forecast.set_faulty(false);
        Some(())
    }

    /// Begins a fault. Returns the hosts that it has switched off or isolated.
    fn begin_fault(&mut self, fault: &Fault) -> Vec<Host> {
        match fault {
            Fault::Calm => {}
            Fault::Flap(one, other) => {
                self.forecast.set_uncertain(*one, *other);
                self.forecast.set_uncertain(*other, *one);
            }
            Fault::Burst => self.forecast.set_burst(self.sim.elapsed()),
            Fault::Isolate(dc) => {
                others(*dc).for_each(|it| self.link(*dc, it, false));
                self.set_dc_unreachable(*dc);
            }
            Fault::OneWay { dc, outgoing } => {
                self.one_way(*dc, *outgoing)
                    .for_each(|(from, to)| self.sim.partition_oneway(from, to));
                self.set_dc_unreachable(*dc);
            }
            Fault::PowerOff(dc) => {
                self.forecast.set_down(*dc, true);
                self.forecast.set_impaired(*dc);
                self.set_dc_unreachable(*dc);
                return self.power_off(self.hosts[*dc].clone());
            }
            Fault::IsolateLeaders => {
                let leaders = self.hosts.iter().flatten().filter(|it| it.agent.leads());
                let leaders: Vec<Host> = leaders.cloned().collect();
                self.set_all_uncertain();
                self.set_excluded(&leaders, true);
                self.isolate(&leaders, &self.hosts.concat(), true);
                return leaders;
            }
            Fault::Slow(latency) => {
                for (one, other, _) in &self.latencies {
                    self.set_latency(*one, *other, *latency);
                }
            }
            Fault::Split(dc) => {
                let mut minority = self.servers(*dc).to_vec();
                self.rng.shuffle(&mut minority);
                minority.truncate((self.size.servers - 1) / 2);
                self.set_dc_uncertain(*dc);
                self.split(*dc, &minority, true);
                return minority;
            }
            Fault::Restart(server) => {
                self.set_all_uncertain();
                let affected: Vec<_> = self.hosts.iter().map(|it| it[*server].clone()).collect();
                self.set_excluded(&affected, true);
                return self.power_off(affected);
            }
        }
        Vec::new()
    }

    /// Ends a fault.
    fn end_fault(&mut self, fault: &Fault, affected: &[Host]) {
        self.note("heal", fault.to_string());
        let now = self.sim.elapsed();
        match fault {
            Fault::Calm | Fault::Burst => {}
            Fault::Slow(_) => self.restore_latencies(),
            Fault::Isolate(dc) => {
                others(*dc).for_each(|it| self.link(*dc, it, true));
                self.set_dc_reachable(*dc, now + RECONNECT_MAX);
            }
            Fault::OneWay { dc, outgoing } => {
                self.one_way(*dc, *outgoing)
                    .for_each(|(from, to)| self.sim.repair_oneway(from, to));
                self.set_dc_reachable(*dc, now + RECONNECT_MAX);
            }
            Fault::Flap(one, other) => {
                self.link(*one, *other, true);
                self.forecast.set_reachable(*one, *other, now + RECONNECT_MAX);
                self.forecast.set_reachable(*other, *one, now + RECONNECT_MAX);
            }
            Fault::PowerOff(dc) => {
                self.power_on(affected);
                self.forecast.set_down(*dc, false);
                self.forecast.set_working(*dc, now + RESTART_MAX);
                self.set_dc_reachable(*dc, now + RESTART_MAX);
                for agent in 0..self.size.agents {
                    let healthy = !self.hosts[*dc][self.size.servers + agent].checks.is_broken();
                    self.forecast.set_service(port(*dc, agent), healthy, now + CATALOG_MAX);
                }
            }
            Fault::IsolateLeaders => {
                self.isolate(affected, &self.hosts.concat(), false);
                self.set_excluded(affected, false);
                self.set_all_working(RECONNECT_MAX);
            }
            Fault::Split(dc) => {
                self.split(*dc, affected, false);
                self.forecast.set_working(*dc, now + RECONNECT_MAX);
                self.set_dc_reachable(*dc, now + RECONNECT_MAX);
            }
            Fault::Restart(_) => {
                self.power_on(affected);
                self.set_excluded(affected, false);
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

    /// Crashes these hosts, and returns them.
    fn power_off(&mut self, hosts: Vec<Host>) -> Vec<Host> {
        for host in &hosts {
            self.note_at(host, "off");
            host.crash(&mut self.sim);
        }
        hosts
    }

    fn power_on(&mut self, hosts: &[Host]) {
        for host in hosts {
            self.note_at(host, "on");
            self.sim.bounce(host.name.as_str());
        }
    }

    /// Connects the servers of two datacenters, or disconnects them.
    fn link(&self, one: Dc, other: Dc, connected: bool) {
        self.set_connected(self.servers(one), self.servers(other), connected);
    }

    /// Isolates a minority of the servers of `dc` from its other agents, or ends that.
    fn split(&self, dc: Dc, minority: &[Host], isolated: bool) {
        let mut others = self.hosts[dc].clone();
        others.retain(|it| minority.iter().all(|own| own.name != it.name));
        self.isolate(minority, &others, isolated);
    }

    fn isolate(&self, hosts: &[Host], others: &[Host], isolated: bool) {
        hosts.iter().for_each(|it| self.note_at(it, if isolated { "isolated" } else { "heard" }));
        self.set_connected(hosts, others, !isolated);
    }

    fn set_connected(&self, some: &[Host], others: &[Host], connected: bool) {
        for (one, other) in pairs(some, others) {
            if connected {
                self.sim.repair(one, other);
            } else {
                self.sim.partition(one, other);
            }
        }
    }

    /// Returns the servers of a datacenter. Client agents do not communicate with other datacenters.
    fn servers(&self, dc: Dc) -> &[Host] {
        &self.hosts[dc][..self.size.servers]
    }

    /// Returns the sender and the receiver of each link from `dc` to the other datacenters, or of each link to it.
    fn one_way(&self, dc: Dc, outgoing: bool) -> impl Iterator<Item = (&str, &str)> {
        let links = others(dc).flat_map(move |it| pairs(self.servers(dc), self.servers(it)));
        links.map(move |(own, other)| if outgoing { (own, other) } else { (other, own) })
    }

    fn restore_latencies(&self) {
        for (one, other, latency) in &self.latencies {
            self.set_latency(*one, *other, *latency);
        }
    }

    fn set_latency(&self, one: Dc, other: Dc, latency: Duration) {
        for (one, other) in pairs(self.servers(one), self.servers(other)) {
            self.sim.set_link_latency(one, other, latency);
        }
    }

    fn set_excluded(&self, hosts: &[Host], excluded: bool) {
        hosts.iter().for_each(|it| self.forecast.set_excluded(&it.name, excluded));
    }

    /// Records that `dc` and the other datacenters cannot get responses from each other.
    fn set_dc_unreachable(&self, dc: Dc) {
        for it in others(dc) {
            self.forecast.set_unreachable(dc, it, self.sim.elapsed());
            self.forecast.set_unreachable(it, dc, self.sim.elapsed());
        }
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

/// Returns the names of all pairs of different hosts from two groups.
fn pairs<'a>(some: &'a [Host], others: &'a [Host]) -> impl Iterator<Item = (&'a str, &'a str)> {
    let all =
        some.iter().flat_map(move |one| others.iter().map(|other| (&*one.name, &*other.name)));
    all.filter(|(one, other)| one != other)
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
