//! RI-8, monotonicity: the term, the vote within a term, the commit index of an incarnation, the
//! applied index and the durable snapshot never go back. RI-9: the indexes of a server are in order,
//! from the base of the log through snapshot, applied and commit index to the end of the log.

use tribune_base::id::Index;
use tribune_raft::HardState;
use tribune_shell::Disk;

use super::{After, Before, Report};

#[derive(Debug)]
pub(crate) struct Monotone {
    /// The hard state and the snapshot index that each server's disk last held.
    durable: Vec<(HardState, Index)>,
}

impl Monotone {
    pub(crate) fn new(servers: usize) -> Self {
        Self { durable: vec![(HardState::default(), Index(0)); servers] }
    }

    pub(crate) fn on_new_disk(&mut self, server: usize) {
        self.durable[server] = Default::default();
    }

    /// Compares a disk with its previous content.
    pub(crate) fn on_durable(&mut self, report: &mut Report, server: usize, disk: &Disk) {
        let (old, covered) = self.durable[server];
        let new = disk.hard_state();
        let forward = old.term < new.term
            || old.term == new.term && (old.vote.is_none() || old.vote == new.vote);
        report.require(forward, "RI-8", || {
            format!(
                "the hard state of server {} on disk went back from {old:?} to {new:?}",
                server + 1
            )
        });
        report.require(covered <= disk.covered(), "RI-8", || {
            format!("the snapshot of server {} went back from {covered}", server + 1)
        });
        self.durable[server] = (new, disk.covered());
    }
}

/// Compares the indexes of a server before and after a step.
pub(crate) fn check_step(report: &mut Report, it: &After<'_>, before: &Before) {
    let raft = it.agent.raft();
    let (commit, applied) = (raft.commit(), it.version.applied);
    let forward =
        before.term <= raft.term() && before.commit <= commit && before.applied <= applied;
    report.require(forward, "RI-8", || {
        format!("{} went back from {before:?} to {:?}", it.id(), it.version)
    });
    let snapshot = raft.snapshot().last.index;
    let ordered = raft.base().index <= snapshot.max(commit)
        && snapshot <= commit
        && applied <= commit
        && commit <= raft.last().index;
    report.require(ordered, "RI-9", || {
        format!(
            "{}: base {}, snapshot {snapshot}, applied {applied}, commit {commit}, last {}",
            it.id(),
            raft.base(),
            raft.last()
        )
    });
    // A committed entry is applied at once, unless a snapshot replaces the state. So the log is
    // never compacted past the applied index.
    let base = raft.base().index;
    report.require(base <= applied, "RI-9", || {
        format!("{} compacted its log up to {base}, but applied only {applied}", it.id())
    });
}
