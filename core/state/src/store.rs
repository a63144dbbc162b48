//! The state of one server.

use std::mem::take;
use std::sync::Arc;

use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::time::LeaderTime;

use crate::entry::{Entry, Envelope};
use crate::federation;
use crate::format::Format;
use crate::kv;
use crate::kv_history;
use crate::limits::Limit;
use crate::outcome::{Outcome, Reason, Refusal, has_failed};
use crate::receipt::{ANSWER_LEN_MAX, Fate, Mark, Receipts};
use crate::table::{Command, Effects, Snapshot, Tx};
use crate::txn::Results;
use crate::watch::ChangedTopic;

/// The current state. See the [crate documentation](crate).
#[derive(Debug, Default, Eq, PartialEq)]
pub struct Store {
    state: Snapshot,
    receipts: Receipts,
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
        self.apply_logged(at, (Envelope::default(), entry), limit).1
    }

    /// Like [`apply_within`](Self::apply_within), for an entry as the log has it. An inquiry returns the outcomes of
    /// its write.
    pub fn apply_logged(
        &mut self,
        at: Index,
        (Envelope { format, mark }, entry): (Envelope, &Entry),
        limit: Option<Limit>,
    ) -> (Fate, Applied) {
        self.state.format = self.state.format.max(format);
        // The server that has a request for a lock may commit it several times.
        let may_repeat = matches!(entry.commands[..], [Command::Kv(kv::Command::Enqueue(_))]);
        let is_late = |it: Mark| {
            self.is_late(Mark { number: it.number.saturating_add(may_repeat.into()), ..it })
        };
        if let Some(mark) = mark.filter(|it| it.is_inquiry || is_late(*it)) {
            let empty = Entry { stamp: entry.stamp, clock: entry.clock, ..Vec::new().into() };
            let (applied, _) = self.execute(at, &empty, Results::NONE);
            let (fate, outcomes) = match mark.is_inquiry {
                true => self.receipts.inquire(mark, (self.state.index, self.state.clock)),
                false => (Fate::Late, Vec::new()),
            };
            return (fate, Applied { outcomes, ..applied });
        }
        let len_max = limit.map(|it| it.max).max(mark.map(|_| ANSWER_LEN_MAX));
        let results =
            len_max.map_or(Results::NONE, |it| Results::within(Limit::fixed(it, "bytes")));
        let (mut applied, results) = self.execute(at, entry, results);
        if let Some(mark) = mark {
            let (now, is_whole) =
                ((self.state.index, self.state.clock), results.len() <= ANSWER_LEN_MAX);
            self.receipts.record(mark, now, &applied.outcomes, is_whole);
        }
        if let Some(Err(exceeded)) = limit.map(|it| results.check_against(it))
            && !applied.outcomes.iter().any(has_failed)
        {
            let text = format!("The transaction has taken effect, but has no answer. {exceeded}");
            applied.outcomes.fill(Err(Refusal { reason: Reason::Forgotten, text }));
        }
        (Fate::Executed(self.state.index), applied)
    }

    /// Whether the entry of the write with this mark would be skipped.
    pub fn is_late(&self, mark: Mark) -> bool {
        self.receipts.is_late(mark)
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
        self.state.history.record_time(at, entry.stamp, self.state.format);
        self.state.kv_history.set_back(entry.stamp, self.state.format);
        let before = entry.atomic.then(|| self.state.clone());
        self.state.index = at;
        let (state, mut effects) = (&mut self.state, Effects::new(at));
        effects.results = results;
        let mut tx = Tx { state, stamp: entry.stamp, effects };
        let execute = |command| {
            let outcome = federation::apply_and_number(&mut tx, command);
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

    /// The current state with its receipts, for a snapshot on disk. O(receipts).
    pub fn to_save(&self) -> Snapshot {
        let receipts = (!bug!(X03)).then(|| Arc::new(self.receipts.clone()));
        Snapshot { receipts, ..self.snapshot() }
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
    fn from(mut state: Snapshot) -> Self {
        let receipts = state.receipts.take().map(Arc::unwrap_or_clone).unwrap_or_default();
        Self { state, receipts }
    }
}

#[cfg(test)]
mod tests;
