//! Push/pull: two members compare all members that they know, first by digests, and then only where
//! these differ.
//!
//! ```text
//!   Sync          ->  the sender, and a digest of each bucket of names
//!   SyncResponse  <-  which buckets differ, and all members in them
//!   Push          ->  newer versions of members in these buckets, if there are any
//! ```
//!
//! The original always sends all members in both directions: a megabyte each way in a pool of ten
//! thousand. Here, two members exchange two kilobytes if they agree, which is the usual case.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::hash::fnv1a_from;
use tribune_base::time::Duration;

use crate::exchange::Purpose;
use crate::identity::{Sighting, Source, Verdict};
use crate::lamport::LTime;
use crate::member::{Identity, Member, Record, State, StateVersion, Status};
use crate::member_table::{BUCKETS, bucket};
use crate::message::{Alive, Event};
use crate::output::{Change, JoinError, Refusal};
use crate::pool::Pool;
use crate::state::{Intent, alive};
use crate::stream::{Entry, StreamMessage, Sync, SyncResponse};

impl Pool {
    /// Starts a push/pull with a random member, if possible with another one than the last time.
    ///
    /// A member whose name is taken gets no updates from the pool. Repeated comparisons with it would hide that
    /// the other members have restarted and forgotten this one.
    pub(crate) fn begin_push_pull(&mut self) {
        if self.leaving.has_begun() {
            return;
        }
        if self.is_blocked()
            && let Some(server) = self.pick_server()
        {
            return self.compare_with(server);
        }
        let last = self.last_compared;
        let other =
            self.pick(1, |_, it| it.state == State::Alive && Some(it.member.addr) != last).pop();
        self.last_compared = other.or_else(|| self.pick(1, |_, it| it.state == State::Alive).pop());
        if let Some(addr) = self.last_compared {
            self.compare_with(addr);
        }
    }

    pub(crate) fn compare_with(&mut self, addr: SocketAddr) {
        let sync = self.sync_message(false);
        self.begin_exchange(addr, Purpose::Compare { addr }, &sync);
    }

    /// The request that starts a comparison.
    pub(crate) fn sync_message(&self, join: bool) -> StreamMessage {
        StreamMessage::Sync(Box::new(Sync {
            join,
            me: self.entry(self.members.get(self.me)),
            ltimes: self.ltimes(),
            digests: self.members.digests().to_vec(),
            events_known: self.events.known(),
            is_blocked: self.is_blocked().then_some(true),
        }))
    }

    /// Answers a comparison with all members in the buckets whose digests differ.
    pub(crate) fn on_sync(&mut self, sync: &Sync) -> StreamMessage {
        self.witness(sync.ltimes);
        self.merge(&sync.me, true);
        self.on_blocked_report(&sync.me.alive.name, sync.is_blocked == Some(true));
        let differing = differing(self.members.digests(), &sync.digests);
        let mut entries = self.entries_in(&differing, |_| true);
        self.add_previous_entry(&sync.me, &mut entries);
        // A joining member ignores events from before, unless it is configured to replay them.
        let ignored = sync.join && !self.config.replay_events;
        let events =
            if ignored { Vec::new() } else { self.events.missing_from(&sync.events_known) };
        StreamMessage::SyncResponse(Box::new(SyncResponse {
            me: self.entry(self.members.get(self.me)),
            ltimes: self.ltimes(),
            differing,
            entries,
            events_known: self.events.known(),
            events,
        }))
    }

    /// Merges the entries of the other member, and sends it those that it lacks. Returns how many members
    /// were new.
    pub(crate) fn on_sync_response(
        &mut self,
        addr: SocketAddr,
        response: StreamMessage,
        join: bool,
    ) -> Result<usize, JoinError> {
        if let StreamMessage::Foreign(other) = &response {
            return Err(self.on_foreign(addr, other));
        }
        let StreamMessage::SyncResponse(response) = response else {
            return Err(JoinError::Malformed);
        };
        let SyncResponse { me, ltimes, differing, entries, events_known, events } = *response;
        // The other member may belong to a pool that this one must not join.
        if let Some(other) = me.alive.identity().filter(|it| it.name != self.name) {
            match self.judge(&me.alive, &other, Source::Claimant(&|_| false)) {
                Verdict::Granted | Verdict::Waits(None) => {}
                // The other side does not know the rule, so it reports nothing.
                Verdict::Refused(it @ Refusal::Release { .. }) => {
                    self.report_conflict(other.name, other.addr, it.clone());
                    return Err(JoinError::Refused(it));
                }
                Verdict::Waits(Some(it)) | Verdict::Refused(it) => {
                    return Err(JoinError::Refused(it));
                }
                Verdict::Foreign => return Err(self.on_foreign(addr, &me.alive)),
            }
        }
        self.witness(ltimes);
        let mut added = usize::from(self.merge(&me, true));
        for entry in &entries {
            if join && *entry.alive.name == *self.name {
                self.replace_own_entry(entry);
            } else {
                added += usize::from(self.merge(entry, false));
            }
        }
        self.take_failures(&me, &entries);
        if join && !self.config.replay_events {
            self.events.begin_after(ltimes[1]);
        }
        events.iter().for_each(|it| self.on_event(it, None));
        let received: BTreeMap<_, _> = entries.iter().map(|it| (&*it.alive.name, it)).collect();
        let mut lacking = self.entries_in(&differing, |entry| {
            received.get(&*entry.alive.name).is_none_or(|it| it.is_behind(entry))
        });
        self.add_previous_entry(&me, &mut lacking);
        let events = self.events.missing_from(&events_known);
        if !lacking.is_empty() || !events.is_empty() {
            let push = StreamMessage::Push { entries: lacking, events };
            self.begin_exchange(addr, Purpose::Push, &push);
        }
        Ok(added)
    }

    /// A blocked client believes the failures of clients that a server lists. It would get no confirmations of its
    /// suspicions.
    fn take_failures(&mut self, sender: &Entry, entries: &[Entry]) {
        let is_server = |this: &Self, name| {
            this.members.find(name).is_some_and(|it| this.members.is_server(it))
        };
        if !self.is_blocked() || !is_server(self, &sender.alive.name) {
            return;
        }
        for entry in entries.iter().filter(|it| it.state == State::Dead) {
            let Alive { name, incarnation, .. } = &entry.alive;
            if self.is_suspect(name) && !is_server(self, name) && !self.is_intrusion(entry) {
                self.on_dead(name, *incarnation, &sender.alive.name, None);
            }
        }
    }

    /// A member of another cluster has answered at `addr`. Returns why it cannot be joined.
    pub(crate) fn on_foreign(&mut self, addr: SocketAddr, other: &Alive) -> JoinError {
        let Some(other) = other.identity() else { return JoinError::Malformed };
        let cluster = other.tags.origin().unwrap_or_default();
        let pool = format!("{} of another cluster, {cluster}", self.config.pool).into();
        let name = other.name.clone();
        self.sight(Sighting::Foreign(addr, other));
        JoinError::Refused(Refusal::Pool { name, pool })
    }

    /// Whether an entry of another cluster would affect a member of this one. After a cluster was rebuilt, its pool
    /// only lists the former members as failed.
    fn is_intrusion(&self, entry: &Entry) -> bool {
        let known = self.members.find(&entry.alive.name).map(|it| &self.members.get(it).member);
        known.is_none_or(|it| it.name != self.name && it.id != entry.alive.id)
            && self.identities.cluster.is_some()
            && entry.alive.identity().is_some_and(|it| self.is_foreign(it.tags.origin()))
            && (entry.state.is_live() || known.is_some())
    }

    /// Adds the entry of the other side if it still has another address, id or tags, so that the other side refutes
    /// it. Digests cover none of these, and a member that restarts may reach its old incarnation again.
    fn add_previous_entry(&self, other: &Entry, entries: &mut Vec<Entry>) {
        let name = &other.alive.name;
        let known = self.members.find(name).map(|it| self.members.get(it));
        let known = known.filter(|it| alive(&it.member) != other.alive);
        if entries.iter().all(|it| it.alive.name != *name) {
            entries.extend(known.map(|it| self.entry(it)));
        }
    }

    /// Merges the entries and events that this member lacked in a comparison.
    pub(crate) fn on_push(&mut self, entries: &[Entry], events: &[Event]) {
        for entry in entries {
            self.merge(entry, false);
        }
        events.iter().for_each(|it| self.on_event(it, None));
    }

    fn witness(&mut self, [intents, events, queries]: [LTime; 3]) {
        self.clock.witness(intents);
        self.events.clock.witness(events);
        self.queries.clock.witness(queries);
    }

    /// Merges an entry of another member. `own` is set if the entry describes its sender. Returns whether the
    /// described member was unknown.
    fn merge(&mut self, entry: &Entry, own: bool) -> bool {
        let Entry { alive, state, leaving, status_ltime, .. } = entry;
        let (name, incarnation) = (&*alive.name, alive.incarnation);
        let known = self.members.find(name).map(|it| self.members.get(it).version());
        if name == &*self.name && own {
            // The other side is this member itself, or has the same name.
            return false;
        }
        if self.is_intrusion(entry) {
            return false;
        }
        if own {
            self.on_own_word(alive);
        }
        // Of two gone namesakes, the newer state holds, or the digests would differ for good.
        let is_of_another = |this: &Self| {
            this.namesake(name, alive.id).is_some_and(|it| it.state.is_live() || state.is_live())
        };
        let mut new = false;
        match (state, known) {
            (State::Alive, _) => {
                new = self.on_alive(alive, None);
                if bug!(G02) {
                    self.resurrect(alive);
                }
            }
            (State::Suspect, None) => {
                new = self.on_alive(alive, None);
                self.on_suspect(name, incarnation, name, None);
            }
            (State::Dead | State::Left, None) => new = self.add_dead(entry),
            (State::Dead, Some(known)) if !known.state.is_live() => {
                self.merge_dead(name, StateVersion { incarnation, state: *state });
            }
            (State::Left, Some(_)) if !is_of_another(self) => {
                self.on_dead(name, incarnation, name, None);
            }
            // The member may be alive. It becomes a suspect first, so that it can refute. An entry is hearsay.
            (State::Suspect | State::Dead | State::Left, Some(known)) => {
                if known.incarnation < incarnation && *state != State::Left {
                    self.on_alive(alive, None);
                }
                self.on_suspect(name, incarnation, name, None);
            }
        }
        if self.members.find(name).is_some() && LTime(0) < *status_ltime {
            if !*leaving {
                self.on_join_intent(*status_ltime, name, None);
            } else if !is_of_another(self) {
                self.on_leave_intent(*status_ltime, name, false, None);
            }
        }
        new
    }

    /// The planted bug G02: a push/pull revives a dead member without a greater incarnation.
    fn resurrect(&mut self, alive: &Alive) {
        let Some(slot) = self.members.find(&alive.name) else { return };
        if !self.members.get(slot).state.is_live() {
            let identity = self.members.get(slot).member.identity();
            self.update(slot, identity, alive.incarnation);
        }
    }

    /// Processes the pool's entry about this member from before a restart.
    fn replace_own_entry(&mut self, entry: &Entry) {
        if entry.state.is_live() {
            self.sight_own_id(&entry.alive);
        }
        let (local, incarnation) = (self.local(), &entry.alive.incarnation);
        let suspected = entry.state != State::Alive && local.incarnation <= *incarnation;
        if suspected || self.is_outdated(&entry.alive) {
            self.assert_alive(*incarnation);
        }
    }

    /// Merges two versions of a member that both sides consider dead.
    fn merge_dead(&mut self, name: &str, version: StateVersion) {
        let Some(slot) = self.members.find(name) else { return };
        if self.members.get(slot).version() < version {
            self.mark_dead(slot, version);
        }
    }

    /// Adds an unknown member that is dead. Returns `false` if it is too old: this member may have just
    /// forgotten it.
    fn add_dead(&mut self, entry: &Entry) -> bool {
        let status =
            if entry.leaving || entry.state == State::Left { Status::Left } else { Status::Failed };
        let retention = self.retention(status);
        let age = Duration::from_secs(entry.age);
        let name = &*entry.alive.name;
        let pruned = self.early_updates.get(name).and_then(|it| it.intent);
        let pruned =
            pruned.is_some_and(|(ltime, it)| it == Intent::Prune && entry.status_ltime <= ltime);
        let Ok(tags) = self.intern(&entry.alive.tags) else { return false };
        if pruned || retention * 7 / 8 <= age || name == &*self.name {
            return false;
        }
        let identity = Identity::new(name, entry.alive.id, entry.alive.addr, tags);
        let mut member = Member::new(identity, entry.alive.incarnation);
        member.status = status;
        member.status_ltime = entry.status_ltime;
        let record = Record::alive(member, self.now - age);
        let slot =
            self.members.insert(Record { state: entry.state, leaving: entry.leaving, ..record });
        self.gone.insert(slot);
        let change = if status == Status::Left { Change::Leave } else { Change::Failed };
        self.report(change, slot);
        true
    }

    fn entry(&self, record: &Record) -> Entry {
        let gone = !record.state.is_live();
        Entry {
            alive: alive(&record.member),
            state: record.state,
            leaving: record.leaving,
            status_ltime: record.member.status_ltime,
            age: if gone { self.now.since(record.since).as_secs() } else { 0 },
        }
    }

    /// The members in these buckets that satisfy `pass`.
    fn entries_in(&self, buckets: &[u8], pass: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        if buckets.iter().all(|it| *it == 0) {
            return Vec::new();
        }
        let within = |record: &Record| {
            let bucket = bucket(&record.member.name);
            buckets.get(bucket / 8).is_some_and(|it| it & 1 << (bucket % 8) != 0)
        };
        let records = self.members.iter().map(|(_, it)| it).filter(|it| within(it));
        records.map(|it| self.entry(it)).filter(|it| pass(it)).collect()
    }
}

impl Entry {
    /// Whether `other` is newer in any respect.
    fn is_behind(&self, other: &Self) -> bool {
        let version = |it: &Self| StateVersion::new(it.alive.incarnation, it.state);
        // At equal times, the intent to stay holds.
        let intent = |it: &Self| (it.status_ltime, !it.leaving);
        version(self) < version(other) || intent(self) < intent(other)
    }
}

/// One bit for each bucket, set if the digests differ. Empty if all are equal.
fn differing(ours: &[u64; BUCKETS], theirs: &[u64]) -> Bytes {
    let mut bits = vec![0_u8; BUCKETS / 8];
    let mut any = false;
    for (bucket, digest) in ours.iter().enumerate() {
        // A missing digest is that of an empty bucket.
        if *digest != theirs.get(bucket).copied().unwrap_or_default() {
            bits[bucket / 8] |= 1 << (bucket % 8);
            any = true;
        }
    }
    if any { bits.into() } else { Bytes::new() }
}

/// Distinguishes events of one Lamport time.
pub(crate) fn event_hash(name: &str, payload: &[u8]) -> u64 {
    let name = fnv1a_from(name.len() as u64, name.as_bytes());
    fnv1a_from(name, payload)
}
