//! `/v1/agent/metrics`: the numbers of an agent for monitoring, as JSON or in the format of Prometheus.
//!
//! Names and units are those of the original, so that its dashboards and alerts work. Durations are in
//! milliseconds. As there, the counters and samples in JSON are those of the last ten seconds, and those
//! for Prometheus count from the start.

use std::fmt::Write as _;

use super::measure::{Counter, Distribution, Measures, ProcessStats, Timer};
use super::stats::{ServerStats, Stats};
use super::{AgentCall, NodeFacts};
use crate::ask::Ask;
use crate::endpoint;
use crate::error::Error;
use crate::http::Response;
use crate::json::{Json, Map, Raw, object};
use crate::plan::Plan;

/// A request for the metrics of an agent.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct MetricsCall {
    /// Whether the client wants the format of Prometheus.
    pub prometheus: bool,
    /// Whether the client wants indented JSON.
    pub pretty: bool,
    /// The measurements of the process, which adds them to the request.
    pub process: Box<ProcessStats>,
}

/// A metric: its name without the prefix, an explanation, and how to get its value.
struct Metric(&'static str, &'static str, Get);

enum Get {
    /// A number that may grow and fall.
    Gauge(fn(&Numbers<'_>) -> Option<f64>),
    /// A number that only grows.
    Counter(Counter),
    /// Durations.
    Samples(Timer),
}

/// The sources of all metrics.
struct Numbers<'a> {
    agent: &'a Stats,
    process: &'a ProcessStats,
}

use Get::{Counter as Count, Gauge, Samples};

/// All metrics but those of HTTP requests, by name.
const METRICS: &[Metric] = &[
    Metric(
        "autopilot.failure_tolerance",
        "Servers that may fail without a loss of the quorum. Only on the leader.",
        Gauge(|it| Some(it.server()?.autopilot?.1 as f64)),
    ),
    Metric(
        "autopilot.healthy",
        "1 if all servers are healthy. Only on the leader.",
        Gauge(|it| Some(f64::from(it.server()?.autopilot?.0))),
    ),
    Metric(
        "catalog.deregister",
        "Time to commit and apply a deregistration from the catalog, in ms.",
        Samples(Timer::CatalogDeregister),
    ),
    Metric(
        "catalog.register",
        "Time to commit and apply a registration in the catalog, in ms.",
        Samples(Timer::CatalogRegister),
    ),
    Metric("client.rpc", "Calls of this agent to servers.", Count(Counter::ClientRpc)),
    Metric(
        "client.rpc.failed",
        "Calls of this agent to servers that have failed.",
        Count(Counter::ClientRpcFailed),
    ),
    Metric(
        "dns.domain_query",
        "Time to answer a DNS question over UDP, in ms.",
        Samples(Timer::DnsQuery),
    ),
    Metric(
        "kvs.apply",
        "Time to commit and apply a change of a key, in ms.",
        Samples(Timer::KvsApply),
    ),
    Metric(
        "memberlist.health.score",
        "0 if this agent answers other members in time, up to 8 if it is slow.",
        Gauge(|it| Some(f64::from(it.agent.lan.health_score))),
    ),
    Metric(
        "members.clients",
        "Client agents that are alive in this datacenter.",
        Gauge(|it| it.server().map(|_| it.agent.lan.clients as f64)),
    ),
    Metric(
        "members.servers",
        "Servers that are alive in this datacenter.",
        Gauge(|it| it.server().map(|_| it.agent.lan.servers as f64)),
    ),
    Metric(
        "raft.applied_index",
        "The last log entry that this server has applied.",
        Gauge(|it| Some(it.server()?.applied.0 as f64)),
    ),
    Metric(
        "raft.apply",
        "Log entries that this server has proposed as the leader.",
        Count(Counter::RaftApply),
    ),
    Metric(
        "raft.commit_index",
        "The last log entry that this server knows to be committed.",
        Gauge(|it| Some(it.server()?.commit.0 as f64)),
    ),
    Metric(
        "raft.commitTime",
        "Time from the proposal of a log entry until it is committed, on the leader, in ms.",
        Samples(Timer::RaftCommit),
    ),
    Metric(
        "raft.last_index",
        "The last entry of the log.",
        Gauge(|it| Some(it.server()?.last.index.0 as f64)),
    ),
    Metric(
        "raft.leader.dispatchLog",
        "Time to write log entries to the disk, in ms.",
        Samples(Timer::RaftPersist),
    ),
    Metric(
        "raft.leader.lastContact",
        "Time between two messages of a follower to the leader, in ms.",
        Samples(Timer::RaftContact),
    ),
    Metric(
        "raft.peers",
        "Servers of the Raft configuration.",
        Gauge(|it| Some(it.server()?.peers as f64 + 1.0)),
    ),
    Metric(
        "raft.state.candidate",
        "Elections that this server has started.",
        Count(Counter::RaftCandidate),
    ),
    Metric("raft.state.leader", "Elections that this server has won.", Count(Counter::RaftLeader)),
    Metric("raft.term", "The current term.", Gauge(|it| Some(it.server()?.term.0 as f64))),
    Metric(
        "rpc.closed.limit",
        "Connections of other agents that were closed, because there were too many.",
        Count(Counter::RpcOverLimit),
    ),
    Metric(
        "rpc.rate_limit.exceeded",
        "Requests above a rate limit, refused or not.",
        Count(Counter::RateLimited),
    ),
    Metric(
        "audit.dropped",
        "Records that are missing in the audit log.",
        Count(Counter::AuditDropped),
    ),
    Metric(
        "rpc.closed.refused",
        "Connections between agents that failed, because the two do not fit each other.",
        Count(Counter::RpcInvalid),
    ),
    Metric(
        "rpc.dropped.full",
        "Messages that were dropped, because too many waited for a connection.",
        Count(Counter::RpcDroppedFull),
    ),
    Metric(
        "rpc.dropped.late",
        "Messages that were dropped, because they had waited for too long.",
        Count(Counter::RpcDroppedLate),
    ),
    Metric(
        "rpc.dropped.long",
        "Messages that were dropped, because they were too long.",
        Count(Counter::RpcDroppedLong),
    ),
    Metric(
        "rpc.dropped.misplaced",
        "Messages that were dropped, because they came by the wrong connection.",
        Count(Counter::RpcMisplaced),
    ),
    Metric(
        "rpc.dropped.unknown",
        "Messages that were dropped, because this release does not know them.",
        Count(Counter::RpcUnknown),
    ),
    Metric(
        "rpc.queries_blocking",
        "Blocking queries that wait for a change.",
        Gauge(|it| Some(it.server()?.blocked as f64)),
    ),
    Metric("rpc.query", "Reads of the replicated state.", Count(Counter::RpcQuery)),
    Metric("rpc.request", "Calls of other agents.", Count(Counter::RpcRequest)),
    Metric(
        "runtime.alloc_bytes",
        "Memory in use, in bytes.",
        Gauge(|it| Some(it.process.memory_used as f64)),
    ),
    Metric(
        "runtime.num_goroutines",
        "Concurrent tasks, most of them connections.",
        Gauge(|it| Some(it.process.tasks as f64)),
    ),
    Metric(
        "runtime.sys_bytes",
        "Address space, in bytes.",
        Gauge(|it| Some(it.process.memory_mapped as f64)),
    ),
    Metric("serf.member.failed", "Members that have failed.", Count(Counter::MemberFailed)),
    Metric("serf.member.join", "Members that have joined.", Count(Counter::MemberJoin)),
    Metric("serf.member.left", "Members that have left.", Count(Counter::MemberLeft)),
    Metric(
        "serf.member.update",
        "Members that have announced new tags or addresses.",
        Count(Counter::MemberUpdate),
    ),
    Metric(
        "server.isLeader",
        "1 if this server leads.",
        Gauge(|it| Some(f64::from(it.server()?.leads))),
    ),
    Metric("state.kv_entries", "Keys.", Gauge(|it| Some(it.server()?.state.key_count() as f64))),
    Metric(
        "state.nodes",
        "Nodes in the catalog.",
        Gauge(|it| Some(it.server()?.state.node_count() as f64)),
    ),
    Metric(
        "state.service_instances",
        "Instances of services in the catalog.",
        Gauge(|it| Some(it.server()?.state.instance_count() as f64)),
    ),
    Metric(
        "state.services",
        "Services in the catalog.",
        Gauge(|it| Some(it.server()?.state.service_count() as f64)),
    ),
    Metric("txn.apply", "Time to commit and apply a transaction, in ms.", Samples(Timer::TxnApply)),
];

impl Numbers<'_> {
    fn server(&self) -> Option<&ServerStats> {
        self.agent.server.as_ref()
    }
}

impl MetricsCall {
    /// The response of an agent with these facts.
    pub(super) fn response(&self, facts: &NodeFacts) -> Response {
        let numbers = Numbers { agent: &facts.stats, process: &self.process };
        if self.prometheus {
            return Response::text(200, prometheus(&numbers, &facts.version));
        }
        json(&numbers).response(self.pretty)
    }
}

pub(super) fn metrics(ask: &Ask<'_>) -> Result<Plan, Error> {
    let prometheus = ask.param("format") == Some("prometheus") || ask.request.wants_text;
    let call = MetricsCall { prometheus, pretty: ask.pretty(), process: Box::default() };
    Ok(Plan::Agent(AgentCall::Metrics(call)))
}

fn json(numbers: &Numbers<'_>) -> Json {
    let (mut gauges, mut counters, mut samples) = (Vec::new(), Vec::new(), Vec::new());
    let interval = &numbers.process.interval;
    for Metric(name, _, get) in METRICS {
        let name = format!("consul.{name}");
        match get {
            Gauge(get) => gauges.extend(get(numbers).map(|value| GaugeRow { name, value })),
            Count(counter) => {
                let count = interval.counters.get(*counter as usize).copied().unwrap_or(0);
                counters.extend((0 < count).then_some(CounterRow { name, count }));
            }
            Samples(timer) => {
                let times = interval.timers.get(*timer as usize);
                samples.extend(times.and_then(|it| Sample::new(name, it, None)));
            }
        }
    }
    samples.extend(requests(interval).filter_map(|(number, times)| {
        Sample::new("consul.api.http".to_owned(), times, Some(endpoint::name(number)))
    }));
    let ended = numbers.process.ended.to_string().replace('T', " ").replace('Z', " +0000 UTC");
    Json::of(&object! {
        "Timestamp": ended,
        "Gauges": gauges,
        "Points": Raw("[]"),
        "Counters": counters,
        "Samples": samples,
    })
}

struct GaugeRow {
    name: String,
    value: f64,
}

struct CounterRow {
    name: String,
    count: u64,
}

/// Durations in milliseconds.
struct Sample {
    name: String,
    count: u64,
    sum: f64,
    min: f64,
    max: f64,
    deviation: f64,
    labels: Vec<(&'static str, String)>,
}

object! { GaugeRow, it => "Name": it.name, "Value": it.value, "Labels": Raw("{}") }

object! { CounterRow, it =>
    "Name": it.name,
    "Count": it.count,
    "Rate": it.count as f64 / INTERVAL_SECS,
    "Sum": it.count,
    "Min": 1_u64,
    "Max": 1_u64,
    "Mean": 1_u64,
    "Stddev": 0_u64,
    "Labels": Raw("{}"),
}

object! { Sample, it =>
    "Name": it.name,
    "Count": it.count,
    "Rate": it.sum / INTERVAL_SECS,
    "Sum": it.sum,
    "Min": it.min,
    "Max": it.max,
    "Mean": it.sum / it.count as f64,
    "Stddev": it.deviation,
    "Labels": Map(it.labels.iter().map(|(name, value)| (*name, value))),
}

impl Sample {
    /// `None`: there were no durations.
    fn new(
        name: String,
        times: &Distribution,
        request: Option<(&'static str, String)>,
    ) -> Option<Self> {
        let labels = request.map(|(method, path)| [("method", method.to_owned()), ("path", path)]);
        Some(Self {
            name,
            count: times.count(),
            sum: times.sum_ms(),
            min: times.quantile(0.0)?,
            max: times.quantile(1.0)?,
            deviation: times.deviation_ms(),
            labels: labels.into_iter().flatten().collect(),
        })
    }
}

/// The numbers of the endpoints that clients have used, with their durations.
fn requests(measures: &Measures) -> impl Iterator<Item = (usize, &Distribution)> {
    measures.requests.iter().enumerate().filter(|(_, it)| 0 < it.count())
}

fn prometheus(numbers: &Numbers<'_>, version: &str) -> String {
    let mut text = String::new();
    let ProcessStats { total, interval, .. } = numbers.process;
    for Metric(name, help, get) in METRICS {
        let name = format!("consul_{}", name.replace('.', "_"));
        match get {
            Gauge(get) => {
                if let Some(value) = get(numbers) {
                    head(&mut text, &name, help, "gauge");
                    line(&mut text, format_args!("{name} {value}"));
                }
            }
            Count(counter) => {
                head(&mut text, &name, help, "counter");
                let count = total.counters.get(*counter as usize).unwrap_or(&0);
                line(&mut text, format_args!("{name} {count}"));
            }
            Samples(timer) => {
                let at = *timer as usize;
                if let Some(times) = total.timers.get(at).filter(|it| 0 < it.count()) {
                    head(&mut text, &name, help, "summary");
                    summary(&mut text, &name, "", times, interval.timers.get(at));
                }
            }
        }
    }
    let name = "consul_api_http";
    head(&mut text, name, "Time to answer an HTTP request, in ms.", "summary");
    for (number, times) in requests(total) {
        let (method, path) = endpoint::name(number);
        let labels = format!("method=\"{method}\",path=\"{path}\"");
        summary(&mut text, name, &labels, times, interval.requests.get(number));
    }
    head(&mut text, "consul_version", "The release, as a label.", "gauge");
    line(&mut text, format_args!("consul_version{{version=\"{version}\"}} 1"));
    text
}

fn head(text: &mut String, name: &str, help: &str, kind: &str) {
    line(text, format_args!("# HELP {name} {help}"));
    line(text, format_args!("# TYPE {name} {kind}"));
}

/// The number and the sum of all durations, and the quantiles of the last interval.
fn summary(
    text: &mut String,
    name: &str,
    labels: &str,
    total: &Distribution,
    interval: Option<&Distribution>,
) {
    let separator = if labels.is_empty() { "" } else { "," };
    for share in [0.5, 0.9, 0.99] {
        let value = interval.and_then(|it| it.quantile(share)).unwrap_or(f64::NAN);
        line(text, format_args!("{name}{{{labels}{separator}quantile=\"{share}\"}} {value}"));
    }
    let labels = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
    line(text, format_args!("{name}_sum{labels} {}", total.sum_ms()));
    line(text, format_args!("{name}_count{labels} {}", total.count()));
}

fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("writing to a string cannot fail");
}

/// The length of an interval, in seconds.
pub const INTERVAL_SECS: f64 = 10.0;

#[test]
fn metrics_are_sorted_by_name() {
    assert!(METRICS.iter().map(|it| it.0.to_lowercase()).is_sorted());
}
