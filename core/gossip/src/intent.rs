//! Intents to stay or to leave, ordered by Lamport time. They distinguish members that have left from
//! members that have failed.
//!
//! Two messages may have the same Lamport time: a member intends to stay, and another member has removed
//! it. Then the intent to stay holds for all that receive both.

use std::sync::Arc;

use bytes::Bytes;
use tribune_base::cbor;
use tribune_base::time::Instant;

use crate::broadcast::Subject;
use crate::lamport::LTime;
use crate::member::Status;
use crate::member_table::Slot;
use crate::message::{Message, Text};
use crate::output::Change;
use crate::pool::Pool;
use crate::state::Intent;

impl Pool {
    /// Declares that a failed member has left. If it is alive, it will refute that. With `prune`, all
    /// members also forget it. Returns `false` if the member is unknown or is this one.
    pub fn force_leave(&mut self, now: Instant, name: &str, prune: bool) -> bool {
        self.advance(now);
        if self.members.find(name).is_none_or(|it| it == self.me) {
            return false;
        }
        let ltime = self.clock.tick();
        // An operator names no id, so the message has none.
        let message = cbor::encode(&Message::Leave { ltime, name: Text::from(name), prune });
        self.on_leave_intent(ltime, name, prune, Some(message));
        self.check_invariants();
        true
    }

    /// Processes the intent of a member to stay.
    pub(crate) fn on_join_intent(&mut self, ltime: LTime, name: &str, received: Option<Bytes>) {
        self.clock.witness(ltime);
        let Some(slot) = self.members.find(name) else {
            if self.remember_intent(name, ltime, Intent::Stay) {
                self.spread_join(ltime, name, received);
            }
            return;
        };
        let record = self.members.get(slot);
        if ltime < record.member.status_ltime
            || ltime == record.member.status_ltime && !record.leaving
        {
            return;
        }
        let me = slot == self.me;
        self.set_intent(slot, ltime, me && self.leaving.has_begun(), false);
        self.spread_join(ltime, name, received);
    }

    /// Processes the intent of a member to leave, or its removal by an operator.
    pub(crate) fn on_leave_intent(
        &mut self,
        ltime: LTime,
        name: &str,
        prune: bool,
        received: Option<Bytes>,
    ) {
        self.clock.witness(ltime);
        let Some(slot) = self.members.find(name) else {
            let intent = if prune { Intent::Prune } else { Intent::Leave };
            if self.remember_intent(name, ltime, intent) {
                self.spread_leave(ltime, name, prune, received);
            }
            return;
        };
        let known = self.members.get(slot).member.status_ltime;
        if slot == self.me {
            // This member stays. It also refutes an intent of the same time, which other members may
            // have received first.
            if known <= ltime && !self.leaving.has_begun() {
                self.declare_presence();
            }
            return;
        }
        if ltime <= known {
            return;
        }
        self.spread_leave(ltime, name, prune, received);
        self.set_intent(slot, ltime, true, prune);
    }

    /// Stores the intent of a member. A dead member that intended to leave has left.
    fn set_intent(&mut self, slot: Slot, ltime: LTime, leaving: bool, prune: bool) {
        let (before, after) = self.members.edit(slot, |it| {
            let before = it.member.status;
            it.member.status_ltime = ltime;
            it.leaving = leaving;
            it.pruned = leaving && (it.pruned || prune);
            it.update_status();
            (before, it.member.status)
        });
        match (before, after) {
            (Status::Failed, Status::Left) => self.report(Change::Leave, slot),
            (Status::Left, Status::Failed) => self.report(Change::Failed, slot),
            _ => {}
        }
        if self.members.get(slot).pruned && after == Status::Left {
            self.forget(slot);
        }
    }

    /// Spreads that this member is in the pool and intends to stay.
    pub(crate) fn declare_presence(&mut self) {
        let (ltime, name) = (self.clock.tick(), Arc::clone(&self.name));
        self.members.edit(self.me, |it| it.member.status_ltime = ltime);
        self.spread_join(ltime, &name, None);
    }

    /// Remembers the intent of an unknown member. Returns whether it is new.
    fn remember_intent(&mut self, name: &str, ltime: LTime, intent: Intent) -> bool {
        let known = self.early_updates.get(name).and_then(|it| it.intent);
        let is_new = known.is_none_or(|(before, known)| {
            before < ltime || before == ltime && intent == Intent::Stay && known != Intent::Stay
        });
        if is_new {
            self.remember(name, |it| it.intent = Some((ltime, intent)));
        }
        is_new
    }

    fn spread_join(&mut self, ltime: LTime, name: &str, received: Option<Bytes>) {
        let message = || Message::Join { ltime, name: Text::from(name) };
        self.rebroadcast(Some(Subject::intent(name)), received, message);
    }

    pub(crate) fn spread_leave(
        &mut self,
        ltime: LTime,
        name: &str,
        prune: bool,
        received: Option<Bytes>,
    ) {
        let message = || Message::Leave { ltime, name: Text::from(name), prune };
        self.rebroadcast(Some(Subject::intent(name)), received, message);
    }
}
