//! RI-10, membership: any two configurations that can decide at the same time share a server. This
//! holds if changes come one at a time, each through a joint configuration, and if each leader is a
//! voter.
//!
//! PR-1: a recovery breaks that rule once, and the survivors are the new group. PR-2: a server deletes its
//! `peers.json` only after that group is committed.

use std::collections::BTreeSet;

use tribune_base::id::{Index, ServerId};
use tribune_raft::{Configuration, Payload, Persist};

use super::truth::Content;
use super::{After, Report, Truth};

#[derive(Debug, Default)]
pub(crate) struct Membership {
    /// The last committed configuration.
    current: Option<Configuration>,
    /// Whether an operator has begun a recovery.
    has_recovery: bool,
    /// The servers in `peers.json`, until their configuration is committed.
    survivors: Option<BTreeSet<ServerId>>,
}

impl Membership {
    pub(crate) const fn committed(&self) -> Option<&Configuration> {
        self.current.as_ref()
    }

    pub(crate) const fn has_recovery(&self) -> bool {
        self.has_recovery
    }

    pub(crate) fn on_recovery(&mut self, survivors: BTreeSet<ServerId>) {
        (self.has_recovery, self.survivors) = (true, Some(survivors));
    }

    pub(crate) fn on_file_deleted(&self, report: &mut Report, server: usize) {
        report.require(self.survivors.is_none(), "PR-2", || {
            format!("server {} deletes peers.json before the new group is committed", server + 1)
        });
    }

    /// Checks that a leader appends a configuration only after the previous one is committed.
    pub(crate) fn check_append(&self, report: &mut Report, it: &After<'_>, batch: &Persist) {
        let raft = it.agent.raft();
        if !raft.is_leader() {
            return;
        }
        let changes = |it: &tribune_raft::Entry| matches!(it.payload, Payload::Configuration(_));
        let own = batch.entries.iter().filter(|it| it.id.term == raft.term() && changes(it));
        let recovers = |it: &tribune_raft::Entry| {
            self.has_recovery && raft.term_at(it.id.index.prev()) != Some(raft.term())
        };
        for entry in own.filter(|it| !recovers(it)) {
            let mut open = (raft.commit().0 + 1..entry.id.index.0).map(Index);
            let open = open.find(|it| raft.entry(*it).is_some_and(changes));
            report.require(open.is_none(), "RI-10", || {
                format!(
                    "{} changes the configuration at {} before {open:?} is committed",
                    it.id(),
                    entry.id
                )
            });
        }
    }

    pub(crate) fn on_committed(&mut self, report: &mut Report, truth: &Truth, from: usize) {
        for committed in truth.since(from) {
            let Content::Configuration(next) = &committed.content else { continue };
            if self.current.as_ref().is_some_and(|it| it.clusters != next.clusters) {
                let survivors = self.survivors.take();
                report.require(survivors == Some(next.members().collect()), "PR-1", || {
                    format!(
                        "{}: {next:?} is a new cluster, but the survivors are {survivors:?}",
                        committed.id
                    )
                });
            } else if let Some(current) = &self.current {
                report.require(follows(current, next), "RI-10", || {
                    format!("{}: {next:?} does not follow {current:?}", committed.id)
                });
            }
            self.current = Some(next.clone());
        }
    }
}

/// Checks that a new leader is a voter, or was one before a change that it does not know to be
/// committed.
pub(crate) fn check_leader(report: &mut Report, it: &After<'_>) {
    let raft = it.agent.raft();
    let at = raft.configuration_index();
    let votes = raft.configuration().is_voter(it.id())
        || raft.commit() < at && {
            let mut before = (raft.base().index.0 + 1..at.0).rev().map(Index);
            let before = before.find_map(|it| match raft.entry(it).map(|it| &it.payload) {
                Some(Payload::Configuration(group)) => Some(&**group),
                Some(Payload::Command(_) | Payload::Empty) | None => None,
            });
            before.is_none_or(|group| group.is_voter(it.id()))
        };
    report.require(votes, "RI-10", || {
        format!("{}, the leader of term {}, is not a voter", it.id(), raft.term())
    });
}

fn follows(current: &Configuration, next: &Configuration) -> bool {
    if current.is_joint() {
        return !next.is_joint() && next.voters == current.voters;
    }
    let same = next.voters.keys().eq(current.voters.keys());
    if next.is_joint() { next.outgoing == current.voters } else { same }
}

#[cfg(test)]
mod tests {
    use tribune_base::id::ServerId;

    use super::*;

    fn group(voters: &[u128], outgoing: &[u128]) -> Configuration {
        let group = |ids: &[u128]| ids.iter().map(|it| (ServerId(*it), String::new())).collect();
        let (voters, outgoing) = (group(voters), group(outgoing));
        Configuration { voters, outgoing, ..Configuration::default() }
    }

    #[test]
    fn a_change_of_voters_needs_a_joint_configuration() {
        let (old, new) = (group(&[1, 2, 3], &[]), group(&[1, 2], &[]));
        let joint = group(&[1, 2], &[1, 2, 3]);
        assert!(follows(&old, &joint) && follows(&joint, &new) && follows(&old, &old));
        assert!(!follows(&old, &new), "majorities of these two need not overlap");
        assert!(!follows(&joint, &old) && !follows(&old, &group(&[1, 2], &[1, 2])));
    }
}
