//! The calls about access control.

use tribune_api::acl::{Mode, Settings};
use tribune_base::secret::Digest;
use tribune_base::time::Duration;
use tribune_gossip::{Member, Status};

use super::Agent;
use super::role::Role;
use crate::contract::event::Event;
use crate::cx::pending::{PendingRead, ServerRequest};
use crate::view::render::RequestId;
use crate::wire::setting_tags::{CLOSED, ENFORCING, MODE_TAG, PERMISSIVE, Setting};

impl Agent {
    /// Restarts a request once this agent knows what its token permits.
    pub(super) fn confirm(
        &mut self,
        id: RequestId,
        token: Option<Digest>,
        wait_max: Option<Duration>,
    ) {
        if let Role::Client(client) = &mut self.role {
            return client.tokens.resolve(&mut self.cx, id, token);
        }
        let confirmation = PendingRead::confirmation(&self.cx, wait_max);
        self.start_request(id, ServerRequest::Read(confirmation));
    }

    /// Applies the settings of a new configuration.
    pub(super) fn reload_acl(&mut self, id: RequestId, mut new: Settings) {
        let old = self.cx.acl();
        new.set_tokens.clone_from(&old.set_tokens);
        new.set_tokens.retain(|it, _| old.tokens.get(it) == new.tokens.get(it));
        // Unconfirmed tags may keep access control on, but must not turn it on.
        let follows = old.is_on() || !self.cx.security().proves_roles();
        self.members()
            .filter(|it| follows && it.status != Status::Left)
            .for_each(|it| self.follow(it, &mut new));
        self.set_acl(new);
        self.cx.reply(id, ());
    }

    /// A member is alive. An incomplete configuration must not leave this agent open while its servers are not.
    pub(super) fn on_member_alive(&mut self, member: &Member) {
        let Some(mode) = member.tags.get(MODE_TAG) else { return };
        let mut settings = self.cx.acl().clone();
        self.follow(member, &mut settings);
        self.set_acl(settings);
        self.local.set_permissive(&**mode == PERMISSIVE);
    }

    /// Whether the tags of a member would change the settings of this agent.
    pub(super) fn changes_acl(&self, member: &Member) -> bool {
        let mut settings = self.cx.acl().clone();
        self.follow(member, &mut settings);
        settings != *self.cx.acl()
    }

    /// Turns on access control as far as the tags of a server require.
    fn follow(&self, member: &Member, settings: &mut Settings) {
        let is_client = self.role.client().is_some();
        match member.tags.get(MODE_TAG).map(|it| &**it) {
            Some(CLOSED)
                if !settings.is_explicit && (is_client || settings.own_mode() == Mode::Off) =>
            {
                settings.close();
            }
            Some(_) if is_client && !settings.is_on() => settings.mode = Mode::Enforcing,
            _ => {}
        }
    }

    /// One server's configuration must not open the data of all. So a server relaxes its mode only after the leader has
    /// stored that the voters agree.
    pub(super) fn follow_stored_mode(&mut self) {
        let own = self.cx.acl();
        if own.own_mode() != Mode::Enforcing
            && own.postponed_mode.is_some() != self.is_enforced_by_other_servers()
        {
            self.set_acl(own.clone());
        }
    }

    fn is_enforced_by_other_servers(&self) -> bool {
        let Some(server) = self.role.server() else { return false };
        let (raft, state) = (server.raft(), self.news.access(server));
        if !state.has_acl() && state.founded().is_none() {
            // A new server can forward writes before it has the state.
            let mut others = self.cx.directory.own_servers().filter(|it| it.0 != raft.id());
            return others.any(|it| it.1.tags().settings.get(Setting::AclMode) == Some(ENFORCING));
        }
        state.acl_status().settings.is_enforced
            && raft.configuration().voters.keys().any(|it| *it != raft.id())
    }

    fn set_acl(&mut self, mut new: Settings) {
        new.follow_datacenter(self.is_enforced_by_other_servers());
        if new == *self.cx.acl() {
            return;
        }
        if new.postponed_mode.is_some() && self.cx.acl().postponed_mode.is_none() {
            self.cx.event(Event::AclModePostponed);
        }
        if new.is_closed() && !new.is_explicit && !self.cx.acl().is_closed() {
            self.cx.event(Event::AclAdopted);
        }
        if let Role::Client(client) = &mut self.role
            && new.is_on()
            && !self.cx.acl().is_on()
        {
            self.cx.event(Event::TokenChanged(None));
            client.saved_cache.allow_saves();
        }
        *self.cx.acl_mut() = new;
        self.backlog.outdate();
        self.local.on_tokens_changed(&self.cx);
        if let Role::Server(server) = &mut self.role {
            self.local.set_permissive(self.cx.acl().mode == Mode::Permissive);
            server.on_acl_settings(&mut self.cx, &mut self.membership);
        }
    }
}
