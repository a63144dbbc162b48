//! A scenario in which a program follows two names at a client agent: `web`, whose instances fail and recover, and
//! `both`, which a splitter divides between `web` and `db`. Every second seed has access control.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::rc::Rc;

use tokio::time::sleep;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_state::Status;
use tribune_xds::client::{self as messages, Kind, Priority, Update};
use turmoil::net::TcpStream;

use super::client;
use super::fault::{self, Fault, LATENCY_MAX, name};
use super::host::{Host, XDS_PORT, access};
use super::scenario::{Outcome, network};
use super::trace::Trace;

/// A running datacenter.
struct World<'a> {
    sim: turmoil::Sim<'a>,
    /// The servers, and then the agent.
    hosts: Vec<Host>,
    trace: Trace,
    /// The updates that the program has got and the oracle has not seen yet.
    inbox: Rc<RefCell<Vec<Update>>>,
    /// The endpoints that the program has.
    endpoints: BTreeMap<String, Priority>,
    /// The states of the agent's view of `web` since the one of the last update, each with its beginning.
    views: Vec<(Duration, Ports)>,
    /// How long the program may lag behind the view.
    push_max: Duration,
    is_revoked: bool,
    updates: u64,
}

type Ports = BTreeSet<u16>;

/// Runs the scenario.
///
/// # Panics
///
/// If the program gets other endpoints than it should.
pub fn run(seed: u64) -> Outcome {
    let mut rng = Rng::stream(seed, "xds");
    let mut world = World::start(seed);
    world.play(async move {
        if access(seed).is_on() {
            write("/v1/acl/policy", READER).await;
            write("/v1/acl/token", TOKEN).await;
        }
        register("db", DB_PORT, "passing").await;
        register("web", WEB_PORT, "passing").await;
        split(50).await;
        // The followers learn of the token.
        sleep(Duration::from_secs(1)).await;
    });
    let slowness = Duration::from_millis(if rng.chance(1, 2) { 800 } else { 0 });
    world.sim.client("program", follow(Rc::clone(&world.inbox), slowness, Rng::new(rng.draw())));
    world.converge();
    let mut crashes = 0;
    for _ in 0..4 {
        crashes += world.suffer(&mut rng);
        world.converge();
    }
    if access(seed).is_on() {
        world.revoke();
    }
    let World { sim, trace, updates, .. } = world;
    let (hash, lines, elapsed) = (trace.hash(), trace.lines(), sim.elapsed());
    Outcome { hash, lines, acknowledged: updates, crashes, installed: 0, elapsed }
}

impl World<'_> {
    fn start(seed: u64) -> Self {
        let mut sim =
            network(seed, Duration::from_secs(900), LATENCY_MAX).tick_duration(TICK).build();
        let servers: Vec<_> = (0..SERVERS).map(name).collect();
        let host = |name: String| Host {
            servers: servers.clone(),
            client: name == AGENT,
            ..Host::new(name, seed)
        };
        let hosts: Vec<_> = servers.iter().cloned().chain([AGENT.to_owned()]).map(host).collect();
        for running in hosts.clone() {
            sim.host(running.name.clone(), move || running.clone().run_with(access(seed)));
        }
        let (trace, inbox, endpoints, views) = Default::default();
        let push_max = if access(seed).is_on() { GUARDED_PUSH_MAX } else { PUSH_MAX };
        Self { sim, hosts, trace, inbox, endpoints, views, push_max, is_revoked: false, updates: 0 }
    }

    /// Starts a job on a host of its own. Returns where its result will be.
    fn begin<T: 'static>(
        &mut self,
        job: impl Future<Output = T> + 'static,
    ) -> Rc<RefCell<Option<T>>> {
        let (result, host) =
            (Rc::new(RefCell::new(None)), format!("c{}", self.sim.elapsed().as_millis()));
        let own = Rc::clone(&result);
        self.sim.client(host, async move {
            own.replace(Some(job.await));
            Ok(())
        });
        result
    }

    fn finish<T>(&mut self, result: &RefCell<Option<T>>) -> T {
        loop {
            self.step();
            if let Some(result) = result.take() {
                return result;
            }
        }
    }

    fn play<T: 'static>(&mut self, job: impl Future<Output = T> + 'static) -> T {
        let result = self.begin(job);
        self.finish(&result)
    }

    /// Runs until `is_met`, but for no longer than `time`. Returns whether it is met.
    fn run_until(&mut self, time: Duration, is_met: impl Fn(&Self) -> bool) -> bool {
        let end = self.sim.elapsed() + time;
        while !is_met(self) && self.sim.elapsed() < end {
            self.step();
        }
        is_met(self)
    }

    /// Advances by one tick, and checks the updates of that tick against the agent's view.
    fn step(&mut self) {
        self.sim.step().expect("the scenario ends in time");
        let (now, view) = (self.sim.elapsed(), self.view());
        if let Some(view) =
            view.clone().filter(|it| self.views.last().is_none_or(|last| last.1 != *it))
        {
            self.views.push((now, view));
        }
        // A state lasts only while the agent has it, and an agent that restarts has to get it again.
        if let Some(last) = self.views.last_mut().filter(|_| view.is_none()) {
            last.0 = now;
        }
        for (name, mut priorities) in self.inbox.take().into_iter().flat_map(|it| it.resources) {
            self.trace.note(now, "program", format_args!("{name}: {priorities:?}"));
            assert!(priorities.len() <= 1, "{name} has a failover at {now:?}");
            self.endpoints.insert(name.clone(), priorities.pop().unwrap_or_default());
            self.updates += 1;
            if name == "web" && !self.is_revoked {
                let (got, views) = (self.ports("web"), &self.views);
                let at = views.iter().position(|it| it.1 == got);
                let at =
                    at.unwrap_or_else(|| panic!("XD-1: {got:?} at {now:?} is none of {views:?}"));
                self.views.drain(..at);
            }
        }
        if let Some((since, lasting)) = self.views.last().filter(|_| !self.is_revoked) {
            let got = self.ports("web");
            assert!(
                now < *since + self.push_max || got == *lasting,
                "XD-2: {got:?} at {now:?}, and {lasting:?} since {since:?}"
            );
        }
    }

    /// The usable instances in the agent's view of `web`, if it has one.
    fn view(&self) -> Option<Ports> {
        let view = self.hosts[SERVERS].agent.view()?;
        let (_, web) =
            view.local_views.as_ref()?.iter().find(|it| it.1.rows.subject().name() == b"web")?;
        let usable = web.rows.state().all().statuses("web").filter(|it| it.1 != Status::Critical);
        Some(usable.map(|it| it.0.service.port as u16).collect())
    }

    fn ports(&self, name: &str) -> Ports {
        self.endpoints.get(name).into_iter().flatten().map(|it| it.0.port()).collect()
    }

    /// Causes a fault and ends it, while instances and the splitter change. Returns the number of crashes.
    fn suffer(&mut self, rng: &mut Rng) -> u32 {
        let length = Duration::from_secs(2) + rng.up_to(Duration::from_secs(15));
        let changes = self.begin(change(length + Duration::from_secs(2), Rng::new(rng.draw())));
        self.run_until(rng.up_to(Duration::from_secs(1)), |_| false);
        let (kind, fault) = (rng.below(5), Fault::draw(rng, &FAULTS, SERVERS));
        let text = ["the agent crashes".into(), "the agent is cut off".into(), fault.to_string()];
        self.trace.note(self.sim.elapsed(), "all", format_args!("{}", text[kind.min(2) as usize]));
        match kind {
            0 => self.hosts[SERVERS].crash(&mut self.sim),
            1 => (0..SERVERS).for_each(|it| self.sim.partition(AGENT, name(it))),
            _ => fault.begin(&mut self.sim, &self.hosts),
        }
        self.run_until(length, |_| false);
        match kind {
            0 => self.sim.bounce(AGENT),
            1 => (0..SERVERS).for_each(|it| self.sim.repair(AGENT, name(it))),
            _ => fault.heal(&mut self.sim),
        }
        self.trace.note(self.sim.elapsed(), "all", format_args!("healed"));
        self.finish(&changes);
        u32::from(kind == 0 || 2 <= kind && matches!(fault, Fault::Crash(_)))
    }

    /// Waits until the program has what the servers have. A write whose client has given up may still arrive.
    fn converge(&mut self) {
        let end = self.sim.elapsed() + CURRENT_MAX;
        loop {
            let (web, percent) = self.play(truth());
            let both = self.endpoints.get("both").cloned().unwrap_or_default();
            let of_db = both.iter().find(|it| it.0.port() == DB_PORT).map_or(0, |it| *it.1);
            let share = 100.0 * f64::from(of_db) / f64::from(both.values().sum::<u32>());
            let expected = if web.is_empty() { 100.0 } else { percent };
            let has_all = self.ports("both") == &web | &[DB_PORT].into();
            if self.ports("web") == web && has_all && (share - expected).abs() < 0.01 {
                return;
            }
            let (now, got) = (self.sim.elapsed(), &self.endpoints);
            assert!(
                now < end,
                "XD-3: {got:?} at {now:?}, and the servers have {web:?} and {percent} %"
            );
        }
    }

    fn revoke(&mut self) {
        self.play(register("web", WEB_PORT, "passing"));
        self.converge();
        self.is_revoked = true;
        self.play(request("DELETE", &format!("/v1/acl/token/{ACCESSOR}"), ""));
        let is_empty = |it: &Self| it.endpoints.values().all(Priority::is_empty);
        assert!(self.run_until(Duration::from_secs(2), is_empty), "XD-4: {:?}", self.endpoints);
        self.play(write("/v1/acl/token", TOKEN));
        self.converge();
    }
}

/// Follows the names, and connects again when its stream ends.
async fn follow(
    inbox: Rc<RefCell<Vec<Update>>>,
    slowness: Duration,
    mut rng: Rng,
) -> turmoil::Result {
    loop {
        _ = converse(&inbox, slowness, &mut rng).await;
        sleep(Duration::from_millis(200)).await;
    }
}

async fn converse(
    inbox: &RefCell<Vec<Update>>,
    slowness: Duration,
    rng: &mut Rng,
) -> Result<(), Box<dyn Error>> {
    let stream =
        tokio::time::timeout(Duration::from_secs(1), TcpStream::connect((AGENT, XDS_PORT)))
            .await??;
    let (mut sender, connection) = h2::client::handshake(stream).await?;
    tokio::spawn(connection);
    let head = hyper::Request::post(format!("http://agent{}", tribune_xds::PATH)).body(())?;
    let (response, mut output) = sender.send_request(head, false)?;
    let request =
        |nonce: &str| messages::request(Kind::Endpoints, &["both", "web"], SECRET, nonce, None);
    output.send_data(request(""), false)?;
    let (mut input, mut bytes) = (response.await?.into_body(), Vec::new());
    while let Some(data) = input.data().await.transpose()? {
        input.flow_control().release_capacity(data.len())?;
        bytes.extend(data);
        while let Some(update) = Update::take(&mut bytes) {
            let confirmation = request(&update.nonce);
            inbox.borrow_mut().push(update);
            sleep(rng.up_to(slowness)).await;
            output.send_data(confirmation, false)?;
        }
    }
    Ok(())
}

/// Changes instances and the splitter for this long, in bursts.
async fn change(time: Duration, mut rng: Rng) {
    let end = super::now() + time;
    while super::now() < end {
        match rng.below(5) {
            0 => split(1 + rng.below(99)).await,
            n => {
                register(
                    "web",
                    WEB_PORT + rng.below(5) as u16,
                    ["passing", "warning", "critical", "critical"][n as usize - 1],
                )
                .await;
            }
        }
        let pause = if rng.chance(1, 10) { 5_000 } else { 200 };
        sleep(rng.up_to(Duration::from_millis(pause))).await;
    }
}

/// The usable instances of `web`, and the percentage of `db`.
async fn truth() -> (Ports, f64) {
    let web =
        request("GET", "/v1/health/service/web?consistent&filter=not+Checks.Status==critical", "")
            .await;
    let splitter = request("GET", "/v1/config/service-splitter/both?consistent", "").await;
    let percent = splitter
        .split("\"Weight\":")
        .nth(1)
        .and_then(|it| it.split([',', '}']).next()?.parse().ok());
    (client::ports(&web).into_iter().collect(), percent.expect("the splitter has weights"))
}

async fn register(service: &str, port: u16, status: &str) {
    let body = format!(
        r#"{{"Node":"m{port}","Address":"10.0.0.1","Service":{{"Service":"{service}","Port":{port}}},"Check":{{"Name":"up","Status":"{status}"}}}}"#
    );
    write("/v1/catalog/register", &body).await;
}

async fn split(db: u64) {
    let splits =
        format!(r#"[{{"Weight":{db},"Service":"db"}},{{"Weight":{},"Service":"web"}}]"#, 100 - db);
    write(
        "/v1/config",
        &format!(r#"{{"Kind":"service-splitter","Name":"both","Splits":{splits}}}"#),
    )
    .await;
}

async fn write(path: &str, body: &str) {
    request("PUT", path, body).await;
}

/// Asks the servers in turn until one succeeds. Returns the body.
fn request(method: &'static str, path: &str, body: &str) -> impl Future<Output = String> + use<> {
    let (path, body) = (path.to_owned(), body.to_owned());
    async move {
        for server in (0..SERVERS).map(name).cycle() {
            let answer =
                client::call(&server, method, &path, body.clone(), Duration::from_secs(10)).await;
            if let Some(answer) = answer.ok().filter(|it| it.status == 200) {
                return String::from_utf8_lossy(&answer.body).into_owned();
            }
            sleep(Duration::from_millis(200)).await;
        }
        unreachable!("the cycle has no end")
    }
}

const SERVERS: usize = 3;
const AGENT: &str = "a1";
const WEB_PORT: u16 = 1_000;
const DB_PORT: u16 = 2_000;

const FAULTS: [fault::Kind; 5] = [
    fault::Kind::Crash,
    fault::Kind::Crash,
    fault::Kind::Split,
    fault::Kind::OneWay,
    fault::Kind::Slow,
];

const READER: &str = r#"{"Name":"reader","Rules":"service_prefix \"\" { policy = \"read\" } node_prefix \"\" { policy = \"read\" }"}"#;
const ACCESSOR: &str = "11111111-1111-4111-8111-111111111111";
const SECRET: &str = "22222222-2222-4222-8222-222222222222";
const TOKEN: &str = r#"{"AccessorID":"11111111-1111-4111-8111-111111111111","SecretID":"22222222-2222-4222-8222-222222222222","Policies":[{"Name":"reader"}]}"#;

/// How long the program may lag behind the view.
const PUSH_MAX: Duration = Duration::from_secs(3);

/// The same with access control. The agent waits three seconds for a server to confirm the token, and the program may
/// be slow.
const GUARDED_PUSH_MAX: Duration = Duration::from_secs(4);

/// How long it may lag behind the servers after a fault and the last change.
const CURRENT_MAX: Duration = Duration::from_secs(30);

/// The step of simulated time.
const TICK: Duration = Duration::from_millis(5);
