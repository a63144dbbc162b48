//! The entries of a leader that are not applied yet, and that it must know when it checks the next one: changes of the mesh
//! for the expansion of intentions, and deletions of tokens for the guard of a restore.

use std::collections::VecDeque;

use tribune_base::id::Index;
use tribune_state::{Command, Entry, Snapshot, Store, acl};

use super::intentions::is_of_mesh;

/// Those entries, with their positions in the log.
#[derive(Debug, Default)]
pub(super) struct Unapplied(VecDeque<(Index, Entry)>);

impl Unapplied {
    /// Whether an entry is one of them.
    pub(super) fn keeps(entry: &Entry) -> bool {
        is_of_mesh(entry)
            || matches!(entry.commands.first(), Some(Command::Acl(acl::Command::Delete(_))))
    }

    pub(super) fn push(&mut self, state: &Snapshot, at: Index, entry: Entry) {
        while self.0.pop_front_if(|it| it.0 <= state.log_index()).is_some() {}
        self.0.push_back((at, entry));
    }

    /// The state after them.
    pub(super) fn applied_to(&self, state: &Snapshot) -> Store {
        let mut ahead = Store::from(state.clone());
        for (at, entry) in self.0.iter().filter(|it| state.log_index() < it.0) {
            ahead.apply_within(*at, entry, None);
        }
        ahead
    }
}
