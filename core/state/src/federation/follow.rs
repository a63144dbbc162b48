//! How a datacenter takes over a higher epoch, and which of its rows may then be changes that the primary lacks.
//!
//! | It has | A row is possibly lost |
//! | --- | --- |
//! | an epoch in common with the lineage | if its number is beyond the fork |
//! | none, and was the primary before a forced epoch | if it has changed after the index that the new primary had copied |
//! | none, and has copied at least as far as that primary | if that primary has not changed it since |
//! | none, and its rows come from a cluster that the lineage does not name | always |
//!
//! So is each `MatchedChange` whose epoch the lineage lacks.

use std::mem;

use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::time::WallTime;
use tribune_base::tree::Tree;

use super::{
    Checkpoint, Cluster, Configured, Federation, Lineage, Name, Position, PossibleLoss,
    Unconfirmed, touch,
};
use crate::acl::Row;
use crate::outcome::Reply;
use crate::shared::Shared;
use crate::source::Replica;
use crate::table::{Snapshot, Tx};

pub(super) fn follow(tx: &mut Tx<'_>, configured: &Configured, lineage: &Lineage) -> Reply {
    let before = tx.state.federation();
    let is_higher = |it: &Federation| it.epoch().number < lineage.current().number || bug!(F03);
    if !lineage.is_valid() || !before.is_none_or(is_higher) {
        return Reply::Unmet;
    }
    match before.and_then(|it| it.position.lineage.fork_from(lineage)) {
        Some(fork) => tx.state.federation.get_mut().go_back_to(fork),
        None => join(tx, configured, lineage),
    }
    let federation = tx.state.federation.get_mut();
    federation.recheck_matched_changes(lineage);
    federation.position.lineage = lineage.clone();
    touch(tx);
    Reply::Done
}

impl Federation {
    fn go_back_to(&mut self, fork: u64) {
        self.mark_unconfirmed(|number| (fork < number).then_some(fork));
        let position = &mut self.position;
        if self.versions.newest().max(position.complete) <= fork {
            // A page leaves out the rows that its source has changed again, perhaps beyond the fork.
            (position.cursor, position.known) = (position.complete, position.known.min(fork));
            return;
        }
        if bug!(F04) {
            return self.compare_all(|_| None);
        }
        let known = position.complete.max(position.known).min(fork);
        self.compare_all(|number| (fork < number).then_some(fork));
        self.position.known = known;
    }

    /// Compares the changes again that have matched a primary whose epoch the next lineage lacks.
    fn recheck_matched_changes(&mut self, next: &Lineage) {
        let common = self.position.lineage.epochs().iter().zip(next.epochs());
        let common = common.take_while(|(a, b)| a == b).last().map_or(0, |it| it.0.number);
        let due = self.matched.iter().filter(|it| common < it.1.epoch);
        let due: Vec<_> = due.map(|(name, it)| (name.clone(), it.loss)).collect();
        if due.is_empty() || bug!(F18) {
            return;
        }
        // No version that is left is beyond the fork.
        let known = self.position.known;
        self.compare_all(|_| None);
        self.position.known = known;
        for (name, loss) in due {
            self.matched.remove(&name);
            self.unconfirmed.insert(name, loss.into());
        }
    }

    /// Begins to copy all rows again. `fork_of` says for the number of a row whether it is possibly lost, and with which fork.
    pub(super) fn compare_all(&mut self, fork_of: impl Fn(u64) -> Option<u64>) {
        for (name, version) in mem::take(&mut self.versions).after(0) {
            self.unconfirmed
                .insert(name.clone(), Unconfirmed { loss: None, version: Some(version) });
        }
        self.mark_unconfirmed(fork_of);
        let position = &mut self.position;
        (position.cursor, position.complete, position.known, position.pruned) = (0, 0, 0, 0);
    }

    /// Marks the unconfirmed rows that are possibly lost by their former numbers.
    fn mark_unconfirmed(&mut self, fork_of: impl Fn(u64) -> Option<u64>) {
        for (name, row) in self.unconfirmed.clone().iter() {
            if let Some(version) = row.version
                && let Some(fork) = fork_of(version.number)
                && row.loss.is_none_or(|it| fork < it.fork)
            {
                let loss = Some(PossibleLoss { fork, at: Some(version.at), is_certain: true });
                self.unconfirmed.insert(name.clone(), Unconfirmed { loss, ..*row });
            }
        }
    }
}

/// Follows a lineage that has no epoch in common with the record here, if there is one.
fn join(tx: &mut Tx<'_>, configured: &Configured, lineage: &Lineage) {
    let state = &*tx.state;
    let own = own_cluster(state, configured);
    let first = state.federation().map(|it| &it.position.lineage.epochs()[0]);
    let checkpoint = match first {
        Some(first) if first.primary != own || first.forced_at.is_some() => {
            let whole = Checkpoint { cluster: first.primary.clone(), index: Index(u64::MAX) };
            first.forced_at.clone().unwrap_or(whole)
        }
        Some(_) => Checkpoint { cluster: own.clone(), index: state.index() },
        None => unnumbered_checkpoint(state, configured),
    };
    let origin = Origin::of(&checkpoint, &own, lineage);
    let mut unconfirmed = Tree::default();
    for row in state.global_acl_rows() {
        unconfirmed.insert(Name::Acl(row.key()), origin.loss(state, row));
    }
    let (inherited, fork) = (first.map_or(0, |it| it.fork), lineage.epochs()[0].fork);
    let new = || Shared::new(Federation::new(Position::new(own, lineage.clone(), tx.stamp)));
    let federation = tx.state.federation.0.get_or_insert_with(new);
    federation.compare_all(|number| (inherited < number).then_some(fork));
    // The numbers of the former lineage mean nothing in this one.
    for (name, row) in federation.unconfirmed.clone().iter() {
        federation.unconfirmed.insert(name.clone(), Unconfirmed { version: None, ..*row });
    }
    for (name, loss) in unconfirmed.iter() {
        if federation.unconfirmed.get(name).is_none_or(|it| it.loss.is_none()) {
            federation.unconfirmed.insert(name.clone(), Unconfirmed { loss: *loss, version: None });
        }
    }
    if let Origin::Primary { fork, .. } | Origin::Ahead { fork } = origin {
        federation.position.known = fork;
    }
}

/// How the rows of access control here are related to a lineage, by their history before the record.
#[derive(Clone, Copy)]
enum Origin {
    /// The lineage has all of their changes.
    Behind,
    /// This cluster was the primary. The epoch with this fork has its changes up to the index.
    Primary { fork: u64, copied: Index },
    /// This cluster has copied at least as much as the primary of the epoch with this fork.
    Ahead { fork: u64 },
    /// They come from another cluster.
    Foreign,
}

impl Origin {
    fn of(checkpoint: &Checkpoint, own: &Cluster, lineage: &Lineage) -> Self {
        for epoch in lineage.epochs() {
            let Some(forced) =
                epoch.forced_at.as_ref().filter(|it| it.cluster == checkpoint.cluster)
            else {
                continue;
            };
            return match epoch.fork {
                fork if checkpoint.cluster == *own => Self::Primary { fork, copied: forced.index },
                // The rows of a response are written before its index.
                fork if forced.index <= checkpoint.index => Self::Ahead { fork },
                _ => Self::Behind,
            };
        }
        let is_named = lineage.epochs().iter().any(|it| it.primary == checkpoint.cluster);
        if is_named { Self::Behind } else { Self::Foreign }
    }

    fn loss(self, state: &Snapshot, row: &Row) -> Option<PossibleLoss> {
        let at = state.all().time_of(row.modify);
        match self {
            Self::Primary { fork, copied } if copied < row.modify => {
                Some(PossibleLoss { fork, at, is_certain: true })
            }
            Self::Ahead { fork } => Some(PossibleLoss { fork, at, is_certain: false }),
            Self::Foreign if !row.is_built_in() || row.create != row.modify => {
                Some(PossibleLoss { fork: 0, at, is_certain: true })
            }
            Self::Behind | Self::Primary { .. } | Self::Foreign => None,
        }
    }
}

impl Position {
    pub(super) const fn new(own: Cluster, lineage: Lineage, since: WallTime) -> Self {
        let (confirmed, changed) = (None, Index(0));
        Self {
            own,
            lineage,
            cursor: 0,
            complete: 0,
            confirmed,
            known: 0,
            pruned: 0,
            changed,
            since,
        }
    }
}

pub(super) fn own_cluster(state: &Snapshot, configured: &Configured) -> Cluster {
    let founded = state.founded().unwrap_or_default();
    Cluster { datacenter: configured.datacenter.clone(), founded }
}

/// How far this datacenter has the rows of access control that its configured primary has written.
pub(super) fn unnumbered_checkpoint(state: &Snapshot, configured: &Configured) -> Checkpoint {
    let Some(datacenter) = configured.primary.clone() else {
        return Checkpoint { cluster: own_cluster(state, configured), index: state.index() };
    };
    let replica = Replica { datacenter, prefix: None };
    let founded = state.source_of(&replica).unwrap_or_default();
    let cluster = Cluster { datacenter: replica.datacenter, founded };
    Checkpoint { cluster, index: state.acl_status().copied.0 }
}
