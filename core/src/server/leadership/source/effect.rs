//! What following a source would do to the rows here.

use std::collections::BTreeSet;

use tribune_api::acl::internal::Changes;
use tribune_api::delivery::neighbour;
use tribune_api::replication::Listing;
use tribune_base::id::Index;
use tribune_base::time::{Duration, WallTime};
use tribune_state::Snapshot;
use tribune_state::acl::Row;

/// The rows are given by their names.
#[derive(Debug, Default)]
pub(in crate::server::leadership) struct Effect {
    /// The number of rows here.
    pub(super) total: usize,
    /// Those that the source lacks.
    pub(super) lost: Vec<String>,
    /// The rows of access control that were deleted here, or that permit something else at the source.
    pub(super) reverted: Vec<String>,
    /// The lost keys that only begin like the name of the copied folder.
    pub(super) neighbours: Vec<String>,
}

impl Effect {
    /// For a list of the keys with a prefix.
    pub(in crate::server::leadership) fn of_keys(
        prefix: &[u8],
        local: &Snapshot,
        source: &Listing,
    ) -> Self {
        let name = String::from_utf8_lossy(prefix);
        let folder = format!("{name}/");
        let is_folder = !name.is_empty()
            && !name.ends_with('/')
            && source.entries.keys().any(|it| it.starts_with(folder.as_bytes()));
        let mut this = Self::default();
        for (key, _) in local.all().kv_from(prefix, prefix) {
            this.total += 1;
            if source.entries.contains_key(key) {
                continue;
            }
            let key = String::from_utf8_lossy(key);
            let is_beside = is_folder && key != name && !key.starts_with(&folder);
            if is_beside || neighbour(&name, &key).is_some() {
                this.neighbours.push(format!("{key:?}"));
            }
            this.lost.push(format!("{key:?}"));
        }
        this
    }

    /// For a list of all global rows of access control.
    pub(in crate::server::leadership) fn of_acl(
        local: &Snapshot,
        source: &Changes,
        now: WallTime,
    ) -> Self {
        let own: Vec<_> = local.all().acl_rows().filter(|it| is_compared(it, now)).collect();
        let is_lost = |row: &Row| {
            source.remaining.as_ref().is_some_and(|it| it.binary_search(&row.key()).is_err())
        };
        // A link outlasts the deletion of its policy or role.
        let grants = local.all().acl_rows().filter_map(Row::grants);
        let linked: BTreeSet<_> =
            grants.flat_map(|it| it.policies.iter().chain(&it.roles)).map(|it| it.id).collect();
        let removed_by = last_removal(local, now);
        let is_reverted = |row: &&Row| match (local.all().acl_row(row.key()), row.token()) {
            (Some(own), Some(_)) => own.grants() != row.grants(),
            (Some(own), None) => own.body != row.body,
            // It has existed at the last removal here, so it is missing because it was deleted.
            (None, Some(token)) => removed_by.is_some_and(|it| token.created <= it),
            (None, None) => linked.contains(&row.id),
        };
        let written = source.written.iter().filter(|it| is_compared(it, now));
        Self {
            total: own.len(),
            lost: own.into_iter().filter(|it| is_lost(it)).map(name).collect(),
            reverted: written.filter(is_reverted).map(name).collect(),
            neighbours: Vec::new(),
        }
    }
}

/// Whether the row is global, is not one that each cluster has, and has not expired.
fn is_compared(row: &Row, now: WallTime) -> bool {
    row.is_global()
        && !row.is_built_in()
        && row.token().and_then(|it| it.expires).is_none_or(|it| now < it)
}

/// The latest time at which a global row may have been removed here. The state knows the time of an index to a second,
/// and to 2 % of its age.
fn last_removal(local: &Snapshot, now: WallTime) -> Option<WallTime> {
    let index = Some(local.acl_status().removed).filter(|it| *it != Index(0))?;
    let sample = local.all().time_of(index)?;
    Some(sample + Duration::from_millis(1_000 + now.0.saturating_sub(sample.0) / 50))
}

fn name(row: &Row) -> String {
    let label = if row.name.is_empty() { &row.description } else { &row.name };
    format!("{} {} {:?}", row.kind().name(), row.id, &label[..label.floor_char_boundary(60)])
}
