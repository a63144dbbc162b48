//! RI-16, snapshots: the state in a snapshot equals the state after applying the log up to its index.
//! WA-12: there is no gap between the snapshot and the start of the log, whenever a server crashes.

use tribune_base::id::Index;
use tribune_raft::SnapshotMeta;
use tribune_shell::Disk;
use tribune_state::Snapshot;

use super::{Oracle, Report, Truth};

impl Oracle {
    /// Checks a state that a server is about to save, or has just installed.
    pub(crate) fn on_snapshot(&mut self, server: usize, meta: &SnapshotMeta, state: &Snapshot) {
        check_state(&mut self.report, &self.truth, server, meta, state);
    }

    /// Checks that a snapshot covers the entries that a server removes from its log, up to and
    /// including `through`.
    pub(crate) fn on_forget(&mut self, server: usize, through: Index, disk: &Disk) {
        self.report.require(through <= disk.covered(), "WA-12", || {
            let covered = disk.covered();
            format!(
                "server {} removes entries up to {through}, but its snapshot ends at {covered}",
                server + 1
            )
        });
    }
}

fn check_state(
    report: &mut Report,
    truth: &Truth,
    server: usize,
    meta: &SnapshotMeta,
    state: &Snapshot,
) {
    let Some(committed) = truth.get(meta.last.index) else {
        return report.require(false, "RI-16", || {
            format!(
                "server {} has a snapshot at {}, which was never committed",
                server + 1,
                meta.last
            )
        });
    };
    report.require(committed.id == meta.last, "RI-16", || {
        format!(
            "server {} has a snapshot at {}, but {} is committed there",
            server + 1,
            meta.last,
            committed.id
        )
    });
    report.require(&committed.state == state, "RI-16", || {
        format!(
            "the snapshot of server {} at {} differs from the committed state",
            server + 1,
            meta.last
        )
    });
}

pub(crate) fn check_start(report: &mut Report, truth: &Truth, server: usize, disk: &Disk) {
    let first = disk.entries().front().map(|it| it.id.index);
    let covered = disk.covered();
    report.require(first.is_none_or(|it| it <= covered.next()), "WA-12", || {
        format!(
            "the log of server {} starts at {first:?}, but its snapshot ends at {covered}",
            server + 1
        )
    });
    // Committed entries on a disk do not change.
    let commit = truth.last().id.index;
    let wrong = |it: &&tribune_raft::Entry| {
        it.id.index <= covered
            && truth.get(it.id.index).is_some_and(|committed| committed.id != it.id)
    };
    // A log that conflicts with the snapshot will be replaced as a whole. Its entry at the index of the
    // snapshot has another term then, or it ends before: the snapshot can be durable before the log.
    let agrees = truth.get(covered).map(|it| it.id.term) == disk.term(covered);
    let found = if agrees { disk.entries().iter().find(wrong) } else { None };
    report.require(found.is_none(), "WA-2", || {
        format!(
            "server {} has {found:?} on disk, which differs from the committed entry \
             (commit index {commit})",
            server + 1
        )
    });
}
