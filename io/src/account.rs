//! Keeps the [account of memory](tribune_api::memory) for all tasks of an agent, and lets them wait for room.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::{fmt, io, thread};

use bytes::Bytes;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tribune_api::error::Error;
use tribune_api::memory::{self, CONNECTION_LEN, Ledger, Purpose, Rank};
use tribune_base::time::Duration;

use crate::memory::{Gauge, has_gaps, trim};

/// The account of one agent. Clones share it.
#[derive(Clone)]
pub(crate) struct Account(Arc<Shared>);

#[derive(Default)]
struct Shared {
    /// The size of the ledger, for readers without the lock.
    max: usize,
    books: Mutex<Books>,
    /// Large requests get room in the order of their arrival.
    line: tokio::sync::Mutex<()>,
    /// `None` in simulations, and on systems that do not tell.
    gauge: OnceLock<Gauge>,
    /// Changes when idle connections and blocking queries must end.
    shedding: watch::Sender<()>,
    released: Notify,
    shrink_cache: OnceLock<Box<dyn Fn(usize) + Send + Sync>>,
    /// The length of all entries that the log has got, and of the rows that the state has dropped.
    written: AtomicU64,
}

#[derive(Default)]
struct Books {
    ledger: Ledger,
    /// The buffers of answers, by their addresses.
    held: BTreeMap<usize, Buffer>,
    /// The cost of those that are not admitted.
    arrived: usize,
    /// When a request has last found no room.
    lacked: Option<Instant>,
    /// When a client has last found all connections taken.
    crowded: Option<Instant>,
    /// How many requests were refused.
    refused: u64,
}

struct Buffer {
    holders: usize,
    cost: usize,
    /// Whether the ledger has it. Otherwise it has arrived from another agent, and its request has not seen it yet.
    is_admitted: bool,
}

/// A part of the account. Dropping it makes room for others.
#[derive(Debug)]
pub(crate) struct Share {
    account: Account,
    purpose: Purpose,
    len: usize,
}

/// The body of an answer while it is sent.
struct Held(Bytes, Account);

/// The moment at which a long answer has begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    /// Stands for the state that the answer may keep.
    written: u64,
    at: Instant,
}

impl Default for Account {
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

impl Account {
    pub(crate) fn new(max: usize) -> Self {
        let books = Mutex::new(Books { ledger: Ledger::new(max), ..Books::default() });
        Self(Arc::new(Shared { max, books, ..Shared::default() }))
    }

    /// Sets the function that drops shares of [`Purpose::Cache`], until they have at most the given size.
    pub(crate) fn set_cache(&self, shrink: impl Fn(usize) + Send + Sync + 'static) {
        _ = self.0.shrink_cache.set(Box::new(shrink));
    }

    /// Measures the memory of the process from now on. That has a thread of its own, because all others may be busy.
    pub(crate) fn follow(&self, gauge: Gauge) -> io::Result<()> {
        let account = Arc::downgrade(&self.0);
        _ = self.0.gauge.set(gauge);
        let follow = move || {
            while let Some(pause) = account.upgrade().map(|it| Self(it).review()) {
                thread::sleep(pause);
            }
        };
        thread::Builder::new().name("memory".into()).stack_size(256 << 10).spawn(follow).map(drop)
    }

    /// Acts on a new measurement. Returns the time until the next one, in which the process cannot use up its memory.
    fn review(&self) -> Duration {
        let mut ledger = self.measure();
        let has_lacked = self.has_lacked();
        if ledger.is_short() || has_lacked && ledger.free() < self.max().saturating_mul(2) {
            trim();
            ledger = self.measure();
        }
        if ledger.must_shed() {
            self.0.shedding.send_replace(());
        }
        if has_lacked {
            self.0.released.notify_waiters();
        }
        Duration::from_millis((ledger.free() >> 20).clamp(10, 1_000) as u64)
    }

    /// The longest answer that can be built now without a share.
    pub(crate) fn answer_len_max(&self) -> usize {
        let len = self.measure().answer_len_max();
        // A longer answer asks for its own gap. The buffer of a shorter one doubles.
        if has_gaps([GAP, 2 * GAP]) { len } else { len.min(GAP / 8) }
    }

    /// The account after a new measurement.
    fn measure(&self) -> Ledger {
        let measured = self.0.gauge.get().and_then(|it| Some((it.available, it.used()?)));
        let ledger = &mut self.lock().ledger;
        if let Some((memory, used)) = measured {
            ledger.on_measured(memory, used);
        }
        ledger.clone()
    }

    /// Changes when idle connections and blocking queries must end.
    pub(crate) fn shedding(&self) -> watch::Receiver<()> {
        self.0.shedding.subscribe()
    }

    pub(crate) fn admits_connection(&self) -> bool {
        self.lock().ledger.admits_connection()
    }

    /// The account as it is now, and the number of requests that it has refused.
    pub(crate) fn read(&self) -> (Ledger, u64) {
        let books = self.lock();
        (books.ledger.clone(), books.refused)
    }

    pub(crate) fn max(&self) -> usize {
        self.0.max
    }

    /// Records memory that is in use already, or whose use cannot be refused.
    pub(crate) fn record(&self, purpose: Purpose, len: usize) -> Share {
        self.lock().ledger.resize(purpose, 0, len);
        Share { account: self.clone(), purpose, len }
    }

    /// Takes a share if there is room. Others do not give way.
    pub(crate) fn take_spare(&self, purpose: Purpose, rank: Rank, len: usize) -> Option<Share> {
        let ledger = &mut self.lock().ledger;
        ledger.admits(purpose, rank, len).then(|| {
            ledger.resize(purpose, 0, len);
            Share { account: self.clone(), purpose, len }
        })
    }

    /// Takes a share if there is room, if necessary that of the cache.
    fn try_take(&self, purpose: Purpose, rank: Rank, len: usize) -> Option<Share> {
        let take = || {
            let is_scattered = (rank == Rank::Large || GAP / 2 <= len)
                && self.read().0.admits(purpose, rank, len)
                && !has_gaps([len, GAP, GAP]);
            if is_scattered { None } else { self.take_spare(purpose, rank, len) }
        };
        take().or_else(|| {
            // An outage lets requests pile up, and needs the last answers.
            let kept = self.max() / 16;
            if kept < self.read().0.used(Purpose::Cache) {
                self.0.shrink_cache.get().inspect(|shrink| shrink(kept));
            }
            take().or_else(|| {
                self.lock().lacked = Some(Instant::now());
                None
            })
        })
    }

    /// Takes a share, or refuses the request at once.
    pub(crate) fn take(&self, purpose: Purpose, rank: Rank, len: usize) -> Result<Share, Error> {
        self.try_take(purpose, rank, len).ok_or_else(|| self.refuse(purpose))
    }

    /// Waits for a share. Refuses the request at the `deadline`.
    pub(crate) async fn wait_for(
        &self,
        (purpose, rank): (Purpose, Rank),
        len: usize,
        deadline: Instant,
    ) -> Result<Share, Error> {
        match timeout_at(deadline, self.wait_in_line((purpose, rank), len)).await {
            Ok(Some(share)) => Ok(share),
            // Only a longer one in front of it may have held this request up.
            Ok(None) | Err(_) => self.take(purpose, rank, len),
        }
    }

    /// `None`: other clients need the connection of the request.
    async fn wait_in_line(&self, (purpose, rank): (Purpose, Rank), len: usize) -> Option<Share> {
        let _turn = if rank == Rank::Large { Some(self.0.line.lock().await) } else { None };
        loop {
            let mut released = pin!(self.0.released.notified());
            released.as_mut().enable();
            match self.try_take(purpose, rank, len) {
                Some(share) => return Some(share),
                None if (rank == Rank::Large || purpose == Purpose::Bodies)
                    && self.is_crowded() =>
                {
                    return None;
                }
                None => released.await,
            }
        }
    }

    /// Refuses a read shortly before its agent stops waiting for it, if requests lack room then, or for an `other` reason. That
    /// agent would take the silence for a failure of this one.
    pub(crate) async fn refuse_within(
        &self,
        wait: Duration,
        other: impl FnOnce() -> Option<Error>,
    ) -> Error {
        sleep(wait - (wait / 8).min(Duration::from_millis(500))).await;
        match self.has_lacked().then(|| self.refuse(Purpose::Answers)).or_else(other) {
            Some(error) => error,
            None => std::future::pending().await,
        }
    }

    pub(crate) fn refuse(&self, purpose: Purpose) -> Error {
        self.lock().refused += 1;
        purpose.refusal()
    }

    /// Counts the body of an answer until its last part is dropped. All clients of one buffer share its cost. Returns
    /// whether there is room. Without a `rank`, the body is counted in any case.
    pub(crate) fn hold(&self, body: &mut Bytes, rank: Option<Rank>) -> bool {
        if body.len() <= CONNECTION_LEN {
            return true;
        }
        if rank == Some(Rank::Large) && !has_gaps([GAP; 2]) {
            return false;
        }
        let mut books = self.lock();
        let Books { ledger, held, arrived, .. } = &mut *books;
        let known = held.get(&body.as_ptr().addr());
        if known.is_none_or(|it| !it.is_admitted) {
            let cost = known.map_or_else(|| memory::cost(body.len()), |it| it.cost);
            if rank.is_some_and(|it| !ledger.admits(Purpose::Answers, it, cost)) {
                return false;
            }
            ledger.resize(Purpose::Answers, 0, cost);
            *arrived -= known.map_or(0, |it| it.cost);
        }
        self.wrap(&mut books, body).is_admitted = true;
        true
    }

    /// Counts the body of another agent's response until its request [holds](Self::hold) or drops it. Returns whether
    /// the body is long enough for that.
    pub(crate) fn on_arrival(&self, body: &mut Bytes) -> bool {
        let is_long = CONNECTION_LEN < body.len();
        if is_long {
            let mut books = self.lock();
            let cost = self.wrap(&mut books, body).cost;
            books.arrived += cost;
        }
        is_long
    }

    /// Waits for a moment while responses arrive faster than their requests look at them.
    pub(crate) async fn let_arrivals_pass(&self) {
        for _ in 0..1_000 {
            let is_congested = {
                let books = self.lock();
                (books.ledger.max() / 8).max(ARRIVED_MIN) < books.arrived
            };
            if !is_congested {
                return;
            }
            sleep(Duration::from_millis(1)).await;
        }
    }

    fn wrap<'a>(&self, books: &'a mut Books, body: &mut Bytes) -> &'a mut Buffer {
        let new = Buffer { holders: 0, cost: memory::cost(body.len()), is_admitted: false };
        let buffer = books.held.entry(body.as_ptr().addr()).or_insert(new);
        buffer.holders += 1;
        *body = Bytes::from_owner(Held(std::mem::take(body), self.clone()));
        buffer
    }

    /// Whether a reader that has taken nothing for so long, and has begun at `mark`, loses its answer.
    pub(crate) fn gives_up_on(&self, stalled: Duration, mark: Mark) -> bool {
        STALL_MAX <= stalled
            || CROWDED_STALL <= stalled && self.is_crowded()
            || STALL / 5 <= stalled && self.lock().ledger.is_short()
            || self.is_outdated(mark)
            || self.is_needed_after(stalled)
    }

    /// Whether a client that has held its share for so long has to give it to others.
    pub(crate) fn is_needed_after(&self, held: Duration) -> bool {
        STALL <= held && self.has_lacked() || self.hinders_restore(held)
    }

    /// A client has found all connections taken. For a moment, large requests wait neither for room nor for their clients.
    pub(crate) fn on_crowded(&self) {
        self.release(|it| it.crowded = Some(Instant::now()));
    }

    pub(crate) fn is_crowded(&self) -> bool {
        self.lock().crowded.is_some_and(|it| it.elapsed() <= WAIT_MAX)
    }

    pub(crate) fn has_lacked(&self) -> bool {
        self.lock().lacked.is_some_and(|it| it.elapsed() <= WAIT_MAX)
    }

    /// A follower cannot let a restore wait, so its clients give way sooner, even if they read.
    fn hinders_restore(&self, held: Duration) -> bool {
        STALL / 5 <= held && !self.lock().ledger.admits(Purpose::Restore, Rank::Urgent, 0)
    }

    /// Waits until a restore has the memory of the answers in progress. It goes on at the `deadline` in any case.
    pub(crate) async fn let_answers_end(&self, deadline: Instant) {
        _ = timeout_at(deadline, self.wait_in_line((Purpose::Restore, Rank::Urgent), 0)).await;
    }

    /// The log has got `len` more bytes, or the state has dropped them.
    pub(crate) fn on_written(&self, len: usize) {
        self.0.written.fetch_add(len as u64, Ordering::Relaxed);
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark { written: self.0.written.load(Ordering::Relaxed), at: Instant::now() }
    }

    /// The client has taken a part of a body that keeps no state.
    pub(crate) fn on_progress(&self, mark: &mut Mark) {
        mark.written = self.0.written.load(Ordering::Relaxed);
    }

    /// Whether the state at `mark` may keep too many replaced rows from being freed, or a restore needs the memory.
    pub(crate) fn is_outdated(&self, mark: Mark) -> bool {
        self.is_replaced(mark) || self.hinders_restore(mark.at.elapsed())
    }

    /// Whether a backup keeps too many replaced rows, and the process or an upload of this size needs their memory.
    pub(crate) fn gives_up_backup(&self, mark: Mark, upload_size: usize) -> bool {
        self.is_replaced(mark) && (self.max() / 8 < upload_size || self.lock().ledger.is_short())
    }

    fn is_replaced(&self, mark: Mark) -> bool {
        let written = self.0.written.load(Ordering::Relaxed) - mark.written;
        (self.max() / 2).max(OUTDATED_MIN) as u64 <= written
    }

    fn release(&self, change: impl FnOnce(&mut Books)) {
        let mut books = self.lock();
        change(&mut books);
        if books.lacked.is_some() {
            self.0.released.notify_waiters();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Books> {
        self.0.books.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Share {
    /// Refuses the blocking query with this share, as soon as others need its memory.
    pub(crate) async fn shed(&self) -> Error {
        _ = self.account.shedding().changed().await;
        self.account.refuse(self.purpose)
    }

    /// Grows the share to `len` bytes, or refuses its request.
    pub(crate) fn grow_to(&mut self, rank: Rank, len: usize) -> Result<(), Error> {
        if self.len < len {
            // A share does not compete with itself.
            let before = self.len;
            self.resize(0);
            let grown = self.account.take(self.purpose, rank, len);
            *self = grown.inspect_err(|_| self.resize(before))?;
        }
        Ok(())
    }

    /// Grows the share to `len` bytes, also without room.
    pub(crate) fn raise_to(&mut self, len: usize) {
        self.resize(self.len.max(len));
    }

    /// Gives the share another size, also without room.
    pub(crate) fn resize(&mut self, len: usize) {
        if len != self.len {
            let from = std::mem::replace(&mut self.len, len);
            self.account.release(|it| it.ledger.resize(self.purpose, from, len));
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let address = self.0.as_ptr().addr();
        self.1.release(|Books { ledger, held, arrived, .. }| {
            let buffer = held.get_mut(&address).expect("a body is counted until it is dropped");
            buffer.holders -= 1;
            if buffer.holders == 0 {
                match buffer.is_admitted {
                    true => ledger.resize(Purpose::Answers, buffer.cost, 0),
                    false => *arrived -= buffer.cost,
                }
                held.remove(&address);
            }
        });
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Account").finish_non_exhaustive()
    }
}

/// How long a request waits for room.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(3);

/// After this time without progress, a client loses its share if others lack room.
pub(crate) const STALL: Duration = Duration::from_secs(5);

/// After this time without progress, it loses its connection if all connections are taken.
pub(crate) const CROWDED_STALL: Duration = Duration::from_millis(250);

/// After this time, it loses the share in any case.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(300);

/// A large request leaves two gaps of this many bytes in the heap, for a response of another agent and for its decoding.
const GAP: usize = 3 << 20;

/// Responses of this many bytes may wait for their requests, however small the account is.
const ARRIVED_MIN: usize = 4 << 20;

/// A long answer outlasts writes of this many bytes, however small the account is.
const OUTDATED_MIN: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;
    const LARGE: (Purpose, Rank) = (Purpose::Answers, Rank::Large);

    #[test]
    fn the_clients_of_one_body_share_its_cost_until_the_last_part_is_dropped() {
        let account = Account::new(4 * MIB);
        let used = || account.read().0.used(Purpose::Answers);
        let mut bodies = vec![Bytes::from(vec![0; 2 * MIB]); 100];
        assert!(bodies.iter_mut().all(|it| account.hold(it, Some(Rank::Large))));
        assert!(!account.hold(&mut vec![0; MIB].into(), Some(Rank::Large)));
        let part = bodies[7].slice(5..9);
        drop(bodies);
        assert_eq!(used(), 3 * MIB);
        drop(part);
        assert_eq!(used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_pauses_until_the_responses_that_have_arrived_are_held_or_dropped() {
        let (account, start) = (Account::new(4 * MIB), Instant::now());
        let mut bodies = [(); 3].map(|()| Bytes::from(vec![0; 2 * MIB]));
        assert!(bodies.iter_mut().all(|it| account.on_arrival(it)));
        account.let_arrivals_pass().await;
        let (paused, [mut held, mut refused, _third]) = (start.elapsed(), bodies);
        assert_eq!(
            [&mut held, &mut refused].map(|it| account.hold(it, Some(Rank::Large))),
            [true, false]
        );
        drop(refused);
        account.let_arrivals_pass().await;
        assert!(!paused.is_zero() && paused == start.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_restore_waits_for_answers_and_ends_those_that_take_long() {
        let (account, start) = (Account::new(8 * MIB), Instant::now());
        let (answer, mut mark) = (account.record(Purpose::Answers, 6 * MIB), account.mark());
        let _restore = account.record(Purpose::Restore, 3 * MIB);
        assert!(!account.gives_up_on(Duration::ZERO, mark));
        account.let_answers_end(start + WAIT_MAX).await;
        account.on_progress(&mut mark);
        assert!(account.gives_up_on(Duration::ZERO, mark));
        drop(answer);
        account.let_answers_end(start + 2 * WAIT_MAX).await;
        assert_eq!((start.elapsed(), account.read().1), (WAIT_MAX, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_read_of_another_agent_is_refused_in_time_only_while_room_is_lacking() {
        let account = Account::new(8 * MIB);
        let status = async || {
            let refusal =
                tokio::time::timeout(WAIT_MAX, account.refuse_within(WAIT_MAX, || None)).await;
            refusal.ok().map(|it| it.status())
        };
        assert_eq!(status().await, None);
        let _full = account.record(Purpose::Answers, 8 * MIB);
        account.take(Purpose::Answers, Rank::Large, MIB).unwrap_err();
        assert_eq!(status().await, Some(503));
    }

    #[tokio::test(start_paused = true)]
    async fn the_cache_gives_way_first_and_then_a_request_waits_until_its_deadline() {
        let (account, start) = (Account::new(8 * MIB), Instant::now());
        let cache = Mutex::new(account.take_spare(Purpose::Cache, Rank::Large, 2 * MIB));
        account.set_cache(move |_| drop(cache.lock().unwrap().take()));
        let first = account.record(Purpose::Answers, 4 * MIB);
        let _second = account.wait_for(LARGE, 4 * MIB, start).await.unwrap();
        assert!(!account.is_needed_after(STALL));

        let refusal = account.wait_for(LARGE, MIB, start + WAIT_MAX).await.unwrap_err();
        assert_eq!((refusal.status(), start.elapsed(), account.read().1), (503, WAIT_MAX, 1));
        assert_eq!([STALL / 2, STALL].map(|it| account.is_needed_after(it)), [false, true]);
        tokio::spawn(async move {
            sleep(WAIT_MAX / 3).await;
            drop(first);
        });
        account.wait_for(LARGE, MIB, start + 2 * WAIT_MAX).await.unwrap();
        assert_eq!(start.elapsed(), WAIT_MAX + WAIT_MAX / 3);
    }
}
