//! A scenario with three servers and two client agents. Five clients give their writes up at random moments. They then write
//! the next value, through the same agent or another one, or never write that key again. Servers crash, are cut off, or get
//! their messages late.
//!
//! * KV-5: once a write is acknowledged, no earlier write of that client takes effect.
//! * KV-6: an abandoned write without a successor is stored, if a patient write beside it is acknowledged in time.

use std::cell::Cell;
use std::rc::Rc;

use tokio::time::sleep;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::client;
use super::fault::{Fault, Kind, LATENCY_MAX, name};
use super::host::{Host, access};
use super::scenario::{Outcome, network, run_for};
use super::trace::Trace;

/// What the clients of a run share.
#[derive(Default)]
struct Progress {
    /// The number of clients whose first write is acknowledged.
    started: Cell<usize>,
    acknowledged: Cell<u64>,
    is_healed: Cell<bool>,
}

/// Runs the scenario.
///
/// # Panics
///
/// If an invariant breaks.
pub fn run(seed: u64) -> Outcome {
    let mut rng = Rng::stream(seed, "impatient");
    let (trace, progress) = (Trace::default(), Rc::new(Progress::default()));
    let mut sim = network(seed, Duration::from_secs(600), LATENCY_MAX).tick_duration(TICK).build();
    let mut hosts = Vec::new();
    for number in 0..AGENTS {
        let servers = (0..SERVERS).map(name).collect();
        // The leader compares a delayed write with its log, so that has the length of production.
        let host = Host {
            servers,
            client: SERVERS <= number,
            snapshot_entries_min: 8_192,
            trailing_entries_max: 10_240,
            ..Host::new(name(number), seed)
        };
        hosts.push(host.clone());
        sim.host(name(number), move || host.clone().run_with(access(seed)));
        let own = format!("c{number}");
        let (rng, progress, trace) = (Rng::stream(seed, &own), Rc::clone(&progress), trace.clone());
        sim.client(own.clone(), Writer { name: own, agent: number, rng, progress, trace }.run());
    }
    while progress.started.get() < AGENTS {
        sim.step().expect("hosts do not fail by themselves");
    }
    let mut crashes = 0;
    for _ in 0..FAULTS {
        let fault = draw_fault(&mut rng);
        trace.note(sim.elapsed(), "all", format_args!("{fault}"));
        fault.begin(&mut sim, &hosts);
        crashes += u32::from(matches!(fault, Fault::Crash(_)));
        run_for(&mut sim, rng.up_to(Duration::from_secs(6)));
        fault.heal(&mut sim);
        trace.note(sim.elapsed(), "all", format_args!("over: {fault}"));
        run_for(&mut sim, Duration::from_secs(2) + rng.up_to(Duration::from_secs(4)));
    }
    progress.is_healed.set(true);
    sim.run().unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    let (hash, lines, elapsed) = (trace.hash(), trace.lines(), sim.elapsed());
    let acknowledged = progress.acknowledged.get();
    Outcome { hash, lines, acknowledged, crashes, installed: 0, elapsed }
}

fn draw_fault(rng: &mut Rng) -> Fault {
    if rng.chance(1, 2) {
        let kinds = [Kind::Crash, Kind::Split, Kind::OneWay, Kind::Slow, Kind::Hold];
        return Fault::draw(rng, &kinds, SERVERS);
    }
    let server = rng.below(SERVERS as u64) as usize;
    if rng.chance(1, 2) {
        Fault::Crash((0..SERVERS).filter(|it| *it != server).collect())
    } else {
        Fault::Hold(server, SERVERS + rng.below((AGENTS - SERVERS) as u64) as usize)
    }
}

/// A client that counts one key after the other up.
struct Writer {
    name: String,
    /// The agent of its next write.
    agent: usize,
    rng: Rng,
    progress: Rc<Progress>,
    trace: Trace,
}

/// The least value that a key must have in the end, and the invariant that says so.
struct Expected {
    path: String,
    value: u64,
    invariant: &'static str,
}

impl Writer {
    async fn run(mut self) -> turmoil::Result {
        client::until_done(&name(self.agent), "PUT", "/v1/kv/started", "").await;
        self.progress.started.set(self.progress.started.get() + 1);
        let mut keys = Vec::new();
        while !self.progress.is_healed.get() {
            keys.push(self.count_up(format!("/v1/kv/{}/{}", self.name, keys.len())).await);
        }
        sleep(SETTLE).await;
        for Expected { path, value, invariant } in keys.iter().filter(|it| it.value != 0) {
            let query = format!("{path}?raw&consistent");
            let read = client::call(&name(self.agent), "GET", &query, "", SETTLE).await?;
            let stored = String::from_utf8_lossy(&read.body);
            if !stored.parse().is_ok_and(|it: u64| *value <= it) {
                return Err(format!("{invariant}: {path} is '{stored}', and not {value}").into());
            }
        }
        Ok(())
    }

    /// Writes 1, 2 and so on. The last write is acknowledged or abandoned.
    async fn count_up(&mut self, path: String) -> Expected {
        let mut expected = Expected { path, value: 0, invariant: "KV-5" };
        // The leader may not be able to order two abandoned writes of different agents.
        let mut has_changed_agent = false;
        for value in 1.. {
            let longest = Duration::from_millis(16 << self.rng.below(8));
            let (patience, is_last) = (self.rng.up_to(longest), self.rng.chance(1, 5));
            let twin = format!("{}/twin", expected.path);
            let (is_acknowledged, is_twin_acknowledged) =
                tokio::join!(self.put(&expected.path, value, patience), async {
                    is_last && self.put(&twin, value, TWIN_MAX).await
                });
            if is_acknowledged {
                expected.value = value;
                if self.rng.chance(1, 2) {
                    break;
                }
            } else if is_twin_acknowledged && SENT <= patience && !has_changed_agent {
                (expected.value, expected.invariant) = (value, "KV-6");
            }
            if is_last {
                break;
            }
            sleep(2 * LATENCY_MAX).await;
            if self.rng.chance(1, 3) {
                self.agent = self.rng.below(AGENTS as u64) as usize;
                has_changed_agent |= !is_acknowledged;
                sleep(UNORDERED.saturating_sub(patience)).await;
            }
        }
        sleep(self.rng.up_to(Duration::from_millis(300))).await;
        expected
    }

    /// Returns whether the write is acknowledged within `patience`.
    async fn put(&self, path: &str, value: u64, patience: Duration) -> bool {
        let agent = name(self.agent);
        let answer = client::call(&agent, "PUT", path, value.to_string(), patience).await;
        let status = answer.map(|it| it.status).map_err(|it| it.kind());
        let note = format_args!("put {path} = {value} at {agent}, for {patience:?}: {status:?}");
        self.trace.note(super::now(), &self.name, note);
        let acknowledged = &self.progress.acknowledged;
        acknowledged.set(acknowledged.get() + u64::from(status == Ok(200)));
        status == Ok(200)
    }
}

const SERVERS: usize = 3;

/// The servers and the client agents.
const AGENTS: usize = 5;

const FAULTS: usize = 5;

/// A client has connected and sent its request within this time.
const SENT: Duration = Duration::from_millis(40);

/// Writes through two agents have no order if they arrive within this time.
const UNORDERED: Duration = Duration::from_millis(100);

/// A write that takes longer may be near its deadline.
const TWIN_MAX: Duration = Duration::from_secs(5);

/// All writes have ended after this time.
const SETTLE: Duration = Duration::from_secs(35);

/// The step of simulated time.
const TICK: Duration = Duration::from_millis(4);
