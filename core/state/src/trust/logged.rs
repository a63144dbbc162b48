//! The tokens and certificates in log entries that a server has not applied.

use std::collections::BTreeMap;

use tribune_base::id::Index;

use crate::catalog::{self, SERF_HEALTH};
use crate::entry::{Entry, Envelope};
use crate::restore::{self, Part};
use crate::store::Store;
use crate::table::{Command, Snapshot};

impl Store {
    /// The next entries of the log, without those that will be skipped.
    pub fn without_late(
        &self,
        entries: impl Iterator<Item = (Index, (Envelope, Entry))>,
    ) -> impl Iterator<Item = (Index, Entry)> {
        let mut numbers = BTreeMap::new();
        entries.filter_map(move |(at, (Envelope { mark, .. }, entry))| {
            if let Some(mark) = mark {
                let last = numbers.entry(mark.lane).or_default();
                *last = Some(mark.number).filter(|it| *last < *it && !self.is_late(mark))?;
            }
            Some((at, entry))
        })
    }
}

impl Snapshot {
    /// The tables `acl` and `trust` after these entries, each with its position in the log. All others are empty.
    #[must_use]
    pub fn access_after(&self, entries: impl Iterator<Item = (Index, Entry)>) -> Self {
        let mut store = Store::from(self.clone());
        for (at, mut entry) in entries {
            entry.commands.retain_mut(narrow);
            if !entry.commands.is_empty() {
                store.apply(at, &entry);
            }
        }
        let Self { acl, trust, .. } = store.snapshot();
        Self { acl, trust, ..Self::default() }
    }
}

/// Reduces a command to its effect on the two tables. Returns whether it has any.
fn narrow(command: &mut Command) -> bool {
    if let Command::Restore(restore::Command::Commit { parts, .. }) = command {
        parts.retain(|it| *it == Part::Acl);
    }
    // A join and an eviction depend on whether their node is alive.
    matches!(command, Command::Acl(_) | Command::Trust(_) | Command::Restore(_))
        || matches!(command, Command::Catalog(catalog::Command::Deregister(_)))
        || matches!(command, Command::Catalog(catalog::Command::Register(it))
            if it.checks.iter().any(|it| it.id == SERF_HEALTH))
}
