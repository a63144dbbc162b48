//! The state of one server.

use std::mem::take;

use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::time::LeaderTime;

use crate::entry::Entry;
use crate::format::Format;
use crate::kv;
use crate::kv_history;
use crate::limits::Limit;
use crate::outcome::{Outcome, Reason, Refusal, has_failed};
use crate::table::{Effects, Snapshot, Tx};
use crate::txn::Results;
use crate::watch::ChangedTopic;

/// The current state. See the [crate documentation](crate).
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Store {
    state: Snapshot,
}

/// The results of a log entry.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Applied {
    /// One for each command.
    pub outcomes: Vec<Outcome>,
    /// The changed keys and topics. Pass each to [`Watches::touch`](crate::Watches::touch).
    pub touched: Vec<ChangedTopic>,
}

impl Store {
    /// Applies the log entry at the position `at` of the log.
    ///
    /// All commands run even after one has failed, because a transaction reports every failure. If the entry
    /// is atomic and one command has failed, only the index changes.
    pub fn apply(&mut self, at: Index, entry: &Entry) -> Applied {
        self.apply_within(at, entry, Some(Limit::fixed(usize::MAX, "bytes")))
    }

    /// Like [`apply`](Self::apply), with a limit on the rows in the outcomes, which does not influence the state.
    /// `None`: no client waits for the outcomes, so they have no rows.
    ///
    /// If a successful transaction exceeds the limit, each outcome is a refusal with [`Reason::Forgotten`].
    pub fn apply_within(&mut self, at: Index, entry: &Entry, limit: Option<Limit>) -> Applied {
        let results = limit.map_or(Results::NONE, Results::within);
        let (mut applied, results) = self.execute(at, entry, results);
        if let Err(exceeded) = results.check()
            && limit.is_some()
            && !applied.outcomes.iter().any(has_failed)
        {
            let text = format!("The transaction has taken effect, but has no answer. {exceeded}");
            applied.outcomes.fill(Err(Refusal { reason: Reason::Forgotten, text }));
        }
        applied
    }

    pub(crate) fn execute(
        &mut self,
        at: Index,
        entry: &Entry,
        results: Results,
    ) -> (Applied, Results) {
        let at = self.state.index_at(at);
        assert!(self.state.index < at, "applied {at} after {}", self.state.index);
        self.state.clock = self.state.clock.max(entry.clock);
        self.state.format = self.state.format.max(entry.format());
        self.state.history.record_time(at, entry.stamp);
        let before = entry.atomic.then(|| self.state.clone());
        self.state.index = at;
        let (state, mut effects) = (&mut self.state, Effects::new(at));
        effects.results = results;
        let mut tx = Tx { state, stamp: entry.stamp, effects };
        let execute = |command| {
            let outcome = Snapshot::apply(&mut tx, command);
            kv_history::record(&mut tx, entry.author.as_deref());
            outcome
        };
        let outcomes: Vec<_> = entry.commands.iter().map(execute).collect();
        kv::grant_freed_locks(&mut tx);
        kv_history::record(&mut tx, None);
        let mut effects = tx.effects;
        let results = effects.results;
        if let Some(before) = before
            && outcomes.iter().any(has_failed)
            && !bug!(K14)
        {
            self.state = Snapshot { index: at, ..before };
            return (Applied { outcomes, touched: Vec::new() }, results);
        }
        // A restore may have skipped indexes.
        let at = effects.at;
        self.state.set_last_changes(&effects);
        self.state.catalog.record_changes(at, take(&mut effects.former_nodes));
        let touched = effects.into_touched();
        self.state.kv.record_changes(at, &touched);
        (Applied { outcomes, touched }, results)
    }

    /// The current state, for readers on other threads.
    pub fn snapshot(&self) -> Snapshot {
        self.state.clone()
    }

    /// The current state.
    pub const fn view(&self) -> &Snapshot {
        &self.state
    }

    /// The position in the log of the last entry that was applied. Zero: none.
    pub const fn index(&self) -> Index {
        self.state.log_index()
    }
}

impl Snapshot {
    /// The index of the last entry that was applied, as rows and clients have it. Zero: none. After a
    /// [restore](crate::restore), it is greater than the position in the log.
    pub const fn index(&self) -> Index {
        self.index
    }

    /// The format that a server must support to hold this state.
    pub const fn format(&self) -> Format {
        self.format
    }

    /// The time of the last entry that was applied, for deadlines.
    pub const fn clock(&self) -> LeaderTime {
        self.clock
    }
}

impl From<Snapshot> for Store {
    fn from(state: Snapshot) -> Self {
        Self { state }
    }
}

#[cfg(test)]
mod tests;
