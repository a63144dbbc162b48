//! The epochs of a federation: which cluster was the primary, and from which change on.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use tribune_base::id::Index;
use tribune_base::time::WallTime;

/// The servers of a datacenter. Empty servers that take their place are another cluster.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Cluster {
    /// The name of the datacenter.
    #[n(0)]
    pub datacenter: String,
    /// When the cluster was [founded](crate::Snapshot::founded). Zero: that is not known.
    #[n(1)]
    pub founded: WallTime,
}

/// A place in the log of a cluster. Copies from before the record are compared by it, because they have no numbers.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Checkpoint {
    /// The cluster.
    #[n(0)]
    pub cluster: Cluster,
    /// Its index.
    #[n(1)]
    pub index: Index,
}

/// The time in which one cluster is the primary.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Epoch {
    /// A higher one wins. Two epochs with the same number never merge.
    #[n(0)]
    pub number: u64,
    /// The cluster.
    #[n(1)]
    pub primary: Cluster,
    /// The last change that it has taken over. The first epoch numbers the rows that exist, and takes these over.
    #[n(2)]
    pub fork: u64,
    /// When it began.
    #[n(3)]
    pub began: WallTime,
    /// If it was forced: how far its cluster had copied.
    #[n(4)]
    pub forced_at: Option<Checkpoint>,
}

/// Identifies an [`Epoch`] in so few bytes that a receipt keeps them as long as its lane.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub struct EpochId(#[n(0)] u64, #[n(1)] WallTime);

impl Epoch {
    /// Its id.
    pub const fn id(&self) -> EpochId {
        EpochId(self.number, self.began)
    }
}

/// The epochs that have led to the current one, oldest first. Invariant: there is one at least, and their numbers grow.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(transparent)]
pub struct Lineage(#[n(0)] Vec<Epoch>);

impl Lineage {
    pub(super) fn new(first: Epoch) -> Self {
        Self(vec![first])
    }

    /// Whether the invariant holds. Check that for a lineage of another agent.
    pub fn is_valid(&self) -> bool {
        !self.0.is_empty() && self.0.is_sorted_by(|a, b| a.number < b.number)
    }

    /// All epochs, oldest first.
    pub fn epochs(&self) -> &[Epoch] {
        &self.0
    }

    /// The newest epoch.
    pub fn current(&self) -> &Epoch {
        self.0.last().expect("a lineage has an epoch")
    }

    /// The datacenters that are or were the primary, also before the record.
    pub fn datacenters(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        for epoch in &self.0 {
            names.insert(&*epoch.primary.datacenter);
            names.extend(epoch.forced_at.as_ref().map(|it| &*it.cluster.datacenter));
        }
        names
    }

    pub(super) fn push(&mut self, epoch: Epoch) {
        debug_assert!(self.current().number < epoch.number, "an epoch goes back");
        self.0.push(epoch);
    }

    /// The number up to which the changes of two lineages are the same. `None`: they have no epoch in common.
    pub(super) fn fork_from(&self, other: &Self) -> Option<u64> {
        let common = self.0.iter().zip(&other.0).take_while(|(a, b)| a == b).count();
        let later = self.0[common..].iter().chain(&other.0[common..]);
        (common != 0).then(|| later.map(|it| it.fork).min().unwrap_or(u64::MAX))
    }
}
