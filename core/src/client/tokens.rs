//! What a client agent knows about tokens. It needs their rules only for the endpoints that it answers itself.

use std::collections::BTreeMap;

use tribune_acl::Caller;
use tribune_api::acl::internal::TokenRules;
use tribune_api::acl::{DownPolicy, Mode};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::cbor;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant, WallTime};

use crate::cx::Cx;
use crate::pending::{Pending, RequestId};
use crate::reply::Restart;
use crate::rpc::calls::{Origin, Target};
use crate::rpc::{Call, Forward, Recipient, Request};

/// The last answers of the servers. An unknown token is not remembered, so a new one works at once.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    /// By token. `None` is the anonymous one.
    known: BTreeMap<Option<Digest>, Known>,
    /// Whether the servers enforced the rules in their last answer.
    is_enforced: Option<bool>,
    /// Invariant: the sum of all [`Known::len`].
    len: usize,
}

#[derive(Debug)]
struct Known {
    caller: Caller,
    /// When the question was sent.
    asked: Instant,
    expires: Option<WallTime>,
    /// An estimate of the memory for its permissions, in bytes.
    len: usize,
}

/// A question to the servers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Question {
    pub(crate) client: RequestId,
    token: Option<Digest>,
    asked: Instant,
}

impl Tokens {
    /// Tells a request who its caller is.
    pub(crate) fn resolve(&self, cx: &mut Cx, client: RequestId, token: Option<Digest>) {
        let asked = cx.now();
        if let Some(known) = self.known.get(&token).filter(|it| asked < it.asked + VALID) {
            return reply(cx, client, Ok(known.caller.clone()));
        }
        let fallback = self.fallback(cx, token);
        if !cx.directory.knows_own_server() {
            return reply(cx, client, fallback.ok_or(Error::NoServers));
        }
        let request = Request::Http(TokenRules::request(&cx.config().name, token));
        let call = Call::Forward(Forward { request, recipient: Recipient::AnyServer });
        let deadline =
            asked + if fallback.is_some() { FALLBACK_AFTER } else { cx.config().hold_max };
        cx.pending.wait(client, Pending::Forwarded, Instant::NEVER);
        cx.call(
            call,
            Target::AnyServer,
            Origin::Token(Question { client, token, asked }),
            deadline,
        );
    }

    /// A server has answered, or the call has failed.
    pub(crate) fn on_response(
        &mut self,
        cx: &mut Cx,
        question: Question,
        response: Result<Response, Error>,
    ) {
        let asked = question.asked;
        let caller = match response {
            Ok(Response { status: 200, body, .. })
                if let Ok(rules) = cbor::decode::<TokenRules>(&body) =>
            {
                if rules.is_provisional {
                    let cached =
                        self.fallback(cx, question.token).map(|it| Restart::Resolved(it.into()));
                    if cx.pending.take(question.client).is_some() {
                        cx.reply(
                            question.client,
                            cached.unwrap_or_else(|| Restart::Provisional(rules.caller().into())),
                        );
                    }
                    return;
                }
                self.is_enforced = Some(!rules.is_permissive);
                let (caller, expires, len) = (rules.caller(), rules.expires, 2 * body.len());
                Ok(self.remember(cx, question.token, Known { caller, asked, expires, len }))
            }
            Ok(it) if it.status == Error::NoAcl.status() => {
                self.is_enforced = Some(false);
                let known = Known { caller: Caller::UNRESTRICTED, asked, expires: None, len: 0 };
                Ok(self.remember(cx, question.token, known))
            }
            Ok(it) if it.status == Error::UnknownToken.status() => {
                self.forget(question.token);
                Err(Error::UnknownToken)
            }
            // A server that limits requests is not down. Otherwise a flood would revive a deleted token.
            Ok(_) | Err(Error::Overloaded) => Err(Error::Overloaded),
            Err(error) => self.fallback(cx, question.token).ok_or(error),
        };
        if cx.pending.take(question.client).is_some() {
            reply(cx, question.client, caller);
        }
    }

    /// The oldest answers give way, if there are too many or their rules are too large.
    fn remember(&mut self, cx: &Cx, token: Option<Digest>, known: Known) -> Caller {
        let (caller, len_max) = (known.caller.clone(), cx.config().context.state_max / 4);
        self.forget(token);
        self.len += known.len;
        while (KNOWN_MAX <= self.known.len() || len_max.max(LEN_MIN) < self.len)
            && let Some((&oldest, _)) = self.known.iter().min_by_key(|it| it.1.asked)
        {
            self.forget(oldest);
        }
        self.known.insert(token, known);
        caller
    }

    fn forget(&mut self, token: Option<Digest>) {
        self.len -= self.known.remove(&token).map_or(0, |it| it.len);
    }

    /// The caller while no server answers.
    fn fallback(&self, cx: &Cx, token: Option<Digest>) -> Option<Caller> {
        let settings = cx.acl();
        let is_enforced = self.is_enforced.unwrap_or(settings.mode == Mode::Enforcing);
        match settings.down_policy {
            _ if !is_enforced => Some(Caller::UNRESTRICTED),
            DownPolicy::Allow => Some(Caller::UNRESTRICTED),
            DownPolicy::Deny => None,
            DownPolicy::ExtendCache => {
                let known = self
                    .known
                    .get(&token)
                    .filter(|it| it.expires.is_none_or(|at| cx.wall() < at))?;
                Some(known.caller.strict().unwrap_or_else(|| known.caller.clone()))
                    .filter(|it| it.accessor.is_some())
            }
        }
    }
}

fn reply(cx: &mut Cx, client: RequestId, caller: Result<Caller, Error>) {
    let caller = caller.map_err(|error| {
        let error = cx.cause(error);
        if matches!(error, Error::NoServers | Error::NoClusterLeader) {
            Error::Unverified(error.into())
        } else {
            error
        }
    });
    cx.finish(client, caller.map(|it| Restart::Resolved(it.into())));
}

/// How long an answer is used. A revocation takes effect within a second.
const VALID: Duration = Duration::from_millis(900);

/// How long a request waits for the servers if the down policy has an answer for it.
const FALLBACK_AFTER: Duration = Duration::from_secs(2);

const KNOWN_MAX: usize = 4_096;

/// The rules of all tokens may take a quarter of the quota that a server would have here, or at least this.
const LEN_MIN: usize = 4 << 20;
