//! Level A: a simulation of whole clusters, driven by one queue of events that skips idle time. It has
//! no runtime, sockets or threads. Each host runs an [`Agent`](tribune_core::Agent) in a model of its
//! shell.
//!
//! ```text
//!   plan ──> [ heap ] ──> event ──> host: agent + shell ───> outputs ──> [ net ], [ disk ], clients
//!               ^                        │                                      │
//!               └────────────────────────│──────────────────────────────────────┘
//!                                        v
//!                                   [ oracles ]  see every step, message and disk
//! ```
//!
//! The model of the shell works like [`tribune_io::driver`]. It handles timers before messages, writes
//! the log before all other outputs, and publishes the view before it sends replies. Reads are evaluated
//! by the same function as in production, and equal queries share one rendering.

mod access;
mod accident;
mod client;
mod count;
mod describe;
mod fault;
pub(crate) mod heap;
mod host;
mod link_fault;
mod load;
mod net;
mod operation;
mod recovery;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use tribune_api::error::Error;
use tribune_base::time::Duration;
use tribune_core::rpc::IncomingId;
use tribune_core::{Output, Reply};
use tribune_shell::Disk;

use self::access::{Access, AccessEvent, Secure};
use self::client::ClientEvent;
pub use self::count::{Check, Operation};
use self::heap::Heap;
use self::host::{Arrival, Host, HostEvent, Outsider};
pub(crate) use self::link_fault::{LinkFault, MessageFault};
use self::net::Network;
use crate::choice::SeededChoice;
use crate::client::{Client, Record, Ticket};
use crate::oracle::{Liveness, Oracles, Violation};
use crate::plan::{Mode, Plan};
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
    /// When the first restore of a backup was committed, if there was one.
    pub restored_at: Option<SimTime>,
    /// The lines of the trace, if they were kept.
    pub lines: Vec<Line>,
    /// The number of agents (servers and client agents) and the number of clients.
    pub slots: (usize, usize),
    /// How often each operation has succeeded, and each counted check was made.
    pub counts: BTreeMap<Check, u64>,
}

/// Runs a plan until the cluster has recovered from all faults, or until the first violation. `keep`
/// says whether to keep the lines of the trace.
pub fn run(plan: &Plan, keep: bool) -> Outcome {
    run_with(plan, Vec::new(), keep)
}

/// Like [`run`], with faults of single messages.
pub(crate) fn run_with(plan: &Plan, link_faults: Vec<LinkFault>, keep: bool) -> Outcome {
    let mut world = World { link_faults, ..World::new(plan, keep) };
    catch_panic(|| world.run()).unwrap_or_else(|(location, message)| {
        let id = message.split_once(": ").map_or("", |(id, _)| id);
        let id = if id.starts_with("WA-") { id.to_owned() } else { format!("panic {location}") };
        world.oracles.primary.report.require(false, &id, || message);
    });
    world.outcome()
}

/// A simulated cluster with its clients. Its hosts are numbered: first the servers, then the client
/// agents, and then the servers of the secondary datacenter.
struct World {
    plan: Plan,
    now: SimTime,
    heap: Heap<Event>,
    net: Network,
    link_faults: Vec<LinkFault>,
    hosts: Vec<Host>,
    /// The agents that accidents have started.
    outsiders: Vec<Outsider>,
    accidents: accident::Accidents,
    /// The disks of the hosts, in the same order.
    disks: Vec<Disk>,
    clients: Vec<Client>,
    /// Calls between agents that have no response yet, with the number of the called agent.
    calls: BTreeMap<IncomingId, usize>,
    oracles: Oracles,
    /// The users with their tokens, and the oracles for their requests.
    access: Access,
    /// The keys and certificates of a secure cluster.
    secure: Option<Secure>,
    /// The last reply to [`Sender::Operator`](host::Sender::Operator).
    operator_reply: Option<Result<Reply, Error>>,
    trace: Trace,
    /// The numbers of the hosts whose faults were healed at the end of the plan. Empty before that.
    healed: Vec<usize>,
    /// Whether the healed servers cannot find each other by the addresses in their logs.
    needs_retry_join: bool,
    crashes: u64,
    /// The number of consecutive events at the current time.
    events_at_now: u32,
    /// An empty buffer for the outputs of an agent, which is reused in each step.
    outputs: Vec<Output>,
}

/// An event in the queue.
#[derive(Debug)]
enum Event {
    /// A request or traffic reaches a host.
    Arrive { host: usize, what: Arrival },
    /// An event for one incarnation of an agent.
    Host { host: usize, incarnation: u32, what: HostEvent },
    /// An event for one request of a client.
    Client { ticket: Ticket, what: ClientEvent },
    /// An agent that stopped or left in this incarnation starts again.
    Restart { host: usize, incarnation: u32 },
    /// A fault of the plan begins.
    Fault { item: usize },
    /// A fault ends.
    End { item: usize, what: fault::Ending },
    /// All remaining faults are healed.
    Heal,
    /// The simulator checks whether the cluster has recovered.
    CheckRecovery,
    /// An event of the users, or of a secure cluster.
    Access(AccessEvent),
    /// The request of the [load] with this number is due.
    Load { serial: u64 },
}

/// The subjects of random decisions. Decisions about different subjects are independent.
#[derive(Clone, Copy, Debug)]
enum Subject {
    Traffic = 1,
    Start,
    Crash,
    Flush,
    Task,
    Request,
    Response,
    Disconnect,
    Stop,
    Health,
    BrokenCall,
    Retry,
    Access,
    Probe,
    Rotate,
    Offset,
    Load,
}

impl World {
    fn new(plan: &Plan, keep: bool) -> Self {
        let count = plan.hosts();
        let access = Access::new(plan);
        let hosts: Vec<_> = (0..count).map(|it| Host::new(it, plan)).collect();
        let mut nodes: Vec<_> = hosts.iter().map(|it| it.name.clone()).collect();
        nodes.push(crate::workload::OUTSIDE.to_owned());
        let mut scripts = plan.scripts.clone();
        // The last client sends requests only after the faults are healed, to test the recovery.
        scripts.push(crate::workload::Script::default());
        Self {
            now: SimTime::default(),
            heap: Heap::new(),
            net: Network::new(plan.seed, count),
            link_faults: Vec::new(),
            hosts,
            outsiders: Vec::new(),
            accidents: accident::Accidents::default(),
            disks: access.first_disks(plan),
            clients: scripts.into_iter().map(Client::new).collect(),
            calls: BTreeMap::new(),
            oracles: Oracles::new(plan, &nodes),
            access,
            secure: (plan.setup.mode == Mode::Secure).then(|| Secure::new(plan)),
            operator_reply: None,
            trace: Trace::new(keep),
            healed: Vec::new(),
            needs_retry_join: false,
            crashes: 0,
            events_at_now: 0,
            outputs: Vec::new(),
            plan: plan.clone(),
        }
    }

    fn run(&mut self) {
        for host in 0..self.hosts.len() {
            self.start(host);
        }
        for client in 0..self.clients.len() {
            self.schedule_next(client);
        }
        for (item, SimTime(at)) in self.plan.items.iter().map(|it| it.at).enumerate() {
            self.heap.push(SimTime(at), Event::Fault { item });
        }
        self.begin_ticks();
        self.schedule_load();
        self.heap.push(self.plan.heal_at, Event::Heal);
        while self.violation().is_none() && !self.is_over() && self.advance() {}
        if self.violation().is_none() {
            self.run_lasting_fault();
            self.rebuild();
        }
    }

    fn violation(&self) -> Option<&Violation> {
        let Oracles { primary, secondary, .. } = &self.oracles;
        let reports = [&primary.report, &secondary.report, &self.access.checks.report];
        reports.into_iter().find_map(|it| it.first.as_ref())
    }

    fn is_over(&self) -> bool {
        self.oracles.primary.liveness.is_over() && self.secure.as_ref().is_none_or(|it| it.is_over)
    }

    /// Executes the next event. Returns whether there was one.
    fn advance(&mut self) -> bool {
        let Some((at, event)) = self.heap.pop() else { return false };
        self.events_at_now = if self.now == at { self.events_at_now + 1 } else { 0 };
        assert!(self.events_at_now < EVENTS_AT_ONCE_MAX, "endless loop of events: {event:?}");
        assert!(self.heap.len() < EVENTS_WAITING_MAX, "the events multiply: {event:?}");
        self.now = at;
        self.oracles.primary.report.now = at;
        self.oracles.secondary.report.now = at;
        self.access.checks.report.now = at;
        self.dispatch(event);
        true
    }

    fn dispatch(&mut self, event: Event) {
        if let Event::Arrive { host, .. } | Event::Host { host, .. } = event {
            let Some(own) = self.hosts.get_mut(host) else {
                return self.on_outsider_event(host, event);
            };
            if let Some(backlog) = own.backlog() {
                return backlog.push(event);
            }
        }
        match event {
            Event::Arrive { host, what } => self.arrive(host, what),
            Event::Host { host, incarnation, what } => self.on_host_event(host, incarnation, what),
            Event::Client { ticket, what } => self.on_client_event(ticket, what),
            Event::Restart { host, incarnation } => self.restart(host, incarnation),
            Event::Fault { item } => self.begin_fault(item),
            Event::End { item, what } => self.end_fault(item, what),
            Event::Access(event) => self.on_access_event(event),
            Event::Load { serial } => self.send_load(serial),
            Event::Heal => self.heal(),
            Event::CheckRecovery => self.check_recovery(),
        }
    }

    /// Returns the random decisions about the occurrence `serial` of a subject at the host or client `n`.
    fn choice(&self, subject: Subject, n: usize, serial: u64) -> SeededChoice {
        SeededChoice::about(self.plan.seed, &[subject as u64, n as u64, serial])
    }

    const fn is_healed(&self) -> bool {
        !self.healed.is_empty()
    }

    fn servers(&self) -> &[Host] {
        &self.hosts[..self.plan.servers]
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
        let (slots, violation) =
            ((self.hosts.len(), self.clients.len()), self.violation().cloned());
        let mut history: Vec<_> = Vec::new();
        for client in self.clients {
            history.extend(client.history);
            history.extend(client.pending.map(|request| Record {
                request,
                returned: None,
                observation: crate::oracle::Observation::default(),
                seen: None,
            }));
        }
        Outcome {
            violation,
            hash: self.trace.hash(),
            checkpoints: self.trace.checkpoints().to_vec(),
            events: self.heap.count(),
            simulated: Duration::from_nanos(self.now.0),
            acknowledged: self.oracles.primary.kv.acknowledged,
            read: self.oracles.primary.kv.read,
            committed: self.oracles.primary.truth.len() as u64 - 1,
            crashes: self.crashes,
            liveness: self.oracles.primary.liveness,
            history,
            restored_at: self.oracles.primary.restores.first_at,
            lines: self.trace.lines().to_vec(),
            slots,
            counts: self.access.checks.counts,
        }
    }
}

/// How long it takes until a peer notices a closed port or connection.
const RESET: Duration = Duration::from_millis(1);

/// The maximum number of consecutive events at the same time. More of them indicate an endless loop.
const EVENTS_AT_ONCE_MAX: u32 = 100_000;

/// The maximum number of future events. More of them indicate messages that cause ever more messages.
const EVENTS_WAITING_MAX: usize = 200_000;

thread_local! {
    /// The location and the message of the last panic of this thread. The outer `Option` is `None` outside
    /// of [`catch_panic`].
    static CAUGHT: RefCell<Option<Option<(String, String)>>> = const { RefCell::new(None) };
}

/// Calls `act`. If it panics, returns the location and the message of the panic without printing them.
pub(crate) fn catch_panic<T>(act: impl FnOnce() -> T) -> Result<T, (String, String)> {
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
                *slot = Some((location, info.payload_as_str().unwrap_or_default().to_owned()));
                true
            });
            if !is_caught || cfg!(panic = "abort") {
                before(info);
            }
        }));
    });
    CAUGHT.set(Some(None));
    let result = panic::catch_unwind(AssertUnwindSafe(act));
    let caught = CAUGHT.take().flatten().unwrap_or_default();
    result.map_err(|_| caught)
}
