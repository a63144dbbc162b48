//! The event loop of an agent. It executes the outputs of the [`Agent`] and returns the results as inputs.
//! The [`Agent`] makes all decisions.
//!
//! The loop is the same in production and in the simulator, because it uses the disk, the network and
//! the checks only through [`Wal`], [`Storage`], [`Net`] and [`Checks`]. One task owns the [`Agent`], and
//! other tasks send it messages through an [`AgentHandle`]. The connections to other agents are tasks of the
//! same runtime, which has one thread in production. So frames reach the [`Agent`] without a thread switch.

mod cache;
mod render;
mod snapshots;
mod sources;
mod upload;

use std::collections::{BTreeMap, VecDeque};
use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{JoinHandle, JoinSet};
use tracing::error;
use tribune_api::agent::{Counter, Timer};
use tribune_api::cached::Retraction;
use tribune_api::error::Error;
use tribune_api::keyring::KeyringOperation;
use tribune_base::id_map::IdMap;
use tribune_base::time::{Duration, Instant};
use tribune_core::output::HashJob;
use tribune_core::rpc::{self as calls, Call, CallId, Channel, Frame, IncomingId, RpcError};
use tribune_core::saved_cache::CacheJob;
use tribune_core::{Agent, Event, Input, Output, PoolKind, RequestId, Started, ViewVersion};
use tribune_local::{ChangeSeq, CheckOutcome, CheckSpec, RunId};
use tribune_raft::{Persist, PersistSeq, SnapshotMeta};
use tribune_state::Snapshot;

use snapshots::{SnapshotTask, Snapshots};
use sources::Sources;
use upload::UploadReservation;

use crate::affinity::AgentThread;
use crate::check::{alias, docker};
use crate::clock::Clock;
use crate::disk::raft_log;
use crate::disk::storage::Storage;
use crate::disk::wal::{self, Wal};
use crate::edge::dns;
use crate::edge::forwarded::ForwardedRequests;
use crate::edge::protection::Protection;
use crate::engine::Engine;
use crate::entropy::Ids;
use crate::gossip::{Guard, Kind, Packet, Packets};
use crate::handle::{AgentHandle, Client, ToAgent};
use crate::net::Net;
use crate::observe::log;
use crate::observe::meter::{CallCounts, RaftTimes};
use crate::rpc::{self, CallResult, Pool, Received, Responses, Rpc};

/// Runs health checks. Each run has an outcome.
pub trait Checks: Clone + Send + Sync + 'static {
    /// Runs one check for at most `timeout`.
    fn run(&self, spec: CheckSpec, timeout: Duration) -> impl Future<Output = CheckOutcome> + Send;
}

/// An [`Agent`] with its disk, its connections and its waiting clients.
pub struct Driver<W, S, C, N: Net> {
    pub(crate) agent: Agent,
    handle: AgentHandle,
    clock: Clock,
    queue: mpsc::UnboundedReceiver<ToAgent>,
    wal: W,
    wal_events: mpsc::UnboundedReceiver<wal::Event>,
    storage: S,
    checks: C,
    /// The engine of containers. Simulations have none.
    engine: Option<Engine>,
    snapshots: Snapshots,
    /// Connections to other agents.
    pool: Pool<N>,
    /// The results of this agent's calls.
    results: mpsc::UnboundedReceiver<CallResult>,
    /// Calls and messages of other agents.
    received: mpsc::Receiver<Received>,
    /// For each connection over which another agent has made calls, the queue of the responses.
    callers: BTreeMap<u64, Responses>,
    forwarded: ForwardedRequests,
    server: rpc::Server,
    rpc: Rpc,
    raft_times: RaftTimes,
    call_counts: CallCounts,
    /// The packets of the LAN pool.
    gossip: Packets<N::Udp>,
    /// The keys of the LAN pool.
    guard: Guard,
    /// The packets and the keys of the WAN pool, if this agent is a member.
    wan: Option<(Packets<N::Udp>, Guard)>,
    packets: mpsc::Receiver<Packet>,
    /// Invariant: `Some` until the driver runs.
    packets_to: Option<mpsc::Sender<Packet>>,
    listeners: Vec<N::Listener>,
    /// Whether this agent has sent anything to another agent, or received anything from one.
    has_peers: bool,
    /// The runtime that renders answers, runs checks and writes files. It has threads of its own.
    edge: Handle,
    /// One permit for each answer that may be rendered at the same time.
    render_jobs: Arc<Semaphore>,
    /// The clients that wait for a reply.
    clients: IdMap<RequestId, Client>,
    outputs: VecDeque<Output>,
    /// The version of the published view.
    version: Option<ViewVersion>,
    /// The clusters that the connections expect.
    origins: calls::Origins,
    upload: UploadReservation,
    /// The last task that was started to save the cache.
    saving_cache: Option<JoinHandle<()>>,
    /// The contents of [`Output::Stop`].
    stopped: Option<Stopped>,
    last_cache: Option<Box<CacheJob>>,
    /// The last task that was started to save a snapshot.
    saving_snapshot: Option<JoinHandle<()>>,
}

/// The components of a [`Driver`], except its agent.
pub struct Parts<W, S, C, N: Net> {
    /// The restrictions and limits for requests, and the audit log.
    pub protection: Arc<Protection>,
    /// The write-ahead log.
    pub wal: W,
    /// The reports of the write-ahead log.
    pub wal_events: mpsc::UnboundedReceiver<wal::Event>,
    /// The files besides the log.
    pub storage: S,
    /// Runs health checks.
    pub checks: C,
    /// Opens connections to other agents.
    pub net: N,
    /// The preamble and the limits of connections between agents.
    pub rpc: Rpc,
    /// The listeners for connections of other agents.
    pub listeners: Vec<N::Listener>,
    /// The socket of the LAN pool.
    pub gossip: N::Udp,
    /// Encrypts and decrypts the messages of the LAN pool.
    pub guard: Guard,
    /// The socket and the guard of the WAN pool, if this agent is a member.
    pub wan: Option<(N::Udp, Guard)>,
    /// Determines the random pauses between attempts to connect to another agent.
    pub seed: u64,
    /// The source of the ids of new rows.
    pub ids: Ids,
    /// The runtime that renders answers, runs checks and writes files.
    pub edge: Handle,
    /// The DNS settings, for questions that other agents forward.
    pub dns: dns::Settings,
}

/// Why an agent stopped.
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    /// Another task has called [`AgentHandle::stop`], or the agent has left the cluster.
    #[error("asked to stop")]
    OnRequest,
    /// The log could not be written. The content of the disk is now unknown, so the agent must not confirm
    /// any further write: a later flush can succeed although the data of the failed one is lost.
    #[error(
        "the write-ahead log failed: {0}. Repair the disk and restart the agent, which then \
         recovers the log"
    )]
    Log(io::Error),
    /// The agent is a copy of a running one. The text has the remedy.
    #[error("{0}")]
    Copy(String),
}

impl<W: Wal, S: Storage, C: Checks, N: Net> Driver<W, S, C, N> {
    /// Returns a driver for an agent, and a handle for other tasks. `clock` gives the time of the agent.
    pub fn start(started: Started, clock: Clock, parts: Parts<W, S, C, N>) -> (Self, AgentHandle) {
        let Started { agent, answers } = started;
        parts.rpc.set_protection(parts.protection.clone());
        let (handle, queue) = AgentHandle::new(clock, parts.ids, agent.view(), parts.protection);
        let Parts { wal, wal_events, storage, checks, edge, dns, .. } = parts;
        let (incoming, received) = mpsc::channel(RECEIVED_MAX);
        let (ended, results) = mpsc::unbounded_channel();
        let (packets_to, packets) = mpsc::channel(PACKETS_MAX);
        handle.meter().set_rpc(parts.rpc.clone());
        parts.rpc.attach(&parts.guard, parts.wan.as_ref().map(|it| &it.1), edge.clone());
        let messages = handle.shared().messages.clone();
        let budget = handle.budget().clone();
        let snapshots = Snapshots::start(storage.clone(), &edge, messages, budget);
        let wan = |(socket, guard): (N::Udp, Guard)| {
            (Packets::new(PoolKind::Wan, socket, guard.clone()), guard)
        };
        let driver = Self {
            agent,
            handle: handle.clone(),
            clock,
            queue,
            wal,
            wal_events,
            storage,
            checks,
            engine: None,
            snapshots,
            pool: Pool::new(parts.net, parts.rpc.clone(), parts.seed, ended),
            results,
            received,
            callers: BTreeMap::new(),
            forwarded: ForwardedRequests::new(handle.clone(), dns, edge.clone()),
            gossip: Packets::new(PoolKind::Lan, parts.gossip, parts.guard.clone()),
            guard: parts.guard,
            wan: parts.wan.map(wan),
            packets,
            packets_to: Some(packets_to),
            server: rpc::Server::new(parts.rpc.clone(), incoming),
            rpc: parts.rpc,
            raft_times: RaftTimes::default(),
            call_counts: CallCounts::default(),
            listeners: parts.listeners,
            has_peers: false,
            edge,
            render_jobs: Arc::new(Semaphore::new(render::JOBS_MAX)),
            clients: IdMap::default(),
            outputs: VecDeque::new(),
            version: None,
            origins: calls::Origins::new(),
            upload: UploadReservation::default(),
            saving_cache: None,
            stopped: None,
            last_cache: None,
            saving_snapshot: None,
        };
        if let Some(answers) = answers {
            driver.restore_answers(answers);
        }
        (driver, handle)
    }

    /// Sets the engine for the registration of containers and for Docker checks.
    pub fn set_engine(&mut self, engine: Engine) {
        self.engine = Some(engine);
    }

    /// Runs until the agent stops or the log fails.
    pub async fn run(mut self) -> Stopped {
        if !self.handle.view().is_server {
            _ = self.handle.shared().edge.agent_thread.set(AgentThread::current().into());
        }
        let mut listening = JoinSet::new();
        for listener in std::mem::take(&mut self.listeners) {
            listening.spawn(self.server.clone().listen(listener));
        }
        if let Some(packets) = self.packets_to.take() {
            if let Some((wan, _)) = &self.wan {
                listening.spawn(wan.clone().receive(packets.clone()));
            }
            listening.spawn(self.gossip.clone().receive(packets));
        }
        let stopped = self.run_until_stopped().await;
        // Send the responses that are ready.
        let flushed = async {
            for responses in self.callers.values() {
                responses.flush().await;
            }
        };
        let _ = tokio::time::timeout(CLOSE_MAX, flushed).await;
        drop(listening);
        self.save_last_cache().await;
        self.pool.close(CLOSE_MAX).await;
        stopped
    }

    async fn run_until_stopped(&mut self) -> Stopped {
        let mut requests = Vec::with_capacity(BATCH_MAX);
        let mut received = Vec::with_capacity(RECEIVED_MAX);
        let (mut events, mut packets, mut results) = (Vec::new(), Vec::new(), Vec::new());
        let mut sources = Sources::default();
        let (clock, mut now, mut deadline) = (self.clock, self.clock.now(), None);
        let mut timer = pin!(clock.sleep_until(Instant::NEVER));
        loop {
            // Execute all outputs before waiting. An output that stays behind would be delayed until the
            // next input.
            if let Some(stopped) = self.execute_outputs(now) {
                return stopped;
            }
            let next = self.agent.poll_timeout();
            // The tasks of the connections share this thread, and have frames to send now. They also run while this one
            // waits, which saves a system call.
            if self.has_peers && (next <= now || self.has_input()) {
                tokio::task::yield_now().await;
            }
            // Each turn takes from every queue, so that none starves. Requests that arrive together share one log batch.
            let is_due = poll_fn(|cx| {
                let [time, disk, gossip, calls, peers, clients] = sources.of(cx);
                // Most inputs leave the next deadline as it is or delay it, so the timer is kept.
                if deadline.is_none_or(|it| next < it) {
                    deadline = Some(next);
                    timer.set(clock.sleep_until(next));
                    time.renew();
                }
                let is_due = time.take(|cx| timer.as_mut().poll(cx).map(|()| 1));
                let has_input = disk
                    .take(|cx| self.wal_events.poll_recv_many(cx, &mut events, usize::MAX))
                    | peers
                        .take(|cx| self.received.poll_recv_many(cx, &mut received, RECEIVED_MAX))
                    | gossip.take(|cx| self.packets.poll_recv_many(cx, &mut packets, PACKETS_MAX))
                    | calls.take(|cx| self.results.poll_recv_many(cx, &mut results, RESULTS_MAX))
                    | clients.take(|cx| self.queue.poll_recv_many(cx, &mut requests, BATCH_MAX));
                if is_due || has_input { Poll::Ready(is_due) } else { Poll::Pending }
            })
            .await;

            // The most urgent input comes first: a late heartbeat can cause an election.
            now = self.follow_clock();
            if is_due && (deadline.take() == Some(next) || next <= now) {
                self.agent.handle_timeout(now);
            }
            if let Err(error) = events.drain(..).try_for_each(|it| self.on_wal_event(now, it)) {
                return Stopped::Log(error);
            }
            packets.drain(..).for_each(|it| self.on_packet(it));
            self.on_results(&mut results);
            received.drain(..).for_each(|it| self.on_received(it));
            if !requests.is_empty() {
                now = self.clock.now();
                requests.drain(..).for_each(|it| self.on_message(now, it));
            }
        }
    }

    fn has_input(&self) -> bool {
        !(self.queue.is_empty()
            && self.wal_events.is_empty()
            && self.received.is_empty()
            && self.results.is_empty()
            && self.packets.is_empty())
    }

    /// Reports the wall-clock time. Returns the time of the agent.
    fn follow_clock(&mut self) -> Instant {
        let Some((now, wall)) = self.clock.both() else { return self.clock.now() };
        self.agent.handle(now, Input::WallClock(wall));
        now
    }

    fn on_wal_event(&mut self, now: Instant, event: wal::Event) -> io::Result<()> {
        match event {
            wal::Event::Persisted(seq) => {
                self.raft_times.persisted(now, seq, self.handle.meter());
                self.agent.handle(now, Input::Persisted(PersistSeq(seq)));
            }
            wal::Event::NoSpace(advice) => self.agent.handle(now, Input::NoSpace(advice)),
            wal::Event::Space => self.agent.handle(now, Input::Space),
            wal::Event::Damaged(cause) => {
                self.execute(now, Output::Event(Event::DiskDamaged(cause)));
            }
            wal::Event::NeedsSnapshot(through) => {
                self.agent.handle(now, Input::Damaged(through));
            }
            wal::Event::Scrubbed => self.handle.observer().lock().journal.on_scrubbed(now),
            wal::Event::Failed(error) => return Err(error),
        }
        Ok(())
    }

    /// Passes on the frames that another agent has sent, or the end of its connection.
    fn on_received(&mut self, received: Received) {
        self.has_peers = true;
        let now = self.clock.now();
        let (connection, from, peer, datacenter, frames, responses) = match received {
            Received::Frames { connection, from, peer, datacenter, frames, responses } => {
                (connection, from, peer, datacenter, frames, responses)
            }
            Received::Closed { connection } => {
                self.forwarded.cancel_all(connection);
                if self.callers.remove(&connection).is_some() {
                    self.agent.handle(now, Input::ConnectionClosed { connection });
                }
                return;
            }
        };
        for frame in frames {
            match frame {
                Frame::Message(message) => {
                    if self.version.is_some_and(|it| it.leads) {
                        let heartbeat = self.agent.raft().config().heartbeat_interval;
                        self.raft_times.on_message(now, from, heartbeat, self.handle.meter());
                    }
                    self.agent.handle(now, Input::Message { from, peer: peer.clone(), message });
                }
                Frame::Cancel(call) => {
                    let id = IncomingId { connection, call };
                    if !self.forwarded.cancel(id) {
                        self.agent.handle(now, Input::CallCancelled(id));
                    }
                }
                Frame::Request { id, call, .. } if !call.route().admits(&peer) => {
                    self.agent
                        .handle(now, Input::Denied { peer: peer.clone(), what: call.route().name });
                    responses.send(id, Err(RpcError::Denied));
                }
                Frame::Request { id, wait_ms, call: Call::Forward(forward) } => {
                    self.handle.meter().count(Counter::RpcRequest, 1);
                    if let Some(name) = &datacenter
                        && let Some(result) = forward.refusal(name, &self.handle.view())
                    {
                        responses.send(id, result);
                        continue;
                    }
                    let wait = Duration::from_millis(wait_ms.into());
                    let id = IncomingId { connection, call: id };
                    self.forwarded.start(from, peer.clone(), id, wait, forward, &responses);
                }
                Frame::Request { id, call, .. } => match self.decrypt(call) {
                    Some(call) => {
                        self.handle.meter().count(Counter::RpcRequest, 1);
                        self.callers.entry(connection).or_insert_with(|| responses.clone());
                        let id = IncomingId { connection, call: id };
                        self.agent.handle(now, Input::Call { id, peer: peer.clone(), call });
                    }
                    None => responses.send(id, Err(RpcError::Denied)),
                },
                Frame::Response { .. } | Frame::Keepalive => {}
            }
        }
    }

    /// Sends a call to another agent. The exchanges of a gossip pool are encrypted like its packets.
    fn call(&mut self, to: &Arc<str>, id: CallId, wait: Duration, mut call: Call) {
        if let Call::Exchange { pool, payload, .. } = &mut call
            && let Some(guard) = self.guard(*pool)
        {
            *payload = guard.seal(Kind::Request, std::mem::take(payload));
        }
        self.call_counts.started(id, &call, self.handle.meter());
        let (channel, wait_ms) = (call.channel(), wait.as_millis().try_into().unwrap_or(u32::MAX));
        self.send(to, channel, &Frame::Request { id, wait_ms, call });
    }

    fn send(&mut self, to: &Arc<str>, channel: Channel, frame: &Frame) {
        self.has_peers = true;
        self.pool.send(to, channel, frame);
    }

    fn respond(&self, to: IncomingId, mut result: Result<calls::Reply, RpcError>) {
        if let Ok(calls::Reply::Exchange { pool, payload }) = &mut result
            && let Some(guard) = self.guard(*pool)
        {
            *payload = guard.seal(Kind::Answer, std::mem::take(payload));
        }
        if let Some(responses) = self.callers.get(&to.connection) {
            responses.send(to.call, result);
        }
    }

    fn guard(&self, pool: PoolKind) -> Option<&Guard> {
        match pool {
            PoolKind::Lan => Some(&self.guard),
            PoolKind::Wan => self.wan.as_ref().map(|(_, guard)| guard),
        }
    }

    /// Decrypts a call, if it is an exchange of a gossip pool. Returns `None` if the keys of the pool
    /// cannot decrypt it.
    fn decrypt(&self, mut call: Call) -> Option<Call> {
        if let Call::Exchange { pool, payload, .. } = &mut call {
            *payload = self.guard(*pool)?.open(Kind::Request, std::mem::take(payload))?;
        }
        Some(call)
    }

    /// Passes on the results of calls, after the handshakes of the connections that have carried them.
    fn on_results(&mut self, results: &mut Vec<CallResult>) {
        if results.is_empty() {
            return;
        }
        for (address, clusters) in self.rpc.take_handshakes() {
            self.agent.handle(self.clock.now(), Input::Handshake { address, clusters });
        }
        for result in results.drain(..) {
            self.on_result(result);
        }
    }

    /// Passes on the result of a call of this agent.
    fn on_result(&mut self, (id, mut result): CallResult) {
        if let Ok(calls::Reply::Exchange { pool, payload }) = &mut result {
            let sealed = std::mem::take(payload);
            match self.guard(*pool).and_then(|it| it.open(Kind::Answer, sealed)) {
                Some(plain) => *payload = plain,
                None => result = Err(RpcError::Denied),
            }
        }
        self.call_counts.ended(id, result.is_err(), self.handle.meter());
        self.agent.handle(self.clock.now(), Input::Response { id, result });
    }

    /// Executes an operator's command about the gossip keys, on another thread if it may wait for the
    /// disk.
    fn change_keys(&self, pool: PoolKind, id: u64, operation: KeyringOperation) {
        let guard = self.guard(pool).cloned().unwrap_or_default();
        let (on_disk, messages) = (guard.is_on_disk(), self.messages());
        let execute = move || {
            let outcome = guard.execute(&operation);
            _ = messages.send(ToAgent::Report(Input::KeyringExecuted { pool, id, outcome }));
        };
        if on_disk {
            let agent = self.handle.clone();
            self.edge
                .spawn(async move { drop(agent.shared().edge.key_changes.spawn(execute).await) });
        } else {
            execute();
        }
    }

    fn on_packet(&mut self, Packet { pool, from, bytes: packet }: Packet) {
        if self.rpc.accepts_gossip(pool, from.ip()) {
            self.agent.handle(self.clock.now(), Input::Packet { pool, from, packet });
        }
    }

    fn on_message(&mut self, now: Instant, message: ToAgent) {
        match message {
            ToAgent::Request { id, call, wait_max, order, client } => {
                self.clients.insert(id, client);
                // The budget sees such a list only after it is built.
                if matches!(&call, tribune_core::Call::Agent(call, _) if call.is_list()) {
                    let len_max = self.handle.budget().answer_len_max();
                    self.agent.handle(now, Input::ListLimit(len_max));
                }
                self.agent.handle(now, Input::Request { id, call, wait_max, order });
            }
            ToAgent::Report(input) => {
                if let Input::Cancel(id) = &input {
                    self.clients.remove(*id);
                }
                self.agent.handle(now, input);
            }
            ToAgent::Unchanged { clients, index } => {
                let ids = clients.iter().map(|(id, _)| *id).collect();
                // A client that has disconnected in the meantime has already cancelled its request.
                for (id, client) in clients.into_iter().filter(|(_, it)| !it.is_closed()) {
                    self.clients.insert(id, client);
                }
                self.agent.handle(now, Input::Unchanged { ids, index });
            }
            ToAgent::Stop => self.agent.handle(now, Input::Stop),
        }
    }

    /// Executes all outputs of the agent. Returns whether the agent stops.
    fn execute_outputs(&mut self, now: Instant) -> Option<Stopped> {
        while let Some(output) = self.agent.poll_output() {
            // The disk takes the most time, so it starts first.
            if let Output::Persist(batch) = &output {
                self.measure(now, batch);
                self.wal.submit(raft_log::batch(batch));
            } else {
                self.outputs.push_back(output);
            }
        }
        // Publish the view before any reply, so that a client sees its own write in its next read.
        let version = self.agent.version();
        if self.version != Some(version) {
            self.version = Some(version);
            let mut view = self.agent.view();
            self.upload.update(&view.snapshot, self.handle.budget());
            view.snapshot.remove_upload();
            self.handle.publish(view);
            self.rpc.set_clusters(self.agent.clusters());
            let (now, meter) = (self.clock.now(), self.handle.meter());
            self.raft_times.applied(now, version.applied, version.leads, meter);
        }
        if self.origins != *self.agent.origins() {
            self.origins.clone_from(self.agent.origins());
            self.rpc.set_origins(self.origins.clone());
        }
        self.rpc.follow_evictions(self.agent.evicted());
        while let Some(output) = self.outputs.pop_front() {
            self.execute(now, output);
        }
        self.stopped.take()
    }

    fn hash(&self, job: HashJob) {
        let (storage, messages) = (self.storage.clone(), self.messages());
        self.edge.spawn(async move {
            if let Ok(hash) = storage.hash(job).await {
                _ = messages.send(ToAgent::Report(Input::Hashed(hash)));
            }
        });
    }

    /// Starts to measure how long the batch takes.
    fn measure(&mut self, now: Instant, batch: &Persist) {
        self.handle.budget().on_written(batch.entries.iter().map(|it| it.cost()).sum());
        let leads = self.version.is_some_and(|it| it.leads);
        let proposed = batch.entries.last().filter(|_| leads).map(|it| it.id.index);
        if proposed.is_some() {
            self.handle.meter().count(Counter::RaftApply, batch.entries.len() as u64);
        }
        self.raft_times.persist(now, batch.seq.0, proposed, self.handle.meter());
    }

    fn execute(&mut self, now: Instant, output: Output) {
        match output {
            Output::Persist(_) => unreachable!("batches are submitted to the log first"),
            Output::Send { to, message } => {
                self.send(&to, message.channel(), &Frame::Message(message));
            }
            Output::Probe { to, id, timeout } => {
                let messages = self.messages();
                let report = move |it| _ = messages.send(ToAgent::Report(Input::Probed(id, it)));
                self.pool.probe(to, timeout, report);
            }
            Output::Call { to, id, wait, call } => self.call(&to, id, wait, call),
            Output::CancelCall { to, channel, id } => {
                self.send(&to, channel, &Frame::Cancel(id));
            }
            Output::Respond { to, result } => self.respond(to, result),
            Output::Packet { pool: PoolKind::Lan, to, bytes } => self.gossip.send(to, bytes),
            Output::Packet { pool: PoolKind::Wan, to, bytes } => {
                if let Some((wan, _)) = &self.wan {
                    wan.send(to, bytes);
                }
            }
            Output::Keyring { pool, id, operation } => self.change_keys(pool, id, operation),
            Output::ReadSnapshot { to, last, offset, len } => {
                self.snapshots.add(SnapshotTask::Read { to, last, offset, len });
            }
            Output::WriteSnapshot { last, offset, data } => {
                self.snapshots.add(SnapshotTask::Write { last, offset, data });
            }
            Output::InstallSnapshot(meta) => self.snapshots.add(SnapshotTask::Install(meta)),
            Output::Reply { id, result } => self.reply(id, result),
            Output::Render(job) => self.render(now, job),
            Output::SaveSnapshot { meta, snapshot } => self.save_snapshot(meta, *snapshot),
            Output::ForgetLog { through } => self.wal.forget(through),
            Output::RunCheck { run, spec, timeout } => self.run_check(run, spec, timeout),
            // The run continues, and the agent ignores its outcome.
            Output::StopCheck { .. } => {}
            Output::Engine(request) => self.ask_engine(request),
            Output::Save { seq, writes } => self.save(seq, writes),
            Output::Recovered => self.delete(PEERS.to_owned()),
            Output::Event(Event::TokenChanged(token)) => {
                self.handle.shared().edge.retract(&Retraction::of_token(token));
            }
            Output::Event(mut event) => {
                if let Event::Tolerated { text, .. } = &mut event {
                    *text = self.handle.view().redactor(None).text(text).into_owned();
                }
                if event == Event::LogRepaired {
                    self.delete(format!("raft/wal/{}", wal::INCOMPLETE));
                }
                self.rpc.set_pool_size(self.agent.pool_size());
                self.handle.meter().event(&event);
                self.handle.observer().on_event(self.clock.now(), &event);
                self.handle.protection().audit.on_event(&event);
                log::report(&event);
            }
            Output::Hash(job) => self.hash(*job),
            Output::SaveCache(job) => self.save_cache(*job),
            Output::Stop { refusal, cache } => {
                self.stopped = Some(refusal.map_or(Stopped::OnRequest, Stopped::Copy));
                self.last_cache = cache;
            }
        }
    }

    fn save(&self, seq: ChangeSeq, writes: Vec<(String, Option<bytes::Bytes>)>) {
        let (storage, messages) = (self.storage.clone(), self.messages());
        self.edge.spawn(async move {
            while let Err(error) = storage.save(writes.clone()).await {
                error!(
                    %error,
                    "cannot write the registrations of services and checks; trying again"
                );
                _ = messages.send(ToAgent::Report(Input::SaveFailed(error.to_string())));
                tokio::time::sleep(SAVE_RETRY).await;
            }
            let _ = messages.send(ToAgent::Report(Input::Saved(seq)));
        });
    }

    /// Deletes a file that must have no effect on the next start.
    fn delete(&self, name: String) {
        let storage = self.storage.clone();
        self.edge.spawn(async move {
            if let Err(error) = storage.save(vec![(name.clone(), None)]).await {
                error!(%error, "cannot delete {name}: delete it before the next start");
            }
        });
    }

    fn reply(&mut self, id: RequestId, result: Result<tribune_core::Reply, Error>) {
        if let Some(client) = self.clients.remove(id) {
            // This fails if the client has disconnected.
            let _ = client.send(result);
        }
    }

    fn ask_engine(&self, request: tribune_local::container::engine::Request) {
        let messages = self.messages();
        let report = move |it| _ = messages.send(ToAgent::Report(Input::Engine(Box::new(it))));
        if let Some(engine) = &self.engine {
            engine.start(&self.edge, request, report);
        }
    }

    fn run_check(&self, run: RunId, spec: CheckSpec, timeout: Duration) {
        let (checks, agent, messages) = (self.checks.clone(), self.handle.clone(), self.messages());
        let engine = self.engine.clone();
        self.edge.spawn(async move {
            let outcome = if let CheckSpec::Alias { node, service, token } = &spec {
                alias::run(&agent, node, service, token).await
            } else if let (CheckSpec::Docker { container, args, output_max }, Some(engine)) =
                (&spec, &engine)
            {
                Box::pin(docker::run(engine, container, args, *output_max, timeout)).await
            } else {
                checks.run(spec, timeout).await
            };
            let _ = messages.send(ToAgent::Report(Input::Checked { run, outcome }));
        });
    }

    fn save_snapshot(&mut self, meta: SnapshotMeta, snapshot: Snapshot) {
        let (storage, messages) = (self.storage.clone(), self.messages());
        let (handle, start) = (self.handle.clone(), self.clock.now());
        let task = self.edge.spawn(async move {
            // The log keeps all entries until the snapshot is saved.
            let len = loop {
                match storage.save_snapshot(meta.clone(), snapshot.clone()).await {
                    Ok(len) => break len,
                    Err(error) => error!(%error, "cannot write a snapshot; trying again"),
                }
                tokio::time::sleep(SAVE_RETRY).await;
            };
            handle.meter().time(Timer::RaftSnapshot, handle.now().since(start));
            let _ = messages.send(ToAgent::Report(Input::SnapshotSaved { meta, len }));
        });
        if let Some(earlier) = self.saving_snapshot.replace(task) {
            earlier.abort();
        }
    }

    fn messages(&self) -> mpsc::UnboundedSender<ToAgent> {
        self.handle.shared().messages.clone()
    }
}

/// How long to wait before another attempt to write a file. The disk is probably full.
const SAVE_RETRY: Duration = Duration::from_secs(5);

/// The file in the data directory with which an operator replaces the list of servers.
pub const PEERS: &str = "raft/peers.json";

/// How long a stopping agent waits until other agents have received its last frames.
const CLOSE_MAX: Duration = Duration::from_millis(200);

/// The maximum number of [`Received`] values that wait, and that the agent handles in one turn.
const RECEIVED_MAX: usize = 64;

/// The maximum number of results of calls that the agent handles in one turn.
const RESULTS_MAX: usize = 4_096;

/// The maximum number of gossip packets that wait. Further ones are dropped, which gossip tolerates.
const PACKETS_MAX: usize = 4_096;

/// The maximum number of requests that the agent handles in one turn. They share a log batch, and more
/// urgent inputs wait for them.
const BATCH_MAX: usize = 256;
