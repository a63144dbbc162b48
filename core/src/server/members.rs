//! The server's part in the pool of its datacenter.

use std::net::SocketAddr;

use tribune_api::diagnosis::{Finding, Severity};
use tribune_api::keyring::KeyringResult;
use tribune_base::id::ServerId;
use tribune_base::secret::Digest;
use tribune_gossip::{Change, Member, MemberEvent, Status};

use super::discovery::{self, Condition, Discovery};
use super::leadership::{Leadership, REPLY_MAX, stop_if_replaced};
use super::{Server, moves};
use crate::common::generation::{
    contested_recovery, incomplete_recovery, read_only_side, separate_recoveries,
};
use crate::common::local::LocalSync;
use crate::common::membership::Membership;
use crate::common::membership::claims::needs_confirmation;
use crate::common::problems::TokenStatus;
use crate::contract::event::Event;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{Call, ServerIdentity};
use crate::wire::server_tags::ServerTags;

impl Server {
    /// Announces in the member tags what has changed about this server.
    pub(crate) fn announce(&mut self, cx: &mut Cx, membership: &mut Membership, is_leaving: bool) {
        if let Some(event) = cx.formats.follow(self.replica.view().format()) {
            cx.event(Event::Format(event));
        }
        self.is_review_due |= self.discovery.share_configuration(cx, membership, &self.consensus);
        let condition = Condition {
            leaving: is_leaving,
            lagging: self.writes.is_lagging(cx.now(), &self.replica),
            halt: self.halt.tag(),
            survived_at: self.generations.survived_at(self.consensus.cluster()),
            contested: self.generations.contested().last().copied(),
            recovery: self.split.recovery(&self.consensus),
            stances: self.split.stances(&self.consensus),
        };
        self.discovery.announce(cx, membership, &self.consensus, condition);
        self.primaries.announce(cx, membership, self.replica.view());
        membership.follow_retirements(cx, self.replica.view());
    }

    /// Whether this server should join the pool again: it has no cluster yet, or a member of its Raft
    /// configuration is missing.
    pub(crate) fn misses_servers(&self, cx: &Cx) -> bool {
        self.consensus.cluster().is_none()
            || discovery::missing_servers(cx, &self.consensus).next().is_some()
    }

    /// A member of this datacenter has changed.
    pub(crate) fn on_member(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        event: &MemberEvent,
    ) {
        let id = ServerId::from(event.member.id);
        self.failure_reports.on_member(&event.member);
        self.is_review_due |= self.consensus.cluster().is_none();
        match event.change {
            Change::Join | Change::Update if needs_confirmation(cx, &event.member) => {}
            Change::Join | Change::Update => self.discover(cx, membership, &event.member),
            Change::Failed => cx.directory.mark_failed(cx.now(), id),
            Change::Leave | Change::Reap => {
                cx.directory.remove(id);
                if let Some(leadership) = &mut self.leadership {
                    leadership.on_server_gone(id);
                }
            }
        }
        self.lead(cx, membership, |it, leader| it.on_member(leader, &event.member, event.change));
    }

    /// A member of the WAN pool has changed.
    pub(crate) fn on_wan_member(&mut self, cx: &mut Cx, membership: &mut Membership) {
        self.lead(cx, membership, |it, leader| it.on_wan_member(leader));
    }

    /// Another server has confirmed what gossip says about it.
    pub(crate) fn on_server_confirmed(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        member: &Member,
    ) {
        self.discover(cx, membership, member);
        self.lead(cx, membership, |it, leader| it.on_member(leader, member, Change::Update));
    }

    /// The pool has refused another agent under this name. That may be a replaced server, to which other members have
    /// granted the name while its successor was down.
    pub(crate) fn on_namesake(&self, cx: &mut Cx, name: &str, address: SocketAddr) {
        let is_server =
            name == cx.config().name || cx.directory.own_servers().any(|it| it.1.name() == name);
        if self.consensus.leads() && is_server {
            let deadline = cx.now() + REPLY_MAX;
            cx.call(Call::Identify, Target::Address(address), Origin::Namesake, deadline);
        }
    }

    /// That agent is a server, and has described itself.
    pub(super) fn on_namesake_identity(
        &self,
        cx: &mut Cx,
        membership: &Membership,
        ServerIdentity { name, id, addr, tags, .. }: ServerIdentity,
    ) {
        if let Some(holder) = membership.lan().member(&name)
            && self.leadership.is_some()
        {
            let namesake = Member { id, addr, tags, ..holder.clone() };
            stop_if_replaced(cx, self.raft(), self.replica.view(), &namesake);
        }
    }

    /// A member is alive, and may be a server.
    fn discover(&mut self, cx: &mut Cx, membership: &mut Membership, member: &Member) {
        let successor = moves::successor(self.raft(), self.replica.view(), member);
        if let Some(id) = successor.and_then(|it| it.id).filter(|_| self.is_recent(cx)) {
            // The pool has given the name away, because its holder has not answered.
            cx.directory.mark_failed(cx.now(), id.into());
            self.is_review_due = true;
        } else if Discovery::on_member(cx, &self.consensus, member) {
            let format = self.replica.view().format();
            if ServerTags::of(member).is_some_and(|it| it.format < format) {
                cx.event(Event::OutdatedServer { name: member.name.to_string(), format });
            }
            self.is_review_due = true;
        }
        membership.on_servers_changed(cx.now());
    }

    /// Decides about the servers in the directory, which has all news of the pool. Returns whether that was due.
    pub(crate) fn review_servers(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        local: &mut LocalSync,
    ) -> bool {
        let is_due = std::mem::take(&mut self.is_review_due);
        if is_due {
            self.compare_generations(cx, local);
            self.moves.check(cx, self.consensus.raft());
            self.bootstrap.look_for_logs(cx, membership, &self.consensus);
            self.bootstrap.propose(cx, &mut self.consensus);
            self.lead(cx, membership, Leadership::update_configuration);
        }
        is_due
    }

    /// The shell has executed an operation on a keyring, or has failed.
    pub(crate) fn on_keyring_executed(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        (pool, id): (PoolKind, u64),
        outcome: KeyringResult,
    ) {
        if self.contact.awaits(id) {
            return self.contact.on_executed(cx, (membership, &self.consensus), id, outcome);
        }
        // Only a list returns keys.
        if outcome.as_ref().is_ok_and(Vec::is_empty) {
            self.contact.on_keys_changed(cx.now());
        }
        membership.on_keyring_executed(cx.now(), pool, id, outcome);
    }

    /// The problems that only the components of this server know.
    pub(crate) fn findings(&self, cx: &Cx, membership: &Membership) -> Vec<Finding> {
        let mut findings = self.moves.findings(cx);
        let recovery = self.recovery_finding(cx, membership);
        if self.consensus.is_read_only() && !self.raft().is_halted() {
            findings.push(read_only_side(&cx.config().name, recovery));
        } else {
            findings.extend(recovery);
        }
        findings.extend(
            self.halt
                .finding(cx, &self.consensus)
                .or_else(|| self.contact.finding(cx, &self.consensus)),
        );
        findings.extend(self.bootstrap.finding(cx));
        findings.extend(self.comparisons.finding(cx));
        findings.extend(self.voting_replica(cx));
        if let Some(leadership) = &self.leadership {
            findings.extend(leadership.findings(cx, membership, self.replica.view()));
            findings.extend(self.refused_servers(cx));
        }
        findings
    }

    /// That a server is alive which refuses the calls of this one because of a recovery. Only gossip shows that.
    fn recovery_finding(&self, cx: &Cx, membership: &Membership) -> Option<Finding> {
        let (own, recoveries) = (
            &self.raft().configuration().clusters,
            self.consensus.recoveries().filter(|_| !self.raft().is_halted())?,
        );
        let (node, is_recovering) = (&cx.config().name, self.raft().is_recovering());
        for member in membership.lan().members().filter(|it| it.status == Status::Alive) {
            let Some(tags) = ServerTags::of(member).filter(|it| it.origin == cx.origin) else {
                continue;
            };
            if is_recovering && self.consensus.is_behind_recovery(member.id.into(), &tags) {
                return Some(incomplete_recovery(node, &member.name));
            }
            if tags.halt.is_some() {
                continue;
            }
            if tags
                .cluster
                .is_some_and(|it| self.generations.contested().contains(&it) && !own.contains(&it))
            {
                return Some(contested_recovery(&member.name, node));
            }
            if tags.contested.is_some_and(|it| own.contains(&it))
                && tags.cluster != own.last().copied()
            {
                return Some(contested_recovery(node, &member.name));
            }
            // Its cluster is neither an earlier nor a later generation of this one.
            if tags.cluster.is_some_and(|it| !own.contains(&it))
                && tags.recoveries.map_or(is_recovering, |it| it <= recoveries)
            {
                return Some(separate_recoveries(node, &member.name));
            }
        }
        None
    }

    /// That this server has got its vote before it was a read replica, or from a leader of an earlier release.
    fn voting_replica(&self, cx: &Cx) -> Option<Finding> {
        if !cx.is_read_replica || !self.raft().configuration().is_voter(self.raft().id()) {
            return None;
        }
        let node = &cx.config().name;
        let problem =
            format!("{node} has the setting read_replica, but keeps the vote that it had.");
        let advice = "If it is to vote, remove that setting. Otherwise use `tribune operator raft remove-peer`: a \
                      minute later, the leader adds it again without a vote.";
        Some(Severity::Warning.finding("replica_votes", node, problem, advice))
    }

    /// The servers that this leader does not add, because they cannot apply its log.
    fn refused_servers(&self, cx: &Cx) -> Vec<Finding> {
        let (format, mut findings) = (self.replica.view().format(), Vec::new());
        for (id, server) in cx.directory.own_servers() {
            let (name, supported) = (server.name(), server.tags().format);
            if server.is_alive() && supported < format && !self.raft().configuration().is_member(id)
            {
                let problem = format!(
                    "The leader does not add {name}: the data has format {format}, and {name} supports only format \
                     {supported}."
                );
                let advice = "Upgrade that server, raise or remove its max_format, and restart it.";
                findings.push(Severity::Warning.finding("server_refused", name, problem, advice));
            }
        }
        findings
    }

    /// What a recent state shows about a token.
    pub(crate) fn token_status(&self, cx: &Cx, token: Digest) -> TokenStatus {
        if !self.is_recent(cx) || !self.replica.view().has_acl() {
            return TokenStatus::Unknown;
        }
        self.replica
            .caller(cx, Some(token))
            .map_or(TokenStatus::Ended, |it| TokenStatus::Valid(it.permissions))
    }
}
