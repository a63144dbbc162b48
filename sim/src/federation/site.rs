//! What all tasks of a run share: the world, its faults, and the history.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tribune_api::federation::Status;
use tribune_api::http::{Method, OwnedRequest};
use tribune_base::rng::Rng;
use tribune_base::secret::Secret;
use tribune_base::time::Duration;
use tribune_state::Snapshot;
use tribune_state::federation::Federation;

use super::history::History;
use super::plan::{DATACENTERS, Plan, pick};
use super::{Checked, Outcome, World};
use crate::accidents::request_to;
use crate::oracle::Violation;
use crate::time::SimTime;
use crate::turmoil::client::{Answer, TOKEN};

/// A run in progress.
pub(super) struct Site {
    pub(super) plan: Plan,
    pub(super) history: RefCell<History>,
    /// Whether each datacenter has the shared folder, so that no promotion can lose it.
    pub(super) is_shared: Cell<bool>,
    /// Whether the operator has done all operations.
    pub(super) is_over: Cell<bool>,
    /// While it lasts, no write of a client in that datacenter may succeed.
    pub(super) retirement: Cell<Option<Retirement>>,
    world: RefCell<Box<dyn World>>,
    now: Cell<SimTime>,
    rng: RefCell<Rng>,
    faults: RefCell<Vec<Fault>>,
    /// The servers that these faults have stopped.
    stopped: RefCell<BTreeSet<usize>>,
    /// The highest epoch that each datacenter has reported.
    epochs: Cell<[u64; 3]>,
    /// The highest epoch in which one has reported that it is the primary.
    writing_epoch: Cell<u64>,
    last_number: Cell<u64>,
    counts: RefCell<BTreeMap<&'static str, u64>>,
}

/// A datacenter whose retirement all servers of the others have.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Retirement {
    pub(super) datacenter: usize,
    pub(super) since: SimTime,
}

/// A fault. Its numbers are those of datacenters, or of servers if the name says so.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fault {
    Cut(usize, usize),
    Isolate(usize),
    PowerOff(usize),
    IsolateServer(usize),
    CrashServer(usize),
}

impl Site {
    pub(super) fn new(world: Box<dyn World>, plan: Plan) -> Self {
        Self {
            history: RefCell::default(),
            is_shared: Cell::new(false),
            is_over: Cell::new(false),
            retirement: Cell::new(None),
            now: Cell::new(world.now()),
            world: RefCell::new(world),
            rng: RefCell::new(Rng::stream(plan.seed, "tasks")),
            faults: RefCell::default(),
            stopped: RefCell::default(),
            epochs: Cell::default(),
            writing_epoch: Cell::new(0),
            last_number: Cell::new(0),
            counts: RefCell::default(),
            plan,
        }
    }

    pub(super) fn step(&self) {
        let mut world = self.world.borrow_mut();
        world.step();
        self.now.set(world.now());
    }

    pub(super) fn finish(self, violation: Option<Violation>) -> Outcome {
        let (elapsed, lines) = (self.now().since(SimTime(0)), self.world.borrow_mut().take_lines());
        Outcome { violation, counts: self.counts.into_inner(), lines, elapsed }
    }

    pub(super) fn now(&self) -> SimTime {
        self.now.get()
    }

    pub(super) fn note(&self, text: impl Fn() -> String) {
        self.world.borrow_mut().note(&text);
    }

    pub(super) fn count(&self, kind: &'static str) {
        *self.counts.borrow_mut().entry(kind).or_default() += 1;
    }

    pub(super) fn violation(&self, id: &str, text: String) -> Violation {
        Violation { id: id.to_owned(), at: self.now(), text }
    }

    pub(super) fn require(&self, id: &str, holds: bool, text: impl FnOnce() -> String) -> Checked {
        if holds { Ok(()) } else { Err(self.violation(id, text())) }
    }

    /// A number that the run has not used yet.
    pub(super) fn new_number(&self) -> u64 {
        self.last_number.update(|it| it + 1);
        self.last_number.get()
    }

    pub(super) fn below(&self, end: usize) -> usize {
        self.rng.borrow_mut().below(end as u64) as usize
    }

    pub(super) fn one_in(&self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn any_datacenter(&self) -> usize {
        self.below(DATACENTERS.len())
    }

    pub(super) fn other_datacenter(&self, datacenter: usize) -> usize {
        (datacenter + 1 + self.below(DATACENTERS.len() - 1)) % DATACENTERS.len()
    }

    /// A server of a datacenter. It runs, if one does.
    pub(super) fn server_in(&self, datacenter: usize) -> usize {
        let all = self.plan.servers_of(datacenter);
        let running: Vec<_> = all.clone().filter(|it| self.runs(*it)).collect();
        if running.is_empty() { all.start } else { *pick(&mut self.rng.borrow_mut(), &running) }
    }

    pub(super) fn runs(&self, server: usize) -> bool {
        !self.stopped.borrow().contains(&server)
    }

    pub(super) fn backup(&self, server: usize) -> Option<Snapshot> {
        Some(self.world.borrow().state(server)?.to_backup())
    }

    /// The record of a running server, if it has one.
    pub(super) fn record(&self, server: usize) -> Option<Federation> {
        self.world.borrow().state(server)?.federation().cloned()
    }

    pub(super) async fn sleep(&self, time: Duration) {
        let end = self.now() + time;
        poll_fn(|_| if end <= self.now() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Sleeps for a random time.
    pub(super) async fn pause(&self, millis_max: u64) {
        let time = self.rng.borrow_mut().up_to(Duration::from_millis(millis_max));
        self.sleep(time + Duration::from_millis(1)).await;
    }

    pub(super) fn begin(&self, fault: Fault) {
        self.note(|| format!("begins: {fault:?}"));
        self.faults.borrow_mut().push(fault);
        self.apply_faults();
    }

    pub(super) fn end(&self, fault: Fault) {
        self.note(|| format!("ends: {fault:?}"));
        let at = self.faults.borrow().iter().position(|it| *it == fault);
        self.faults.borrow_mut().remove(at.expect("the fault has begun"));
        self.apply_faults();
    }

    fn apply_faults(&self) {
        let (plan, mut stopped, mut cut) = (&self.plan, BTreeSet::new(), BTreeSet::new());
        let mut separate = |side: Vec<usize>, others: Vec<usize>| {
            for a in &side {
                for b in others.iter().filter(|it| !side.contains(it)) {
                    cut.extend([(*a, *b), (*b, *a)]);
                }
            }
        };
        let (servers, all) = (|it| plan.servers_of(it).collect(), || plan.all_servers().collect());
        for fault in self.faults.borrow().iter() {
            match *fault {
                Fault::Cut(a, b) => separate(servers(a), servers(b)),
                Fault::Isolate(datacenter) => separate(servers(datacenter), all()),
                Fault::IsolateServer(server) => separate(vec![server], all()),
                Fault::PowerOff(datacenter) => stopped.extend(plan.servers_of(datacenter)),
                Fault::CrashServer(server) => stopped.extend([server]),
            }
        }
        self.world.borrow_mut().set_faults(&stopped, &cut);
        self.stopped.replace(stopped);
    }

    /// Sends a request at once. The future has its answer, unless there is none in time.
    pub(super) fn send(
        &self,
        server: usize,
        request: OwnedRequest,
        wait_max: Duration,
    ) -> impl Future<Output = Option<Answer>> {
        let ((reply, mut receiver), end) = (oneshot::channel(), self.now() + wait_max);
        if self.runs(server) {
            self.world.borrow_mut().send(server, request, reply);
        }
        poll_fn(move |_| match receiver.try_recv() {
            Ok(answer) => Poll::Ready(Some(answer)),
            Err(TryRecvError::Empty) if self.now() < end => Poll::Pending,
            Err(TryRecvError::Empty | TryRecvError::Closed) => Poll::Ready(None),
        })
    }

    /// Sends a request that changes something, and notes its answer.
    pub(super) async fn change(
        &self,
        server: usize,
        request: OwnedRequest,
        wait_max: Duration,
    ) -> Option<Answer> {
        let OwnedRequest { method, path, query, .. } = &request;
        let text = format!("{} {} {path}?{query}", self.plan.name(server), method.name());
        self.note(|| text.clone());
        let answer = self.send(server, request, wait_max).await;
        self.note(|| match &answer {
            Some(it) => format!("{text}: {} {:.200}", it.status, text_of(it).trim_end()),
            None => format!("{text}: no answer"),
        });
        answer
    }

    pub(super) async fn read(&self, server: usize, request: OwnedRequest) -> Option<Answer> {
        self.send(server, request, READ_MAX).await
    }

    pub(super) async fn get(&self, server: usize, target: &str) -> Option<Answer> {
        self.read(server, request(Method::Get, target, Bytes::new())).await
    }

    /// Asks a server for the status of a datacenter, and checks its epoch and its role.
    pub(super) fn status(
        &self,
        server: usize,
        datacenter: usize,
    ) -> impl Future<Output = Checked<Option<Status>>> {
        let name = DATACENTERS[datacenter];
        let (known, writing) = (self.epochs.get()[datacenter], self.writing_epoch.get());
        let target = format!("/v1/federation/status?dc={name}");
        let answer = self.send(server, request(Method::Get, &target, Bytes::new()), READ_MAX);
        async move {
            let Some(answer) = answer.await.filter(|it| it.status == 200) else { return Ok(None) };
            let status: Status = serde_json::from_slice(&answer.body).expect("a status is JSON");
            let epoch = status.epoch;
            self.require("FD-7", known <= epoch, || {
                format!("{name} has gone from the epoch {known} back to {epoch}")
            })?;
            let mut epochs = self.epochs.get();
            if epochs[datacenter] < epoch {
                self.note(|| format!("{status:?}"));
                epochs[datacenter] = epoch;
                self.epochs.set(epochs);
            }
            if status.is_primary {
                let is_alone = writing <= epoch || self.history.borrow().is_forced();
                self.require("FD-1", is_alone, || {
                    format!(
                        "{name} is the primary in the epoch {epoch}, after another one in {writing}"
                    )
                })?;
                self.writing_epoch.update(|it| it.max(epoch));
            }
            Ok(Some(status))
        }
    }

    /// Asks a datacenter for its own status.
    pub(super) fn own_status(
        &self,
        datacenter: usize,
    ) -> impl Future<Output = Checked<Option<Status>>> {
        self.status(self.server_in(datacenter), datacenter)
    }

    /// The statuses of all datacenters. `None`: one does not answer.
    pub(super) async fn all_statuses(&self) -> Checked<Option<Vec<Status>>> {
        let pending: Vec<_> = (0..DATACENTERS.len()).map(|it| self.own_status(it)).collect();
        let mut statuses = Vec::new();
        for status in pending {
            statuses.push(status.await?);
        }
        Ok(statuses.into_iter().collect())
    }
}

/// A request with the management token.
pub(super) fn request(method: Method, target: &str, body: Bytes) -> OwnedRequest {
    OwnedRequest { token: Some(Secret(TOKEN.to_owned())), ..request_to(method, target, body) }
}

pub(super) fn text_of(answer: &Answer) -> String {
    String::from_utf8_lossy(&answer.body).into_owned()
}

/// The number of the datacenter with this name.
pub(super) fn number_of(name: &str) -> usize {
    DATACENTERS.iter().position(|it| *it == name).expect("a datacenter of the plan")
}

const READ_MAX: Duration = Duration::from_secs(2);

/// An agent knows the outcome of a write after 30 seconds at most.
pub(super) const WRITE_MAX: Duration = Duration::from_secs(40);
