//! `/v1/agent/metrics`: the numbers of an agent for monitoring, as JSON or in the format of Prometheus.
//!
//! Names and units are those of the original, so that its dashboards and alerts work. Durations are in
//! milliseconds. As there, the counters and samples in JSON are those of the last ten seconds, and those
//! for Prometheus count from the start.

mod format;
mod telemetry;

use tribune_base::time::{Duration, WallTime};

use super::AgentCall;
use super::measure::{Counter, Distribution, ProcessStats, Timer};
use super::stats::{Certificate, ServerStats, Stats};
use crate::ask::Ask;
use crate::endpoint;
use crate::memory::Purpose;
use crate::plan::Plan;
use crate::v1::diagnosis::{BackupRecord, Finding};
use crate::v1::federation;
use crate::wire::error::Error;
use crate::wire::http::Response;
use format::{Family, Labels, Value};

pub use format::statsd_lines;
pub use telemetry::Telemetry;

/// A request for the metrics of an agent. The process executes it, because it has most of the numbers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MetricsCall {
    /// One JSON document.
    Json {
        /// Whether it is indented.
        pretty: bool,
    },
    /// The text format of Prometheus.
    Prometheus,
    /// A line of JSON, and another one after each interval.
    Stream {
        /// Whether this is the first line, which is due at once.
        is_first: bool,
    },
}

/// A metric: its name without the prefix, an explanation, and how to get its value.
struct Metric(&'static str, &'static str, Get);

enum Get {
    /// A number that may grow and fall.
    Gauge(fn(&Numbers<'_>) -> Option<f64>),
    /// Several such numbers with different labels.
    Gauges(fn(&Numbers<'_>) -> Vec<(Labels, f64)>),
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

use Get::{Counter as Count, Gauge, Gauges, Samples};

/// All metrics but those of HTTP requests, by name.
const METRICS: &[Metric] = &[
    Metric(
        "agent.checks.critical",
        "Checks of this agent that are critical.",
        Gauge(|it| Some(it.agent.critical_checks as f64)),
    ),
    Metric(
        "agent.requests_pending",
        "Requests that wait for a reply, including blocking queries.",
        Gauge(|it| Some(it.agent.pending as f64)),
    ),
    Metric(
        "agent.tls.ca.expiry",
        "Seconds until the CA of this agent's certificate expires.",
        Gauge(|it| Some(it.seconds_until(it.certificate()?.authority_end?))),
    ),
    Metric(
        "agent.tls.cert.expiry",
        "Seconds until the certificate of this agent expires.",
        Gauge(|it| Some(it.seconds_until(it.certificate()?.end))),
    ),
    Metric(
        "api.errors",
        "HTTP responses with a status of 500 or more.",
        Count(Counter::HttpErrors),
    ),
    Metric(
        "audit.dropped",
        "Records that are missing in the audit log.",
        Count(Counter::AuditDropped),
    ),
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
        "backup.age",
        "Seconds since the newest backup that this server knows of, by kind: `file` or `download`.",
        Gauges(|it| it.of_backups(|record| Some(record.age(it.process.time)))),
    ),
    Metric(
        "backup.interval",
        "Seconds between two backups of a kind, if they follow a schedule.",
        Gauges(|it| it.of_backups(|record| record.interval)),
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
        "diagnose.finding",
        "1 for each problem that `tribune operator diagnose` reports.",
        Gauges(findings),
    ),
    Metric(
        "dns.domain_query",
        "Time to answer a DNS question over UDP, in ms.",
        Samples(Timer::DnsQuery),
    ),
    Metric(
        "federation.drained",
        "1 if this datacenter is drained.",
        Gauge(|it| Some(f64::from(it.federation()?.is_drained()))),
    ),
    Metric(
        "federation.epoch",
        "The epoch of the federation here. 0 without a record.",
        Gauge(|it| Some(it.federation()?.epoch as f64)),
    ),
    Metric(
        "federation.lag",
        "Seconds since the primary datacenter last confirmed the copy of the global data. Only in a secondary.",
        Gauge(copy_lag),
    ),
    Metric(
        "federation.lost_changes",
        "Changes that this datacenter has had and the primary has not.",
        Gauge(|it| Some(it.federation()?.lost as f64)),
    ),
    Metric(
        "federation.primary",
        "1 if this datacenter is the primary.",
        Gauge(|it| Some(f64::from(it.federation()?.is_primary))),
    ),
    Metric(
        "host.disk.available",
        "Free space for the data directory, in bytes.",
        Gauge(|it| Some(it.process.resources.disk?.free as f64)),
    ),
    Metric(
        "host.disk.size",
        "Size of the file system of the data directory, in bytes.",
        Gauge(|it| Some(it.process.resources.disk?.total as f64)),
    ),
    Metric(
        "kvs.apply",
        "Time to commit and apply a change of a key, in ms.",
        Samples(Timer::KvsApply),
    ),
    Metric(
        "memberlist.degraded.probe",
        "Probes of members whose direct ping was not answered in time.",
        Count(Counter::ProbesIndirect),
    ),
    Metric(
        "memberlist.health.score",
        "0 if this agent answers other members in time, up to 8 if it is slow.",
        Gauge(|it| Some(f64::from(it.agent.lan.health_score))),
    ),
    Metric(
        "memberlist.msg.suspect",
        "Members that were suspected to have failed.",
        Count(Counter::MemberSuspected),
    ),
    Metric(
        "memberlist.msg.unreadable",
        "Gossip messages that were encrypted with an unknown key, or with none.",
        Count(Counter::GossipUnreadable),
    ),
    Metric("memberlist.probes", "Probes of members of this datacenter.", Count(Counter::Probes)),
    Metric("memberlist.probes.failed", "Probes without any answer.", Count(Counter::ProbesFailed)),
    Metric(
        "memberlist.udp.sent",
        "Bytes of gossip packets sent in this datacenter.",
        Count(Counter::GossipSent),
    ),
    Metric(
        "members.clients",
        "Client agents that are alive in this datacenter.",
        Gauge(|it| it.server().map(|_| it.agent.lan.clients as f64)),
    ),
    Metric(
        "members.failed",
        "Agents that have failed in this datacenter.",
        Gauge(|it| it.server().map(|_| it.agent.lan.failed as f64)),
    ),
    Metric(
        "members.servers",
        "Servers that are alive in this datacenter.",
        Gauge(|it| it.server().map(|_| it.agent.lan.servers as f64)),
    ),
    Metric(
        "memory.free_bytes",
        "The memory that the process has left, as far as the system tells.",
        Gauge(|it| it.process.resources.account.measured_free().map(|it| it as f64)),
    ),
    Metric(
        "memory.max_bytes",
        "The size of the memory budget for requests.",
        Gauge(|it| Some(it.process.resources.account.max() as f64)),
    ),
    Metric(
        "memory.refused",
        "Requests that have found no room in it.",
        Count(Counter::MemoryRefused),
    ),
    Metric("memory.used_bytes", "What is taken from it, by purpose.", Gauges(memory_used)),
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
        "Time by which a follower's silence has exceeded the interval of heartbeats, in ms.",
        Samples(Timer::RaftContact),
    ),
    Metric(
        "raft.peers",
        "Servers of the Raft configuration.",
        Gauge(|it| Some(it.server()?.peers as f64 + 1.0)),
    ),
    Metric(
        "raft.replication.lag",
        "Committed log entries that a server lacks. Only on the leader.",
        Gauges(lags),
    ),
    Metric(
        "raft.scrub.age",
        "Seconds since this server has last read its log and its snapshots from the disk.",
        Gauge(|it| Some(it.process.diagnosis.scrub_ages.get(&*it.agent.node)?.as_secs() as f64)),
    ),
    Metric(
        "raft.snapshot.persist",
        "Time to write a snapshot, in ms.",
        Samples(Timer::RaftSnapshot),
    ),
    Metric(
        "raft.state.candidate",
        "Elections that this server has started.",
        Count(Counter::RaftCandidate),
    ),
    Metric("raft.state.leader", "Elections that this server has won.", Count(Counter::RaftLeader)),
    Metric("raft.term", "The current term.", Gauge(|it| Some(it.server()?.term.0 as f64))),
    Metric(
        "raft.wal.flush",
        "Time until a batch of the log is durable on this server, in ms.",
        Samples(Timer::RaftPersist),
    ),
    Metric(
        "raft.wal.queue",
        "Batches of the log that are not durable yet.",
        Gauge(|it| it.server().map(|_| it.process.flush_queue_len as f64)),
    ),
    Metric(
        "rpc.closed.limit",
        "Connections of other agents that were closed, because there were too many.",
        Count(Counter::RpcOverLimit),
    ),
    Metric(
        "rpc.closed.refused",
        "Connections between agents that failed, because the two do not fit each other.",
        Count(Counter::RpcInvalid),
    ),
    Metric("rpc.cross-dc", "Calls to other datacenters.", Count(Counter::RpcCrossDc)),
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
    Metric(
        "rpc.rate_limit.exceeded",
        "Requests above a rate limit, refused or not.",
        Count(Counter::RateLimited),
    ),
    Metric("rpc.request", "Calls of other agents.", Count(Counter::RpcRequest)),
    Metric(
        "runtime.alloc_bytes",
        "Memory in use, in bytes.",
        Gauge(|it| measured(it.process.resources.memory_used)),
    ),
    Metric(
        "runtime.cpu_seconds",
        "CPU time of the threads with this name. `node` runs Raft and gossip.",
        Gauges(cpu_times),
    ),
    Metric(
        "runtime.num_goroutines",
        "Concurrent tasks, most of them connections.",
        Gauge(|it| Some(it.process.tasks as f64)),
    ),
    Metric(
        "runtime.open_files",
        "Open files and sockets.",
        Gauge(|it| Some(it.process.resources.open_files as f64)),
    ),
    Metric(
        "runtime.open_files_max",
        "The limit of open files and sockets.",
        Gauge(|it| Some(it.process.resources.open_files_max? as f64)),
    ),
    Metric(
        "runtime.sys_bytes",
        "Address space, in bytes.",
        Gauge(|it| measured(it.process.resources.memory_mapped)),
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
        "serf.queue.Intent",
        "Gossip messages that wait to be spread.",
        Gauge(|it| Some(it.agent.lan.queue_len as f64)),
    ),
    Metric(
        "server.isLeader",
        "1 if this server leads.",
        Gauge(|it| Some(f64::from(it.server()?.leads))),
    ),
    Metric(
        "session.apply",
        "Time to commit and apply a change of a session, in ms.",
        Samples(Timer::SessionApply),
    ),
    Metric(
        "state.bytes",
        "The size of the state.",
        Gauge(|it| Some(it.server()?.state.size() as f64)),
    ),
    Metric("state.kv_entries", "Keys.", Gauge(|it| Some(it.server()?.state.key_count() as f64))),
    Metric(
        "state.mass_failures",
        "Services of which most instances have failed together.",
        Gauge(|it| Some(it.server()?.state.all().mass_failure_names().count() as f64)),
    ),
    Metric(
        "state.nodes",
        "Nodes in the catalog.",
        Gauge(|it| Some(it.server()?.state.node_count() as f64)),
    ),
    Metric(
        "state.quota_bytes",
        "The size at which the state stops growing.",
        Gauge(|it| Some(it.server()?.state_max as f64)),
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
    Metric(
        "state.sessions",
        "Sessions.",
        Gauge(|it| Some(it.server()?.state.session_count() as f64)),
    ),
    Metric("txn.apply", "Time to commit and apply a transaction, in ms.", Samples(Timer::TxnApply)),
    Metric(
        "version",
        "The release, as a label.",
        Gauges(|it| vec![(vec![("version", it.agent.version.clone())], 1.0)]),
    ),
    Metric(
        "views.age",
        "Seconds for which the cache of a client agent may have missed changes. 0 while it follows a server with a leader.",
        Gauge(|it| Some(it.views()?.outage.unwrap_or_default().as_secs_f64())),
    ),
    Metric(
        "views.bytes",
        "Size of its rows and rendered answers.",
        Gauge(|it| Some(it.views()?.size as f64)),
    ),
    Metric("views.count", "Lookups in that cache.", Gauge(|it| Some(it.views()?.count as f64))),
    Metric(
        "views.subscribed",
        "Cached lookups that this server keeps current.",
        Gauge(|it| Some(it.server()?.subscribers.1 as f64)),
    ),
    Metric(
        "views.subscribers",
        "Client agents that cache these lookups.",
        Gauge(|it| Some(it.server()?.subscribers.0 as f64)),
    ),
    Metric(
        "watch.fanout",
        "Waiting queries that were evaluated. Equal ones share one evaluation.",
        Count(Counter::FanOut),
    ),
    Metric("watch.render", "Time for one such evaluation, in ms.", Samples(Timer::Render)),
];

impl Numbers<'_> {
    fn views(&self) -> Option<super::ViewStats> {
        self.server().is_none().then_some(self.agent.views)
    }

    fn server(&self) -> Option<&ServerStats> {
        self.agent.server.as_ref()
    }

    fn federation(&self) -> Option<&federation::Status> {
        self.server()?.federation.as_ref()
    }

    fn of_backups(&self, time: impl Fn(&BackupRecord) -> Option<Duration>) -> Vec<(Labels, f64)> {
        let records = self.process.diagnosis.backups.iter().filter(|_| self.server().is_some());
        let series = |it: &BackupRecord| {
            Some((vec![("kind", it.kind().to_owned())], time(it)?.as_secs() as f64))
        };
        records.filter_map(series).collect()
    }

    fn certificate(&self) -> Option<&Certificate> {
        self.agent.lan_members.certificates.iter().find(|it| *it.node == self.agent.node)
    }

    fn seconds_until(&self, time: WallTime) -> f64 {
        (time.0 as f64 - self.process.time.0 as f64) / 1e3
    }
}

/// A running process has some memory, so zero means that the system does not tell.
fn measured(bytes: u64) -> Option<f64> {
    (bytes != 0).then_some(bytes as f64)
}

fn memory_used(numbers: &Numbers<'_>) -> Vec<(Labels, f64)> {
    let account = &numbers.process.resources.account;
    Purpose::ALL.map(|it| (vec![("purpose", it.name().to_owned())], account.used(it) as f64)).into()
}

fn findings(numbers: &Numbers<'_>) -> Vec<(Labels, f64)> {
    let series = |it: &Finding| {
        let severity = ("severity", it.severity.name().to_owned());
        (vec![("kind", it.kind.clone()), severity, ("subject", it.subject.clone())], 1.0)
    };
    numbers.process.diagnosis.findings.iter().map(series).collect()
}

fn lags(numbers: &Numbers<'_>) -> Vec<(Labels, f64)> {
    let Some(leader) = numbers.server().filter(|it| it.leads) else { return Vec::new() };
    let followers = leader.servers.iter().map(|it| &it.server).filter(|it| !it.leader);
    let series = followers.map(|it| {
        let name = it.name.as_ref().unwrap_or(&it.address).clone();
        (vec![("peer", name)], leader.commit.0.saturating_sub(it.last_index.0) as f64)
    });
    series.collect()
}

/// A copy that was never confirmed is as old as its cluster, so that an alert notices it.
fn copy_lag(numbers: &Numbers<'_>) -> Option<f64> {
    let status = numbers.federation().filter(|it| it.has_copy)?;
    let since = status.confirmed.unwrap_or(status.founded);
    (since != 0).then(|| numbers.process.time.0.saturating_sub(since) as f64 / 1e3)
}

fn cpu_times(numbers: &Numbers<'_>) -> Vec<(Labels, f64)> {
    let threads = numbers.process.resources.cpu.iter();
    threads.map(|(name, time)| (vec![("thread", name.clone())], time.as_secs_f64())).collect()
}

impl MetricsCall {
    /// The response of an agent with these numbers.
    pub fn response(self, agent: &Stats, process: &ProcessStats) -> Response {
        let families = collect(agent, process);
        match self {
            Self::Prometheus => Response::text(200, format::prometheus(&families, process)),
            Self::Json { pretty } => format::json(&families, process).response(pretty),
            Self::Stream { .. } => {
                let mut line = format::json(&families, process);
                line.raw("\n");
                Response { next: Some("later=1".to_owned()), ..line.response(false) }
            }
        }
    }
}

pub(super) fn metrics(ask: &Ask<'_>) -> Result<Plan, Error> {
    let prometheus = ask.param("format") == Some("prometheus") || ask.request.wants_text;
    let call = if prometheus {
        MetricsCall::Prometheus
    } else {
        MetricsCall::Json { pretty: ask.pretty() }
    };
    Ok(Plan::Agent(AgentCall::Metrics(call)))
}

pub(super) fn stream(ask: &Ask<'_>) -> Result<Plan, Error> {
    Ok(Plan::Agent(AgentCall::Metrics(MetricsCall::Stream { is_first: !ask.has("later") })))
}

/// All metrics that have a value and pass the filter of the settings.
fn collect<'a>(agent: &Stats, process: &'a ProcessStats) -> Vec<Family<'a>> {
    let (numbers, ProcessStats { total, interval, .. }) = (Numbers { agent, process }, process);
    let times = |labels, total: &'a Distribution, interval| {
        (0 < total.count()).then_some((labels, Value::Times { total, interval }))
    };
    let family = |Metric(name, help, get): &Metric| {
        let series = match get {
            Gauge(get) => Vec::from_iter(get(&numbers).map(|it| (Labels::new(), Value::Gauge(it)))),
            Gauges(get) => get(&numbers).into_iter().map(|it| (it.0, Value::Gauge(it.1))).collect(),
            Count(it) => vec![(
                Labels::new(),
                Value::Counter { total: total.count(*it), interval: interval.count(*it) },
            )],
            Samples(it) => {
                Vec::from_iter(times(Labels::new(), total.times(*it), interval.times(*it)))
            }
        };
        Family { name, help, series }
    };
    let requests = total.requests.iter().zip(endpoint::all()).enumerate();
    let used = requests.filter(|(_, (total, _))| !total.buckets.is_empty());
    let requests = used.filter_map(|(number, (total, (method, path)))| {
        let labels = vec![("method", method.name().to_owned()), ("path", path_label(path))];
        times(labels, total, interval.request_times(number))
    });
    let [name, _, help] = REQUESTS;
    let all = METRICS.iter().map(family).chain([Family { name, help, series: requests.collect() }]);
    all.filter(|it| !it.series.is_empty() && process.telemetry.allows(it.name)).collect()
}

/// The path of an endpoint as metrics name it, such as `v1.kv._`.
fn path_label(path: &str) -> String {
    path[1..].replace('/', ".") + if path.ends_with('/') { "_" } else { "" }
}

/// Returns the name, the type and the explanation of each metric.
pub fn metric_descriptions() -> impl Iterator<Item = [&'static str; 3]> {
    let kind = |get: &Get| match get {
        Gauge(_) | Gauges(_) => "gauge",
        Count(_) => "counter",
        Samples(_) => "timer",
    };
    METRICS.iter().map(move |it| [it.0, kind(&it.2), it.1]).chain([REQUESTS])
}

/// The description of the metric with a series for each endpoint.
const REQUESTS: [&str; 3] = ["api.http", "timer", "Time to answer an HTTP request, in ms."];

/// The length of an interval, in seconds.
pub const INTERVAL_SECS: f64 = 10.0;

#[test]
fn metrics_are_sorted_by_name() {
    assert!(METRICS.iter().map(|it| it.0.to_lowercase()).is_sorted());
}
