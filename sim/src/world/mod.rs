//! Level A: a simulation of whole clusters, driven by one queue of events that skips idle time. It has
//! no runtime, sockets or threads. Each server is a [`Node`](tribune_core::Node) with a model of its
//! shell.
//!
//! ```text
//!   plan ──> [ heap ] ──> event ──> server: node + shell ──> outputs ──> [ net ], [ disk ], clients
//!               ^                        │                                      │
//!               └────────────────────────│──────────────────────────────────────┘
//!                                        v
//!                                   [ oracles ]  see every step, message and disk
//! ```
//!
//! The model of the shell works like [`tribune_io::driver`]. It handles timers before messages, writes
//! the log before all other outputs, and publishes the view before it sends replies. Reads are evaluated
//! by the same function as in production, and equal queries share one rendering.

mod agent;
mod call;
pub(crate) mod disk;
mod fault;
pub(crate) mod heap;
mod net;
mod node;
mod serve;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use bytes::Bytes;
use tribune_base::time::Duration;
use tribune_core::rpc::{self, IncomingId, RpcError};
use tribune_core::{Input, Output, Wire};

use self::agent::Agent;
use self::disk::Disk;
use self::heap::Heap;
use self::net::Network;
use self::node::Server;
use crate::client::{Client, Record, Reply};
use crate::oracle::{Liveness, Oracle, Violation};
use crate::plan::Plan;
use crate::time::SimTime;
use crate::trace::{Line, Place, Trace};

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The first violation, if there was one.
    pub violation: Option<Violation>,
    /// A hash of the trace. Runs of the same plan have the same hash.
    pub hash: u64,
    /// The hash after every 4,096 events.
    pub checkpoints: Vec<u64>,
    /// The number of events.
    pub events: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// The number of answered reads.
    pub read: u64,
    /// The number of committed entries.
    pub committed: u64,
    /// The number of crashes.
    pub crashes: u64,
    /// How the cluster recovered after all faults were healed.
    pub liveness: Liveness,
    /// The requests of all clients, with their outcomes.
    pub history: Vec<Record>,
    /// The lines of the trace, if they were kept.
    pub lines: Vec<Line>,
    /// The number of agents (servers and client agents) and the number of clients.
    pub slots: (usize, usize),
}

/// Runs a plan until the cluster has recovered from all faults, or until the first violation. `keep`
/// says whether to keep the lines of the trace.
pub fn run(plan: &Plan, keep: bool) -> Outcome {
    let mut world = World::new(plan, keep);
    catch_panic(|| world.run()).unwrap_or_else(|(location, message)| {
        let id = message.split_once(": ").map_or("", |(id, _)| id);
        let id = if id.starts_with("WA-") { id.to_owned() } else { format!("panic {location}") };
        world.oracle.report.require(false, &id, || message);
    });
    world.outcome()
}

/// A simulated cluster with its clients. Its agents are numbered: first the servers, then the client
/// agents.
pub(crate) struct World {
    plan: Plan,
    now: SimTime,
    heap: Heap<Event>,
    net: Network,
    servers: Vec<Server>,
    /// The disks of the servers, in the same order.
    disks: Vec<Disk>,
    /// The client agents.
    agents: Vec<Agent>,
    clients: Vec<Client>,
    /// Calls between agents that have no response yet, with the number of the called agent.
    calls: BTreeMap<IncomingId, usize>,
    oracle: Oracle,
    trace: Trace,
    /// The numbers of the agents whose faults were healed at the end of the plan. Empty before that.
    core: Vec<usize>,
    crashes: u64,
    /// The number of consecutive events at the current time.
    events_at_now: u32,
    /// An empty buffer for the outputs of an agent, which is reused in each step.
    outputs: Vec<Output>,
}

/// An event in the queue.
#[derive(Debug)]
pub(crate) enum Event {
    /// A message arrives.
    Deliver { from: usize, to: usize, sent: SimTime, message: Box<Wire> },
    /// A call arrives.
    Call {
        from: usize,
        to: usize,
        sent: SimTime,
        id: IncomingId,
        wait: Duration,
        call: Box<rpc::Call>,
    },
    /// The result of a call arrives.
    Response {
        from: usize,
        to: usize,
        sent: SimTime,
        id: IncomingId,
        result: Box<Result<rpc::Reply, RpcError>>,
    },
    /// An agent learns that the result of a call is no longer needed.
    CancelCall { from: usize, to: usize, id: IncomingId },
    /// A gossip packet arrives.
    Packet { from: usize, to: usize, packet: Bytes },
    /// The timer of an agent fires. It is ignored if the timer was set again since.
    Timer { server: usize, generation: u64 },
    /// A flush of the log ends, unless it has ended before.
    Flushed { server: usize, life: u32, flush: u64 },
    /// A task of an agent's shell is complete.
    Done { server: usize, life: u32, done: Box<serve::Done> },
    /// The request of a client arrives at an agent.
    Request { server: usize, client: usize, generation: u32 },
    /// An agent notices that a client has closed its connection.
    Gone { server: usize, life: u32, id: tribune_core::RequestId },
    /// A client learns the outcome of its request.
    Answer { client: usize, generation: u32, reply: Reply },
    /// A client sends the next request of its script.
    Wake { client: usize, generation: u32 },
    /// A client stops waiting for a response.
    Impatient { client: usize, generation: u32 },
    /// A client agent joins the gossip pool, or checks whether it is alone there.
    Join { place: usize, life: u32 },
    /// A client agent that left the cluster starts again.
    Restart { place: usize, life: u32 },
    /// An agent gets an input about one of its connections.
    Connection { place: usize, life: u32, input: Box<Input> },
    /// A fault of the plan begins.
    Fault { item: usize },
    /// A fault ends.
    End { item: usize, what: fault::Ending },
    /// All remaining faults are healed.
    Heal,
    /// The simulator checks whether the cluster has recovered.
    CheckRecovery,
}

impl World {
    fn new(plan: &Plan, keep: bool) -> Self {
        let servers = plan.servers;
        let agents = agent::names(plan);
        let mut nodes: Vec<_> =
            (1..=servers).map(|it| format!("n{it}")).chain(agents.iter().cloned()).collect();
        nodes.push(crate::workload::OUTSIDE.to_owned());
        let mut scripts = plan.scripts.clone();
        // The last client sends requests only after the faults are healed, to test the recovery.
        scripts.push(crate::workload::Script::default());
        Self {
            now: SimTime::default(),
            heap: Heap::new(),
            net: Network::new(plan.seed, servers + plan.agents),
            servers: (0..servers).map(|it| Server::new(it, plan)).collect(),
            disks: (0..servers).map(|_| node::first_disk(servers)).collect(),
            agents: (servers..).zip(&agents).map(|(n, name)| Agent::new(n, name)).collect(),
            clients: scripts.into_iter().map(Client::new).collect(),
            calls: BTreeMap::new(),
            oracle: Oracle::new(servers, &nodes, &plan.knobs),
            trace: Trace::new(keep),
            core: Vec::new(),
            crashes: 0,
            events_at_now: 0,
            outputs: Vec::new(),
            plan: plan.clone(),
        }
    }

    fn run(&mut self) {
        for server in 0..self.servers.len() {
            self.start(server);
        }
        for place in self.servers.len()..self.slot_count() {
            self.start_agent(place);
        }
        for client in 0..self.clients.len() {
            self.schedule_next(client);
        }
        for (item, SimTime(at)) in self.plan.items.iter().map(|it| it.at).enumerate() {
            self.heap.push(SimTime(at), Event::Fault { item });
        }
        self.heap.push(self.plan.heal_at, Event::Heal);
        while self.oracle.report.first.is_none()
            && !self.oracle.liveness.is_over()
            && let Some((at, event)) = self.heap.pop()
        {
            self.events_at_now = if self.now == at { self.events_at_now + 1 } else { 0 };
            assert!(self.events_at_now < EVENTS_AT_ONCE_MAX, "endless loop of events: {event:?}");
            self.now = at;
            self.oracle.report.now = at;
            self.dispatch(event);
        }
    }

    fn dispatch(&mut self, event: Event) {
        if let Some(place) = self.paused_receiver(&event) {
            let servers = self.servers.len();
            match place.checked_sub(servers) {
                Some(agent) => self.agents[agent].held.push(event),
                None => self.servers[place].held.push(event),
            }
            return;
        }
        let client_agent = |place: usize| self.servers.len() <= place;
        match event {
            Event::Timer { server, generation } if client_agent(server) => {
                self.ring_agent(server, generation);
            }
            Event::Done { server, life, done } if client_agent(server) => {
                self.done_for_agent(server, life, *done);
            }
            Event::Gone { server, life, id } if client_agent(server) => {
                self.gone_at_agent(server, life, id);
            }
            Event::Join { place, life } => self.join(place, life),
            Event::Restart { place, life } => self.restart_agent(place, life),
            Event::Connection { place, life, input } => {
                self.on_connection(place, life, *input);
            }
            Event::Deliver { .. }
            | Event::Call { .. }
            | Event::Response { .. }
            | Event::CancelCall { .. }
            | Event::Packet { .. }
            | Event::Request { .. } => self.arrive(event),
            Event::Timer { server, generation } => self.ring(server, generation),
            Event::Flushed { server, life, flush } => self.flushed(server, life, flush),
            Event::Done { server, life, done } => self.done(server, life, *done),
            Event::Gone { server, life, id } => self.gone(server, life, id),
            Event::Answer { client, generation, reply } => self.answer(client, generation, reply),
            Event::Wake { client, generation } => self.wake(client, generation),
            Event::Impatient { client, generation } => self.lose_patience(client, generation),
            Event::Fault { item } => self.begin_fault(item),
            Event::End { item, what } => self.end_fault(item, what),
            Event::Heal => self.heal(),
            Event::CheckRecovery => self.check_recovery(),
        }
    }

    /// Returns the agent that an event is for, if that agent is paused. The event then waits until the
    /// agent resumes.
    fn paused_receiver(&self, event: &Event) -> Option<usize> {
        let server = match event {
            Event::Deliver { to: server, .. }
            | Event::Call { to: server, .. }
            | Event::Response { to: server, .. }
            | Event::CancelCall { to: server, .. }
            | Event::Packet { to: server, .. }
            | Event::Timer { server, .. }
            | Event::Flushed { server, .. }
            | Event::Done { server, .. }
            | Event::Request { server, .. }
            | Event::Gone { server, .. }
            | Event::Join { place: server, .. }
            | Event::Connection { place: server, .. } => *server,
            Event::Answer { .. }
            | Event::Restart { .. }
            | Event::Wake { .. }
            | Event::Impatient { .. }
            | Event::Fault { .. }
            | Event::End { .. }
            | Event::Heal
            | Event::CheckRecovery => return None,
        };
        let paused = match self.agent_at(server) {
            Some(agent) => agent.paused,
            None => self.servers[server].paused,
        };
        paused.then_some(server)
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.heap.push(self.now + delay, event);
    }

    fn note(
        &mut self,
        place: Place,
        kind: &'static str,
        payload: u64,
        text: impl FnOnce() -> String,
    ) {
        self.trace.note(self.now, place, kind, payload, text);
    }

    fn outcome(self) -> Outcome {
        let slots = (self.slot_count(), self.clients.len());
        let mut history: Vec<_> = Vec::new();
        for client in self.clients {
            history.extend(client.history);
            history.extend(client.pending.map(|it| Record {
                asked: it.asked,
                invoked: it.invoked,
                returned: None,
                answered: crate::oracle::Answered::default(),
                seen: None,
            }));
        }
        Outcome {
            violation: self.oracle.report.first,
            hash: self.trace.hash(),
            checkpoints: self.trace.checkpoints().to_vec(),
            events: self.heap.count(),
            simulated: Duration::from_nanos(self.now.0),
            acknowledged: self.oracle.kv.acknowledged,
            read: self.oracle.kv.read,
            committed: self.oracle.truth.len() as u64 - 1,
            crashes: self.crashes,
            liveness: self.oracle.liveness,
            history,
            lines: self.trace.lines().to_vec(),
            slots,
        }
    }
}

/// How long it takes until a peer notices a closed port or connection.
const RESET: Duration = Duration::from_millis(1);

/// The maximum number of consecutive events at the same time. More of them indicate an endless loop.
const EVENTS_AT_ONCE_MAX: u32 = 100_000;

thread_local! {
    /// The location and the message of the last panic of this thread. The outer `Option` is `None` outside
    /// of [`catch_panic`].
    static CAUGHT: RefCell<Option<Option<(String, String)>>> = const { RefCell::new(None) };
}

/// Calls `act`. If it panics, returns the location and the message of the panic without printing them.
fn catch_panic<T>(act: impl FnOnce() -> T) -> Result<T, (String, String)> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let is_caught = CAUGHT.with_borrow_mut(|caught| {
                let Some(slot) = caught else { return false };
                let location = info.location().map_or_else(String::new, |it| {
                    // Omit the path of the checkout, so that all machines report the same location.
                    let file =
                        it.file().rsplit_once("/core/").map_or_else(|| it.file(), |(_, it)| it);
                    format!("{file}:{}", it.line())
                });
                let payload = info.payload();
                let text = payload.downcast_ref::<&str>().map(|it| (*it).to_owned());
                let text = text.or_else(|| payload.downcast_ref::<String>().cloned());
                *slot = Some((location, text.unwrap_or_default()));
                true
            });
            if !is_caught {
                before(info);
            }
        }));
    });
    CAUGHT.set(Some(None));
    let result = panic::catch_unwind(AssertUnwindSafe(act));
    let caught = CAUGHT.take().flatten().unwrap_or_default();
    result.map_err(|_| caught)
}
