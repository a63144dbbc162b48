//! The client agent's side of subscriptions: the lookups that wait for a view, or for a change of it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use tribune_api::acl::DownPolicy;
use tribune_api::agent::ViewStats;
use tribune_api::diagnosis::{Finding, Severity};
use tribune_api::plan::Read;
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_gossip::Member;
use tribune_local::{ChangeSeq, LocalServices};
use tribune_state::catalog::Name;
use tribune_state::excerpt::{Excerpt, Subject};

use super::amendment::{Knowledge, OwnServices};
use super::link::Link;
use super::table::Table;
use crate::common::failure_reports::FailureReports;
use crate::common::membership::Membership;
use crate::contract::reply::Restart;
use crate::contract::saved_cache::{
    CacheChange, CacheScope, Confirmation, SavedSubject, SavedView,
};
use crate::cx::Cx;
use crate::cx::calls::CUT_OFF_MAX;
use crate::cx::outage::confirmation_max;
use crate::cx::pending::Pending;
use crate::view::render::RequestId;
use crate::view::shown::{Contact, LocalViews};
use crate::wire::rpc::{Reply, RpcError};
use crate::wire::subscription::{Delivery, LEASE, Lookup, MISSED_MAX, Updates, ViewId};

/// The views of a client agent, and the lookups that wait for them.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    table: Table,
    link: Link,
    /// The lookups that wait for a confirmation.
    asking: BTreeMap<RequestId, Asking>,
    /// When the first of them stops waiting, and the agent counts as cut off.
    patience_ends: Option<Instant>,
    /// The blocking queries, each with its view and its deadline.
    parked: BTreeMap<RequestId, (ViewId, Instant, Read)>,
    /// Invariant: these two have the same requests as `parked`.
    by_view: BTreeSet<(ViewId, RequestId)>,
    deadlines: BTreeSet<(Instant, RequestId)>,
    /// When to look for views that are no longer used.
    next_sweep: Instant,
    /// While the servers do not offer views: when to ask them again.
    off_until: Option<Instant>,
    /// The contact as it was last published, and the number of such changes.
    published: (Contact, u64),
    failure_reports: FailureReports,
    /// When the views from an earlier run become too old, unless a server has updated them.
    restored_until: Option<Instant>,
    /// The same by the wall clock, which may be set meanwhile.
    restored_expiry: WallTime,
    /// While the views may lack changes of this agent's services: the last change that they show, and when they stop
    /// showing any although the catalog lacks some.
    own: Option<(ChangeSeq, Instant)>,
}

/// What the agent knows without servers.
pub(crate) type Nearby<'a> = (&'a Membership, &'a LocalServices);

#[derive(Debug)]
struct Asking {
    view: ViewId,
    arrived: Instant,
    /// The least number of a poll that confirms the view for this lookup.
    barrier: u64,
    is_new: bool,
}

impl Lookups {
    /// Restarts a lookup when its view is confirmed or has changed, or when no server answers.
    pub(crate) fn look_up(&mut self, cx: &mut Cx, id: RequestId, lookup: Lookup) {
        let (Lookup { subject, token, read }, now) = (lookup, cx.now());
        let key = (token.as_ref().map(Secret::digest), subject);
        let Contact { is_cut_off, lease_until, .. } = self.link.contact;
        let is_watched = |view| self.by_view.range(requests_of(view)).next().is_some();
        let view = self
            .off_until
            .is_none()
            .then(|| self.table.touch(now, (key, token), cx.config().context.views_max, is_watched))
            .flatten();
        let is_new = view.is_none_or(|it| self.table.is_loading(it));
        match (view, read) {
            (Some(view), Some(read)) if self.waits(view, &read) => {
                let deadline = now + read.wait + cx.rng.up_to(read.wait / 16);
                self.by_view.insert((view, id));
                self.deadlines.insert((deadline, id));
                self.parked.insert(id, (view, deadline, read));
            }
            // The view has changed since the first step of the request.
            (_, Some(_)) => return cx.reply(id, Restart::Woken),
            (Some(view), None)
                if !is_cut_off && (is_new || lease_until.is_none_or(|it| it <= now)) =>
            {
                self.patience_ends.get_or_insert_with(|| now + confirmation_max(cx));
                if let Some(end) = lease_until {
                    self.link.renewal.on_lookup(now, end, &mut cx.rng);
                }
                let barrier = self.link.barrier();
                self.asking.insert(id, Asking { view, arrived: now, barrier, is_new });
            }
            (_, None) => return cx.reply(id, Restart::Subscribed { is_new }),
        }
        cx.pending.wait(id, Pending::Forwarded, Instant::NEVER);
    }

    fn waits(&self, view: ViewId, read: &Read) -> bool {
        self.table.get(view).is_some_and(|it| read.waits(it.rows.state()))
    }

    /// Sends the next poll, if one is due. Call this after the inputs of a step.
    pub(crate) fn advance(&mut self, cx: &mut Cx, nearby: Nearby<'_>) {
        if self.table.len() == 0 {
            self.link.rest();
            self.release(cx, |_, _| true);
        } else {
            self.link.members = nearby.0.lan().live_count();
            self.link.poll(cx, &mut self.table, !self.asking.is_empty());
        }
        self.table.take_removed().into_iter().for_each(|it| self.wake(cx, it));
        let (contact, before) = (self.link.contact, self.published.0);
        if self.follow_own(cx.now(), nearby.1) || contact.has_leader != before.has_leader {
            self.amend(cx, nearby, None);
        }
        if contact == before {
            return;
        }
        self.published = (contact, self.published.1 + 1);
        if contact.is_cut_off && !before.is_cut_off {
            self.release(cx, |_, _| true);
            self.table.on_cut_off();
            if cx.acl().is_on() && cx.acl().down_policy == DownPolicy::Deny {
                self.wake_all(cx);
            }
        }
    }

    /// The agent's own services apply from the loss of the leader until the views have them from the next one. Returns
    /// whether the views need another amendment.
    fn follow_own(&mut self, now: Instant, local: &LocalServices) -> bool {
        let (contact, change) = (self.link.contact, local.last_change());
        let shown = self.own.map(|it| it.0);
        self.own = match self.own {
            _ if !contact.has_leader && contact.through != Index(0) => {
                Some((change, Instant::NEVER))
            }
            Some((_, until))
                if now < until && !(local.is_settled(change).synced && self.link.has_writes()) =>
            {
                Some((change, until.min(now + CATCH_UP_MAX)))
            }
            Some(_) | None => None,
        };
        shown != self.own.map(|it| it.0)
    }

    /// The poll with the number `sequence` has ended.
    pub(crate) fn on_result(
        &mut self,
        cx: &mut Cx,
        nearby: Nearby<'_>,
        sequence: u64,
        result: Result<Reply, RpcError>,
    ) {
        let Some(open) = self.link.close(sequence) else { return };
        let result = result.and_then(|it| {
            if let Reply::Delivery(it) = it { Ok(*it) } else { Err(RpcError::Unsupported) }
        });
        match result {
            Ok(Delivery::Updates(updates)) => {
                self.link.on_updates(cx, open, &updates);
                self.apply(cx, nearby, &updates);
                let Contact { confirmed_at, .. } = self.link.contact;
                self.release(cx, |table, it| {
                    let is_recent = it.barrier <= sequence && it.arrived < confirmed_at + LEASE;
                    updates.is_complete && is_recent && !table.is_loading(it.view)
                });
            }
            Ok(Delivery::Unknown) => self.link.begin_again(),
            Ok(Delivery::Diverged) => {
                self.link.forget_history();
                self.table.forget_history();
            }
            // The server refuses this agent, or cannot read its poll.
            Err(error) if error.is_final() => {
                self.off_until = Some(cx.now() + OFF);
                self.table.clear();
                self.release(cx, |_, _| true);
                self.wake_all(cx);
            }
            Err(_) => self.link.on_failure(cx, open),
        }
    }

    fn apply(&mut self, cx: &mut Cx, nearby: Nearby<'_>, updates: &Updates) {
        let (now, size_max) = (cx.now(), cx.config().context.views_max);
        self.table.confirm();
        updates.refused.iter().for_each(|it| self.table.refuse(*it, now + REFUSED));
        self.change_table(cx, nearby, |table, knowledge| {
            updates.changed.iter().for_each(|it| table.update(now, it, size_max, knowledge));
            updates.changed.iter().map(|it| it.id).collect()
        });
        if updates.is_complete {
            self.table.drop_restored();
        }
    }

    /// Gossip reports a change of a member. `is_server`: it is a server, and alive.
    pub(crate) fn on_member(
        &mut self,
        cx: &mut Cx,
        nearby: Nearby<'_>,
        member: &Member,
        is_server: bool,
    ) {
        if is_server {
            self.link.on_server_joined(cx);
        }
        self.failure_reports.on_member(member);
        if !self.link.contact.has_leader {
            self.amend(cx, nearby, Some(&member.name));
        }
    }

    /// A packet of the gossip pool has arrived.
    pub(crate) fn on_packet(&mut self, cx: &mut Cx, nearby: Nearby<'_>) {
        let interval = cx.config().gossip.probe_interval;
        if self.failure_reports.on_packet(cx.now(), interval) && !self.link.contact.has_leader {
            self.amend(cx, nearby, None);
        }
    }

    /// Applies what the agent knows and no leader has recorded, or removes what a leader records now.
    fn amend(&mut self, cx: &mut Cx, nearby: Nearby<'_>, node: Option<&str>) {
        self.change_table(cx, nearby, |table, knowledge| table.amend(node, knowledge));
    }

    /// Changes views with what the agent knows besides them, and wakes the queries of those that `change` returns.
    fn change_table(
        &mut self,
        cx: &mut Cx,
        (membership, local): Nearby<'_>,
        change: impl FnOnce(&mut Table, &Knowledge<'_>) -> Vec<ViewId>,
    ) {
        let is_gone = |node: &str| {
            membership.lan().member(node).is_some_and(|it| self.failure_reports.is_gone(it))
        };
        let knowledge = Knowledge {
            is_gone: (!self.link.contact.has_leader).then_some(&is_gone),
            own: self.own.map(|_| OwnServices::of(local)),
        };
        for id in change(&mut self.table, &knowledge) {
            self.wake(cx, id);
        }
    }

    /// A server has answered a client. With an `index`, the answer shows no later change. The next lookup of that
    /// client must see at least as much.
    pub(crate) fn on_answer(&mut self, index: Option<Index>) {
        if index.is_none_or(|it| self.link.contact.through < it) && !bug!(V10) {
            self.link.end_lease();
        }
    }

    /// The same for an answer of the leader. The server of the views may not have its index yet.
    pub(crate) fn on_answer_of_leader(&mut self, now: Instant, index: Index) {
        if self.link.contact.through < index && !bug!(V10) {
            self.on_write(now, index);
        }
    }

    /// The servers have committed a write of this agent or its clients at `index`. The next lookup must see it.
    pub(crate) fn on_write(&mut self, now: Instant, index: Index) {
        self.link.end_lease();
        if !bug!(V09) {
            self.link.require(now, index);
        }
    }

    /// Restarts the lookups that need no further confirmation.
    fn release(&mut self, cx: &mut Cx, is_done: impl Fn(&Table, &Asking) -> bool) {
        for (id, it) in self.asking.extract_if(.., |_, it| is_done(&self.table, it)) {
            cx.pending.take(id);
            cx.reply(id, Restart::Subscribed { is_new: it.is_new });
        }
        self.patience_ends = self.asking.values().map(|it| it.arrived + confirmation_max(cx)).min();
    }

    /// Restarts the blocking queries of a view that has changed or is gone.
    fn wake(&mut self, cx: &mut Cx, view: ViewId) {
        let ids = self.by_view.range(requests_of(view));
        let due = ids.map(|it| it.1).filter(|it| !self.waits(view, &self.parked[it].2));
        due.collect::<Vec<_>>().into_iter().for_each(|it| self.unpark(cx, it));
    }

    fn wake_all(&mut self, cx: &mut Cx) {
        while let Some((_, id)) = self.deadlines.first().copied() {
            self.unpark(cx, id);
        }
    }

    fn unpark(&mut self, cx: &mut Cx, id: RequestId) {
        self.cancel(id);
        cx.pending.take(id);
        cx.reply(id, Restart::Woken);
    }

    /// Forgets a client that has closed its connection.
    pub(crate) fn cancel(&mut self, id: RequestId) {
        if let Some((view, deadline, _)) = self.parked.remove(&id) {
            self.by_view.remove(&(view, id));
            self.deadlines.remove(&(deadline, id));
        }
        self.asking.remove(&id);
        debug_assert_eq!(self.by_view.len(), self.parked.len(), "the index by view is wrong");
        debug_assert_eq!(self.deadlines.len(), self.parked.len(), "a query has not one deadline");
    }

    pub(crate) fn handle_timeout(&mut self, cx: &mut Cx) {
        let now = cx.now();
        while let Some((_, id)) = self.deadlines.first().copied().filter(|it| it.0 <= now) {
            self.unpark(cx, id);
        }
        if self.patience_ends.take_if(|it| *it <= now).is_some() && !self.asking.is_empty() {
            self.link.cut_off();
        }
        self.off_until.take_if(|it| *it <= now);
        if self.restored_until.take_if(|it| *it <= now).is_some() {
            self.table.drop_restored();
        }
        if self.next_sweep <= now && self.table.may_expire() {
            self.next_sweep = now + SWEEP;
            let is_watched = |view| self.by_view.range(requests_of(view)).next().is_some();
            self.table.expire(now, self.link.contact.is_cut_off, is_watched);
            self.table.renew_rendered();
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        let times = [
            self.deadlines.first().map(|it| it.0),
            self.patience_ends,
            self.off_until,
            self.restored_until,
            self.table.may_expire().then_some(self.next_sweep),
            (self.table.len() != 0).then(|| self.link.poll_timeout()),
        ];
        times.into_iter().flatten().min().unwrap_or(Instant::NEVER)
    }

    /// Adds the views of an earlier run. Unless a server updates them, they end at the age `age_max`.
    pub(crate) fn restore(
        &mut self,
        cx: &mut Cx,
        nearby: Nearby<'_>,
        confirmation: Confirmation,
        age_max: Duration,
        subjects: &mut dyn Iterator<Item = SavedSubject>,
    ) {
        (self.restored_until, self.restored_expiry) =
            (Some(cx.now() + age_max), confirmation.at + age_max);
        self.follow_clock(cx);
        let (now, size_max) = (cx.now(), cx.config().context.views_max);
        self.link.restore(cx, confirmation);
        self.link.joins_until = now + confirmation_max(cx);
        self.follow_own(now, nearby.1);
        self.change_table(cx, nearby, |table, knowledge| {
            table.restore(now, subjects, size_max, knowledge);
            Vec::new()
        });
        self.published.0 = self.link.contact;
    }

    /// Brings the end of the restored views forward, if the wall clock shows that they are older than it seemed.
    pub(crate) fn follow_clock(&mut self, cx: &Cx) {
        let left = Duration::from_millis(self.restored_expiry.0.saturating_sub(cx.wall().0));
        self.restored_until = self.restored_until.map(|it| it.min(cx.now() + left));
        self.link.follow_clock(cx);
    }

    pub(crate) fn confirmation(&self, cx: &Cx) -> Confirmation {
        self.link.confirmation(cx)
    }

    pub(crate) fn to_saved(
        &self,
        scope: CacheScope,
        local: &LocalServices,
    ) -> Vec<(Excerpt, Vec<SavedView>)> {
        self.table.to_saved(scope, local)
    }

    /// How the views in this scope have changed since the last call.
    pub(crate) fn take_change(&mut self, scope: CacheScope) -> Option<CacheChange> {
        self.table.take_change(scope)
    }

    /// Lookups have found no instance of these services.
    pub(crate) fn on_missed(&mut self, services: BTreeSet<Name>) {
        let room = MISSED_MAX.saturating_sub(self.link.missed.len());
        let is_empty = |it: &Name| self.table.is_empty(&Subject::Service(Arc::clone(it)));
        self.link.missed.extend(services.into_iter().filter(is_empty).take(room));
    }

    /// Until when a DNS question that no view answers may look for a server, if that is not as long as usual. In an outage,
    /// its client learns at once that the servers are gone. At the start, no saved answer comes before theirs.
    pub(crate) fn deadline_of_questions(&self, cx: &Cx) -> Option<Instant> {
        let soon = cx.now() + CUT_OFF_MAX;
        if self.link.is_joining(cx) {
            return Some(soon.max(self.link.joins_until));
        }
        (self.is_cut_off() && cx.directory.knows_own_server()).then_some(soon)
    }

    /// Whether no server answers the polls.
    pub(crate) const fn is_cut_off(&self) -> bool {
        self.link.contact.is_cut_off
    }

    /// Changes with [`shown`](Self::shown).
    pub(crate) const fn version(&self) -> u64 {
        (self.table.version() + self.published.1) << 1 | self.off_until.is_some() as u64
    }

    /// The views for other threads. `None`: the agent has none, and gets none.
    pub(crate) fn shown(&self, cx: &Cx) -> Option<Arc<LocalViews>> {
        let is_on = self.off_until.is_none() && cx.config().context.views_max != 0;
        let views = || LocalViews { views: self.table.shown().clone(), contact: self.published.0 };
        is_on.then(|| Arc::new(views()))
    }

    /// That lookups go to the servers for lack of room.
    pub(crate) fn finding(&self, cx: &Cx) -> Option<Finding> {
        let node = &cx.config().name;
        let problem = format!(
            "{node} has no room in its cache for some lookups, because they are too large or too many. They go to the servers, and would fail in an outage."
        );
        let advice =
            "Raise limits.views_max_size, or look up fewer names with fewer tokens at this agent.";
        self.table
            .is_full(cx.now())
            .then(|| Severity::Warning.finding("views_full", node, problem, advice))
    }

    pub(crate) fn stats(&self, now: Instant) -> ViewStats {
        let contact = self.link.contact;
        let count = self.table.shown().values().filter(|it| it.is_loaded()).count();
        ViewStats {
            count,
            size: self.table.size(),
            outage: (!contact.has_leader && count != 0).then(|| contact.age(now)),
            is_cut_off: contact.is_cut_off,
        }
    }
}

const fn requests_of(view: ViewId) -> RangeInclusive<(ViewId, RequestId)> {
    (view, RequestId(0))..=(view, RequestId(u64::MAX))
}

/// The least time until the agent asks for a refused view again. A new token may not have reached the server yet.
const REFUSED: Duration = Duration::from_secs(1);

/// For how long after the return of a leader the agent's own services apply, if the catalog does not get them.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// How often the agent looks for views that are no longer used.
const SWEEP: Duration = Duration::from_secs(2);

/// How long an agent has no views after a server has refused a poll.
const OFF: Duration = Duration::from_secs(60);
