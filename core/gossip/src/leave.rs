//! Leaving a pool without being reported as failed: the member first announces its intent, then declares
//! itself dead, and then waits while the others spread these messages.
//!
//! Both messages have the id of the member, because a successor may have its name by now.
//!
//! A forced leave and the leaves of 0.4.0 have only a name, and servers of 0.4.0 read only the name. So they can remove a
//! running node from the catalog, which ends its sessions. Its agent refutes that, and registers its services again.

use std::sync::Arc;

use tribune_base::bug;
use tribune_base::id::NodeId;
use tribune_base::time::Instant;

use crate::broadcast::Subject;
use crate::member::{Record, State};
use crate::message::{Message, SuspectMessage, Text};
use crate::output::Output;
use crate::pool::Pool;

/// The progress of this member's departure.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Leaving {
    No,
    /// It spreads its intent to leave, until this time at the latest.
    Announced(Instant),
    /// It spreads that it has left, until this time at the latest.
    Declared(Instant),
    /// It waits until this time, while others spread these messages.
    Spreading(Instant),
    Done,
}

impl Leaving {
    /// Whether this member intends to leave.
    pub(crate) const fn has_begun(self) -> bool {
        match self {
            Self::No => false,
            Self::Announced(_) | Self::Declared(_) | Self::Spreading(_) | Self::Done => true,
        }
    }

    /// Whether this member has declared that it has left.
    pub(crate) const fn has_left(self) -> bool {
        match self {
            Self::No | Self::Announced(_) => false,
            Self::Declared(_) | Self::Spreading(_) | Self::Done => true,
        }
    }

    pub(crate) const fn deadline(self) -> Instant {
        match self {
            Self::No | Self::Done => Instant::NEVER,
            Self::Announced(at) | Self::Declared(at) | Self::Spreading(at) => at,
        }
    }
}

impl Pool {
    /// Leaves the pool. [`Output::Left`] follows when other members know that. A second call has no effect.
    pub fn leave(&mut self, now: Instant) {
        self.advance(now);
        if self.leaving.has_begun() {
            return;
        }
        self.leaving = Leaving::Announced(now + self.config.broadcast_timeout);
        let (ltime, name) = (self.clock.tick(), Arc::clone(&self.name));
        self.members.edit(self.me, |it| {
            it.leaving = true;
            it.update_status();
            it.member.status_ltime = ltime;
        });
        self.spread_leave(ltime, &name, false, None);
        self.continue_leaving();
        self.check_invariants();
    }

    /// Starts the next step when the message of the current one has been sent often enough, or when
    /// that takes too long.
    pub(crate) fn continue_leaving(&mut self) {
        let alone = self.members.live() <= usize::from(!self.leaving.has_left());
        let is_spread = |this: &Self, subject: Subject, until: Instant| {
            alone || until <= this.now || !this.broadcasts.contains(subject)
        };
        match self.leaving {
            Leaving::Announced(until) if is_spread(self, Subject::intent(&self.name), until) => {
                self.leaving = Leaving::Declared(self.now + self.config.broadcast_timeout);
                self.declare_left();
                self.continue_leaving();
            }
            Leaving::Declared(until) if is_spread(self, Subject::member(&self.name), until) => {
                let delay = self.config.leave_propagate_delay;
                self.leaving = Leaving::Spreading(if alone { self.now } else { self.now + delay });
                self.continue_leaving();
            }
            Leaving::Spreading(until) if until <= self.now => {
                self.leaving = Leaving::Done;
                self.outputs.push_back(Output::Left);
            }
            Leaving::No
            | Leaving::Announced(_)
            | Leaving::Declared(_)
            | Leaving::Spreading(_)
            | Leaving::Done => {}
        }
    }

    /// Tells other members that this one has left.
    fn declare_left(&mut self) {
        self.members.edit(self.me, |it| {
            it.state = State::Left;
            it.update_status();
        });
        self.probe = None;
        self.gone.insert(self.me);
        let message = self.leave_message();
        // A member that misses this message would report this one as failed. So the message goes directly
        // to all members of a small pool, not only to random ones.
        for to in self.pick(RECEIVERS_MAX, |_, it| it.state.is_live()) {
            self.send(to, std::slice::from_ref(&message));
        }
        self.tell_servers(self.me, &message);
        self.broadcast(Some(Subject::member(&self.name.clone())), &message);
    }

    /// Whether to process a leave of the member with this name and id.
    pub(crate) fn admit_leave(&mut self, name: &str, id: NodeId) -> bool {
        if self.members.find(name).is_none() {
            self.remember(name, |it| it.leaver = Some(id));
        }
        self.namesake(name, id).is_none()
    }

    /// The member that has this name, and another id. It is never this one, which refutes each leave of its name:
    /// members that have missed its claim, and earlier releases, apply them.
    pub(crate) fn namesake(&self, name: &str, id: NodeId) -> Option<&Record> {
        let record = self.members.get(self.members.find(name).filter(|it| *it != self.me)?);
        (record.member.id != id && !bug!(G20)).then_some(record)
    }

    /// The message that this member has left.
    pub(crate) fn leave_message(&self) -> Message {
        let (incarnation, name) = (self.local().incarnation, Text::from(&*self.name));
        Message::Dead(SuspectMessage { incarnation, name: name.clone(), from: name })
    }
}

/// How many members get the message directly.
const RECEIVERS_MAX: usize = 16;
