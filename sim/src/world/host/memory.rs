//! The memory budget of a host, with the requests that wait for it and the clients that read slowly.
//!
//! AD-1: all reservations return. AD-2: an urgent claim that fits does not wait. AD-3: no claim is refused for the sake
//! of a client that has long stopped reading.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use tribune_api::error::Error;
use tribune_api::memory::{Purpose, Rank};
use tribune_base::time::{Duration, Instant};
use tribune_core::RequestId;
use tribune_core::admission::{Budget, BufferId, CanAllocate, Claim, Mark, Output, Reader, Ticket};

use super::attempt::InProgress;
use super::{HostEvent, Sender, World};

#[derive(Debug, Default)]
pub(super) struct Memory {
    shared: Rc<RefCell<SharedBudget>>,
    waiting: BTreeMap<Ticket, (RequestId, Claim)>,
    readers: Vec<SlowReader>,
}

#[derive(Debug, Default)]
struct SharedBudget {
    budget: Budget,
    /// The number of reservations that exist.
    count: usize,
    last_buffer: usize,
}

/// A part of the budget, which returns when this is dropped.
#[derive(Debug)]
pub(super) struct Reservation(Rc<RefCell<SharedBudget>>, Part);

#[derive(Debug)]
enum Part {
    Claim(Claim),
    Answer(BufferId),
}

/// A client that takes no byte of its answer before some time.
#[derive(Debug)]
struct SlowReader {
    since: Instant,
    until: Instant,
    _answer: Vec<Reservation>,
}

impl Memory {
    pub(super) fn new(max: usize) -> Self {
        let shared = SharedBudget { budget: Budget::new(max), ..SharedBudget::default() };
        Self { shared: Rc::new(shared.into()), ..Self::default() }
    }

    pub(super) fn max(&self) -> usize {
        self.shared.borrow().budget.ledger().max()
    }

    pub(super) fn try_reserve(&self, now: Instant, claim: Claim) -> Result<Reservation, Error> {
        self.shared.borrow_mut().budget.try_reserve(now, claim, 0, HEAP)?;
        Ok(self.granted(Part::Claim(claim)))
    }

    /// Counts an answer of `len` bytes. `None`: it does not fit.
    pub(super) fn hold(&self, len: usize, rank: Option<Rank>) -> Option<Reservation> {
        let mut shared = self.shared.borrow_mut();
        shared.last_buffer += 1;
        let id = BufferId(shared.last_buffer);
        let fits = shared.budget.hold(id, len, rank, HEAP);
        drop(shared);
        fits.then(|| self.granted(Part::Answer(id)))
    }

    /// Keeps the answer among `reservations` until its client has read it.
    pub(super) fn add_reader(
        &mut self,
        now: Instant,
        time: Duration,
        mut answer: Vec<Reservation>,
    ) {
        answer.retain(|it| matches!(it.1, Part::Answer(_)));
        if !answer.is_empty() {
            self.readers.push(SlowReader { since: now, until: now + time, _answer: answer });
        }
    }

    pub(super) fn cache_len_max(&self) -> usize {
        self.shared.borrow().budget.cache_len_max()
    }

    pub(super) fn set_cache_len(&self, len: usize) {
        self.shared.borrow_mut().budget.set_cache_len(len);
    }

    /// Decides the claim of a request at its deadline, unless it is decided.
    pub(super) fn expire(&self, now: Instant, id: RequestId) {
        if let Some((ticket, _)) = self.waiting.iter().find(|it| it.1.0 == id) {
            self.shared.borrow_mut().budget.expire(now, *ticket, HEAP);
        }
    }

    fn granted(&self, part: Part) -> Reservation {
        self.shared.borrow_mut().count += 1;
        Reservation(Rc::clone(&self.shared), part)
    }

    /// Drops the readers that have finished or must give way, and returns what follows from all changes.
    fn advance(&mut self, now: Instant) -> Vec<Output> {
        let mark = |at| Mark { at, written: 0 };
        self.readers.retain(|it| {
            let reader = Reader::new(mark(it.since));
            now < it.until && !self.shared.borrow().budget.drops_reader(mark(now), &reader)
        });
        let budget = &mut self.shared.borrow_mut().budget;
        if budget.has_waiters() {
            budget.advance(now, HEAP);
        }
        std::iter::from_fn(|| budget.poll_output()).collect()
    }

    /// The violated invariant, if there is one. `has_refused`: a claim has just been refused.
    fn check(&self, now: Instant, has_refused: bool) -> Option<(&'static str, String)> {
        let shared = self.shared.borrow();
        let ledger = shared.budget.ledger();
        let is_leaked = |it: &Purpose| *it != Purpose::Cache && ledger.used(*it) != 0;
        if shared.count == 0 && Purpose::ALL.iter().any(is_leaked) {
            return Some(("AD-1", format!("without reservations, the budget is {ledger:?}")));
        }
        for (_, claim) in self.waiting.values() {
            // A claim for parsing must fit together with its body, whose size the claim does not show.
            let is_urgent_alone = *claim == Claim::urgent(claim.purpose, claim.len);
            if is_urgent_alone && ledger.admits(claim.purpose, claim.rank, claim.len) {
                return Some(("AD-2", format!("{claim:?} waits, although it fits")));
            }
        }
        let stalled = now.since(self.readers.first()?.since);
        (has_refused && STALL_MAX < stalled).then(|| {
            ("AD-3", format!("a claim is refused for a reader that stalls for {stalled:?}"))
        })
    }
}

impl Reservation {
    pub(super) fn is_for_body(&self) -> bool {
        matches!(self.1, Part::Claim(it) if it.purpose == Purpose::Bodies)
    }

    pub(super) fn is_for_task(&self) -> bool {
        matches!(self.1, Part::Claim(it) if it.purpose == Purpose::Queries)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut shared = self.0.borrow_mut();
        shared.count -= 1;
        match self.1 {
            Part::Claim(claim) => shared.budget.resize(claim.purpose, claim.len, 0),
            Part::Answer(id) => shared.budget.release(id),
        }
    }
}

impl World {
    pub(super) fn wait_for_memory(
        &mut self,
        n: usize,
        sender: Sender,
        it: InProgress,
        claim: Claim,
        timeout: Duration,
    ) {
        let id = self.hosts[n].suspend(sender, it);
        let memory = &mut self.hosts[n].shell.memory;
        let ticket = memory.shared.borrow_mut().budget.enqueue(claim);
        memory.waiting.insert(ticket, (id, claim));
        self.schedule(n, self.now + timeout, HostEvent::ClaimExpired(id));
    }

    /// Executes the outputs of the budget after a step, and checks it.
    pub(super) fn settle_memory(&mut self, n: usize) {
        let (now, mut has_refused) = (self.hosts[n].shell.now, false);
        loop {
            let outputs = self.hosts[n].shell.memory.advance(now);
            if outputs.is_empty() {
                break;
            }
            for output in outputs {
                match output {
                    Output::Decided(ticket, result) => {
                        has_refused |= result.is_err();
                        self.on_claim_decided(n, ticket, result);
                    }
                    Output::ShrinkCache(len) => self.hosts[n].change_store(|it| it.shrink(len)),
                    Output::Shed => unreachable!("no process is measured"),
                }
            }
        }
        if let Some((id, text)) = self.hosts[n].shell.memory.check(now, has_refused) {
            self.oracles.of(n).report.require(false, id, || format!("host {}: {text}", n + 1));
        }
    }

    fn on_claim_decided(&mut self, n: usize, ticket: Ticket, result: Result<Claim, Error>) {
        let case =
            if result.is_ok() { "claims that are granted" } else { "claims that are refused" };
        self.access.checks.count(("AD-3", case));
        let shell = &mut self.hosts[n].shell;
        let (id, _) = shell.memory.waiting.remove(&ticket).expect("each claim has a request");
        let result = result.map(|it| shell.memory.granted(Part::Claim(it)));
        let Some(it) = shell.attempts.get_mut(&id) else { return };
        match result {
            Ok(reservation) => it.reservations.push(reservation),
            Err(error) => it.exchange.on_refused(error),
        }
        self.schedule(n, self.now, HostEvent::Retry(id));
    }
}

/// The heap of a simulated host never runs out.
const HEAP: CanAllocate = |_| true;

/// The book lets a client stall for five seconds while others wait for its memory.
const STALL_MAX: Duration = Duration::from_secs(6);
