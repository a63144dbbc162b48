//! Dead members: this member contacts failed ones at intervals, and forgets all dead ones after a while.

use tribune_base::time::Duration;

use crate::member::{Identity, Member, Record, State, Status};
use crate::member_table::Slot;
use crate::output::Change;
use crate::pool::Pool;
use crate::state::Intent;

impl Pool {
    /// Lists a member as failed that the caller knows from elsewhere, unless this pool has its name or its id. Any
    /// news of the member replaces this, and other members learn of it when they compare their lists.
    pub fn add_failed(&mut self, identity: Identity) {
        if self.members.find(&identity.name).or_else(|| self.members.find_id(identity.id)).is_some()
        {
            return;
        }
        let member = Member { status: Status::Failed, ..Member::new(identity, 0) };
        let slot =
            self.members.insert(Record { state: State::Dead, ..Record::alive(member, self.now) });
        self.gone.insert(slot);
        self.report(Change::Failed, slot);
    }

    /// Forgets members that have been dead for too long, and early updates about members that never
    /// joined.
    pub(crate) fn reap(&mut self) {
        let now = self.now;
        let overdue = |slot: &&Slot| {
            let record = self.members.get(**slot);
            **slot != self.me && self.retention(record.member.status) <= now.since(record.since)
        };
        let overdue: Vec<_> = self.gone.iter().filter(overdue).copied().collect();
        overdue.into_iter().for_each(|slot| self.forget(slot));
        let keep = self.config.recent_intent_timeout;
        self.early_updates.retain(|_, it| now.since(it.received_at) < keep);
    }

    /// How long a dead member of this status is remembered.
    pub(crate) fn retention(&self, status: Status) -> Duration {
        match status {
            Status::Left => self.config.tombstone_timeout,
            Status::None | Status::Alive | Status::Leaving | Status::Failed => {
                self.config.reconnect_timeout
            }
        }
    }

    /// Forgets a dead member.
    pub(crate) fn forget(&mut self, slot: Slot) {
        assert!(slot != self.me, "a member cannot forget itself");
        self.report(Change::Reap, slot);
        let Record { member, pruned, .. } = self.members.get(slot);
        let (name, ltime) = (member.name.clone(), member.status_ltime);
        if *pruned {
            // Members that have not received this intent yet will mention the member again.
            self.remember(&name, |it| it.intent = Some((ltime, Intent::Prune)));
        }
        self.clear_suspicion(slot);
        self.gone.remove(&slot);
        self.peer_coordinates.remove(&slot);
        self.answered.remove(&slot);
        self.verifications.forget(slot);
        self.reachability.forget(slot);
        self.members.remove(slot);
    }

    /// Contacts a failed member again. Each member does so with a probability that keeps the rate of
    /// the whole pool steady.
    pub(crate) fn reconnect(&mut self) {
        let has_failed = |slot: &Slot| self.members.get(*slot).member.status == Status::Failed;
        let failed: Vec<_> = self.gone.iter().copied().filter(has_failed).collect();
        if failed.is_empty() || self.leaving.has_begun() {
            return;
        }
        let (count, live) = (failed.len() as u64, self.members.live().max(1) as u64);
        if self.rng.chance(count.min(live), live) {
            let slot = failed[self.rng.below(count) as usize];
            self.compare_with(self.members.get(slot).member.addr);
        }
    }
}
