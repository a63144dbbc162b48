//! Measures how three servers take a fleet that starts at once. `docs/benchmarks.md` has the command.
//!
//! Each played agent connects with TLS, and joins the pool at one server. With a token of its own, it then registers its
//! node and a service, and subscribes to that service. It repeats what fails.
//!
//! It needs `--profile sim` and 20,000 open files.

#![allow(clippy::print_stdout, clippy::unwrap_used)]

mod played;

use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tribune_base::id::{Index, ServerId};
use tribune_base::secret::Secret;
use tribune_base::time;
use tribune_core::PoolKind;
use tribune_core::rpc::{Call, CallId, Frame, Reply, SyncTokens};
use tribune_core::subscription::{Delivery, HOLD, Poll, ViewId, Wanted};
use tribune_gossip::{Config, Identity, Output};
use tribune_io::net::TokioNet;
use tribune_io::rpc::{CallResult, Limits, Pool, Preamble, Rpc};
use tribune_state::excerpt::Subject;
use tribune_state::{Command, Entry, Registration, Service};
use tribune_tests::agent::{Agent, WAIT_MAX, scratch};
use tribune_tests::client::Client;
use tribune_tests::ports::Ports;

use played::{AGENTS, MANAGEMENT};

fn main() {
    let (dir, ports) = (scratch(), Ports::reserve());
    let settings = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}
        limits {{ rpc_max_conns_per_client = {AGENTS} }} performance {{ raft_multiplier = 5 }}"#
    );
    let (cluster, port) = (played::start_servers(&dir, &[&settings]), ports.list()[0]);
    let leader = &cluster.servers[cluster.leader()];
    let tokens = create_tokens(leader);
    let term = || leader.get("/v1/agent/self").json()["Stats"]["raft"]["term"].clone();
    let first_term = term();
    let fleet = Arc::new(Fleet {
        dir,
        socket: played::answer_probes(port),
        servers: cluster.servers.iter().map(|it| (it.lan, it.server)).collect(),
    });
    let (runtime, began) = (tokio::runtime::Runtime::new().unwrap(), Instant::now());
    let (ready, mut reports) = mpsc::unbounded_channel();
    for (number, token) in (0..).zip(tokens) {
        runtime.spawn(play(Arc::clone(&fleet), number, token, ready.clone()));
    }
    let (mut writer, mut slowest, mut count) =
        (Client::new(leader.http, WAIT_MAX), Duration::ZERO, 0);
    while count < AGENTS {
        assert!(began.elapsed() < Duration::from_secs(600), "only {count} agents are ready");
        let start = Instant::now();
        let response = writer.call("PUT", &format!("/v1/kv/a?token={MANAGEMENT}"), b"1").unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
        slowest = slowest.max(start.elapsed());
        thread::sleep(Duration::from_millis(50));
        count += std::iter::from_fn(|| reports.try_recv().ok()).count() as u32;
    }
    println!(
        "all agents are ready after {:.1?}; the slowest write took {slowest:.1?}",
        began.elapsed()
    );
    let checks =
        |state| leader.get(&format!("/v1/health/state/{state}")).json().as_array().unwrap().len();
    while checks("passing") < AGENTS as usize + 3 {
        assert!(began.elapsed() < Duration::from_secs(900), "some nodes are missing");
        thread::sleep(Duration::from_secs(1));
    }
    let memory = cluster.servers.iter().map(Agent::resident).max().unwrap() >> 20;
    println!("all nodes pass after {:.1?}; a server has up to {memory} MiB", began.elapsed());
    assert_eq!(term(), first_term, "there was an election");
    println!("no election");
    runtime.shutdown_background();
}

fn create_tokens(leader: &Agent) -> Vec<Secret> {
    let create = |first: u32| {
        let mut client = Client::new(leader.http, WAIT_MAX);
        let token = |number: u32| {
            let token = json!({
                "NodeIdentities": [{ "NodeName": format!("agent-{number}"), "Datacenter": "dc1" }],
                "ServiceIdentities": [{ "ServiceName": service(number) }],
            });
            let path = format!("/v1/acl/token?token={MANAGEMENT}");
            let response = client.call("PUT", &path, token.to_string().as_bytes()).unwrap();
            Secret(response.json()["SecretID"].as_str().unwrap().to_owned())
        };
        (first..first + AGENTS / 20).map(token).collect::<Vec<_>>()
    };
    thread::scope(|scope| {
        let parts: Vec<_> =
            (0..20).map(|it| scope.spawn(move || create(it * AGENTS / 20))).collect();
        parts.into_iter().flat_map(|it| it.join().unwrap()).collect()
    })
}

/// Each service has 20 instances.
fn service(number: u32) -> String {
    format!("app-{}", number / 20)
}

/// What the played agents share.
struct Fleet {
    /// The folder of the certificates.
    dir: PathBuf,
    socket: UdpSocket,
    /// Their addresses for gossip and for calls.
    servers: Vec<(SocketAddr, SocketAddr)>,
}

async fn play(fleet: Arc<Fleet>, number: u32, token: Secret, ready: mpsc::UnboundedSender<()>) {
    let port = fleet.socket.local_addr().unwrap().port();
    let own = played::identity(number, port);
    let (gossip, server) = fleet.servers[number as usize % fleet.servers.len()];
    Line::new(&fleet, &own, gossip).repeat(join(&own, gossip), |_| true).await;
    for (gossip, _) in &fleet.servers {
        fleet.socket.send_to(&played::packet(&[played::alive(number, port)]), gossip).unwrap();
    }
    let mut line = Line::new(&fleet, &own, server);
    let is_committed =
        |it: &Reply| matches!(it, Reply::Committed(all) if all.iter().all(Result::is_ok));
    line.repeat(register(&own, service(number), &token), is_committed).await;
    let subject = Subject::Service(service(number).into());
    let view = Wanted { id: ViewId(0), known: Index(0), subject, token: Some(token) };
    let poll = Poll {
        sequence: 1,
        is_first: true,
        hold: Duration::ZERO,
        cluster: None,
        floor: Index(0),
        missed: None,
        views: vec![view],
        dropped: Vec::new(),
    };
    let has_view = |reply: &Reply| {
        let Reply::Delivery(delivery) = reply else { return false };
        matches!(&**delivery, Delivery::Updates(it) if !it.changed.is_empty())
    };
    line.repeat(Call::Poll(Box::new(poll)), has_view).await;
    ready.send(()).unwrap();
    // The connection stays open.
    loop {
        sleep(HOLD / 2).await;
        line.repeat(Call::Identify, |_| true).await;
    }
}

/// The call with which an agent that knows no member joins.
fn join(own: &Identity, server: SocketAddr) -> Call {
    let now = time::Instant::START;
    let mut pool = tribune_gossip::Pool::new(Config::lan("dc1"), own.clone(), 0, now);
    pool.join(now, [server]);
    let Some(Output::Exchange { request, .. }) = pool.poll_output() else {
        unreachable!("a join is an exchange")
    };
    Call::Exchange { pool: PoolKind::Lan, from: own.addr, payload: request }
}

fn register(own: &Identity, name: String, token: &Secret) -> Call {
    let registration = Registration {
        id: Some(own.id),
        node: own.name.to_string(),
        address: own.addr.ip().to_string(),
        datacenter: "dc1".to_owned(),
        node_meta: Some([("consul-network-segment".to_owned(), String::new())].into()),
        services: vec![Service { id: name.clone(), name, port: 80, ..Service::default() }],
        ..Registration::default()
    };
    Call::Sync {
        node: own.name.to_string(),
        command: Entry::from(Command::from(registration)).encode(),
        tokens: SyncTokens { agent: Some(token.clone()), commands: vec![Some(token.clone())] },
    }
}

/// The connection of an agent to one port of a server.
struct Line {
    pool: Pool<TokioNet>,
    results: mpsc::UnboundedReceiver<CallResult>,
    server: Arc<str>,
    last_call: u64,
}

impl Line {
    fn new(fleet: &Fleet, own: &Identity, server: SocketAddr) -> Self {
        let id = ServerId::from(own.id);
        let rpc = Rpc::new(Preamble::new(id, "dc1"), Limits::default());
        rpc.set_tls(played::client_tls(&fleet.dir));
        let (sender, results) = mpsc::unbounded_channel();
        let pool = Pool::new(TokioNet, rpc, id.0 as u64, sender);
        Self { pool, results, server: server.to_string().into(), last_call: 0 }
    }

    /// Makes a call until its reply is good. The pauses grow up to the 30 seconds of `retry_interval`.
    async fn repeat(&mut self, call: Call, is_good: impl Fn(&Reply) -> bool) {
        let mut pause = Duration::from_secs(1);
        while !self.call(call.clone()).await.is_some_and(|it| is_good(&it)) {
            let share = f64::from(tribune_io::entropy::secret::<1>()[0]) / 255.0;
            sleep(pause.mul_f64(0.5 + share / 2.0)).await;
            pause = Duration::from_secs(30).min(pause * 2);
        }
    }

    async fn call(&mut self, call: Call) -> Option<Reply> {
        self.last_call += 1;
        let (id, channel) = (CallId(self.last_call), call.channel());
        self.pool.send(&self.server, channel, &Frame::Request { id, wait_ms: 10_000, call });
        loop {
            let (of, result) =
                timeout(Duration::from_secs(10), self.results.recv()).await.ok()??;
            if of == id {
                return result.ok();
            }
        }
    }
}
