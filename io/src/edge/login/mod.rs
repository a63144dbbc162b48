//! Verifies the credential of a login. [`tribune_api::login`] decides everything else.

mod key_set;
mod kubernetes;
mod oidc;
mod request;
mod signature;
pub(super) mod verifier;

use tracing::warn;
use tribune_api::acl::Server;
use tribune_api::error::Error;
use tribune_api::login::oidc::Step;
use tribune_api::login::{Claims, Login};
use tribune_base::id::Index;
use tribune_core::{Call, Reply, Tracking};

use self::request::VerifyError;
pub use self::signature::{Jwt, PublicKey};
use crate::handle::AgentHandle;

/// Verifies a login and commits its token. Records the outcome in the audit log.
pub(crate) async fn answer(
    agent: &AgentHandle,
    login: &Login,
    tracking: Option<Tracking>,
) -> Result<Reply, Error> {
    let (verifier, method) = (&agent.shared().edge.logins, login.request.method.as_str());
    let claims = match login.oidc() {
        None => verifier.verify(&login.config, &login.request.bearer.0).await,
        Some(Step::Exchange(exchange)) => verifier.exchange(exchange).await,
        Some(Step::Authorize(authorization)) => match verifier.authorize(authorization).await {
            Ok(response) => return Ok(Reply::Answer(response.into())),
            Err(reason) => Err(VerifyError::Issuer(reason)),
        },
    };
    let person = claims.as_ref().ok().and_then(Claims::person).cloned().unwrap_or_default();
    let fields = claims.as_ref().map(Claims::to_string).unwrap_or_default();
    let prepared = match claims {
        Ok(claims) => {
            agent.observer().lock().journal.on_login(agent.now(), method, None);
            let view = agent.view();
            let (state, context, now) = (&view.snapshot, &*view.context, view.wall(agent.now()));
            let mut draw = || agent.new_id();
            let new_id: &mut dyn FnMut() -> _ = match tracking {
                Some(it) => &mut it.ids(draw),
                None => &mut draw,
            };
            Server { state, context, now, reset: Index(0), new_id }.finish_login(login, &claims)
        }
        Err(VerifyError::Invalid(reason)) => Err(Error::Denied(reason)),
        Err(VerifyError::Issuer(reason)) => {
            agent.observer().lock().journal.on_login(agent.now(), method, Some(&reason));
            if verifier.throttle.is_due(&format!("{} {reason}", method.to_ascii_lowercase())) {
                warn!(method, reason, "logins fail, because the issuer has no usable answer");
            }
            let server = &agent.view().context.node;
            Err(Error::Refused(format!(
                "The issuer has no usable answer; the log of the server {server} says why"
            )))
        }
    };
    let (decision, accessor) = match &prepared {
        Ok((_, accessor)) => ("allowed".to_owned(), accessor.to_string()),
        Err(error) => (error.to_string(), String::new()),
    };
    let details = [
        ("auth_method", method),
        ("remote_addr", &login.address.map(|it| it.to_string()).unwrap_or_default()),
        ("user", &person.name),
        ("subject", &person.subject),
        ("claims", &fields),
        ("accessor_id", &accessor),
        ("decision", &decision),
    ];
    agent.protection().audit.event("LoginEvent", &details);
    let call = Call::Write(prepared?.0);
    agent.submit(if let Some(it) = tracking { it.attach(call) } else { call }).await
}

#[cfg(test)]
mod tests;
