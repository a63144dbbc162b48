//! Runs the agents of a scenario in turmoil, and gives them the conditions of its timeline.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::panic::{self, AssertUnwindSafe};
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::Notify;
use tribune_agent::config::JoinSource;
use tribune_base::time::Duration;

use super::program::{Cluster, Endpoint, Programs, port};
use super::{Conditions, Mistake, Report, Role, Scenario, Timeline};
use crate::turmoil::client::TOKEN;
use crate::turmoil::dns_client::DNS_PORT;
use crate::turmoil::host::{HTTP_PORT, Host, Profile, RPC_PORT, WAN_PORT, access};
use crate::turmoil::links::Links;
use crate::turmoil::net::TurmoilNet;
use crate::turmoil::scenario::network;
use crate::turmoil::tap::Tap;
use crate::turmoil::wan::agent_log::AgentLog;
use crate::turmoil::wan::random_clients::RandomClients;
use crate::turmoil::wan::{AgentMessage, Progress, Run, Violation, WORLD, clients_name};

/// A running simulation.
struct World<'a> {
    sim: turmoil::Sim<'a>,
    scenario: Rc<Scenario>,
    timeline: Timeline,
    /// By machine.
    hosts: Vec<Host>,
    links: Links,
    conditions: Conditions,
    programs: Rc<Programs<TurmoilNet>>,
    /// Tells the programs that the timeline is over.
    has_ended: Rc<Notify>,
    random_clients: Option<RandomClients>,
    /// The simulated time at which the timeline began.
    origin: Duration,
    steps: u64,
    /// The number of events that were reported to the caller.
    reported: usize,
    progress: &'a mut dyn FnMut(Progress<'_>),
}

/// Runs a timeline of a scenario. Returns what its clients have seen, and all events. `tap` records the messages
/// between agents, and `progress` receives the events during the run. A panic counts as a violated invariant.
///
/// # Errors
///
/// The cluster did not form, or has refused something that the file asks for.
pub fn run(
    scenario: Rc<Scenario>,
    timeline: Timeline,
    tap: &Tap,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<(Report, Run), Mistake> {
    let mut world = World::build(scenario, timeline, tap, progress);
    let (journal, verdicts) = (world.programs.journal.clone(), world.programs.verdicts.clone());
    let _agent_log = tracing::dispatcher::set_default(&AgentLog::dispatch(journal.clone()));
    if let Err(panicked) = panic::catch_unwind(AssertUnwindSafe(|| world.run_to_end())) {
        let text = panicked.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panicked.downcast_ref::<&str>().map(|it| (*it).to_owned()));
        verdicts.check("panic", false, || text.unwrap_or_default());
    }
    world.programs.origin()?;
    verdicts.check("panic", true, String::new);
    for Violation { id, at, text } in verdicts.violations() {
        journal.note(at, None, WORLD, "violated", format!("{id}: {text}"));
    }
    let (places, elapsed) = (world.places(), world.sim.elapsed());
    let messages = world.messages(&places, tap);
    let acknowledged = world.random_clients.as_ref().map_or(0, RandomClients::acknowledged);
    let run = Run { verdicts, journal, places, messages, elapsed, acknowledged };
    Ok((world.programs.report(&world.timeline), run))
}

impl<'a> World<'a> {
    fn build(
        scenario: Rc<Scenario>,
        timeline: Timeline,
        tap: &Tap,
        progress: &'a mut dyn FnMut(Progress<'_>),
    ) -> Self {
        let (seed, links) = (timeline.seed, Links::default());
        let mut sim = network(seed, RUN_MAX, LAN_LATENCY_MAX).tick_duration(TICK).build();
        let (mut hosts, mut endpoints) = (Vec::new(), Vec::new());
        for (machine, settings) in scenario.settings.configs.iter().enumerate() {
            let host = host(&scenario, machine, seed, TurmoilNet::tapped(tap.clone()).over(&links));
            let (running, mut settings) = (host.clone(), settings.clone());
            settings.join.retry_join =
                host.retry_join().iter().cloned().map(JoinSource::Address).collect();
            if scenario.random_clients.is_some() {
                settings.acl = access(seed);
            }
            let profile = Profile { settings: Some(Arc::new(settings)), ..Profile::default() };
            sim.host(host.name.as_str(), move || running.clone().run_as(profile.clone()));
            let at = |port| SocketAddr::new(sim.lookup(host.name.as_str()), port);
            endpoints.push(Endpoint { http: at(HTTP_PORT), dns: at(DNS_PORT), check: None });
            hosts.push(host);
        }
        // No fault affects the links of this host, which stand for the loopback device of each machine.
        let net = TurmoilNet::default().over(&links).at(sim.lookup(PROGRAMS));
        let cluster =
            Cluster { net, endpoints, token: TOKEN.to_owned(), clock: crate::turmoil::now };
        let programs = Programs::new(Rc::clone(&scenario), cluster);
        programs.set_agents(hosts.iter().map(|it| it.agent.clone()).collect());
        let has_ended = Rc::new(Notify::new());
        if scenario.random_clients.is_none() {
            let (programs, has_ended) = (Rc::clone(&programs), Rc::clone(&has_ended));
            sim.client(PROGRAMS, async move {
                let audit = async {
                    has_ended.notified().await;
                    programs.audit().await;
                };
                tokio::select! {
                    biased;
                    () = Rc::clone(&programs).run() => {}
                    () = audit => {}
                }
                Ok(())
            });
        }
        let random_clients = scenario.random_clients.map(|_| {
            let (topology, journal) = (scenario.topology.clone(), programs.journal.clone());
            RandomClients::start(&mut sim, topology, seed, programs.verdicts.clone(), journal)
        });
        Self {
            sim,
            scenario,
            timeline,
            hosts,
            links,
            conditions: Conditions::default(),
            programs,
            has_ended,
            random_clients,
            origin: Duration::ZERO,
            steps: 0,
            reported: 0,
            progress,
        }
    }

    /// Returns `None` as soon as the run is over.
    fn run_to_end(&mut self) -> Option<()> {
        self.apply(self.timeline.without_faults(&self.scenario));
        while !self.has_started()? {
            self.step()?;
        }
        self.origin = self.sim.elapsed();
        self.note("ready", "all datacenters reach each other".into());
        let changes = self.timeline.changes();
        for &at in &changes {
            self.run_until(self.origin + at)?;
            self.change(at);
        }
        self.run_until(self.origin + self.timeline.length)?;
        if let Some(random) = self.scenario.random_clients {
            return self.finish_random_clients(random.has_burst);
        }
        let calm = self.timeline.length - changes.last().copied().unwrap_or_default();
        if ELECTION_MAX <= calm && self.conditions.stopped.is_empty() && self.has_healthy_links() {
            self.check_leaders();
        }
        self.run_until(self.sim.elapsed() + self.programs.timeout_max())?;
        self.has_ended.notify_one();
        while !self.step()? {}
        None
    }

    fn has_started(&mut self) -> Option<bool> {
        match &mut self.random_clients {
            Some(random) => Some(random.follow_start(self.sim.elapsed())),
            None => Some(self.programs.origin().ok()?.is_some()),
        }
    }

    /// Waits for the final checks of the random clients.
    fn finish_random_clients(&mut self, has_burst: bool) -> Option<()> {
        if has_burst {
            self.note("inject", BURST.into());
            self.random_clients.as_ref()?.begin_burst(self.sim.elapsed());
            self.run_until(self.sim.elapsed() + BURST_TIME)?;
            self.note("heal", BURST.into());
        }
        self.apply(self.timeline.without_faults(&self.scenario));
        self.note("healed", "all faults have ended".into());
        self.random_clients.as_ref()?.begin_final_checks(self.sim.elapsed());
        let deadline = self.sim.elapsed() + END_MAX;
        while !self.step()? && self.sim.elapsed() < deadline {}
        let have_ended = self.sim.elapsed() < deadline;
        self.programs
            .verdicts
            .check("BQ-4", have_ended, || "the final checks of the clients do not end".into());
        self.report_progress();
        None
    }

    fn run_until(&mut self, end: Duration) -> Option<()> {
        while self.sim.elapsed() < end {
            self.step()?;
            if let Some(random) = &mut self.random_clients {
                random.advance(self.sim.elapsed(), &self.hosts);
            }
        }
        Some(())
    }

    /// Returns whether all clients have finished, or `None` after a violation.
    fn step(&mut self) -> Option<bool> {
        let (step, verdicts) = (self.sim.step(), self.programs.verdicts.clone());
        let have_finished =
            step.map_err(|it| verdicts.check("panic", false, || it.to_string())).ok();
        verdicts.at(self.sim.elapsed());
        self.steps += 1;
        if self.steps.is_multiple_of(REPORT_INTERVAL) || verdicts.are_broken() {
            self.report_progress();
        }
        have_finished.filter(|_| !verdicts.are_broken())
    }

    fn report_progress(&mut self) {
        let events = self.programs.journal.events(self.reported);
        self.reported += events.len();
        let (elapsed, expected) =
            (self.sim.elapsed(), self.origin.max(START_TIME) + self.timeline.length);
        (self.progress)(Progress { elapsed, expected, events: &events });
    }

    /// Begins and ends the faults at this time of the timeline.
    fn change(&mut self, at: Duration) {
        let (topology, hosts) = (&self.scenario.topology, &self.hosts);
        let follows =
            |it: &usize| !hosts[*it].agent.leads() && !self.conditions.stopped.contains(it);
        let conditions = self.timeline.advance(&self.scenario, at, |role| match role {
            Role::Leader(datacenter) => {
                topology.servers(datacenter).find(|it| hosts[*it].agent.leads())
            }
            Role::Follower(datacenter) => topology.servers(datacenter).find(follows),
            Role::Holder(client) => self.programs.holder(client),
        });
        for step in &self.timeline.steps {
            if step.begin == at || step.end == at {
                self.note(if step.begin == at { "inject" } else { "heal" }, step.text.clone());
            } else if step.toggles.contains(&at) {
                self.note("flap", (if step.is_active(at) { "down" } else { "up" }).to_owned());
            }
        }
        self.apply(conditions);
    }

    fn apply(&mut self, new: Conditions) {
        let old = std::mem::take(&mut self.conditions);
        // First the links, so that they hold back what a machine sends as it loses power.
        self.set_links(&old, &new);
        for (machine, host) in self.hosts.iter().enumerate() {
            let note =
                |kind, now| self.programs.journal.note(now, None, &host.name, kind, String::new());
            match (old.stopped.contains(&machine), new.stopped.contains(&machine)) {
                (false, true) => {
                    note("off", self.sim.elapsed());
                    host.crash(&mut self.sim);
                }
                (true, false) => {
                    note("on", self.sim.elapsed());
                    self.sim.bounce(host.name.as_str());
                }
                (false, false) | (true, true) => {}
            }
            let is_isolated = self.is_isolated(&new, machine);
            if is_isolated != self.is_isolated(&old, machine) {
                note(if is_isolated { "isolated" } else { "heard" }, self.sim.elapsed());
            }
            let failing = new.failing.iter().filter(|it| it.1 == machine);
            host.checks.set_failing_ports(failing.map(|it| port(it.0, machine)).collect());
        }
        self.programs.set_conditions(&new);
        if let Some(random) = &mut self.random_clients {
            random.follow(
                self.sim.elapsed(),
                &new,
                new != self.timeline.without_faults(&self.scenario),
            );
        }
        self.conditions = new;
    }

    fn set_links(&self, old: &Conditions, new: &Conditions) {
        let ips: Vec<_> = self.hosts.iter().map(|it| self.sim.lookup(it.name.as_str())).collect();
        let (mut cut, mut latencies) = (BTreeSet::new(), BTreeMap::new());
        for (from, to) in (0..ips.len()).flat_map(|from| (0..ips.len()).map(move |to| (from, to))) {
            if from != to && !new.passes(from, to) {
                cut.insert((ips[from], ips[to]));
            }
            let round_trip = new.round_trips.get(&(from, to));
            let latency = round_trip.map_or(Duration::ZERO, |it| *it / 2);
            if round_trip != old.round_trips.get(&(from, to)) {
                self.sim.set_link_latency(ips[from], ips[to], latency.max(LAN_LATENCY_MAX));
            }
            latencies.extend(round_trip.map(|_| ((ips[from], ips[to]), latency)));
        }
        self.links.set(cut, new.stopped.iter().map(|it| ips[*it]).collect(), latencies);
    }

    /// Whether a machine is cut off from most others of its datacenter.
    fn is_isolated(&self, conditions: &Conditions, machine: usize) -> bool {
        let topology = &self.scenario.topology;
        let all = topology.of(topology.machines[machine].datacenter);
        let is_cut = |it: &usize| {
            conditions.cut.contains(&(machine, *it)) || conditions.cut.contains(&(*it, machine))
        };
        all.clone().count() <= 2 * all.filter(is_cut).count()
    }

    fn has_healthy_links(&self) -> bool {
        let usual = self.timeline.without_faults(&self.scenario);
        self.conditions.cut.is_empty() && self.conditions.round_trips == usual.round_trips
    }

    fn check_leaders(&self) {
        let topology = &self.scenario.topology;
        for (datacenter, name) in topology.datacenters.iter().enumerate() {
            let has_leader = topology.servers(datacenter).any(|it| self.hosts[it].agent.leads());
            self.programs.verdicts.check("LV-1", has_leader, || format!("{name} has none"));
        }
    }

    fn note(&self, kind: &'static str, text: String) {
        self.programs.journal.note(self.sim.elapsed(), None, WORLD, kind, text);
    }

    /// The names of the agents and of the clients of each datacenter.
    fn places(&self) -> Vec<(String, Vec<String>)> {
        let (topology, mut places) = (&self.scenario.topology, Vec::new());
        for (datacenter, name) in topology.datacenters.iter().enumerate() {
            let agents = topology.of(datacenter).map(|it| topology.name(it).to_owned());
            places.push((name.clone(), agents.chain([clients_name(name)]).collect()));
        }
        places
    }

    /// Converts the recorded messages from addresses to the numbers of places.
    fn messages(&self, places: &[(String, Vec<String>)], tap: &Tap) -> Vec<AgentMessage> {
        let mut by_address = BTreeMap::<IpAddr, (usize, &str)>::new();
        for (datacenter, names) in places {
            for name in names {
                by_address.insert(self.sim.lookup(name.as_str()), (by_address.len(), datacenter));
            }
        }
        let mut all = Vec::new();
        for it in tap.messages() {
            let (Some(from), Some(to)) = (by_address.get(&it.from), by_address.get(&it.to.ip()))
            else {
                continue;
            };
            let channel = match it.to.port() {
                WAN_PORT => 3,
                _ if from.1 != to.1 => 1,
                RPC_PORT => 0,
                _ => 2,
            };
            all.push(AgentMessage {
                from: from.0,
                to: to.0,
                sent: it.sent,
                arrived: it.arrived,
                channel,
            });
        }
        all
    }
}

fn host(scenario: &Scenario, machine: usize, seed: u64, net: TurmoilNet) -> Host {
    let (topology, own) = (&scenario.topology, &scenario.topology.machines[machine]);
    let servers = topology.machines.iter().filter(|it| it.is_server);
    let remote = servers.clone().filter(|it| own.is_server && it.datacenter != own.datacenter);
    Host {
        datacenter: topology.datacenters[own.datacenter].clone(),
        servers: servers
            .filter(|it| it.datacenter == own.datacenter)
            .map(|it| it.name.clone())
            .collect(),
        wan_servers: remote.map(|it| it.name.clone()).collect(),
        client: !own.is_server,
        net,
        ..Host::new(own.name.clone(), seed)
    }
}

/// The host that runs all programs.
const PROGRAMS: &str = "programs";

/// The step of simulated time. The cost of a run is mostly proportional to the number of steps and
/// hosts.
const TICK: Duration = Duration::from_millis(5);

/// The maximum latency of links within a datacenter.
const LAN_LATENCY_MAX: Duration = Duration::from_millis(4);

/// How long the start of the cluster usually takes, for the progress.
const START_TIME: Duration = Duration::from_secs(10);

/// How long after the last fault each datacenter must have a leader: three of the longest election timeouts.
const ELECTION_MAX: Duration = Duration::from_secs(30);

const BURST: &str = "many clients send requests at once";
const BURST_TIME: Duration = Duration::from_secs(8);

/// How long the final checks of the random clients may take.
const END_MAX: Duration = Duration::from_secs(130);

/// The limit of simulated time, which no run reaches.
const RUN_MAX: Duration = Duration::from_hours(2);

/// The number of steps between two progress reports.
const REPORT_INTERVAL: u64 = 20;
