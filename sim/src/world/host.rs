//! A host: one agent, and a model of its shell. The same model runs servers and client agents.
//!
//! | module | part of the shell |
//! | --- | --- |
//! | this one | start, crash and pause; the loop that passes inputs and executes outputs; the timer |
//! | `transport` | Raft messages and gossip packets |
//! | `call` | calls between agents |
//! | `probe` | probes of a silent leader |
//! | `edge` | the senders of requests: clients, other agents and the shell itself |
//! | `attempt` | HTTP requests |
//! | `memory` | the memory budget |
//! | `fallback` | the stored answers for `?cached` |
//! | `dns` | DNS questions |
//! | `log` | writes and flushes of the log |
//! | `task` | snapshots, registration files, the saved cache and health checks |
//! | `join` | `retry_join`, and the stored members |
//! | `upload` | restores of backups |
//! | `outsider` | the whole shell of an agent that does not belong to the cluster |

mod attempt;
mod call;
pub(super) mod config;
pub(super) mod dns;
mod doubt;
mod edge;
mod fallback;
mod join;
mod log;
mod memory;
mod outsider;
mod probe;
mod task;
mod transport;
mod upload;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::agent::AgentCall;
use tribune_api::cached::Retraction;
use tribune_api::diagnosis::{DownServices, Finding, OutageTracker};
use tribune_api::http::{OwnedRequest, Response};
use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::background::recovery;
use tribune_core::output::StateHash;
use tribune_core::saved_cache::{self, CacheScope};
use tribune_core::start::{CacheSource, Start};
use tribune_core::{Agent, Input, Output, PoolKind, RequestId, View, ViewVersion};
use tribune_io::edge::cache::AnswerCache;
use tribune_raft::{ProbeResult, Role};
use tribune_state::{Format, Snapshot};

use self::attempt::InProgress;
pub(super) use self::edge::Sender;
use self::join::Joining;
pub(super) use self::outsider::Outsider;
use self::task::Task;
pub(super) use self::transport::{Arrival, Traffic};
use self::upload::Uploading;
use super::{Event, Operation, RESET, Subject, World};
use crate::choice::SeededChoice;
use crate::client::{Reply, Ticket};
use crate::oracle::{After, Before};
use crate::plan::Plan;
use crate::time::{Clock, SimTime};
use crate::trace::Place;

/// One machine. Its disk is in [`World::disks`].
#[derive(Debug)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) id: NodeId,
    pub(super) is_server: bool,
    /// The position of its datacenter in [`DATACENTERS`](config::DATACENTERS).
    pub(super) datacenter: usize,
    /// The third byte of the address. An agent may restart with another one.
    pub(super) subnet: u8,
    /// Whether the host has got an empty disk.
    pub(super) was_replaced: bool,
    /// The number of the host that had this address at first. Servers may exchange their addresses.
    pub(super) place: usize,
    /// When the agent has last started.
    started: SimTime,
    /// How far the wall clock is ahead of the true time, without faults.
    pub(super) offset: Duration,
    /// How far a fault has set the wall clock ahead.
    pub(super) ahead_ms: i64,
    /// When the wall clock has last jumped ahead by more than a minute.
    pub(super) jumped: Option<SimTime>,
    /// How often the agent has started.
    pub(super) incarnation: u32,
    pub(super) clock: Clock,
    /// `None` while the agent is down.
    agent: Option<Box<Agent>>,
    shell: Shell,
}

/// The state of the shell, which a crash loses.
#[derive(Debug, Default)]
struct Shell {
    /// The reading of the host's clock in the current step.
    now: Instant,
    /// The version of the published view. The view itself is made when a request needs it.
    version: ViewVersion,
    view: Option<Arc<View>>,
    answers: AnswerCache,
    memory: memory::Memory,
    fallback: fallback::Fallback,
    services: OutageTracker,
    /// The senders of the requests that the agent has not replied to.
    senders: BTreeMap<RequestId, Sender>,
    /// The HTTP requests among them, which may start again.
    attempts: BTreeMap<RequestId, InProgress>,
    /// The DNS questions among them.
    questions: BTreeMap<RequestId, tribune_core::request::dns::Exchange>,
    next_request: u64,
    /// The number of tasks so far, from which their durations are drawn.
    task_count: u64,
    /// When the last read of a snapshot ends.
    reads_until: SimTime,
    /// When the timer fires. Timer events for other times are obsolete.
    timer: Option<SimTime>,
    /// The number of consecutive steps that left a deadline in the past.
    overdue_count: u32,
    /// While the host is paused: the events that have arrived.
    backlog: Option<Vec<Event>>,
    /// Whether the last pause also stops the thread that answers probes.
    freezes: bool,
    /// Whether the agent had a cluster before its last step, so that all messages of that step name it.
    had_cluster: bool,
    /// The last role in the trace.
    role: Option<Role>,
    joining: BTreeMap<PoolKind, Joining>,
    uploads: BTreeMap<Uuid, Uploading>,
    /// If a fault stops the agent: whether it leaves, and how long it stays down.
    stop: Option<(bool, Duration)>,
}

/// An event inside a host. It is dropped if the agent has crashed since it was scheduled.
#[derive(Debug)]
pub(super) enum HostEvent {
    /// The timer that was set for this time fires.
    Timer(SimTime),
    /// The flush of the log with this number ends, unless it has ended before.
    Flushed(u64),
    /// A task is complete.
    Task(Box<Task>),
    /// The client of this request has closed its connection.
    Disconnected(Ticket),
    /// This request starts again.
    Retry(RequestId),
    /// This request has waited for memory until its deadline.
    ClaimExpired(RequestId),
    /// The lookup of this request has waited long enough.
    LookupDue(RequestId),
    /// The agent gets an input.
    Input(Box<Input>),
    /// The state is hashed.
    Hashed(StateHash),
    /// The task that joins a pool has waited for this time.
    Join(PoolKind, SimTime),
    /// The shell stores the members of the pool.
    StoreMembers,
    /// This upload takes a step.
    Upload(Uuid, Box<OwnedRequest>),
}

impl Host {
    pub(super) fn new(n: usize, plan: &Plan) -> Self {
        let rate = plan.knobs.rates.get(n).copied().unwrap_or(1_000);
        let datacenter = usize::from(plan.servers + plan.agents <= n);
        let mut choice = SeededChoice::about(plan.seed, &[Subject::Offset as u64, n as u64]);
        Self {
            name: config::name(n, plan),
            id: config::node_id(n),
            was_replaced: false,
            is_server: n < plan.servers || datacenter != 0,
            datacenter,
            subnet: 0,
            place: n,
            started: SimTime(0),
            offset: choice.up_to(plan.setup.offset_max),
            ahead_ms: 0,
            jumped: None,
            incarnation: 0,
            clock: Clock::start(SimTime::default(), rate),
            agent: None,
            shell: Shell::default(),
        }
    }

    /// The reading of the wall clock when the monotonic one shows `now`.
    pub(super) fn wall(&self, now: Instant) -> WallTime {
        let unset = EPOCH + (self.started.since(SimTime(0)) + self.offset) + now.since_start();
        WallTime(unset.0.saturating_add_signed(self.ahead_ms))
    }

    pub(super) fn rpc_address(&self) -> String {
        config::server_address(self.place, self.subnet)
    }

    /// Returns the agent, unless it is down.
    pub(super) fn agent(&self) -> Option<&Agent> {
        self.agent.as_deref()
    }

    /// Whether the agent is up and not paused.
    pub(super) const fn is_running(&self) -> bool {
        self.agent.is_some() && !self.is_paused()
    }

    /// Whether the agent had run for a second at this time, in which it has found the servers and their leader.
    pub(super) fn is_settled(&self, at: SimTime) -> bool {
        self.started + Duration::from_secs(1) <= at
    }

    /// Whether a fault has asked the agent to stop or to leave.
    pub(super) const fn is_stopping(&self) -> bool {
        self.shell.stop.is_some()
    }

    pub(super) const fn is_paused(&self) -> bool {
        self.shell.backlog.is_some()
    }

    /// Returns the list of events that wait for the end of a pause.
    pub(super) const fn backlog(&mut self) -> Option<&mut Vec<Event>> {
        self.shell.backlog.as_mut()
    }

    /// Returns the agent and the reading of its clock. Call this only during a [step](World::step).
    pub(super) fn stepping(&mut self) -> (&mut Agent, Instant) {
        (self.agent.as_mut().expect("an agent is up during its step"), self.shell.now)
    }

    fn handle(&mut self, input: Input) {
        let (agent, now) = self.stepping();
        agent.handle(now, input);
    }

    /// Returns the published view.
    pub(super) fn view(&mut self) -> Arc<View> {
        let agent = self.agent.as_ref().expect("an agent is up during its step");
        Arc::clone(self.shell.view.get_or_insert_with(|| Arc::new(agent.view())))
    }

    /// Examines the services in the state of this server, as its shell does every few seconds.
    pub(super) fn diagnose_services(&mut self, state: &Snapshot) -> Vec<Finding> {
        let Shell { services, now, .. } = &mut self.shell;
        services.update(*now, &DownServices::find(state), &BTreeSet::new());
        services.findings(*now, state)
    }

    /// Returns the state of the server with the number `server`, for the oracles.
    fn after(&self, server: usize) -> After<'_> {
        let agent = self.agent().expect("an agent is up during its step");
        let Shell { version, now, .. } = self.shell;
        After { server, agent, version, clock: &self.clock, local: now }
    }
}

impl World {
    /// Starts an agent from its disk, unless it is up.
    pub(super) fn start(&mut self, n: usize) {
        let tracks_writes = self.tracks_writes(n);
        if self.hosts[n].agent.is_some() || !self.may_start(n) {
            return;
        }
        let incarnation = self.hosts[n].incarnation + 1;
        let mut choice = self.choice(Subject::Start, n, incarnation.into());
        let (host, disk) = (&mut self.hosts[n], &mut self.disks[n]);
        disk.open();
        host.incarnation = incarnation;
        host.clock.restart(self.now);
        host.started = self.now;
        let oracle = self.oracles.of(n);
        if host.is_server {
            oracle.on_start(n, disk);
        } else if 1 < incarnation && choice.permille(NEW_ADDRESS_PERMILLE) {
            host.subnet ^= 1;
        }
        let mut config = config::agent(host, &self.plan);
        self.access.configure(n, &mut config);
        let mut restored = disk.restored(self.now);
        restored.recover = disk.peers.as_ref().map(|it| {
            recovery::configuration(it, &restored.raft, host.id).expect("peers.json is valid")
        });
        if disk.cache.is_some() {
            oracle.local_views.on_restore(n);
        }
        let mut file = disk.cache.as_deref().map(Cursor::new);
        let file = file.as_mut().map(|it| it as _);
        let cache = CacheSource { scope: CacheScope::All, age_max: saved_cache::AGE_MAX, file };
        let start = Start {
            seed: choice.draw(),
            now: Instant::START,
            max_format: Format::NEWEST,
            entropy: tracks_writes.then(|| host.new_id(n)),
            log: disk.log_state(),
            has_join_addresses: false,
            is_read_replica: false,
            security: None,
            cache: (self.plan.setup.saves_cache && !host.is_server).then_some(cache),
        };
        let agent = Agent::start(config, restored, start).agent;
        oracle.entropy.on_start(&mut oracle.report, n, agent.local());
        host.agent = Some(Box::new(agent));
        host.shell.version.applied = disk.covered();
        host.shell.memory = memory::Memory::new(self.plan.setup.budget.unwrap_or(usize::MAX));
        self.trace.note(self.now, Place::Host(n), "start", incarnation.into(), || {
            format!(
                "incarnation {incarnation} log up to {} term {}",
                disk.last(),
                disk.hard_state().term
            )
        });
        if let Some(outsider) = self.outsider_at(self.hosts[n].ip()) {
            self.stop_outsider(outsider);
        }
        self.step(n, |_| {});
        self.begin_security(n);
        self.begin_joining(n);
    }

    /// Kills an agent. It loses its memory, and the last of the log batches that were not confirmed.
    pub(super) fn crash(&mut self, n: usize) {
        if self.hosts[n].is_paused() {
            self.oracles.of(n).on_pause(n);
        }
        self.hosts[n].agent = None;
        self.end_copy();
        self.crashes += 1;
        self.access.is_calm = false;
        let pending = self.disks[n].pending();
        let mut choice = self.choice(Subject::Crash, n, self.hosts[n].incarnation.into());
        // Half of all crashes lose all of them, which is the hardest case.
        let survivors =
            if choice.permille(500) { 0 } else { choice.below(pending as u64 + 1) as usize };
        self.disks[n].crash(survivors);
        for sender in take(&mut self.hosts[n].shell).senders.into_values() {
            if let Sender::Client(ticket) = sender {
                self.reply_to_client(ticket, Reply::Reset, RESET);
            }
        }
        self.close_connections(n);
        self.oracles.of(n).local_views.forget(Some(n));
        if self.hosts[n].is_server {
            self.oracles.of(n).on_crash(n);
            self.oracles.of(n).on_durable(n, &self.disks[n]);
        }
        let lost = pending - survivors;
        self.note(Place::Host(n), "crash", lost as u64, || format!("{lost} writes are lost"));
    }

    /// Asks a running agent to stop in order, or to leave.
    pub(super) fn ask_to_stop(&mut self, n: usize, leaves: bool, down: Duration) {
        if !self.hosts[n].is_running() || self.hosts[n].is_stopping() {
            return;
        }
        // After a signal, a server stops even if it cannot leave.
        let is_signal = !leaves || self.choice(Subject::Stop, n, self.now.0).permille(250);
        self.hosts[n].shell.stop = Some((leaves, down));
        self.step(n, |world| {
            let host = &mut world.hosts[n];
            if host.is_server {
                world.oracles.of(n).departures.on_request(&host.after(n), leaves);
            }
            if leaves {
                host.submit(Sender::Leave { is_signal }, AgentCall::Leave.into());
            }
            if is_signal {
                host.handle(Input::Stop);
            }
        });
    }

    fn on_leave_response(&mut self, n: usize, response: &Response, is_signal: bool) {
        self.note(Place::Host(n), "leave", response.status.into(), || {
            format!("{:?}", response.body)
        });
        let (oracle, keeps_running) = (self.oracles.of(n), response.status != 200 && !is_signal);
        oracle.departures.on_response(&mut oracle.report, n, response, keeps_running);
        self.hosts[n].shell.stop.take_if(|_| keeps_running);
        self.count_if(response.status == 200, Operation::Leave);
    }

    /// Ends an agent that has left the cluster or is ready to stop. It starts again some time later.
    fn stop(&mut self, n: usize) {
        let incarnation = self.hosts[n].incarnation;
        let drawn = self.choice(Subject::Stop, n, incarnation.into()).up_to(STOPPED_MAX);
        let (has_left, down) = self.hosts[n].shell.stop.unwrap_or((true, drawn));
        let oracle = self.oracles.of(n);
        oracle.departures.on_stop(&mut oracle.report, n);
        self.count_if(self.hosts[n].is_server && !has_left, Operation::Stop);
        if has_left {
            self.disks[n].members.clear();
        }
        self.crash(n);
        self.after(down, Event::Restart { host: n, incarnation });
    }

    /// Starts an agent that went down in this incarnation, unless it has started since.
    pub(super) fn restart(&mut self, n: usize, incarnation: u32) {
        if self.hosts[n].incarnation == incarnation {
            self.start(n);
        }
    }

    pub(super) fn pause(&mut self, n: usize, freezes: bool) {
        self.hosts[n].shell.freezes = freezes;
        self.hosts[n].shell.backlog = Some(Vec::new());
        self.oracles.of(n).on_pause(n);
    }

    /// Resumes a paused host: first its timeouts, and then the events that have arrived meanwhile.
    pub(super) fn resume(&mut self, n: usize) {
        let Some(backlog) = self.hosts[n].shell.backlog.take() else { return };
        self.oracles.of(n).on_pause(n);
        self.reset_timer(n);
        backlog.into_iter().for_each(|it| self.heap.push(self.now, it));
    }

    /// Schedules an event for the current incarnation of an agent.
    fn schedule(&mut self, n: usize, at: SimTime, what: HostEvent) {
        self.heap.push(at, Event::Host { host: n, incarnation: self.machine(n).incarnation, what });
    }

    pub(super) fn on_host_event(&mut self, n: usize, incarnation: u32, event: HostEvent) {
        let host = &mut self.hosts[n];
        if host.incarnation != incarnation || host.agent.is_none() {
            return;
        }
        match event {
            HostEvent::Timer(at) if host.shell.timer == Some(at) => {
                self.note(Place::Host(n), "timer", 0, String::new);
                self.reset_timer(n);
            }
            HostEvent::Timer(_) => {}
            HostEvent::Flushed(flush) => self.end_flush(n, flush),
            HostEvent::Task(task) => self.finish_task(n, *task),
            HostEvent::Disconnected(ticket) => self.step(n, |world| {
                world.hosts[n].cancel(|it| matches!(it, Sender::Client(it) if it == ticket));
            }),
            HostEvent::Retry(id) => self.step(n, |world| world.retry(n, id)),
            HostEvent::ClaimExpired(id) => self.step(n, |world| {
                let shell = &world.hosts[n].shell;
                shell.memory.expire(shell.now, id);
            }),
            HostEvent::LookupDue(id) => self.step(n, |world| world.on_lookup_due(n, id)),
            HostEvent::Input(input) => self.input(n, *input),
            HostEvent::Hashed(hash) => {
                self.step(n, |world| world.hosts[n].handle(Input::Hashed(hash)));
            }
            HostEvent::Join(pool, at) => self.run_joiner(n, pool, at),
            HostEvent::StoreMembers => self.list_members(n),
            HostEvent::Upload(id, request) => self.send_upload_step(n, id, *request),
        }
    }

    /// Runs a step with one input.
    pub(super) fn input(&mut self, n: usize, input: Input) {
        self.step(n, |world| {
            if let Input::ConnectionClosed { connection } = input {
                world.hosts[n].cancel_forwarded(|it| it.connection == connection);
            }
            if let Input::Probed(_, ProbeResult::Refused | ProbeResult::TimedOut) = input {
                world.oracles.of(n).on_probe_failed(&world.hosts[n].after(n));
            }
            world.hosts[n].handle(input);
        });
    }

    /// Runs one round of the shell's loop, unless the agent is down: its timeouts, the inputs that `feed`
    /// passes, and its outputs.
    pub(super) fn step(&mut self, n: usize, feed: impl FnOnce(&mut Self)) {
        let host = &mut self.hosts[n];
        if host.agent.is_none() {
            return;
        }
        host.shell.now = host.clock.local(self.now);
        let wall = host.wall(host.shell.now);
        let Some(agent) = &mut host.agent else { return };
        let before = host.is_server.then(|| Before::of(agent, host.shell.version.applied));
        host.shell.had_cluster = agent.origin().is_some();
        agent.handle(host.shell.now, Input::WallClock(wall));
        if !agent.is_acting() {
            self.oracles.of(n).on_pause(n);
        }
        // Timeouts come first, because a late heartbeat causes an election.
        let is_due = agent.poll_timeout() <= host.shell.now;
        if is_due {
            agent.handle_timeout(host.shell.now);
        }
        feed(self);
        self.finish_step(n, before, is_due);
    }

    /// Executes the outputs of a step. `before` is `None` for a client agent.
    fn finish_step(&mut self, n: usize, before: Option<Before>, had_timeout: bool) {
        let (host, mut outputs) = (&mut self.hosts[n], take(&mut self.outputs));
        let (agent, _) = host.stepping();
        outputs.extend(std::iter::from_fn(|| agent.poll_output()));
        // Publish the view before any reply, so that a client sees its own write in its next read.
        let version = agent.version();
        let has_new_views = host.shell.version.local_views != version.local_views;
        if host.shell.version != version {
            (host.shell.version, host.shell.view) = (version, None);
        }
        if has_new_views
            && let View { local_views: Some(views), context, .. } = &*self.hosts[n].view()
        {
            self.oracles.of(n).on_local_views(n, &context.node, views);
        }
        if let Some(before) = &before {
            self.write_log(n, before, &outputs);
            self.follow_mode(n);
            let (after, oracle) = (self.hosts[n].after(n), self.oracles.of(n));
            oracle.on_step(&after, before, &self.disks);
            if had_timeout {
                oracle.on_timer(&after);
            }
            let wall = self.hosts[n].wall(after.local);
            self.access.on_step(&oracle.truth, (&after, wall), before, &outputs);
            self.note_role(n);
        }
        let stops = outputs.iter().any(|it| matches!(it, Output::Stop { .. }));
        outputs.drain(..).for_each(|it| self.execute(n, it));
        self.outputs = outputs;
        self.settle_memory(n);
        self.set_timer(n);
        if stops {
            self.stop(n);
        }
    }

    fn execute(&mut self, n: usize, output: Output) {
        self.access.on_output(n, &output);
        self.check_identity(n, &output);
        match output {
            Output::Packet { pool, to, bytes } => self.send_packet(n, pool, to, bytes),
            Output::Call { to, id, wait, call } => self.call(n, &to, id, wait, call),
            Output::CancelCall { id, .. } => self.cancel_call(n, id),
            Output::Respond { to, result } => self.respond_to_call(n, to, result),
            Output::Reply { id, result } => self.on_reply(n, id, result),
            Output::RunCheck { run, .. } => self.start_task(n, Task::RunCheck(run)),
            Output::Save { seq, writes } => self.start_task(n, Task::SaveFiles { seq, writes }),
            Output::Keyring { pool, id, operation } => self.execute_keyring(n, pool, id, operation),
            Output::Event(tribune_core::Event::TokenChanged(token)) => {
                self.hosts[n].change_store(|it| it.retract(&Retraction::of_token(token)));
            }
            Output::StopCheck { .. }
            | Output::Engine(_)
            | Output::Event(_)
            | Output::Stop { .. } => {}
            Output::SaveCache(job) => self.start_task(n, Task::SaveCache(job.encode(Vec::new()))),
            _ if !self.hosts[n].is_server => panic!("a client agent has the output {output:?}"),
            Output::Hash(job) => self.schedule(n, self.now, HostEvent::Hashed(job.run())),
            Output::Send { to, message } => self.send_message(n, &to, message),
            Output::Probe { to, id, timeout } => self.probe_leader(n, &to, id, timeout),
            Output::Render(job) => {
                let (view, at) = (self.hosts[n].view(), self.hosts[n].shell.now);
                self.start_task(n, Task::Render { view, at, job });
            }
            Output::SaveSnapshot { meta, snapshot } => {
                self.oracles.of(n).on_snapshot(
                    n,
                    &meta,
                    tribune_state::Store::from((*snapshot).clone()).view(),
                );
                let bytes: Bytes = snapshot.to_chunks().concat().into();
                self.access.check_no_secret("snapshots", &bytes);
                self.start_task(n, Task::SaveSnapshot { meta, bytes });
            }
            Output::ReadSnapshot { to, last, offset, len } => {
                self.start_task(n, Task::ReadSnapshot { to, last, offset, len });
            }
            Output::WriteSnapshot { last, offset, data } => {
                self.start_task(n, Task::WriteSnapshot { last, offset, data });
            }
            Output::InstallSnapshot(meta) => self.start_task(n, Task::InstallSnapshot(meta)),
            Output::ForgetLog { through } => {
                self.oracles.of(n).on_forget(n, through, &self.disks[n]);
                self.disks[n].forget(through);
            }
            // The log was written before all other outputs.
            Output::Persist(_) => {}
            Output::Recovered => {
                let oracle = self.oracles.of(n);
                oracle.membership.on_file_deleted(&mut oracle.report, n);
                self.count(Operation::Recover);
                self.disks[n].peers = None;
            }
        }
    }

    /// Adds a line to the trace if the role of a server has changed.
    fn note_role(&mut self, n: usize) {
        let Host { agent: Some(agent), shell, .. } = &mut self.hosts[n] else { return };
        let (raft, role) = (agent.raft(), agent.raft().role());
        if shell.role.replace(role) != Some(role) {
            let (term, last, commit) = (raft.term(), raft.last(), raft.commit());
            self.trace.note(self.now, Place::Host(n), "role", term.0 << 8 | role as u64, || {
                format!("{role:?} term {term} last {last} commit {commit}")
            });
        }
    }

    /// Sets the timer if the agent's deadline is earlier. A later deadline is found when the timer fires.
    fn set_timer(&mut self, n: usize) {
        let Host { agent: Some(agent), shell, clock, name, .. } = &mut self.hosts[n] else {
            return;
        };
        let at = clock.global(agent.poll_timeout());
        shell.overdue_count = if at <= self.now { shell.overdue_count + 1 } else { 0 };
        self.oracles.of(n).report.require(shell.overdue_count < OVERDUE_MAX, "DL-1", || {
            format!("the deadline of {name} stays in the past")
        });
        // Time must pass even if the deadline is in the past.
        let at = at.max(self.now + Duration::from_micros(1));
        if at < shell.timer.unwrap_or(SimTime::NEVER) {
            shell.timer = Some(at);
            self.schedule(n, at, HostEvent::Timer(at));
        }
    }

    /// Executes the timeouts that are due, and sets the timer again.
    pub(super) fn reset_timer(&mut self, n: usize) {
        self.hosts[n].shell.timer = None;
        self.step(n, |_| {});
    }
}

/// The true wall-clock time at the start.
pub(super) const EPOCH: WallTime = WallTime(1_700_000_000_000);

/// The number of consecutive steps with a deadline in the past that violates DL-1.
const OVERDUE_MAX: u32 = 50;

/// How many of a thousand client agents restart with another address.
const NEW_ADDRESS_PERMILLE: u64 = 250;

/// How long an agent that has left the cluster stays down at most.
const STOPPED_MAX: Duration = Duration::from_secs(15);
