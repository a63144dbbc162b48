//! The states of members: processing `Alive`, `Suspect` and `Dead` messages (SWIM, section 4.2).
//!
//! Of two messages about a member, the one with the greater [`StateVersion`] holds, in any order of
//! arrival. Only the member itself can refute a suspicion, with a greater incarnation.

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::cbor::{self, Malformed};
use tribune_base::hash::fnv1a;
use tribune_base::id::NodeId;
use tribune_base::time::Instant;

use crate::broadcast::Subject;
use crate::identity::{Source, Verdict};
use crate::lamport::LTime;
use crate::member::{Identity, Member, Record, State, StateVersion, Status, Tags};
use crate::member_table::Slot;
use crate::message::{Alive, Message, SuspectMessage, Text};
use crate::output::{Change, Refusal};
use crate::pool::Pool;
use crate::release::refuse_too_old;
use crate::suspicion::Suspicion;

/// The newest messages about a member from before its first `Alive` message. They are kept for a while,
/// so that the order of messages does not matter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EarlyUpdate {
    pub(crate) received_at: Instant,
    /// Set if the member is dead or has left.
    pub(crate) version: Option<StateVersion>,
    /// Whether the member intends to stay or to leave.
    pub(crate) intent: Option<(LTime, Intent)>,
    /// The id in the last leave that had one. The update concerns no other member.
    pub(crate) leaver: Option<NodeId>,
}

/// What a member intends to do.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Intent {
    Stay,
    Leave,
    /// To leave, after which all members forget it.
    Prune,
}

/// Whether this is a server with the name that servers have in the WAN pool: node, dot, datacenter.
fn is_server(identity: &Identity) -> bool {
    let tag = |name: &str| identity.tags.get(name).map(|it| &**it);
    let named = |dc: &str| {
        let node = identity.name.strip_suffix(dc).and_then(|it| it.strip_suffix('.'));
        !dc.is_empty() && node.is_some_and(|it| !it.is_empty())
    };
    identity.tags.has_server_role() && tag("dc").is_some_and(named)
}

impl Pool {
    /// Processes an `Alive` message. Returns whether the member was unknown.
    pub(crate) fn on_alive(&mut self, alive: &Alive, received: Option<Bytes>) -> bool {
        if *alive.name == *self.name {
            self.on_own_name(alive);
            return false;
        }
        // Most messages repeat what is known.
        let known = self.members.find(&alive.name);
        if let Some(slot) = known
            && StateVersion::new(alive.incarnation, State::Alive)
                <= self.members.get(slot).version()
        {
            self.judge_outdated(slot, alive);
            return false;
        }
        let Ok(tags) = self.intern(&alive.tags) else {
            self.counters.malformed += 1;
            return false;
        };
        let identity = Identity::new(&*alive.name, alive.id, alive.addr, tags);
        match self.judge(alive, &identity, Source::Hearsay) {
            Verdict::Granted => {}
            Verdict::Waits(_) | Verdict::Foreign => return false,
            Verdict::Refused(reason) => {
                self.report_conflict(identity.name, alive.addr, reason);
                return false;
            }
        }
        match known {
            Some(slot) => self.update(slot, identity, alive.incarnation),
            None => self.add(identity, alive.incarnation),
        }
        let subject = Some(Subject::member(&alive.name));
        self.rebroadcast(subject, received, || Message::Alive(alive.clone()));
        known.is_none()
    }

    /// Refuses members that are too old or of another datacenter, and in the WAN pool all members that are not servers.
    pub(crate) fn refuse_misplaced(&self, identity: &Identity) -> Option<Refusal> {
        if let Some(reason) = refuse_too_old(identity) {
            return Some(reason);
        }
        if self.config.servers_only && !is_server(identity) && !bug!(G12) {
            return Some(Refusal::NotServer { name: identity.name.clone() });
        }
        let (Some(ours), Some(theirs)) = (&self.config.datacenter, identity.tags.get("dc")) else {
            return None;
        };
        let (name, datacenter) = (identity.name.clone(), theirs.clone());
        (ours != theirs).then_some(Refusal::Datacenter { name, datacenter })
    }

    /// Adds a new member, and applies earlier messages about it.
    fn add(&mut self, identity: Identity, incarnation: u64) {
        let update = self.early_updates.remove(&identity.name);
        let update = update.filter(|it| it.leaver.is_none_or(|id| id == identity.id));
        let mut member = Member::new(identity, incarnation);
        let (ltime, intent) = update.and_then(|it| it.intent).unwrap_or((LTime(0), Intent::Stay));
        member.status_ltime = ltime;
        let (leaving, pruned) = (intent != Intent::Stay, intent == Intent::Prune);
        let mut record = Record { leaving, pruned, ..Record::alive(member, self.now) };
        record.update_status();
        let slot = self.members.insert(record);
        self.report(Change::Join, slot);
        self.arm_gossip();
        let version = StateVersion::new(incarnation, State::Alive);
        if let Some(newer) = update.and_then(|it| it.version).filter(|it| version < *it) {
            self.mark_dead(slot, newer);
        }
    }

    /// Updates a known member, which is alive.
    pub(crate) fn update(&mut self, slot: Slot, identity: Identity, incarnation: u64) {
        let now = self.now;
        if !bug!(G06) {
            self.clear_suspicion(slot);
        }
        let (returned, changed) = self.members.edit(slot, |it| {
            let returned = !it.state.is_live();
            let before = it.member.identity();
            let changed = before != identity;
            let Identity { id, addr, tags, .. } = identity;
            it.member = Member { id, addr, tags, incarnation, ..it.member.clone() };
            it.state = State::Alive;
            if returned {
                it.since = now;
            }
            if returned || before.id != id {
                it.leaving = false;
                it.pruned = false;
            }
            it.update_status();
            (returned, changed)
        });
        self.members.update_role(slot);
        self.verify_refutation(slot);
        if returned {
            self.gone.remove(&slot);
            self.report(Change::Join, slot);
            self.arm_gossip();
        } else if changed {
            self.report(Change::Update, slot);
        }
    }

    /// Processes an `Alive` message with the name of this member.
    pub(crate) fn on_own_name(&mut self, alive: &Alive) {
        self.sight_own_id(alive);
        if self.is_outdated(alive) {
            self.assert_alive(alive.incarnation);
        }
    }

    /// Whether `received` is from before a restart of this member, and replaces its current properties at
    /// other members. Incarnations start at one after each restart, so equal ones may differ in content.
    pub(crate) fn is_outdated(&self, received: &Alive) -> bool {
        let own = self.local();
        own.incarnation < received.incarnation
            || own.incarnation == received.incarnation && *received != alive(own)
    }

    /// Processes a `Suspect` message of the member `from`, which may be this one. If that is `name`, it is hearsay.
    pub(crate) fn on_suspect(
        &mut self,
        name: &str,
        incarnation: u64,
        from: &str,
        received: Option<Bytes>,
    ) {
        if name == &*self.name {
            return self.refute(incarnation, from);
        }
        // An unknown member cannot be suspected.
        let Some(slot) = self.members.find(name) else { return };
        let (new, known) =
            (StateVersion::new(incarnation, State::Suspect), self.members.get(slot).version());
        let witness = (from != name).then_some(from);
        if new == known {
            if let Some(witness) = witness {
                self.confirm(slot, witness, received);
            }
            return;
        }
        if new < known && !(bug!(G03) && known.state == State::Alive) {
            return;
        }
        let returned = !known.state.is_live();
        self.members.edit(slot, |it| {
            it.state = State::Suspect;
            it.member.incarnation = incarnation.max(known.incarnation);
        });
        if returned {
            // The member has rejoined with this incarnation, and its `Alive` message was lost.
            let now = self.now;
            self.gone.remove(&slot);
            self.members.edit(slot, |it| {
                it.since = now;
                it.leaving = false;
                it.update_status();
            });
            self.report(Change::Join, slot);
        }
        self.counters.suspected += 1;
        self.suspect(slot, witness);
        self.spread_suspect_or_dead(Message::Suspect, name, incarnation, from, received);
    }

    /// Processes the suspicion of another member about one that is suspected already.
    fn confirm(&mut self, slot: Slot, from: &str, received: Option<Bytes>) {
        let Some(suspicion) = self.suspicions.get_mut(&slot) else { return };
        let before = suspicion.deadline();
        if !suspicion.confirm(fnv1a(from.as_bytes())) {
            return;
        }
        let deadline = suspicion.deadline();
        self.suspicion_deadlines.remove(&(before, slot));
        self.suspicion_deadlines.insert((deadline, slot));
        let Member { name, incarnation, .. } = &self.members.get(slot).member;
        let (name, incarnation) = (name.clone(), *incarnation);
        self.spread_suspect_or_dead(Message::Suspect, &name, incarnation, from, received);
    }

    /// Starts the timeout of a suspected member.
    fn suspect(&mut self, slot: Slot, witness: Option<&str>) {
        self.clear_suspicion(slot);
        let live = self.members.live();
        let min = self.config.suspicion_min(live);
        let wanted = self.config.suspicion_mult.saturating_sub(2) as usize;
        // A small pool does not have enough members to confirm.
        let wanted = if self.config.lifeguard && wanted + 2 <= live { wanted } else { 0 };
        let max = min * self.config.suspicion_max_mult.max(1);
        let witness = witness.map(|it| fnv1a(it.as_bytes()));
        let suspicion = Suspicion::new(self.now, witness, wanted, min, max);
        self.suspicion_deadlines.insert((suspicion.deadline(), slot));
        self.suspicions.insert(slot, suspicion);
        self.begin_verification(slot);
    }

    fn set_suspicion_deadline(&mut self, slot: Slot, deadline: Instant) {
        let Some(suspicion) = self.suspicions.get_mut(&slot) else { return };
        self.suspicion_deadlines.remove(&(suspicion.deadline(), slot));
        suspicion.set_deadline(deadline);
        self.suspicion_deadlines.insert((deadline, slot));
    }

    /// A client has failed its verification. Its suspicion expires now, if it has waited only for that.
    pub(crate) fn resume_suspicion(&mut self, slot: Slot) {
        if self.suspicions.get(&slot).is_some_and(|it| it.deadline() == Instant::NEVER) {
            self.set_suspicion_deadline(slot, self.now);
        }
    }

    /// The message that this member suspects another one, if it does. Any other receiver than that one counts this
    /// member as a witness.
    pub(crate) fn suspect_message(&self, slot: Slot) -> Option<Message> {
        self.suspect_message_from(slot, &self.name)
    }

    fn suspect_message_from(&self, slot: Slot, from: &str) -> Option<Message> {
        let Record { member, state, .. } = self.members.get(slot);
        let (name, from) = (Text::from(&*member.name), Text::from(from));
        let message = SuspectMessage { incarnation: member.incarnation, name, from };
        (*state == State::Suspect).then_some(Message::Suspect(message))
    }

    /// A member that runs answers with its refutation.
    pub(crate) fn tell_suspected_member(&mut self, slot: Slot) {
        if let Some(message) = self.suspect_message(slot) {
            self.send_alone(self.members.get(slot).member.addr, &[message]);
        }
    }

    /// Tells the servers that a member is suspected, as hearsay. One that reaches it makes it refute.
    pub(crate) fn remind_servers(&mut self, slot: Slot) {
        let name = &self.members.get(slot).member.name;
        let Some(message) = self.suspect_message_from(slot, name) else { return };
        for to in self.other_servers(|it| it != State::Left) {
            self.send_alone(to, std::slice::from_ref(&message));
        }
    }

    /// Ends the suspicion of a member, if there is one.
    pub(crate) fn clear_suspicion(&mut self, slot: Slot) {
        if let Some(suspicion) = self.suspicions.remove(&slot) {
            self.suspicion_deadlines.remove(&(suspicion.deadline(), slot));
        }
    }

    /// Declares suspected members dead that have not refuted in time.
    pub(crate) fn expire_suspicions(&mut self) {
        while let Some((deadline, slot)) = self.suspicion_deadlines.first().copied()
            && deadline <= self.now
        {
            if self.verifications.is_undecided(slot) {
                self.set_suspicion_deadline(slot, Instant::NEVER);
                continue;
            }
            if self.is_out_of_sight(slot) {
                let again = self.now + self.config.suspicion_min(self.members.live());
                self.set_suspicion_deadline(slot, again);
                self.remind_servers(slot);
                continue;
            }
            if self.is_blocked()
                && let Some(suspicion) = self.suspicions.get_mut(&slot)
                && suspicion.reminders < REMINDERS
            {
                suspicion.reminders += 1;
                self.set_suspicion_deadline(slot, self.now + self.config.probe_timeout / REMINDERS);
                self.tell_suspected_member(slot);
                continue;
            }
            let Member { name, incarnation, .. } = &self.members.get(slot).member;
            let (name, incarnation, me) = (name.clone(), *incarnation, self.name.clone());
            // If the suspicion is its own, this member may have been isolated until now, and the suspected one has had
            // no time to refute. So only members that have heard of another one's probe spread the failure.
            let (suspicion, own) = (&self.suspicions[&slot], fnv1a(me.as_bytes()));
            let is_heard = suspicion.began_with_other_than(own);
            let message = if is_heard { Message::Dead } else { Message::Suspect };
            let from = if is_heard || suspicion.has_witness(own) { &me } else { &name };
            self.mark_dead(slot, StateVersion::new(incarnation, State::Dead));
            self.spread_suspect_or_dead(message, &name, incarnation, from, None);
        }
    }

    /// Processes a `Dead` message. If the member itself is the sender, it has left.
    pub(crate) fn on_dead(
        &mut self,
        name: &str,
        incarnation: u64,
        from: &str,
        received: Option<Bytes>,
    ) {
        let left = name == from && !bug!(G10);
        let new = StateVersion::new(incarnation, if left { State::Left } else { State::Dead });
        if name == &*self.name {
            return self.refute(incarnation, from);
        }
        let Some(slot) = self.members.find(name) else {
            return self.remember(name, |it| it.version = it.version.max(Some(new)));
        };
        if new <= self.members.get(slot).version() {
            return;
        }
        if !left && self.members.get(slot).state.is_live() && self.verifies() {
            self.on_suspect(name, incarnation, from, None);
            return self.set_suspicion_deadline(slot, self.now);
        }
        self.mark_dead(slot, new);
        self.spread_suspect_or_dead(Message::Dead, name, incarnation, from, received);
    }

    /// Marks a member as dead or left.
    pub(crate) fn mark_dead(&mut self, slot: Slot, version: StateVersion) {
        self.clear_suspicion(slot);
        self.verifications.on_dead(slot);
        let now = self.now;
        let (before, after) = self.members.edit(slot, |it| {
            let before = it.member.status;
            if it.state.is_live() {
                it.since = now;
            }
            it.state = version.state;
            it.member.incarnation = version.incarnation;
            // A member that fails after it announced its departure has left.
            it.leaving &= !bug!(G10);
            it.update_status();
            (before, it.member.status)
        });
        self.gone.insert(slot);
        if before != after {
            let change = if after == Status::Left { Change::Leave } else { Change::Failed };
            self.report(change, slot);
        }
        if self.members.get(slot).pruned && after == Status::Left {
            self.forget(slot);
        }
    }

    /// Refutes a suspicion of this member. The suspecting member gets a direct response, because gossip
    /// misses one member in forty in a small pool. A member that has left repeats its leave message instead.
    fn refute(&mut self, incarnation: u64, from: &str) {
        let left = self.leaving.has_left();
        if !left {
            self.spread_refutation(incarnation);
        }
        let sender = self.members.find(from).filter(|it| *it != self.me);
        if let Some(sender) = sender.map(|it| self.members.get(it).member.addr) {
            let response =
                if left { self.leave_message() } else { Message::Alive(alive(self.local())) };
            self.send(sender, &[response]);
        }
    }

    /// Spreads a greater incarnation, or the current one if that already refutes the suspicion.
    fn spread_refutation(&mut self, incarnation: u64) {
        if incarnation < self.local().incarnation {
            // The sender has not received the refutation.
            if !self.broadcasts.contains(Subject::member(&self.name)) {
                self.broadcast_alive();
            }
            return;
        }
        self.counters.refuted += 1;
        self.awareness.apply(1);
        self.assert_alive(incarnation);
    }

    /// Spreads that this member is alive, with an incarnation greater than `incarnation`.
    pub(crate) fn assert_alive(&mut self, incarnation: u64) {
        if self.leaving.has_left() {
            return;
        }
        self.members.edit(self.me, |it| {
            let newest = it.member.incarnation.max(incarnation);
            it.member.incarnation = if bug!(G01) { it.member.incarnation } else { newest + 1 };
        });
        self.broadcast_alive();
    }

    /// Spreads the properties of this member.
    pub(crate) fn broadcast_alive(&mut self) {
        let alive = Message::Alive(alive(self.local()));
        self.broadcast(Some(Subject::member(&self.name.clone())), &alive);
        self.tell_servers(self.me, &alive);
    }

    fn spread_suspect_or_dead(
        &mut self,
        message: fn(SuspectMessage) -> Message,
        name: &str,
        incarnation: u64,
        from: &str,
        received: Option<Bytes>,
    ) {
        self.rebroadcast(Some(Subject::member(name)), received, || {
            message(SuspectMessage { incarnation, name: Text::from(name), from: Text::from(from) })
        });
    }

    /// Changes the early update about an unknown member. The oldest update is dropped if there are too many.
    pub(crate) fn remember(&mut self, name: &str, change: impl FnOnce(&mut EarlyUpdate)) {
        let now = self.now;
        if !self.early_updates.contains_key(name) {
            if self.early_updates.len() == self.config.early_updates_max {
                let oldest = self.early_updates.iter().min_by_key(|(_, it)| it.received_at);
                let Some(oldest) = oldest.map(|(name, _)| name.clone()) else { return };
                self.early_updates.remove(&oldest);
            }
            let update =
                EarlyUpdate { received_at: now, version: None, intent: None, leaver: None };
            self.early_updates.insert(name.into(), update);
        }
        let update = self.early_updates.get_mut(name).expect("it was inserted above");
        update.received_at = now;
        change(update);
    }

    /// Decodes tags. Members with equal tags share them in memory.
    pub(crate) fn intern(&mut self, bytes: &Bytes) -> Result<Tags, Malformed> {
        if let Some((_, tags)) = self.tags_seen.iter().find(|(it, _)| it == bytes) {
            return Ok(tags.clone());
        }
        let tags = cbor::decode::<Tags>(bytes)?;
        if self.tags_seen.len() == TAGS_SEEN_MAX {
            self.tags_seen.pop_front();
        }
        self.tags_seen.push_back((bytes.clone(), tags.clone()));
        Ok(tags)
    }
}

/// The `Alive` message of a member.
pub(crate) fn alive(member: &Member) -> Alive {
    let Member { name, id, addr, tags, incarnation, .. } = member;
    let (name, tags) = (Text::from(&**name), cbor::encode(tags));
    Alive { incarnation: *incarnation, name, id: *id, addr: *addr, tags }
}

/// How often a blocked client tells a member of its suspicion, before it declares the death. A packet may be lost.
const REMINDERS: u32 = 3;

/// Agents of one kind have equal tags, and there are few kinds.
const TAGS_SEEN_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::sync::Arc;
    use tribune_base::id::Uuid;

    #[test]
    fn only_servers_may_join_the_wan_pool() {
        let cases = [
            ("n1.dc1", "consul", "dc1", true),
            ("n1.rack.dc1", "consul", "dc1", true),
            ("n1", "consul", "dc1", false),
            (".dc1", "consul", "dc1", false),
            ("n1.dc1", "consul", "dc2", false),
            ("n1.dc1", "node", "dc1", false),
            ("n1.", "consul", "", false),
        ];
        for (name, role, dc, want) in cases {
            let tags = [("role", role), ("dc", dc)];
            let tags: BTreeMap<Arc<str>, Arc<str>> =
                tags.map(|(name, value)| (name.into(), value.into())).into();
            let addr = ([10, 0, 0, 1], 8302).into();
            let identity = Identity::new(name, NodeId(Uuid(1)), addr, tags);
            assert_eq!(is_server(&identity), want, "{name} {role} {dc}");
        }
    }
}
