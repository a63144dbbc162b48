//! Clients that read, write and lock random keys, and record all operations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value as Json, json};
use tribune_base::rng::Rng;
use tribune_tests::agent::{Caller, Response};
use tribune_tests::client::{Client, Failure};

use crate::operation::{KEYS, Key, Operation, Outcome, Row, Step, Value};
use crate::streams::Stream;
use crate::{Clock, LIVENESS_MAX, setup};

/// What clients have seen.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// The operations that must be linearizable.
    pub(crate) operations: Vec<Operation>,
    pub(crate) stale_reads: Vec<Operation>,
    /// All reads again, each with its `X-Consul-Index`.
    pub(crate) answers: Vec<(u64, Operation)>,
    /// The blocking queries that have missed a change, or have gone back.
    pub(crate) wrong_waits: Vec<String>,
    /// The stream of each agent.
    pub(crate) streams: Vec<Stream>,
    /// The requests that have had no effect, each with its error.
    pub(crate) refusals: Vec<String>,
}

impl History {
    pub(crate) fn append(&mut self, other: Self) {
        self.operations.extend(other.operations);
        self.stale_reads.extend(other.stale_reads);
        self.answers.extend(other.answers);
        self.wrong_waits.extend(other.wrong_waits);
        self.refusals.extend(other.refusals);
    }
}

/// The state that the clients of one history share.
pub(crate) struct Workload {
    seed: u64,
    pub(crate) clock: Clock,
    stopped: AtomicBool,
    /// The session of each client. No fault ends it.
    sessions: Vec<String>,
}

impl Workload {
    pub(crate) fn new(seed: u64, clients: u32, agent: &Caller) -> Self {
        let mut client = Client::of(agent, Duration::from_secs(60));
        let mut sessions = Vec::new();
        for _ in 0..clients {
            let body = br#"{"TTL":"1h","LockDelay":"0s","NodeChecks":[]}"#;
            let answer = client.call("PUT", "/v1/session/create", body).unwrap();
            assert_eq!(answer.status, 200, "{}", answer.text());
            let session: Json = serde_json::from_slice(&answer.body).unwrap();
            sessions.push(session["ID"].as_str().unwrap().to_owned());
        }
        Self { seed, clock: Clock(Instant::now()), stopped: AtomicBool::new(false), sessions }
    }

    /// Stops all clients.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::SeqCst);
    }

    /// Takes a row of a response.
    pub(crate) fn row(&self, row: &Json) -> Row {
        let value = BASE64_STANDARD.decode(row["Value"].as_str().unwrap()).unwrap();
        let value = str::from_utf8(&value).unwrap().parse().unwrap();
        let client_of = |id| self.sessions.iter().position(|it| it == id).unwrap() as u32;
        Row { value, holder: row["Session"].as_str().map(client_of) }
    }

    /// Reads all folders at all agents, with consistent reads at the first one and default reads at the others.
    pub(crate) fn read_all_folders(&self, agents: &[Caller], history: &mut History) {
        let folders: BTreeSet<_> = history.operations.iter().map(|it| it.folder).collect();
        for (position, agent) in (0..).zip(agents) {
            let mut client = RecordingClient::new(position, agent, self);
            for folder in &folders {
                client.folder = *folder;
                client.read(None, if position == 0 { "consistent" } else { "" });
            }
            history.append(client.history);
        }
    }
}

/// Waits until all agents accept writes of `key`.
pub(crate) fn write_at_all(agents: &[Caller], key: &str) -> Result<(), String> {
    let deadline = Instant::now() + LIVENESS_MAX;
    for (place, agent) in agents.iter().enumerate() {
        let mut client = Client::of(agent, TIMEOUT);
        while !client.call("PUT", &format!("/v1/kv/{key}"), b"").is_ok_and(|it| it.status == 200) {
            if deadline < Instant::now() {
                return Err(format!(
                    "{} accepts no writes after the last fault",
                    setup::name(place)
                ));
            }
            thread::sleep(RETRY_PAUSE);
        }
    }
    Ok(())
}

/// Runs one client until the history ends.
pub(crate) fn run(id: u32, agent: &Caller, workload: &Workload) -> History {
    let mut client = RecordingClient::new(id, agent, workload);
    while !workload.stopped.load(Ordering::SeqCst) {
        client.run_operation();
        thread::sleep(client.rng.up_to(PAUSE_MAX));
    }
    client.history
}

struct RecordingClient<'a> {
    id: u32,
    workload: &'a Workload,
    agent: &'a Caller,
    client: Client,
    rng: Rng,
    /// The folder of the current operation.
    folder: u64,
    /// The value that the client has last read in each key of that folder.
    last_seen: [Option<Value>; KEYS],
    /// The `ModifyIndex` of each value that it has read.
    indexes: BTreeMap<Value, u64>,
    /// The key that it has last tried to lock.
    lock: Key,
    written: u32,
    history: History,
}

impl<'a> RecordingClient<'a> {
    fn new(id: u32, agent: &'a Caller, workload: &'a Workload) -> Self {
        Self {
            id,
            workload,
            agent,
            client: Client::of(agent, TIMEOUT),
            rng: Rng::stream(workload.seed, &format!("client {id}")),
            folder: 0,
            last_seen: [None; KEYS],
            indexes: BTreeMap::new(),
            lock: 0,
            written: 0,
            history: History::default(),
        }
    }

    fn run_operation(&mut self) {
        // A new folder each second keeps the search short.
        let folder = self.workload.clock.now().as_secs();
        if std::mem::replace(&mut self.folder, folder) != folder {
            self.last_seen = [None; KEYS];
        }
        let key = self.rng.below(KEYS as u64) as Key;
        let other = (key + 1) % KEYS;
        let (value, second) = (self.value(), self.value());
        let cas = Step::Cas(self.last_seen[key], value);
        match self.rng.below(26) {
            0..4 => self.read(Some(key), ""),
            4..6 => self.read(Some(key), "consistent"),
            6..10 => self.read(None, ""),
            10 => self.read(Some(key), "stale"),
            11..13 => self.write(vec![(key, Step::Set(value))]),
            13..15 => self.write(vec![(key, cas)]),
            15 => {
                self.write(vec![(key, self.last_seen[key].map_or(Step::Delete, Step::DeleteCas))]);
            }
            16 => self.write(vec![(key, Step::Delete)]),
            17 | 18 => {
                self.lock = key;
                self.write(vec![(key, Step::Acquire(value))]);
            }
            19 | 20 => self.write(vec![(self.lock, Step::Release(value))]),
            21 => self.write(vec![(self.lock, Step::CheckSession), (key, Step::Set(value))]),
            22 => self.write(vec![(other, Step::Set(second)), (key, cas)]),
            23 => self.watch(Some(key), (key, value)),
            24 => self.watch(None, (key, value)),
            _ => self.write(vec![(key, Step::Set(value)), (other, Step::Set(second))]),
        }
    }

    /// Returns a value that no other step writes.
    fn value(&mut self) -> Value {
        self.written += 1;
        self.id * 1_000_000 + self.written
    }

    fn name(&self, key: Key) -> String {
        format!("h/{}/{key}", self.folder)
    }

    /// The path of one key, or of the whole folder.
    fn path(&self, key: Option<Key>, query: &str) -> String {
        match key {
            Some(key) => format!("/v1/kv/{}?{query}", self.name(key)),
            None => format!("/v1/kv/h/{}/?recurse&{query}", self.folder),
        }
    }

    /// Reads one key, or the whole folder.
    fn read(&mut self, key: Option<Key>, mode: &str) {
        let invoked = self.workload.clock.now();
        let answer = self.client.call("GET", &self.path(key, mode), b"");
        self.record_read(key, mode, invoked, answer);
    }

    /// Reads, and then waits for a change with a blocking query. If no other client makes one, it makes `change`.
    fn watch(&mut self, key: Option<Key>, change: (Key, Value)) {
        let invoked = self.workload.clock.now();
        let answer = self.client.call("GET", &self.path(key, ""), b"");
        let Some(known) = self.record_read(key, "", invoked, answer) else { return };
        let query = format!("index={known}&wait=10m");
        let path = self.path(key, &query);
        let mut waiting = Client::of(self.agent, TIMEOUT);
        let invoked = self.workload.clock.now();
        if waiting.send("GET", &path, b"").is_err() {
            return;
        }
        if !waiting.has_response(QUIET_MAX) {
            let steps = vec![(change.0, Step::Set(change.1))];
            if self.try_write(steps) != Some(Outcome::Done) {
                return;
            }
            if !waiting.has_response(LIVENESS_MAX) {
                return self
                    .history
                    .wrong_waits
                    .push(format!("{path} misses the write {change:?}"));
            }
        }
        if let Some(index) = self.record_read(key, &query, invoked, waiting.receive())
            && index < known
        {
            self.history.wrong_waits.push(format!("{path} goes back to the index {index}"));
        }
    }

    /// Returns the index of the answer, unless the read has failed.
    fn record_read(
        &mut self,
        key: Option<Key>,
        query: &str,
        invoked: Duration,
        answer: Result<Response, Failure>,
    ) -> Option<u64> {
        let (keys, path) = (key.map_or(0..KEYS, |it| it..it + 1), self.path(key, query));
        let (index, rows): (_, Vec<Json>) = match answer {
            Ok(it) if it.status == 200 => (it.index(), serde_json::from_slice(&it.body).unwrap()),
            Ok(it) if it.status == 404 => (it.index(), Vec::new()),
            Ok(it) => return self.refuse(&path, it.text()),
            Err(Failure::Unsent(error) | Failure::Unanswered(error)) => {
                return self.refuse(&path, &error.to_string());
            }
        };
        let mut steps = Vec::new();
        for key in keys {
            let name = self.name(key);
            let row = rows.iter().find(|it| it["Key"] == *name).map(|it| self.parse(it));
            self.last_seen[key] = row.map(|it| it.value);
            steps.push((key, Step::Read(row)));
        }
        let operation = self.operation(invoked, steps, Outcome::Done);
        self.history.answers.push((index, operation.clone()));
        if query == "stale" {
            self.history.stale_reads.push(operation);
        } else {
            self.history.operations.push(operation);
        }
        Some(index)
    }

    /// Takes a row of a response, and remembers its index.
    fn parse(&mut self, json: &Json) -> Row {
        let row = self.workload.row(json);
        self.indexes.insert(row.value, json["ModifyIndex"].as_u64().unwrap());
        row
    }

    fn write(&mut self, steps: Vec<(Key, Step)>) {
        self.try_write(steps);
    }

    /// Sends one step as a request of its own, and several as a transaction. `None`: it was refused.
    fn try_write(&mut self, steps: Vec<(Key, Step)>) -> Option<Outcome> {
        let (method, path, body) = match steps[..] {
            [(key, step)] => self.request(key, step),
            _ => ("PUT", "/v1/txn".to_owned(), self.transaction(&steps)),
        };
        let invoked = self.workload.clock.now();
        let outcome = match self.call(method, &path, &body) {
            Ok(answer) if answer.status == 200 && answer.text() == "false" => Outcome::Unmet,
            Ok(answer) if answer.status == 200 => Outcome::Done,
            Ok(answer) if answer.status == 409 => Outcome::Unmet,
            Ok(answer) if answer.text().contains("may still take effect") => Outcome::Unknown,
            Ok(answer) => return self.refuse(&format!("{steps:?}"), answer.text()),
            Err(Failure::Unsent(error)) => {
                return self.refuse(&format!("{steps:?}"), &error.to_string());
            }
            Err(Failure::Unanswered(_)) => Outcome::Unknown,
        };
        let operation = self.operation(invoked, steps, outcome);
        self.history.operations.push(operation);
        if outcome == Outcome::Unknown {
            thread::sleep(RETRY_PAUSE);
        }
        Some(outcome)
    }

    /// Sends a write. Now and then, the client closes its connection unless the response comes at once.
    fn call(&mut self, method: &str, path: &str, body: &str) -> Result<Response, Failure> {
        if self.rng.chance(1, 30) {
            let timeout = Duration::from_millis(1 << self.rng.below(6));
            return Client::of(self.agent, timeout).call(method, path, body.as_bytes());
        }
        self.client.call(method, path, body.as_bytes())
    }

    /// The method, the path and the body for a step.
    fn request(&self, key: Key, step: Step) -> (&'static str, String, String) {
        let session = &self.workload.sessions[self.id as usize];
        let query = match step {
            Step::Set(_) | Step::Delete => String::new(),
            Step::Cas(from, _) => format!("cas={}", self.index_of(from)),
            Step::DeleteCas(from) => format!("cas={}", self.index_of(Some(from))),
            Step::Acquire(_) => format!("acquire={session}"),
            Step::Release(_) => format!("release={session}"),
            Step::Read(_) | Step::CheckSession => unreachable!("{step:?} is no write"),
        };
        let path = format!("/v1/kv/{}?{query}", self.name(key));
        match written_value(step) {
            Some(value) => ("PUT", path, value.to_string()),
            None => ("DELETE", path, String::new()),
        }
    }

    fn transaction(&self, steps: &[(Key, Step)]) -> String {
        let mut operations = Vec::new();
        for &(key, step) in steps {
            let mut operation = if let Step::Cas(from, _) = step {
                json!({"Verb": "cas", "Index": self.index_of(from)})
            } else if let Step::Set(_) = step {
                json!({"Verb": "set"})
            } else {
                json!({"Verb": "check-session", "Session": self.workload.sessions[self.id as usize]})
            };
            operation["Key"] = self.name(key).into();
            if let Some(value) = written_value(step) {
                operation["Value"] = BASE64_STANDARD.encode(value.to_string()).into();
            }
            operations.push(json!({"KV": operation}));
        }
        Json::from(operations).to_string()
    }

    fn index_of(&self, value: Option<Value>) -> u64 {
        value.map_or(0, |it| self.indexes[&it])
    }

    fn operation(&self, invoked: Duration, steps: Vec<(Key, Step)>, outcome: Outcome) -> Operation {
        let returned = self.workload.clock.now();
        Operation { client: self.id, folder: self.folder, invoked, returned, steps, outcome }
    }

    fn refuse<T>(&mut self, request: &str, error: &str) -> Option<T> {
        let (now, client, http) = (self.workload.clock.now(), self.id, self.agent.http);
        self.history.refusals.push(format!("{now:>14?} c{client} {http} {request}: {error}"));
        thread::sleep(RETRY_PAUSE);
        None
    }
}

/// The value that a step gives its key.
pub(crate) const fn written_value(step: Step) -> Option<Value> {
    match step {
        Step::Set(it) | Step::Cas(_, it) | Step::Acquire(it) | Step::Release(it) => Some(it),
        Step::Read(_) | Step::Delete | Step::DeleteCas(_) | Step::CheckSession => None,
    }
}

/// The timeout of a request, which is longer than an election.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long a blocking query waits for the write of another client.
const QUIET_MAX: Duration = Duration::from_millis(50);

/// The maximum pause between the operations of a client.
const PAUSE_MAX: Duration = Duration::from_millis(12);

/// The pause after an operation that failed or has an unknown result.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
