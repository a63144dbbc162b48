//! The commands that the leader adds to the commit of a restore in a cluster with its own authority. They are
//! ordinary commands, so servers of all releases apply them alike.

use tribune_base::secret::Digest;
use tribune_base::time::WallTime;

use super::{Command, Part};
use crate::acl::{self, Kind, MANAGEMENT};
use crate::catalog::Deregistration;
use crate::entry::Entry;
use crate::table::{self, Snapshot};
use crate::trust::{self, GRACE, Holder};

impl Entry {
    /// Completes the commit of a restore of access control: the evictions of the backup hold again, and the
    /// first management token of a secure cluster stays valid. `own_token`: that token, if the leader has it.
    pub(crate) fn supplement_restore(
        &mut self,
        state: &Snapshot,
        own_token: Option<Digest>,
        now: WallTime,
    ) {
        let [table::Command::Restore(Command::Commit { id, parts, .. })] = &self.commands[..]
        else {
            return;
        };
        let (Some(backup), true) = (state.restore.uploaded(*id), parts.contains(&Part::Acl)) else {
            return;
        };
        // Evictions come first, because the backup may give the name of an evicted node to another one.
        let evictions = evictions(state, backup, now).flat_map(|it| evict(state, it));
        self.commands.splice(..0, evictions);
        let kept = kept_tokens(state, backup, own_token);
        self.commands
            .extend(kept.map(|it| acl::Command::Copy(Vec::new(), vec![it.clone()]).into()));
        self.atomic |= 1 < self.commands.len();
    }
}

/// The nodes that only the backup knows to be evicted, and that could still renew their certificates.
pub(super) fn evictions<'a>(
    state: &'a Snapshot,
    backup: &'a Snapshot,
    now: WallTime,
) -> impl Iterator<Item = &'a Holder> {
    backup.all().holders().filter_map(move |saved| {
        let is_due = match state.all().holder(saved.holder.id) {
            Some(current) => !current.is_evicted && !current.holder.is_server,
            None => now < saved.expires + GRACE,
        };
        (saved.is_evicted && is_due).then_some(&saved.holder)
    })
}

/// The commands that evict one node. An eviction takes a name, which may belong to a successor by now.
fn evict(state: &Snapshot, holder: &Holder) -> Vec<table::Command> {
    let (rows, mut commands) = (state.all(), Vec::new());
    let in_catalog = rows.node(&holder.name).1.map(|it| it.id == Some(holder.id));
    let is_successor = |it: &trust::Row| {
        !it.is_evicted
            && it.holder.id != holder.id
            && it.holder.name.eq_ignore_ascii_case(&holder.name)
    };
    let mut name = holder.name.clone();
    if in_catalog == Some(false) || rows.holders().any(is_successor) {
        if in_catalog == Some(true) {
            commands
                .push(Deregistration { node: name.clone(), ..Deregistration::default() }.into());
        }
        name += " (replaced)";
    }
    // The row of a server would make the eviction depend on the health of its node.
    let holder = Holder { name: name.clone(), is_server: false, ..holder.clone() };
    commands.extend([trust::Command::Confirm(holder), trust::Command::Evict(name)].map(Into::into));
    commands
}

/// The tokens that stay although the backup lacks them: the one in the file `management.token` of the servers.
pub(super) fn kept_tokens<'a>(
    state: &'a Snapshot,
    backup: &'a Snapshot,
    own_token: Option<Digest>,
) -> impl Iterator<Item = &'a acl::Row> {
    let rows = state.all();
    // The first leader writes that token together with the built-in policies.
    let founded = rows.acl_row((Kind::Policy, MANAGEMENT)).map(|it| it.create);
    let is_secure = rows.cluster_keys().is_some_and(|it| it.is_secure);
    rows.acl_rows_of(Kind::Token).filter(move |row| {
        let Some(digest) = row.token().map(|it| it.secret.digest) else { return false };
        is_secure
            && (Some(row.create) == founded || Some(digest) == own_token)
            && backup.token(&digest).is_none()
            && backup.all().acl_row(row.key()).is_none()
    })
}
