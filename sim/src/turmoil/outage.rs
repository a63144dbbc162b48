//! A scenario in which a client agent loses its servers in different ways. It has looked up some names before, beside
//! thousands of unknown ones and keys that change faster than they are sent. During each outage, every answer must
//! have the instances that it had, except for those on a machine that is down, and is never empty. Every second seed
//! has access control.

use std::pin::Pin;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_io::tls::issue::{Authority, Key};

use super::client::until_done;
use super::fault::{LATENCY_MAX, name};
use super::host::{Host, Profile, access};
use super::scenario::{Outcome, network};
use super::trace::Trace;
use super::{client, dns_client};

/// How the agent loses its servers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Outage {
    /// So many servers crash.
    Crash(usize),
    /// All servers crash, and so does the machine that has an instance of each service.
    CrashWithMachine,
    /// The agent reaches none of the first so many hosts.
    Cut(usize),
}

/// A running datacenter.
struct World<'a> {
    sim: turmoil::Sim<'a>,
    /// The servers, the machines with the services, and the agent.
    hosts: Vec<Host>,
    trace: Trace,
    /// What the client does next.
    jobs: mpsc::UnboundedSender<Job>,
    /// The number of answers that were checked.
    answers: u64,
}

type Job = Pin<Box<dyn Future<Output = ()>>>;

/// The ports of the instances of `web` and `db`. The first ones are on the first machine.
type Ports = [Vec<u16>; 2];

/// Runs the scenario.
///
/// # Panics
///
/// If the agent fails a lookup, or gives another answer than it knows.
pub fn run(seed: u64) -> Outcome {
    run_as(seed, &Profile { acl: access(seed), ..Profile::default() })
}

/// Runs the scenario with access control, and with TLS between all agents.
///
/// # Panics
///
/// As [`run`].
pub fn run_with_tls(seed: u64) -> Outcome {
    let validity = (tribune_io::clock::wall(), Duration::from_hours(24));
    let authority = Authority::create("Simulation", Vec::new(), &Key::generate(), validity);
    let authority = Some(authority.expect("the name is valid").into());
    run_as(seed, &Profile { acl: access(0), authority, ..Profile::default() })
}

fn run_as(seed: u64, profile: &Profile) -> Outcome {
    let mut rng = Rng::stream(seed, "outage");
    let mut world = World::start(seed, profile);
    world.play(async {
        register(MACHINES[0], "web", 1_000).await;
        register(MACHINES[1], "web", 1_001).await;
        register(MACHINES[0], "db", 2_000).await;
        until_done(AGENT, "POST", "/v1/query", r#"{"Name":"q","Service":{"Service":"web"}}"#).await;
    });
    // One service gets its views before the unknown names, and one after them.
    world.learn(&[vec![1_000, 1_001], Vec::new()]);
    if rng.chance(2, 3) {
        world.play(ask_for_unknown_names());
    }
    let ports = [vec![1_000, 1_001], vec![2_001]];
    if rng.chance(1, 2) {
        world.change_beside_busy_keys();
    } else {
        world.play(register(MACHINES[0], "db", 2_001));
    }
    world.play(look_up_and_delete_a_query());
    let mut outages = [
        Outage::Crash(SERVERS - 1),
        Outage::Crash(SERVERS),
        Outage::CrashWithMachine,
        Outage::Cut(SERVERS),
        Outage::Cut(SERVERS + MACHINES.len()),
    ];
    rng.shuffle(&mut outages);
    for outage in &outages[..2] {
        world.learn(&ports);
        world.suffer(*outage, &ports, Rng::new(rng.draw()));
    }
    let World { sim, trace, answers, .. } = world;
    let (hash, lines, elapsed) = (trace.hash(), trace.lines(), sim.elapsed());
    Outcome { hash, lines, acknowledged: answers, crashes: 0, installed: 0, elapsed }
}

impl World<'_> {
    fn start(seed: u64, profile: &Profile) -> Self {
        let mut sim =
            network(seed, Duration::from_secs(900), LATENCY_MAX).tick_duration(TICK).build();
        let servers: Vec<_> = (0..SERVERS).map(name).collect();
        let host = |name: String| Host {
            servers: servers.clone(),
            client: !servers.contains(&name),
            ..Host::new(name, seed)
        };
        let agents = MACHINES.into_iter().chain([AGENT]).map(str::to_owned);
        let hosts: Vec<_> = servers.iter().cloned().chain(agents).map(host).collect();
        for running in hosts.clone() {
            let profile = profile.clone();
            sim.host(running.name.clone(), move || running.clone().run_as(profile.clone()));
        }
        // The last answers of a prepared query belong to the address of a client, so there is only one.
        let (jobs, mut queue) = mpsc::unbounded_channel::<Job>();
        sim.client("c1", async move {
            while let Some(job) = queue.recv().await {
                job.await;
            }
            Ok(())
        });
        Self { sim, hosts, trace: Trace::default(), jobs, answers: 0 }
    }

    /// Runs the simulation until the client has done this.
    fn play<T: 'static>(&mut self, job: impl Future<Output = T> + 'static) -> T {
        let (done, mut result) = oneshot::channel();
        _ = self.jobs.send(Box::pin(async { _ = done.send(job.await) }));
        loop {
            self.sim.step().expect("the scenario ends in time");
            if let Ok(result) = result.try_recv() {
                return result;
            }
        }
    }

    /// Repeats the lookups of the services with ports, until all answers have had them for some seconds.
    fn learn(&mut self, ports: &Ports) {
        let ports = ports.clone();
        self.play(async move {
            let mut rounds = 0;
            while rounds < 3 {
                rounds += 1;
                for (lookup, service) in LOOKUPS.into_iter().filter(|it| !ports[it.1].is_empty()) {
                    if ask(lookup).await.as_ref() != Some(&ports[service]) {
                        rounds = 0;
                    }
                }
                sleep(Duration::from_secs(2)).await;
            }
        });
    }

    /// Changes the port of `db`, while older views than its own change faster than the agent's link carries them.
    fn change_beside_busy_keys(&mut self) {
        let set_latency = |world: &Self, (least, most)| {
            for server in (0..SERVERS).map(name) {
                world.sim.set_link_latency(AGENT, server.as_str(), least);
                world.sim.set_link_max_message_latency(AGENT, server, most);
            }
        };
        set_latency(self, (SLOW, SLOW));
        let found = self.play(async {
            let path = format!("/v1/kv/{}", "k".repeat(BUSY_VIEWS));
            let mut loading = JoinSet::new();
            for len in path.len() - BUSY_VIEWS + 1..=path.len() {
                let prefix = format!("{}?stale&keys", &path[..len]);
                loading
                    .spawn(async move { client::call(AGENT, "GET", &prefix, "", WAIT_MAX).await });
            }
            loading.join_all().await;
            ask("db.service.consul").await;
            let writing = tokio::spawn(async move {
                for round in 0..u64::MAX {
                    until_done(&name(0), "PUT", &path, &format!("{round:20000}")).await;
                }
            });
            sleep(Duration::from_secs(1)).await;
            register(MACHINES[0], "db", 2_001).await;
            sleep(CHANGE_MAX).await;
            let found = ask("db.service.consul").await;
            writing.abort();
            found
        });
        assert_eq!(found, Some(vec![2_001]), "VW-6: a change does not arrive beside busy keys");
        set_latency(self, (Duration::from_millis(1), LATENCY_MAX));
    }

    /// Causes an outage and ends it, while a client checks the answers of the agent.
    fn suffer(&mut self, outage: Outage, ports: &Ports, mut rng: Rng) {
        let (crashed, cut) = match outage {
            Outage::Crash(count) => (count, 0),
            Outage::CrashWithMachine => (SERVERS + 1, 0),
            Outage::Cut(count) => (0, count),
        };
        self.trace.note(self.sim.elapsed(), "all", format_args!("{outage:?}"));
        self.hosts[..crashed].iter().for_each(|it| it.crash(&mut self.sim));
        self.hosts[..cut].iter().for_each(|it| self.sim.partition(AGENT, it.name.as_str()));
        let length = Duration::from_secs(15) + rng.up_to(Duration::from_secs(30));
        self.check(outage, ports, length, Rng::new(rng.draw()));
        for lookup in DELETED {
            let got = self.play(ask(lookup)).unwrap_or_default();
            assert!(got.is_empty(), "VW-7: {lookup} is gone, but gets {got:?} in {outage:?}");
        }

        self.trace.note(self.sim.elapsed(), "all", format_args!("over"));
        self.hosts[..crashed].iter().for_each(|it| self.sim.bounce(it.name.as_str()));
        self.hosts[..cut].iter().for_each(|it| self.sim.repair(AGENT, it.name.as_str()));
        // A leader may find the machine failed before it has returned.
        if outage != Outage::CrashWithMachine {
            self.check(outage, ports, Duration::from_secs(10), rng);
        }
    }

    fn check(&mut self, outage: Outage, ports: &Ports, length: Duration, mut rng: Rng) {
        let (ports, trace, end) = (ports.clone(), self.trace.clone(), self.sim.elapsed() + length);
        let answers = self.play(async move {
            let mut asking = JoinSet::new();
            while super::now() < end {
                let (lookup, service) = LOOKUPS[rng.below(LOOKUPS.len() as u64) as usize];
                asking.spawn(async move { (super::now(), lookup, service, ask(lookup).await) });
                sleep(rng.up_to(Duration::from_millis(500))).await;
            }
            asking.join_all().await
        });
        for (at, lookup, service, got) in answers {
            trace.note(at, AGENT, format_args!("{lookup}: {got:?}"));
            let known = &ports[service][..];
            let survivors = if outage == Outage::CrashWithMachine { &known[1..] } else { known };
            assert!(
                got.as_deref().is_some_and(|it| it == known || it == survivors && !it.is_empty()),
                "VW-5: {lookup} gets {got:?} at {at:?} in {outage:?}, and the agent knew {known:?}"
            );
            self.answers += 1;
        }
    }
}

/// Looks up a path or a name at the agent. Returns the ports in their order, or `None` after a failure.
async fn ask(lookup: &str) -> Option<Vec<u16>> {
    let mut ports = if lookup.starts_with('/') {
        let answer = client::call(AGENT, "GET", lookup, "", WAIT_MAX).await.ok();
        client::ports(&String::from_utf8_lossy(&answer.filter(|it| it.status == 200)?.body))
    } else {
        dns_client::ports(AGENT, lookup, WAIT_MAX).await.ok()?
    };
    ports.sort_unstable();
    Some(ports)
}

async fn ask_for_unknown_names() {
    for batch in 0..UNKNOWN_NAMES / BATCH {
        let one = |n| async move { ask(&format!("unknown-{batch}-{n}.service.consul")).await };
        let answers = (0..BATCH).map(one).collect::<JoinSet<_>>().join_all().await;
        assert_eq!(answers, vec![Some(Vec::new()); BATCH]);
    }
}

async fn look_up_and_delete_a_query() {
    let wait_until = async |exists: bool| {
        for lookup in DELETED {
            while ask(lookup).await.is_some_and(|it| !it.is_empty()) != exists {
                sleep(Duration::from_millis(500)).await;
            }
        }
    };
    let query = r#"{"Name":"gone","Service":{"Service":"web"}}"#;
    let created = until_done(AGENT, "POST", "/v1/query", query).await;
    wait_until(true).await;
    let id = created.split('"').nth(3).unwrap_or_default();
    until_done(AGENT, "DELETE", &format!("/v1/query/{id}"), "").await;
    wait_until(false).await;
}

async fn register(machine: &str, service: &str, port: u16) {
    let body = format!(r#"{{"Name":"{service}","Port":{port}}}"#);
    until_done(machine, "PUT", "/v1/agent/service/register", &body).await;
}

/// Each lookup with the number of its service. Views answer the first four, and the others get their last answers.
const LOOKUPS: [(&str, usize); 7] = [
    ("web.service.consul", 0),
    ("db.service.consul", 1),
    ("/v1/health/service/web?cached&passing", 0),
    ("/v1/health/service/db?stale&passing", 1),
    ("q.query.consul", 0),
    ("/v1/query/q/execute?cached", 0),
    ("/v1/health/service/db?cached&near=a1", 1),
];

/// The lookups of a prepared query that was deleted before the outages.
const DELETED: [&str; 2] = ["gone.query.consul", "/v1/query/gone/execute?cached"];

const SERVERS: usize = 3;
const MACHINES: [&str; 2] = ["a1", "a2"];
const AGENT: &str = "a3";

/// More than an agent has places for, and how many are asked for at once.
const UNKNOWN_NAMES: usize = 2_300;
const BATCH: usize = 50;

/// So many views of one key fill a delivery.
const BUSY_VIEWS: usize = 60;

/// The latency of the agent's link while the key is busy, and how long a change may then take.
const SLOW: Duration = Duration::from_millis(100);
const CHANGE_MAX: Duration = Duration::from_secs(3);

/// How long a client waits. With access control, an agent waits for its servers twice, for three seconds each.
const WAIT_MAX: Duration = Duration::from_secs(8);

/// The step of simulated time.
const TICK: Duration = Duration::from_millis(5);
