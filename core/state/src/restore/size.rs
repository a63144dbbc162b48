//! The size that the state will have after a restore. This only reads, and so copies no rows.

use super::Part;
use super::rows::{has_agent, is_superseded};
use crate::catalog::Node;
use crate::entry::Author;
use crate::kv_history::adopts;
use crate::reader::Reader;
use crate::table::Snapshot;
use crate::{kv, size};

/// About the size of the state after a restore, without its history and its tombstones.
pub(crate) fn size_of_rows(state: &Snapshot, backup: &Snapshot, parts: &[Part]) -> usize {
    let (current, saved) = (state.all(), backup.all());
    let mut sum = state.size() - state.kv_history.size();
    for part in Part::ALL.into_iter().filter(|it| parts.contains(it)) {
        let (old, new) = match part {
            Part::Kv => {
                let rows = kv::restored_rows(state, backup).filter_map(|[_, new]| new);
                let rows: usize = rows.map(|it| size::of_key(it.key(), it.value())).sum();
                (state.kv.size(), rows + state.kv.waiters_size())
            }
            Part::Catalog => {
                let kept = current.nodes().1.filter(|it| has_agent(current, it));
                let added = saved.nodes().1.filter(|it| !is_superseded(current, it));
                let kept = kept.map(|it| size_of_node(current, it));
                (state.catalog.size(), kept.chain(added.map(|it| size_of_node(saved, it))).sum())
            }
            Part::Query => {
                let kept = current.prepared_queries().1.filter(|it| it.session.is_some());
                let added = saved.prepared_queries().1.filter(|it| it.session.is_none());
                (state.prepared_query.size(), kept.chain(added).map(size::of_row).sum())
            }
            Part::Acl if backup.has_acl() => (state.acl.size(), backup.acl.size()),
            Part::Mesh => (state.mesh.size(), backup.mesh.size()),
            Part::Acl | Part::Autopilot => (0, 0),
        };
        sum = sum + new - old;
    }
    sum
}

/// The [sizes](crate::kv_history::Table::sizes_by_rank) of the versions of all keys after a restore.
pub(crate) fn sizes_of_versions(
    state: &Snapshot,
    backup: &Snapshot,
    parts: &[Part],
    author: Option<&Author>,
) -> Vec<usize> {
    let (history, has_keys) = (&state.kv_history, parts.contains(&Part::Kv));
    let is_adopted = has_keys && adopts(state, backup);
    let rows = (has_keys && state.has_kv_history()).then(|| kv::restored_rows(state, backup));
    let changes = rows.into_iter().flatten().filter_map(|[old, new]| match (old, new) {
        _ if is_adopted => new.map(|it| [Some(it); 2]),
        (Some(old), Some(new))
            if (old.value(), old.flags()) == (new.value(), new.flags())
                && new.lock_index() <= old.lock_index() =>
        {
            None
        }
        _ => Some([old, new]),
    });
    let source = if is_adopted { &backup.kv_history } else { history };
    history.sizes_by_rank(source, changes, author, &history.rules())
}

fn size_of_node(rows: Reader<'_>, node: &Node) -> usize {
    let services = rows.node_services(&node.name).1.into_iter().flat_map(|it| it.services);
    let checks = rows.node_checks(&node.name).1.into_iter().map(size::of_check);
    size::of_node(node) + services.map(size::of_service).chain(checks).sum::<usize>()
}
