//! What a shell does besides its log: it answers clients, renders, and keeps snapshots.

use std::sync::Arc;

use bytes::Bytes;
use tribune_api::dns::{self, Question, Record, RecordData, RecordKind};
use tribune_api::error::Error;
use tribune_api::http::{ReadMeta, Request, Response};
use tribune_api::plan::{self, Plan, Read};
use tribune_api::query::Asker;
use tribune_base::id::{Index, LogId, ServerId};
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_core::rpc::{self, Forward, IncomingId};
use tribune_core::{
    Agent as Core, Answer, Call, Input, Output, RenderJob, Rendered, RequestId, Step, View, request,
};
use tribune_local::{ChangeSeq, CheckOutcome, RunId};
use tribune_raft::SnapshotMeta;
use tribune_state::Store;

use super::call::Arrived;
use super::{Event, World, disk};
use crate::choice::SeededChoice;
use crate::client::{self, Http, Reply};
use crate::oracle::{Answered, Blocked};
use crate::trace::Place;
use crate::workload::{Action, Local, Look};

/// A task of a shell is done.
#[derive(Debug)]
pub(crate) enum Done {
    Rendered { view: Arc<View>, at: Instant, job: RenderJob },
    SnapshotSaved { meta: SnapshotMeta, bytes: Bytes },
    SnapshotRead { to: ServerId, last: LogId, offset: u64, len: u64 },
    SnapshotWritten { last: LogId, offset: u64, data: Bytes },
    SnapshotInstalled { meta: SnapshotMeta },
    Saved { seq: ChangeSeq, writes: Vec<(String, Option<Bytes>)> },
    Checked { run: RunId, outcome: CheckOutcome },
}

/// The sender of a request that a server has not replied to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sender {
    /// A client, and the number of its request.
    Client(usize, u32),
    /// Another agent that has forwarded the request, and how long it waits.
    Agent(IncomingId, Duration),
}

impl World {
    /// Everything but the log and the network.
    pub(super) fn perform_task(
        &mut self,
        n: usize,
        node: &mut Core,
        output: Output,
        local: Instant,
    ) {
        let (done, max) = match output {
            Output::Reply { id, result } => {
                let result = result.map(|it| Answer::from(it).into());
                return self.reply(n, local, id, result);
            }
            Output::Render(job) => {
                let view = self.servers[n].view(node);
                (Done::Rendered { view, at: local, job }, self.plan.knobs.render_max)
            }
            Output::SaveSnapshot { meta, snapshot } => {
                self.oracle.on_snapshot(n, &meta, &snapshot);
                let bytes = disk::file(&snapshot);
                (Done::SnapshotSaved { meta, bytes }, self.plan.knobs.disk_max * 4)
            }
            Output::ReadSnapshot { to, last, offset, len } => {
                (Done::SnapshotRead { to, last, offset, len }, self.plan.knobs.disk_max)
            }
            // In order: the disk takes no time for these.
            Output::WriteSnapshot { last, offset, data } => {
                (Done::SnapshotWritten { last, offset, data }, Duration::ZERO)
            }
            Output::InstallSnapshot(meta) => {
                (Done::SnapshotInstalled { meta }, self.plan.knobs.disk_max * 4)
            }
            Output::RunCheck { run, .. } => {
                let outcome = self.probe_outcome(n);
                (Done::Checked { run, outcome }, CHECK_MAX)
            }
            Output::Save { seq, writes } => (Done::Saved { seq, writes }, self.plan.knobs.disk_max),
            Output::Persist(_)
            | Output::Send { .. }
            | Output::Call { .. }
            | Output::CancelCall { .. }
            | Output::Respond { .. }
            | Output::Packet { .. }
            // There are no keys, and nobody asks for any.
            | Output::Keys { .. }
            | Output::ForgetLog { .. }
            | Output::StopCheck { .. }
            | Output::Recovered
            | Output::Event(_)
            | Output::Stop => return,
        };
        let server = &mut self.servers[n];
        server.tasks += 1;
        let life = server.life;
        let subject = [TASK, n as u64, u64::from(life), server.tasks];
        let mut at = self.now + SeededChoice::about(self.plan.seed, &subject).up_to(max);
        // What is read for a peer comes in the order it was asked for.
        if matches!(done, Done::SnapshotRead { .. }) {
            at = at.max(server.last_read);
            server.last_read = at;
        }
        self.heap.push(at, Event::Done { server: n, life, done: Box::new(done) });
    }

    /// A task is done: the node is told.
    pub(super) fn done(&mut self, n: usize, life: u32, done: Done) {
        if self.servers[n].life != life || self.servers[n].node.is_none() {
            return;
        }
        let input = match done {
            Done::Rendered { view, at, job } => return self.rendered(n, &view, at, job),
            Done::SnapshotSaved { meta, bytes } => {
                self.note(Place::Server(n), "snapshot", meta.last.index.0, || {
                    format!("of {} is saved", meta.last)
                });
                let len = bytes.len() as u64;
                self.disks[n].save(meta.clone(), bytes);
                self.oracle.on_durable(n, &self.disks[n]);
                Input::SnapshotSaved { meta, len }
            }
            Done::SnapshotRead { to, last, offset, len } => {
                let piece = self.disks[n].read(last, offset, len);
                Input::SnapshotRead { to, last, offset, piece }
            }
            Done::SnapshotWritten { last, offset, data } => {
                let fits = self.disks[n].write(offset, &data);
                self.oracle.report.require(fits, "RI-16", || {
                    format!("server {} leaves a gap at {offset} in snapshot {last}", n + 1)
                });
                Input::SnapshotWritten { last, end: offset + data.len() as u64 }
            }
            Done::SnapshotInstalled { meta } => match self.install(n, meta) {
                Some(input) => input,
                None => return,
            },
            Done::Saved { seq, writes } => {
                self.disks[n].keep(writes);
                Input::Saved(seq)
            }
            Done::Checked { run, outcome } => Input::Checked { run, outcome },
        };
        self.step(n, |_, node, local| node.handle(local, input));
    }

    fn install(&mut self, n: usize, meta: SnapshotMeta) -> Option<Input> {
        let last = meta.last;
        let bytes = self.disks[n].install(meta.clone());
        let store = match Store::restore([bytes]) {
            Ok(store) => store,
            Err(error) => {
                self.oracle.report.require(false, "RI-16", || {
                    format!("server {} received a damaged snapshot of {last}: {error}", n + 1)
                });
                return None;
            }
        };
        self.oracle.on_snapshot(n, &meta, store.view());
        self.oracle.on_durable(n, &self.disks[n]);
        self.note(Place::Server(n), "install", last.index.0, || format!("the snapshot of {last}"));
        Some(Input::SnapshotInstalled { last, store: Box::new(store) })
    }

    /// A server receives the request of a client.
    pub(super) fn take_request(
        &mut self,
        n: usize,
        node: &mut Core,
        local: Instant,
        client: usize,
        generation: u32,
    ) {
        if self.clients[client].generation != generation {
            return;
        }
        let Some(pending) = &mut self.clients[client].pending else { return };
        let server = &mut self.servers[n];
        // It may have begun another life since it was asked.
        pending.asked.life = server.life;
        let action = pending.asked.action;
        let view = server.view(node);
        if let Action::Look(Look::Dns(_), ..) = action {
            let response = self.resolve(n, &view, action.subject());
            return self.respond(client, generation, response);
        }
        let http = Http::of(&pending.asked);
        let new_id = || server.new_id(n);
        match request::step(&http.request(), None, &view, local, &server.answers, new_id) {
            Step::Done(answer) => {
                let response = Response::from(answer);
                self.on_direct_answer(&http.request(), &view, &response);
                self.rendered_for(n, (client, generation), (&view, local), response.meta);
                self.respond(client, generation, response);
            }
            Step::Submit(call) => {
                if let Call::Read { read, .. } = &call {
                    self.block(n, client, read, local);
                }
                let id = self.submit(n, node, local, (Sender::Client(client, generation), call));
                if let Some(pending) = &mut self.clients[client].pending {
                    pending.id = Some(id);
                }
            }
            step @ Step::Join { .. } => {
                unreachable!("no client asks for {step:?}")
            }
        }
    }

    /// Checks a response that a server has made from its view.
    fn on_direct_answer(&mut self, request: &Request<'_>, view: &View, response: &Response) {
        if response.meta.is_some()
            && let Plan::Read(read) =
                plan::plan(request, &plan::Caller::UNRESTRICTED, &view.context)
        {
            self.oracle.on_rendered(view.snapshot.index(), &read.query, response);
        }
    }

    fn submit(
        &mut self,
        n: usize,
        node: &mut Core,
        local: Instant,
        (sender, call): (Sender, Call),
    ) -> RequestId {
        let server = &mut self.servers[n];
        let id = RequestId(server.next_request);
        server.next_request += 1;
        let wait_max = if let Sender::Agent(_, wait) = sender { Some(wait) } else { None };
        server.connections.insert(id, sender);
        node.handle(local, Input::Request { id, call, wait_max });
        id
    }

    /// A server receives a call of another agent, or learns that its result is no longer needed.
    pub(super) fn take_in_call(&mut self, n: usize, node: &mut Core, local: Instant, event: Event) {
        match self.input_of_call(n, event) {
            Some(Arrived::Input(Input::CallCancelled(id))) => {
                self.cancel_forwarded(n, node, local, |it| it == id);
                node.handle(local, Input::CallCancelled(id));
            }
            Some(Arrived::Input(input)) => node.handle(local, input),
            Some(Arrived::Forward { id, wait, forward }) => {
                self.take_forwarded(n, node, local, (id, wait, forward));
            }
            None => {}
        }
    }

    /// A server answers a request that another agent has forwarded, as its edge does.
    fn take_forwarded(
        &mut self,
        n: usize,
        node: &mut Core,
        local: Instant,
        (call, wait, forward): (IncomingId, Duration, Forward),
    ) {
        let server = &mut self.servers[n];
        let view = server.view(node);
        let Forward { request, recipient } = forward;
        if let Err(error) = recipient.check(&view) {
            return self.respond_to_call(n, call, Err(error));
        }
        let step = match &request {
            rpc::Request::Http(request) => {
                let request = request.as_request();
                let (from, new_id) = (Some(&recipient), || server.new_id(n));
                request::step(&request, from, &view, local, &server.answers, new_id)
            }
            rpc::Request::Dns(question) => {
                let service = String::from_utf8_lossy(&question.packet).into_owned();
                Step::Done(self.resolve(n, &view, &service).into())
            }
            rpc::Request::Query(_) => unreachable!("there is one datacenter"),
        };
        match step {
            Step::Done(answer) => {
                let response = Response::from(answer);
                if let rpc::Request::Http(request) = &request {
                    self.on_direct_answer(&request.as_request(), &view, &response);
                }
                self.respond_to_call(n, call, rpc::Reply::to_forward(Ok(response)));
            }
            Step::Submit(submitted) => {
                self.submit(n, node, local, (Sender::Agent(call, wait), submitted));
            }
            step @ Step::Join { .. } => unreachable!("no agent forwards {step:?}"),
        }
    }

    /// The agents that have forwarded some requests no longer need the responses.
    pub(super) fn cancel_forwarded(
        &mut self,
        n: usize,
        node: &mut Core,
        local: Instant,
        which: impl Fn(IncomingId) -> bool,
    ) {
        let is_gone = |it: &Sender| matches!(it, Sender::Agent(call, _) if which(*call));
        let connections = &mut self.servers[n].connections;
        let gone: Vec<_> = connections.extract_if(.., |_, it| is_gone(it)).collect();
        gone.into_iter().for_each(|(id, _)| node.handle(local, Input::Cancel(id)));
    }

    /// A client is going to wait for a change.
    fn block(&mut self, n: usize, client: usize, read: &Read, local: Instant) {
        let Some(pending) = &self.clients[client].pending else { return };
        if read.min_index == Index(0) || !pending.asked.action.is_about_keys() {
            return;
        }
        let until = local + read.wait;
        let late = TIMER_SLACK + self.plan.knobs.render_max * 2;
        self.oracle.wakeup.on_block(Blocked {
            client,
            server: n,
            id: RequestId(self.servers[n].next_request),
            action: pending.asked.action,
            index: read.min_index,
            patience: (until, until + read.wait / 16 + late),
            parked: None,
            due: None,
            excused: false,
        });
    }

    /// An answer was made from this server's state.
    fn rendered_for(
        &mut self,
        n: usize,
        (client, generation): (usize, u32),
        (view, at): (&View, Instant),
        meta: Option<ReadMeta>,
    ) {
        // It may have gone, and be about something else already.
        if self.clients[client].generation != generation {
            return;
        }
        let life = self.servers[n].life;
        let Some(pending) = &self.clients[client].pending else { return };
        let Some(meta) = meta else { return };
        let oracle = &mut self.oracle;
        let (report, action) = (&mut oracle.report, pending.asked.action);
        let indexes = (view.snapshot.index(), meta.index);
        oracle.kv.on_rendered(report, (n, life), action, indexes);
        let Some(pending) = &self.clients[client].pending else { return };
        oracle.kv.on_shown(report, &pending.asked, view.snapshot.index());
        oracle.last_contact.on_rendered(report, n, (view, at), &meta);
    }

    /// An answer was rendered for all clients that wait for it.
    fn rendered(&mut self, n: usize, view: &View, at: Instant, job: RenderJob) {
        match job.run(view, at, &self.servers[n].answers) {
            Rendered::Unchanged(index) => {
                let ids = job.ids;
                self.step(n, |_, node, local| node.handle(local, Input::Unchanged { ids, index }));
            }
            Rendered::Answer(answer) => {
                let response = Response::from(answer);
                let local = self.servers[n].clock.local(self.now);
                self.oracle.on_rendered(view.snapshot.index(), &job.query, &response);
                for id in &job.ids {
                    let sender = self.servers[n].connections.get(id);
                    if let Some(Sender::Client(client, generation)) = sender.copied() {
                        self.rendered_for(n, (client, generation), (view, at), response.meta);
                    }
                    self.reply(n, local, *id, Ok(response.clone()));
                }
                self.step(n, |_, node, local| node.handle(local, Input::Rendered(job.ids)));
            }
        }
    }

    /// A server sends the result of a request to its sender.
    fn reply(&mut self, n: usize, local: Instant, id: RequestId, result: Result<Response, Error>) {
        let (client, generation) = match self.servers[n].connections.remove(&id) {
            Some(Sender::Client(client, generation)) => (client, generation),
            Some(Sender::Agent(call, _)) => {
                return self.respond_to_call(n, call, rpc::Reply::to_forward(result));
            }
            None => return,
        };
        let response = result.unwrap_or_else(Response::from);
        if self.clients[client].generation == generation && self.clients[client].pending.is_some() {
            let index = response.meta.map(|it| it.index);
            let report = &mut self.oracle.report;
            self.oracle.wakeup.on_answer(report, (client, n), local, index);
        }
        self.respond(client, generation, response);
    }

    /// Where the instances of a service are, over DNS: their ports, as text.
    fn resolve(&mut self, n: usize, view: &View, service: &str) -> Response {
        let config = dns::Config { udp_answer_limit: 0, ..dns::Config::new("dc1") };
        let name = format!("{service}.service.consul.");
        let asker = Asker::default();
        let (kind, answers_max) = (RecordKind::Srv, usize::MAX);
        let question = Question { name: &name, kind, answers_max, asker: &asker, found: None };
        let rng = &mut Rng::new(self.now.0 ^ n as u64);
        let answer =
            dns::answer(&question, view.snapshot.all(), &view.coordinates, &config, 0, rng);
        let port = |it: &Record| {
            if let RecordData::Srv { port, .. } = it.data { Some(port) } else { None }
        };
        let ports: Vec<u16> = answer.answers.iter().filter_map(port).collect();
        self.oracle.on_resolved(view.snapshot.index(), service, &ports);
        Response::text(200, format!("{ports:?}"))
    }

    pub(super) fn respond(&mut self, client: usize, generation: u32, response: Response) {
        let reply = Reply::Response(Box::new(response));
        let delay = self.distance(client, generation, 1);
        self.after(delay, Event::Answer { client, generation, reply });
    }

    /// How long a request or its answer is on its way.
    fn distance(&self, client: usize, generation: u32, way: u64) -> Duration {
        let subject = [CLIENT, client as u64, u64::from(generation), way];
        let mut dice = SeededChoice::about(self.plan.seed, &subject);
        let latency_max = self.plan.knobs.latency_max.min(Duration::from_millis(20));
        Duration::from_micros(50) + dice.up_to(latency_max)
    }

    /// A client begins the next thing in its script, some time from now.
    pub(super) fn schedule_next(&mut self, client: usize) {
        let (next, generation) = (self.clients[client].next(), self.clients[client].generation);
        if let Some(op) = next {
            self.after(op.gap, Event::Wake { client, generation });
        }
    }

    /// A client asks.
    pub(super) fn wake(&mut self, client: usize, generation: u32) {
        if self.clients[client].generation != generation || self.clients[client].pending.is_some() {
            return;
        }
        let Some(op) = self.clients[client].next() else { return };
        let leader = self.leader();
        let server = match op.server {
            Some(place) => place as usize % self.slot_count(),
            None => leader.unwrap_or_else(|| self.somebody(op.serial as usize)),
        };
        if matches!(op.action, Action::Local(Local::Leave)) && server < self.servers.len() {
            // Servers stay: who leads, and who is still there, others look into.
            self.clients[client].skip();
            return self.schedule_next(client);
        }
        let forwarded = self.servers.len() <= server;
        let life = self.life_of(server);
        let floor = self.oracle.kv.floor();
        let now = self.now;
        let to = (server, life, forwarded);
        let pending = self.clients[client].begin(now, client, op, to, floor);
        let (action, known) = (pending.asked.action, pending.asked.known);
        self.oracle.entropy.on_asked(&pending.asked);
        let generation = self.clients[client].generation;
        self.note(Place::Client(client), "ask", (server as u64) << 32 | known, || {
            format!("{}: {} {:?} {known}", Place::Server(server), action.name(), action.subject())
        });
        let delay = self.distance(client, generation, 0);
        self.after(delay, Event::Request { server, client, generation });
        let patience = client::patience(action);
        self.after(patience, Event::Impatient { client, generation });
    }

    /// A server to ask when nobody leads: once some are put right, one of those.
    fn somebody(&self, n: usize) -> usize {
        if self.core.is_empty() { n % self.servers.len() } else { self.core[n % self.core.len()] }
    }

    pub(super) fn life_of(&self, place: usize) -> u32 {
        self.agent_at(place).map_or_else(|| self.servers[place].life, |it| it.life)
    }

    /// A client goes away. What it asked for may still happen.
    pub(super) fn lose_patience(&mut self, client: usize, generation: u32) {
        let it = &self.clients[client];
        if it.generation != generation || it.pending.is_none() {
            return;
        }
        if let Some(pending) = &it.pending {
            let (server, life, id) = (pending.asked.server, pending.asked.life, pending.id);
            let forwarded = pending.asked.forwarded;
            if !forwarded
                && self.servers[server].life == life
                && self.servers[server].node.is_some()
            {
                let local = self.servers[server].clock.local(self.now);
                let report = &mut self.oracle.report;
                self.oracle.wakeup.on_answer(report, (client, server), local, None);
            }
            if let Some(id) = id {
                let delay = self.distance(client, generation, 2);
                self.after(delay, Event::Gone { server, life, id });
            }
        }
        self.note(Place::Client(client), "leave", 0, String::new);
        self.finish(client, false, Answered::default(), None);
    }

    /// A server notices that a client is gone.
    pub(super) fn gone(&mut self, n: usize, life: u32, id: RequestId) {
        let server = &mut self.servers[n];
        if server.life == life && server.connections.remove(&id).is_some() {
            self.step(n, |_, node, local| node.handle(local, Input::Cancel(id)));
        }
    }

    /// A client is answered.
    pub(super) fn answer(&mut self, client: usize, generation: u32, reply: Reply) {
        let it = &self.clients[client];
        if it.generation != generation {
            return;
        }
        let Some(pending) = &it.pending else { return };
        let asked = pending.asked.clone();
        let mut seen = None;
        let (status, answered) = match reply {
            Reply::Refused => {
                let outcome = crate::oracle::Outcome::Refused;
                (1, Answered { outcome, ..Answered::default() })
            }
            Reply::Reset => (2, Answered::default()),
            Reply::Response(response) => {
                seen = shown(asked.action, &response);
                self.oracle.on_told(&asked, &response);
                let oracle = &mut self.oracle;
                let (report, truth) = (&mut oracle.report, &oracle.truth);
                let answered = oracle.kv.on_answer(report, truth, &asked, &response);
                (u64::from(response.status), answered)
            }
        };
        let payload = answered.index.unwrap_or(0) << 16 | status;
        self.note(Place::Client(client), "told", payload, || {
            format!("{status} {:?} {:?}", asked.action.name(), answered)
        });
        self.finish(client, true, answered, seen);
    }

    fn finish(&mut self, client: usize, returned: bool, answered: Answered, seen: Option<String>) {
        self.clients[client].end(self.now, returned, answered, seen);
        if client + 1 == self.clients.len() {
            self.probed(answered);
        }
        self.schedule_next(client);
    }
}

/// The value that an answer shows, in base64, if it is about one key.
fn shown(action: Action, response: &Response) -> Option<String> {
    if !matches!(action, Action::Get(..)) {
        return None;
    }
    let body = std::str::from_utf8(&response.body).ok()?;
    let (_, rest) = body.split_once("\"Value\":\"")?;
    Some(rest.split('"').next()?.to_owned())
}

/// How long a health check may take.
const CHECK_MAX: Duration = Duration::from_millis(2);

/// What a timer may be late.
const TIMER_SLACK: Duration = Duration::from_millis(100);

/// What decisions are about.
const TASK: u64 = 5;
const CLIENT: u64 = 6;
