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
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::source::{Command, Replica};
use tribune_state::{Format, Snapshot};

use super::LeaderContext;
use crate::cx::Cx;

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
    /// Of the requests to the source.
    pub(super) failure: Failure,
}

/// Since when all attempts at something have failed, and the last error.
#[derive(Debug, Default)]
pub(super) struct Failure(Option<(Instant, String)>);

impl Failure {
    /// An attempt has ended, with this error if it failed.
    pub(super) fn update(&mut self, now: Instant, error: Option<&String>) {
        self.0 = error.map(|error| (self.0.as_ref().map_or(now, |it| it.0), error.clone()));
    }

    /// The error, if it has outlasted an election.
    pub(super) fn lasting(&self, now: Instant) -> Option<&str> {
        self.0.as_ref().filter(|it| it.0 + LASTING_MIN <= now && !bug!(A21)).map(|it| &*it.1)
    }
}

impl Source {
    pub(super) fn new(datacenter: &str, prefix: Option<&str>) -> Self {
        let replica =
            Replica { datacenter: datacenter.to_owned(), prefix: prefix.map(str::to_owned) };
        Self {
            replica,
            candidate: None,
            accepted: None,
            proposed: Index(0),
            pause: None,
            failure: Failure::default(),
        }
    }

    /// The same request, only for the expected cluster.
    pub(super) fn address(&self, request: &OwnedRequest, state: &Snapshot) -> OwnedRequest {
        let known = self.candidate.map(|it| it.founded).or_else(|| self.known(state));
        SourceCluster::expect(request, known)
    }

    /// The cluster that the rows here come from.
    fn known(&self, state: &Snapshot) -> Option<WallTime> {
        self.accepted.or_else(|| state.source_of(&self.replica))
    }

    /// Whether another cluster has answered. The next request then has to list all rows.
    pub(super) fn has_changed(&mut self, response: &Response) -> bool {
        let Some(cluster) = SourceCluster::of_refusal(response) else { return false };
        self.candidate = Some(cluster);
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
        let is_known = self.known(state).is_none_or(|it| it == founded);
        if is_known || lost == 0 || is_restored && lost < total || bug!(I06) {
            self.accepted = Some(founded);
            return Ok(());
        }
        let (datacenter, rows) = (&self.replica.datacenter, self.rows());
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

    /// That the replication is paused, or that its requests fail.
    pub(super) fn finding(&self, cx: &Cx) -> Option<Finding> {
        let advice = if self.replica.prefix.is_some() {
            "Check that the source answers. If kv_replication.token has ended, replace it and restart the servers here."
        } else {
            "Check that the primary answers, and that acl.tokens.replication is valid and has acl:read. Until then, \
             deleted tokens keep working here."
        };
        self.pause
            .clone()
            .or_else(|| Some(self.failed(cx, self.failure.lasting(cx.now())?, advice)))
    }

    /// That the copies here fall behind, for this reason.
    pub(super) fn failed(&self, cx: &Cx, reason: &str, advice: &str) -> Finding {
        let Replica { datacenter, prefix } = &self.replica;
        let kind =
            if prefix.is_some() { "kv_replication_failed" } else { "acl_replication_failed" };
        let (node, rows, reason) = (&cx.config().name, self.rows(), reason.trim_end_matches('.'));
        let problem = format!("{node} cannot copy the {rows} from {datacenter}: {reason}.");
        Severity::Warning.finding(kind, datacenter, problem, advice)
    }

    fn rows(&self) -> String {
        self.replica.prefix.as_ref().map_or_else(
            || "global tokens and policies".to_owned(),
            |it| format!("keys below {it:?}"),
        )
    }
}

const LASTING_MIN: Duration = Duration::from_secs(10);

#[test]
fn a_source_that_the_state_does_not_have_yet_protects_the_copies() {
    let (state, mut source) = (Snapshot::default(), Source::new("dc1", None));
    assert!(source.has_changed(&Response::text(409, "1 false")));
    source.admit(&state, [].into_iter()).unwrap();
    assert!(source.has_changed(&Response::text(409, "2 false")));
    let refusal = source.admit(&state, [false].into_iter()).unwrap_err();
    assert!(refusal.contains("lacks 1 of the 1"), "{refusal}");
}
