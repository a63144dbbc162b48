//! Keeps the remembered tokens current while there are servers, so that an outage revives none that was revoked.
//!
//! One call waits at a server with the versions of all these tokens. Its reply is only a hint, because that server may
//! lag. The agent then asks for the rules of each token in the reply, which the leader confirms.

use std::collections::{BTreeSet, VecDeque};

use tribune_api::error::Error;
use tribune_base::backoff::Backoff;
use tribune_base::bug;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, Instant};

use super::Tokens;
use crate::common::problems::{self, TokenStatus};
use crate::contract::reply::Restart;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Question, Target};
use crate::wire::rpc::{Call, KNOWN_MAX, Reply, Request, RpcError};
use crate::wire::subscription::HOLD;

/// The calls for which no request waits.
#[derive(Debug, Default)]
pub(super) struct Watch {
    /// Whether no call waits with the versions of all known tokens.
    pub(super) is_outdated: bool,
    /// The number of the last such call, and the earliest time for the next.
    sequence: u64,
    next_call: Instant,
    /// The tokens to ask for.
    queue: VecDeque<Option<Digest>>,
    /// Invariant: those, and the tokens of the open questions.
    unverified: BTreeSet<Option<Digest>>,
    /// The agent's own tokens that the servers did not know.
    refused: BTreeSet<Digest>,
    /// When to ask for the agent's own tokens, unless they are known.
    next_review: Instant,
    failures: u32,
    /// The end of the pause after the last failure.
    retry_at: Instant,
}

impl Tokens {
    /// Watches the token of a forwarded request, if the shell may repeat its answer in an outage.
    pub(crate) fn on_forward(&mut self, cx: &Cx, request: &Request) {
        let token = if let Request::Dns(it) = request {
            &it.token
        } else if let Request::Http(it) = request
            && tribune_api::cached::may_be_asked(&it.query)
        {
            &it.token
        } else {
            return;
        };
        if cx.acl().is_on() {
            self.add_to_watch(token.as_ref().map(Secret::digest));
        }
    }

    /// Asks the servers about a token, unless it is known.
    pub(crate) fn add_to_watch(&mut self, token: Option<Digest>) {
        if !self.known.contains_key(&token)
            && self.watch.queue.len() < KNOWN_MAX
            && self.watch.unverified.insert(token)
        {
            self.watch.queue.push_back(token);
        }
    }

    /// Makes the calls that are due. Call this after the inputs of a step.
    pub(crate) fn advance(&mut self, cx: &mut Cx) {
        let now = cx.now();
        if now < self.poll_timeout(cx) {
            return;
        }
        let Some((server, _)) = cx.directory.pick(now, &BTreeSet::new()) else {
            return self.on_outage(cx);
        };
        let Self { known, watch, .. } = self;
        let deadline = now + cx.config().hold_max;
        if watch.next_review <= now {
            watch.next_review = now + REVIEW_INTERVAL;
            let own = problems::own_tokens(cx).map(|it| it.1);
            let unknown: Vec<_> = own.filter(|it| !known.contains_key(&Some(*it))).collect();
            watch.refused.retain(|it| unknown.contains(it));
            unknown.into_iter().for_each(|it| watch.ask_first(Some(it)));
        }
        while watch.may_ask()
            && let Some(token) = watch.queue.pop_front()
        {
            Question { client: None, token, asked: now }.send(cx, Target::Server(server), deadline);
        }
        if watch.is_outdated && watch.next_call <= now {
            (watch.is_outdated, watch.next_call, watch.sequence) =
                (false, now + CALL_INTERVAL, watch.sequence + 1);
            if !known.is_empty() {
                let call = Call::WatchTokens(
                    known.iter().map(|(token, it)| (*token, it.version)).collect(),
                );
                cx.call(
                    call,
                    Target::Server(server),
                    Origin::TokenWatch(watch.sequence),
                    now + HOLD + REPLY_MAX,
                );
            }
        }
    }

    pub(crate) fn poll_timeout(&self, cx: &Cx) -> Instant {
        let watch = &self.watch;
        let due = match watch.is_outdated {
            _ if !cx.acl().is_on() => Instant::NEVER,
            _ if watch.may_ask() => Instant::START,
            true => watch.next_call.min(watch.next_review),
            false => watch.next_review,
        };
        due.max(watch.retry_at)
    }

    /// The watch with the number `sequence` has ended.
    pub(crate) fn on_watched(
        &mut self,
        cx: &mut Cx,
        sequence: u64,
        result: Result<Reply, RpcError>,
    ) {
        let is_last = sequence == self.watch.sequence;
        self.watch.is_outdated |= is_last;
        match result {
            Ok(Reply::Tokens(changed)) => {
                self.watch.failures = 0;
                let known =
                    changed.into_iter().filter(|it| self.known.contains_key(it) && !bug!(A18));
                known.for_each(|it| self.watch.ask_first(it));
            }
            Ok(_) | Err(_) if is_last => self.on_outage(cx),
            Ok(_) | Err(_) => {}
        }
    }

    /// No leader reports the expiry of tokens now.
    fn on_outage(&mut self, cx: &mut Cx) {
        self.watch.back_off(cx);
        let expired = self.known.iter().filter(|it| it.1.expires.is_some_and(|at| at <= cx.wall()));
        expired.map(|it| *it.0).collect::<Vec<_>>().into_iter().for_each(|it| self.forget(cx, it));
    }

    /// What the servers have said about one of the agent's own tokens.
    pub(crate) fn status(&self, token: Digest) -> TokenStatus {
        match self.known.get(&Some(token)) {
            Some(it) => TokenStatus::Valid(it.caller.permissions.clone()),
            None if self.watch.refused.contains(&token) => TokenStatus::Ended,
            None => TokenStatus::Unknown,
        }
    }
}

impl Watch {
    /// A flood of unknown tokens must not delay a revocation.
    fn ask_first(&mut self, token: Option<Digest>) {
        if self.unverified.insert(token) {
            self.queue.push_front(token);
        }
    }

    fn may_ask(&self) -> bool {
        !self.queue.is_empty() && self.unverified.len() - self.queue.len() < QUESTIONS_MAX
    }

    /// The question for a token has ended.
    pub(super) fn on_answer(
        &mut self,
        cx: &mut Cx,
        token: Option<Digest>,
        result: &Result<Restart, Error>,
    ) {
        match result {
            Ok(Restart::Resolved(_)) => {}
            Err(Error::UnknownToken) => {
                self.refused.extend(
                    problems::own_tokens(cx).map(|it| it.1).filter(|it| Some(*it) == token),
                );
            }
            Ok(_) | Err(_) => {
                self.queue.push_front(token);
                return self.back_off(cx);
            }
        }
        self.unverified.remove(&token);
    }

    fn back_off(&mut self, cx: &mut Cx) {
        self.failures = self.failures.saturating_add(1);
        self.retry_at = cx.now() + cx.rng.jitter(BACKOFF.pause(self.failures));
    }
}

/// The least time between two watches, each of which lists all tokens.
const CALL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a server may take for a watch, besides waiting for a change.
const REPLY_MAX: Duration = Duration::from_secs(5);

const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
const BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(100), max: Duration::from_millis(500) };

/// How many questions are open at once.
const QUESTIONS_MAX: usize = 16;
