//! Writes of the entries with intentions, which the leader expands into commands for single intentions.

use std::collections::VecDeque;

use tribune_api::config::intentions::{expand, needs_expansion};
use tribune_base::id::Index;
use tribune_state::{Command, Entry, Snapshot, Store, acl};

/// The changes of the mesh that this leader has proposed and not applied yet, with their positions in the log.
#[derive(Debug, Default)]
pub(super) struct Unapplied(VecDeque<(Index, Entry)>);

impl Unapplied {
    pub(super) fn push(&mut self, at: Index, entry: Entry) {
        self.0.push_back((at, entry));
    }

    /// The entry to propose instead of `entry`, if there is one.
    pub(super) fn expand(&mut self, state: &Snapshot, entry: &Entry) -> Option<Entry> {
        if !is_of_mesh(entry) {
            return None;
        }
        self.0.retain(|it| state.log_index() < it.0);
        let mut ahead = Store::from(state.clone());
        for (at, entry) in &self.0 {
            ahead.apply_within(*at, entry, None);
        }
        expand(ahead.view(), entry)
    }
}

pub(super) fn is_of_mesh(entry: &Entry) -> bool {
    matches!(entry.commands.first(), Some(Command::Mesh(_)))
}

/// The entry to send to the leader instead of `entry`. A leader that does not expand it refuses it.
pub(super) fn guarded(entry: &Entry) -> Option<Entry> {
    let mut entry = needs_expansion(entry).then(|| entry.clone())?;
    let text = "this request needs a later release: the leader must be upgraded";
    entry.commands.push(acl::Command::Refuse(text.to_owned()).into());
    Some(Entry { atomic: true, ..entry })
}
