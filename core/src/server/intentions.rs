//! Writes of the entries with intentions, which the leader expands into commands for single intentions.

use tribune_api::config::intentions::needs_expansion;
use tribune_state::{Command, Entry, acl};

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
