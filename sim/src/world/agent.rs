//! A client agent: it has no log and no state, so its shell is a smaller one than a
//! [server](super::node)'s.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use bytes::Bytes;
use tribune_api::dns::{self, ForwardedQuestion};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::id::NodeId;
use tribune_base::time::{Duration, Instant};
use tribune_core::rpc::{Forward, Recipient, Request, RpcError};
use tribune_core::{
    Agent as Core, Answer, Call, Config, Input, Output, PoolKind, Reply as CoreReply, RequestId,
    Restored, Step, Uncached, request,
};
use tribune_local::{CheckOutcome, PersistedFile};
use tribune_state::Status;

use super::call::Arrived;
use super::node::{config, gossip_address, node_id, server_id};
use super::serve::Done;
use super::{Event, RESET, World};
use crate::choice::SeededChoice;
use crate::client::{Http, Reply};
use crate::plan::Plan as Wanted;
use crate::time::{Clock, SimTime};
use crate::trace::Place;
use crate::workload::{Action, Look};

/// One client agent, and what it has on its disk.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(super) name: String,
    pub(super) id: NodeId,
    /// `None` while it is down.
    pub(super) core: Option<Box<Core>>,
    /// Tells this incarnation from earlier ones.
    pub(super) life: u32,
    pub(super) clock: Clock,
    /// Where it is now: it may come back with another address.
    pub(super) network: u8,
    /// Its registrations, and when each was written.
    files: BTreeMap<String, (Bytes, SimTime)>,
    /// Who is to be answered.
    connections: BTreeMap<RequestId, (usize, u32)>,
    next_request: u64,
    /// What tasks of the shell are numbered by.
    tasks: u64,
    /// The attempt to join that is under way.
    joining: Option<RequestId>,
    /// Whether it has joined anybody that may be there still.
    joined: bool,
    timer: (SimTime, u64),
    overdue: u32,
    pub(super) paused: bool,
    pub(super) held: Vec<Event>,
}

impl Agent {
    /// The agent at a place. `name` is its name.
    pub(super) fn new(place: usize, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            id: node_id(place),
            core: None,
            life: 0,
            clock: Clock::start(SimTime::default(), 1_000),
            network: 0,
            files: BTreeMap::new(),
            connections: BTreeMap::new(),
            next_request: 0,
            tasks: 0,
            joining: None,
            joined: false,
            timer: (SimTime::NEVER, 0),
            overdue: 0,
            paused: false,
            held: Vec::new(),
        }
    }

    /// Whether it runs, and does not stand still.
    pub(super) const fn is_well(&self) -> bool {
        self.core.is_some() && !self.paused
    }

    fn request(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }
}

/// The names of a plan's client agents.
pub(super) fn names(plan: &Wanted) -> Vec<String> {
    let name = |n: usize| {
        let twin = plan.twins && n + 1 == plan.agents;
        format!("a{}", if twin { 1 } else { n + 1 })
    };
    (0..plan.agents).map(name).collect()
}

impl World {
    /// The client agent at a place; `None` if that is a server's.
    pub(super) fn agent_at(&self, place: usize) -> Option<&Agent> {
        self.agents.get(place.checked_sub(self.servers.len())?)
    }

    fn agent(&mut self, place: usize) -> &mut Agent {
        let servers = self.servers.len();
        &mut self.agents[place - servers]
    }

    /// How many servers and client agents there are.
    pub(super) const fn slot_count(&self) -> usize {
        self.servers.len() + self.agents.len()
    }

    /// A client agent starts, with what it had registered, and looks for the others.
    pub(super) fn start_agent(&mut self, place: usize) {
        let (now, plan) = (self.now, self.plan.clone());
        let agent = self.agent(place);
        agent.life += 1;
        agent.clock = Clock::start(now, 1_000);
        (agent.joining, agent.joined) = (None, false);
        agent.timer.0 = SimTime::NEVER;
        let subject = [AGENT, place as u64, u64::from(agent.life)];
        let mut dice = SeededChoice::about(plan.seed, &subject);
        if 1 < agent.life && dice.permille(MOVES) {
            agent.network ^= 1;
        }
        let files = agent.files.iter().map(|(name, (bytes, at))| PersistedFile {
            name: name.clone(),
            bytes: bytes.clone(),
            age: now.since(*at),
        });
        let restored = Restored { files: files.collect(), ..Restored::default() };
        let config = Config { server: false, ..config(place, agent.network, &agent.name, &plan) };
        let client = Core::new(config, restored, dice.draw(), Instant::START);
        agent.core = Some(Box::new(client));
        let life = agent.life;
        let servers = self.servers.len();
        if let Some(core) = self.agents.get(place - servers).and_then(|it| it.core.as_deref()) {
            self.oracle.entropy.on_kept(&mut self.oracle.report, place, core.local());
        }
        self.note(Place::Server(place), "start", u64::from(life), || format!("life {life}"));
        self.step_agent(place, |_, _, _| {});
        self.after(JOIN_GAP, Event::Join { place, life });
    }

    /// It has not joined yet, or not successfully: try. Or it has, and sees whether anybody is left.
    pub(super) fn join(&mut self, place: usize, life: u32) {
        let servers = self.servers.len();
        let agent = self.agent(place);
        if agent.life != life || agent.core.is_none() {
            return;
        }
        let (id, pool) = (agent.request(), PoolKind::Lan);
        agent.joining = Some(id);
        let call = if agent.joined {
            Call::Alone { pool }
        } else {
            Call::Join { pool, addrs: (0..servers).map(gossip_address).collect() }
        };
        self.step_agent(place, |_, core, local| {
            core.handle(local, Input::Request { id, call, wait_max: None });
        });
    }

    /// What became of that.
    fn joined(&mut self, place: usize, result: &Result<CoreReply, Error>) {
        let agent = self.agent(place);
        let (life, asked) = (agent.life, agent.joined);
        agent.joined = !matches!(result, Ok(CoreReply::Alone(true)) | Err(_));
        let pause = match (asked, agent.joined) {
            (_, true) => JOIN_INTERVAL,
            (true, false) => Duration::ZERO,
            (false, false) => JOIN_RETRY,
        };
        self.after(pause, Event::Join { place, life });
    }

    /// A client agent is killed, or stops: what it has not written down is lost.
    pub(super) fn crash_agent(&mut self, place: usize) {
        let agent = self.agent(place);
        if agent.core.take().is_none() {
            return;
        }
        agent.paused = false;
        agent.held.clear();
        let broken = std::mem::take(&mut agent.connections);
        for (client, generation) in broken.into_values() {
            self.after(RESET, Event::Answer { client, generation, reply: Reply::Reset });
        }
        self.close_connections(place);
        self.crashes += 1;
        self.note(Place::Server(place), "crash", 0, String::new);
    }

    /// Feed a client agent, and have what it wants done. Nothing happens at one that is down.
    pub(super) fn step_agent(
        &mut self,
        place: usize,
        feed: impl FnOnce(&mut Self, &mut Core, Instant),
    ) {
        let now = self.now;
        let agent = self.agent(place);
        let Some(mut core) = agent.core.take() else { return };
        let local = agent.clock.local(now);
        if core.poll_timeout() <= local {
            core.handle_timeout(local);
        }
        feed(self, &mut core, local);
        let mut outputs = std::mem::take(&mut self.outputs);
        while let Some(output) = core.poll_output() {
            outputs.push(output);
        }
        self.set_agent_timer(place, &core);
        self.agent(place).core = Some(core);
        let stops = outputs.iter().any(|it| matches!(it, Output::Stop));
        for output in outputs.drain(..) {
            self.perform_for_agent(place, output);
        }
        self.outputs = outputs;
        if stops {
            self.stop_agent(place);
        }
    }

    /// It has left for good; some time later somebody starts it again.
    fn stop_agent(&mut self, place: usize) {
        self.crash_agent(place);
        let life = self.agent(place).life;
        let subject = [STOP, place as u64, u64::from(life)];
        let down = SeededChoice::about(self.plan.seed, &subject).up_to(STOPPED_MAX);
        self.after(down, Event::Restart { place, life });
    }

    /// Somebody starts it again.
    pub(super) fn restart_agent(&mut self, place: usize, life: u32) {
        let agent = self.agent(place);
        if agent.life == life && agent.core.is_none() {
            self.start_agent(place);
        }
    }

    fn perform_for_agent(&mut self, place: usize, output: Output) {
        let max = self.plan.knobs.disk_max;
        match output {
            Output::Call { to, id, wait, call } => {
                let agent = self.agent(place);
                let who = (agent.name.clone(), agent.id);
                self.oracle.entropy.on_call(&mut self.oracle.report, place, (&who.0, who.1), &call);
                self.call(place, &to, id, wait, call);
            }
            Output::CancelCall { id, .. } => self.cancel_call(place, id),
            Output::Respond { to, result } => self.respond_to_call(place, to, result),
            Output::Packet { pool: PoolKind::Lan, to, bytes } => {
                self.send_packet(place, &to.ip().to_string(), &bytes);
            }
            Output::Reply { id, result } => {
                let agent = self.agent(place);
                if agent.joining == Some(id) {
                    self.joined(place, &result);
                } else if let Some((client, generation)) = agent.connections.remove(&id) {
                    let response = result.map_or_else(Response::from, |it| Answer::from(it).into());
                    self.respond(client, generation, response);
                }
            }
            Output::RunCheck { run, .. } => {
                let outcome = self.probe_outcome(place);
                self.task_of_agent(place, Done::Checked { run, outcome }, CHECK_MAX);
            }
            Output::Save { seq, writes } => {
                self.task_of_agent(place, Done::Saved { seq, writes }, max);
            }
            Output::Persist(_)
            | Output::Send { .. }
            | Output::Render(_)
            | Output::SaveSnapshot { .. }
            | Output::ReadSnapshot { .. }
            | Output::WriteSnapshot { .. }
            | Output::InstallSnapshot(_)
            | Output::ForgetLog { .. }
            | Output::Packet { pool: PoolKind::Wan, .. }
            | Output::Keys { .. }
            | Output::Recovered => unreachable!("a client agent has no state: {output:?}"),
            Output::StopCheck { .. } | Output::Event(_) | Output::Stop => {}
        }
    }

    fn task_of_agent(&mut self, place: usize, done: Done, max: Duration) {
        let agent = self.agent(place);
        agent.tasks += 1;
        let life = agent.life;
        let subject = [TASK, place as u64, u64::from(life), agent.tasks];
        let delay = SeededChoice::about(self.plan.seed, &subject).up_to(max);
        self.after(delay, Event::Done { server: place, life, done: Box::new(done) });
    }

    /// What a check finds at an agent now. It is not another each time: services are well for a while,
    /// and then are not.
    pub(super) fn probe_outcome(&self, place: usize) -> CheckOutcome {
        let subject = [PROBE, place as u64, self.now.0 / MOOD.as_nanos() as u64];
        let mut dice = SeededChoice::about(self.plan.seed, &subject);
        let healed = self.oracle.liveness.healed.is_some();
        let status = match dice.below(5) {
            0 if !healed => Status::Critical,
            1 if !healed => Status::Warning,
            _ => Status::Passing,
        };
        CheckOutcome { status, output: String::new() }
    }

    /// A task of a client agent's shell is done.
    pub(super) fn done_for_agent(&mut self, place: usize, life: u32, done: Done) {
        let now = self.now;
        let agent = self.agent(place);
        if agent.life != life || agent.core.is_none() {
            return;
        }
        let input = if let Done::Saved { seq, writes } = done {
            for (name, content) in writes {
                match content {
                    Some(content) => _ = agent.files.insert(name, (content, now)),
                    None => _ = agent.files.remove(&name),
                }
            }
            Input::Saved(seq)
        } else if let Done::Checked { run, outcome } = done {
            Input::Checked { run, outcome }
        } else {
            unreachable!("a client agent has no such task: {done:?}")
        };
        self.step_agent(place, |_, core, local| core.handle(local, input));
    }

    /// Something arrives at a client agent.
    pub(super) fn take_in_at_agent(
        &mut self,
        place: usize,
        core: &mut Core,
        local: Instant,
        event: Event,
    ) {
        if let Event::Request { client, generation, .. } = event {
            return self.take_request_at_agent(place, core, local, (client, generation));
        }
        if let Event::Packet { from, packet, .. } = event {
            let from = self.gossip_address_of(from);
            return core.handle(local, Input::Packet { pool: PoolKind::Lan, from, packet });
        }
        if let Event::Deliver { from, message, .. } = event {
            return core.handle(local, Input::Message { from: server_id(from), message: *message });
        }
        match self.input_of_call(place, event) {
            Some(Arrived::Input(input)) => core.handle(local, input),
            Some(Arrived::Forward { id, .. }) => {
                self.respond_to_call(place, id, Err(RpcError::Denied));
            }
            None => {}
        }
    }

    /// A client agent receives the request of a client.
    fn take_request_at_agent(
        &mut self,
        place: usize,
        core: &mut Core,
        local: Instant,
        (client, generation): (usize, u32),
    ) {
        if self.clients[client].generation != generation {
            return;
        }
        let life = self.agent(place).life;
        let Some(pending) = &mut self.clients[client].pending else { return };
        pending.asked.life = life;
        let step = if let Action::Look(Look::Dns(_), ..) = pending.asked.action {
            let question = ForwardedQuestion {
                packet: Bytes::from_static(pending.asked.action.subject().as_bytes()),
                tcp: false,
                client: Ipv4Addr::LOCALHOST.into(),
                node: String::new(),
                zone: dns::Config::new(""),
                translate_wan_addrs: false,
            };
            let (request, recipient) = (Request::Dns(Box::new(question)), Recipient::AnyServer);
            let forward = Forward { request, recipient };
            Step::Submit(Call::Forward { forward, wait: Duration::ZERO })
        } else {
            let http = Http::of(&pending.asked);
            let new_id = || unreachable!("a client agent creates no rows");
            request::step(&http.request(), None, &core.view(), local, &Uncached, new_id)
        };
        match step {
            Step::Done(answer) => self.respond(client, generation, answer.into()),
            Step::Submit(call) => {
                self.ask_agent(place, core, local, (client, generation), call);
            }
            step @ Step::Join { .. } => {
                unreachable!("no client asks for {step:?}")
            }
        }
    }

    fn ask_agent(
        &mut self,
        place: usize,
        core: &mut Core,
        local: Instant,
        asker: (usize, u32),
        call: Call,
    ) {
        let agent = self.agent(place);
        let id = agent.request();
        agent.connections.insert(id, asker);
        if let Some(pending) = &mut self.clients[asker.0].pending {
            pending.id = Some(id);
        }
        core.handle(local, Input::Request { id, call, wait_max: None });
    }

    /// A client agent notices that a client is gone.
    pub(super) fn gone_at_agent(&mut self, place: usize, life: u32, id: RequestId) {
        let agent = self.agent(place);
        if agent.life == life && agent.connections.remove(&id).is_some() {
            self.step_agent(place, |_, core, local| core.handle(local, Input::Cancel(id)));
        }
    }

    /// A client agent's deadline has come.
    pub(super) fn ring_agent(&mut self, place: usize, generation: u64) {
        let timer = &mut self.agent(place).timer;
        if timer.1 != generation {
            return;
        }
        timer.0 = SimTime::NEVER;
        self.step_agent(place, |_, _, _| {});
    }

    fn set_agent_timer(&mut self, place: usize, core: &Core) {
        let now = self.now;
        let agent = self.agent(place);
        let at = agent.clock.global(core.poll_timeout());
        agent.overdue = if at <= now { agent.overdue + 1 } else { 0 };
        let overdue = agent.overdue;
        let at = at.max(SimTime(now.0 + 1_000));
        if at < agent.timer.0 && at != SimTime::NEVER {
            agent.timer = (at, agent.timer.1 + 1);
            let generation = agent.timer.1;
            self.heap.push(at, Event::Timer { server: place, generation });
        }
        self.oracle.report.require(overdue < super::node::OVERDUE_MAX, "DL-1", || {
            format!("the agent at {place} has a deadline that nothing moves")
        });
    }

    /// A client agent goes on: its deadlines first, then everything that waits.
    pub(super) fn resume_agent(&mut self, place: usize) {
        if !std::mem::take(&mut self.agent(place).paused) {
            return;
        }
        self.agent(place).timer.0 = SimTime::NEVER;
        self.step_agent(place, |_, _, _| {});
        for event in std::mem::take(&mut self.agent(place).held) {
            self.heap.push(self.now, event);
        }
    }
}

/// When an agent looks for the others after it has started, and again if there was nobody.
const JOIN_GAP: Duration = Duration::from_millis(20);
const JOIN_RETRY: Duration = Duration::from_secs(2);

/// How often an agent sees whether anybody is left: `retry_interval`.
const JOIN_INTERVAL: Duration = Duration::from_secs(30);

/// Agents that come back with another address, out of a thousand.
const MOVES: u64 = 250;

/// How long an agent stays away at most that has left.
const STOPPED_MAX: Duration = Duration::from_secs(15);

/// How long a health check may take.
const CHECK_MAX: Duration = Duration::from_millis(2);

/// How long services are as they are.
const MOOD: Duration = Duration::from_secs(3);

/// What decisions are about.
const AGENT: u64 = 7;
const STOP: u64 = 8;
const PROBE: u64 = 9;
const TASK: u64 = 11;
