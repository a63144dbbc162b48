//! Whether a page that has pointed its own name at this agent (DNS rebinding) would gain anything. It has no token, so it
//! gets only what the agent permits without one.

use tribune_acl::{Caller, Resource};
use tribune_api::acl::{AgentToken, Mode};
use tribune_api::error::Error;
use tribune_api::http::Request;
use tribune_base::time::Instant;
use tribune_state::acl::ANONYMOUS_SECRET;

use crate::contract::call::Call;
use crate::contract::reply::{Reply, Restart};
use crate::view::View;

/// What an agent permits to a request under a foreign name.
#[derive(Debug)]
pub enum Exposure {
    /// Whether it may get something without a secret.
    Known(bool),
    /// Only a server knows. Submit the call, and pass its result to [`Exposure::of_reply`].
    Ask(Box<Call>),
}

impl Exposure {
    /// Decides from the view of an agent.
    pub fn of(request: &Request<'_>, view: &View, now: Instant) -> Self {
        let settings = &view.context.acl;
        if settings.mode != Mode::Enforcing {
            return Self::Known(true);
        }
        let token = match &request.token {
            Some(token) if token.digest() != ANONYMOUS_SECRET.digest() => {
                return Self::Known(false);
            }
            Some(_) => None,
            None => settings.token(&[AgentToken::Default]).map(|it| it.digest),
        };
        if view.is_server {
            Self::Known(view.caller(token, now).is_some_and(|it| has_permission(&it)))
        } else {
            Self::Ask(Box::new(Call::Confirm(token)))
        }
    }

    /// Whether the request may get something. If the servers cannot describe its caller, they do not serve it either.
    pub fn of_reply(reply: &Result<Reply, Error>) -> bool {
        matches!(reply, Ok(Reply::Restart(Restart::Resolved(caller) | Restart::Provisional(caller))) if has_permission(caller))
    }
}

fn has_permission(caller: &Caller) -> bool {
    Resource::ALL.iter().any(|it| !caller.permissions.reads_no(it.1))
}
