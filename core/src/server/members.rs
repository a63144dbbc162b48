//! The server's part in the pool of its datacenter.

use tribune_api::diagnosis::Finding;
use tribune_api::keyring::KeyringResult;
use tribune_base::id::ServerId;
use tribune_base::secret::Digest;
use tribune_gossip::{Change, Member, MemberEvent};

use super::Server;
use super::discovery::{self, Discovery};
use super::leadership::Leadership;
use crate::cx::Cx;
use crate::event::Event;
use crate::membership::claims::needs_confirmation;
use crate::membership::{Membership, ServerTags};
use crate::pool_kind::PoolKind;
use crate::problems::TokenStatus;

impl Server {
    /// Announces in the member tags what has changed about this server.
    pub(crate) fn announce(&mut self, cx: &mut Cx, membership: &mut Membership, is_leaving: bool) {
        if let Some(event) = cx.formats.follow(self.replica.view().format()) {
            cx.event(Event::Format(event));
        }
        self.discovery.announce(cx, membership, &self.consensus, is_leaving);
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
        self.is_comparison_due |= self.consensus.cluster().is_none();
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

    /// A member is alive, and may be a server.
    fn discover(&mut self, cx: &mut Cx, membership: &mut Membership, member: &Member) {
        if Discovery::on_member(cx, &self.consensus, member) {
            let format = self.replica.view().format();
            if ServerTags::of(member).is_some_and(|it| it.format < format) {
                cx.event(Event::OutdatedServer { name: member.name.to_string(), format });
            }
            self.is_comparison_due = true;
        }
        membership.on_servers_changed(cx.now());
    }

    /// Decides about the servers in the directory, which has all news of the pool. Returns whether that was due.
    pub(crate) fn compare_servers(&mut self, cx: &mut Cx, membership: &mut Membership) -> bool {
        let is_due = std::mem::take(&mut self.is_comparison_due);
        if is_due {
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
    pub(crate) fn findings(&self, cx: &Cx) -> impl Iterator<Item = Finding> {
        let own = [self.contact.finding(cx, &self.consensus), self.bootstrap.finding(cx)];
        own.into_iter().flatten().chain(self.leadership.iter().flat_map(|it| it.findings(cx)))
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
