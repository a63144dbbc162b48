//! Clients that read and write random keys, and record all operations.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use tribune_base::rng::Rng;
use tribune_sim::linearize::Call;
use tribune_tests::agent::{Caller, Response};
use tribune_tests::client::{Client, Failure};

use crate::Clock;

/// An operation of a client on one key.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    /// The number of the client.
    pub(crate) client: u32,
    /// The HTTP address of the agent.
    pub(crate) http: SocketAddr,
    /// The key.
    pub(crate) key: String,
    /// The request, as text.
    pub(crate) request: String,
    /// The time of the request.
    pub(crate) invoked: Duration,
    /// The time of the response or of the timeout.
    pub(crate) returned: Duration,
    /// The result of the operation.
    pub(crate) outcome: Outcome,
}

/// The result of an operation.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// The operation took effect, or the read returned this value.
    Done(Call),
    /// A stale read returned this value.
    Stale(Option<u32>),
    /// The operation may have taken effect, or may still do so.
    Unknown(Call),
    /// The operation had no effect, for this reason.
    Refused(String),
}

/// The state that the clients of one history share.
pub(crate) struct Workload {
    seed: u64,
    clock: Clock,
    stopped: AtomicBool,
}

impl Workload {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, clock: Clock(Instant::now()), stopped: AtomicBool::new(false) }
    }

    /// Stops all clients.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::SeqCst);
    }

    /// Waits until all agents accept writes, and returns how long that took.
    ///
    /// # Errors
    ///
    /// The position of the first agent that accepts no writes within `max`.
    pub(crate) fn wait_until_writable(
        &self,
        agents: &[Caller],
        max: Duration,
    ) -> Result<Duration, usize> {
        let begun = Instant::now();
        for (position, agent) in agents.iter().enumerate() {
            let mut client = Client::of(agent, TIMEOUT);
            let mut write = || client.call("PUT", "/v1/kv/settled", b"");
            while !write().is_ok_and(|it| it.status == 200) {
                if max < begun.elapsed() {
                    return Err(position);
                }
                thread::sleep(RETRY_PAUSE);
            }
        }
        Ok(begun.elapsed())
    }

    /// Reads all keys at all agents, with consistent reads at the first one and default reads at the
    /// others.
    pub(crate) fn read_all_keys(&self, agents: &[Caller], records: &[Record]) -> Vec<Record> {
        let keys: BTreeSet<&String> = records.iter().map(|it| &it.key).collect();
        let mut reads = Vec::new();
        for (position, agent) in (0..).zip(agents) {
            let mut client = RecordingClient::new(FINAL_READER_ID + position, agent, self);
            for key in &keys {
                let mode = if position == 0 { "?consistent" } else { "" };
                client.read(key, mode);
            }
            reads.extend(client.records);
        }
        reads
    }
}

/// Runs one client until the history ends.
pub(crate) fn run(id: u32, agent: &Caller, workload: &Workload) -> Vec<Record> {
    let mut client = RecordingClient::new(id, agent, workload);
    // The time limit applies if the history panics before it stops the clients.
    while !workload.stopped.load(Ordering::SeqCst)
        && workload.clock.now() < Duration::from_secs(120)
    {
        client.run_operation();
        thread::sleep(client.rng.up_to(PAUSE_MAX));
    }
    client.records
}

struct RecordingClient<'a> {
    id: u32,
    workload: &'a Workload,
    http: SocketAddr,
    client: Client,
    rng: Rng,
    /// The value and the index that the client has last seen for each key.
    last_seen: BTreeMap<String, (Option<u32>, u64)>,
    records: Vec<Record>,
    written: u32,
}

impl<'a> RecordingClient<'a> {
    fn new(id: u32, agent: &Caller, workload: &'a Workload) -> Self {
        Self {
            id,
            workload,
            http: agent.http,
            client: Client::of(agent, TIMEOUT),
            rng: Rng::stream(workload.seed, &format!("client {id}")),
            last_seen: BTreeMap::new(),
            records: Vec::new(),
            written: 0,
        }
    }

    fn run_operation(&mut self) {
        // Use new keys every two seconds, because the checker can only handle short histories per key.
        let period = self.workload.clock.now().as_secs() / 2;
        let key = format!("h/{period}/{}", self.rng.below(3));
        let last_seen = self.last_seen.get(&key).copied();
        match self.rng.below(20) {
            0..6 => self.read(&key, ""),
            6..9 => self.read(&key, "?consistent"),
            9 => self.read(&key, "?stale"),
            10..15 => {
                let value = self.value();
                self.write("PUT", &key, "", value, Call::Write(value), None);
            }
            15..18 => {
                let (from, index) = last_seen.unwrap_or((None, 0));
                let value = self.value();
                let (done, not) = (Call::Swap(from, value), Call::Differs(from));
                self.write("PUT", &key, &format!("?cas={index}"), value, done, Some(not));
            }
            18 => self.write("DELETE", &key, "", None, Call::Write(None), None),
            _ => {
                let Some((Some(from), index)) = last_seen else { return };
                let (done, not) = (Call::Remove(from), Call::Differs(Some(from)));
                self.write("DELETE", &key, &format!("?cas={index}"), None, done, Some(not));
            }
        }
    }

    /// Returns a value that no other operation writes.
    fn value(&mut self) -> Option<u32> {
        self.written += 1;
        Some(self.id * 1_000_000 + self.written)
    }

    fn read(&mut self, key: &str, mode: &str) {
        let invoked = self.workload.clock.now();
        let answer = self.client.call("GET", &format!("/v1/kv/{key}{mode}"), b"");
        let mut index = None;
        let outcome = match answer {
            Ok(answer) if answer.status == 404 || answer.status == 200 => {
                let (value, at) = parse(&answer);
                index = Some(at);
                if mode == "?stale" {
                    Outcome::Stale(value)
                } else {
                    self.last_seen.insert(key.to_owned(), (value, at));
                    Outcome::Done(Call::Read(value))
                }
            }
            Ok(answer) => Outcome::Refused(answer.text().to_owned()),
            Err(Failure::Unsent(error) | Failure::Unanswered(error)) => {
                Outcome::Refused(error.to_string())
            }
        };
        let request = match index {
            Some(index) => format!("GET{mode} at {index}"),
            None => format!("GET{mode}"),
        };
        self.record(key, request, invoked, outcome);
    }

    fn write(
        &mut self,
        method: &str,
        key: &str,
        condition: &str,
        value: Option<u32>,
        done: Call,
        not_done: Option<Call>,
    ) {
        let body = value.map(|it| it.to_string()).unwrap_or_default();
        let invoked = self.workload.clock.now();
        let path = format!("/v1/kv/{key}{condition}");
        let outcome = match self.client.call(method, &path, body.as_bytes()) {
            Ok(answer) if answer.status == 200 => match (answer.text(), not_done) {
                ("true", _) => Outcome::Done(done),
                ("false", Some(not_done)) => Outcome::Done(not_done),
                (text, _) => panic!("{method} {path}: {text}"),
            },
            Ok(answer) if answer.text().contains("may still take effect") => Outcome::Unknown(done),
            Ok(answer) => Outcome::Refused(answer.text().to_owned()),
            Err(Failure::Unsent(error)) => Outcome::Refused(error.to_string()),
            Err(Failure::Unanswered(_)) => Outcome::Unknown(done),
        };
        self.record(key, format!("{method}{condition} {body}"), invoked, outcome);
    }

    fn record(&mut self, key: &str, request: String, invoked: Duration, outcome: Outcome) {
        let returned = self.workload.clock.now();
        if matches!(outcome, Outcome::Refused(..) | Outcome::Unknown(_)) {
            thread::sleep(RETRY_PAUSE);
        }
        let (client, http, key) = (self.id, self.http, key.to_owned());
        self.records.push(Record { client, http, key, request, invoked, returned, outcome });
    }
}

/// Returns the value and the index in a response to a read.
fn parse(answer: &Response) -> (Option<u32>, u64) {
    if answer.status == 404 {
        return (None, 0);
    }
    let rows: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
    let value = BASE64_STANDARD.decode(rows[0]["Value"].as_str().unwrap()).unwrap();
    let value = str::from_utf8(&value).unwrap().parse().unwrap();
    (Some(value), rows[0]["ModifyIndex"].as_u64().unwrap())
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, http, key, request, invoked, returned, outcome } = self;
        write!(f, "{invoked:>14?} {returned:>14?} c{client} {http} {key} {request}: {outcome}")
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done(call) => write!(f, "{call:?}"),
            Self::Stale(value) => write!(f, "{value:?}, or newer"),
            Self::Unknown(call) => write!(f, "{call:?}, perhaps"),
            Self::Refused(text) => write!(f, "no: {text}"),
        }
    }
}

/// The timeout of a request, which is longer than an election.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum pause between the operations of a client.
const PAUSE_MAX: Duration = Duration::from_millis(12);

/// The pause after an operation that failed or has an unknown result.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The first id of the clients that read all keys at the end.
const FINAL_READER_ID: u32 = 100;
