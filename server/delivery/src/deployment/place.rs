//! The place of one instance in a subject, which its successors take over.

use std::time::Duration;

use super::{Condition, InstanceStatus, Policy, Soak};

#[derive(Debug)]
pub(super) struct Place {
    /// The instance that has it, or had it last.
    pub(super) holder: InstanceStatus,
    /// When the holder has last started, ended or been excused.
    pub(super) changed_at: Duration,
    pub(super) soak: Soak,
    pub(super) stage: Stage,
    /// Whether it was added after the write.
    pub(super) is_extra: bool,
    /// Whether one of its instances has ended.
    pub(super) has_lost_any: bool,
}

/// How far the instances of a place have come with the keys.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Stage {
    Untried,
    Tried,
    Lasted,
}

impl Place {
    pub(super) fn new(holder: &InstanceStatus, policy: &Policy, now: Duration) -> Self {
        Self {
            holder: holder.clone(),
            changed_at: now,
            soak: Soak::new(policy.soak, policy.report_expiry),
            stage: Stage::Untried,
            is_extra: false,
            has_lost_any: false,
        }
    }

    /// Takes the next status of its instance, or that of a successor. `None`: the instance has left no trace.
    pub(super) fn update(&mut self, status: Option<&InstanceStatus>, now: Duration) {
        let (earlier, was_excused) = (self.holder.session.take(), self.is_excused());
        let id = std::mem::take(&mut self.holder.id);
        self.holder =
            status.cloned().unwrap_or_else(|| InstanceStatus { id, ..Default::default() });
        if self.holder.has_started.unwrap_or(true) {
            self.stage = self.stage.max(Stage::Tried);
        }
        if earlier != self.holder.session || was_excused != self.is_excused() {
            self.changed_at = now;
        }
        let has_ended = earlier.is_some() && earlier != self.holder.session;
        self.has_lost_any |= has_ended;
        if has_ended && self.runs() || self.is_missing() {
            self.begin_again();
        }
    }

    /// What its instances have shown so far no longer counts.
    pub(super) fn begin_again(&mut self) {
        self.soak.reset();
        self.stage = self.stage.min(Stage::Tried);
    }

    pub(super) fn watch(&mut self, leader: &str, now: Duration) {
        let Some(session) = self.holder.session.as_deref().filter(|_| self.is_well()) else {
            return self.soak.reset();
        };
        if self.soak.observe([session].into(), leader, now) {
            self.stage = Stage::Lasted;
        }
    }

    pub(super) const fn runs(&self) -> bool {
        self.holder.session.is_some()
    }

    pub(super) fn is_well(&self) -> bool {
        self.runs() && self.holder.condition == Condition::Well
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.holder.condition == Condition::Stopped
    }

    /// Whether it may stay empty. An instance reports before it uses new keys, so they have not ended one that is silent.
    pub(super) fn is_excused(&self) -> bool {
        self.is_stopped() || self.stage == Stage::Untried
    }

    pub(super) fn is_missing(&self) -> bool {
        !self.runs() && !self.is_excused()
    }
}
