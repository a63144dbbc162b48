//! The generation of a cluster: what its recoveries and restores have made of it.

use std::fmt;
use std::str::FromStr;

use tribune_api::diagnosis::{Finding, Severity};
use tribune_base::id::{ClusterId, Index};
use tribune_gossip::Tags;

use crate::wire::server_tags::{RECOVERIES_TAG, RESTORE_TAG};
use crate::wire::split_tags::{Damaged, parse, words};

/// A generation, as a server announces it and a client agent stores it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Generation {
    /// The first id of the cluster.
    pub(crate) origin: ClusterId,
    /// Its id after the last recovery.
    pub(crate) cluster: ClusterId,
    recoveries: u64,
    /// The index of the last restore, which is beyond all indexes of the backup's cluster.
    pub(crate) restored_at: Index,
}

impl Generation {
    /// That of a new cluster.
    pub(crate) const fn first(origin: ClusterId) -> Self {
        Self { origin, cluster: origin, recoveries: 0, restored_at: Index(0) }
    }

    /// That of a server with these tags. `None`: its log does not have one yet.
    pub(crate) fn of(tags: &Tags) -> Option<Self> {
        Some(Self {
            origin: tags.origin()?,
            cluster: tags.get("cluster")?.parse().ok()?,
            recoveries: tags.get(RECOVERIES_TAG)?.parse().ok()?,
            restored_at: restored_at(tags),
        })
    }

    /// That of a server whose cluster has had these ids, if they are those of this cluster after a recovery. The server
    /// may still be recovering.
    pub(crate) fn recovered_as(self, clusters: &[ClusterId]) -> Option<Self> {
        let (&cluster, former) = clusters.split_last()?;
        let is_related = former.first() == Some(&self.origin) && clusters.contains(&self.cluster);
        is_related.then_some(Self { cluster, recoveries: former.len() as u64, ..self })
    }

    /// The generation of an agent that has this one, and meets a server with `other`.
    ///
    /// A restore counts beside the recoveries, because new servers with the former node ids get the first id again.
    pub(crate) fn after_meeting(self, other: Self) -> Self {
        let restored_at = self.restored_at.max(other.restored_at);
        let is_higher = self.recoveries < other.recoveries || self.restored_at < other.restored_at;
        if self.origin == other.origin && is_higher { Self { restored_at, ..other } } else { self }
    }

    /// Why the client agent `node` with this generation does not call a server with `other`.
    pub(crate) fn refusal(self, node: &str, server: &str, other: Self) -> Finding {
        if self.recoveries < other.recoveries {
            return contested_recovery(server, node);
        }
        if self.recoveries == other.recoveries {
            return separate_recoveries(node, server);
        }
        let problem = format!(
            "Gossip lists {server} as alive, but {node} does not call it: a recovery has continued the cluster without it."
        );
        let advice = "If it runs, stop it, and move the content of its data directory aside. Only if the recovered \
                      servers are lost or given up, use `tribune join` with its address.";
        Severity::Warning.finding("server_superseded", server, problem, advice)
    }
}

/// That two agents belong to different recoveries of one cluster.
pub(crate) fn separate_recoveries(node: &str, server: &str) -> Finding {
    let problem = format!(
        "There are two clusters with different data: {node} and {server} belong to separate recoveries with \
         raft/peers.json."
    );
    Severity::Critical.finding("split_cluster", "", problem, ABANDON_ADVICE)
}

/// That the server `recovered` belongs to a recovery, beside which the cluster of the agent `other` has had a leader.
pub(crate) fn contested_recovery(recovered: &str, other: &str) -> Finding {
    let problem = format!(
        "There are two clusters with different data: {recovered} belongs to a recovery with raft/peers.json, but the \
         former cluster has gone on, and {other} belongs to that."
    );
    Severity::Critical.finding("split_cluster", "", problem, ABANDON_ADVICE)
}

/// That the side of the server `node` refuses writes. `split`: the finding about a server of another side that is alive.
pub(crate) fn read_only_side(node: &str, split: Option<Finding>) -> Finding {
    let refusal = format!(
        "The side of {node} refuses writes and renewals of sessions, and its locks do not hold."
    );
    if let Some(split) = split {
        return Finding { problem: format!("{} {refusal}", split.problem), ..split };
    }
    let problem = format!(
        "There are two clusters with different data: {node} has met another side of a recovery with raft/peers.json, \
         which does not answer now. {refusal}"
    );
    let advice = "If the other side can be started, do that, and run `tribune operator raft abandon FILE` at a server of \
                  the side to give up. If it is gone for good, stop all servers of this side, and recover them with \
                  raft/peers.json.";
    Severity::Critical.finding("split_cluster", "", problem, advice)
}

const ABANDON_ADVICE: &str = "Delete nothing: either may have the last copy of acknowledged writes. Choose the one to \
    give up, and run `tribune operator raft abandon FILE` at one of its servers. That saves its data, halts its servers, \
    and sends its client agents to the other one. If its servers are down, use `tribune join` at those client agents.";

/// That the recovery of `node` lists a server which takes no part in it.
pub(crate) fn incomplete_recovery(node: &str, server: &str) -> Finding {
    let problem = format!(
        "The file raft/peers.json of {node} lists {server}, but gossip has {server} in the cluster from before the \
         recovery. There it does not vote for {node}."
    );
    let advice = format!(
        "If that server has started without the file, stop it, give it the same file, and start it again. If it has a \
         leader, only restart {node}, which then deletes its file."
    );
    Severity::Critical.finding("recovery_incomplete", server, problem, &advice)
}

/// The index of the last restore of a server with these tags.
pub(crate) fn restored_at(tags: &Tags) -> Index {
    Index(tags.get(RESTORE_TAG).and_then(|it| it.parse().ok()).unwrap_or(0))
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.origin, self.cluster, self.recoveries, self.restored_at)
    }
}

impl FromStr for Generation {
    type Err = Damaged;

    fn from_str(line: &str) -> Result<Self, Damaged> {
        let [origin, cluster, recoveries, restored_at] = words(line)?;
        Ok(Self {
            origin: parse(origin)?,
            cluster: parse(cluster)?,
            recoveries: parse(recoveries)?,
            restored_at: Index(parse(restored_at)?),
        })
    }
}

#[test]
fn only_a_higher_generation_of_the_same_cluster_replaces_the_own_one() {
    let first = Generation::first(ClusterId(1));
    let recovered = Generation { cluster: ClusterId(2), recoveries: 1, ..first };
    let sibling = Generation { cluster: ClusterId(3), ..recovered };
    let foreign = Generation { origin: ClusterId(9), recoveries: 5, ..sibling };
    assert_eq!(first.after_meeting(recovered), recovered);
    assert_eq!([first, sibling, foreign].map(|it| recovered.after_meeting(it)), [recovered; 3]);
    let named =
        |ids: &[u64]| recovered.recovered_as(&Vec::from_iter(ids.iter().copied().map(ClusterId)));
    assert_eq!(
        [&[1][..], &[1, 3], &[9, 2], &[1, 2]].map(named),
        [None, None, None, Some(recovered)]
    );
    let rebuilt = Generation { restored_at: Index(70), ..first };
    assert_eq!(recovered.after_meeting(rebuilt), rebuilt);
    assert_eq!(rebuilt.to_string().parse().ok(), Some(rebuilt));
}
