//! Checks of the invariants. An oracle sees the whole cluster: each log, each disk and each message.
//! Each file checks one property, and each violation carries the id of its invariant. The crate's
//! `README.md` lists all invariants.
//!
//! An oracle stores what it has seen and checks only what a step changed, so a check costs no more than
//! the step.

mod addresses;
pub(crate) mod aggregate;
mod append_only;
mod completeness;
mod conformance;
mod contact;
mod coordination;
mod departure;
pub(crate) mod detection;
mod disruption;
mod election;
pub(crate) mod entropy;
mod expiry;
mod history;
mod kv;
mod last_contact;
mod lease;
mod liveness;
pub(crate) mod local_views;
mod lock;
mod matching;
mod membership;
mod model;
mod monotone;
mod orphans;
mod passing;
mod persisted;
mod promises;
mod quorum;
mod restore;
mod safety;
mod snapshot;
mod transfer;
mod truth;
mod views;
mod wakeup;
mod wipe;

use std::collections::BTreeSet;

use tribune_api::http::{ReadMeta, Response};
use tribune_api::operator::OperatorReply;
use tribune_api::plan::Query;
use tribune_base::id::{Index, ServerId, Term, Uuid};
use tribune_base::time::Instant;
use tribune_core::view::LocalViews;
use tribune_core::{Agent, Reply, RequestId, View, ViewVersion};
use tribune_raft::{Message, Persist};
use tribune_shell::Disk;
use tribune_state::Snapshot;

use crate::plan::Plan;
use crate::time::{Clock, SimTime};
use crate::workload::{Action, Local};

pub use self::kv::{ClientRequest, Observation, Outcome};
pub(crate) use self::kv::{base64, leaves_doubt};
pub use self::liveness::{Liveness, WRITES};
pub(crate) use self::truth::{CommittedEntry, Content, Truth};

/// A violated invariant or a panic.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Violation {
    /// The id of the invariant, such as `RI-5`, or where the code panicked.
    pub id: String,
    /// The simulated time of the violation.
    pub at: SimTime,
    /// A description of the violation.
    pub text: String,
}

/// Records the first violation. Later ones are usually consequences of it and are dropped.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) now: SimTime,
    pub(crate) first: Option<Violation>,
}

impl Report {
    /// Records a violation of the invariant `id`, unless `holds`.
    pub(crate) fn require(&mut self, holds: bool, id: &str, text: impl FnOnce() -> String) {
        if !holds && self.first.is_none() {
            self.first = Some(Violation { id: id.to_owned(), at: self.now, text: text() });
        }
    }
}

/// The state of a server before a step.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Before {
    pub(crate) term: Term,
    pub(crate) leads: bool,
    pub(crate) commit: Index,
    pub(crate) applied: Index,
    pub(crate) last: Index,
}

impl Before {
    pub(crate) fn of(agent: &Agent, applied: Index) -> Self {
        let raft = agent.raft();
        let (commit, last) = (raft.commit(), raft.last().index);
        Self { term: raft.term(), leads: raft.is_leader(), commit, applied, last }
    }
}

/// The state of a server after a step.
#[derive(Clone, Copy)]
pub(crate) struct After<'a> {
    pub(crate) server: usize,
    pub(crate) agent: &'a Agent,
    /// The version of the state that clients of the server see.
    pub(crate) version: ViewVersion,
    pub(crate) clock: &'a Clock,
    /// The time by the server's clock.
    pub(crate) local: Instant,
}

impl After<'_> {
    fn id(&self) -> ServerId {
        self.agent.raft().id()
    }
}

/// Returns the number of the host that has or had this id.
fn host_of(id: ServerId) -> usize {
    usize::from(id.0 as u8).wrapping_sub(1)
}

/// The oracles of both datacenters.
#[derive(Debug)]
pub(crate) struct Oracles {
    pub(crate) primary: Oracle,
    pub(crate) secondary: Oracle,
    /// The number of the first host in the secondary datacenter.
    first_secondary: usize,
}

impl Oracles {
    /// `names` are the names of all nodes.
    pub(crate) fn new(plan: &Plan, names: &[String]) -> Self {
        let [primary, mut secondary] = [(); 2].map(|()| Oracle::new(plan, names));
        secondary.kv.replicated_prefix = plan.setup.replicated_prefix;
        Self { primary, secondary, first_secondary: plan.servers + plan.agents }
    }

    /// Returns the oracles for the datacenter of a host.
    pub(crate) const fn of(&mut self, host: usize) -> &mut Oracle {
        if host < self.first_secondary { &mut self.primary } else { &mut self.secondary }
    }
}

/// The oracles of one datacenter.
#[derive(Debug)]
pub(crate) struct Oracle {
    pub(crate) report: Report,
    pub(crate) truth: Truth,
    pub(crate) kv: kv::Kv,
    pub(crate) wakeup: wakeup::Wakeup,
    pub(crate) liveness: Liveness,
    pub(crate) addresses: addresses::Addresses,
    election: election::Election,
    matching: matching::Matching,
    monotone: monotone::Monotone,
    pub(crate) membership: membership::Membership,
    pub(crate) departures: departure::Departures,
    pub(crate) wipes: wipe::Wipes,
    pub(crate) restores: restore::Restores,
    disruption: disruption::Disruption,
    contact: contact::Contact,
    lease: lease::Lease,
    transfer: transfer::Transfer,
    pub(crate) last_contact: last_contact::LastContact,
    pub(crate) detection: detection::Detection,
    pub(crate) entropy: entropy::Entropy,
    views: views::Views,
    pub(crate) local_views: local_views::SeenViews,
    pub(crate) locks: lock::Locks,
    expiry: expiry::Expiry,
    history: history::History,
    promises: promises::Promises,
}

impl Oracle {
    fn new(plan: &Plan, names: &[String]) -> Self {
        let (servers, knobs) = (plan.hosts(), &plan.knobs);
        let drift_exceeded = knobs.drift_exceeded;
        Self {
            report: Report::default(),
            truth: Truth::default(),
            kv: kv::Kv::new(drift_exceeded),
            wakeup: wakeup::Wakeup::new(knobs.render_max),
            liveness: Liveness::default(),
            addresses: addresses::Addresses::default(),
            election: election::Election::default(),
            matching: matching::Matching::new(servers),
            monotone: monotone::Monotone::new(servers),
            membership: membership::Membership::default(),
            departures: departure::Departures::default(),
            wipes: wipe::Wipes::default(),
            restores: restore::Restores::default(),
            disruption: disruption::Disruption::new(servers),
            contact: contact::Contact::new(servers),
            lease: lease::Lease::new(servers, drift_exceeded),
            transfer: transfer::Transfer::new(servers),
            last_contact: last_contact::LastContact::new(servers),
            detection: detection::Detection::default(),
            entropy: entropy::Entropy::default(),
            views: views::Views::new(names),
            local_views: local_views::SeenViews::new(drift_exceeded),
            locks: lock::Locks::default(),
            expiry: expiry::Expiry::new(knobs),
            history: history::History::new(knobs.history.clone()),
            promises: promises::Promises::new(plan),
        }
    }

    /// Checks the disk of a server that starts.
    pub(crate) fn on_start(&mut self, server: usize, disk: &Disk) {
        let report = &mut self.report;
        self.matching.on_start(report, &self.truth, server, disk);
        self.monotone.on_durable(report, server, disk);
        snapshot::check_start(report, &self.truth, server, disk);
    }

    /// Forgets the volatile state of a server that crashed.
    pub(crate) fn on_crash(&mut self, server: usize) {
        self.lease.on_crash(server);
        self.contact.on_crash(server);
        self.transfer.reset(server);
        self.last_contact.on_crash(server);
        self.wakeup.forget(server);
        self.locks.on_crash(server);
        self.departures.on_crash(server);
    }

    /// Forgets what a server had stored, up to and including this incarnation.
    pub(crate) fn on_new_disk(&mut self, server: usize, incarnation: u32) {
        self.monotone.on_new_disk(server);
        self.entropy.on_new_disk(server, incarnation);
        self.addresses.on_new_disk(server);
    }

    /// Records a recovery. The logs of the survivors end in `term`, so later terms may be used again.
    pub(crate) fn on_recovery(&mut self, survivors: BTreeSet<ServerId>, term: Term) {
        self.election.forget_after(term, &survivors);
        self.matching.forget_after(term);
        self.expiry.forget_after(term);
        self.local_views.forget(None);
        self.wipes = wipe::Wipes::default();
        self.membership.on_recovery(survivors);
    }

    /// Records that an operator uploads a backup.
    pub(crate) fn on_upload(&mut self, id: Uuid, backup: Snapshot, is_damaged: bool) {
        self.restores.on_upload(id, is_damaged);
        self.kv.model.backups.insert(id, backup);
    }

    /// Checks a batch that a server passes to its disk.
    pub(crate) fn on_persist(&mut self, it: &After<'_>, before: &Before, batch: &Persist) {
        let report = &mut self.report;
        append_only::check(report, it, before, batch);
        self.disruption.on_persist(report, it, batch);
        self.membership.check_append(report, it, batch);
        self.matching.on_persist(report, &self.truth, it.server, batch);
        self.detection.on_persist(report, &self.truth, it, before, batch);
    }

    /// Checks a disk after a write became durable.
    pub(crate) fn on_durable(&mut self, server: usize, disk: &Disk) {
        self.monotone.on_durable(&mut self.report, server, disk);
    }

    /// Checks a message that a server sends.
    pub(crate) fn on_send(&mut self, it: &After<'_>, message: &Message, disk: &Disk) {
        persisted::check(&mut self.report, it, message, disk);
        self.wipes.on_send(&mut self.report, it, message);
    }

    /// Records a message that a server receives at `local`, by its own clock.
    pub(crate) fn on_receive(&mut self, it: &After<'_>, from: ServerId, message: &Message) {
        self.disruption.on_receive(it, from, message);
        self.last_contact.on_receive(it.server, message, it.local);
    }

    /// Records that a server could not connect to its leader.
    pub(crate) fn on_probe_failed(&mut self, it: &After<'_>) {
        self.disruption.on_probe_failed(it);
    }

    /// Checks a server after a step. `disks` are the disks of all servers.
    pub(crate) fn on_step(&mut self, it: &After<'_>, before: &Before, disks: &[Disk]) {
        let report = &mut self.report;
        let raft = it.agent.raft();
        monotone::check_step(report, it, before);
        if raft.is_leader() && !(before.leads && before.term == raft.term()) {
            self.election.on_leader(report, it.id(), raft.term());
            completeness::check(report, &self.truth, it);
            membership::check_leader(report, it);
        }
        if raft.is_leader() {
            let refuses = disks[it.server].full || self.departures.is_departing(it.server);
            self.expiry.on_leader_step(report, it, refuses);
        }
        self.last_contact.on_step(report, it, before);
        if before.commit < raft.commit() {
            quorum::check_term(report, it, before);
        }
        if before.applied < it.version.applied {
            let first_new = self.truth.len();
            safety::on_applied(report, &mut self.truth, &self.matching, it, before);
            if first_new < self.truth.len() {
                self.membership.on_committed(report, &self.truth, first_new);
                quorum::check(report, &self.truth, it, before, self.membership.committed(), disks);
                self.on_committed(first_new);
            }
            self.wakeup.on_applied(&self.kv.model, &self.truth, it, before);
        }
        self.wakeup.on_step(it);
        self.departures.on_step(&mut self.report, it, self.membership.committed());
        self.lease.on_step(&mut self.report, it, self.truth.len());
    }

    /// Checks the commands of the committed entries from the position `first` on.
    fn on_committed(&mut self, first: usize) {
        let report = &mut self.report;
        for (previous, committed) in self.truth.since(first - 1).iter().zip(self.truth.since(first))
        {
            if let Content::Configuration(group) = &committed.content {
                self.wipes.on_group(group);
            }
            let Content::Commands(entry) = &committed.content else { continue };
            if let Some(id) = committed.restores {
                self.restores.on_committed(report, id);
                self.history.on_restore(&previous.state, &self.kv.model, id);
            }
            self.kv.on_committed(report, committed, entry);
            let model = &self.kv.model;
            self.locks.on_committed(report, &model.state);
            self.expiry.on_committed(report, committed.id, entry, &model.state);
            self.history.on_committed(report, entry, committed.state.all(), model);
            if committed.is_about_catalog() {
                self.views.on_committed(report, committed);
                orphans::check(report, committed);
            }
        }
    }

    /// Records the reply of an agent to its edge.
    pub(crate) fn on_reply(&mut self, host: usize, id: RequestId, reply: &Reply) {
        if let Reply::Lock { token: Some(_), .. } = reply {
            self.locks.on_granted(host, id);
        } else if let Reply::Operator { reply: OperatorReply::Session(status), .. } = reply
            && let Some(session) = &status.session
        {
            self.expiry.on_renewed(session.id);
        }
    }

    /// Checks a response that a server rendered from the state after `applied`.
    pub(crate) fn on_rendered(&mut self, applied: Index, query: &Query, response: &Response) {
        passing::on_rendered(&mut self.report, &self.truth, applied, query, response);
    }

    /// Checks the ports that a DNS lookup of `service` returned from the state after `applied`.
    pub(crate) fn on_resolved(&mut self, applied: Index, service: &str, ports: &[u16]) {
        passing::on_resolved(&mut self.report, &self.truth, applied, service, ports);
    }

    /// Checks the local views of a client agent after a step that has changed them.
    pub(crate) fn on_local_views(&mut self, host: usize, node: &str, views: &LocalViews) {
        let checked =
            self.local_views.check((host, node), views, |it| Some(&self.truth.find(it)?.state));
        self.on_local_check(host, checked);
    }

    /// Reports what a check of a client agent has found.
    pub(crate) fn on_local_check(&mut self, host: usize, checked: Result<(), local_views::Broken>) {
        if let Err((id, text)) = checked {
            self.report.require(false, id, || format!("host {}: {text}", host + 1));
        }
    }

    /// Checks the headers of a response that the client's own server rendered from `view`.
    pub(crate) fn on_read_meta(
        &mut self,
        request: &ClientRequest,
        (view, at): (&View, Instant),
        meta: &ReadMeta,
    ) {
        let (report, applied) = (&mut self.report, view.snapshot.index());
        self.kv.on_rendered(
            report,
            (request.server, request.incarnation),
            request.action,
            (applied, meta.index),
        );
        self.kv.check_freshness(report, request, applied);
        self.last_contact.on_rendered(report, request.server, (view, at), meta);
    }

    /// Records a request that a client sends.
    pub(crate) fn on_request(&mut self, request: &ClientRequest) {
        self.entropy.on_request(request);
        self.promises.on_request(request);
    }

    /// Checks a response that a client receives.
    pub(crate) fn on_response(
        &mut self,
        request: &ClientRequest,
        response: &Response,
    ) -> Observation {
        if let Action::Coordination(what) = request.action {
            return self.on_coordination(what, request, response);
        }
        self.entropy.on_response_to_client(request, response);
        if matches!(request.action, Action::Local(Local::Health(_))) {
            aggregate::check_answer(&mut self.report, response);
        }
        let raised = self.local_views.raised(request.server, request.action.subject());
        self.kv.on_answer(&mut self.report, &self.truth, request, response, raised)
    }

    /// Checks the time limits of a leader when its server's timer fires.
    pub(crate) fn on_timer(&mut self, it: &After<'_>) {
        self.contact.on_timer(&mut self.report, it);
        // A leader that departs begins the next transfer in the step that abandons one. ST-1 limits them all.
        match self.departures.is_departing(it.server) {
            true => self.transfer.reset(it.server),
            false => self.transfer.on_timer(&mut self.report, it),
        }
    }

    /// Records that a server starts a leadership transfer.
    pub(crate) fn on_transfer(&mut self, server: usize) {
        self.transfer.reset(server);
    }

    /// Records that a server was paused and may have missed deadlines.
    pub(crate) fn on_pause(&mut self, server: usize) {
        self.wakeup.on_pause(server);
        self.promises.on_pause(server, self.report.now);
    }
}
