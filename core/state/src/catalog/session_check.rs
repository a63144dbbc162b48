//! Checks of the type `session`. A program without an agent uses one to show that it lives: the check passes when a session
//! with its `SessionName` begins on its node, and turns critical when the last such session ends.

use super::{Check, Status, Table, fold};
use crate::format::Format;
use crate::session::Session;
use crate::table::Tx;

impl Check {
    /// The name of the sessions that this check follows.
    pub(crate) fn session_name(&self) -> Option<&str> {
        let name = self.definition.as_ref()?.session_name.as_deref();
        name.filter(|_| self.kind_word() == "session")
    }

    /// The oldest format that can store this check.
    pub(crate) fn format(&self) -> Format {
        let has_name = self.definition.as_ref().is_some_and(|it| it.session_name.is_some());
        if has_name { Format::FOURTH } else { Format::FIRST }
    }
}

impl Table {
    /// The oldest format that can store all rows. O(checks).
    pub(crate) fn oldest_format(&self) -> Format {
        let checks = self.nodes.values().flat_map(|it| it.checks.values());
        checks.map(|it| it.format()).max().unwrap_or_default()
    }
}

/// Updates the checks of a session that has begun or ended. O(checks of its node).
pub(crate) fn follow_session(tx: &mut Tx<'_>, session: &Session, exists: bool) {
    if tx.state.format < Format::FOURTH {
        return;
    }
    let node = fold(&session.node);
    let checks = tx.state.catalog.nodes.get(&node).into_iter().flat_map(|it| it.checks.values());
    let followers = checks.filter(|it| it.session_name() == Some(&session.name));
    let followers: Vec<_> = followers.map(|it| Check::clone(it)).collect();
    // A program that has restarted has its new session before the old one ends.
    let has_successor =
        || tx.state.all().node_sessions(&node).1.iter().any(|it| it.name == session.name);
    if followers.is_empty() || !exists && has_successor() {
        return;
    }
    let (status, state) =
        if exists { (Status::Passing, "in force") } else { (Status::Critical, "is invalid") };
    for mut check in followers {
        check.set_status_word(status.as_str());
        check.output = format!("Session '{}' {state}", session.id);
        tx.state.catalog.put_check(&node, check, &mut tx.effects);
    }
}
