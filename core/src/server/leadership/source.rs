//! Keeps a replicator from following a source that has lost its data.
//!
//! The state records which cluster each replica comes from. Another cluster in that datacenter takes its place if
//! that deletes no row here, or if it has restored a backup that has some of these rows. Otherwise the replication
//! pauses, until one of the two holds or an operator lets the state forget its sources.

use tribune_api::diagnosis::{Finding, Severity};
use tribune_api::http::{OwnedRequest, Response};
use tribune_api::replication::SourceCluster;
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::time::WallTime;
use tribune_state::source::{Command, Replica};
use tribune_state::{Format, Snapshot};

use super::LeaderContext;

/// The source of one replica.
#[derive(Debug)]
pub(super) struct Source {
    replica: Replica,
    /// The cluster that has answered instead of the expected one, until a list of its rows decides.
    candidate: Option<SourceCluster>,
    /// The cluster that this leader has accepted, until the state has it.
    accepted: Option<WallTime>,
    /// The entry that records it.
    proposed: Index,
    pause: Option<Finding>,
}

impl Source {
    pub(super) fn new(datacenter: &str, prefix: Option<&str>) -> Self {
        let replica =
            Replica { datacenter: datacenter.to_owned(), prefix: prefix.map(str::to_owned) };
        Self { replica, candidate: None, accepted: None, proposed: Index(0), pause: None }
    }

    /// The same request, only for the expected cluster.
    pub(super) fn address(&self, request: &OwnedRequest, state: &Snapshot) -> OwnedRequest {
        let known = self.candidate.map(|it| it.founded).or(self.accepted);
        SourceCluster::expect(request, known.or_else(|| state.source_of(&self.replica)))
    }

    /// Whether another cluster has answered. The next request then has to list all rows.
    pub(super) fn has_changed(&mut self, response: &Response) -> bool {
        let Some(cluster) = SourceCluster::of_refusal(response) else { return false };
        (self.candidate, self.accepted) = (Some(cluster), None);
        true
    }

    /// Decides about an answer of the source. `kept` says for each row here whether the source has it.
    ///
    /// # Errors
    ///
    /// The replication pauses, for this reason.
    pub(super) fn admit(
        &mut self,
        state: &Snapshot,
        kept: impl Iterator<Item = bool>,
    ) -> Result<(), String> {
        self.pause = None;
        let Some(SourceCluster { founded, is_restored }) = self.candidate.take() else {
            return Ok(());
        };
        let (total, lost) =
            kept.fold((0, 0), |(total, lost), it| (total + 1, lost + usize::from(!it)));
        let is_known = state.source_of(&self.replica).is_none_or(|it| it == founded);
        if is_known || lost == 0 || is_restored && lost < total || bug!(I06) {
            self.accepted = Some(founded);
            return Ok(());
        }
        let Replica { datacenter, prefix } = &self.replica;
        let rows = prefix.as_ref().map_or_else(
            || "global tokens and policies".to_owned(),
            |it| format!("keys below {it:?}"),
        );
        let problem = format!(
            "The replication from {datacenter} is paused. That datacenter has another cluster, founded {founded}, which \
             lacks {lost} of the {total} {rows}."
        );
        let advice = "Restore its backup. To delete the copies here instead, run `tribune operator resume-replication`.";
        Err(self
            .pause
            .insert(Severity::Critical.finding("replication_paused", datacenter, problem, advice))
            .to_string())
    }

    /// Records the accepted cluster for the next leader, as soon as all servers support that.
    pub(super) fn record(&mut self, leader: &mut LeaderContext<'_>) {
        self.accepted.take_if(|it| leader.replica.view().source_of(&self.replica) == Some(*it));
        if let Some(founded) = self.accepted
            && self.proposed <= leader.replica.applied()
            && Format::THIRD <= leader.usable_format()
            && !leader.consensus.is_disk_full()
            && let Ok(index) = leader.propose(Command::Follow(self.replica.clone(), founded))
        {
            self.proposed = index;
        }
    }

    pub(super) fn finding(&self) -> Option<Finding> {
        self.pause.clone()
    }
}
