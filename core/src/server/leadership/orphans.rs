//! Sessions that nothing would end: they have no TTL, and their node has left the catalog with all its checks.

use tribune_base::id::SessionId;
use tribune_state::Reader;

/// All such sessions. O(sessions).
pub(super) fn all(rows: Reader<'_>) -> Vec<SessionId> {
    let sessions = rows.sessions().1.filter(|it| it.lifetime().is_none());
    sessions.filter(|it| rows.node(&it.node).1.is_none()).map(|it| it.id).collect()
}

/// Those of a node that has just changed. A new node may have got its name already.
pub(super) fn of_node(rows: Reader<'_>, name: &str) -> Vec<SessionId> {
    let node = rows.node(name).1;
    let sessions = rows.node_sessions(name).1.into_iter().filter(|it| it.lifetime().is_none());
    sessions.filter(|it| node.is_none_or(|node| it.create < node.create)).map(|it| it.id).collect()
}
