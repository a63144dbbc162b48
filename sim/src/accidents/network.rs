//! The shell of all agents, and the traffic between them. Disks are instant, and a connection loses nothing.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use tribune_api::error::Error;
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_api::query::QuerySource;
use tribune_base::id::{ServerId, Uuid};
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_core::join::{Action, Joiner, RetryPolicy, Settings, Source};
use tribune_core::rpc::{self, Channel, IncomingId, Kinship, Peer, Role, RpcError};
use tribune_core::security::{Security, TlsStatus};
use tribune_core::{
    Agent, Answer, Arrival, Attempt, Call, Event, Input, Output, PoolKind, Reply, RequestId, Step,
    Uncached, recovery,
};
use tribune_raft as raft;
use tribune_state::Store;

use super::machine::{DATACENTER, Machine, Process, Requester, gossip_address, ip, number_of};
use crate::time::SimTime;
use crate::world::heap::Heap;

/// All machines, and what travels between them.
pub(super) struct Network {
    pub(super) now: SimTime,
    pub(super) machines: Vec<Machine>,
    /// The machines for which the name in `retry_join` stands.
    pub(super) lookup: Vec<usize>,
    /// The number of each key whose write was acknowledged, and the machine that has done so.
    pub(super) acknowledged: BTreeMap<u64, usize>,
    pub(super) acknowledged_count: u64,
    pub(super) halts: u64,
    /// Whether the last request of the operator has succeeded.
    pub(super) operator_result: Option<bool>,
    pub(super) lines: Option<Vec<String>>,
    heap: Heap<(usize, Delivery)>,
    rng: Rng,
    raft: raft::Config,
    /// Whether TLS proves roles.
    is_secure: bool,
    /// How long Raft's messages take, except for the pieces of snapshots, which have a connection of their own.
    control_latency: Duration,
    /// The calls without a response: the machines of the caller and of the recipient.
    calls: BTreeMap<IncomingId, (usize, usize)>,
    /// The last number of a process or a request.
    serial: u64,
}

/// What reaches a machine.
#[derive(Debug)]
pub(super) enum Delivery {
    Timer(SimTime),
    Input(Box<Input>),
    /// An input for the process with this number.
    For(u64, Box<Input>),
}

impl Network {
    pub(super) fn new(seed: u64, raft: raft::Config, keep: bool) -> Self {
        let mut rng = Rng::stream(seed, "network");
        Self {
            now: SimTime(0),
            machines: Vec::new(),
            lookup: Vec::new(),
            acknowledged: BTreeMap::new(),
            acknowledged_count: 0,
            halts: 0,
            operator_result: None,
            lines: keep.then(Vec::new),
            heap: Heap::new(),
            is_secure: rng.chance(2, 3),
            control_latency: if rng.chance(1, 3) { LATENCY * 5 } else { LATENCY },
            rng,
            raft,
            calls: BTreeMap::new(),
            serial: 0,
        }
    }

    pub(super) fn note(&mut self, n: usize, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(format!("{} {} at {} {}", self.now, self.machines[n].name, ip(n), text()));
        }
    }

    /// Starts the agent of a machine, unless it runs.
    pub(super) fn start(&mut self, n: usize) {
        let machine = &mut self.machines[n];
        if machine.process.is_some() {
            return;
        }
        let mut restored = machine.disk.restored(self.now);
        restored.recover = machine.disk.peers.as_ref().map(|it| {
            recovery::configuration(it, &restored.raft, machine.id).expect("peers.json is valid")
        });
        let config = machine.config(n, &self.raft, self.now);
        let mut agent = Box::new(Agent::new(config, restored, self.rng.draw(), Instant::START));
        let tls = TlsStatus { verify_server_hostname: self.is_secure, ..TlsStatus::default() };
        agent.handle(
            Instant::START,
            Input::Security(Box::new(Security { tls, ..Security::default() })),
        );
        agent.await_join_addresses();
        let retry = RetryPolicy { interval: Duration::from_secs(5), intervals_max: 0 };
        let settings = Settings {
            is_client: !machine.is_server(),
            has_names: true,
            has_commands: false,
            retry,
        };
        self.serial += 1;
        machine.refusal = None;
        machine.findings.clear();
        machine.process = Some(Process {
            agent,
            number: self.serial,
            started: self.now,
            joiner: Joiner::new(settings, Instant::START),
            timer: SimTime::NEVER,
            backlog: None,
            requests: BTreeMap::new(),
        });
        self.note(n, || "starts".to_owned());
        self.step(n, None);
    }

    pub(super) fn crash(&mut self, n: usize) {
        if self.machines[n].process.take().is_some() {
            self.note(n, || "ends".to_owned());
            let broken = self.calls.iter().filter(|it| it.1.1 == n).map(|it| *it.0);
            for id in broken.collect::<Vec<_>>() {
                self.respond(id, Err(RpcError::ConnectionLost));
            }
        }
    }

    pub(super) fn freeze(&mut self, n: usize) {
        self.note(n, || "freezes".to_owned());
        if let Some(process) = &mut self.machines[n].process {
            process.backlog.get_or_insert_default();
        }
    }

    pub(super) fn set_cut_off(&mut self, n: usize, is_cut_off: bool) {
        if std::mem::replace(&mut self.machines[n].is_cut_off, is_cut_off) != is_cut_off {
            self.note(n, || format!("is cut off: {is_cut_off}"));
        }
    }

    /// Loses the gossip from and to a machine for this many seconds.
    pub(super) fn lose_gossip(&mut self, n: usize, seconds: u64) {
        self.note(n, || format!("has no gossip for {seconds} s"));
        self.machines[n].gossip_lost_until = self.now + Duration::from_secs(seconds);
    }

    /// Ends each fault of a machine, except for the loss of gossip.
    pub(super) fn revive(&mut self, n: usize) {
        self.set_cut_off(n, false);
        self.start(n);
        let Some(process) = &mut self.machines[n].process else { return };
        if let Some(backlog) = process.backlog.take() {
            process.timer = SimTime::NEVER;
            self.note(n, || "wakes".to_owned());
            self.step(n, None);
            for delivery in backlog {
                self.deliver(n, delivery);
            }
        }
    }

    pub(super) fn run_until(&mut self, end: SimTime) {
        while let Some((at, (n, delivery))) = self.heap.pop_until(end) {
            self.now = at;
            self.deliver(n, delivery);
        }
        self.now = end;
    }

    /// Lets a client of this machine write a key.
    pub(super) fn write(&mut self, n: usize, key: u64) {
        let request = OwnedRequest {
            method: Method::Put,
            path: format!("/v1/kv/{}", key_name(key)),
            query: String::new(),
            token: None,
            body: value(key).into(),
            query_source: QuerySource::default(),
            remote: None,
        };
        self.serve(n, Requester::Writer(key), &request, None);
        self.step(n, None);
    }

    pub(super) fn operate(&mut self, n: usize, call: Call) {
        self.operator_result = None;
        self.submit(n, Requester::Operator, call, None);
        self.step(n, None);
    }

    /// Asks the leader to hand over. It may refuse.
    pub(super) fn transfer(&mut self, leader: usize, to: usize) {
        let to = self.machines[to].id.into();
        if let Some(process) = &mut self.machines[leader].process {
            _ = process.agent.transfer(process.clock(self.now), Some(to));
            self.step(leader, None);
        }
    }

    fn deliver(&mut self, n: usize, delivery: Delivery) {
        let Some(process) = &mut self.machines[n].process else { return };
        if let Some(backlog) = &mut process.backlog {
            return backlog.push(delivery);
        }
        match delivery {
            Delivery::Timer(at) if at == process.timer => {
                process.timer = SimTime::NEVER;
                self.step(n, None);
            }
            Delivery::Input(input) => self.step(n, Some(*input)),
            Delivery::For(number, input) if number == process.number => self.step(n, Some(*input)),
            Delivery::Timer(_) | Delivery::For(..) => {}
        }
    }

    /// Runs one round of the shell's loop.
    fn step(&mut self, n: usize, input: Option<Input>) {
        let Some(process) = &mut self.machines[n].process else { return };
        let now = process.clock(self.now);
        if process.agent.poll_timeout() <= now {
            process.agent.handle_timeout(now);
        }
        match input {
            Some(Input::Call { id, call: rpc::Call::Forward(forward), .. }) => {
                self.on_forward(n, id, &forward);
            }
            Some(input) => process.agent.handle(now, input),
            None => {}
        }
        while let Some(process) = &mut self.machines[n].process {
            if let Some(output) = process.agent.poll_output() {
                self.execute(n, output);
            } else if let Some(job) = process.agent.poll_hash_job() {
                process.agent.on_hashed(now, job.run());
            } else if let Some(action) = process.joiner.poll(now) {
                self.join(n, action);
            } else {
                let next = process.agent.poll_timeout().min(process.joiner.poll_timeout());
                let at = self.now
                    + next.since(now).clamp(Duration::from_micros(1), Duration::from_secs(60));
                if at < process.timer {
                    process.timer = at;
                    self.heap.push(at, (n, Delivery::Timer(at)));
                }
                return;
            }
        }
    }

    fn join(&mut self, n: usize, action: Action) {
        let call = match action {
            Action::Check => Call::NeedsRejoin { pool: PoolKind::Lan },
            Action::Join(Source::Stored) => Source::Stored.call(PoolKind::Lan, Vec::new()),
            Action::Join(source) => {
                let told = self.machines[n].told.as_ref().unwrap_or(&self.lookup);
                source.call(PoolKind::Lan, told.iter().map(|it| gossip_address(*it)).collect())
            }
        };
        self.submit(n, Requester::Joiner(action), call, None);
    }

    fn submit(&mut self, n: usize, requester: Requester, call: Call, wait_max: Option<Duration>) {
        let Some(process) = &mut self.machines[n].process else { return };
        self.serial += 1;
        let (id, now) = (RequestId(self.serial), process.clock(self.now));
        process.requests.insert(id, requester);
        process.agent.handle(now, Input::Request { id, call, wait_max });
    }

    fn on_forward(&mut self, n: usize, id: IncomingId, forward: &rpc::Forward) {
        let Some(agent) = self.machines[n].agent() else { return };
        match (forward.check(&agent.view()), &forward.request) {
            (Ok(()), rpc::Request::Http(request)) => {
                self.serve(n, Requester::Forwarder(id), request, Some(&forward.recipient));
            }
            (result, _) => self.respond(id, Err(result.err().unwrap_or(RpcError::Unsupported))),
        }
    }

    fn serve(
        &mut self,
        n: usize,
        requester: Requester,
        request: &OwnedRequest,
        from: Option<&rpc::Recipient>,
    ) {
        let Some(process) = &self.machines[n].process else { return };
        let (view, now) = (process.agent.view(), process.clock(self.now));
        let arrival = Arrival { from, view: &view, now, answers: &Uncached };
        match arrival.step(&request.as_request(), &mut Attempt::default(), &mut Uuid::default) {
            Step::Submit(call) => {
                self.submit(n, requester, call, from.map(|_| Duration::from_secs(7)));
            }
            Step::Done(answer) => self.on_reply(n, requester, Ok(answer.into())),
            step @ (Step::Download(_) | Step::Login(_) | Step::Join { .. }) => {
                unreachable!("{step:?}")
            }
        }
    }

    fn on_reply(&mut self, n: usize, requester: Requester, result: Result<Reply, Error>) {
        let Some(process) = &mut self.machines[n].process else { return };
        let now = process.clock(self.now);
        let response = |reply| Response::from(Answer::from(reply));
        match requester {
            Requester::Joiner(Action::Check) => {
                process.joiner.on_checked(now, matches!(result, Ok(Reply::NeedsRejoin(true))));
            }
            Requester::Joiner(Action::Join(source)) => {
                _ = process.joiner.on_joined(now, source, result.is_ok());
            }
            Requester::Forwarder(id) => {
                self.respond(id, rpc::Reply::to_forward(result.map(response)));
            }
            Requester::Operator => {
                self.operator_result = Some(result.is_ok_and(|it| response(it).status == 200));
            }
            Requester::Writer(key) => {
                if result.is_ok_and(|it| response(it).status == 200) {
                    self.acknowledged.insert(key, n);
                    self.acknowledged_count += 1;
                }
            }
        }
    }

    #[allow(clippy::wildcard_enum_match_arm)] // The other outputs concern only this machine.
    fn execute(&mut self, n: usize, output: Output) {
        let (id, peer) = (ServerId::from(self.machines[n].id), self.peer(n));
        match output {
            Output::Packet { pool, to, bytes: packet } => {
                self.send(n, to, Input::Packet { pool, from: gossip_address(n), packet });
            }
            Output::Send { to, message } => {
                let to = to.parse().expect("an address");
                if number_of(to).is_some_and(|it| self.kinship(n, it) == Some(Kinship::Own)) {
                    self.send(n, to, Input::Message { from: id, peer, message });
                }
            }
            Output::Call { to, id, call, .. } => {
                let connection = self.machines[n].process.as_ref().map_or(0, |it| it.number);
                self.call(
                    n,
                    to.parse().expect("an address"),
                    IncomingId { connection, call: id },
                    call,
                );
            }
            Output::Respond { to, result } => self.respond(to, result),
            Output::Reply { id, result } => {
                if let Some(requester) =
                    self.machines[n].process.as_mut().and_then(|it| it.requests.remove(&id))
                {
                    self.on_reply(n, requester, result);
                }
            }
            Output::Event(event) => self.on_event(n, &event),
            Output::Stop => {
                let refusal = self.machines[n].agent().and_then(Agent::refusal).map(str::to_owned);
                self.note(n, || format!("{refusal:?}"));
                self.machines[n].refusal = refusal;
                self.crash(n);
            }
            output => self.use_disk(n, output),
        }
    }

    #[allow(clippy::wildcard_enum_match_arm)] // No plan has checks, keys or probes.
    fn use_disk(&mut self, n: usize, output: Output) {
        let Machine { disk, process: Some(process), .. } = &mut self.machines[n] else { return };
        let input = match output {
            Output::Persist(batch) => {
                disk.submit(batch);
                disk.begin_flush();
                Input::Persisted(disk.end_flush().expect("a batch was written"))
            }
            Output::Save { seq, writes } => {
                disk.save_files(self.now, writes);
                Input::Saved(seq)
            }
            Output::SaveSnapshot { meta, snapshot } => {
                let bytes = Bytes::from(snapshot.to_chunks().concat());
                let len = bytes.len() as u64;
                disk.save(meta.clone(), bytes);
                Input::SnapshotSaved { meta, len }
            }
            Output::ReadSnapshot { to, last, offset, len } => {
                Input::SnapshotRead { to, last, offset, piece: disk.read(last, offset, len) }
            }
            Output::WriteSnapshot { last, offset, data } => {
                assert!(disk.write(offset, &data), "a snapshot has a gap");
                Input::SnapshotWritten { last, end: offset + data.len() as u64 }
            }
            Output::InstallSnapshot(meta) => {
                let last = meta.last;
                let store = Store::restore([disk.install(meta)]).expect("the snapshot is whole");
                Input::SnapshotInstalled { last, store: Box::new(store) }
            }
            Output::ForgetLog { through } => return disk.forget(through),
            Output::Recovered => return disk.peers = None,
            _ => return,
        };
        // The agent gets the result after all outputs of this step, as in production.
        self.heap.push(self.now, (n, Delivery::For(process.number, Box::new(input))));
    }

    fn on_event(&mut self, n: usize, event: &Event) {
        if let Event::Found(finding) = event {
            self.halts +=
                u64::from(self.machines[n].is_halted() && finding.kind.starts_with("server_"));
            self.machines[n].findings.insert(finding.kind.clone());
        }
        if !matches!(event, Event::SnapshotSaved { .. } | Event::Agent(_)) {
            self.note(n, || format!("{event:?}"));
        }
    }

    fn peer(&self, n: usize) -> Peer {
        let machine = &self.machines[n];
        let role = if machine.is_server() { Role::Server } else { Role::Agent };
        if self.is_secure {
            Peer { role, node: Some(machine.name.as_str().into()) }
        } else {
            Peer::UNPROVEN
        }
    }

    /// What the handshake between two agents finds. `None`: one does not run.
    fn kinship(&self, from: usize, to: usize) -> Option<Kinship> {
        let (caller, callee) = (self.machines[from].agent()?, self.machines.get(to)?.agent()?);
        if self.machines[from].id == self.machines[to].id {
            return Some(Kinship::Twin);
        }
        let (ours, theirs) = (caller.clusters(), callee.clusters());
        if let (Some(own), Some(other)) = (ours.last(), theirs.last())
            && !ours.contains(other)
            && !theirs.contains(own)
        {
            return Some(Kinship::Stranger);
        }
        Some(Kinship::of(caller.origins(), DATACENTER, theirs))
    }

    fn is_linked(&self, from: usize, to: usize) -> bool {
        from == to
            || !self.machines[from].is_cut_off
                && self.machines.get(to).is_some_and(|it| !it.is_cut_off)
    }

    fn send(&mut self, from: usize, to: SocketAddr, input: Input) {
        let is_gossip = matches!(
            input,
            Input::Packet { .. } | Input::Call { call: rpc::Call::Exchange { .. }, .. }
        );
        let loses = |n: usize| is_gossip && self.now < self.machines[n].gossip_lost_until;
        let is_control = matches!(
            &input,
            Input::Message { message, .. } if message.channel() == Channel::Control
        );
        let latency = if is_control { self.control_latency } else { LATENCY };
        if let Some(to) = number_of(to).filter(|it| self.is_linked(from, *it))
            && !(loses(from) || loses(to))
        {
            self.heap.push(self.now + latency, (to, Delivery::Input(Box::new(input))));
        }
    }

    fn call(&mut self, from: usize, address: SocketAddr, id: IncomingId, call: rpc::Call) {
        let Some(to) = number_of(address).filter(|it| self.is_linked(from, *it)) else { return };
        self.calls.insert(id, (from, to));
        if let Some(clusters) = self.machines[to].agent().map(|it| it.clusters().to_vec())
            && let Some(caller) = &mut self.machines[from].process
        {
            caller.agent.on_handshake(&address.to_string(), &clusters);
        }
        let is_related = self.kinship(from, to).is_some_and(|it| call.kinship() <= it);
        if is_related && address.port() != 0 && self.peer(to).is_in(&call.route().recipients) {
            self.send(from, address, Input::Call { id, peer: self.peer(from), call });
        } else {
            self.respond(id, Err(RpcError::Unsent));
        }
    }

    fn respond(&mut self, id: IncomingId, result: Result<rpc::Reply, RpcError>) {
        if let Some((caller, _)) = self.calls.remove(&id).filter(|it| self.is_linked(it.0, it.1)) {
            let input = Box::new(Input::Response { id: id.call, result });
            self.heap.push(self.now + LATENCY, (caller, Delivery::For(id.connection, input)));
        }
    }
}

pub(super) fn key_name(key: u64) -> String {
    format!("k/{key}")
}

/// The value of a key. No other one contains it.
pub(super) fn value(key: u64) -> String {
    format!("<value {key}>")
}

const LATENCY: Duration = Duration::from_millis(1);
