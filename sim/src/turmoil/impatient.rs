//! A scenario with three servers and two client agents. Each agent has a client that gives its writes up at random
//! moments, and then writes the next value. Servers crash, are cut off, or get their messages late.
//!
//! KV-5: once a write is acknowledged, no earlier write of that client takes effect.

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
/// If an acknowledged value is lost.
pub fn run(seed: u64) -> Outcome {
    let mut rng = Rng::stream(seed, "impatient");
    let (trace, progress) = (Trace::default(), Rc::new(Progress::default()));
    let mut sim = network(seed, Duration::from_secs(600), LATENCY_MAX).tick_duration(TICK).build();
    let mut hosts = Vec::new();
    for number in 0..AGENTS {
        let servers = (0..SERVERS).map(name).collect();
        let host = Host { servers, client: SERVERS <= number, ..Host::new(name(number), seed) };
        hosts.push(host.clone());
        sim.host(name(number), move || host.clone().run_with(access(seed)));
        sim.client(format!("c{number}"), write(number, seed, Rc::clone(&progress), trace.clone()));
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

/// Counts a key up through one agent, and reads it back some time after each acknowledgement.
async fn write(number: usize, seed: u64, progress: Rc<Progress>, trace: Trace) -> turmoil::Result {
    let (own, agent) = (format!("c{number}"), name(number));
    let (mut rng, path) = (Rng::stream(seed, &own), format!("/v1/kv/counter/{number}"));
    client::until_done(&agent, "PUT", &path, "0").await;
    progress.started.set(progress.started.get() + 1);
    let mut value = 0_u64;
    while !progress.is_healed.get() {
        value += 1;
        let longest = Duration::from_millis(16 << rng.below(8));
        let patience = rng.up_to(longest);
        let answer = client::call(&agent, "PUT", &path, value.to_string(), patience).await;
        let status = answer.map(|it| it.status).map_err(|it| it.kind());
        trace.note(super::now(), &own, format_args!("put {value}: {status:?}"));
        if status != Ok(200) {
            sleep(if patience < HASTY { PROBES } else { 2 * LATENCY_MAX }).await;
            continue;
        }
        progress.acknowledged.set(progress.acknowledged.get() + 1);
        sleep(rng.up_to(Duration::from_millis(1_500))).await;
        let query = format!("{path}?raw&consistent");
        let read = client::call(&agent, "GET", &query, "", Duration::from_millis(500)).await;
        if let Some(read) = read.ok().filter(|it| it.status == 200) {
            let stored = String::from_utf8_lossy(&read.body);
            if stored != value.to_string() {
                return Err(
                    format!("KV-5: {path} is {stored} after {value} was acknowledged").into()
                );
            }
        }
    }
    Ok(())
}

const SERVERS: usize = 3;

/// The servers and the client agents.
const AGENTS: usize = 5;

const FAULTS: usize = 5;

/// A client that gives up sooner can look like one that only has no more to send, until the probes show that it has gone.
const HASTY: Duration = Duration::from_millis(80);
const PROBES: Duration = Duration::from_millis(300);

/// The step of simulated time.
const TICK: Duration = Duration::from_millis(4);
