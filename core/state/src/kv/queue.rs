//! The sessions that wait for locks, in the order of their arrival.
//!
//! The log entry that frees a lock, or ends its delay, also gives it to the first session in its queue. This
//! happens after all commands of the entry, so a session that ends in the same entry gets no lock.
//!
//! # Tickets
//!
//! A server withdraws a request if its client has disconnected. The session may have got the lock a moment
//! before, so the withdrawal also releases the lock. But the client may have repeated its request at another
//! server, and be working under that lock. Therefore each request has a [`Ticket`]:
//!
//! * A repeated request keeps the place of its session, and replaces the ticket there.
//! * A withdrawal affects only a place or a lock with its own ticket.
//! * A request of the holder removes any other ticket from the lock.
//! * A server never tells its client about a lock that has the ticket of another request.
//! * A request that the network has delayed until after its withdrawal has no effect.

use std::sync::Arc;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_base::bug;
use tribune_base::cbor;
use tribune_base::id::{Index, SessionId, Uuid};
use tribune_base::time::{Duration, LeaderTime};
use tribune_base::tree::{Key, Tree};

use super::{Availability, Expiry, Lock, Record, Topic};
use crate::outcome::{Outcome, Reply};
use crate::reader::Reader;
use crate::shared::Shared;
use crate::size::Rows;
use crate::table::{Effects, Snapshot, Tx};

/// Tells the requests of one session for one lock apart. The server that takes a request draws it.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[cbor(transparent)]
pub struct Ticket(#[n(0)] pub u64);

/// A request that waits for the lock of a key. It writes the key when it gets the lock.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/kv/:key`.
pub struct LockRequest {
    #[cbor(n(0), with = "cbor::bytes")]
    pub key: Bytes,
    #[cbor(n(1), with = "cbor::bytes")]
    pub value: Bytes,
    #[n(2)]
    pub flags: u64,
    #[n(3)]
    pub session: SessionId,
    #[n(4)]
    pub ticket: Ticket,
    #[n(5)]
    pub wait: Duration,
    #[n(6)]
    pub ttl: Option<Duration>,
}

/// A place in the queue of a lock.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Waiter {
    /// The newest request of the session.
    #[n(0)]
    pub request: LockRequest,
    /// When the session joined the queue.
    #[n(1)]
    pub since: Index,
    /// When the place lapses. This matters only if the server of the request fails to withdraw it.
    #[n(2)]
    pub until: LeaderTime,
}

/// What has become of a [`LockRequest`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Progress {
    /// The session holds the lock with this fencing token, and no other request can withdraw it.
    Granted(Index),
    /// The session is in the queue.
    Queued,
    /// The session has ended, or another request has taken over its place. The server must repeat the request.
    Displaced,
}

/// The queues of all locks. Invariant: after each log entry, a free lock has no waiters.
pub(super) type Queues = Shared<Contents>;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Contents {
    pub(super) waiters: Rows<(Key, Index, SessionId), Waiter>,
    /// An index over `waiters`.
    by_session: Tree<(SessionId, Key), Index>,
    /// The locks that a withdrawal with this ticket releases.
    pub(super) tickets: Tree<Key, Ticket>,
    /// The last [`WITHDRAWN_MAX`] withdrawals of each session.
    pub(super) withdrawn: Tree<SessionId, Vec<Ticket>>,
}

impl Snapshot {
    /// What has become of a request that was applied. Its topic is [`Topic::Waiter`].
    pub fn lock_progress(&self, request: &LockRequest) -> Progress {
        let (queues, key) = (&self.kv.queues, &*request.key);
        let is_own = queues.tickets.get(key).is_none_or(|it| *it == request.ticket);
        match self.kv.lock(key) {
            Some(it) if it.session == request.session && is_own => {
                Progress::Granted(if bug!(L11) { self.index } else { it.acquired })
            }
            _ if queues.get(key, request.session).is_some() => Progress::Queued,
            _ => Progress::Displaced,
        }
    }
}

impl<'a> Reader<'a> {
    /// The sessions that wait for the lock of a key. The first one gets it next.
    pub fn lock_waiters(self, key: &[u8]) -> impl Iterator<Item = &'a Waiter> + use<'a> {
        let (is_visible, clock) = (self.sees_key(key), self.state.clock);
        self.state.kv.queues.of_key(key).filter(move |it| is_visible && clock <= it.until)
    }
}

/// Adds a request to the queue of its lock. Replies with the row if the session holds the lock instead.
pub(super) fn enqueue(tx: &mut Tx<'_>, request: &LockRequest) -> Outcome {
    let (key, session, clock) = (&*request.key, request.session, tx.state.clock);
    tx.state.session.require(session)?;
    if tx.state.kv.queues.withdrawn.get(&session).is_some_and(|it| it.contains(&request.ticket)) {
        return Ok(Reply::Unmet);
    }
    if let Some(lock) = tx.state.kv.lock(key).filter(|it| it.session == session) {
        if tx.state.kv.queues.tickets.get(key) != Some(&request.ticket) {
            tx.state.kv.queues.tickets.remove(key);
            write(tx, request, lock.acquired);
        }
    } else {
        let queues = &mut tx.state.kv.queues;
        let earlier = queues.remove(key, session).filter(|it| clock <= it.until && !bug!(L14));
        let since = earlier.map_or(tx.effects.at, |it| it.since);
        queues.insert(Waiter { request: request.clone(), since, until: clock + request.wait });
        grant(tx, key);
    }
    let holds = tx.state.kv.holds(key, session);
    Ok(if holds { Reply::Rows(tx.state.all().written(key)) } else { Reply::Done })
}

/// Removes a request from its queue, or releases the lock that it has got.
pub(super) fn withdraw(tx: &mut Tx<'_>, key: &[u8], session: SessionId, ticket: Ticket) -> Reply {
    if !tx.state.session.contains(&session) {
        return Reply::Unmet;
    }
    tx.state.kv.queues.remember_withdrawal(session, ticket);
    let (kv, effects) = (&mut tx.state.kv, &mut tx.effects);
    if kv.queues.get(key, session).is_some_and(|it| it.request.ticket == ticket || bug!(L15)) {
        kv.queues.remove(key, session);
        effects.touch(Topic::Waiter(session));
    } else if kv.holds(key, session) && kv.queues.tickets.get(key) == Some(&ticket) {
        kv.release(key, None, effects);
    }
    Reply::Done
}

/// Gives the locks that a log entry has freed to their first waiters.
pub(crate) fn grant_freed_locks(tx: &mut Tx<'_>) {
    for key in std::mem::take(&mut tx.effects.freed_locks) {
        grant(tx, &key);
    }
}

/// Gives a lock to its first waiter, if it is free.
fn grant(tx: &mut Tx<'_>, key: &[u8]) {
    if tx.state.lock_availability(key) != Availability::Free {
        return;
    }
    while let Some(waiter) = tx.state.kv.queues.pop(key) {
        // A request that has just arrived learns its result from the reply.
        if waiter.since < tx.effects.at {
            tx.effects.touch(Topic::Waiter(waiter.request.session));
        }
        if tx.state.clock <= waiter.until || bug!(L16) {
            write(tx, &waiter.request, tx.effects.at);
            tx.state.kv.queues.tickets.insert(key.into(), waiter.request.ticket);
            return;
        }
    }
}

/// Writes and locks the key of a request.
fn write(tx: &mut Tx<'_>, request: &LockRequest, acquired: Index) {
    let expiry = request.ttl.map(|ttl| Expiry { due: tx.state.clock + ttl, at: tx.stamp + ttl });
    let (written, lock) =
        ((&*request.value, request.flags), Lock { session: request.session, acquired });
    tx.state.kv.put_locked(&request.key, written, lock, expiry, &mut tx.effects);
}

impl Queues {
    /// Returns whether the session had no place in the queue.
    pub(super) fn insert(&mut self, waiter: Waiter) -> bool {
        let (key, session, since) =
            (Key::from(&*waiter.request.key), waiter.request.session, waiter.since);
        self.waiters.insert((Key::clone(&key), since, session), Arc::new(waiter));
        self.by_session.insert((session, key), since).is_none()
    }

    /// Removes a session that has ended from all queues.
    pub(super) fn remove_session(&mut self, session: SessionId, effects: &mut Effects) {
        self.withdrawn.remove(&session);
        let places = self.by_session.range((session, Key::from([]))..).map(|(it, _)| it);
        let keys =
            places.take_while(|it| it.0 == session && !bug!(L18)).map(|it| Key::clone(&it.1));
        for key in keys.collect::<Vec<_>>() {
            self.remove(&key, session);
            effects.touch(Topic::Waiter(session));
        }
    }

    /// A lock or its delay has ended.
    pub(super) fn on_freed(&mut self, key: &[u8], effects: &mut Effects) {
        self.tickets.remove(key);
        if self.has_waiters(key) {
            effects.freed_locks.push(key.into());
        }
    }

    pub(super) fn has_waiters(&self, key: &[u8]) -> bool {
        self.of_key(key).next().is_some()
    }

    pub(super) fn save(&self, out: &mut dyn FnMut(Record)) {
        self.waiters.values().for_each(|it| out(Record::Waiter(Waiter::clone(it))));
        for (key, ticket) in self.tickets.iter() {
            out(Record::Ticket { key: Bytes::copy_from_slice(key), ticket: *ticket });
        }
        self.withdrawn.iter().for_each(|(id, it)| out(Record::Withdrawn(*id, it.clone())));
    }

    fn remember_withdrawal(&mut self, session: SessionId, ticket: Ticket) {
        let earlier =
            self.withdrawn.get(&session).into_iter().flatten().filter(|it| **it != ticket);
        let tickets = [&ticket].into_iter().chain(earlier).take(WITHDRAWN_MAX).copied().collect();
        self.withdrawn.insert(session, tickets);
    }

    fn pop(&mut self, key: &[u8]) -> Option<Arc<Waiter>> {
        let first = if bug!(L13) { self.of_key(key).last() } else { self.of_key(key).next() }?
            .request
            .session;
        self.remove(key, first)
    }

    fn remove(&mut self, key: &[u8], session: SessionId) -> Option<Arc<Waiter>> {
        let since = self.by_session.remove(&(session, key.into()))?;
        self.waiters.remove(&(key.into(), since, session))
    }

    fn get(&self, key: &[u8], session: SessionId) -> Option<&Arc<Waiter>> {
        let since = self.by_session.get(&(session, key.into()))?;
        self.waiters.get(&(key.into(), *since, session))
    }

    fn of_key<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = &'a Waiter> + use<'a> {
        let key = Key::from(key);
        let from = (Key::clone(&key), Index(0), SessionId(Uuid(0)));
        self.waiters.range(from..).take_while(move |(it, _)| it.0 == key).map(|(_, it)| &**it)
    }
}

/// Checks the invariants of the queues. O(size).
pub(super) fn check(state: &Snapshot) -> Result<(), &'static str> {
    let queues = &state.kv.queues;
    for ((key, since, session), _) in queues.waiters.iter() {
        if !state.session.contains(session) {
            return Err("a session that does not exist waits for a lock");
        }
        if [Availability::Free, Availability::Held(*session)]
            .contains(&state.lock_availability(key))
        {
            return Err("a session waits for a lock that is free, or its own");
        }
        if state.index < *since {
            return Err("a waiter is newer than the state");
        }
    }
    if queues.by_session.len() != queues.waiters.len() {
        return Err("the index of waiters is wrong");
    }
    if queues.tickets.iter().any(|(key, _)| state.kv.lock(key).is_none()) {
        return Err("a key without a lock has a ticket");
    }
    if queues.withdrawn.iter().any(|(session, _)| !state.session.contains(session)) {
        return Err("a session that does not exist has withdrawals");
    }
    Ok(())
}

/// How many withdrawals of a session may overtake one of its requests.
const WITHDRAWN_MAX: usize = 16;

#[cfg(test)]
mod tests;
