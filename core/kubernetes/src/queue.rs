//! The Services whose rows may be outdated. They take turns, so that busy ones hold up no other.

use std::collections::{BTreeSet, VecDeque};

use tribune_base::time::Instant;

use crate::objects::Name;

#[derive(Debug, Default)]
pub(crate) struct Queue {
    turns: VecDeque<Turn>,
    /// Invariant: the names in `turns`.
    names: BTreeSet<Name>,
}

#[derive(Clone, Debug)]
pub(crate) struct Turn {
    pub(crate) name: Name,
    /// When the Service has begun to wait.
    pub(crate) since: Instant,
    /// The [position](crate::rows::Change::position) of the last change, if that has filled a transaction.
    pub(crate) after: Option<(bool, String)>,
}

impl Queue {
    /// Adds a Service, unless it waits already.
    pub(crate) fn add(&mut self, name: Name, now: Instant) {
        self.push_back(Turn { name, since: now, after: None });
    }

    pub(crate) fn push_back(&mut self, turn: Turn) {
        if self.names.insert(turn.name.clone()) {
            self.turns.push_back(turn);
        }
    }

    pub(crate) fn push_front(&mut self, turn: Turn) {
        if self.names.insert(turn.name.clone()) {
            self.turns.push_front(turn);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Turn> {
        self.turns.pop_front().inspect(|it| _ = self.names.remove(&it.name))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Turn> {
        self.turns.iter()
    }
}
