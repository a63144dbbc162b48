//! Restores and deletions must work in a full state, although the history of keys records them. So old versions make
//! room. The leader adds ordinary commands for that, which servers of all releases apply alike.

use super::FULL;
use crate::entry::Entry;
use crate::kv_history::{self, KeyChange, Rule, key_of};
use crate::outcome::Refusal;
use crate::restore::{Part, size_of_rows, sizes_of_versions};
use crate::table::{Command, Snapshot};
use crate::{kv, session, size, txn};

/// Makes room for the commit of a restore, and returns the size of the state after it.
pub(super) fn for_restore(
    state: &Snapshot,
    max: usize,
    entry: &mut Entry,
    backup: &Snapshot,
    parts: &[Part],
) -> Result<usize, Refusal> {
    let rows = size_of_rows(state, backup, parts);
    if max.saturating_add(SLACK_MIN.max(max / 4)).max(state.size()) < rows {
        return Err(Refusal::new(format!(
            "{FULL}: it would have {rows} bytes, because locked keys, the nodes of agents and the parts that are not \
             restored stay beside the backup. Delete data, or raise the quota of {max} bytes with \
             limits.state_max_size"
        )));
    }
    let versions = sizes_of_versions(state, backup, parts, entry.author.as_deref());
    let size = rows + versions.iter().sum::<usize>();
    // A restore that adds nothing costs no versions, even if the quota was lowered.
    if size <= state.size() {
        return Ok(size);
    }
    Ok(trim(state, max, entry, &state.kv_history.rules(), rows, &versions))
}

/// Makes room for an entry that only deletes or releases, and returns the size of the state after it. Only the rules
/// that cover its keys lose versions.
pub(super) fn for_deletion(state: &Snapshot, max: usize, entry: &mut Entry) -> usize {
    let (history, commands) = (&state.kv_history, entry.commands.clone());
    let changes = freed_keys(state, &commands);
    let mut rules = history.rules();
    rules.retain(|rule| changes.iter().any(|it| key_of(it).starts_with(&rule.prefix)));
    let deleted = changes.iter().filter_map(|[old, new]| old.filter(|_| new.is_none()));
    let deleted: usize = deleted.map(|it| size::of_key(it.key(), it.value())).sum();
    let versions = history.sizes_by_rank(history, changes, entry.author.as_deref(), &rules);
    trim(state, max, entry, &rules, state.size() - history.size() - deleted, &versions)
}

/// The size up to which a state keeps all its versions.
pub(super) fn size_max(max: usize) -> usize {
    max.saturating_add(SLACK_MIN.max(max / 16))
}

/// The keys with a history that commands delete or release, in order.
pub(super) fn freed_keys<'a>(state: &'a Snapshot, commands: &'a [Command]) -> Vec<KeyChange<'a>> {
    use kv::Command::{Delete, DeleteCas, DeleteTree, Release, Withdraw};
    let mut changes = Vec::new();
    if !state.has_kv_history() {
        return changes;
    }
    let row = |key: &[u8]| state.all().kv_get(key).1;
    for command in commands {
        if let Command::Kv(it) | Command::Txn(txn::Command::Kv(it)) = command {
            if let Delete { key } | DeleteCas { key, .. } = it {
                changes.extend(row(key).map(|it| [Some(it), None]));
            } else if let Release { key, .. } | Withdraw { key, .. } = it {
                changes.extend(row(key).filter(|it| it.lock().is_some()).map(|it| [Some(it); 2]));
            } else if let DeleteTree { prefix } = it {
                changes.extend(state.recorded_rows(prefix).map(|it| [Some(it), None]));
            }
        } else if let Command::Session(session::Command::Destroy(id))
        | Command::Txn(txn::Command::EndSession(id)) = command
        {
            let stays = state.all().session(*id).1.is_some_and(|it| !it.delete_keys);
            let rows = state.kv.locked_by(*id).filter_map(|it| row(it));
            changes.extend(rows.map(|it| [Some(it), stays.then_some(it)]));
        }
    }
    changes.retain(|it| state.kv_history.covers(key_of(it)));
    changes.sort_by_key(key_of);
    changes.dedup_by_key(|it| key_of(it));
    changes
}

/// If the state would be too large, lets `entry` keep only as many versions of each key under `rules` as the quota has
/// room for. Returns the size of the state after it.
fn trim(
    state: &Snapshot,
    max: usize,
    entry: &mut Entry,
    rules: &[Rule],
    rows: usize,
    versions: &[usize],
) -> usize {
    let mut size = rows + versions.iter().sum::<usize>();
    let mut kept = versions.len() - 1;
    if size <= size_max(max) || kept == 0 {
        return size;
    }
    while max < size && 0 < kept {
        size -= versions[kept];
        kept -= 1;
    }
    let (all, kept) = (state.kv_history.rules(), u32::try_from(kept).unwrap_or(u32::MAX));
    let mut strict = all.clone();
    strict.retain(|it| 0 < kept || !rules.contains(it));
    for rule in strict.iter_mut().filter(|it| rules.contains(it)) {
        rule.versions_max = rule.versions_max.min(kept);
    }
    // The answer to a transaction has the positions of its operations.
    let is_txn = entry.commands.iter().any(|it| matches!(it, Command::Txn(_)));
    let first = if is_txn { entry.commands.len() } else { 0 };
    // A command that fails costs no versions.
    entry.atomic |= entry.commands.len() == 1;
    entry.commands.insert(first, kv_history::Command::Configure(strict).into());
    entry.commands.push(kv_history::Command::Configure(all).into());
    size
}

/// A state may exceed any quota by this many bytes before it loses versions or refuses a restore.
const SLACK_MIN: usize = 256 << 10;
