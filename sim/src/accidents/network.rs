//! The machines of all agents, and the traffic between them. A connection loses nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_api::diagnosis::Finding;
use tribune_api::http::Response;
use tribune_base::id::{ServerId, Uuid};
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_core::background::join::{Action, Joiner, RetryPolicy, Settings};
use tribune_core::call::Source;
use tribune_core::rpc::{self, Channel, IncomingId, Kinship, Peer, Role, RpcError};
use tribune_core::security::Security;
use tribune_core::start::Start;
use tribune_core::view::TlsStatus;
use tribune_core::{Agent, Call, Event, Input, Output, PoolKind};
use tribune_local::CheckOutcome;
use tribune_raft as raft;
use tribune_shell::{Effect, Shell};
use tribune_state::Status;

use super::forgery::{Forgery, is_raft};
use super::machine::{Machine, Process, Requester, ip, number_of, pool_address, wall};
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
    /// The response to the last request of the operator.
    pub(super) operator_result: Option<Response>,
    /// The answer to the last request for findings.
    pub(super) diagnosis: Vec<Finding>,
    /// The response to the last request of the user.
    pub(super) response: Option<Response>,
    /// The responses to numbered requests that have not been taken yet.
    pub(super) responses: Vec<(u64, Response)>,
    /// The links that lose all traffic from the first machine to the second.
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// How long traffic between datacenters takes.
    pub(super) wan_latency: Duration,
    pub(super) lines: Option<Vec<String>>,
    /// Those that wait for a real message.
    pub(super) forgeries: Vec<Forgery>,
    heap: Heap<(usize, Delivery)>,
    pub(super) rng: Rng,
    raft: raft::Config,
    /// Whether TLS proves roles.
    is_secure: bool,
    /// How long Raft's messages take, except for the pieces of snapshots, which have a connection of their own.
    control_latency: Duration,
    /// How long a flush takes at most.
    flush_max: Duration,
    /// The calls without a response: the machines of the caller and of the recipient.
    calls: BTreeMap<IncomingId, (usize, usize)>,
    /// The last number of a process.
    serial: u64,
}

/// What reaches a machine.
#[derive(Debug)]
pub(super) enum Delivery {
    Timer(SimTime),
    Input(Box<Input>),
    /// An input for the process with this number.
    For(u64, Box<Input>),
    /// The flush of the process with this number ends.
    Flushed(u64),
    /// A forwarded request, and how long its sender waits.
    Forward(IncomingId, String, Duration, Box<rpc::Forward>),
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
            diagnosis: Vec::new(),
            response: None,
            responses: Vec::new(),
            cut: BTreeSet::new(),
            wan_latency: LATENCY,
            lines: keep.then(Vec::new),
            forgeries: Vec::new(),
            heap: Heap::new(),
            is_secure: rng.chance(2, 3),
            control_latency: if rng.chance(1, 3) { LATENCY * 5 } else { LATENCY },
            flush_max: if rng.chance(1, 3) { LATENCY * 40 } else { LATENCY * 2 },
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
        let config = machine.config(n, &self.raft, self.now);
        let tls = TlsStatus { verify_server_hostname: self.is_secure, ..TlsStatus::default() };
        let start = Start {
            seed: self.rng.draw(),
            now: Instant::START,
            max_format: machine.max_format,
            entropy: Some(Uuid(self.rng.draw().into())),
            log: machine.disk.log_state(),
            has_join_addresses: true,
            is_read_replica: false,
            security: Some(Security { tls, ..Security::default() }),
            cache: None,
        };
        let shell = Shell::start(self.now, config, &mut machine.disk, start);
        let retry = RetryPolicy { interval: Duration::from_secs(5), intervals_max: 0 };
        let settings = Settings {
            is_client: !machine.is_server(),
            has_names: true,
            has_commands: false,
            retry,
        };
        let mut joiners = BTreeMap::from([(PoolKind::Lan, Joiner::new(settings, Instant::START))]);
        if !machine.told_wan.is_empty() {
            joiners.insert(PoolKind::Wan, Joiner::new(settings, Instant::START));
        }
        self.serial += 1;
        machine.refusal = None;
        machine.findings.clear();
        machine.process = Some(Process {
            shell,
            number: self.serial,
            joiners,
            timer: SimTime::NEVER,
            backlog: None,
        });
        self.note(n, || "starts".to_owned());
        self.step(n, None);
    }

    pub(super) fn crash(&mut self, n: usize) {
        if self.machines[n].process.take().is_some() {
            self.note(n, || "ends".to_owned());
            let disk = &mut self.machines[n].disk;
            disk.crash(self.rng.below(disk.pending() as u64 + 1) as usize);
            let broken = self.calls.iter().filter(|it| it.1.1 == n).map(|it| *it.0);
            for id in broken.collect::<Vec<_>>() {
                self.respond(id, Err(RpcError::ConnectionLost));
            }
        }
    }

    /// Crashes a machine in the middle of a write, so that its log needs a repair.
    pub(super) fn tear(&mut self, n: usize) {
        self.crash(n);
        if self.machines[n].is_server() {
            self.note(n, || "has a torn write".to_owned());
            self.machines[n].disk.damage(false);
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

    /// Asks the leader to hand over. It may refuse.
    pub(super) fn transfer(&mut self, leader: usize, to: usize) {
        let to = self.machines[to].id.into();
        if let Some(process) = &mut self.machines[leader].process {
            let now = process.shell.clock(self.now);
            _ = process.shell.agent.transfer(now, Some(to));
            self.step(leader, None);
        }
    }

    /// Delivers the forgeries that follow from an input for the machine `n`.
    fn forge(&mut self, n: usize, input: &Input) {
        let due: Vec<_> = self.forgeries.extract_if(.., |it| it.is_due(input)).collect();
        for forgery in due {
            self.serial += 1;
            let to = forgery.to.unwrap_or(n);
            if let Some(forged) = forgery.of(input, self.serial)
                && !(self.machines[to].is_server() && is_raft(&forged))
            {
                self.note(to, || format!("gets the forged {forged:?}"));
                self.step(to, Some(forged));
            }
        }
    }

    fn deliver(&mut self, n: usize, delivery: Delivery) {
        if let Delivery::Input(input) | Delivery::For(_, input) = &delivery {
            self.forge(n, input);
        }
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
            Delivery::Flushed(number) if number == process.number => {
                let seq = self.machines[n].disk.end_flush().expect("a batch was written");
                self.flush(n);
                self.step(n, Some(Input::Persisted(seq)));
            }
            Delivery::Forward(id, from, wait, forward) => {
                self.step_with(n, |shell| shell.on_forward(id, &from, wait, *forward));
            }
            Delivery::Timer(_) | Delivery::For(..) | Delivery::Flushed(_) => {}
        }
    }

    fn step(&mut self, n: usize, input: Option<Input>) {
        self.step_with(n, |shell| {
            if let Some(input) = input {
                shell.handle(input);
            }
        });
    }

    /// Runs one round of the shell's loop, in which `act` gives it an input.
    pub(super) fn step_with(&mut self, n: usize, act: impl FnOnce(&mut Shell<Requester>)) {
        let Some(Process { shell, .. }) = &mut self.machines[n].process else { return };
        let now = shell.clock(self.now);
        shell.wake(self.now, wall(self.now));
        act(shell);
        while let Machine { disk, process: Some(process), .. } = &mut self.machines[n] {
            if let Some(effect) = process.shell.poll(disk) {
                self.execute(n, effect);
            } else if let Some((pool, action)) = process.poll_joiners(now) {
                self.join(n, pool, action);
            } else {
                let joiners = process.joiners.values().map(Joiner::poll_timeout);
                let next = joiners.fold(process.shell.agent.poll_timeout(), Instant::min);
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

    fn join(&mut self, n: usize, pool: PoolKind, action: Action) {
        let call = match action {
            Action::Check => Call::NeedsRejoin { pool },
            Action::Join(Source::Stored) => Source::Stored.call(pool, Vec::new()),
            Action::Join(source) => {
                let Machine { told, told_wan, .. } = &self.machines[n];
                let told_lan = told.as_ref().unwrap_or(&self.lookup);
                let told = if pool == PoolKind::Lan { told_lan } else { told_wan };
                source.call(pool, told.iter().map(|it| pool_address(pool, *it)).collect())
            }
        };
        if let Some(process) = &mut self.machines[n].process {
            process.shell.submit(Requester::Joiner(pool, action), call);
        }
    }

    fn execute(&mut self, n: usize, effect: Effect<Requester>) {
        let connection = self.machines[n].process.as_ref().map_or(0, |it| it.number);
        let (id, peer) = (ServerId::from(self.machines[n].id), self.peer(n, n));
        match effect {
            Effect::Packet { pool, to, bytes: packet } => {
                self.send(n, to, Input::Packet { pool, from: pool_address(pool, n), packet });
            }
            Effect::Send { to, message } => {
                let to = to.parse().expect("an address");
                if number_of(to).is_some_and(|it| self.kinship(n, it) == Some(Kinship::Own)) {
                    self.send(n, to, Input::Message { from: id, peer, message });
                }
            }
            Effect::Call { to, id, wait, call } => {
                self.call(n, &to, IncomingId { connection, call: id }, wait, call);
            }
            Effect::CancelCall { to, id } => {
                let id = IncomingId { connection, call: id };
                if self.calls.remove(&id).is_some() {
                    self.send(n, to.parse().expect("an address"), Input::CallCancelled(id));
                }
            }
            Effect::Respond { to, result } => self.respond(to, result),
            Effect::Finished(requester, result) => self.finish(n, requester, result),
            Effect::Event(event) => self.on_event(n, &event),
            Effect::Stop => {
                let refusal = self.machines[n].agent().and_then(Agent::refusal).map(str::to_owned);
                self.note(n, || format!("{refusal:?}"));
                self.machines[n].refusal = refusal;
                self.crash(n);
            }
            Effect::Logged => self.flush(n),
            // The agent gets the result after all outputs of this step, as in production.
            Effect::Completed(input) => {
                self.heap.push(self.now, (n, Delivery::For(connection, Box::new(input))));
            }
            Effect::Unmodelled(Output::RunCheck { run, .. }) => {
                let outcome = CheckOutcome { status: Status::Passing, output: "ok".to_owned() };
                let input = Box::new(Input::Checked { run, outcome });
                self.heap.push(self.now + LATENCY, (n, Delivery::For(connection, input)));
            }
            Effect::Unmodelled(Output::StopCheck { .. }) => {}
            Effect::Unmodelled(output) => unreachable!("no accident leads to {output:?}"),
        }
    }

    /// Begins to flush the log, unless a flush is in progress or there is nothing to flush.
    fn flush(&mut self, n: usize) {
        let Machine { disk, process: Some(process), .. } = &mut self.machines[n] else { return };
        if disk.begin_flush() {
            let at = self.now + self.rng.up_to(self.flush_max);
            self.heap.push(at, (n, Delivery::Flushed(process.number)));
        }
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

    /// What the certificate of the machine `n` proves to the machine `to`.
    fn peer(&self, n: usize, to: usize) -> Peer {
        let machine = &self.machines[n];
        let role = if self.is_remote(n, to) {
            Role::OtherDatacenter(machine.datacenter().into())
        } else if machine.is_server() {
            Role::Server
        } else {
            Role::Agent
        };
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
        let datacenter = self.machines[to].datacenter();
        if self.is_remote(from, to) {
            return Some(Kinship::of(caller.origins(), datacenter, theirs));
        }
        if let (Some(own), Some(other)) = (ours.last(), theirs.last())
            && !ours.contains(other)
            && !theirs.contains(own)
        {
            return Some(Kinship::Stranger);
        }
        Some(Kinship::in_own_datacenter(caller.origins(), datacenter, theirs))
    }

    fn is_remote(&self, from: usize, to: usize) -> bool {
        self.machines[from].datacenter() != self.machines[to].datacenter()
    }

    /// How long traffic takes that needs the time `local` within a datacenter.
    fn latency(&self, from: usize, to: usize, local: Duration) -> Duration {
        if self.is_remote(from, to) { self.wan_latency } else { local }
    }

    fn is_linked(&self, from: usize, to: usize) -> bool {
        from == to
            || !self.machines[from].is_cut_off
                && !self.cut.contains(&(from, to))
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
            let at = self.now + self.latency(from, to, latency);
            self.heap.push(at, (to, Delivery::Input(Box::new(input))));
        }
    }

    fn call(
        &mut self,
        from: usize,
        address: &Arc<str>,
        id: IncomingId,
        wait: Duration,
        call: rpc::Call,
    ) {
        let socket = address.parse().expect("an address");
        let Some(to) = number_of(socket).filter(|it| self.is_linked(from, *it)) else { return };
        self.calls.insert(id, (from, to));
        if let Some(clusters) = self.machines[to].agent().map(|it| it.clusters().to_vec())
            && let Some(caller) = &mut self.machines[from].process
        {
            let handshake = Input::Handshake { address: Arc::clone(address), clusters };
            let now = caller.shell.clock(self.now);
            caller.shell.agent.handle(now, handshake);
        }
        let is_related = self.kinship(from, to).is_some_and(|it| call.kinship() <= it);
        if !is_related || socket.port() == 0 || !self.peer(to, from).is_in(&call.route().recipients)
        {
            self.respond(id, Err(RpcError::Unsent));
        } else if let rpc::Call::Forward(forward) = call {
            let at = self.now + self.latency(from, to, LATENCY);
            let datacenter = self.machines[from].datacenter().to_owned();
            self.heap.push(at, (to, Delivery::Forward(id, datacenter, wait, Box::new(forward))));
        } else {
            self.send(from, socket, Input::Call { id, peer: self.peer(from, to), call });
        }
    }

    fn respond(&mut self, id: IncomingId, result: Result<rpc::Reply, RpcError>) {
        if let Some((caller, to)) = self.calls.remove(&id).filter(|it| self.is_linked(it.0, it.1)) {
            let input = Box::new(Input::Response { id: id.call, result });
            let at = self.now + self.latency(to, caller, LATENCY);
            self.heap.push(at, (caller, Delivery::For(id.connection, input)));
        }
    }
}

const LATENCY: Duration = Duration::from_millis(1);
