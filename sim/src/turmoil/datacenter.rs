//! A scenario with a datacenter of three servers and five client agents, which have a service each. An
//! agent crashes or is isolated, a service fails, or the leader crashes. Clients ask all agents for the
//! healthy services, over HTTP and DNS. The responses must be correct after a time for detecting each
//! fault, and until the next one. Every second seed has access control.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::client;
use super::dns_client;
use super::fault::{LATENCY_MAX, name};
use super::host::{Host, RPC_PORT, access};
use super::scenario::{Outcome, network, run_for};
use super::trace::Trace;

/// A fault in the datacenter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Fault {
    /// A client agent crashes and restarts.
    Crash(usize),
    /// A client agent is isolated from all other agents.
    Isolate(usize),
    /// The service of a client agent fails.
    FailCheck(usize),
    /// The leader crashes.
    CrashLeader,
}

/// The correct responses at this time.
#[derive(Debug, Default)]
struct Expected {
    /// Increases with each change of `healthy`.
    epoch: u64,
    /// Whether the service of each client agent is healthy, by agent. Services whose state is uncertain
    /// are missing.
    healthy: BTreeMap<usize, bool>,
    /// The host that is down. Clients send no requests to it.
    down: Option<usize>,
    /// A client agent that reaches no server. Its DNS keeps the services that it knows, and its own.
    cut_off: Option<usize>,
    /// The number of the leader, as clients last saw it.
    leader: Option<usize>,
    /// The number of checked responses.
    answers: u64,
}

impl Expected {
    /// Begins a new epoch, and returns `healthy`.
    const fn change(&mut self) -> &mut BTreeMap<usize, bool> {
        self.epoch += 1;
        &mut self.healthy
    }

    /// Checks a response, unless the expected services have changed since the request. `viewer` is the client agent
    /// whose view may have answered.
    fn check_ports(&mut self, epoch: u64, viewer: Option<usize>, request: &str, ports: &[u16]) {
        if self.epoch != epoch {
            return;
        }
        self.answers += 1;
        let is_listed = |agent: usize| ports.contains(&(PORT + agent as u16));
        let cut_off = self.cut_off.filter(|it| viewer == Some(*it));
        // Only a server can tell the agent that the others have given it up.
        for (agent, healthy) in self.healthy.iter().filter(|it| Some(*it.0) != cut_off) {
            assert_eq!(
                is_listed(*agent),
                *healthy,
                "{request}: agent {agent} in {ports:?}, expected {:?}",
                self.healthy
            );
        }
        let is_isolated = |it: &usize| self.healthy.get(it) == Some(&false);
        assert!(
            cut_off.filter(is_isolated).is_none_or(is_listed),
            "{request}: its own service is not in {ports:?}"
        );
    }
}

/// A running datacenter.
struct World<'a> {
    sim: turmoil::Sim<'a>,
    /// The servers, and then the client agents.
    hosts: Vec<Host>,
    expected: Rc<RefCell<Expected>>,
    crashes: u32,
}

/// Runs the scenario.
///
/// # Panics
///
/// If a client gets an incorrect response.
pub fn run(seed: u64) -> Outcome {
    let mut rng = Rng::stream(seed, "datacenter");
    let (trace, expected) = (Trace::default(), Rc::new(RefCell::new(Expected::default())));
    let mut sim = network(seed, Duration::from_secs(900), LATENCY_MAX).tick_duration(TICK).build();
    let hosts: Vec<_> = (0..SERVERS + AGENTS).map(|it| host(it, seed)).collect();
    for host in &hosts {
        let running = host.clone();
        sim.host(host.name.as_str(), move || running.clone().run_with(access(seed)));
    }
    for number in 0..CLIENTS {
        let client_task = check_services(number, seed, Rc::clone(&expected), trace.clone());
        sim.client(format!("c{number}"), client_task);
    }
    let registered = Rc::new(Cell::new(0));
    sim.client("owner", register_all(Rc::clone(&registered)));
    while sim.elapsed() < START_MAX && registered.get() < AGENTS {
        sim.step().expect("hosts do not fail by themselves");
    }
    assert_eq!(registered.get(), AGENTS, "seed {seed}: not all services were registered");
    let mut world = World { sim, hosts, expected, crashes: 0 };
    world.wait_and_expect(UPDATE_MAX, &[]);
    for fault in draw_faults(&mut rng) {
        trace.note(world.sim.elapsed(), "all", format_args!("{fault:?}"));
        world.run_fault(fault);
        trace.note(world.sim.elapsed(), "all", format_args!("over"));
    }
    let (answers, crashes) = (world.expected.borrow().answers, world.crashes);
    assert!(100 < answers, "seed {seed}: only {answers} responses were checked");
    let (hash, lines, elapsed) = (trace.hash(), trace.lines(), world.sim.elapsed());
    Outcome { hash, lines, acknowledged: answers, crashes, installed: 0, elapsed }
}

/// Returns two of the four kinds of faults, in random order.
fn draw_faults(rng: &mut Rng) -> Vec<Fault> {
    let one = |rng: &mut Rng| rng.below(AGENTS as u64) as usize;
    let mut faults = vec![
        Fault::Crash(one(rng)),
        Fault::Isolate(one(rng)),
        Fault::FailCheck(one(rng)),
        Fault::CrashLeader,
    ];
    rng.shuffle(&mut faults);
    faults.truncate(2);
    faults
}

impl World<'_> {
    /// Causes a fault and ends it. After each of the two changes, there is time to detect it, and then a
    /// time in which all responses must be correct.
    fn run_fault(&mut self, fault: Fault) {
        match fault {
            Fault::Crash(agent) => {
                self.crash(SERVERS + agent, DETECT_MAX, &[agent]);
                self.wait_and_expect(REJOIN_MAX, &[]);
            }
            Fault::Isolate(agent) => {
                let own = agent_name(agent);
                let others = || (0..SERVERS + AGENTS).map(place_name).filter(|it| *it != own);
                self.expected.borrow_mut().cut_off = Some(agent);
                others().for_each(|it| self.sim.partition(own.as_str(), it));
                self.wait_and_expect(DETECT_MAX, &[agent]);
                others().for_each(|it| self.sim.repair(own.as_str(), it));
                self.wait(RETURN_MAX, &[]);
                self.expected.borrow_mut().cut_off = None;
                self.wait_and_expect(REJOIN_MAX - RETURN_MAX, &[]);
            }
            Fault::FailCheck(agent) => {
                self.hosts[SERVERS + agent].checks.set_broken(true);
                self.wait_and_expect(UPDATE_MAX, &[agent]);
                self.hosts[SERVERS + agent].checks.set_broken(false);
                self.wait_and_expect(UPDATE_MAX, &[]);
            }
            Fault::CrashLeader => {
                let leader = self.expected.borrow().leader.unwrap_or(0);
                self.crash(leader, UPDATE_MAX, &[]);
                self.wait_and_expect(UPDATE_MAX, &[]);
            }
        }
    }

    /// Crashes a host, and starts it again after [`wait_and_expect`](Self::wait_and_expect).
    fn crash(&mut self, place: usize, wait_max: Duration, failed: &[usize]) {
        self.expected.borrow_mut().down = Some(place);
        self.hosts[place].crash(&mut self.sim);
        self.crashes += 1;
        self.wait_and_expect(wait_max, failed);
        self.sim.bounce(place_name(place));
        self.expected.borrow_mut().down = None;
    }

    /// Excludes the services that change from the checks for `wait_max`. Then expects the services of all
    /// client agents but `failed` to be healthy, and waits while clients check that.
    fn wait_and_expect(&mut self, wait_max: Duration, failed: &[usize]) {
        self.wait(wait_max, failed);
        let healthy = (0..AGENTS).map(|it| (it, !failed.contains(&it)));
        *self.expected.borrow_mut().change() = healthy.collect();
        run_for(&mut self.sim, CHECK_TIME);
    }

    /// Waits while clients check only the services that have the same state before and after a change.
    fn wait(&mut self, time: Duration, failed: &[usize]) {
        self.expected.borrow_mut().change().retain(|it, healthy| *healthy != failed.contains(it));
        run_for(&mut self.sim, time);
    }
}

/// Registers a service at each client agent.
async fn register_all(registered: Rc<Cell<usize>>) -> turmoil::Result {
    for agent in 0..AGENTS {
        let body = client::registration(&format!("web-{agent}"), PORT + agent as u16);
        let path = "/v1/agent/service/register";
        while !client::call(&agent_name(agent), "PUT", path, body.clone(), WAIT_MAX)
            .await
            .is_ok_and(|it| it.status == 200)
        {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        registered.set(agent + 1);
    }
    Ok(())
}

/// Asks random agents for the healthy services, and checks the responses, until the scenario ends.
async fn check_services(
    number: usize,
    seed: u64,
    expected: Rc<RefCell<Expected>>,
    trace: Trace,
) -> turmoil::Result {
    let own = format!("c{number}");
    let mut rng = Rng::stream(seed, &own);
    loop {
        tokio::time::sleep(Duration::from_millis(50) + rng.up_to(Duration::from_millis(400))).await;
        let place = rng.below((SERVERS + AGENTS) as u64) as usize;
        let (host, epoch) = (place_name(place), expected.borrow().epoch);
        if expected.borrow().down == Some(place) {
            continue;
        }
        let dns = rng.chance(1, 2);
        let ports = if dns {
            dns_client::ports(&host, "web.service.consul", WAIT_MAX).await.ok()
        } else {
            passing(&host).await
        };
        let at = super::now();
        let by = if dns { "dns" } else { "http" };
        trace.note(at, &own, format_args!("{by} at {host}: {ports:?}"));
        if let Some(ports) = ports {
            let request = format!("{by} at {host} after {at:?}");
            let viewer = place.checked_sub(SERVERS).filter(|_| dns);
            expected.borrow_mut().check_ports(epoch, viewer, &request, &ports);
        }
        if rng.chance(1, 8) {
            find_leader(&host, &expected).await;
        }
    }
}

/// Returns the ports of the healthy instances, over HTTP.
async fn passing(host: &str) -> Option<Vec<u16>> {
    let path = "/v1/health/service/web?passing";
    let answer = client::call(host, "GET", path, "", WAIT_MAX).await.ok()?;
    (answer.status == 200).then(|| client::ports(&String::from_utf8_lossy(&answer.body)))
}

async fn find_leader(host: &str, expected: &Rc<RefCell<Expected>>) {
    let Ok(answer) = client::call(host, "GET", "/v1/status/leader", "", WAIT_MAX).await else {
        return;
    };
    let body = String::from_utf8_lossy(&answer.body);
    let address = |it: usize| format!("\"{}:{RPC_PORT}\"", turmoil::lookup(name(it)));
    let leader = (0..SERVERS).find(|it| address(*it) == body.trim());
    let mut expected = expected.borrow_mut();
    expected.leader = leader.or(expected.leader);
}

fn host(place: usize, seed: u64) -> Host {
    let servers = (0..SERVERS).map(name).collect();
    Host { servers, client: SERVERS <= place, ..Host::new(place_name(place), seed) }
}

fn place_name(place: usize) -> String {
    place.checked_sub(SERVERS).map_or_else(|| name(place), agent_name)
}

fn agent_name(agent: usize) -> String {
    format!("a{}", agent + 1)
}

const SERVERS: usize = 3;
const AGENTS: usize = 5;
const CLIENTS: usize = 2;

/// The port of the first service.
const PORT: u16 = 1_000;

/// How long a client waits for a response.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// How long it may take until all services are registered.
const START_MAX: Duration = Duration::from_secs(40);

/// How long it may take until the catalog has a change that the agent knows, or a cluster has a leader.
const UPDATE_MAX: Duration = Duration::from_secs(12);

/// How long the gossip pool may take to detect failed and returned members.
const DETECT_MAX: Duration = Duration::from_secs(40);
const REJOIN_MAX: Duration = Duration::from_secs(40);

/// How long an agent may take to reach a server after its isolation. The poll that is under way fails first.
const RETURN_MAX: Duration = Duration::from_secs(6);

/// How long the responses must stay correct between two changes.
const CHECK_TIME: Duration = Duration::from_secs(5);

/// The step of simulated time.
const TICK: Duration = Duration::from_millis(5);
