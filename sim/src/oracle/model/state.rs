//! Keys, sessions and locks in their simplest form: no indexes, and a search through all rows for each
//! command.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tribune_base::duration;
use tribune_base::id::{Index, SessionId};
use tribune_base::time::{Duration, LeaderTime, WallTime};
use tribune_state::kv::{self, Expiry, Lock, LockRequest, Ticket};
use tribune_state::{Session, Snapshot, Status, catalog, session, txn};

use crate::workload::OUTSIDE;

/// The state after a log entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub(crate) rows: BTreeMap<Bytes, Row>,
    /// Each session, and the end of its countdown.
    pub(crate) sessions: BTreeMap<SessionId, (Session, Option<LeaderTime>)>,
    /// The ends of the lock delays.
    pub(crate) delays: BTreeMap<Bytes, LeaderTime>,
    /// The requests that wait for any lock, oldest first, and when each lapses.
    pub(crate) waiters: Vec<(LockRequest, LeaderTime)>,
    /// The granted requests whose withdrawal would release the lock.
    pub(crate) granted: Vec<LockRequest>,
    /// The tickets of all withdrawals.
    withdrawn: Vec<Ticket>,
    pub(crate) clock: LeaderTime,
    pub(crate) effects: Effects,
}

/// The last log entry, and what it has changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Effects {
    pub(crate) at: Index,
    pub(crate) stamp: WallTime,
    pub(crate) keys: BTreeSet<Bytes>,
    /// The sessions that were created or have ended.
    pub(crate) sessions: BTreeSet<SessionId>,
    /// The key and the fencing token of a lock that a withdrawal has released.
    pub(crate) withdrawn: Option<(Bytes, Index)>,
}

/// One version of a key.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Row {
    pub(crate) value: Bytes,
    pub(crate) flags: u64,
    pub(crate) create: Index,
    pub(crate) modify: Index,
    pub(crate) lock_index: u64,
    pub(crate) lock: Option<Lock>,
    pub(crate) expiry: Option<Expiry>,
}

/// The rows that a command returns, or `None` if it fails.
pub(crate) type Rows = Option<Vec<(Bytes, Row)>>;

impl Row {
    pub(crate) fn session(&self) -> Option<SessionId> {
        self.lock.map(|it| it.session)
    }

    /// Whether a row of the real store has the same content.
    pub(crate) fn matches(&self, it: &kv::Entry) -> bool {
        (&*self.value, self.flags, self.create, self.modify)
            == (it.value(), it.flags(), it.create(), it.modify())
            && (self.lock_index, self.lock, self.expiry)
                == (it.lock_index(), it.lock(), it.expiry())
    }
}

/// Keys and locks.
impl State {
    /// Returns whether the condition of the command holds.
    pub(super) fn apply_kv(&mut self, command: &kv::Command) -> bool {
        use kv::Command as C;
        match command {
            C::Cas { key, index, .. } if self.row(key).modify != *index => return false,
            C::Set { key, value, flags } | C::Cas { key, value, flags, .. } => {
                self.set(key, value, *flags);
            }
            C::DeleteCas { key, index } if ![Index(0), *index].contains(&self.row(key).modify) => {
                return false;
            }
            C::Delete { key } | C::DeleteCas { key, .. } => self.delete(|it, _| it == key),
            C::DeleteTree { prefix } => self.delete(|it, _| it.starts_with(prefix)),
            C::Acquire { key, session, .. } if !self.can_acquire(key, *session) => return false,
            C::Acquire { key, value, flags, session } => {
                self.set(key, value, *flags);
                self.set_lock(key, Some(*session));
            }
            C::Release { key, session, .. } if self.holder(key) != Some(*session) => return false,
            C::Release { key, value, flags, .. } => {
                self.set(key, value, *flags);
                self.set_lock(key, None);
            }
            C::Enqueue(it) if !self.sessions.contains_key(&it.session) => return false,
            C::Enqueue(it) if self.withdrawn.contains(&it.ticket) => return false,
            C::Enqueue(request) => self.enqueue(request),
            C::Withdraw { session, .. } if !self.sessions.contains_key(session) => return false,
            C::Withdraw { ticket, .. } => self.withdraw(*ticket),
            C::Limit { key, ttl } => {
                let Some(row) = self.rows.get_mut(key) else { return false };
                row.expiry = Some(Expiry { due: self.clock + *ttl, at: self.effects.stamp + *ttl });
            }
            C::Expire => {
                let clock = self.clock;
                self.delete(|_, row| row.expiry.is_some_and(|it| it.due <= clock));
                self.delays.retain(|_, until| clock < *until);
            }
            C::ReapTombstones { .. } => {}
        }
        true
    }

    pub(super) fn apply_txn(&mut self, command: &txn::Command) -> Rows {
        use txn::Command::{EndSession, Kv, Put, Read, Remove};
        use txn::Read as R;
        let checked = |key: &Bytes, row: &Row| {
            vec![(key.clone(), Row { value: Bytes::new(), ..row.clone() })]
        };
        match command {
            Kv(command) => self.apply_kv(command).then(|| {
                written(command).map(|(key, _)| checked(key, &self.row(key))).unwrap_or_default()
            }),
            Read(R::Get(key)) if !self.rows.contains_key(key) => None,
            Read(R::Get(key) | R::GetOrEmpty(key)) => Some(vec![(key.clone(), self.row(key))]),
            Read(R::GetTree(prefix)) => {
                Some(self.rows.clone().into_iter().filter(|it| it.0.starts_with(prefix)).collect())
            }
            Read(R::CheckIndex { key, index }) => {
                self.rows.get(key).filter(|it| it.modify == *index).map(|it| checked(key, it))
            }
            Read(R::CheckSession { key, session }) => {
                self.rows.get(key).filter(|it| it.session() == *session).map(|it| checked(key, it))
            }
            Read(R::CheckNotExists(key)) => (!self.rows.contains_key(key)).then(Vec::new),
            Read(R::Omitted) => Some(Vec::new()),
            Read(R::Catalog(_)) | Put { .. } | Remove { .. } | EndSession(_) => {
                unreachable!("no client sends {command:?}")
            }
        }
    }

    /// Gives each free lock to its oldest waiter that has not lapsed.
    pub(super) fn grant_free_locks(&mut self) {
        for (request, until) in std::mem::take(&mut self.waiters) {
            if self.holder(&request.key).is_some() || self.delays.contains_key(&request.key) {
                self.waiters.push((request, until));
            } else if self.clock <= until {
                self.set(&request.key, &request.value, request.flags);
                self.set_lock(&request.key, Some(request.session));
                self.granted.push(request);
            }
        }
    }

    fn enqueue(&mut self, request: &LockRequest) {
        let (key, clock) = (&request.key, self.clock);
        if self.holder(key) == Some(request.session) {
            if self.granted.iter().all(|it| it.ticket != request.ticket) {
                self.granted.retain(|it| it.key != key);
                self.set(key, &request.value, request.flags);
            }
            return;
        }
        let is_own = |it: &LockRequest| it.key == key && it.session == request.session;
        self.waiters.retain(|(it, until)| !is_own(it) || clock <= *until);
        let waiter = (request.clone(), clock + request.wait);
        match self.waiters.iter_mut().find(|it| is_own(&it.0)) {
            Some(place) => *place = waiter,
            None => self.waiters.push(waiter),
        }
    }

    fn withdraw(&mut self, ticket: Ticket) {
        self.withdrawn.push(ticket);
        self.waiters.retain(|it| it.0.ticket != ticket);
        if let Some(LockRequest { key, .. }) =
            self.granted.iter().find(|it| it.ticket == ticket).cloned()
        {
            self.effects.withdrawn = self.row(&key).lock.map(|it| (key.clone(), it.acquired));
            self.set_lock(&key, None);
        }
    }

    pub(super) fn set(&mut self, key: &Bytes, value: &Bytes, flags: u64) {
        self.put(key, Row { value: value.clone(), flags, expiry: None, ..self.row(key) });
    }

    fn set_lock(&mut self, key: &Bytes, session: Option<SessionId>) {
        let mut row = self.row(key);
        row.lock_index += u64::from(session.is_some() && row.lock.is_none());
        row.lock = session.map(|session| Lock { session, acquired: self.effects.at });
        self.granted.retain(|it| it.key != key);
        self.put(key, row);
    }

    fn put(&mut self, key: &Bytes, mut row: Row) {
        let old = self.rows.get(key);
        let shown = |it: &Row| (it.value.clone(), it.flags, it.session(), it.lock_index);
        if old.is_none_or(|it| shown(it) != shown(&row)) {
            (row.create, row.modify) =
                (old.map_or(self.effects.at, |it| it.create), self.effects.at);
            self.effects.keys.insert(key.clone());
        }
        self.rows.insert(key.clone(), row);
    }

    pub(super) fn delete(&mut self, which: impl Fn(&Bytes, &Row) -> bool) {
        self.effects
            .keys
            .extend(self.rows.extract_if(.., |key, row| which(key, row)).map(|it| it.0));
        self.granted.retain(|it| self.rows.contains_key(&it.key));
    }

    fn can_acquire(&self, key: &Bytes, session: SessionId) -> bool {
        let has_waiters = self.waiters.iter().any(|it| it.0.key == key);
        self.sessions.contains_key(&session)
            && self.delays.get(key).is_none_or(|until| *until <= self.clock)
            && self.holder(key).map_or(!has_waiters, |it| it == session)
    }

    fn holder(&self, key: &Bytes) -> Option<SessionId> {
        self.rows.get(key)?.session()
    }

    /// Returns the row of a key, or an empty one.
    fn row(&self, key: &Bytes) -> Row {
        self.rows.get(key).cloned().unwrap_or_default()
    }
}

/// Sessions. The model has no catalog, so it looks up nodes and checks in `real`, the store after the entry.
impl State {
    /// Returns whether the condition of the command holds.
    pub(super) fn apply_session(&mut self, command: &session::Command, real: &Snapshot) -> bool {
        use session::Command as C;
        let clock = self.clock;
        match command {
            C::Create(it) if real.all().node(&it.node).1.is_none() || !is_healthy(it, real) => {
                return false;
            }
            C::Create(it) => {
                self.sessions
                    .insert(it.id, (Session::clone(it), lifetime(it).map(|it| clock + it)));
                self.effects.sessions.insert(it.id);
            }
            C::Destroy(id) => self.end_sessions(|it, _| it.id == *id),
            C::Renew(id) => return self.sessions.get_mut(id).map(|it| it.1 = None).is_some(),
            C::CountDown(renewals) => {
                for (id, renewed) in renewals {
                    if let Some((session, due)) = self.sessions.get_mut(id) {
                        *due = lifetime(session).map(|it| *renewed + it);
                    }
                }
            }
            C::Expire => self.end_sessions(|_, due| due.is_some_and(|it| it <= clock)),
        }
        true
    }

    pub(super) fn follow_catalog(&mut self, command: &catalog::Command, real: &Snapshot) {
        // A later command of the entry may undo this one, so `real` does not show each failed check.
        let is_ended = |session: &Session| match command {
            catalog::Command::Register(it) => {
                let mut failed = it.checks.iter().filter(|it| it.status == Status::Critical);
                it.node == session.node && failed.any(|it| session.node_checks.contains(&it.id))
            }
            // Clients remove the node `OUTSIDE`. The leader removes the others, and keeps sessions without checks.
            catalog::Command::Deregister(it) => {
                let is_whole_node = it.service_id.is_empty() && it.check_id.is_empty();
                is_whole_node
                    && it.node == session.node
                    && (it.node == OUTSIDE || !session.node_checks.is_empty())
            }
        };
        self.end_sessions(|it, _| is_ended(it) || !is_healthy(it, real));
    }

    /// Gives the keys that are not locked the rows of a backup, whose sessions count as ended.
    pub(super) fn restore(&mut self, backup: &Snapshot, real: &Snapshot) {
        let saved = backup.all();
        let holder = |it: &kv::Entry| saved.session(it.session()?).1;
        let is_kept = |it: &&kv::Entry| holder(it).is_none_or(|it| !it.delete_keys);
        self.delete(|key, row| row.lock.is_none() && saved.kv_get(key).1.filter(is_kept).is_none());
        for (key, it) in saved.kv_list(b"").1 {
            let key = Bytes::copy_from_slice(key);
            if self.holder(&key).is_some() {
                continue;
            }
            if is_kept(&it) {
                let ttl = it.expiry().map(|it| it.due.since(backup.clock()));
                let row = Row {
                    value: Bytes::copy_from_slice(it.value()),
                    flags: it.flags(),
                    lock_index: it.lock_index().max(self.row(&key).lock_index),
                    expiry: ttl
                        .map(|it| Expiry { due: self.clock + it, at: self.effects.stamp + it }),
                    ..self.row(&key)
                };
                self.put(&key, row);
            }
            if let Some(delay) = holder(it).map(|it| it.lock_delay).filter(|it| !it.is_zero()) {
                self.delays.entry(key).or_insert(self.clock + delay);
            }
        }
        self.end_sessions(|it, _| !is_healthy(it, real));
    }

    fn end_sessions(&mut self, which: impl Fn(&Session, Option<LeaderTime>) -> bool) {
        let ended: Vec<_> = self.sessions.extract_if(.., |_, it| which(&it.0, it.1)).collect();
        for (id, (session, _)) in ended {
            self.effects.sessions.insert(id);
            self.waiters.retain(|it| it.0.session != id);
            for (key, _) in self.rows.clone().into_iter().filter(|it| it.1.session() == Some(id)) {
                self.set_lock(&key, None);
                self.delete(|it, _| session.delete_keys && *it == key);
                if !session.lock_delay.is_zero() {
                    self.delays.insert(key, self.clock + session.lock_delay);
                }
            }
        }
    }
}

fn is_healthy(session: &Session, real: &Snapshot) -> bool {
    session.node_checks.iter().all(|id| {
        let mut checks = real.all().node_checks(&session.node).1.into_iter();
        checks.any(|it| it.id == *id && it.status != Status::Critical)
    })
}

/// Returns the key and the value that a command writes at once.
pub(super) const fn written(command: &kv::Command) -> Option<(&Bytes, &Bytes)> {
    use kv::Command::{Acquire, Cas, Release, Set};
    let (Set { key, value, .. }
    | Cas { key, value, .. }
    | Acquire { key, value, .. }
    | Release { key, value, .. }) = command
    else {
        return None;
    };
    Some((key, value))
}

pub(crate) fn ttl(session: &Session) -> Option<Duration> {
    duration::parse(&session.ttl).ok().filter(|it| !it.is_zero())
}

/// Returns how long a session exists without a renewal.
pub(crate) fn lifetime(session: &Session) -> Option<Duration> {
    ttl(session).map(|it| if session.exact { it + it / 20 } else { it * 2 })
}
