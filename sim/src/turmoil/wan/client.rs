//! The clients of one datacenter. They write, read, wait for changes and look up services in all
//! datacenters, through the agents of their own one, and check the responses.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use tokio::task::spawn_local;
use tokio::time::sleep;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::forecast::{Dc, FaultForecast};
use super::journal::Journal;
use super::key_oracle::KeyOracle;
use super::local_latency::LocalLatency;
use super::verdict::Verdicts;
use super::{clients_name, port};
use crate::oracle::Outcome;
use crate::scenario::Topology;
use crate::turmoil::client::{self, Answer};
use crate::turmoil::{dns_client, now};

/// The data that all clients of a datacenter share.
#[derive(Clone, Debug)]
pub(super) struct SimClients {
    /// Their datacenter.
    pub(super) dc: Dc,
    pub(super) topology: Rc<Topology>,
    pub(super) seed: u64,
    pub(super) forecast: FaultForecast,
    pub(super) verdicts: Verdicts,
    pub(super) key_oracle: KeyOracle,
    pub(super) journal: Journal,
    /// The number of datacenters that have completed their start.
    pub(super) ready: Rc<Cell<usize>>,
    /// The durations of requests within a datacenter.
    pub(super) local_latency: Rc<RefCell<LocalLatency>>,
}

/// A client.
#[derive(Debug)]
struct SimClient {
    all: SimClients,
    rng: Rng,
}

/// The agents that may have got a DNS answer from a datacenter. With a time, the last one has certainly had records.
type Asked = BTreeMap<(String, Dc), Option<Duration>>;

/// A request with its response.
#[derive(Debug)]
struct Exchange {
    begin: Duration,
    took: Duration,
    host: String,
    what: String,
    /// Whether the request is a write.
    changes: bool,
    /// How long the request waits for a change.
    wait: Duration,
    /// `None` if the client gave up waiting.
    answer: Option<Answer>,
}

impl SimClients {
    /// Runs all clients until the last fault has ended. Then checks that the datacenter works.
    ///
    /// # Errors
    ///
    /// Returns none. Violations are in the verdicts.
    pub(super) async fn run(self) -> turmoil::Result {
        self.client("start").start().await;
        self.ready.set(self.ready.get() + 1);
        for (target, name) in self.topology.datacenters.iter().enumerate() {
            self.spawn(&format!("writer {name}"), |it| it.write_for(target));
            self.spawn(&format!("waiter {name}"), |it| it.wait_for(target));
        }
        self.spawn("reader", SimClient::read_random_keys);
        self.spawn("seeker", SimClient::look_up);
        self.spawn("inspector", SimClient::inspect);
        self.spawn("lister", SimClient::list);
        let mut burst_sent = false;
        while self.forecast.healed().is_none() {
            sleep(Duration::from_millis(100)).await;
            if !burst_sent && self.forecast.burst().is_some_and(|it| it <= now()) {
                burst_sent = true;
                for number in 0..BURST_CLIENTS {
                    self.spawn(&format!("crowd {number}"), SimClient::read_once);
                }
            }
        }
        self.client("end").end().await;
        Ok(())
    }

    fn spawn<F: Future + 'static>(&self, name: &str, run: impl FnOnce(SimClient) -> F) {
        spawn_local(run(self.client(name)));
    }

    fn client(&self, name: &str) -> SimClient {
        let rng = Rng::stream(self.seed, &format!("{} {name}", self.topology.datacenters[self.dc]));
        SimClient { all: self.clone(), rng }
    }

    fn hosts(&self) -> Vec<String> {
        self.names(self.topology.of(self.dc))
    }

    fn servers(&self) -> Vec<String> {
        self.names(self.topology.servers(self.dc))
    }

    fn agents(&self, dc: Dc) -> Vec<String> {
        self.names(self.topology.agents(dc))
    }

    fn names(&self, machines: impl Iterator<Item = usize>) -> Vec<String> {
        machines.map(|it| self.topology.name(it).to_owned()).collect()
    }
}

impl SimClient {
    /// Writes a key in `target` repeatedly, each time only if it has not changed since it was read.
    /// With this condition, a write that timed out can still take effect, but not after a later one.
    async fn write_for(mut self, target: Dc) {
        let key = self.key(target, self.all.dc);
        let mut known = None;
        while self.pause(250, 700).await {
            let Some(host) = self.host() else { continue };
            let Some(index) = known else {
                known = self.read(&host, &key, target, "consistent").await;
                continue;
            };
            let outcome = self.write(&host, &key, target, index).await;
            known = (outcome == Outcome::Unknown).then_some(index);
        }
    }

    /// Reads random keys in all datacenters.
    async fn read_random_keys(mut self) {
        while self.pause(100, 400).await {
            let (target, owner) = (self.dc(), self.dc());
            let Some(host) = self.host() else { continue };
            let mode = if self.rng.chance(1, 3) { "consistent" } else { "" };
            self.read(&host, &self.key(target, owner), target, mode).await;
        }
    }

    /// Waits repeatedly for changes of a key in `target`.
    async fn wait_for(mut self, target: Dc) {
        let mut seen = None;
        while self.pause(50, 200).await {
            let Some(host) = self.host() else { continue };
            let key = self.key(target, target);
            let Some(index) = seen else {
                seen = self.read(&host, &key, target, "").await;
                continue;
            };
            let wait = Duration::from_secs(1 + self.rng.below(6));
            let mode = format!("index={index}&wait={}s", wait.as_secs());
            seen = self.read_in(&host, &key, target, (&mode, wait)).await;
        }
    }

    /// Looks up the services of all datacenters, over HTTP and DNS.
    async fn look_up(mut self) {
        let mut asked = Asked::new();
        while self.pause(100, 400).await {
            let (target, dns) = (self.dc(), self.rng.chance(1, 2));
            let Some(host) = self.host() else { continue };
            if dns {
                self.ask_dns(&host, target, &mut asked).await;
            } else {
                self.ask_health(&host, target).await;
            }
        }
    }

    /// Checks the list of datacenters, which must be complete at any time.
    async fn list(mut self) {
        while self.pause(300, 900).await {
            let Some(host) = self.host() else { continue };
            let exchange = self.get("list", &host, "/v1/catalog/datacenters").await;
            if !self.all.forecast.is_working_since(self.all.dc, exchange.begin) {
                continue;
            }
            let whole = exchange.body().is_some_and(|body| {
                self.all.topology.datacenters.iter().all(|it| body.contains(&format!("\"{it}\"")))
            });
            self.expect("MD-6", whole, &exchange, "a datacenter is missing");
            self.expect(
                "MD-6",
                exchange.took <= LOCAL_MAX,
                &exchange,
                "the response took too long",
            );
        }
    }

    /// Checks that members and nodes appear only in their own datacenter, and only servers in the WAN
    /// pool.
    async fn inspect(mut self) {
        while self.pause(500, 1_500).await {
            let Some(host) = self.host() else { continue };
            let exchange = self.get("list", &host, "/v1/agent/members").await;
            self.check_names("MD-4", &exchange, "Name", self.all.dc);
            let target = self.dc();
            let path = format!("/v1/catalog/nodes?dc={}", self.dc_name(target));
            let exchange = self.get("list", &host, &path).await;
            self.check_exchange(&exchange, target);
            self.check_names("MD-4", &exchange, "Node", target);
            let mut servers = self.all.servers();
            let server = servers.swap_remove(self.rng.below(servers.len() as u64) as usize);
            if self.all.forecast.is_available(&server) {
                let exchange = self.get("list", &server, "/v1/agent/members?wan=1").await;
                for name in exchange.fields("Name") {
                    self.check("MD-5", self.is_server(&name), || {
                        format!("{exchange}: {name} is no server")
                    });
                }
            }
        }
    }

    /// Sends one request, at the same time as many other clients.
    async fn read_once(mut self) {
        let target = self.dc();
        let Some(host) = self.host() else { return };
        let path = format!("/v1/kv/{}?raw&dc={}", self.key(target, target), self.dc_name(target));
        let exchange = self.get("storm", &host, &path).await;
        let answered = exchange.is_success() && exchange.took <= BURST_MAX;
        self.expect("LV-3", answered, &exchange, "failed or too slow, with many clients at once");
    }

    async fn ask_health(&self, host: &str, target: Dc) {
        let exchange = self.get_passing(host, target).await;
        self.check_exchange(&exchange, target);
        if !exchange.is_success() {
            return;
        }
        self.check_names("MD-1", &exchange, "Node", target);
        let ports = client::ports(exchange.body().unwrap_or_default());
        self.check_ports(target, exchange.begin, &exchange.to_string(), ports);
    }

    /// Checks that all names in this field of a response are those of agents in `dc`.
    fn check_names(&self, id: &'static str, exchange: &Exchange, field: &str, dc: Dc) {
        let prefix = format!("{}-", self.dc_name(dc));
        for name in exchange.fields(field) {
            self.check(id, name.starts_with(&prefix), || {
                format!("{exchange}: {name} is of another datacenter")
            });
        }
    }

    async fn ask_dns(&self, host: &str, target: Dc, asked: &mut Asked) {
        let begin = now();
        let name = format!("web.service.{}.consul", self.dc_name(target));
        let response = dns_client::ports(host, &name, DNS_WAIT_MAX).await;
        let (took, forecast) = (now() - begin, &self.all.forecast);
        let result = match &response {
            Ok(ports) => format!("{ports:?}"),
            Err(error) => error.kind().to_string(),
        };
        let what = format!("{name} at {host}: {result}, {} ms", took.as_millis());
        self.note("dns", begin, what.clone());
        let (dc, key) = (self.all.dc, (host.to_owned(), target));
        let is_reachable = forecast.is_reachable_since(dc, target, begin);
        if is_reachable {
            let id = if target == dc { "MD-2" } else { "MD-5" };
            self.check(id, response.is_ok(), || what.clone());
        }
        // Only a client agent repeats answers, until it restarts.
        let is_client = self.all.agents(dc).iter().any(|it| it == host);
        let earlier = asked.get(&key).copied().filter(|_| is_client);
        let repeated = earlier.filter(|_| LAST_ANSWER_AFTER <= took);
        if forecast.is_unreachable_since(dc, target, begin) {
            match earlier {
                None => self.check("MD-2", response.is_err(), || {
                    format!("{what}: a response, although the datacenter is unreachable")
                }),
                Some(Some(at)) if forecast.is_working_since(dc, at) => {
                    self.check("MD-2", response.is_ok(), || format!("{what}: not the last answer"));
                }
                Some(_) => {}
            }
        } else if repeated.is_none() {
            let exists = is_reachable && response.as_ref().is_ok_and(|it| !it.is_empty());
            asked.insert(key, exists.then_some(begin));
        }
        if let Ok(ports) = response {
            let as_of = repeated.map_or(begin, Option::unwrap_or_default);
            self.check_ports(target, as_of, &what, ports);
        }
    }

    /// Checks the ports in a response. They must be those of the healthy instances in `target`.
    fn check_ports(&self, target: Dc, begin: Duration, what: &str, mut listed: Vec<u16>) {
        listed.retain(|it| *it != 0);
        let target_ports = port(target, 0)..port(target, self.all.agents(target).len());
        for port in &listed {
            self.check("MD-1", target_ports.contains(port), || {
                format!("{what}: port {port} is of another datacenter")
            });
        }
        if !self.all.forecast.is_reachable_since(self.all.dc, target, begin) {
            return;
        }
        for (port, healthy) in self.all.forecast.services_since(begin) {
            if target_ports.contains(&port) {
                self.check("CH-2", listed.contains(&port) == healthy, || {
                    format!(
                        "{what}: port {port} is {}",
                        if healthy { "healthy" } else { "unhealthy" }
                    )
                });
            }
        }
    }

    /// Writes the next value of `key`, unless the key has changed since `index`.
    async fn write(&self, host: &str, key: &str, target: Dc, index: u64) -> Outcome {
        let (count, value) = self.all.key_oracle.attempt(key);
        let path = format!("/v1/kv/{key}?cas={index}{}", self.dc_parameter(target));
        let exchange = self.ask("put", host, &path, Some(value), Duration::ZERO).await;
        self.check_exchange(&exchange, target);
        let Some(Answer { status, body, .. }) = &exchange.answer else { return Outcome::Unknown };
        let outcome =
            if *status == 200 { Outcome::Done(&body[..] == b"true") } else { Outcome::Unknown };
        if outcome == Outcome::Done(true) {
            self.all.key_oracle.acknowledge(key, count);
        } else if *status == 200 || NO_EFFECT.iter().any(|it| it.as_bytes() == body.trim_ascii()) {
            self.all.key_oracle.refuse(key, count);
        }
        outcome
    }

    /// Reads `key` and returns its index, if there was a response. The index is zero if the key does
    /// not exist.
    async fn read(&self, host: &str, key: &str, target: Dc, mode: &str) -> Option<u64> {
        self.read_in(host, key, target, (mode, Duration::ZERO)).await
    }

    async fn read_in(
        &self,
        host: &str,
        key: &str,
        target: Dc,
        (mode, wait): (&str, Duration),
    ) -> Option<u64> {
        let path = format!("/v1/kv/{key}?raw&{mode}{}", self.dc_parameter(target));
        let floor = self.all.key_oracle.floor(key);
        let kind = if wait.is_zero() { "get" } else { "wait" };
        let exchange = self.ask(kind, host, &path, None, wait).await;
        self.check_exchange(&exchange, target);
        let answer = exchange.answer.as_ref()?;
        let index = answer.index.unwrap_or_default();
        let text = match answer.status {
            200 => Some(str::from_utf8(&answer.body).ok()?),
            404 => None,
            _ => return None,
        };
        self.all.key_oracle.read(key, floor, (text, index), &exchange.to_string());
        Some(if text.is_some() { index } else { 0 })
    }

    /// Asks for the healthy instances in `target`.
    async fn get_passing(&self, host: &str, target: Dc) -> Exchange {
        let path = format!("/v1/health/service/web?passing&dc={}", self.dc_name(target));
        self.get("health", host, &path).await
    }

    async fn get(&self, kind: &'static str, host: &str, path: &str) -> Exchange {
        self.ask(kind, host, path, None, Duration::ZERO).await
    }

    /// Sends a write with this body, or a read that waits for a change for up to `wait`.
    async fn ask(
        &self,
        kind: &'static str,
        host: &str,
        path: &str,
        body: Option<String>,
        wait: Duration,
    ) -> Exchange {
        let (begin, changes) = (now(), body.is_some());
        let what = body.as_ref().map_or_else(|| path.to_owned(), |it| format!("{path} {it:?}"));
        let (method, body) = (if changes { "PUT" } else { "GET" }, body.unwrap_or_default());
        let answer = client::call(host, method, path, body, WAIT_MAX + wait).await.ok();
        let (took, host) = (now() - begin, host.to_owned());
        let exchange = Exchange { begin, took, host, what, changes, wait, answer };
        self.note(kind, begin, exchange.to_string());
        exchange
    }

    /// Checks the result and the duration of a request for `target` against the current faults.
    fn check_exchange(&self, exchange: &Exchange, target: Dc) {
        let Exchange { changes, wait, took, .. } = *exchange;
        let (dc, forecast) = (self.all.dc, &self.all.forecast);
        let deadline = wait + wait / 16 + if changes { WRITE_MAX } else { READ_MAX };
        if forecast.is_working_since(dc, exchange.begin) {
            self.expect("BQ-4", exchange.answer.is_some(), exchange, "no response");
            self.expect("MD-2", took <= deadline, exchange, "later than the deadline");
        }
        if forecast.is_reachable_since(dc, target, exchange.begin) {
            let limit = wait + wait / 16 + if target == dc { LOCAL_MAX } else { REMOTE_MAX };
            let id = if target == dc { "MD-2" } else { "MD-5" };
            let is_success = exchange.is_success();
            self.expect(id, is_success, exchange, "failed, although the datacenter is reachable");
            self.expect(id, took <= limit, exchange, "too slow for a reachable datacenter");
            if target == dc && wait.is_zero() {
                self.all.local_latency.borrow_mut().record(took, forecast.is_faulty());
            }
        } else if forecast.is_unreachable_since(dc, target, exchange.begin)
            && let Some(answer) = &exchange.answer
        {
            let error = str::from_utf8(&answer.body).unwrap_or_default().trim();
            let expected = error == UNREACHABLE || changes && UNKNOWN.contains(&error);
            let holds = answer.status == 500 && expected;
            self.expect("MD-2", holds, exchange, "not the error for an unreachable datacenter");
        }
    }

    /// Returns the query parameter for `target`. It is optional in the client's own datacenter, and
    /// omitted about half of the time.
    fn dc_parameter(&self, target: Dc) -> String {
        let omitted = target == self.all.dc && now().as_millis().is_multiple_of(2);
        if omitted { String::new() } else { format!("&dc={}", self.dc_name(target)) }
    }

    fn note(&self, kind: &'static str, begin: Duration, text: String) {
        self.all.journal.note(
            now(),
            Some(begin),
            &clients_name(self.dc_name(self.all.dc)),
            kind,
            text,
        );
    }

    fn check(&self, id: &'static str, holds: bool, text: impl FnOnce() -> String) {
        self.all.verdicts.check(id, holds, text);
    }

    /// Checks an invariant for one exchange. `wrong` says what is wrong with it if the invariant is broken.
    fn expect(&self, id: &'static str, holds: bool, exchange: &Exchange, wrong: &str) {
        self.check(id, holds, || format!("{exchange}: {wrong}"));
    }

    fn is_server(&self, name: &str) -> bool {
        let mut servers = self.all.topology.machines.iter().filter(|it| it.is_server);
        servers.any(|it| format!("{}.{}", it.name, self.dc_name(it.datacenter)) == name)
    }

    fn dc_name(&self, dc: Dc) -> &str {
        &self.all.topology.datacenters[dc]
    }

    /// Returns the key in `target` that the clients of `owner` write.
    fn key(&self, target: Dc, owner: Dc) -> String {
        format!("{}/{}", self.dc_name(target), self.dc_name(owner))
    }

    fn dc(&mut self) -> Dc {
        self.rng.below(self.all.topology.datacenters.len() as u64) as Dc
    }

    /// Returns a random agent of this datacenter that clients may ask.
    fn host(&mut self) -> Option<String> {
        if self.all.forecast.is_down(self.all.dc) {
            return None;
        }
        let mut hosts = self.all.hosts();
        hosts.retain(|it| self.all.forecast.is_available(it));
        let at = self.rng.below(hosts.len().max(1) as u64) as usize;
        hosts.into_iter().nth(at)
    }

    /// Sleeps for a random time. Returns false if the run is over.
    async fn pause(&mut self, min: u64, max: u64) -> bool {
        sleep(Duration::from_millis(min) + self.rng.up_to(Duration::from_millis(max - min))).await;
        self.all.forecast.healed().is_none()
    }
}

/// The checks at the start and at the end of a run.
impl SimClient {
    /// Registers the services, and waits until each agent of this datacenter finds those of all
    /// datacenters.
    async fn start(&self) {
        let dc = self.all.dc;
        for (agent, host) in self.all.agents(dc).iter().enumerate() {
            let register = async || {
                let path = "/v1/agent/service/register";
                let body = client::registration("web", port(dc, agent));
                self.ask("list", host, path, Some(body), Duration::ZERO).await.body().is_some()
            };
            retry_until(Duration::MAX, register).await;
        }
        for host in self.all.hosts() {
            for target in 0..self.all.topology.datacenters.len() {
                let agents = self.all.agents(target).len();
                let finds_all = async || {
                    let exchange = self.get_passing(&host, target).await;
                    let body = exchange.body().unwrap_or_default();
                    exchange.is_success() && body.matches("\"Service\":{").count() == agents
                };
                retry_until(Duration::MAX, finds_all).await;
            }
        }
    }

    /// Checks that the datacenter has recovered: all its agents agree on a leader and accept writes for
    /// all datacenters, and each of its servers sees all servers in the WAN pool.
    async fn end(&self) {
        let deadline = now() + RECOVERY_MAX;
        for target in 0..self.all.topology.datacenters.len() {
            let key = self.key(target, self.all.dc);
            for host in self.all.hosts() {
                let served =
                    retry_until(deadline, || self.write_through(&host, &key, target)).await;
                self.check("LV-2", served, || {
                    format!("{host} does not serve requests for {}", self.dc_name(target))
                });
            }
        }
        let mut leaders = Vec::new();
        for host in self.all.hosts() {
            let exchange = self.get("list", &host, "/v1/status/leader").await;
            leaders.extend(exchange.body().map(|it| it.trim().to_owned()));
            let known =
                leaders.last().is_some_and(|it| it.len() > 2 && Some(it) == leaders.first());
            self.check("LV-1", known, || {
                format!("{exchange}: no leader, or another than in {leaders:?}")
            });
        }
        let deadline = now() + WAN_POOL_MAX;
        for server in self.all.servers() {
            let whole = retry_until(deadline, || self.sees_all(&server)).await;
            self.check("MD-5", whole, || {
                format!("{server} does not see all servers in the WAN pool")
            });
        }
    }

    async fn write_through(&self, host: &str, key: &str, target: Dc) -> bool {
        let Some(index) = self.read(host, key, target, "consistent").await else { return false };
        self.write(host, key, target, index).await == Outcome::Done(true)
            && self.read(host, key, target, "").await.is_some()
    }

    /// Whether `server` sees all servers of all datacenters as alive in the WAN pool.
    async fn sees_all(&self, server: &str) -> bool {
        let exchange = self.get("list", server, "/v1/agent/members?wan=1").await;
        let alive = exchange.body().unwrap_or_default().matches("\"Status\":1,").count();
        alive == self.all.topology.machines.iter().filter(|it| it.is_server).count()
    }
}

/// Repeats `attempt` until it succeeds or `deadline` has passed. Returns whether it succeeded.
async fn retry_until(deadline: Duration, attempt: impl AsyncFn() -> bool) -> bool {
    while !attempt().await {
        if deadline <= now() {
            return false;
        }
        sleep(RETRY_DELAY).await;
    }
    true
}

impl Exchange {
    fn is_success(&self) -> bool {
        self.answer.as_ref().is_some_and(|it| matches!(it.status, 200 | 404))
    }

    fn body(&self) -> Option<&str> {
        let answer = self.answer.as_ref().filter(|it| it.status == 200)?;
        str::from_utf8(&answer.body).ok()
    }

    /// Returns the string values of the fields named `name` in a list of objects.
    fn fields(&self, name: &str) -> Vec<String> {
        let (body, start) = (self.body().unwrap_or_default(), format!("\"{name}\":\""));
        let values = body.split(&start).skip(1).filter_map(|it| it.split('"').next());
        values.map(str::to_owned).collect()
    }
}

impl std::fmt::Display for Exchange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, what, took, answer, .. } = self;
        write!(f, "{} at {host}: ", what.trim_start_matches("/v1/"))?;
        match answer {
            None => f.write_str("no answer")?,
            Some(answer) => {
                let (index, status) = (answer.index.unwrap_or_default(), answer.status);
                let body = String::from_utf8_lossy(&answer.body);
                match body.trim() {
                    rows if rows.starts_with("[{") || rows.starts_with("{\n") => {
                        write!(f, "{status} {} bytes index {index}", rows.len())?;
                    }
                    text => {
                        let text: String = text.chars().take(TEXT_LEN_MAX).collect();
                        write!(f, "{status} {text:?} index {index}")?;
                    }
                }
            }
        }
        write!(f, ", {} ms", took.as_millis())
    }
}

/// The error for a datacenter that is known but unreachable.
const UNREACHABLE: &str = "Remote DC has no server currently reachable";

/// The errors for writes that may or may not take effect.
const UNKNOWN: &[&str] = &[
    "rpc error: deadline exceeded; a write may still take effect, read back before repeating it",
    "leadership lost while committing log; the write may still take effect, read back before \
     repeating it",
    "the agent has stopped; the write may still take effect, read back before repeating it",
    "rpc error making call: EOF; a write may still take effect, read back before repeating it",
];

/// The errors for writes that have no effect.
const NO_EFFECT: &[&str] =
    &[UNREACHABLE, "No path to datacenter", "No cluster leader", "No known Consul servers"];

/// How long requests may take: the time limits of servers and client agents, and a margin.
const READ_MAX: Duration = Duration::from_secs(13);
const WRITE_MAX: Duration = Duration::from_secs(36);

/// How long a client waits for a response. It is longer than any request may take.
const WAIT_MAX: Duration = Duration::from_secs(40);
const DNS_WAIT_MAX: Duration = Duration::from_secs(4);

/// A client agent repeats its last DNS answer if the servers take this long.
const LAST_ANSWER_AFTER: Duration = Duration::from_millis(1_500);

/// How long requests within the datacenter and to others may take without faults.
const LOCAL_MAX: Duration = Duration::from_millis(500);
const REMOTE_MAX: Duration = Duration::from_secs(4);

/// How many clients send requests at once in each datacenter, and how long these may take.
const BURST_CLIENTS: u64 = 60;
const BURST_MAX: Duration = Duration::from_secs(6);

/// How long it may take after the last fault until all requests work, and until all servers are seen as
/// alive. Servers try to reach failed members twice a minute.
const RECOVERY_MAX: Duration = Duration::from_secs(20);
const WAN_POOL_MAX: Duration = Duration::from_secs(90);

const RETRY_DELAY: Duration = Duration::from_millis(300);

/// The maximum length of a response in messages.
const TEXT_LEN_MAX: usize = 72;
