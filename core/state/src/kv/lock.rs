//! Locks of keys, lock delays, and the TTLs of keys.
//!
//! A session holds the lock of a key until it releases the lock or ends. If it has ended, its client may not
//! know that yet. Therefore other sessions get the lock only after a delay.
//!
//! Each acquisition has a fencing token: the index of its log entry. A resource that stores the highest token
//! it has received, and refuses smaller ones, is protected from clients that have lost the lock.

use std::sync::Arc;

use tribune_base::bug;
use tribune_base::id::{Index, SessionId};
use tribune_base::time::LeaderTime;
use tribune_base::tree::Key;

use super::entry::{Entry, Expiry, Lock, Parts};
use super::{Effects, Table};
use crate::outcome::{Outcome, Reply};
use crate::reader::Reader;
use crate::session::{LOCK_DELAY_MAX, Session};
use crate::table::{Snapshot, Tx};

/// A key or lock delay with a deadline.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Due {
    /// A key with a TTL.
    Key(Key),
    /// A lock delay.
    LockDelay(Key),
}

/// Whether a session can acquire the lock of a key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Availability {
    /// Any session can acquire the lock.
    Free,
    /// This session holds the lock.
    Held(SessionId),
    /// The last holder has ended. Until this time, no session can acquire the lock.
    Delayed(LeaderTime),
}

impl Snapshot {
    /// Whether a session can acquire the lock of a key now.
    pub fn lock_availability(&self, key: &[u8]) -> Availability {
        match (self.kv.lock(key), self.kv.lock_delays.get(key)) {
            (Some(lock), _) => Availability::Held(lock.session),
            (None, Some(until)) if !bug!(L17) => Availability::Delayed(*until),
            (None, _) => Availability::Free,
        }
    }
}

impl<'a> Reader<'a> {
    /// The locked keys, by session.
    pub fn locked_keys(self) -> impl Iterator<Item = (SessionId, &'a Entry)> {
        let kv = &self.state.kv;
        let keys = kv.locks.iter().filter(move |((_, key), ())| self.sees_key(key));
        keys.filter_map(|((session, key), ())| Some((*session, kv.get(key)?)))
    }

    /// The keys with a lock delay, in order.
    pub fn delayed_locks(self) -> impl Iterator<Item = &'a [u8]> {
        let keys = self.state.kv.lock_delays.iter().map(|(key, _)| &**key);
        keys.filter(move |it| self.sees_key(it))
    }
}

/// Sets a key and locks it for a session, if that is possible.
pub(super) fn acquire(
    tx: &mut Tx<'_>,
    key: &[u8],
    written: (&[u8], u64),
    session: SessionId,
) -> Outcome {
    let clock = tx.state.clock;
    let (kv, effects) = (&mut tx.state.kv, &mut tx.effects);
    if kv.lock_delays.get(key).is_some_and(|until| clock < *until) {
        return Ok(Reply::Unmet);
    }
    if !bug!(K06) {
        tx.state.session.require(session)?;
    }
    if kv.lock(key).map_or_else(|| kv.queues.has_waiters(key), |it| it.session != session) {
        return Ok(Reply::Unmet);
    }
    // The client learns that it holds the lock, so no earlier request may withdraw it.
    kv.queues.tickets.remove(key);
    kv.put_locked(key, written, Lock { session, acquired: effects.at }, None, effects);
    Ok(Reply::Done)
}

/// Ends the locks of a session that has ended, and begins their delays.
pub(crate) fn end_locks(tx: &mut Tx<'_>, session: &Session) {
    let until = tx.state.clock + session.lock_delay.min(LOCK_DELAY_MAX);
    let (kv, effects) = (&mut tx.state.kv, &mut tx.effects);
    kv.queues.remove_session(session.id, effects);
    for key in kv.locked_by(session.id).map(Arc::clone).collect::<Vec<_>>() {
        if session.delete_keys {
            kv.delete(&key, effects);
        } else {
            kv.release(&key, None, effects);
        }
        if !session.lock_delay.is_zero() && !bug!(K04) {
            kv.delay_lock(&key, until);
        }
    }
}

impl Table {
    /// The keys whose locks a session holds.
    pub(crate) fn locked_by(&self, session: SessionId) -> impl Iterator<Item = &Key> {
        let locks = self.locks.range((session, Key::from([]))..).map(|(lock, ())| lock);
        locks.take_while(move |it| it.0 == session).map(|it| &it.1)
    }

    /// The lock of a key, if a session holds it.
    pub(super) fn lock(&self, key: &[u8]) -> Option<Lock> {
        self.get(key).and_then(Entry::lock)
    }

    pub(super) fn holds(&self, key: &[u8], session: SessionId) -> bool {
        self.lock(key).is_some_and(|it| it.session == session || bug!(L09))
    }

    /// Sets a key and its lock. No other session may hold the lock.
    pub(super) fn put_locked(
        &mut self,
        key: &[u8],
        (value, flags): (&[u8], u64),
        lock: Lock,
        expiry: Option<Expiry>,
        effects: &mut Effects,
    ) {
        let old = self.get(key).cloned();
        let before = old.as_ref().map_or_else(|| Parts::absent(key), Entry::parts);
        let lock_index = before.lock_index + u64::from(before.lock.is_none() || bug!(L10));
        let new = Parts { key, value, flags, lock_index, lock: Some(lock), expiry, ..before };
        self.put(old.as_ref(), new, effects);
    }

    /// Unlocks a key, and replaces its value and flags if there are new ones.
    pub(super) fn release(
        &mut self,
        key: &[u8],
        written: Option<(&[u8], u64)>,
        effects: &mut Effects,
    ) {
        let Some(old) = self.get(key).cloned() else { return };
        let mut new = Parts { lock: None, ..old.parts() };
        if let Some((value, flags)) = written {
            new = Parts { value, flags, expiry: None, ..new };
        }
        self.put(Some(&old), new, effects);
        self.queues.on_freed(key, effects);
    }

    /// Sets when a key expires. Returns whether the key exists.
    pub(super) fn limit(&mut self, key: &[u8], expiry: Expiry, effects: &mut Effects) -> bool {
        let Some(old) = self.get(key).cloned() else { return false };
        self.put(Some(&old), Parts { expiry: Some(expiry), ..old.parts() }, effects);
        true
    }

    /// Starts a lock delay. Returns whether the key had none before.
    pub(super) fn delay_lock(&mut self, key: &[u8], until: LeaderTime) -> bool {
        let key = Key::from(key);
        let before = self.lock_delays.insert(Key::clone(&key), until);
        if let Some(before) = before {
            self.due.remove(&(before, Due::LockDelay(Key::clone(&key))));
        }
        self.due.insert((until, Due::LockDelay(key)), ());
        before.is_none()
    }

    /// Deletes the keys and ends the lock delays that are due.
    pub(super) fn expire(&mut self, clock: LeaderTime, effects: &mut Effects) {
        let due =
            self.due.iter().map(|(it, ())| it).take_while(|(at, _)| *at <= clock || bug!(T05));
        for (at, due) in due.take(EXPIRED_MAX).cloned().collect::<Vec<_>>() {
            match &due {
                Due::Key(key) => self.delete(key, effects),
                Due::LockDelay(key) => {
                    self.lock_delays.remove(key);
                    self.queues.on_freed(key, effects);
                    self.due.remove(&(at, due));
                }
            }
        }
    }

    /// Updates the indexes over locks and deadlines after `old` was replaced by `new`.
    pub(super) fn reindex(&mut self, old: Option<Parts<'_>>, new: Option<Parts<'_>>) {
        let session = |it: &Parts<'_>| it.lock.map(|it| it.session);
        let due = |it: &Parts<'_>| it.expiry.map(|it| it.due);
        let (held, holds) = (old.as_ref().and_then(session), new.as_ref().and_then(session));
        let (was_due, is_due) = (old.as_ref().and_then(due), new.as_ref().and_then(due));
        if (held, was_due) == (holds, is_due) {
            return;
        }
        let Some(key) = old.or(new).map(|it| Key::from(it.key)) else { return };
        if let Some(session) = held {
            self.locks.remove(&(session, Key::clone(&key)));
        }
        if let Some(session) = holds {
            self.locks.insert((session, Key::clone(&key)), ());
        }
        if let Some(at) = was_due {
            self.due.remove(&(at, Due::Key(Key::clone(&key))));
        }
        if let Some(at) = is_due {
            self.due.insert((at, Due::Key(key)), ());
        }
    }
}

/// Checks the invariants of locks and deadlines. O(size).
pub(super) fn check(state: &Snapshot) -> Result<(), &'static str> {
    let kv = &state.kv;
    let (mut locks, mut limits) = (0, 0);
    for entry in kv.list(b"") {
        let Parts { key, lock, expiry, modify, lock_index, .. } = entry.parts();
        if let Some(Lock { session, acquired }) = lock {
            locks += 1;
            if !state.session.contains(&session) {
                return Err("a session that does not exist holds a lock");
            }
            if !kv.locks.contains_key(&(session, key.into())) {
                return Err("a lock is missing in the index of locks");
            }
            if lock_index == 0 || acquired == Index(0) || state.index < acquired.max(modify) {
                return Err("the indexes of a lock are wrong");
            }
        }
        if let Some(Expiry { due, .. }) = expiry {
            limits += 1;
            if !kv.due.contains_key(&(due, Due::Key(key.into()))) {
                return Err("a key is missing in the index of deadlines");
            }
        }
    }
    let delays = kv
        .lock_delays
        .iter()
        .all(|(key, until)| kv.due.contains_key(&(*until, Due::LockDelay(Key::clone(key)))));
    if !delays || kv.due.len() != limits + kv.lock_delays.len() || kv.locks.len() != locks {
        return Err("the indexes of locks and deadlines are wrong");
    }
    Ok(())
}

/// One log entry ends at most this many keys and lock delays, so that it takes milliseconds.
const EXPIRED_MAX: usize = 1_000;

#[cfg(test)]
mod tests;
