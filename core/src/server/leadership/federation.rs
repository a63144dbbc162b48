//! The leader's duty for the [record of the federation](tribune_state::federation): it copies the changes of the primary, and
//! follows each higher epoch.
//!
//! One request at a time waits at the primary for the next page. Beside it, the leader asks each datacenter that announces a
//! higher epoch for its lineage. The announcement decides nothing, because any holder of the gossip key can make one.
//!
//! It also keeps the registration of its datacenter up to date.
//!
//! The state has all progress, so the next leader goes on where this one stops.

use tribune_api::diagnosis::{Finding, Severity};
use tribune_api::federation::{self, ANY_OPEN, PageAnswer, PageRequest, REBUILT_REMEDY};
use tribune_api::http::Response;
use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};
use tribune_base::{bug, cbor};
use tribune_state::federation::{Command, Epoch, Federation, Lineage, retired_text};
use tribune_state::{Entry, Format, Snapshot, acl};

use super::LeaderContext;
use super::source::Failure;
use crate::contract::event::Event;
use crate::cx::Cx;
use crate::cx::calls::Origin;
use crate::server::primaries;
use crate::wire::rpc::Request;

/// The state of this duty.
#[derive(Debug, Default)]
pub(super) struct FederationDuty {
    /// The request for the next page, and the epoch in which it was sent.
    copy: Option<(Pending, Epoch)>,
    /// The request for the lineage of a higher epoch.
    probe: Option<Pending>,
    /// The number of requests so far, and of those for a page that have failed in a row.
    sent: u64,
    failures: usize,
    /// No request for a page is sent before this time, or before this entry is applied.
    retry_at: Option<Instant>,
    proposed: Index,
    /// No registration is sent before this time. The next page or entry comes soon after it, so it needs no timer.
    register_at: Option<Instant>,
    copy_failure: Failure,
    probe_failure: Failure,
    /// Since when related datacenters have announced different epochs.
    differs_since: Option<Instant>,
}

#[derive(Debug)]
struct Pending {
    number: u64,
    datacenter: String,
}

impl FederationDuty {
    pub(super) fn poll_timeout(&self) -> Instant {
        self.retry_at.unwrap_or(Instant::NEVER)
    }

    /// Asks for the next page, if that is due.
    pub(super) fn advance(&mut self, leader: &mut LeaderContext<'_>) {
        self.retry_at.take_if(|it| *it <= leader.cx.now());
        let Some(federation) = leader.replica.view().federation() else { return };
        if self.copy.take_if(|it| it.1 != *federation.epoch()).is_some() {
            self.failures = 0;
        }
        self.register(leader, federation);
        if federation.is_primary() {
            return self.copy_failure.update(leader.cx.now(), None);
        }
        if self.copy.is_some()
            || self.retry_at.is_some()
            || leader.replica.applied() < self.proposed
        {
            return;
        }
        let Some(source) = self.source(leader, federation) else {
            let error = "no datacenter has the changes that it lacks".to_owned();
            return self.on_copied(leader, Err(error));
        };
        // A request that waits confirms the copy only at its end.
        let has_all = federation.is_whole() && self.failures == 0 && self.proposed != Index(0);
        let wait = (leader.cx.acl().token_ttl / 3).clamp(RETRY, WAIT_MAX);
        let wait = if has_all { wait } else { Duration::ZERO };
        let request = request(leader, Some(federation.position().cursor), wait);
        self.copy = Some((self.send(leader, source, request), federation.epoch().clone()));
    }

    /// Registers this datacenter, if its row differs. A secondary does so only while its copy works, which has the result.
    fn register(&mut self, leader: &mut LeaderContext<'_>, federation: &Federation) {
        let (now, own) = (leader.cx.now(), &federation.position().own.datacenter);
        if leader.replica.applied() < self.proposed || self.register_at.is_some_and(|it| now < it) {
            return;
        }
        let member = leader.replica.view().own_registration();
        if federation.member(own) == Some(&member) || federation.is_retired(own) || bug!(F20) {
            return;
        }
        let primary = &federation.epoch().primary.datacenter;
        if federation.is_primary() {
            // The next call tries again.
            _ = self.propose(leader, Command::Register(own.clone(), member).into());
        } else if primary != own
            && federation.is_whole()
            && self.failures == 0
            && self.proposed != Index(0)
        {
            let request = request(leader, Some(federation.position().complete), Duration::ZERO);
            self.send(leader, primary.clone(), PageRequest { member: Some(member), ..request });
            self.register_at = Some(now + RETRY);
        }
    }

    /// The datacenter to copy from. One that is to become the primary asks the previous one, and then the others in turn. So
    /// does a secure one after the primary, until it has the changes of the earlier epochs. They may have that one's authority.
    fn source(&self, leader: &LeaderContext<'_>, federation: &Federation) -> Option<String> {
        let (own, epoch) = (&leader.cx.config().datacenter, federation.epoch());
        let may_distrust =
            is_secure(leader.replica.view()) && federation.copied_in_epoch().is_none();
        if epoch.primary.datacenter != *own && !may_distrust {
            return Some(epoch.primary.datacenter.clone());
        }
        let earlier = federation.position().lineage.epochs().iter().rev();
        let mut names: Vec<_> =
            earlier.map(|it| &*it.primary.datacenter).filter(|it| it != own).take(1).collect();
        let announced = primaries::epochs(leader.cx, leader.membership, leader.replica.view());
        names.extend(announced.into_iter().filter(|it| epoch.number <= it.1).map(|it| it.0));
        Some(names[self.failures.checked_rem(names.len())?].to_owned())
    }

    /// Looks at the epochs that the other datacenters announce.
    pub(super) fn review(&mut self, leader: &mut LeaderContext<'_>) {
        let (now, state) = (leader.cx.now(), leader.replica.view());
        let own = state.federation().map_or(0, |it| it.epoch().number);
        let announced = primaries::epochs(leader.cx, leader.membership, state);
        let differs = announced.iter().any(|it| it.1 != own);
        self.differs_since = differs.then(|| self.differs_since.unwrap_or(now));
        let higher: Vec<_> = announced.into_iter().filter(|it| own < it.1).map(|it| it.0).collect();
        let Some(turn) = self.sent.checked_rem(higher.len() as u64) else {
            return self.probe_failure.update(now, None);
        };
        if self.probe.is_none() {
            let datacenter = higher[turn as usize].to_owned();
            let request = request(leader, None, Duration::ZERO);
            self.probe = Some(self.send(leader, datacenter, request));
        }
    }

    fn send(
        &mut self,
        leader: &mut LeaderContext<'_>,
        datacenter: String,
        request: PageRequest,
    ) -> Pending {
        self.sent += 1;
        let origin = Origin::Federation { number: self.sent, term: leader.consensus.raft().term() };
        let wait = if request.wait.is_zero() { leader.cx.config().hold_max } else { request.wait };
        leader.cx.call_datacenter(&datacenter, Request::Page(request.into()), wait, origin);
        Pending { number: self.sent, datacenter }
    }

    /// A datacenter has answered the request with this number, or the response says why it has not.
    pub(super) fn on_response(
        &mut self,
        leader: &mut LeaderContext<'_>,
        number: u64,
        response: &Response,
    ) {
        if let Some((pending, _)) = self.copy.take_if(|it| it.0.number == number) {
            let result = self.accept(leader, &pending.datacenter, response);
            self.on_copied(leader, result);
        } else if let Some(pending) = self.probe.take_if(|it| it.number == number) {
            let error = self.accept(leader, &pending.datacenter, response).err();
            self.probe_failure.update(leader.cx.now(), error.as_ref());
            if let Some(error) = error {
                record(leader, error);
            }
        }
        self.advance(leader);
    }

    fn on_copied(&mut self, leader: &mut LeaderContext<'_>, result: Result<(), String>) {
        let now = leader.cx.now();
        self.copy_failure.update(now, result.as_ref().err());
        let Err(error) = result else { return self.failures = 0 };
        self.failures += 1;
        // A new primary may need a moment.
        self.retry_at = Some(now + if self.failures == 1 { RETRY / 10 } else { RETRY });
        if 1 < self.failures {
            record(leader, error);
        }
    }

    /// Proposes the lineage and the page of an answer.
    fn accept(
        &mut self,
        leader: &mut LeaderContext<'_>,
        source: &str,
        response: &Response,
    ) -> Result<(), String> {
        let answer =
            cbor::decode::<PageAnswer>(&response.body).ok().filter(|_| response.status == 200);
        let Some(answer) = answer else {
            let text: String = String::from_utf8_lossy(&response.body).chars().take(500).collect();
            return Err(format!("{source} does not answer: {}", text.trim_end()));
        };
        let mut commands = Vec::<tribune_state::Command>::new();
        if let Some(lineage) = &answer.lineage {
            check(leader, source, &answer, lineage)?;
            commands.push(
                Command::Follow(leader.cx.config().context.configured().into(), lineage.clone())
                    .into(),
            );
        }
        let page = answer.into_page(&leader.cx.config().context).map_err(|it| it.to_string())?;
        commands.extend(page.map(|it| Command::Copy(it.into()).into()));
        if commands.is_empty() {
            return Err(format!("{source} has no complete copy of the global data"));
        }
        self.propose(leader, commands.into())
    }

    fn propose(&mut self, leader: &mut LeaderContext<'_>, entry: Entry) -> Result<(), String> {
        if leader.usable_format() < Format::FIFTH {
            return Err("not all servers here run, and support the format 5".to_owned());
        }
        if leader.consensus.is_disk_full() {
            return Err("the disk of the leader is full".to_owned());
        }
        self.proposed = leader.propose(entry).map_err(|it| it.to_string())?;
        Ok(())
    }

    /// Whether other epochs than this one are announced only since a moment, as after each promotion.
    pub(super) fn is_settling(&self, now: Instant, differs: bool) -> bool {
        differs && self.differs_since.is_none_or(|it| now < it + SETTLING_MAX)
    }

    /// That the copy fails, and that changes are lost.
    pub(super) fn findings(&self, cx: &Cx, state: &Snapshot) -> Vec<Finding> {
        let (own, mut findings) = (&cx.config().datacenter, Vec::new());
        let failures = [&self.probe_failure, &self.copy_failure];
        if let Some(error) = failures.into_iter().find_map(|it| it.lasting(cx.now())) {
            let problem =
                format!("{own} cannot copy the global data: {}.", error.trim_end_matches('.'));
            let advice = format!(
                "Until it can, deleted tokens keep working here. {}",
                remedy(own, error, is_secure(state))
            );
            findings.push(Severity::Warning.finding("global_copy_failed", own, problem, &advice));
        }
        if let Some(count) = state.federation().map(Federation::lost_count).filter(|it| *it != 0) {
            let problem = format!(
                "{own} has had changes that the primary datacenter lacks: {count}. Revoked tokens may work again."
            );
            let advice = format!(
                "Run `tribune datacenter lost -datacenter={own}`, and apply or discard them."
            );
            findings.push(Severity::Critical.finding("changes_lost", own, problem, &advice));
        }
        findings
    }
}

/// What the operator of the datacenter `own` can do about an error of its copy.
fn remedy(own: &str, error: &str, is_secure: bool) -> String {
    if error.contains(&retired_text(own)) {
        format!(
            "Stop the servers of {own}, or run `tribune datacenter retire -undo {own}` in another datacenter."
        )
    } else if error.contains(&federation::rebuilt_text(own)) {
        format!("{REBUILT_REMEDY}.")
    } else if is_secure {
        // The others refuse the certificates of a retired datacenter, so it gets no answer that says so.
        format!(
            "If {own} is retired, stop its servers, or run `tribune datacenter retire -undo {own}` in another datacenter. \
             If the primary datacenter is lost, run `tribune datacenter promote -force`."
        )
    } else {
        "If the primary datacenter is lost, run `tribune datacenter promote -force`.".to_owned()
    }
}

fn is_secure(state: &Snapshot) -> bool {
    state.all().cluster_keys().is_some_and(|it| it.is_secure)
}

fn request(leader: &LeaderContext<'_>, after: Option<u64>, wait: Duration) -> PageRequest {
    PageRequest::new(leader.replica.view(), &leader.cx.config().context, after, wait)
}

/// Checks that this datacenter may follow the lineage in an answer of `source`.
fn check(
    leader: &LeaderContext<'_>,
    source: &str,
    answer: &PageAnswer,
    lineage: &Lineage,
) -> Result<(), String> {
    let (state, context) = (leader.replica.view(), &*leader.cx.config().context);
    if !lineage.is_valid() {
        return Err(format!("the record of {source} is damaged"));
    }
    let Epoch { number, primary, .. } = lineage.current();
    if let Some(own) = state.federation().map(Federation::epoch)
        && own != lineage.current()
        && *number <= own.number
        && !bug!(F03)
    {
        return Err(format!(
            "{source} has the epoch {number} with the primary {}, and this datacenter the epoch {} with {}",
            primary.datacenter, own.number, own.primary.datacenter
        ));
    }
    let name = &primary.datacenter;
    // The primary here follows a retired datacenter only after it has reinstated it, which this copy may have missed.
    let refuses = |it: &Federation| {
        it.epoch().primary.datacenter != source && it.has_retired_primary_of(lineage)
    };
    if state.is_retired(name) && state.federation().is_some_and(refuses) {
        return Err(format!("{source} names {name} as the primary, which is retired"));
    }
    let mut theirs = lineage.datacenters();
    theirs.extend(answer.is_open.then_some(ANY_OPEN));
    if federation::relatives(state, context).is_disjoint(&theirs) {
        return Err(format!("{source} belongs to another federation"));
    }
    if !federation::is_trusted(source, answer.token, state, context, leader.cx.wall()) {
        if *name == context.datacenter {
            return Err(federation::rebuilt_text(name));
        }
        return Err(format!(
            "{source} names {name} as the primary, but its replication token lacks acl:read here. To follow it, set \
             primary_datacenter to {name} on the servers here"
        ));
    }
    Ok(())
}

/// Stores why the copy fails, unless the state says so already.
fn record(leader: &mut LeaderContext<'_>, error: String) {
    let state = leader.replica.view();
    let status = state.acl_status();
    let confirmed = state.federation().and_then(|it| it.position().confirmed.as_ref());
    let succeeded = confirmed.map_or(status.copied.1, |it| it.0);
    if (status.copy_error.0 != error || status.copy_error.1 < succeeded)
        && !leader.consensus.is_disk_full()
    {
        leader.cx.event(Event::AclCopyFailed(error.clone()));
        // The next failure tries again.
        _ = leader.propose(acl::Command::Copied(Err(error)));
    }
}

/// The longest wait for a change. A lost connection is noticed after this time.
const WAIT_MAX: Duration = Duration::from_secs(5);

const RETRY: Duration = Duration::from_secs(1);

/// Gossip and a request take this long at most to bring a new epoch to a datacenter that can be reached.
const SETTLING_MAX: Duration = Duration::from_secs(15);
