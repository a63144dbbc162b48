//! The history in a backup.

use super::{Table, Topic, Version};
use crate::table::{Snapshot, Tx};

/// Whether a restore replaces the history. A cluster that has versions, or keys under its rules, keeps its own.
pub(crate) fn adopts(state: &Snapshot, backup: &Snapshot) -> bool {
    state.has_kv_history()
        && state.recorded_rows(b"").next().is_none()
        && state.kv_history.versions.is_empty()
        && !backup.kv_history.versions.is_empty()
}

/// Gives a new cluster the history of a backup, as far as its own rules allow. The caller restores the keys next.
/// Returns whether the history was replaced.
pub(crate) fn adopt(tx: &mut Tx<'_>, backup: &Snapshot) -> bool {
    if !adopts(tx.state, backup) {
        return false;
    }
    let (own, saved) = (&tx.state.kv_history, &backup.kv_history);
    let (index, clock) = (tx.effects.at, tx.state.clock);
    let mut history = Table::default();
    (history.scopes, history.newest) = (saved.scopes.clone(), saved.newest.max(tx.stamp));
    history.set_back(tx.stamp, tx.state.format);
    let newest = history.newest;
    // Each cluster has its own clock, so the ages of the versions begin again.
    for (id, version) in saved.versions.iter() {
        let version = Version { clock, ..Version::clone(version) };
        history.update(&id.0, |it| _ = it.versions.insert(id.clone(), version.into()));
    }
    history.configure(&own.rules(), index, tx.stamp);
    // None of the keys exists here. For those that are restored, the new row replaces this deletion.
    for (_, row) in backup.all().kv_list(b"").1.filter(|(key, _)| own.scope(key).is_some()) {
        let deletion =
            Version { index, time: Some(newest), entry: None, clock, ..Version::initial(row) };
        history.add(Some(row), deletion);
    }
    tx.state.kv_history = history;
    tx.effects.touch(Topic);
    true
}
