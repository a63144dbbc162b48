//! Keeps a replicator from following a source that lacks the data here.
//!
//! The state records which cluster each replica comes from. Another cluster in that datacenter takes its place if
//! that deletes no row here, or if it has restored a backup that has some of these rows. A source with another name, or
//! one that was not followed for a while, must also bring back no deleted token and change no permission. Otherwise the
//! replication pauses, until that holds or an operator resumes it.

mod effect;

use std::mem;

use tribune_api::diagnosis::{self, Finding, Severity};
use tribune_api::http::{OwnedRequest, Response};
use tribune_api::replication::SourceCluster;
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::source::{Command, FORMER, Replica};
use tribune_state::{Format, Snapshot};

pub(super) use self::effect::Effect;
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
    /// When an operator has last resumed the replication, and whether no list has been accepted since.
    resumed: Option<Index>,
    is_resumed: bool,
    /// Of the requests to the source.
    pub(super) failure: Failure,
}

/// Why a replication pauses.
struct Objection {
    reason: String,
    /// The names of the rows concerned.
    rows: Vec<String>,
    remedy: &'static str,
}

/// Marks the sources that this leader does not follow as former ones, so that none returns without a comparison.
#[derive(Debug, Default)]
pub(super) struct FormerSources {
    proposed: Index,
}

impl FormerSources {
    pub(super) fn record(&mut self, leader: &mut LeaderContext<'_>) {
        let (config, replica) = (leader.cx.config(), leader.replica);
        let is_followed = |Replica { datacenter, prefix }: &Replica| match prefix {
            None => leader.cx.acl().primary.as_ref() == Some(datacenter),
            Some(prefix) => config
                .kv_replication
                .as_ref()
                .is_some_and(|it| it.source == *datacenter && it.prefixes.contains(prefix)),
        };
        let former = replica.view().sources().find(|it| it.1 != FORMER && !is_followed(it.0));
        if let Some((former, _)) = former
            && self.proposed <= replica.applied()
            && !leader.consensus.is_disk_full()
            && let Ok(index) = leader.propose(Command::Follow(former.clone(), FORMER))
        {
            self.proposed = index;
        }
    }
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
            resumed: None,
            is_resumed: false,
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

    /// Decides about an answer of the source. `effect` compares it with the rows here.
    ///
    /// # Errors
    ///
    /// The replication pauses, for this reason. It names no rows, because it is shown without a permission.
    pub(super) fn admit(
        &mut self,
        state: &Snapshot,
        effect: impl FnOnce() -> Effect,
    ) -> Result<(), String> {
        self.pause = None;
        let Some(cluster) = self.candidate.take() else { return Ok(()) };
        let is_trusted =
            mem::take(&mut self.is_resumed) || self.known(state) == Some(cluster.founded);
        if !is_trusted
            && !bug!(I06)
            && let Some(Objection { reason, rows, remedy }) =
                self.objection(state, cluster, effect())
        {
            let datacenter = &self.replica.datacenter;
            let problem = format!("The replication from {datacenter} is paused. {reason}");
            let advice = format!(
                "{remedy} To delete what it lacks instead, run `tribune operator resume-replication`."
            );
            let pause =
                |it| Severity::Critical.finding("replication_paused", datacenter, it, &advice);
            self.pause = Some(pause(format!("{problem}: {}.", diagnosis::list(&rows))));
            return Err(pause(format!("{problem}.")).to_string());
        }
        self.accepted = Some(cluster.founded);
        Ok(())
    }

    /// Why a cluster that is not the known one must not be followed, if it must not.
    fn objection(
        &self,
        state: &Snapshot,
        SourceCluster { founded, is_restored }: SourceCluster,
        Effect { total, lost, reverted, neighbours }: Effect,
    ) -> Option<Objection> {
        let lacks = format!("lacks {} of the {total} {}", lost.len(), self.rows());
        let known = self.known(state);
        let has_had_other = state.sources().any(|it| it.0.prefix == self.replica.prefix);
        let was_primary =
            self.replica.prefix.is_none() && state.acl_status().bootstrapped != Index(0);
        let objection = if known.is_some_and(|it| it != FORMER) {
            if is_restored && lost.len() < total {
                return None;
            }
            let reason =
                format!("That datacenter has another cluster, founded {founded}, which {lacks}");
            Objection { reason, rows: lost, remedy: "Restore its backup." }
        } else if has_had_other || was_primary {
            let mut reason = format!("That datacenter is a new source, and {lacks}");
            if !reverted.is_empty() {
                reason = format!("{reason}. It would bring back or change {}", reverted.len());
            }
            let remedy =
                "Check the name of the source, and repeat there the changes that it has missed.";
            Objection { reason, rows: [lost, reverted].concat(), remedy }
        } else {
            let reason = format!(
                "The prefix does not end with a slash, so {} of the {} are outside of its folder, and the source lacks them",
                neighbours.len(),
                self.rows()
            );
            let remedy = "End the prefix in kv_replication.prefixes with a slash.";
            Objection { reason, rows: neighbours, remedy }
        };
        Some(objection).filter(|it| !it.rows.is_empty())
    }

    /// Records the accepted cluster for the next leader, as soon as all servers support that.
    pub(super) fn record(&mut self, leader: &mut LeaderContext<'_>) {
        let resumed = leader.writes.copies.resumed;
        self.is_resumed |= mem::replace(&mut self.resumed, resumed) != resumed;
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
    source.admit(&state, Effect::default).unwrap();
    assert!(source.has_changed(&Response::text(409, "2 false")));
    let effect = Effect { total: 1, lost: vec!["a".into()], ..Effect::default() };
    let refusal = source.admit(&state, || effect).unwrap_err();
    assert!(refusal.contains("lacks 1 of the 1"), "{refusal}");
}
