//! The quota: a leader proposes no entry that would make the [size](Snapshot::size) of the state exceed it.
//!
//! Entries that do not add to the size are always admitted. The quota has no effect on entries that are in the log,
//! so a state above it opens and shrinks as usual.

use std::collections::VecDeque;

use tribune_base::id::Index;

use crate::catalog::{self, Check};
use crate::entry::Entry;
use crate::outcome::Refusal;
use crate::size::{self, OUTPUT_MIN};
use crate::store::Store;
use crate::table::{Command, Snapshot};
use crate::{acl, kv, restore, session, txn};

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
}

impl Quota {
    /// Admits `entry` for the position `at` of the log. May shorten the outputs of its checks.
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
        let room = self.room(state, max);
        let mut growth = estimate(state, entry);
        if room < growth {
            growth = trial(state, entry);
        }
        if room < growth {
            checks(entry).for_each(|(node, check)| shorten_output(state, &node, check));
            growth = trial(state, entry);
        }
        if room < growth {
            return Err(Refusal::new(format!(
                "{FULL}: it has {} bytes, and this write would add {growth}. Delete data, or raise the quota of \
                 {max} bytes with limits.state_max_size",
                state.size()
            )));
        }
        if 0 < growth {
            self.unapplied.push_back((at, growth));
            self.growth += growth;
        }
        Ok(())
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
            size::ROW + size::of_key(key, value)
        } else {
            size::of_row(command)
        }
    };
    entry.commands.iter().filter(|it| !is_exempt(state, it)).map(|it| 2 * size(it)).sum()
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
