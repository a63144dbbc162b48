//! Executes the steps of vectors. It works with any agent that has the command line of Consul.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::LazyLock;
use std::thread;
use std::time::Duration;

use regex::{Captures, Regex};
use serde_json::Value;
use tribune_tests::agent::{self, Agent, Response, WAIT_MAX, eventually};
use tribune_tests::child::clean_command;

use super::normal::{self, Variables};
use super::rule;
use super::vector::{self, Vector};

/// What the binary under test has answered.
pub(super) struct Recording {
    pub(super) vectors: Vec<Vector>,
    /// The HTTP request of each step, with its answer.
    pub(super) exchanges: Vec<(String, String)>,
}

/// Runs the vectors of a file.
pub(super) fn record(path: &Path) -> Recording {
    let mut recorder = Recorder::default();
    let run = |vector: Vector| {
        let answer = recorder.run(&vector);
        Vector { answer: vector.answer.and(Some(answer)), ..vector }
    };
    let vectors = vector::read(path).into_iter().map(run).collect();
    Recording { vectors, exchanges: recorder.exchanges }
}

#[derive(Default)]
struct Recorder {
    agents: BTreeMap<String, Agent>,
    /// The name of the agent that gets the requests.
    current: String,
    variables: Variables,
    /// The header lines for the requests of the current vector.
    headers: String,
    /// The last HTTP request with its response.
    last: Option<(String, Response)>,
    /// The targets of the steps `table`.
    table: Vec<String>,
    exchanges: Vec<(String, String)>,
}

/// A blocking query that has been sent.
struct Watch {
    /// As the file has it, with variables.
    target: String,
    before: Response,
    stream: TcpStream,
}

impl Recorder {
    fn run(&mut self, vector: &Vector) -> String {
        self.headers.clear();
        let (mut watches, mut dns, mut is_sorted) = (None, None, false);
        for written in &vector.steps {
            let step = self.expand(written);
            let (verb, rest) = step.split_once(' ').unwrap_or((&step, ""));
            match verb {
                "start" => self.start(rest),
                "launch" => self.launch(rest),
                "kill" => self.agents.get_mut(rest).unwrap().kill(),
                "header" => self.headers += &format!("{rest}\r\n"),
                "keep" => self.keep(rest),
                "until" | "while" => self.repeat(rest, verb == "until"),
                "sort" => is_sorted = true,
                "table" => self.table.push(written["table ".len()..].to_owned()),
                "watch" if rest == "table" => watches = Some(self.watch(&self.table)),
                "watch" => watches = Some(self.watch(&[written["watch ".len()..].to_owned()])),
                "dig" => dns = Some(self.dig(rest)),
                _ => {
                    self.call(&step);
                    let answer = normal::http(self.response(), false, &self.variables);
                    self.exchanges.push((step, answer));
                }
            }
        }
        let watched =
            watches.map(|it| self.finish(it, vector.answer.as_deref().unwrap_or_default()));
        watched.or(dns).unwrap_or_else(|| normal::http(self.response(), is_sorted, &self.variables))
    }

    fn start(&mut self, command: &str) {
        self.launch(command);
        // The leader and the agent itself each register a part of the node.
        for part in ["serfHealth", "lan_ipv4"] {
            self.call("GET /v1/health/service/consul");
            self.repeat(part, true);
        }
    }

    fn launch(&mut self, command: &str) {
        let mut words = command.split(' ');
        let name = words.next().unwrap();
        let mut agent = Agent::prepare_as(name, &words.collect::<Vec<_>>());
        agent.add_argument("-hcl=ports { grpc = -1 } disable_update_check = true");
        agent.spawn();
        eventually("the agent listens", || {
            agent.assert_runs();
            [agent.http, agent.dns].iter().all(|it| TcpStream::connect(it).is_ok())
        });
        for (port, address) in [("server", agent.server), ("wan", agent.wan)] {
            self.variables.insert(format!("${name}_{port}"), address.to_string());
        }
        self.agents.insert(name.to_owned(), agent);
        name.clone_into(&mut self.current);
    }

    fn keep(&mut self, arguments: &str) {
        let (name, pointer) = arguments.split_once(' ').unwrap();
        let body = self.response().text();
        let json: Value = serde_json::from_str(body).unwrap_or_default();
        let value = json.pointer(pointer).unwrap_or_else(|| panic!("no {pointer} in {body}"));
        self.variables.insert(format!("${name}"), value.to_string().replace('"', ""));
    }

    fn repeat(&mut self, text: &str, is_wanted: bool) {
        let (request, _) = self.last.clone().unwrap();
        eventually(&format!("{text} in {request}"), || {
            self.call(&request);
            self.response().status == 200 && self.response().text().contains(text) == is_wanted
        });
    }

    fn call(&mut self, request: &str) {
        self.last = Some((request.to_owned(), receive(self.send(request))));
    }

    fn watch(&self, targets: &[String]) -> Vec<Watch> {
        eventually("earlier queries have ended", || self.pending().is_none_or(|it| it == 0));
        let start = |target: &String| {
            let before = self.get(target);
            let separator = if target.contains('?') { '&' } else { '?' };
            let request = format!("GET {target}{separator}index={}&wait=5m", before.index());
            Watch { target: target.clone(), before, stream: self.send(&self.expand(&request)) }
        };
        let watches: Vec<_> = targets.iter().map(start).collect();
        // A query that arrives after the write may return where a waiting one would not. That cannot happen
        // to lists of events, which the metrics do not count.
        let counted = targets.iter().filter(|it| !it.starts_with("/v1/event/")).count();
        match self.pending() {
            Some(_) => eventually(&format!("{targets:?} wait"), || self.pending() == Some(counted)),
            None => thread::sleep(QUIET),
        }
        watches
    }

    /// How many requests wait at the agent. `None` if its metrics do not say so.
    fn pending(&self) -> Option<usize> {
        let metrics = self.get("/v1/agent/metrics?format=prometheus");
        let mut lines = metrics.text().lines();
        lines.find_map(|it| it.strip_prefix("consul_agent_requests_pending ")?.parse().ok())
    }

    /// A line for each query that has returned. `recorded` has those of Consul.
    fn finish(&self, watches: Vec<Watch>, recorded: &str) -> String {
        thread::sleep(QUIET);
        let line = |Watch { target, before, stream }| {
            let now = self.get(&target);
            let has_changed = now.body != before.body;
            let is_due = recorded.lines().any(|it| it.starts_with(&format!("{target} returns")));
            let patience = match (is_due, has_changed) {
                (true, _) if has_changed || !rule::may_be_silent(&target) => WAIT_MAX,
                (_, true) => 20 * QUIET,
                (_, false) => Duration::from_micros(1),
            };
            stream.set_read_timeout(Some(patience)).unwrap();
            if stream.peek(&mut [0]).is_err() {
                return has_changed.then(|| format!("{target} misses the new answer"));
            }
            let woken = receive(stream);
            let is_new = woken.body == now.body && woken.index() != before.index();
            let what = match (has_changed, is_new) {
                (false, _) => RETURNS_UNCHANGED,
                (true, true) => "returns the new answer",
                (true, false) => "returns an outdated answer or index",
            };
            Some(format!("{target} {what}"))
        };
        summary(&watches.into_iter().filter_map(line).collect::<Vec<_>>())
    }

    fn get(&self, target: &str) -> Response {
        receive(self.send(&format!("GET {}", self.expand(target))))
    }

    fn dig(&self, arguments: &str) -> String {
        let port = self.agents[&self.current].dns.port();
        let sections = "+noall +comments +answer +authority +additional";
        let all = format!("-r @127.0.0.1 -p {port} +noedns +timeout=60 {sections} {arguments}");
        let output =
            clean_command("dig").args(all.split(' ')).output().expect("`dig` is installed");
        normal::dns(str::from_utf8(&output.stdout).unwrap())
    }

    /// Uses HTTP/1.0, whose responses are not chunked and end with their connection.
    fn send(&self, request: &str) -> TcpStream {
        let [method, target, body] = split(request);
        let body = if body == "<previous>" { &self.response().body } else { body.as_bytes() };
        let (headers, len) = (&self.headers, body.len());
        let head = format!("{method} {target} HTTP/1.0\r\n{headers}Content-Length: {len}\r\n\r\n");
        let mut stream = TcpStream::connect(self.agents[&self.current].http).unwrap();
        // An agent may refuse a long body without reading it.
        let _ = stream.write_all(&[head.as_bytes(), body].concat());
        stream
    }

    fn response(&self) -> &Response {
        &self.last.as_ref().expect("an earlier step is an HTTP request").1
    }

    fn expand(&self, step: &str) -> String {
        static MACRO: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r"<([0-9]+)\*([^>]+)>|\$[a-z0-9_]+").unwrap());
        let value = |it: &Captures<'_>| match it.get(1) {
            Some(count) => it[2].repeat(count.as_str().parse().unwrap()),
            None => self.variables[&it[0]].clone(),
        };
        MACRO.replace_all(step, value).into_owned()
    }
}

/// The method, the target and the body of a request.
pub(super) fn split(request: &str) -> [&str; 3] {
    let mut parts = request.splitn(3, ' ');
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}

fn receive(mut stream: TcpStream) -> Response {
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let mut bytes = Vec::new();
    // After a refused body, a reset of the connection follows the response.
    let read = stream.read_to_end(&mut bytes);
    agent::parse(&bytes).unwrap_or_else(|| panic!("no response: {read:?}"))
}

/// The answer of a vector, from the lines of the blocking queries that have returned.
pub(super) fn summary(lines: &[impl Borrow<str>]) -> String {
    if lines.is_empty() { "waits".to_owned() } else { lines.join("\n") }
}

pub(super) const RETURNS_UNCHANGED: &str = "returns the same answer";

/// How long a blocking query has to be silent to count as waiting. On a slow machine, a response that Consul does not
/// send may go unnoticed. Any other has [`WAIT_MAX`].
const QUIET: Duration = Duration::from_millis(50);
