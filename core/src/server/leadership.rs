//! What the leader does besides Raft. Each duty is a component with its own timers.

mod acl;
mod autopilot;
mod catalog;
mod configuration;
mod expiry;
mod federation;
mod health;
mod kv_replication;
mod orphans;
mod settings;
mod source;
mod tombstone;
mod unknown_health;

use std::collections::BTreeMap;

use tribune_api::diagnosis::Finding;
use tribune_api::http::Response;
use tribune_api::operator::READ_REPLICA_TAG;
use tribune_api::replication;
use tribune_base::id::{Index, ServerId};
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Change as MemberChange, Member, Status};
use tribune_local::{CheckOutcome, RunId};
use tribune_raft::{Change, ProposeError};
use tribune_state::{Entry, Format, Permit, Snapshot};

use self::configuration::ServerChanges;
pub(super) use self::configuration::stop_if_replaced;
use super::consensus::{Consensus, LeaderClock};
use super::contact::GossipContact;
use super::discovery::REPAIR_TAG;
use super::moves::Moves;
use super::replica::Replica;
use super::write::{Writes, usable_format};
use super::{operator, primaries};
use crate::common::membership::Membership;
use crate::cx::Cx;
use crate::cx::calls::{Checkup, Origin, Target};
use crate::cx::pending::Proposer;
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{Call, ServerIdentity};
use crate::wire::server_tags::ServerTags;
use acl::AclDuties;
pub(super) use autopilot::ServerObservation;
use autopilot::{Autopilot, Decision};
use catalog::CatalogSync;
use expiry::Expiry;
use federation::FederationDuty;
use health::Health;
use kv_replication::KvReplication;
use settings::StoredSettings;
use tombstone::Tombstones;
use unknown_health::UnknownHealth;

/// The duties of an established leader.
#[derive(Debug)]
pub(crate) struct Leadership {
    expiry: Expiry,
    health: Health,
    acl: AclDuties,
    tombstones: Tombstones,
    autopilot: Autopilot,
    configuration: ServerChanges,
    catalog: CatalogSync,
    replication: KvReplication,
    federation: FederationDuty,
    unknown_health: UnknownHealth,
    /// When the removal of each server was first asked for, and when last.
    leaving: BTreeMap<ServerId, (Instant, Instant)>,
    settings: StoredSettings,
}

/// The components that the duties use.
pub(crate) struct LeaderContext<'a> {
    pub(super) cx: &'a mut Cx,
    pub(super) membership: &'a mut Membership,
    pub(super) consensus: &'a mut Consensus,
    pub(super) replica: &'a Replica,
    pub(super) writes: &'a mut Writes,
    pub(super) contact: &'a GossipContact,
    pub(super) moves: &'a Moves,
}

impl LeaderContext<'_> {
    /// Proposes an entry of the leader itself. Returns its index.
    fn propose(&mut self, entry: impl Into<Entry>) -> Result<Index, ProposeError> {
        self.propose_for(entry, Proposer::Duty)
    }

    /// Proposes an entry of the leader itself, whose outcomes go to `proposer`.
    fn propose_for(
        &mut self,
        entry: impl Into<Entry>,
        proposer: Proposer,
    ) -> Result<Index, ProposeError> {
        let entry = entry.into();
        let mut entry = self.writes.expand(self.replica, &entry).unwrap_or(entry);
        assert!(entry.format() <= self.usable_format(), "a duty has used a new format");
        self.writes.propose(
            self.cx,
            self.consensus,
            self.replica,
            (Permit::for_duty(&mut entry), None),
            proposer,
        )
    }

    /// The newest format that all servers can apply.
    fn usable_format(&self) -> Format {
        usable_format(self.cx, self.consensus, self.replica)
    }

    /// Changes the Raft configuration. If that is not possible now, a later comparison tries again.
    fn change_configuration(&mut self, change: Change) {
        _ = self.consensus.change(self.cx, change);
    }

    /// Removes a server that no longer runs, also from the pool. Its members should not try to reconnect to it.
    fn remove_dead(&mut self, id: ServerId) {
        self.change_configuration(Change::Remove(id));
        let member = self.membership.lan().members().find(|it| id == it.id.into());
        if let Some(name) = member.map(|it| it.name.clone()) {
            _ = self.membership.force_leave(self.cx, PoolKind::Lan, &name, false);
        }
    }

    /// Asks a server to describe itself, because its tags in the pool may be old.
    fn ask(&mut self, id: ServerId, checkup: Checkup) {
        let origin = Origin::Checkup(self.consensus.raft().configuration_index(), checkup);
        self.cx.call(Call::Identify, Target::Server(id), origin, self.cx.now() + REPLY_MAX);
    }
}

impl Leadership {
    pub(super) fn new(
        cx: &Cx,
        consensus: &Consensus,
        replica: &Replica,
        clock: LeaderClock,
    ) -> Self {
        let now = cx.now();
        let silence_allowance = consensus.raft().config().election_timeout / 10;
        Self {
            expiry: Expiry::new(replica.view(), clock, now),
            health: Health::new(cx, consensus.raft().term()),
            acl: AclDuties::default(),
            tombstones: Tombstones::new(now),
            autopilot: Autopilot::new(now, silence_allowance),
            configuration: ServerChanges::new(now),
            catalog: CatalogSync::default(),
            replication: KvReplication::new(cx.config().kv_replication.as_ref(), now),
            federation: FederationDuty::default(),
            unknown_health: UnknownHealth::default(),
            leaving: BTreeMap::new(),
            settings: StoredSettings::new(now),
        }
    }

    /// Registers the members, and stores the settings of this leader that the state lacks.
    pub(super) fn begin(&mut self, leader: &mut LeaderContext<'_>) {
        self.acl.configure(leader);
        self.catalog.begin(leader);
        self.settings.begin(leader);
        self.federation.review(leader);
    }

    /// A server of the WAN pool has changed. A former primary accepts writes until it has followed the higher epoch.
    pub(super) fn on_wan_member(&mut self, leader: &mut LeaderContext<'_>) {
        self.federation.review(leader);
    }

    /// Executes the duties that are due.
    pub(super) fn handle_timeout(&mut self, leader: &mut LeaderContext<'_>) {
        self.expiry.handle_timeout(leader);
        self.health.handle_timeout(leader);
        self.tombstones.handle_timeout(leader);
        if self.autopilot.poll_timeout() <= leader.cx.now() {
            self.run_autopilot(leader);
            self.unknown_health.review(leader);
            let voters = self.settings.review(leader);
            self.acl.review(leader, &voters);
            self.federation.review(leader);
        }
        self.catalog.handle_timeout(leader);
        self.acl.advance(leader);
        self.replication.advance(leader);
        self.federation.advance(leader);
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        let duties = self.expiry.poll_timeout().min(self.tombstones.poll_timeout());
        let duties = duties.min(self.health.poll_timeout());
        let duties = duties.min(self.autopilot.poll_timeout()).min(self.catalog.poll_timeout());
        let duties = duties.min(self.replication.poll_timeout()).min(self.acl.poll_timeout());
        duties.min(self.federation.poll_timeout())
    }

    /// Entries were applied. Among them may be a Raft configuration, or the first entry of a term.
    pub(super) fn on_applied(
        &mut self,
        leader: &mut LeaderContext<'_>,
        has_configuration: bool,
        has_new_term: bool,
    ) {
        if has_configuration {
            self.update_configuration(leader);
            self.compare_members_at(leader.cx.now());
            self.run_autopilot(leader);
        }
        self.catalog.on_applied(leader);
        self.health.on_applied(leader);
        self.expiry.schedule(leader.replica.view());
        self.acl.advance(leader);
        self.replication.advance(leader);
        self.federation.advance(leader);
        if has_configuration || has_new_term {
            ServerChanges::update_own_address(leader);
        }
    }

    /// Compares the servers in the pool with the Raft configuration.
    pub(super) fn update_configuration(&mut self, leader: &mut LeaderContext<'_>) {
        self.configuration.update(leader);
    }

    /// A server or an operator asks for a removal. Returns since when that request is repeated without a pause.
    pub(super) fn on_removal_asked(&mut self, now: Instant, server: ServerId) -> Instant {
        self.leaving.retain(|_, (_, last)| now < *last + Duration::from_secs(1));
        let (first, last) = self.leaving.entry(server).or_insert((now, now));
        *last = now;
        *first
    }

    /// A server has described itself, to a call under the configuration with this index.
    pub(super) fn on_identity(
        &self,
        leader: &mut LeaderContext<'_>,
        (asked_at, checkup): (Index, Checkup),
        server: &ServerIdentity,
    ) {
        if asked_at != leader.consensus.raft().configuration_index() {
            return;
        }
        match checkup {
            Checkup::Replacement => self.configuration.on_identity(leader, server),
            // Until its repair ends, a voter may refuse each candidate.
            Checkup::Promotion(id)
                if id != server.id.into() || server.tags.contains_key(REPAIR_TAG) => {}
            Checkup::Promotion(_) if server.tags.contains_key(READ_REPLICA_TAG) => {}
            Checkup::Promotion(id) => leader.change_configuration(Change::Promote(id)),
        }
    }

    /// The check of an external node has run.
    pub(super) fn checked(
        &mut self,
        leader: &mut LeaderContext<'_>,
        run: RunId,
        outcome: &CheckOutcome,
    ) {
        self.health.checked(leader, run, outcome);
    }

    /// A member of this datacenter has changed.
    pub(super) fn on_member(
        &mut self,
        leader: &mut LeaderContext<'_>,
        member: &Member,
        change: MemberChange,
    ) {
        self.catalog.on_member(leader, member, change);
    }

    /// A server has left the pool. If it returns, it is added again, even if an operator has removed it.
    pub(super) fn on_server_gone(&mut self, id: ServerId) {
        self.configuration.forget_removal(id);
    }

    /// An operator has removed a server, which may still run.
    pub(super) fn on_server_removed(&mut self, now: Instant, id: ServerId) {
        self.configuration.on_removed(now, id);
    }

    /// Compares all members with the catalog at `at`: an update that had to wait may be possible then.
    pub(super) const fn compare_members_at(&mut self, at: Instant) {
        self.catalog.compare_at(at);
    }

    /// The source of the key replication has answered, or the call has failed.
    pub(super) fn on_replicated(
        &mut self,
        leader: &mut LeaderContext<'_>,
        stream: usize,
        response: Result<&Response, String>,
    ) {
        self.replication.on_response(leader, stream, response);
    }

    /// Another datacenter has answered a request for a page or a lineage, or the call has failed.
    pub(super) fn on_page(
        &mut self,
        leader: &mut LeaderContext<'_>,
        number: u64,
        response: &Response,
    ) {
        self.federation.on_response(leader, number, response);
    }

    /// The state of the key replication.
    pub(super) fn replication_status(&self, now: Instant) -> replication::Status {
        self.replication.status(now)
    }

    /// The copies that fail, the settings in which servers differ, and the datacenters that disagree about the primary.
    pub(super) fn findings(
        &self,
        cx: &Cx,
        membership: &Membership,
        state: &Snapshot,
    ) -> Vec<Finding> {
        let mut findings: Vec<_> = self.replication.findings(cx).collect();
        findings.extend(self.acl.finding(cx));
        findings.extend(self.settings.finding());
        findings.extend(self.federation.findings(cx, state));
        let own = state.federation().map_or(0, |it| it.epoch().number);
        let differs = primaries::epochs(cx, membership, state).iter().any(|it| it.1 != own);
        if !self.federation.is_settling(cx.now(), differs) {
            findings.extend(primaries::finding(cx, membership));
        }
        findings
    }

    /// The health of the servers.
    pub(super) const fn autopilot(&self) -> &Autopilot {
        &self.autopilot
    }

    /// The duties for access control.
    pub(super) const fn acl_mut(&mut self) -> &mut AclDuties {
        &mut self.acl
    }

    /// The timers of sessions.
    pub(super) const fn expiry(&self) -> &Expiry {
        &self.expiry
    }

    /// The timers of sessions, for a renewal.
    pub(super) const fn expiry_mut(&mut self) -> &mut Expiry {
        &mut self.expiry
    }

    /// Checks the health of the servers, and promotes or removes one if necessary.
    fn run_autopilot(&mut self, leader: &mut LeaderContext<'_>) {
        let now = leader.cx.now();
        let mut servers = operator::observe_servers(leader.cx, leader.consensus);
        add_pool_view(&mut servers, leader.membership);
        let (_, row) = leader.replica.view().all().autopilot();
        let settings = row.map_or_else(|| &leader.cx.config().autopilot, |it| &it.settings);
        let last = leader.consensus.raft().last();
        // Between two checks, a change may have waited for another one.
        let decision = self.autopilot.check(now, settings, last, &servers);
        match decision.or_else(|| self.autopilot.decide(now, settings, &servers)) {
            Some(Decision::Promote(id)) => leader.ask(id, Checkup::Promotion(id)),
            Some(Decision::Remove(id)) => leader.remove_dead(id),
            None => {}
        }
    }
}

/// Adds what gossip says about the servers. The directory lacks those that this leader has never reached.
fn add_pool_view(servers: &mut [ServerObservation], membership: &Membership) {
    for member in membership.lan().members() {
        if let Some(server) = servers.iter_mut().find(|it| it.id == member.id.into())
            && let Some(tags) = ServerTags::of(member)
        {
            let is_expected = matches!(member.status, Status::Alive | Status::Failed);
            server.alive |= member.status == Status::Alive;
            server.may_return |= is_expected && !tags.leaving;
        }
    }
}

/// How long a server may take to describe itself.
pub(super) const REPLY_MAX: Duration = Duration::from_secs(5);
