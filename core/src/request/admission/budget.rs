//! The memory budget of all requests, and the queues of those that wait for it.
//!
//! The [`Ledger`] says whether a claim fits. An urgent claim is granted as soon as it does. Large claims are granted in
//! the order of their arrival, so that a series of smaller ones cannot starve a larger one.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use tribune_api::error::Error;
use tribune_api::memory::{self, Ledger, Purpose, Rank};
use tribune_base::bug;
use tribune_base::time::{Duration, Instant};

use super::{Claim, Ticket};

/// The memory budget of one agent.
///
/// After each change, call [`advance`](Self::advance) if it [has waiters](Self::has_waiters), and drain
/// [`poll_output`](Self::poll_output). Return the bytes of each granted claim with [`resize`](Self::resize).
#[derive(Debug, Default)]
pub struct Budget {
    pub(super) ledger: Ledger,
    urgent: BTreeMap<Ticket, Claim>,
    large: BTreeMap<Ticket, Claim>,
    last_ticket: Ticket,
    /// The bodies of answers. All clients of one buffer share its cost.
    buffers: BTreeMap<BufferId, Buffer>,
    /// The cost of the buffers that are not admitted.
    arrived: usize,
    /// When a claim has last found no room.
    exhausted_at: Option<Instant>,
    /// When a client has last found all connections taken.
    crowded_at: Option<Instant>,
    refused: u64,
    outputs: VecDeque<Output>,
}

/// What the shell has to do.
#[derive(Debug, Eq, PartialEq)]
pub enum Output {
    /// A claim has left its queue, and is granted or refused.
    Decided(Ticket, Result<Claim, Error>),
    /// Drop cached answers, until they have at most this many bytes.
    ShrinkCache(usize),
    /// End the idle connections and the blocking queries.
    Shed,
}

/// Tells whether the heap has room for buffers of these lengths, each in one piece.
pub type CanAllocate = fn(&[usize]) -> bool;

/// Identifies the body of an answer while it exists.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct BufferId(pub usize);

#[derive(Debug)]
struct Buffer {
    holders: usize,
    cost: usize,
    /// Whether the ledger has it. Otherwise it has arrived from another agent, and its request has not seen it yet.
    is_admitted: bool,
}

impl Budget {
    /// A budget of `max` bytes.
    pub fn new(max: usize) -> Self {
        Self { ledger: Ledger::new(max), ..Self::default() }
    }

    /// What is reserved.
    pub const fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// How many requests were refused.
    pub const fn refused(&self) -> u64 {
        self.refused
    }

    /// The next output.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Changes a reservation, also beyond the budget.
    pub const fn resize(&mut self, purpose: Purpose, from: usize, to: usize) {
        self.ledger.resize(purpose, from, to);
    }

    /// Grants a claim without waiting, in place of a reservation of `held` bytes.
    ///
    /// # Errors
    ///
    /// The claim does not fit. The earlier reservation stays.
    pub fn try_reserve(
        &mut self,
        now: Instant,
        claim: Claim,
        held: usize,
        heap: CanAllocate,
    ) -> Result<(), Error> {
        // A reservation does not compete with itself.
        self.resize(claim.purpose, held, 0);
        if self.grant(now, claim, heap) {
            return Ok(());
        }
        self.resize(claim.purpose, 0, held);
        Err(self.refuse(claim.purpose))
    }

    /// Lets a claim wait until it is [decided](Output::Decided). Call [`expire`](Self::expire) at its deadline.
    pub fn enqueue(&mut self, claim: Claim) -> Ticket {
        let is_large = claim.rank == Rank::Large || bug!(O02);
        let queue = if is_large { &mut self.large } else { &mut self.urgent };
        let ticket = self.last_ticket.draw();
        queue.insert(ticket, claim);
        ticket
    }

    /// Removes a claim from its queue, unless it is decided.
    pub fn cancel(&mut self, ticket: Ticket) -> Option<Claim> {
        self.urgent.remove(&ticket).or_else(|| self.large.remove(&ticket))
    }

    /// Decides a claim at its deadline. It may fit, if only a larger one in front of it has held it up.
    pub fn expire(&mut self, now: Instant, ticket: Ticket, heap: CanAllocate) {
        let result = match self.cancel(ticket) {
            None => return,
            Some(Claim::RESTORE) => Ok(Claim::RESTORE),
            Some(claim) => self.try_reserve(now, claim, 0, heap).map(|()| claim),
        };
        self.outputs.push_back(Output::Decided(ticket, result));
    }

    /// Whether any claim waits.
    pub fn has_waiters(&self) -> bool {
        !(self.urgent.is_empty() && self.large.is_empty())
    }

    /// Decides the claims that need not wait any longer.
    pub fn advance(&mut self, now: Instant, heap: CanAllocate) {
        let mut urgent = std::mem::take(&mut self.urgent);
        urgent.retain(|ticket, claim| !self.decide(now, *ticket, *claim, heap));
        self.urgent = urgent;
        while let Some((&ticket, &claim)) = self.large.first_key_value()
            && self.decide(now, ticket, claim, heap)
        {
            self.large.pop_first();
        }
    }

    /// Returns false if the claim goes on waiting.
    fn decide(&mut self, now: Instant, ticket: Ticket, claim: Claim, heap: CanAllocate) -> bool {
        let yields_connection = claim.rank == Rank::Large || claim.purpose == Purpose::Bodies;
        let result = if self.grant(now, claim, heap) {
            Ok(claim)
        } else if yields_connection && self.is_crowded(now) {
            Err(self.refuse(claim.purpose))
        } else {
            return false;
        };
        self.outputs.push_back(Output::Decided(ticket, result));
        true
    }

    /// Reserves the bytes of a claim if they fit, if necessary in place of the cache.
    fn grant(&mut self, now: Instant, claim: Claim, heap: CanAllocate) -> bool {
        let fits = self.fits(claim, heap) || self.shrink_cache() && self.fits(claim, heap);
        if fits {
            self.resize(claim.purpose, 0, claim.len);
        } else {
            self.exhausted_at = Some(now);
        }
        fits
    }

    fn fits(
        &self,
        Claim { purpose, rank, len, own_len }: Claim,
        can_allocate: CanAllocate,
    ) -> bool {
        // A large request may exceed the budget if it is nearly alone, and its own body does not count against that.
        let (mut others, own_len) =
            (self.ledger.clone(), own_len.min(self.ledger.used(Purpose::Bodies)));
        others.resize(Purpose::Bodies, own_len, 0);
        let is_small = rank == Rank::Urgent && len < HEADROOM / 2;
        others.admits(purpose, rank, len.saturating_add(own_len))
            && (is_small || can_allocate(&[len, HEADROOM, HEADROOM]))
    }

    /// Counts a refusal, and returns its error.
    pub const fn refuse(&mut self, purpose: Purpose) -> Error {
        self.refused += 1;
        purpose.refusal()
    }

    /// Whether a claim has recently found no room.
    pub fn is_exhausted(&self, now: Instant) -> bool {
        self.exhausted_at.is_some_and(|it| now.since(it) <= QUEUE_TIMEOUT)
    }

    /// When a forwarded read is refused for overload, if its agent waits for `wait`. That agent would take silence for a
    /// failure of this one.
    pub fn forwarded_timeout(wait: Duration) -> Duration {
        wait - (wait / 8).min(Duration::from_millis(500))
    }
}

/// The answers for `?cached`.
impl Budget {
    /// How large the cache may be now.
    pub fn cache_len_max(&self) -> usize {
        let (max, cached) = (self.ledger.max(), self.ledger.used(Purpose::Cache));
        let others = Purpose::ALL.iter().map(|it| self.ledger.used(*it)).sum::<usize>() - cached;
        let room = if self.ledger.is_short() { 0 } else { (max / 2).saturating_sub(others) };
        room.max(cached).clamp(self.cache_len_min(), max / 4)
    }

    /// The cache has this size now.
    pub const fn set_cache_len(&mut self, len: usize) {
        self.resize(Purpose::Cache, self.ledger.used(Purpose::Cache), len);
    }

    /// An outage lets requests pile up, and needs the last answers.
    const fn cache_len_min(&self) -> usize {
        self.ledger.max() / 16
    }

    /// Returns whether this frees memory.
    fn shrink_cache(&mut self) -> bool {
        let kept = self.cache_len_min();
        let shrinks = kept < self.ledger.used(Purpose::Cache);
        if shrinks {
            self.set_cache_len(kept);
            self.outputs.push_back(Output::ShrinkCache(kept));
        }
        shrinks
    }
}

/// The bodies of answers.
impl Budget {
    /// Adds a holder to a body of `len` bytes, and returns whether it fits. Without a `rank`, it always does.
    pub fn hold(
        &mut self,
        id: BufferId,
        len: usize,
        rank: Option<Rank>,
        can_allocate: CanAllocate,
    ) -> bool {
        if rank == Some(Rank::Large) && !can_allocate(&[HEADROOM; 2]) {
            return false;
        }
        let known = self.buffers.get(&id);
        let cost = known.map_or_else(|| memory::cost(len), |it| it.cost);
        if known.is_none_or(|it| !it.is_admitted) {
            if rank.is_some_and(|it| !self.ledger.admits(Purpose::Answers, it, cost)) {
                return false;
            }
            self.arrived -= known.map_or(0, |it| it.cost);
            self.ledger.resize(Purpose::Answers, 0, cost);
        }
        let holders = known.map_or(0, |it| it.holders) + 1;
        self.buffers.insert(id, Buffer { holders, cost, is_admitted: true });
        true
    }

    /// Adds a holder to the body of another agent's response, which its request has yet to [hold](Self::hold).
    pub fn on_arrival(&mut self, id: BufferId, len: usize) {
        let buffer = self.buffers.entry(id).or_insert_with(|| {
            self.arrived += memory::cost(len);
            Buffer { holders: 0, cost: memory::cost(len), is_admitted: false }
        });
        buffer.holders += 1;
    }

    /// Removes a holder of a body.
    pub fn release(&mut self, id: BufferId) {
        let buffer = self.buffers.get_mut(&id).expect("a body is counted until it is released");
        buffer.holders -= 1;
        if buffer.holders != 0 {
            return;
        }
        match buffer.is_admitted {
            true if bug!(O01) => {}
            true => self.ledger.resize(Purpose::Answers, buffer.cost, 0),
            false => self.arrived -= buffer.cost,
        }
        self.buffers.remove(&id);
    }

    /// Whether there is room for compressed copies. A client can always take the plain body.
    pub fn admits_compression(&self, now: Instant) -> bool {
        !self.is_exhausted(now) && !self.ledger.is_short()
    }

    /// Whether the responses of other agents arrive faster than their requests take them.
    pub fn needs_backpressure(&self) -> bool {
        (self.ledger.max() / 8).max(ARRIVED_MIN) < self.arrived
    }
}

/// The connections of clients.
impl Budget {
    /// Reserves `len` bytes for a stream of HTTP/2, and returns whether it is [spare](crate::request::admission::SpareRequests). Such a stream
    /// counts as a short request, so that blocking queries cannot lock out operators.
    ///
    /// # Errors
    ///
    /// Not even that fits.
    pub fn reserve_stream(
        &mut self,
        now: Instant,
        len: usize,
        heap: CanAllocate,
    ) -> Result<(Claim, bool), Error> {
        let [usual, spare] =
            [Purpose::Connections, Purpose::Bodies].map(|it| Claim::urgent(it, len));
        let granted = [usual, spare].into_iter().find(|it| self.grant(now, *it, heap));
        granted.map(|it| (it, it == spare)).ok_or_else(|| self.refuse(Purpose::Connections))
    }

    /// A client has found all connections taken. For a moment, large requests wait neither for memory nor for their clients.
    pub const fn on_crowded(&mut self, now: Instant) {
        self.crowded_at = Some(now);
    }

    /// Whether that has happened recently.
    pub fn is_crowded(&self, now: Instant) -> bool {
        self.crowded_at.is_some_and(|it| now.since(it) <= QUEUE_TIMEOUT)
    }

    /// How long that client waits for a connection. Stalled readers lose theirs sooner than queued requests end.
    pub fn connection_timeout(&self, now: Instant) -> Duration {
        if self.is_exhausted(now) { QUEUE_TIMEOUT } else { Duration::from_millis(600) }
    }
}

/// The memory of the whole process.
impl Budget {
    /// The process may use `available` bytes, and is seen to use `used` bytes.
    pub fn on_measured(&mut self, available: usize, used: usize) {
        self.ledger.on_measured(available, used);
    }

    /// Whether the allocator has to return its unused memory to the system, before the process is measured again.
    pub fn needs_trim(&self, now: Instant) -> bool {
        let is_tight = self.ledger.free() < self.ledger.max().saturating_mul(2);
        self.ledger.is_short() || is_tight && self.is_exhausted(now)
    }

    /// Acts on a measurement. Returns the time until the next one, in which the process cannot use up its memory.
    pub fn review(&mut self) -> Duration {
        self.outputs.extend(self.ledger.must_shed().then_some(Output::Shed));
        Duration::from_millis((self.ledger.free() >> 20).clamp(10, 1_000) as u64)
    }

    /// The longest answer that can be built now without a reservation.
    pub fn answer_len_max(&self, can_allocate: CanAllocate) -> usize {
        let len = self.ledger.answer_len_max();
        // A longer answer tests its own allocation. The buffer of a shorter one doubles.
        if can_allocate(&[HEADROOM, 2 * HEADROOM]) { len } else { len.min(HEADROOM / 8) }
    }
}

/// How long a request waits for memory.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(3);

/// A large request leaves the heap two blocks of this size, for a response of another agent and for its decoding.
const HEADROOM: usize = 3 << 20;

/// Responses of this many bytes may wait for their requests, however small the budget is.
const ARRIVED_MIN: usize = 4 << 20;
