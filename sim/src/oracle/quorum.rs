//! RI-6, justified commits: a committed entry is on the disks of a quorum, and a leader commits entries
//! of earlier terms only together with one of its own term.

use tribune_base::id::ServerId;
use tribune_raft::Configuration;
use tribune_shell::Disk;

use super::{After, Before, Report, Truth, host_of};

/// Checks the disks when a server is the first to apply a committed entry. `group` is the committed
/// configuration.
pub(crate) fn check(
    report: &mut Report,
    truth: &Truth,
    it: &After<'_>,
    before: &Before,
    group: Option<&Configuration>,
    disks: &[Disk],
) {
    let last = truth.last().id;
    let configuration = it.agent.raft().configuration();
    let holds = |id: ServerId| {
        let disk = disks.get(host_of(id));
        u64::from(disk.is_some_and(|it| it.has_confirmed(last)))
    };
    // A leader may commit an entry and then begin a change of the group in the same step.
    let earlier =
        group.filter(|_| before.leads && before.last < it.agent.raft().configuration_index());
    let is_safe = earlier.into_iter().chain([configuration]).any(|it| it.agreed(holds) == 1);
    report.require(is_safe, "RI-6", || {
        let holders: Vec<_> = configuration.members().filter(|it| holds(*it) == 1).collect();
        format!("{} committed {last}, but only {holders:?} have it on disk", it.id())
    });
}

/// Checks the term of the last entry when a leader's commit index grows.
pub(crate) fn check_term(report: &mut Report, it: &After<'_>, before: &Before) {
    let raft = it.agent.raft();
    if !(before.leads && raft.is_leader() && before.term == raft.term()) {
        return;
    }
    let Some(entry) = raft.entry(raft.commit()) else { return };
    report.require(entry.id.term == raft.term(), "RI-6", || {
        format!(
            "{}, the leader of term {}, committed {} of an earlier term",
            it.id(),
            raft.term(),
            entry.id
        )
    });
}
