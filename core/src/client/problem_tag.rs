//! The member tag with which a client agent tells the servers to ask for its [problems](crate::common::problems).

use std::collections::BTreeSet;

use tribune_api::diagnosis::PROBLEMS_TAG;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_local::LocalServices;

use crate::common::membership::Membership;
use crate::common::problems::{TokenStatus, flaw, own_tokens};
use crate::cx::Cx;

#[derive(Debug, Default)]
pub(crate) struct ProblemTag {
    /// While the tag is set: when to show it to a server again.
    repeat_at: Option<Instant>,
}

impl ProblemTag {
    /// Sets or removes the tag of this client agent.
    pub(crate) fn announce(
        &mut self,
        cx: &Cx,
        membership: &mut Membership,
        local: &LocalServices,
        status: impl Fn(Digest) -> TokenStatus,
    ) {
        let has_any = local.refusals().len() != 0
            || local.engine_error().is_some()
            || own_tokens(cx).any(|it| flaw(it.0, status(it.1)).is_some());
        let members = u32::try_from(membership.lan().live_count()).unwrap_or(u32::MAX);
        let next = || cx.now() + REPEAT_MIN.max(REPEAT_PER_MEMBER * members);
        if self.repeat_at.is_some() != has_any {
            self.repeat_at = has_any.then(next);
            membership.set_state_tags(
                cx.now(),
                has_any.then(|| (PROBLEMS_TAG.to_owned(), "1".to_owned())).into_iter().collect(),
            );
        } else if self.repeat_at.is_some_and(|it| it <= cx.now()) {
            // Servers that restart together forget their members, until an exchange happens to reach one of them.
            self.repeat_at = Some(next());
            let server = cx.directory.pick(cx.now(), &BTreeSet::new());
            let address = server.and_then(|it| it.1.parse().ok());
            membership.join_members(cx.now(), address.into_iter().collect());
        }
    }
}

/// The pause between two exchanges for the tag. A whole fleet causes at most two in a second.
const REPEAT_MIN: Duration = Duration::from_secs(30);

const REPEAT_PER_MEMBER: Duration = Duration::from_millis(500);
