//! What a client agent knows about tokens. It needs their rules for the endpoints that it answers itself, and to learn
//! when it must no longer repeat their earlier answers. `watch` keeps that knowledge current.
//!
//! These endpoints wait for the servers for two seconds, or for 0.2 seconds once all of them have failed.

mod watch;

use std::collections::{BTreeMap, BTreeSet};

use tribune_acl::Caller;
use tribune_api::acl::internal::TokenRules;
use tribune_api::acl::{DownPolicy, Mode};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::cbor;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant, WallTime};

use self::watch::Watch;
use crate::contract::event::Event;
use crate::contract::reply::Restart;
use crate::contract::saved_cache::SavedToken;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Question, Target};
use crate::cx::pending::Pending;
use crate::view::render::RequestId;
use crate::wire::rpc::{Call, Forward, KNOWN_MAX, Recipient, Request};

/// The last answers of the servers. An unknown token is not remembered, so a new one works at once.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    /// By token. `None` is the anonymous one.
    known: BTreeMap<Option<Digest>, Known>,
    /// Whether the servers enforced the rules in their last answer.
    is_enforced: Option<bool>,
    /// Invariant: the sum of all [`Known::len`].
    len: usize,
    watch: Watch,
    /// The tokens that have ended or got other permissions since [`Self::take_changed`].
    changed: BTreeSet<Option<Digest>>,
    /// The last result of [`Self::next_fallback`].
    last_fallback: Instant,
}

#[derive(Debug)]
struct Known {
    caller: Caller,
    /// When the question was sent.
    asked: Instant,
    expires: Option<WallTime>,
    version: u64,
    /// An estimate of the memory for its permissions, in bytes.
    len: usize,
}

impl Tokens {
    /// Tells a request who its caller is.
    pub(crate) fn resolve(&mut self, cx: &mut Cx, client: RequestId, token: Option<Digest>) {
        let asked = cx.now();
        if let Some(known) = self.known.get(&token).filter(|it| asked < it.asked + VALID) {
            return reply(cx, client, Ok(resolved(known.caller.clone())));
        }
        let fallback = self.fallback(cx, token);
        if !cx.directory.knows_own_server() {
            return reply(cx, client, fallback.map(resolved).ok_or(Error::NoServers));
        }
        let deadline =
            if fallback.is_some() { self.next_fallback(cx) } else { asked + cx.config().hold_max };
        cx.pending.wait(client, Pending::Forwarded, Instant::NEVER);
        Question { client: Some(client), token, asked }.send(cx, Target::AnyServer, deadline);
    }

    /// When a new request gets the answer of the down policy. Requests get it in the order of their arrival.
    fn next_fallback(&mut self, cx: &Cx) -> Instant {
        let latest = cx.now() + FALLBACK_AFTER;
        self.last_fallback = if cx.directory.are_all_silent() {
            let in_turn = self.last_fallback + Duration::from_millis(1);
            in_turn.clamp(cx.now() + FALLBACK_IF_CUT_OFF, latest)
        } else {
            latest
        };
        self.last_fallback
    }

    /// A server has answered, or the call has failed.
    pub(crate) fn on_response(
        &mut self,
        cx: &mut Cx,
        question: Question,
        response: Result<Response, Error>,
    ) {
        let Question { client, token, asked } = question;
        let result = response.and_then(|it| self.learn(cx, token, asked, &it));
        let Some(client) = client else { return self.watch.on_answer(cx, token, &result) };
        let result = match result {
            // A server that limits requests is not down. Otherwise a flood would revive a deleted token.
            Ok(Restart::Resolved(_)) | Err(Error::UnknownToken | Error::Overloaded) => result,
            unconfirmed => self.fallback(cx, token).map_or(unconfirmed, |it| Ok(resolved(it))),
        };
        if cx.pending.take(client).is_some() {
            reply(cx, client, result);
        }
    }

    /// Records the answer to a question that was sent at `asked`, unless it is provisional.
    fn learn(
        &mut self,
        cx: &mut Cx,
        token: Option<Digest>,
        asked: Instant,
        response: &Response,
    ) -> Result<Restart, Error> {
        let known = match response.status {
            200 if let Ok(rules) = cbor::decode::<TokenRules>(&response.body) => {
                if rules.is_provisional {
                    return Ok(Restart::Provisional(rules.caller().into()));
                }
                self.is_enforced = Some(!rules.is_permissive);
                let TokenRules { expires, version, .. } = rules;
                Known {
                    caller: rules.caller(),
                    asked,
                    expires,
                    version,
                    len: 2 * response.body.len(),
                }
            }
            it if it == Error::NoAcl.status() => {
                self.is_enforced = Some(false);
                Known { caller: Caller::UNRESTRICTED, asked, expires: None, version: 0, len: 0 }
            }
            it if it == Error::UnknownToken.status() => {
                self.forget(cx, token);
                return Err(Error::UnknownToken);
            }
            _ => return Err(Error::Overloaded),
        };
        let caller = known.caller.clone();
        self.remember(cx, token, known);
        Ok(resolved(caller))
    }

    /// The oldest answers give way, if there are too many or their rules are too large.
    fn remember(&mut self, cx: &mut Cx, token: Option<Digest>, known: Known) {
        let (old, len_max) = (self.known.remove(&token), cx.config().context.state_max / 4);
        if old.as_ref().is_some_and(|it| it.caller != known.caller) {
            self.on_changed(cx, token);
        }
        self.watch.is_outdated |= old.as_ref().is_none_or(|it| it.version != known.version);
        self.len = self.len + known.len - old.map_or(0, |it| it.len);
        while (KNOWN_MAX <= self.known.len() || len_max.max(LEN_MIN) < self.len)
            && let Some((&oldest, _)) = self.known.iter().min_by_key(|it| it.1.asked)
        {
            self.forget(cx, oldest);
        }
        self.known.insert(token, known);
    }

    fn forget(&mut self, cx: &mut Cx, token: Option<Digest>) {
        self.len -= self.known.remove(&token).map_or(0, |it| it.len);
        self.on_changed(cx, token);
    }

    fn on_changed(&mut self, cx: &mut Cx, token: Option<Digest>) {
        self.changed.insert(token);
        cx.event(Event::TokenChanged(token));
    }

    pub(crate) fn take_changed(&mut self) -> BTreeSet<Option<Digest>> {
        std::mem::take(&mut self.changed)
    }

    /// The version of a token's permissions, if the servers have described it.
    pub(crate) fn version_of(&self, token: Option<Digest>) -> Option<u64> {
        self.known.get(&token).map(|it| it.version)
    }

    pub(crate) fn to_saved(&self) -> impl Iterator<Item = SavedToken> {
        let all = self.known.iter();
        all.map(|(token, it)| SavedToken {
            token: *token,
            version: it.version,
            expires: it.expires,
        })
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

impl Question {
    fn send(self, cx: &mut Cx, target: Target, deadline: Instant) {
        let request = Request::Http(TokenRules::request(&cx.config().name, self.token));
        let call = Call::Forward(Forward { request, recipient: Recipient::AnyServer });
        cx.call(call, target, Origin::Token(self), deadline);
    }
}

fn resolved(caller: Caller) -> Restart {
    Restart::Resolved(caller.into())
}

fn reply(cx: &mut Cx, client: RequestId, result: Result<Restart, Error>) {
    let result = result.map_err(|error| {
        let error = cx.cause(error);
        if matches!(error, Error::NoServers | Error::NoClusterLeader) {
            Error::Unverified(error.into())
        } else {
            error
        }
    });
    cx.finish(client, result);
}

/// How long an answer is used. A revocation takes effect within a second.
const VALID: Duration = Duration::from_millis(900);

/// How long a request waits for the servers if the down policy has an answer for it.
const FALLBACK_AFTER: Duration = Duration::from_secs(2);

/// The same if no server has answered its last call. One that is back can still refuse a deleted token.
const FALLBACK_IF_CUT_OFF: Duration = Duration::from_millis(200);

/// The rules of all tokens may take a quarter of the quota that a server would have here, or at least this.
const LEN_MIN: usize = 4 << 20;
