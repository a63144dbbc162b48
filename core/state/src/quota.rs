//! The quota: a leader proposes no entry that would make the [size](Snapshot::size) of the state exceed it.
//!
//! Entries that do not add to the size are always admitted. The quota has no effect on entries that are in the log,
//! so a state above it opens and shrinks as usual.
//!
//! Restores and deletions can add versions to the history of keys. `trim.rs` makes room for them.
//!
//! A new leader does not make writes wait until it has applied its log, so those of its first moments can exceed the
//! quota. At the quota, the output of a check may be cut. A restore is refused if the backup and the rows that stay
//! exceed the quota by more than a quarter.

mod trim;

use std::collections::VecDeque;

use tribune_base::id::Index;

use crate::catalog::{self, Check};
use crate::entry::Entry;
use crate::kv_history::Command::Rollback;
use crate::kv_history::{KeyChange, Moment};
use crate::outcome::Refusal;
use crate::size::{self, OUTPUT_MIN};
use crate::store::Store;
use crate::table::{Command, Snapshot};
use crate::{acl, federation, kv, restore, session, txn};

/// Returns the quota for a server that may use `memory` bytes.
///
/// Besides the state, a server holds the log since the last snapshot, which can be as large, and the old rows of a
/// snapshot that is being saved. A restore also holds its backup twice.
pub const fn default_for(memory: usize) -> usize {
    memory / 6
}

/// Whether a state of this size is close enough to the quota `max` for a warning.
pub const fn is_tight(size: usize, max: usize) -> bool {
    max / 4 * 3 <= size
}

/// Whether a state of this size has so little room that it refuses ordinary writes.
pub fn is_full(size: usize, max: usize) -> bool {
    max - (max / 16).min(1 << 20) <= size
}

/// The first words of a refusal. They identify it, because earlier releases know no [`Reason`](crate::Reason) for it.
pub const FULL: &str = "The state is full";

/// Admits the entries of a leader.
#[derive(Debug, Default)]
pub struct Quota {
    /// The position in the log and the growth of each admitted entry that is not applied yet.
    unapplied: VecDeque<(Index, usize)>,
    /// The sum of these growths.
    growth: usize,
    /// The position of the last entry that may change any number of keys.
    last_bulk_change: Index,
    /// The position of the last entry that removes versions to make room.
    last_trim: Index,
}

impl Quota {
    /// Admits `entry` for the position `at` of the log. May shorten the outputs of its checks, and add commands that
    /// remove old versions of keys.
    ///
    /// # Errors
    ///
    /// The state would grow beyond `max` bytes.
    pub fn admit(
        &mut self,
        state: &Snapshot,
        max: usize,
        entry: &mut Entry,
        at: Index,
    ) -> Result<(), Refusal> {
        let is_upload = |it: &Command| {
            matches!(it, Command::Restore(restore::Command::Chunk { number: 1.., .. }))
        };
        // A restore keeps the members and some deleted keys, so the backup of a full state can be a little above the quota.
        if entry.commands.iter().any(is_upload)
            && max.saturating_add(max / 32) < state.restore.upload_size()
        {
            return Err(Refusal::new(format!(
                "{FULL}: the backup alone has more than {max} bytes. limits.state_max_size sets the quota"
            )));
        }
        let (room, len) = (self.room(state, max), entry.commands.len());
        let growth = if let Some((backup, parts)) = restored(state, entry) {
            trim::for_restore(state, max, entry, backup, &parts)?.saturating_sub(state.size())
        } else if entry.commands.iter().all(|it| is_exempt(state, it)) {
            self.admit_exempt(state, max, entry)
        } else {
            self.admit_growth(state, room, max, entry)?
        };
        if len < entry.commands.len() {
            self.last_trim = at;
        }
        if entry.commands.iter().any(is_bulk_change) {
            self.last_bulk_change = at;
        }
        if 0 < growth {
            self.unapplied.push_back((at, growth));
            self.growth += growth;
        }
        Ok(())
    }

    /// Returns the growth of an entry that is never refused.
    fn admit_exempt(&self, state: &Snapshot, max: usize, entry: &mut Entry) -> usize {
        let changes = trim::freed_keys(state, &entry.commands);
        let is_recorded = !changes.is_empty();
        let growth = growth_of(state, entry, changes);
        // One removal of versions makes room for many small deletions.
        let is_room_due = state.log_index() < self.last_trim && growth < trim::size_max(max) - max;
        if is_recorded && !is_room_due && trim::size_max(max) < state.size() + self.growth + growth
        {
            return trim::for_deletion(state, max, entry).saturating_sub(state.size());
        }
        growth
    }

    /// Returns the growth of an entry that must fit into `room`.
    fn admit_growth(
        &self,
        state: &Snapshot,
        room: usize,
        max: usize,
        entry: &mut Entry,
    ) -> Result<usize, Refusal> {
        // Until such a change is applied, any key may differ from the version that a rollback gives it.
        let is_unsettled = state.log_index() < self.last_bulk_change;
        let least = if is_unsettled { rewrite_growth(state, entry) } else { 0 };
        let mut growth = estimate(state, entry).max(least);
        if room < growth {
            growth = trial(state, entry).max(least);
        }
        if room < growth {
            checks(entry).for_each(|(node, check)| shorten_output(state, &node, check));
            growth = trial(state, entry).max(least);
        }
        if room < growth {
            let history = match state.kv_history.size() {
                0 => String::new(),
                size => format!(", {size} of them in kv_history"),
            };
            return Err(Refusal::new(format!(
                "{FULL}: it has {} bytes{history}, and this write would add {growth}. Delete data, or raise the \
                 quota of {max} bytes with limits.state_max_size",
                state.size()
            )));
        }
        Ok(growth)
    }

    /// Like [`admit`](Self::admit), for commands that do not depend on each other. Replaces each one that does not
    /// fit by its refusal.
    pub fn admit_each(&mut self, state: &Snapshot, max: usize, entry: &mut Entry, at: Index) {
        if estimate(state, entry) <= self.room(state, max)
            && self.admit(state, max, entry, at).is_ok()
        {
            return;
        }
        for command in &mut entry.commands {
            let mut single = Entry::from(command.clone());
            *command = match self.admit(state, max, &mut single, at) {
                Ok(()) => single.commands.remove(0),
                Err(refusal) => acl::Command::Refuse(refusal.text).into(),
            };
        }
    }

    fn room(&mut self, state: &Snapshot, max: usize) -> usize {
        while let Some((_, growth)) = self.unapplied.pop_front_if(|it| it.0 <= state.log_index()) {
            self.growth -= growth;
        }
        max.saturating_sub(state.size() + self.growth)
    }
}

/// About how much an entry adds if all its rows are new. This is much faster than a [`trial`].
fn estimate(state: &Snapshot, entry: &Entry) -> usize {
    let size = |command: &Command| {
        if let Command::Kv(
            kv::Command::Set { key, value, .. } | kv::Command::Cas { key, value, .. },
        ) = command
        {
            2 * (size::ROW + size::of_key(key, value))
        } else if let Command::KvHistory(Rollback { keys, to, .. }) = command {
            let changes = state.all().kv_compare(keys, Moment::NOW, *to);
            growth_of(state, entry, changes.unwrap_or_default())
        } else {
            2 * size::of_row(command)
        }
    };
    entry.commands.iter().filter(|it| !is_exempt(state, it)).map(size).sum::<usize>()
        + state.copies_size(&entry.commands)
        + growth_of(state, entry, trim::freed_keys(state, &entry.commands))
}

/// How much the rollbacks of an entry add if none of their keys exists.
fn rewrite_growth(state: &Snapshot, entry: &Entry) -> usize {
    let rows = entry.commands.iter().filter_map(|command| {
        let Command::KvHistory(Rollback { keys, to, .. }) = command else { return None };
        state.all().kv_as_of(keys, *to).ok()
    });
    growth_of(state, entry, rows.flatten().map(|it| [None, Some(it)]))
}

/// At most how much an entry adds with these changes of keys that have a history.
fn growth_of<'a>(
    state: &Snapshot,
    entry: &Entry,
    changes: impl IntoIterator<Item = KeyChange<'a>>,
) -> usize {
    changes.into_iter().map(|it| state.kv_history.growth(it, entry.author.as_deref())).sum()
}

/// The backup that an entry restores, and which parts of it.
fn restored<'a>(state: &'a Snapshot, entry: &Entry) -> Option<(&'a Snapshot, Vec<restore::Part>)> {
    entry.commands.iter().find_map(|command| {
        let Command::Restore(restore::Command::Commit { id, parts, .. }) = command else {
            return None;
        };
        Some((state.restore.uploaded(*id)?, parts.clone()))
    })
}

const fn is_bulk_change(command: &Command) -> bool {
    matches!(
        command,
        Command::Kv(kv::Command::DeleteTree { .. })
            | Command::Txn(txn::Command::Kv(kv::Command::DeleteTree { .. }))
            | Command::KvHistory(Rollback { .. })
            | Command::Restore(restore::Command::Commit { .. })
    )
}

fn trial(state: &Snapshot, entry: &Entry) -> usize {
    let mut store = Store::from(state.clone());
    store.apply_within(store.index().next(), entry, None);
    store.view().size().saturating_sub(state.size())
}

/// Whether a command frees or keeps something. It is admitted even if the history of keys records it.
fn is_exempt(state: &Snapshot, command: &Command) -> bool {
    #[allow(clippy::wildcard_enum_match_arm)]
    // A new command must show in a trial that it adds nothing.
    match command {
        Command::Kv(it) | Command::Txn(txn::Command::Kv(it)) => match it {
            kv::Command::Set { .. }
            | kv::Command::Cas { .. }
            | kv::Command::Acquire { .. }
            | kv::Command::Enqueue(_) => false,
            kv::Command::Release { key, value, .. } => {
                state.all().kv_get(key).1.is_none_or(|it| value.len() <= it.value().len())
            }
            _ => true,
        },
        Command::Txn(it) => !matches!(it, txn::Command::Put { .. }),
        // A full state must not prevent a promotion.
        Command::Federation(it) => !matches!(it, federation::Command::Share(_)),
        Command::Session(it) => !matches!(it, session::Command::Create(_)),
        Command::Catalog(catalog::Command::Deregister(_)) | Command::Restore(_) => true,
        _ => false,
    }
}

/// The checks that an entry writes, each with the name of its node.
fn checks(entry: &mut Entry) -> impl Iterator<Item = (String, &mut Check)> {
    entry.commands.iter_mut().flat_map(|command| {
        if let Command::Catalog(catalog::Command::Register(it)) = command {
            it.checks.iter_mut().map(|check| (it.node.clone(), check)).collect()
        } else if let Command::Txn(txn::Command::Put { row: catalog::Row::Check(it), .. }) = command
        {
            vec![(it.node.clone(), std::sync::Arc::make_mut(it))]
        } else {
            Vec::new()
        }
    })
}

/// Cuts an output to the room that its check already has, so that the new status can be stored.
fn shorten_output(state: &Snapshot, node: &str, check: &mut Check) {
    let stored = state.catalog.stored_check(node, &check.id).map_or(0, |it| it.output.len());
    check.output.truncate(check.output.floor_char_boundary(stored.max(OUTPUT_MIN)));
}

#[cfg(test)]
mod tests;
