//! Runs the [`Budget`]. Its reservations end when they are dropped.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::{fmt, io, thread};

use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tribune_api::error::Error;
use tribune_api::memory::{CONNECTION_LEN, Purpose, Rank};
use tribune_base::time::{Duration, Instant};
use tribune_core::admission::{Budget, BufferId, Claim, Mark, Output, QUEUE_TIMEOUT, Ticket};

use super::lock;
use crate::memory::{Gauge, can_allocate, trim};

/// The memory budget of one agent. Clones share it.
#[derive(Clone)]
pub(crate) struct MemoryBudget(Arc<Shared>);

struct Shared {
    /// The size of the budget, for readers without the lock.
    max: usize,
    started: tokio::time::Instant,
    state: Mutex<State>,
    /// `None` in simulations, and on systems that do not tell.
    gauge: OnceLock<Gauge>,
    shedding: watch::Sender<()>,
    shrink_cache: OnceLock<Box<dyn Fn(usize) + Send + Sync>>,
    /// [`Mark::written`]. Raft's thread adds to it without the lock.
    written: AtomicU64,
}

struct State {
    machine: Budget,
    waiters: BTreeMap<Ticket, oneshot::Sender<Result<Reservation, Error>>>,
}

/// A part of the budget.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: MemoryBudget,
    purpose: Purpose,
    len: usize,
}

/// The body of an answer while it is counted.
struct Held(Bytes, MemoryBudget);

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

impl MemoryBudget {
    pub(crate) fn new(max: usize) -> Self {
        Self(Arc::new(Shared {
            max,
            started: tokio::time::Instant::now(),
            state: Mutex::new(State { machine: Budget::new(max), waiters: BTreeMap::new() }),
            gauge: OnceLock::new(),
            shedding: watch::Sender::default(),
            shrink_cache: OnceLock::new(),
            written: AtomicU64::new(0),
        }))
    }

    pub(crate) fn max(&self) -> usize {
        self.0.max
    }

    /// The time of the machine.
    pub(crate) fn now(&self) -> Instant {
        Instant::from_start(self.0.started.elapsed())
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark { at: self.now(), written: self.0.written.load(Ordering::Relaxed) }
    }

    /// The log has got `len` more bytes, or the state has dropped them.
    pub(crate) fn on_written(&self, len: usize) {
        self.0.written.fetch_add(len as u64, Ordering::Relaxed);
    }

    /// Asks the machine about the present moment.
    pub(crate) fn ask<T>(&self, question: impl FnOnce(&Budget, Mark) -> T) -> T {
        let now = self.mark();
        question(&lock(&self.0.state).machine, now)
    }

    /// Changes the machine, and executes its outputs.
    fn step<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.0.state);
        let result = change(&mut state);
        if state.machine.has_waiters() {
            state.machine.advance(self.now(), can_allocate);
        }
        let (mut decisions, mut cache_len) = (Vec::new(), None);
        while let Some(output) = state.machine.poll_output() {
            match output {
                Output::Decided(ticket, it) => decisions.push((state.waiters.remove(&ticket), it)),
                Output::ShrinkCache(len) => cache_len = Some(len),
                Output::Shed => self.0.shedding.send_replace(()),
            }
        }
        // The cache takes the lock too, and so does a reservation whose request has gone.
        drop(state);
        self.0.shrink_cache.get().zip(cache_len).inspect(|(shrink, len)| shrink(*len));
        for (waiter, decision) in decisions {
            let decision = decision.map(|it| self.granted(it.purpose, it.len));
            _ = waiter.map(|it| it.send(decision));
        }
        result
    }

    fn granted(&self, purpose: Purpose, len: usize) -> Reservation {
        Reservation { budget: self.clone(), purpose, len }
    }

    /// Records memory that is in use already, or whose use cannot be refused.
    pub(crate) fn record(&self, purpose: Purpose, len: usize) -> Reservation {
        let mut reservation = self.granted(purpose, 0);
        reservation.resize(len);
        reservation
    }

    /// Grants a claim, or refuses it at once.
    pub(crate) fn try_reserve(&self, claim: Claim) -> Result<Reservation, Error> {
        let now = self.now();
        self.step(|it| it.machine.try_reserve(now, claim, 0, can_allocate))?;
        Ok(self.granted(claim.purpose, claim.len))
    }

    /// See [`Budget::reserve_stream`]. Also returns whether the stream is spare.
    pub(crate) fn reserve_stream(&self, len: usize) -> Result<(Reservation, bool), Error> {
        let now = self.now();
        let (claim, is_spare) =
            self.step(|it| it.machine.reserve_stream(now, len, can_allocate))?;
        Ok((self.granted(claim.purpose, claim.len), is_spare))
    }

    /// Waits until a claim is granted or refused.
    pub(crate) fn reserve(&self, claim: Claim) -> impl Future<Output = Result<Reservation, Error>> {
        self.reserve_within(claim, QUEUE_TIMEOUT)
    }

    /// The same for a request that has waited before.
    pub(crate) fn reserve_within(
        &self,
        claim: Claim,
        limit: Duration,
    ) -> impl Future<Output = Result<Reservation, Error>> {
        // Few requests come here, and the futures of the others stay small.
        Box::pin(self.wait_for(claim, limit))
    }

    async fn wait_for(&self, claim: Claim, limit: Duration) -> Result<Reservation, Error> {
        let (sender, mut decided) = oneshot::channel();
        let ticket = self.step(|state| {
            let ticket = state.machine.enqueue(claim);
            state.waiters.insert(ticket, sender);
            ticket
        });
        let _waiting = DropGuard::new(ticket, |ticket| {
            self.step(|state| {
                state.machine.cancel(ticket);
                state.waiters.remove(&ticket);
            });
        });
        let decision = match timeout(limit, &mut decided).await {
            Ok(decision) => decision,
            Err(_) => {
                self.step(|it| it.machine.expire(self.now(), ticket, can_allocate));
                decided.await
            }
        };
        decision.expect("each claim that waits is decided")
    }

    /// Counts a refusal, and returns its error.
    pub(crate) fn refuse(&self, purpose: Purpose) -> Error {
        lock(&self.0.state).machine.refuse(purpose)
    }

    /// Refuses a forwarded read shortly before its agent stops waiting, if the budget is exhausted then or for an `other`
    /// reason.
    pub(crate) async fn refuse_within(
        &self,
        wait: Duration,
        other: impl FnOnce() -> Option<Error>,
    ) -> Error {
        sleep(Budget::forwarded_timeout(wait)).await;
        let is_exhausted = self.ask(|it, now| it.is_exhausted(now.at));
        match is_exhausted.then(|| self.refuse(Purpose::Answers)).or_else(other) {
            Some(error) => error,
            None => std::future::pending().await,
        }
    }

    /// See [`Budget::on_crowded`].
    pub(crate) fn on_crowded(&self) {
        self.step(|it| it.machine.on_crowded(self.now()));
    }

    /// Changes at each [`Output::Shed`].
    pub(crate) fn shedding(&self) -> watch::Receiver<()> {
        self.0.shedding.subscribe()
    }

    /// Sets the function that executes [`Output::ShrinkCache`].
    pub(crate) fn set_cache(&self, shrink: impl Fn(usize) + Send + Sync + 'static) {
        _ = self.0.shrink_cache.set(Box::new(shrink));
    }

    /// Executes no output, so the caller may hold the lock of the cache.
    pub(crate) fn set_cache_len(&self, len: usize) {
        lock(&self.0.state).machine.set_cache_len(len);
    }

    /// Counts the body of an answer until its last part is dropped, see [`Budget::hold`].
    pub(crate) fn hold(&self, body: &mut Bytes, rank: Option<Rank>) -> bool {
        if body.len() <= CONNECTION_LEN {
            return true;
        }
        let fits = lock(&self.0.state).machine.hold(id_of(body), body.len(), rank, can_allocate);
        if fits {
            *body = Bytes::from_owner(Held(std::mem::take(body), self.clone()));
        }
        fits
    }

    /// Counts the body of another agent's response, and returns whether it is long enough for that.
    pub(crate) fn on_arrival(&self, body: &mut Bytes) -> bool {
        let is_long = CONNECTION_LEN < body.len();
        if is_long {
            lock(&self.0.state).machine.on_arrival(id_of(body), body.len());
            *body = Bytes::from_owner(Held(std::mem::take(body), self.clone()));
        }
        is_long
    }

    /// Pauses a connection for up to a second, see [`Budget::needs_backpressure`].
    pub(crate) async fn backpressure(&self) {
        for _ in (0..1_000).take_while(|_| self.ask(|it, _| it.needs_backpressure())) {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Measures the memory of the process from now on. That has a thread of its own, because all others may be busy.
    pub(crate) fn follow(&self, gauge: Gauge) -> io::Result<()> {
        let shared = Arc::downgrade(&self.0);
        _ = self.0.gauge.set(gauge);
        let follow = move || {
            while let Some(pause) = shared.upgrade().map(|it| Self(it).review()) {
                thread::sleep(pause);
            }
        };
        thread::Builder::new().name("memory".into()).stack_size(256 << 10).spawn(follow).map(drop)
    }

    fn review(&self) -> Duration {
        self.measure();
        if self.ask(|it, now| it.needs_trim(now.at)) {
            trim();
            self.measure();
        }
        self.step(|it| it.machine.review())
    }

    /// See [`Budget::answer_len_max`].
    pub(crate) fn answer_len_max(&self) -> usize {
        self.measure();
        self.ask(|it, _| it.answer_len_max(can_allocate))
    }

    fn measure(&self) {
        if let Some(gauge) = self.0.gauge.get()
            && let Some(used) = gauge.used()
        {
            lock(&self.0.state).machine.on_measured(gauge.available, used);
        }
    }

    /// The size of the rows that restores hold besides the state. They reserve as much again for their chunks.
    pub(crate) fn upload_size(&self) -> usize {
        self.used(Purpose::Restore) / 2
    }

    pub(crate) fn used(&self, purpose: Purpose) -> usize {
        self.ask(|it, _| it.ledger().used(purpose))
    }
}

impl Reservation {
    pub(crate) fn is_for_body(&self) -> bool {
        self.purpose == Purpose::Bodies
    }

    /// Refuses the blocking query with this reservation, as soon as others need its memory.
    pub(crate) async fn shed(&self) -> Error {
        _ = self.budget.shedding().changed().await;
        self.budget.refuse(self.purpose)
    }

    /// Grows the reservation to `len` bytes, or refuses its request.
    pub(crate) fn grow_to(&mut self, rank: Rank, len: usize) -> Result<(), Error> {
        if self.len < len {
            let (now, claim) = (self.budget.now(), Claim::new(self.purpose, rank, len));
            self.budget.step(|it| it.machine.try_reserve(now, claim, self.len, can_allocate))?;
            self.len = len;
        }
        Ok(())
    }

    /// Grows the reservation to `len` bytes, also beyond the budget.
    pub(crate) fn raise_to(&mut self, len: usize) {
        self.resize(self.len.max(len));
    }

    /// Gives the reservation another size, also beyond the budget.
    pub(crate) fn resize(&mut self, len: usize) {
        let from = std::mem::replace(&mut self.len, len);
        if len < from {
            self.budget.step(|it| it.machine.resize(self.purpose, from, len));
        } else if from < len {
            lock(&self.budget.0.state).machine.resize(self.purpose, from, len);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

fn id_of(body: &Bytes) -> BufferId {
    BufferId(body.as_ptr().addr())
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        lock(&self.1.0.state).machine.release(id_of(&self.0));
        // The next claim may need this very part of the heap.
        self.0 = Bytes::new();
        self.1.step(|_| {});
    }
}

impl fmt::Debug for MemoryBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryBudget").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const LARGE: Claim = Claim::answer(Rank::Large, MIB);

    #[test]
    fn the_clients_of_one_body_share_its_cost_until_the_last_part_is_dropped() {
        let budget = MemoryBudget::new(4 * MIB);
        let mut bodies = vec![Bytes::from(vec![0; 2 * MIB]); 100];
        assert!(bodies.iter_mut().all(|it| budget.hold(it, Some(Rank::Large))));
        assert!(!budget.hold(&mut vec![0; MIB].into(), Some(Rank::Large)));
        let part = bodies[7].slice(5..9);
        drop(bodies);
        assert_eq!(budget.used(Purpose::Answers), 3 * MIB);
        drop(part);
        assert_eq!(budget.used(Purpose::Answers), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_read_of_another_agent_is_refused_in_time_only_while_the_budget_is_exhausted() {
        let budget = MemoryBudget::new(8 * MIB);
        let status = async || {
            let refusal =
                timeout(QUEUE_TIMEOUT, budget.refuse_within(QUEUE_TIMEOUT, || None)).await;
            refusal.ok().map(|it| it.status())
        };
        assert_eq!(status().await, None);
        let _full = budget.record(Purpose::Answers, 8 * MIB);
        budget.try_reserve(LARGE).unwrap_err();
        assert_eq!(status().await, Some(503));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_until_its_deadline_and_returns_a_grant_that_it_has_not_seen() {
        let budget = MemoryBudget::new(8 * MIB);
        let full = budget.record(Purpose::Answers, 8 * MIB);
        assert_eq!(budget.reserve(LARGE).await.unwrap_err().status(), 503);
        assert_eq!(budget.now().since_start(), QUEUE_TIMEOUT);
        let mut waiting = Box::pin(budget.reserve(LARGE));
        timeout(QUEUE_TIMEOUT / 3, &mut waiting).await.unwrap_err();
        drop(full);
        assert_eq!(budget.used(Purpose::Answers), MIB);
        drop(waiting);
        assert_eq!(budget.used(Purpose::Answers), 0);
    }
}
