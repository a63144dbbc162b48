//! Runs the clients of a scenario on any network, and records what they see.

mod audit;
mod key;
mod lock;
mod operator;
mod read;
mod setup;
mod token;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::ops::Range;
use std::rc::Rc;

use hyper::HeaderMap;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tribune_base::time::Duration;
use tribune_client::text::one_line;
use tribune_io::net::Net;

use self::audit::{Audit, Change};
use self::operator::{Lags, Operator};
use super::report::{Kind, Report, Sample};
use super::timeline::{Conditions, Timeline};
use super::workload::{Action, Client};
use super::{Mistake, Scenario};
use crate::turmoil::client::{self, Answer};
use crate::turmoil::host::AgentAccess;
use crate::turmoil::wan::{Journal, Verdicts, clients_name};

/// How programs reach the agents of a scenario.
#[derive(Debug)]
pub struct Cluster<N> {
    /// The network.
    pub net: N,
    /// By machine.
    pub endpoints: Vec<Endpoint>,
    /// The management token.
    pub token: String,
    /// Returns the time since any fixed moment.
    pub clock: fn() -> Duration,
}

/// The addresses of an agent.
#[derive(Clone, Copy, Debug)]
pub struct Endpoint {
    /// Of its HTTP API.
    pub http: SocketAddr,
    /// Of its DNS service.
    pub dns: SocketAddr,
    /// Where its checks connect. `None`: at the port of their instance.
    pub check: Option<SocketAddr>,
}

/// All programs of a run: each client on each of its machines.
#[derive(Debug)]
pub struct Programs<N> {
    scenario: Rc<Scenario>,
    cluster: Cluster<N>,
    pub(super) journal: Journal,
    pub(super) verdicts: Verdicts,
    /// When the timeline began, by the clock of the cluster.
    origin: Cell<Option<Duration>>,
    mistake: RefCell<Option<Mistake>>,
    conditions: RefCell<Conditions>,
    /// By client and machine.
    samples: RefCell<BTreeMap<(usize, usize), Vec<Sample>>>,
    /// By key.
    writes: RefCell<BTreeMap<String, key::Writes>>,
    locks: RefCell<BTreeMap<String, lock::Lock>>,
    /// By client and machine: the acknowledged writes that no later one has superseded, and the lags.
    changes: RefCell<BTreeMap<(usize, usize), Vec<Change>>>,
    lags: RefCell<BTreeMap<(usize, usize), Lags>>,
    operator: RefCell<Operator>,
    audit: RefCell<Audit>,
}

/// One client on one machine.
#[derive(Debug)]
struct Program<N> {
    all: Rc<Programs<N>>,
    number: usize,
    client: Client,
    machine: usize,
    /// The datacenter that answers it.
    datacenter: usize,
    token: String,
    /// The ports of the instances that all its answers had before the timeline began.
    usual: RefCell<Option<Vec<u16>>>,
}

/// A response with its headers, or why there is none.
type Response = Result<(Answer, HeaderMap), String>;

impl<N: Net> Programs<N> {
    /// Prepares the programs of a scenario.
    pub fn new(scenario: Rc<Scenario>, cluster: Cluster<N>) -> Rc<Self> {
        Rc::new(Self {
            scenario,
            cluster,
            journal: Journal::default(),
            verdicts: Verdicts::default(),
            origin: Cell::default(),
            mistake: RefCell::default(),
            conditions: RefCell::default(),
            samples: RefCell::default(),
            writes: RefCell::default(),
            locks: RefCell::default(),
            changes: RefCell::default(),
            lags: RefCell::default(),
            operator: RefCell::default(),
            audit: RefCell::default(),
        })
    }

    /// Waits for the cluster, registers what the scenario needs, and runs the programs until it is dropped. It
    /// needs a `LocalSet`.
    pub async fn run(self: Rc<Self>) {
        if let Err(mistake) = self.set_up().await {
            return self.refuse(mistake);
        }
        let mut running = JoinSet::new();
        for (number, client) in self.scenario.workload.clients.iter().enumerate() {
            for &machine in &client.machines {
                running.spawn_local(Rc::new(self.program(number, machine)).supervise());
            }
        }
        if self.scenario.faults.iter().any(|it| it.is_action()) {
            running.spawn_local(Rc::clone(&self).operate());
        }
        sleep(WARM_UP).await;
        self.origin.set(Some(self.now()));
        // A program ends only if it panics.
        running.join_all().await;
    }

    /// Returns the time at which the timeline began, if it has.
    ///
    /// # Errors
    ///
    /// The cluster did not form, or has refused something that the file asks for.
    pub fn origin(&self) -> Result<Option<Duration>, Mistake> {
        self.mistake.borrow().clone().map_or_else(|| Ok(self.origin.get()), Err)
    }

    /// Tells the programs which machines have power, and which instances they could use.
    pub fn set_conditions(&self, conditions: &Conditions) {
        self.conditions.borrow_mut().clone_from(conditions);
    }

    /// Lets the operator save and restore backups at these simulated agents, which are in the order of the machines.
    pub(super) fn set_agents(&self, agents: Vec<AgentAccess>) {
        self.operator.borrow_mut().agents = agents;
    }

    /// How long the last requests of a run may take.
    pub fn timeout_max(&self) -> Duration {
        self.scenario.workload.clients.iter().map(|it| it.timeout).max().unwrap_or_default()
    }

    /// Returns what the programs have seen during the timeline.
    pub fn report(&self, timeline: &Timeline) -> Report {
        let origin = self.origin.get().unwrap_or_default();
        let mut report = Report::new(timeline, &self.verdicts);
        for (number, client) in self.scenario.workload.clients.iter().enumerate() {
            if let Action::Lock { key, .. } = &client.action {
                let samples = self.locks.borrow().get(key).map(|it| it.samples.clone());
                report.add_row(number, None, samples.unwrap_or_default(), origin);
            }
            for &machine in &client.machines {
                let samples = self.samples.borrow().get(&(number, machine)).cloned();
                report.add_row(number, Some(machine), samples.unwrap_or_default(), origin);
                report.add_periods(Kind::Lost, self.losses(number, machine), origin);
                report.add_periods(Kind::Lag, self.long_lags(number, machine), origin);
            }
        }
        let audit = self.audit.borrow();
        report.add_actions(&self.operator.borrow().results, origin);
        report.listed.clone_from(&audit.listed);
        report.unread.clone_from(&audit.unread);
        report
    }

    /// The times in which a program's acknowledged writes were undone. One ends with a write that has survived, or with a
    /// pause in which none was acknowledged.
    fn losses(&self, client: usize, machine: usize) -> Vec<Range<Duration>> {
        let audit = self.audit.borrow();
        let pause_min = self.scenario.workload.clients[client].interval * 3 / 2;
        let mut times: Vec<Range<Duration>> = Vec::new();
        for time in audit.undone.get(&(client, machine)).into_iter().flatten() {
            match times.last_mut() {
                Some(last) if time.start < last.end + pause_min => last.end = time.end,
                Some(_) | None => times.push(time.clone()),
            }
        }
        times
    }

    /// The lags that are longer than usual, or than an expectation allows.
    fn long_lags(&self, client: usize, machine: usize) -> Vec<Range<Duration>> {
        let expectations = self.scenario.workload.expectations.iter();
        let limits = expectations.filter(|it| (it.client, it.kind) == (client, Kind::Lag));
        let limit = limits.map(|it| it.limit).fold(USUAL_LAG_MAX, Duration::min);
        let lags = self.lags.borrow().get(&(client, machine)).cloned().unwrap_or_default();
        lags.into_values().filter(|it| limit < it.end - it.start).collect()
    }

    fn program(self: &Rc<Self>, number: usize, machine: usize) -> Program<N> {
        let client = self.scenario.workload.clients[number].clone();
        let datacenter = self.datacenter_of(&client, machine);
        let token = client.policy.map_or_else(|| self.cluster.token.clone(), setup::secret);
        let (all, usual) = (Rc::clone(self), RefCell::default());
        Program { all, number, client, machine, datacenter, token, usual }
    }

    fn datacenter_of(&self, client: &Client, machine: usize) -> usize {
        client.datacenter.unwrap_or(self.scenario.topology.machines[machine].datacenter)
    }

    fn refuse(&self, mistake: Mistake) {
        self.mistake.borrow_mut().get_or_insert(mistake);
    }

    fn now(&self) -> Duration {
        (self.cluster.clock)()
    }

    /// Sends a request on a new connection: a PUT with the body, or else a GET.
    async fn call(
        &self,
        machine: usize,
        token: &str,
        path: &str,
        body: Option<String>,
    ) -> Response {
        let method = match body {
            None => "GET",
            Some(_) if path == "/v1/query" => "POST",
            Some(_) => "PUT",
        };
        self.request(machine, token, method, path, body).await
    }

    async fn request(
        &self,
        machine: usize,
        token: &str,
        method: &str,
        path: &str,
        body: Option<String>,
    ) -> Response {
        let address = self.cluster.endpoints[machine].http;
        let connected = self.cluster.net.connect(address).await;
        let (stream, _) = connected.map_err(|_| "the agent is down")?;
        let request = client::request(&address.to_string(), method, path, token);
        let response = client::send(stream, request, body.unwrap_or_default().into()).await;
        response.map_err(|_| "the agent has closed the connection".to_owned())
    }
}

impl<N: Net> Program<N> {
    /// Runs the program while its machine has power.
    async fn supervise(self: Rc<Self>) {
        loop {
            tokio::select! {
                biased;
                () = self.until_power_is(false) => {}
                () = Rc::clone(&self).work() => {}
            }
            self.record(self.all.now(), vec![(Kind::Off, String::new())]);
            self.until_power_is(true).await;
            sleep(START_DELAY).await;
        }
    }

    async fn work(self: Rc<Self>) {
        match &self.client.action {
            Action::Write(key) => self.write_repeatedly(key).await,
            Action::Revoke(count) => self.revoke(*count).await,
            Action::Login(method) => self.log_in_repeatedly(method).await,
            Action::Status(datacenter) => self.watch_lag(*datacenter).await,
            Action::Lock { key, ttl, delay } => self.contend(key, *ttl, *delay).await,
            Action::Lookup(_) | Action::Read(_) if self.client.watches => self.watch().await,
            Action::Lookup(_) | Action::Query(_) | Action::Read(_) => self.clone().poll().await,
        }
        pending::<()>().await;
    }

    async fn until_power_is(&self, is_on: bool) {
        while self.all.conditions.borrow().off.contains(&self.machine) == is_on {
            sleep(POWER_INTERVAL).await;
        }
    }

    /// The time between two requests. A slow program must not begin the timeline with an answer from its start.
    fn interval(&self) -> Duration {
        let has_begun = self.all.origin.get().is_some();
        if has_begun { self.client.interval } else { self.client.interval.min(WARM_UP_INTERVAL) }
    }

    /// Records what has happened since `begin`.
    fn record(&self, begin: Duration, seen: Vec<(Kind, String)>) {
        let sample = Sample { at: begin, took: self.all.now() - begin, seen };
        self.all.samples.borrow_mut().entry((self.number, self.machine)).or_default().push(sample);
    }

    fn edit_changes<T>(&self, edit: impl FnOnce(&mut Vec<Change>) -> T) -> T {
        edit(self.all.changes.borrow_mut().entry((self.number, self.machine)).or_default())
    }

    /// Sends a PUT with the body, or else a GET.
    async fn call(&self, path: &str, body: Option<String>, wait_max: Duration) -> Response {
        self.request(if body.is_some() { "PUT" } else { "GET" }, path, body, wait_max).await
    }

    /// Sends a request to the agent. `path` has a query string, to which this adds the datacenter.
    async fn request(
        &self,
        method: &str,
        path: &str,
        body: Option<String>,
        wait_max: Duration,
    ) -> Response {
        let (begin, kind) = (self.all.now(), if method == "GET" { "get" } else { "put" });
        let mut path = path.to_owned();
        let datacenters = &self.all.scenario.topology.datacenters;
        path.extend(self.client.datacenter.map(|it| format!("&dc={}", datacenters[it])));
        let response =
            within(wait_max, self.all.request(self.machine, &self.token, method, &path, body))
                .await;
        let result = response.as_ref().map_or_else(Clone::clone, |it| it.0.status.to_string());
        self.note(kind, begin, &path, &result);
        response
    }

    fn note(&self, kind: &'static str, begin: Duration, request: &str, result: &str) {
        let topology = &self.all.scenario.topology;
        let machine = &topology.machines[self.machine];
        let text = format!("{} asks {request} at {}: {result}", self.client.name, machine.name);
        let place = clients_name(&topology.datacenters[machine.datacenter]);
        self.all.journal.note(self.all.now(), Some(begin), &place, kind, text);
    }
}

async fn within<T>(
    wait_max: Duration,
    request: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let late = || format!("no answer within {}", tribune_base::duration::format(wait_max));
    timeout(wait_max, request).await.unwrap_or_else(|_| Err(late()))
}

/// Makes an error of each status but 200.
fn successful((answer, headers): (Answer, HeaderMap)) -> Response {
    if answer.status == 200 {
        return Ok((answer, headers));
    }
    let text: String = String::from_utf8_lossy(&answer.body).trim().chars().take(200).collect();
    Err(format!("{} {}", answer.status, one_line(&text)).trim_end().to_owned())
}

/// Returns the port of the instance of a service on a machine. No two instances have the same.
pub(super) const fn port(service: usize, machine: usize) -> u16 {
    (20_000 + 100 * service + machine) as u16
}

/// Returns the service and the machine of an instance.
const fn instance(port: u16) -> (usize, usize) {
    let number = port.saturating_sub(20_000) as usize;
    (number / 100, number % 100)
}

/// How long the programs run before the timeline begins, so that their agents have cached their lookups.
const WARM_UP: Duration = Duration::from_secs(6);

const WARM_UP_INTERVAL: Duration = Duration::from_millis(200);

/// When the power returns, programs start after their agent.
const START_DELAY: Duration = Duration::from_secs(1);

/// A primary without changes confirms a copy every five seconds.
const USUAL_LAG_MAX: Duration = Duration::from_secs(7);

const POWER_INTERVAL: Duration = Duration::from_millis(50);

/// The pause of a program after an error, and the longest time for which it lets a request block.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
pub(super) const BLOCK_MAX: Duration = Duration::from_secs(60);
