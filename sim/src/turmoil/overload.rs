//! A scenario in which clients exhaust the memory budgets of a server and of a client agent. They send large requests over
//! HTTP/1.1 and HTTP/2, cancel some, and leave others unread or unfinished. Every second seed has access control.

use bytes::Bytes;
use h2::client::{Builder, ResponseFuture, SendRequest};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use turmoil::net::TcpStream;

use super::client::{self, TOKEN, until_done};
use super::fault::{LATENCY_MAX, name};
use super::host::{HTTP_PORT, Host, Profile, access};
use super::now;
use super::scenario::{Outcome, network};
use super::trace::Trace;

/// Runs the scenario.
///
/// # Panics
///
/// If one of the invariants AD-1 to AD-4 breaks.
pub fn run(seed: u64) -> Outcome {
    let mut rng = Rng::stream(seed, "overload");
    let mut sim = network(seed, Duration::from_secs(900), LATENCY_MAX).tick_duration(TICK).build();
    let (servers, trace) = (Vec::from_iter((0..3).map(name)), Trace::default());
    for name in AGENTS {
        let (client, budget) = (name == CLIENT_AGENT, (3 + rng.below(6) as usize) << 20);
        trace.note(sim.elapsed(), name, format_args!("has a budget of {budget} bytes"));
        let host = Host {
            servers: servers.clone(),
            client,
            snapshot_entries_min: 10_000,
            ..Host::new(name.to_owned(), seed)
        };
        let profile = Profile { acl: access(seed), budget: Some(budget), ..Profile::default() };
        sim.host(name, move || host.clone().run_as(profile.clone()));
    }
    let ((done, mut verdict), playing) = (oneshot::channel(), play(rng, trace.clone()));
    sim.client("c1", async move {
        _ = done.send(playing.await);
        Ok(())
    });
    sim.run().expect("the scenario ends in time");
    let acknowledged =
        verdict.try_recv().expect("the client has ended").unwrap_or_else(|it| panic!("{it}"));
    let (hash, lines, elapsed) = (trace.hash(), trace.lines(), sim.elapsed());
    Outcome { hash, lines, acknowledged, crashes: 0, installed: 0, elapsed }
}

/// Returns the number of acknowledged writes, or the violation.
async fn play(mut rng: Rng, trace: Trace) -> Result<u64, String> {
    for n in 0..15 + rng.below(20) {
        until_done(CLIENT_AGENT, "PUT", &format!("/v1/kv/tree/{n}"), &"x".repeat(16_000)).await;
    }
    let (end, mut floods, mut probes) = (now() + FLOOD_TIME, JoinSet::new(), JoinSet::new());
    let flooded = [AGENTS[rng.below(3) as usize], CLIENT_AGENT];
    for agent in flooded {
        probes.spawn(probe(agent, end));
        for _ in 0..6 + rng.below(10) {
            floods.spawn(flood(agent, end, Rng::new(rng.draw()), trace.clone()));
        }
    }
    probes.join_all().await.into_iter().collect::<Result<(), _>>()?;
    let floods = floods.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let (writes, stalled): (Vec<_>, Vec<_>) = floods.into_iter().unzip();

    let (keys, writes) =
        (until_done(AGENTS[0], "GET", "/v1/kv/?keys&consistent", "").await, writes.concat());
    if let Some((key, status)) = writes.iter().find(|it| keys.contains(&it.0) != (it.1 == 200)) {
        return Err(format!("AD-4: the state contradicts the status {status} for {key}"));
    }
    let mut starved = None;
    for agent in flooded {
        let large = transaction(&[TREE], 500_000);
        let served = timeout(STARVED, until_done(agent, "PUT", "/v1/txn", &large)).await;
        starved = starved.or_else(|| served.err().and(Some(agent)));
    }
    drop(stalled);
    sleep(MARGIN).await;
    let idle_since = now();
    for agent in AGENTS {
        let result = check_reservations(agent).await;
        if agent != CLIENT_AGENT && result.as_ref().is_err_and(|it| it.contains("answers")) {
            // Only a held list explains that. It stays for its whole time, unlike memory that is merely released late.
            sleep((end - FLOOD_TIME + HELD_TIME - MARGIN).saturating_sub(now())).await;
            if check_reservations(agent).await != result {
                result?;
            }
            sleep((idle_since + HELD_TIME).saturating_sub(now())).await;
            check_reservations(agent).await?;
        } else {
            result?;
        }
    }
    match starved {
        Some(agent) => Err(format!("AD-3: stalled clients starve a large request at {agent}")),
        None => Ok(writes.iter().filter(|it| it.1 == 200).count() as u64),
    }
}

/// Sends writes that are urgent, but long enough to need a reservation.
async fn probe(agent: &str, end: Duration) -> Result<(), String> {
    while now() < end {
        let answer = client::call(agent, "PUT", "/v1/kv/urgent", vec![0; 4_000], URGENT_MAX).await;
        if !answer.as_ref().is_ok_and(|it| it.status == 200) {
            return Err(format!(
                "AD-2: an urgent request at {agent} gets {answer:?} at {:?}",
                now()
            ));
        }
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// The key of a write, and its status.
type Write = (String, u16);

/// A stream that its client neither reads nor finishes.
type Stalled = (ResponseFuture, h2::SendStream<Bytes>);

async fn flood(
    agent: &str,
    end: Duration,
    mut rng: Rng,
    trace: Trace,
) -> Result<(Vec<Write>, Vec<Stalled>), String> {
    let (http2, mut writes, mut stalled) = (connect(agent).await, Vec::new(), Vec::new());
    while now() < end {
        sleep(rng.up_to(Duration::from_secs(1))).await;
        // A second execution would fail with 409.
        let key = format!("written/{:016x}", rng.draw());
        let create = &*format!(r#"{{"KV":{{"Verb":"cas","Index":0,"Key":"{key}"}}}}"#);
        let (method, path, body) = match rng.below(6) {
            0 => ("GET", "/v1/kv/tree/?recurse", String::new()),
            1 => ("GET", "/v1/kv/tree/?recurse&index=999999&wait=1s", String::new()),
            2 => ("PUT", "/v1/txn", transaction(&[create], 150_000 + rng.below(350_000) as usize)),
            3 => ("PUT", "/v1/txn", transaction(&[create, TREE], 0)),
            _ => ("PUT", "/v1/txn", transaction(&[TREE], 0)),
        };
        let (is_write, is_cancelled) = (body.contains(&key), rng.chance(1, 6));
        let limit = if is_cancelled { rng.up_to(Duration::from_secs(2)) } else { STARVED };
        let status = match rng.below(3) {
            0 => client::call(agent, method, path, body, limit).await.ok().map(|it| it.status),
            1 => timeout(limit, send(&http2, method, path, body, true).0)
                .await
                .ok()
                .and_then(Result::ok)
                .map(|it| it.status().as_u16()),
            _ => {
                stalled.push(send(&http2, method, path, body, rng.chance(3, 4)));
                continue;
            }
        };
        trace.note(now(), agent, format_args!("{method} {path} ({key}): {status:?}"));
        match status {
            Some(status @ (200 | 429 | 503)) => writes.extend(is_write.then_some((key, status))),
            Some(status) => {
                return Err(format!("AD-4: {path} at {agent} gets {status} at {:?}", now()));
            }
            None if is_cancelled => {}
            None => return Err(format!("AD-3: {path} at {agent} has no answer at {:?}", now())),
        }
    }
    Ok((writes, stalled))
}

fn transaction(operations: &[&str], padding: usize) -> String {
    format!("[{}{}]", operations.join(","), " ".repeat(padding))
}

async fn connect(agent: &str) -> SendRequest<Bytes> {
    let stream = TcpStream::connect((agent, HTTP_PORT)).await.expect("the agent runs");
    let handshake = Builder::new().initial_connection_window_size(1 << 30).handshake(stream);
    let (sender, connection) = handshake.await.expect("the agent speaks HTTP/2");
    tokio::spawn(connection);
    sender
}

fn send(
    http2: &SendRequest<Bytes>,
    method: &str,
    path: &str,
    body: String,
    sends_body: bool,
) -> Stalled {
    let request = hyper::Request::builder().method(method).uri(format!("http://agent{path}"));
    let request = request.header("x-consul-token", TOKEN).header("content-length", body.len());
    let request = request.body(()).expect("the request is valid");
    let (response, mut stream) =
        http2.clone().send_request(request, false).expect("overload ends no connection");
    if sends_body {
        stream.send_data(body.into(), true).expect("the stream is new");
    }
    (response, stream)
}

/// Only the connection of this request may have a reservation.
async fn check_reservations(agent: &str) -> Result<(), String> {
    let metrics = until_done(agent, "GET", "/v1/agent/metrics?format=prometheus", "").await;
    let used =
        Vec::from_iter(metrics.lines().filter(|it| it.contains("purpose=") && !it.ends_with(" 0")));
    match used[..] {
        [own] if own.contains("connections") && own.ends_with(" 16384") => Ok(()),
        _ => Err(format!("AD-1: without clients, {agent} has {used:?}")),
    }
}

/// How long a server keeps a list whose request was cancelled before the client agent has learnt its id.
const HELD_TIME: Duration = Duration::from_secs(300);
const MARGIN: Duration = Duration::from_secs(5);

const CLIENT_AGENT: &str = "a1";
const AGENTS: [&str; 4] = ["n1", "n2", "n3", CLIENT_AGENT];

const TREE: &str = r#"{"KV":{"Verb":"get-tree","Key":"tree/"}}"#;

const FLOOD_TIME: Duration = Duration::from_secs(12);

/// The time for an urgent request, which is less than any wait for a stalled client.
const URGENT_MAX: Duration = Duration::from_secs(1);

/// The time for a large request.
const STARVED: Duration = Duration::from_secs(30);

/// The step of simulated time.
const TICK: Duration = Duration::from_millis(5);
