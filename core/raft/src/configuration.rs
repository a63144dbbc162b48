//! The members of a group.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use tribune_base::bug;
use tribune_base::id::{ClusterId, ServerId};

use crate::quorum::{self, Tally};

/// The members of a group with their addresses. Raft does not use the addresses; they are for
/// operators.
///
/// While `outgoing` has members, the configuration is *joint*: each decision needs a majority of
/// `voters` and a majority of `outgoing` (Raft dissertation, section 4.3).
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Configuration {
    /// Servers with a vote.
    #[n(0)]
    pub voters: BTreeMap<ServerId, String>,
    /// Servers that receive the log but have no vote.
    #[n(1)]
    pub non_voters: BTreeMap<ServerId, String>,
    /// The voters of the configuration before, while the change is in progress. Otherwise empty.
    #[n(2)]
    pub outgoing: BTreeMap<ServerId, String>,
    /// The ids that the cluster has had: the first one follows from the first voters, and each recovery
    /// of a lost quorum adds one. The last one is in force.
    #[n(3)]
    #[cbor(default)]
    pub clusters: Vec<ClusterId>,
}

impl Configuration {
    /// The configuration of a new cluster with these voters.
    pub fn of_voters(voters: impl IntoIterator<Item = (ServerId, String)>) -> Self {
        let voters: BTreeMap<_, _> = voters.into_iter().collect();
        let clusters = vec![ClusterId::of(None, voters.keys().copied())];
        Self { voters, clusters, ..Self::default() }
    }

    /// The id of the cluster. `None` before there is one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.clusters.last().copied()
    }

    /// The ids of the cluster after a recovery with the members of `next`. Servers that are not in `next`
    /// keep the old id, so they no longer belong to this cluster.
    ///
    /// A recovery is repeated at each start until it is committed, and must not change the id again.
    pub(crate) fn clusters_after_recovery(&self, next: &Self) -> Vec<ClusterId> {
        let mut clusters = self.clusters.clone();
        let id_after = |previous| ClusterId::of(Some(previous), next.members());
        let repeated = self.members().eq(next.members())
            && matches!(clusters[..], [.., previous, last] if id_after(previous) == last);
        if !repeated {
            clusters.push(id_after(self.cluster().unwrap_or_default()));
        }
        clusters
    }

    /// Whether `id` has a vote, or has one until the change in progress ends.
    pub fn is_voter(&self, id: ServerId) -> bool {
        self.voters.contains_key(&id) || self.outgoing.contains_key(&id)
    }

    /// Whether `id` receives the log.
    pub fn is_member(&self, id: ServerId) -> bool {
        self.is_voter(id) || self.non_voters.contains_key(&id)
    }

    /// Whether decisions need two majorities.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether `id` is the only voter.
    pub fn is_lone_voter(&self, id: ServerId) -> bool {
        self.voters.len() == 1 && self.voters.contains_key(&id) && !self.is_joint()
    }

    /// All members in ascending order, without duplicates.
    pub fn members(&self) -> impl Iterator<Item = ServerId> {
        let mut members: Vec<_> = [&self.voters, &self.non_voters, &self.outgoing]
            .iter()
            .flat_map(|it| it.keys())
            .copied()
            .collect();
        members.sort_unstable();
        members.dedup();
        members.into_iter()
    }

    /// The address of `id`.
    pub fn address(&self, id: ServerId) -> Option<&str> {
        let groups = [&self.voters, &self.non_voters, &self.outgoing];
        groups.into_iter().find_map(|it| it.get(&id)).map(String::as_str)
    }

    /// The greatest value that a quorum has reached.
    pub fn agreed<T: Copy + Default + Ord>(&self, reached: impl Fn(ServerId) -> T) -> T {
        let incoming = quorum::committed(self.counted().map(|id| reached(*id)));
        if !self.needs_both_majorities() {
            return incoming;
        }
        incoming.min(quorum::committed(self.outgoing.keys().map(|id| reached(*id))))
    }

    /// The state of an election with these votes.
    pub fn tally(&self, votes: &BTreeMap<ServerId, bool>) -> Tally {
        let incoming = quorum::tally(self.counted().map(|id| votes.get(id).copied()));
        if !self.needs_both_majorities() {
            return incoming;
        }
        let outgoing = quorum::tally(self.outgoing.keys().map(|id| votes.get(id).copied()));
        match (incoming, outgoing) {
            (Tally::Lost, _) | (_, Tally::Lost) => Tally::Lost,
            (Tally::Won, Tally::Won) => Tally::Won,
            (Tally::Open, _) | (_, Tally::Open) => Tally::Open,
        }
    }

    fn needs_both_majorities(&self) -> bool {
        self.is_joint() && !bug!(M03)
    }

    /// The servers that count for the majority of `voters`.
    fn counted(&self) -> impl Iterator<Item = &ServerId> {
        let non_voters = bug!(M07).then(|| self.non_voters.keys());
        self.voters.keys().chain(non_voters.into_iter().flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(ids: &[u128]) -> BTreeMap<ServerId, String> {
        ids.iter().map(|id| (ServerId(*id), format!("10.0.0.{id}"))).collect()
    }

    #[test]
    fn a_joint_configuration_needs_two_majorities() {
        let joint = Configuration {
            voters: group(&[1, 2, 3]),
            non_voters: group(&[6]),
            outgoing: group(&[3, 4, 5]),
            clusters: Vec::new(),
        };
        let reached = |ids: &'static [u128]| move |id: ServerId| u64::from(ids.contains(&id.0));
        assert_eq!(joint.agreed(reached(&[1, 2, 3])), 0, "the old majority is missing");
        assert_eq!(joint.agreed(reached(&[3, 4, 5])), 0, "the new majority is missing");
        assert_eq!(joint.agreed(reached(&[1, 3, 4, 6])), 1);
        assert_eq!(joint.members().count(), 6);

        let votes = |yes: &[u128], no: &[u128]| {
            let yes = yes.iter().map(|id| (ServerId(*id), true));
            yes.chain(no.iter().map(|id| (ServerId(*id), false))).collect()
        };
        assert_eq!(joint.tally(&votes(&[1, 2], &[])), Tally::Open);
        assert_eq!(joint.tally(&votes(&[1, 3, 4], &[])), Tally::Won);
        assert_eq!(joint.tally(&votes(&[1, 2, 3], &[4, 5])), Tally::Lost);
        assert_eq!(joint.tally(&votes(&[1, 4, 6], &[])), Tally::Open, "a non-voter has no vote");
    }

    #[test]
    fn a_recovery_gives_the_cluster_another_id_once() {
        let of = |ids: &[u128]| Configuration::of_voters(group(ids));
        let recover = |from: &Configuration, ids: &[u128]| {
            let clusters = from.clusters_after_recovery(&of(ids));
            Configuration { clusters, ..of(ids) }
        };
        let all = of(&[1, 2, 3]);
        let left = recover(&all, &[1]);
        assert_eq!(left.clusters[..1], all.clusters);
        assert_ne!(left.cluster(), all.cluster());
        assert_eq!(
            recover(&left, &[1]),
            left,
            "the server has restarted before the end of the recovery"
        );
        let grown = Configuration { clusters: left.clusters.clone(), ..of(&[1, 4, 5]) };
        let again = recover(&grown, &[1]);
        assert_eq!(again.clusters.len(), 3);
        assert_ne!(again.cluster(), left.cluster(), "servers 4 and 5 are in another cluster now");
    }
}
