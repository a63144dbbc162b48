//! The calls about access control.

use tribune_api::acl::{Mode, Settings};
use tribune_base::secret::Digest;
use tribune_base::time::Duration;
use tribune_gossip::{Member, Status};

use super::Agent;
use crate::pending::{PendingRead, RequestId, ServerRequest};

impl Agent {
    /// Restarts a request once this agent knows what its token permits.
    pub(super) fn confirm(
        &mut self,
        id: RequestId,
        token: Option<Digest>,
        wait_max: Option<Duration>,
    ) {
        if self.server.is_none() {
            return self.tokens.resolve(&mut self.cx, id, token);
        }
        let confirmation = PendingRead::confirmation(&self.cx, wait_max);
        self.start(id, ServerRequest::Read(confirmation));
    }

    /// Applies the settings of a new configuration.
    pub(super) fn reload_acl(&mut self, id: RequestId, mut new: Settings) {
        let old = self.cx.acl().clone();
        new.set_tokens.clone_from(&old.set_tokens);
        new.set_tokens.retain(|it, _| old.tokens.get(it) == new.tokens.get(it));
        let servers_have_acl =
            || self.members().any(|it| it.status != Status::Left && announces_acl(it));
        if self.server.is_none() && !new.is_on() && servers_have_acl() {
            new.mode = Mode::Enforcing;
        }
        if new != old {
            *self.cx.acl_mut() = new;
            self.local.on_tokens_changed(&self.cx);
            if let Some(server) = &mut self.server {
                server.on_acl_settings(&mut self.cx, &mut self.membership, old.mode);
            }
        }
        self.cx.reply(id, ());
    }
}

/// Whether a member is a server with access control.
pub(super) fn announces_acl(member: &Member) -> bool {
    member.tags.get("acls").is_some_and(|it| &**it == "1")
}
