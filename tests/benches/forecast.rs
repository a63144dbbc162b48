//! Runs the examples of `sim/scenarios` with real processes in network namespaces, and compares what their clients see
//! with the simulation. It needs root. Arguments select examples. The exit code is 1 if a forecast is wrong.
//! `TRIBUNE_ROUNDS` is the number of seeds.
//!
//! It needs `--profile sim`.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::process::ExitCode;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use std::{env, fs};

use tokio::net::TcpListener;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::sleep;
use tribune_io::net::TokioNet;
use tribune_sim::scenario::{
    self, Cluster, Conditions, Endpoint, Kind, Period, Programs, Report, Role, Scenario, Timeline,
};
use tribune_sim::turmoil::tap::Tap;
use tribune_tests::agent::{Agent, eventually, root};
use tribune_tests::federation::ROOT;
use tribune_tests::network::Network;

/// The agents of a scenario, each in its namespace. Their links have no latency, and no check of a running agent fails.
struct Machines {
    scenario: Rc<Scenario>,
    agents: Vec<Agent>,
    network: Network,
    conditions: Conditions,
}

fn main() -> ExitCode {
    let wanted: Vec<_> = env::args().skip(1).filter(|it| !it.starts_with('-')).collect();
    let mut all_agree = true;
    for name in
        ["zone-loss", "failover", "lock", "replicated-keys", "three-or-five", "primary-loss"]
    {
        if wanted.is_empty() || wanted.iter().any(|it| it == name) {
            println!("{name}");
            all_agree &= compare(name);
        }
    }
    if all_agree { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the longest trouble of each kind that each client has had, and returns whether the simulation agrees.
fn compare(name: &str) -> bool {
    let text = fs::read_to_string(root().join(format!("sim/scenarios/{name}.hcl"))).unwrap();
    let scenario = Rc::new(Scenario::parse(&text).unwrap());
    let timeline = Timeline::draw(&scenario, 0);
    let mut forecasts = Vec::new();
    for seed in 0..env::var("TRIBUNE_ROUNDS").map_or(SEEDS, |it| it.parse().unwrap()) {
        // The faults keep their times, and all else follows the seed.
        let mut timeline = timeline.clone();
        timeline.seed = seed;
        let run = scenario::run(Rc::clone(&scenario), timeline, &Tap::default(), &mut |_| {});
        forecasts.push(run.unwrap().0);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let real = LocalSet::new().block_on(&runtime, Machines::start(&scenario).run(timeline));

    let mut all_agree = real.breaks_no_invariant();
    for (client, name) in scenario.client_names().enumerate() {
        for kind in Kind::TROUBLES {
            let simulated = forecasts.iter().map(|it| longest(it, client, kind));
            let (least, most) = (simulated.clone().min().unwrap(), simulated.max().unwrap());
            let seen = longest(&real, client, kind);
            if seen.is_zero() && most.is_zero() {
                continue;
            }
            let has_same_trouble =
                if seen.is_zero() { least < BRIEF } else { !most.is_zero() || seen < BRIEF };
            let agrees = has_same_trouble && least <= seen + MARGIN && seen <= most + MARGIN;
            let verdict = if agrees { "" } else { "  WRONG" };
            println!(
                "  {name}, {kind:?}: {seen:.1?}, simulated {least:.1?} to {most:.1?}{verdict}"
            );
            all_agree &= agrees;
        }
    }
    let (seen, simulated) = (real.lost_kinds(), forecasts[0].lost_kinds());
    if !seen.is_empty() || !simulated.is_empty() {
        let agrees = forecasts.iter().any(|it| it.lost_kinds() == seen);
        let verdict = if agrees { "" } else { "  WRONG" };
        println!("  listed as lost: {seen:?}, simulated {simulated:?}{verdict}");
        all_agree &= agrees;
    }
    all_agree
}

fn longest(report: &Report, client: usize, kind: Kind) -> Duration {
    let periods = report.rows.iter().filter(|it| it.client == client).flat_map(|it| &it.periods);
    periods.filter(|it| it.kind == kind).map(Period::length).max().unwrap_or_default()
}

impl Machines {
    fn start(scenario: &Rc<Scenario>) -> Self {
        let machines = &scenario.topology.machines;
        let network = Network::create(machines.len() as u8);
        let mut agents = Vec::new();
        for (number, place) in network.places.iter().enumerate() {
            let bind = format!("-bind={}", place.ip);
            let mut agent = Agent::prepare_at(place.clone(), &machines[number].name, &[&bind]);
            let fragments = &scenario.settings.fragments[number];
            agent.arguments.extend(fragments.iter().map(|it| format!("-hcl={it}")));
            agents.push(agent);
        }
        for (own, machine) in machines.iter().enumerate() {
            for (other, server) in machines.iter().enumerate().filter(|it| it.1.is_server) {
                let Agent { lan, wan, .. } = agents[other];
                if server.datacenter == machine.datacenter {
                    agents[own].add_argument(format!("-retry-join={lan}"));
                } else if machine.is_server {
                    agents[own].add_argument(format!("-retry-join-wan={wan}"));
                }
            }
        }
        let conditions = Conditions::default();
        let mut this = Self { scenario: Rc::clone(scenario), agents, network, conditions };
        if scenario.settings.is_secure {
            this.start_secure();
        } else {
            this.agents.iter_mut().for_each(Agent::spawn);
        }
        this
    }

    /// All datacenters share the cluster key. As in the simulation, the management token also serves for replication.
    fn start_secure(&mut self) {
        let topology = &self.scenario.topology;
        let key = self.agents[0].dir().join("key");
        fs::write(&key, self.agents[0].run(&["keygen"])).unwrap();
        let tokens = format!("initial_management = {ROOT:?}, replication = {ROOT:?}");
        for (server, _) in
            self.agents.iter_mut().zip(&topology.machines).filter(|it| it.1.is_server)
        {
            server.add_argument("-secure");
            server.add_argument(format!("-cluster-key-file={}", key.display()));
            server.add_argument(format!("-hcl=acl {{ tokens {{ {tokens} }} }}"));
            server.token = Some(ROOT.to_owned());
            server.use_https();
            server.spawn();
        }
        for (number, machine) in topology.machines.iter().enumerate().filter(|it| !it.1.is_server) {
            let server = &self.agents[topology.servers(machine.datacenter).next().unwrap()];
            let mut invitation = Vec::new();
            eventually("the cluster issues join tokens", || {
                invitation = server.cli(&["join-token", "create"]).stdout;
                !invitation.is_empty()
            });
            let (invitation, client) =
                (String::from_utf8(invitation).unwrap(), &mut self.agents[number]);
            client.add_argument(format!("-join-token={}", invitation.trim()));
            client.add_argument(format!("-hcl=acl {{ tokens {{ dns = {ROOT:?} }} }}"));
            client.use_https();
            client.spawn();
        }
    }

    async fn run(mut self, mut timeline: Timeline) -> Report {
        // It stands for all instances. No cut affects the address of the bridge.
        let instance = TcpListener::bind((Network::BRIDGE, 0)).await.unwrap();
        let check = instance.local_addr().ok();
        spawn_local(async move { while instance.accept().await.is_ok() {} });
        let endpoint = |it: &Agent| Endpoint { http: it.http, dns: it.dns, check };
        let endpoints = self.agents.iter().map(endpoint).collect();
        let token = self.agents[0].token.clone().unwrap_or_default();
        let cluster = Cluster { net: TokioNet, endpoints, token, clock: now };
        let programs = Programs::new(Rc::clone(&self.scenario), cluster);
        spawn_local(Rc::clone(&programs).run());
        let origin = loop {
            match programs.origin().unwrap() {
                Some(origin) => break origin,
                None => sleep(Duration::from_millis(50)).await,
            }
        };
        for at in timeline.changes() {
            sleep((origin + at).saturating_sub(now())).await;
            let conditions = timeline.advance(&self.scenario, at, |role| match role {
                Role::Leader(datacenter) => self.running_server(datacenter, true),
                Role::Follower(datacenter) => self.running_server(datacenter, false),
                Role::Holder(client) => programs.holder(client),
            });
            programs.set_conditions(&conditions);
            self.apply(conditions);
        }
        sleep((origin + timeline.length + programs.timeout_max()).saturating_sub(now())).await;
        programs.audit().await;
        programs.report(&timeline)
    }

    fn running_server(&self, datacenter: usize, leads: bool) -> Option<usize> {
        self.scenario.topology.servers(datacenter).find(|it| {
            let agent = &self.agents[*it];
            let leader = || agent.get("/v1/status/leader").json();
            agent.is_running() && (leader() == agent.server.to_string()) == leads
        })
    }

    fn apply(&mut self, new: Conditions) {
        let count = self.agents.len();
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            if from != to && new.passes(from, to) != self.conditions.passes(from, to) {
                let change = if new.passes(from, to) { Network::restore } else { Network::cut };
                change(&self.network, from, to);
            }
        }
        new.stopped.difference(&self.conditions.stopped).for_each(|it| self.agents[*it].kill());
        self.conditions.stopped.difference(&new.stopped).for_each(|it| self.agents[*it].spawn());
        self.conditions = new;
    }
}

fn now() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

const SEEDS: u64 = 10;

/// Shorter trouble depends on the moment of a single request, or on how fast a process starts.
const BRIEF: Duration = Duration::from_secs(1);

/// How far a real outage may be outside of the range of the seeds. A writer's outage grows in steps of its timeout of
/// two seconds, so the start of a real process can add a whole step.
const MARGIN: Duration = Duration::from_secs(3);
