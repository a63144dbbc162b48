//! A server without sockets, disk and other servers.

use std::collections::VecDeque;

use tribune_acl::Visibility;
use tribune_api::agent::{
    self, AgentCall, Counter, Distribution, Measures, Member, MemberStatus, NodeFacts, PoolStats,
    ProcessStats, Resources, ServerStats, Stats, Timer,
};
use tribune_api::config::intentions;
use tribune_api::coordinate::{Coordinates, NodeCoordinate};
use tribune_api::endpoint;
use tribune_api::error::Error;
use tribune_api::event::{FireEvent, UserEvent};
use tribune_api::http::{Method, Request, Response};
use tribune_api::operator::{self, Health, OperatorCall, OperatorReply, SerfStatus, ServerHealth};
use tribune_api::plan::{Caller, Consistency, Context, Plan, PoolCall, Read, plan};
use tribune_api::session;
use tribune_api::ui::{LeaderPage, LeaderView, Submission};
use tribune_base::coordinate::Coordinate;
use tribune_base::id::{Index, LogId, NodeId, ServerId, Term, Uuid};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_local::{Config, LocalServices, Output};
use tribune_raft::TransferError;
use tribune_state::{Session, Store};

/// The only server of its datacenter. It applies commands at once, without Raft.
pub(crate) struct Server {
    pub(crate) context: Context,
    pub(crate) store: Store,
    local: LocalServices,
    facts: NodeFacts,
    received: VecDeque<UserEvent>,
    /// The number of ids that were created.
    id_count: u128,
    coordinates: Coordinates,
    now: Instant,
}

impl Default for Server {
    fn default() -> Self {
        let id = NodeId(Uuid(0x1fe6_9e6f_feb1_479b_bd82_90b7_1597_419d));
        let config = Config { persist: false, ..Config::new("n1", id, "127.0.0.1") };
        Self {
            context: Context::new("dc1", "n1"),
            store: Store::default(),
            local: LocalServices::new(config, 7, Instant::START),
            facts: facts(id),
            received: VecDeque::new(),
            id_count: 0,
            coordinates: coordinates(),
            now: Instant::START,
        }
    }
}

impl Server {
    /// Advances the time.
    pub(crate) fn sleep(&mut self, duration: Duration) {
        self.now = self.now + duration;
        self.local.handle_timeout(self.now);
        self.sync();
    }

    /// Executes a request.
    pub(crate) fn answer(&mut self, request: &Request<'_>) -> Response {
        if let Some(submission) = Submission::parse(request, &self.context) {
            return submission.map_or_else(Response::from, |it| self.submit(it));
        }
        match plan(request, &Caller::UNRESTRICTED, &self.context) {
            Plan::Answer(response) => response,
            Plan::Write(mut write) => {
                write.identify(|| {
                    self.id_count += 1;
                    Uuid::from_entropy(self.id_count << 96)
                });
                write.set_author(request, &self.context, self.store.view());
                let index = self.store.index().next();
                let expanded = intentions::expand(self.store.view(), &write.entry);
                let applied = self.store.apply(index, &expanded.unwrap_or(write.entry));
                write.answer.response(index, applied.outcomes, write.pretty)
            }
            Plan::Lock(lock) => Response::text(599, format!("waits for {:?}", lock.request.wait)),
            Plan::Read(read) => self.read(&read),
            Plan::Agent(AgentCall::Metrics(call)) => call.response(&self.facts.stats, &process()),
            Plan::Agent(call) => {
                let (response, _) = agent::perform(
                    call,
                    &Visibility::All,
                    &mut self.local,
                    |_| self.facts.clone(),
                    (self.now, usize::MAX),
                );
                self.sync();
                response
            }
            Plan::Status(call) => {
                let datacenters = self.coordinates.datacenter_names(&self.context);
                let peers = ["127.0.0.1:8300".to_owned()];
                call.response(Some("127.0.0.1:8300"), &peers, &datacenters)
            }
            Plan::Operator { call: OperatorCall::Page(page), pretty } => self.page(*page, pretty),
            Plan::Operator { call, pretty } => {
                let reply = self.session(&call).unwrap_or_else(|| operate(&call));
                reply.map_or_else(Response::from, |it| it.response(pretty))
            }
            Plan::Acl { .. } => unreachable!("access control is off"),
            Plan::Download(step) => Response::text(599, format!("{step:?}")),
            Plan::Pool(call) => self.execute_in_pool(call),
            Plan::OtherAgent(name) => Response::text(599, format!("to the agent {name}")),
            Plan::Remote(remote) => Response::text(599, format!("to {}", remote.datacenter)),
        }
    }

    /// Executes the requests of a form. The response lists them.
    fn submit(&mut self, mut submission: Submission) -> Response {
        let mut requests = Vec::new();
        for task in &mut submission.tasks {
            while let Some(request) = task.poll_request() {
                task.handle_response(&self.answer(&request.as_request()));
                let (method, body) =
                    (request.method.name(), String::from_utf8_lossy(&request.body));
                let line = format!("{method} {}?{} {body}", request.path, request.query);
                requests.push(("(request)", line.trim_end().to_owned()));
            }
        }
        let mut response = submission.response();
        response.headers.extend(requests);
        response
    }

    /// A page with the data of a leader whose sessions were just renewed.
    fn page(&self, page: LeaderPage, pretty: bool) -> Response {
        let snapshot = self.store.snapshot();
        let remaining =
            page.timed_sessions(&snapshot).filter_map(|it| Some((it.id, it.lifetime()?)));
        let view = LeaderView {
            remaining: remaining.collect(),
            clock: Some(Default::default()),
            time: Default::default(),
            health: health(),
            diagnosis: Default::default(),
            log: Default::default(),
            pool: self.facts.stats.lan.clone(),
            is_encrypted: false,
            replication: Default::default(),
            coordinates: self.coordinates.clone().into(),
            context: self.context.clone().into(),
            snapshot,
            page,
        };
        OperatorReply::Page(Box::new(view)).response(pretty)
    }

    /// The reply of a leader, if the call is about a session.
    fn session(&self, call: &OperatorCall) -> Option<Result<OperatorReply, Error>> {
        let (id, is_renewal) = match *call {
            OperatorCall::Session(id) => (id, false),
            OperatorCall::RenewSession(id) => (id, true),
            _ => return None,
        };
        let (index, session) = self.store.view().all().session(id);
        if is_renewal && session.is_none() {
            return Some(Err(session::unknown(id)));
        }
        let remaining = session.and_then(Session::lifetime);
        let session = session.cloned();
        Some(Ok(OperatorReply::Session(session::Status { session, remaining, index })))
    }

    /// Executes a request to the gossip pools. The agent receives its own events at once.
    fn execute_in_pool(&mut self, call: PoolCall) -> Response {
        match call {
            PoolCall::FireEvent(FireEvent { name, payload, filter, pretty, .. }) => {
                let number = self.received.len() as u128 + 1;
                let id = Uuid::from_entropy(number);
                let mut event = UserEvent { id, name, payload, filter, version: 1, ltime: 0 };
                let response = event.fired(pretty);
                event.ltime = number as u64;
                self.received.push_back(event);
                response
            }
            PoolCall::Events(list) => {
                let waits = list.index != Index(0);
                list.answer(&self.received, waits).unwrap_or_else(|| {
                    Response::text(599, format!("waits for {}s", list.wait.as_secs()))
                })
            }
            PoolCall::Join { .. } | PoolCall::ForceLeave { .. } | PoolCall::Keyring(_) => {
                Response::text(599, format!("{call:?}"))
            }
        }
    }

    fn read(&self, read: &Read) -> Response {
        let snapshot = self.store.snapshot();
        let evaluation =
            read.query.evaluate(snapshot.all(), &self.coordinates, &self.context, read.pretty);
        assert_eq!(evaluation.index, read.query.index(&snapshot), "{:?}", read.query);
        assert!(Index(0) < evaluation.index, "{:?}", read.query);
        let mut response = Response::empty(evaluation.status);
        response.content = evaluation.content;
        response.body = evaluation.body;
        response.next = evaluation.next;
        if read.consistency != Consistency::Default {
            response.headers.push(("(read)", format!("{:?}", read.consistency)));
        }
        response
    }

    /// Applies the changes of the agent's services and checks to the catalog.
    fn sync(&mut self) {
        while let Some(output) = self.local.poll_output() {
            match output {
                Output::Sync { id, commands } => {
                    let mut outcomes = Vec::new();
                    for command in commands {
                        let index = self.store.index().next();
                        outcomes.append(&mut self.store.apply(index, &command.into()).outcomes);
                    }
                    self.local.synced(self.now, id, Ok(outcomes));
                }
                Output::ReadCatalog { id } => {
                    self.local.catalog_read(self.now, id, &Default::default());
                }
                _ => {}
            }
        }
    }
}

/// Agents with distances of 0.1 s from one to the next.
fn coordinates() -> Coordinates {
    let node = |(number, name): (usize, &str)| {
        let mut node = NodeCoordinate { server: name == "n1", ..NodeCoordinate::default() };
        node.coordinate.vec[0] = number as f64 / 10.0;
        (name.into(), node)
    };
    let nodes = ["n1", "m3", "m1", "stranger"].into_iter().enumerate().map(node).collect();
    Coordinates { nodes, ..Coordinates::default() }
}

/// The replies of a leader with two unhealthy servers.
fn operate(call: &OperatorCall) -> Result<OperatorReply, Error> {
    let health = health();
    let servers: Vec<_> = health.servers.iter().map(|it| it.server.clone()).collect();
    Ok(match call {
        OperatorCall::RaftConfiguration { .. } => OperatorReply::Servers(servers),
        OperatorCall::RemovePeer(name) if servers.iter().any(|it| name.is(it.id, &it.address)) => {
            OperatorReply::PeerRemoved
        }
        OperatorCall::RemovePeer(name) => return Err(name.unknown()),
        OperatorCall::TransferLeader { to } => match to {
            Some(id) if *id == servers[0].id => return Err(TransferError::NoTarget.into()),
            Some(_) | None => OperatorReply::LeaderTransferred,
        },
        OperatorCall::AutopilotHealth => OperatorReply::Health(health),
        OperatorCall::AutopilotState => OperatorReply::State(health),
        OperatorCall::KvReplication => OperatorReply::KvReplication(Default::default()),
        OperatorCall::Abandon => OperatorReply::Abandoned(None),
        OperatorCall::Page(_) | OperatorCall::Session(_) | OperatorCall::RenewSession(_) => {
            unreachable!()
        }
    })
}

fn health() -> Health {
    let server = |id, name: Option<&str>, port| operator::Server {
        id: ServerId(id),
        name: name.map(str::to_owned),
        address: format!("127.0.0.1:{port}"),
        leader: id == 1,
        voter: id != 3,
        last_index: Index(17),
    };
    let leader = ServerHealth {
        server: server(1, Some("n1"), 8300),
        status: SerfStatus::Alive,
        version: "1.2.3".to_owned(),
        last_contact: Some(Duration::ZERO),
        last_log: LogId::new(Term(2), Index(17)),
        healthy: true,
        stable_since: WallTime(1_767_323_045_678),
        meta: [("rack".to_owned(), "r1".to_owned())].into(),
    };
    let lagging = ServerHealth {
        server: server(2, Some("n2"), 9300),
        last_contact: Some(Duration::from_micros(512_345)),
        healthy: false,
        ..leader.clone()
    };
    let lost = ServerHealth {
        server: server(3, None, 7300),
        status: SerfStatus::None,
        version: String::new(),
        last_contact: None,
        last_log: LogId::default(),
        meta: Default::default(),
        ..lagging
    };
    Health { healthy: false, failure_tolerance: 0, servers: vec![leader, lagging, lost] }
}

fn facts(id: NodeId) -> NodeFacts {
    let pairs = |pairs: &[(&str, &str)]| {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    };
    let address = [127, 0, 0, 1].into();
    let member = |name: &str, port| Member {
        name: name.into(),
        address,
        port,
        tags: pairs(&[("dc", "dc1"), ("role", "consul"), ("vsn", "2")]),
        status: MemberStatus::Alive,
    };
    NodeFacts {
        coordinate: Coordinate::default(),
        node: "n1".into(),
        id,
        datacenter: "dc1".into(),
        primary_datacenter: "dc1".into(),
        version: "1.2.3".into(),
        revision: "abc".into(),
        build_date: "2026-01-02T03:04:05Z".into(),
        server: true,
        meta: pairs(&[("consul-network-segment", "")]),
        members: vec![member("n1", 8301), member("n2", 9301)],
        members_wan: vec![member("n1.dc1", 8302)],
        stats: stats(),
    }
}

fn stats() -> Stats {
    let lan = PoolStats { members: 2, servers: 2, event_time: 1, ..PoolStats::default() };
    let server = ServerStats {
        leads: true,
        leader_addr: "127.0.0.1:8300".into(),
        term: Term(2),
        applied: Index(17),
        peers: 1,
        role: "Leader",
        servers: health().servers,
        autopilot: Some((true, 0)),
        ..ServerStats::default()
    };
    Stats { version: "1.2.3".into(), checks: 1, lan, server: Some(server), ..Stats::default() }
}

/// A process that has answered requests, three of them in the last interval.
fn process() -> ProcessStats {
    let measures = |requests| {
        let mut counters = vec![0; Counter::COUNT];
        counters[Counter::RaftApply as usize] = requests;
        let mut buckets = vec![0; Distribution::BUCKET_COUNT];
        buckets[Distribution::bucket(Duration::from_millis(2))] = requests;
        let times = Distribution { buckets, sum: requests * 2_000 };
        let mut timers = vec![Distribution::default(); Timer::COUNT];
        timers[Timer::KvsApply as usize] = times.clone();
        let mut requests = vec![Distribution::default(); endpoint::count()];
        requests[endpoint::number(Method::Put, "/v1/kv/a/b").unwrap()] = times;
        Measures { counters, timers, requests }
    };
    ProcessStats {
        total: measures(40),
        interval: measures(3),
        ended: WallTime(1_767_323_045_678),
        resources: Resources {
            memory_used: 10 << 20,
            memory_mapped: 100 << 20,
            ..Resources::default()
        },
        tasks: 7,
        ..ProcessStats::default()
    }
}

/// A request without a token.
pub(crate) fn request<'a>(
    method: Method,
    path: &'a str,
    query: &'a str,
    body: String,
) -> Request<'a> {
    Request::new(method, path, query, body.into())
}
