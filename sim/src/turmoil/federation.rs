//! Turmoil as a world with three datacenters, in which the primary moves.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tribune_api::http::{OwnedRequest, Response};
use tribune_api::plan::{self, Caller};
use tribune_api::snapshot;
use tribune_base::time::Duration;
use tribune_core::Call;
use tribune_io::handle::AgentHandle;
use tribune_state::Snapshot;
use turmoil::net::TcpStream;

use super::client::{self, Answer};
use super::host::{HTTP_PORT, Host};
use super::links::Links;
use super::net::TurmoilNet;
use super::scenario::network;
use crate::federation::{DATACENTERS, Outcome, Plan, World, run_in};
use crate::time::SimTime;

struct Datacenters {
    sim: turmoil::Sim<'static>,
    hosts: Vec<Host>,
    links: Links,
    /// The requests that the host of the clients has yet to send.
    requests: mpsc::UnboundedSender<(Host, OwnedRequest, oneshot::Sender<Answer>)>,
    stopped: BTreeSet<usize>,
    plan: Plan,
    lines: Vec<String>,
}

/// Runs the plan of a seed with the production driver.
pub fn run(seed: u64) -> Outcome {
    let plan = Plan::new(seed);
    run_in(Box::new(Datacenters::start(plan.clone())), plan)
}

impl Datacenters {
    fn start(plan: Plan) -> Self {
        let mut sim = network(plan.seed, RUN_MAX, LAN_LATENCY_MAX).tick_duration(TICK).build();
        let (links, mut hosts) = (Links::default(), Vec::new());
        for server in plan.all_servers() {
            let datacenter = plan.datacenter_of(server);
            let host = Host {
                datacenter: DATACENTERS[datacenter].to_owned(),
                servers: plan.servers_of(datacenter).map(|it| plan.name(it)).collect(),
                wan_servers: plan.remote_servers(server).iter().map(|it| plan.name(*it)).collect(),
                net: TurmoilNet::default().over(&links),
                ..Host::new(plan.name(server), plan.seed)
            };
            let (running, access) = (host.clone(), plan.access(server));
            sim.host(host.name.as_str(), move || running.clone().run_with(access.clone()));
            hosts.push(host);
        }
        for server in plan.all_servers() {
            for remote in plan.remote_servers(server) {
                sim.set_link_latency(plan.name(server), plan.name(remote), plan.latency);
            }
        }
        let (requests, mut due) = mpsc::unbounded_channel();
        sim.client("clients", async move {
            while let Some((host, request, reply)) = due.recv().await {
                tokio::task::spawn_local(serve(host, request, reply));
            }
            Ok(())
        });
        let (stopped, lines) = Default::default();
        let mut this = Self { sim, hosts, links, requests, stopped, plan, lines };
        this.set_faults(&BTreeSet::new(), &BTreeSet::new());
        this
    }

    fn ip(&self, server: usize) -> IpAddr {
        self.sim.lookup(self.hosts[server].name.as_str())
    }
}

impl World for Datacenters {
    fn now(&self) -> SimTime {
        SimTime(0) + self.sim.elapsed()
    }

    fn step(&mut self) {
        self.sim.step().expect("hosts do not fail by themselves");
    }

    fn send(&mut self, server: usize, request: OwnedRequest, reply: oneshot::Sender<Answer>) {
        let sent = self.requests.send((self.hosts[server].clone(), request, reply));
        assert!(sent.is_ok(), "the host of the clients runs");
    }

    fn set_faults(&mut self, stopped: &BTreeSet<usize>, cut: &BTreeSet<(usize, usize)>) {
        let mut latencies = Vec::new();
        for server in self.plan.all_servers() {
            for remote in self.plan.remote_servers(server) {
                latencies.push(((self.ip(server), self.ip(remote)), self.plan.latency));
            }
        }
        let cut = cut.iter().map(|(from, to)| (self.ip(*from), self.ip(*to))).collect();
        let refusing = stopped.iter().map(|it| self.ip(*it)).collect();
        self.links.set(cut, refusing, latencies.into_iter().collect());
        for server in stopped.difference(&self.stopped) {
            self.hosts[*server].crash(&mut self.sim);
        }
        for server in self.stopped.difference(stopped) {
            self.sim.bounce(self.hosts[*server].name.as_str());
        }
        self.stopped.clone_from(stopped);
    }

    fn state(&self, server: usize) -> Option<Snapshot> {
        Some(self.hosts[server].agent.view()?.snapshot.clone())
    }

    fn note(&mut self, text: &dyn Fn() -> String) {
        self.lines.push(format!("{} {}", self.now(), text()));
    }

    fn take_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }
}

/// Sends a request, until its client gives up.
async fn serve(host: Host, request: OwnedRequest, mut reply: oneshot::Sender<Answer>) {
    let answer = tokio::select! {
        biased;
        () = reply.closed() => return,
        answer = exchange(&host, request) => answer,
    };
    if let Ok(answer) = answer {
        _ = reply.send(answer);
    }
}

async fn exchange(host: &Host, request: OwnedRequest) -> io::Result<Answer> {
    if request.path == snapshot::PATH {
        let agent = host.agent.handle().ok_or(io::ErrorKind::ConnectionRefused)?;
        return upload(&agent, &request).await;
    }
    let stream = TcpStream::connect((host.name.as_str(), HTTP_PORT)).await?;
    let (target, token) = (format!("{}?{}", request.path, request.query), request.token);
    let token = token.map(|it| it.0).unwrap_or_default();
    let head = client::request(&host.name, request.method.name(), &target, &token);
    Ok(client::send(stream, head, request.body).await?.0)
}

/// Takes one step of a restore. The HTTP server would read an archive in a thread, which no seed controls.
pub(crate) async fn upload(agent: &AgentHandle, request: &OwnedRequest) -> io::Result<Answer> {
    let context = Arc::clone(&agent.view().context);
    let plan::Plan::Write(write) =
        plan::plan(&request.as_request(), &Caller::UNRESTRICTED, &context)
    else {
        panic!("{}?{} is no step of a restore", request.path, request.query);
    };
    let reply = agent.submit(Call::Write(write)).await.map_err(io::Error::other)?;
    let Response { status, body, .. } = tribune_core::Answer::from(reply).into();
    Ok(Answer { status, index: None, body })
}

/// The step of simulated time.
const TICK: Duration = Duration::from_millis(5);

const LAN_LATENCY_MAX: Duration = Duration::from_millis(4);

/// The limit of simulated time, which no run reaches.
const RUN_MAX: Duration = Duration::from_hours(1);
