//! Agents that do not belong to the cluster: copies, and the servers of other clusters.
//!
//! The oracles judge only how the hosts treat them. So their shell is minimal: the disk is instant, links have no
//! faults, and all keys fit. In the numbering of agents, they follow the hosts.

use std::net::{IpAddr, SocketAddr};

use tribune_api::http::Response;
use tribune_base::id::{ServerId, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_core::call::Source;
use tribune_core::rpc::{self, Forward, IncomingId, Peer, Reply, RpcError};
use tribune_core::security::Security;
use tribune_core::start::{LogState, Start};
use tribune_core::view::TlsStatus;
use tribune_core::{
    Agent, Attempt, Config, Input, Output, PoolKind, RequestId, Restored, Step, Uncached,
    WriteOrder,
};
use tribune_state::Format;

use super::transport::Traffic;
use super::{Arrival, Event, Host, HostEvent, RESET, Subject, World, config};
use crate::time::SimTime;
use crate::trace::Place;

/// One such agent.
#[derive(Debug)]
pub(in crate::world) struct Outsider {
    /// Its name, id and address. The agent is `None` after it has stopped.
    pub(in crate::world) host: Host,
    /// The host that it cannot reach.
    pub(in crate::world) hidden_from: Option<usize>,
    /// Its `retry_join`.
    told: Vec<(PoolKind, Vec<SocketAddr>)>,
    join_at: SimTime,
}

impl Host {
    pub(in crate::world) fn ip(&self) -> IpAddr {
        config::gossip_address(self.place, self.subnet).ip()
    }
}

impl World {
    /// The configuration of an outsider that is set up like the host `model`.
    pub(in crate::world) fn outsider_config(&self, host: &mut Host, model: usize) -> Config {
        (host.started, host.offset) = (self.now, self.hosts[model].offset);
        let mut config = config::agent(host, &self.plan);
        self.access.configure(model, &mut config);
        Config { encryption: tribune_core::Encryption::Off, ..config }
    }

    /// Starts an outsider. Returns its number.
    pub(in crate::world) fn start_outsider(
        &mut self,
        mut host: Host,
        (config, restored): (Config, Restored),
        told: Vec<(PoolKind, Vec<SocketAddr>)>,
        hidden_from: Option<usize>,
    ) -> usize {
        let n = self.hosts.len() + self.outsiders.len();
        let tls =
            TlsStatus { verify_server_hostname: self.secure.is_some(), ..TlsStatus::default() };
        let start = Start {
            seed: self.choice(Subject::Start, n, 0).draw(),
            now: Instant::START,
            max_format: Format::NEWEST,
            entropy: None,
            log: LogState::Complete,
            has_join_addresses: false,
            is_read_replica: false,
            security: Some(Security { tls, ..Security::default() }),
            cache: None,
        };
        let agent = Agent::start(config, restored, start).agent;
        self.note(Place::World, "outsider", n as u64, || {
            format!("{} starts at {}", host.name, host.ip())
        });
        host.agent = Some(Box::new(agent));
        self.outsiders.push(Outsider { host, hidden_from, told, join_at: self.now });
        self.step_outsider(n, None);
        n
    }

    pub(in crate::world) fn outsider(&self, n: usize) -> Option<&Outsider> {
        self.outsiders.get(n.checked_sub(self.hosts.len())?)
    }

    /// The host or the outsider with this number.
    pub(in crate::world) fn machine(&self, n: usize) -> &Host {
        self.outsider(n).map_or_else(|| &self.hosts[n], |it| &it.host)
    }

    /// The number of the running outsider at an address.
    pub(in crate::world) fn outsider_at(&self, ip: IpAddr) -> Option<usize> {
        let position =
            self.outsiders.iter().position(|it| it.host.agent.is_some() && it.host.ip() == ip);
        position.map(|it| it + self.hosts.len())
    }

    pub(in crate::world) fn stop_outsider(&mut self, n: usize) {
        if self.outsiders[n - self.hosts.len()].host.agent.take().is_some() {
            self.note(Place::World, "outsider", n as u64, || "stops".to_owned());
            self.close_connections(n);
        }
    }

    /// Whether traffic between two agents passes, of which one is an outsider. A host without a cluster would join any.
    pub(super) fn passes_outside(&self, a: usize, b: usize) -> bool {
        let is_open = |n: usize, other: usize| match self.outsider(n) {
            Some(it) => it.hidden_from != Some(other),
            None => self.hosts[n].agent().is_none() || self.hosts[n].shell.had_cluster,
        };
        is_open(a, b) && is_open(b, a)
    }

    pub(in crate::world) fn on_outsider_event(&mut self, n: usize, event: Event) {
        if let Event::Arrive { what: Arrival::Traffic { from, traffic, .. }, .. } = event {
            let input = self.outsider_input(n, from, traffic);
            self.step_outsider(n, input);
        } else if let Event::Host { what: HostEvent::Input(input), .. } = event {
            self.step_outsider(n, Some(*input));
        } else if self.outsiders[n - self.hosts.len()]
            .host
            .shell
            .timer
            .take_if(|it| *it == self.now)
            .is_some()
        {
            self.step_outsider(n, None);
        }
    }

    fn outsider_input(&mut self, n: usize, from: usize, traffic: Traffic) -> Option<Input> {
        let (peer, sender): (Peer, _) = (self.peer(from, n), self.machine(from));
        match traffic {
            Traffic::Message(from, message) => {
                Some(Input::Message { from, peer, message: *message })
            }
            Traffic::Packet(pool, packet) => Some(Input::Packet {
                pool,
                from: config::pool_address(pool, sender.place, sender.subnet),
                packet,
            }),
            Traffic::Response { id, result } => {
                self.calls.remove(&id).map(|_| Input::Response { id: id.call, result: *result })
            }
            Traffic::Cancel(id) => Some(Input::CallCancelled(id)),
            // The oracles of client agents know only the data of their first cluster.
            Traffic::Call { id, call, .. }
                if !sender.is_server && call.kinship() == rpc::Kinship::Own =>
            {
                self.fail_call(id, RpcError::NotLeader, RESET);
                None
            }
            Traffic::Call { id, call, .. } => {
                let rpc::Call::Forward(forward) = &*call else {
                    return Some(Input::Call { id, peer, call: *call });
                };
                let response = self.read_at_outsider(n, forward).ok_or(RpcError::NotLeader);
                self.respond_to_call(n, id, response.map(|it| Reply::Response(Box::new(it))));
                None
            }
        }
    }

    /// The response to a request, if the view has it.
    fn read_at_outsider(
        &mut self,
        n: usize,
        Forward { request, recipient }: &Forward,
    ) -> Option<Response> {
        let host = self.machine(n);
        let rpc::Request::Http(request) = request else { return None };
        let (view, now) = (host.agent()?.view(), Instant::START + self.now.since(host.started));
        let arrival =
            tribune_core::Arrival { from: Some(recipient), view: &view, now, answers: &Uncached };
        let step = arrival.step(&request.as_request(), &mut Attempt::default(), &mut Uuid::default);
        let Step::Done(answer) = step else { return None };
        let response = answer.into();
        self.access.on_outsider_answer(request.remote, &response);
        Some(response)
    }

    fn step_outsider(&mut self, n: usize, input: Option<Input>) {
        let Outsider { host, told, join_at, .. } = &mut self.outsiders[n - self.hosts.len()];
        let Some(agent) = &mut host.agent else { return };
        let now = Instant::START + self.now.since(host.started);
        if *join_at <= self.now {
            *join_at = self.now + JOIN_INTERVAL;
            for (pool, addrs) in told.iter().cloned() {
                host.shell.next_request += 1;
                let id = RequestId(host.shell.next_request);
                agent.handle(
                    now,
                    Input::Request {
                        id,
                        call: Source::All.call(pool, addrs),
                        wait_max: None,
                        order: WriteOrder::Any,
                    },
                );
            }
        }
        if agent.poll_timeout() <= now {
            agent.handle_timeout(now);
        }
        input.into_iter().for_each(|it| agent.handle(now, it));
        let mut outputs = Vec::new();
        while let Some(output) = agent.poll_output() {
            if let Output::Persist(batch) = &output {
                agent.handle(now, Input::Persisted(batch.seq));
            }
            outputs.push(output);
        }
        let at = self.now + agent.poll_timeout().since(now).clamp(RESET, JOIN_INTERVAL);
        if host.shell.timer.is_none_or(|it| at < it) {
            host.shell.timer = Some(at);
            self.schedule(n, at, HostEvent::Timer(at));
        }
        outputs.into_iter().for_each(|it| self.execute_outside(n, it));
    }

    #[allow(clippy::wildcard_enum_match_arm)] // The other outputs concern only the outsider itself.
    fn execute_outside(&mut self, n: usize, output: Output) {
        match output {
            Output::Packet { pool, to, bytes } => self.send_packet(n, pool, to, bytes),
            Output::Call { to, id, wait, call } => {
                self.send_call(
                    n,
                    &to,
                    IncomingId { connection: self.connection(n), call: id },
                    wait,
                    call,
                );
            }
            Output::Respond { to, result } => self.respond_to_call(n, to, result),
            Output::Send { to, message } => {
                let id = ServerId::from(self.machine(n).id);
                if let Some(to) = self.machine_at(&to) {
                    self.send(n, to, Traffic::Message(id, Box::new(message)));
                }
            }
            Output::Stop { .. } => self.on_outsider_refused(n),
            _ => {}
        }
    }
}

const JOIN_INTERVAL: Duration = Duration::from_secs(2);
