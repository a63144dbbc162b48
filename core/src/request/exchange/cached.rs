//! The part of an [`Exchange`] that uses the [stored answers](crate::fallback) for `?cached`, and keeps them right.
//!
//! The stored answers take up to 32 MiB, and blocking queries do not use them. After an outage, such an answer can
//! appear for one more second, except for a key. With access control, only client agents use them. An agent drops the
//! answers for a token when that token expires, is deleted or gets other permissions. With `acl.down_policy = "deny"`,
//! it returns none while the servers fail.

use tribune_api::cached::{Key, Retraction};
use tribune_api::error::{Error, Outcome};
use tribune_api::http::Response;
use tribune_api::memory::{CONNECTION_LEN, Rank};
use tribune_api::repeated::{OwnHealth, OwnRows};
use tribune_base::time::Instant;

use super::{Action, AgentSnapshot, Exchange, Source, Task};
use crate::contract::reply::Reply;
use crate::request::Step;
use crate::request::admission::{Claim, QUEUE_TIMEOUT};
use crate::request::fallback::{CachedRead, Served, Store, StoreLookup, Verdict};
use crate::view::render::Answer;

#[derive(Debug)]
pub(super) struct Cached {
    /// The parameters with which the request is executed.
    pub(super) query: String,
    /// The header `Cache-Control`.
    cache_control: String,
    /// When the request has arrived. The age of its answer counts from then.
    asked: Instant,
    amendment: Option<Amendment>,
}

/// An unconfirmed answer, while the agent reads the health of its own instances in it.
#[derive(Debug)]
struct Amendment {
    response: Response,
    rows: OwnRows,
    health: OwnHealth,
    /// The number of instances whose health has been read.
    count: usize,
}

impl Exchange<'_> {
    /// For a client's request with `?cached`, before its first action. If the result is a lookup, run it with
    /// [`CachedRead::request`] as a request of its own, and call [`on_served`](Self::on_served).
    ///
    /// # Errors
    ///
    /// The header `Cache-Control` is invalid.
    pub fn look_up(
        &mut self,
        read: &CachedRead<'_>,
        store: &Store<Key>,
        now: Instant,
    ) -> Result<Option<StoreLookup<Key>>, Error> {
        self.cached = Some(Box::new(Cached {
            query: read.request().query.to_owned(),
            cache_control: read.cache_control.to_owned(),
            asked: now,
            amendment: None,
        }));
        // A view usually answers, and computing the key would take longer than that.
        let terms = if read.has_view() && store.memory_len() == 0 { None } else { read.terms()? };
        let Some((key, terms)) = terms else { return Ok(None) };
        let has_use = terms.uses_store() && (!read.has_view() || store.contains(&key));
        Ok(has_use.then(|| StoreLookup::new(key, terms, now)))
    }

    /// The lookup has ended. A new response `is_whole` unless its body goes on in pieces.
    pub fn on_served(&mut self, served: Served, is_whole: bool, snapshot: &AgentSnapshot<'_>) {
        self.actions.clear();
        self.source = Source::Store;
        let response = match served {
            Served::Earlier(earlier, _) => CachedRead::hit(earlier),
            Served::New(mut response) => {
                CachedRead::mark_miss(&mut response);
                response
            }
        };
        let is_unconfirmed = response.meta.is_some_and(|it| !it.known_leader);
        if is_unconfirmed
            && is_whole
            && !snapshot.view.is_server
            && let (Some(cached), Some(request)) = (&mut self.cached, self.incoming.http())
            && let Some(rows) = OwnRows::of(&request, &response.body, &snapshot.view.context)
        {
            let len = response.body.len();
            if CONNECTION_LEN < len {
                let claim = Claim::answer(Rank::of_len(len), len);
                self.actions.push_back(Action::Reserve { claim, timeout: Some(QUEUE_TIMEOUT) });
            }
            let health = OwnHealth::default();
            cached.amendment = Some(Amendment { response, rows, health, count: 0 });
        } else {
            return self.hold(response.into(), snapshot);
        }
        self.amend(snapshot);
    }

    pub(super) fn on_own_health(
        &mut self,
        result: Result<Reply, Error>,
        snapshot: &AgentSnapshot<'_>,
    ) {
        let Amendment { rows, health, count, .. } = self.amendment();
        if let (Some(id), Ok(reply)) = (rows.ids().nth(*count), result) {
            health.insert(id, &Answer::from(reply).response);
        }
        *count += 1;
        self.amend(snapshot);
    }

    /// Reads the health of the next instance, or responds after the last one.
    fn amend(&mut self, snapshot: &AgentSnapshot<'_>) {
        let Amendment { response, rows, health, count } = self.amendment();
        let next = rows.ids().nth(*count).map(OwnHealth::call);
        if let Some(call) = next {
            return self.actions.push_back(Action::Execute(Task::new(Step::Submit(call.into()))));
        }
        match rows.amended(health).map(|body| Response { body, ..response.clone() }) {
            Ok(response) => self.hold(response.into(), snapshot),
            Err(error) => self.respond(Err(error), snapshot),
        }
    }

    fn amendment(&mut self) -> &mut Amendment {
        let amendment = self.cached.as_mut().and_then(|it| it.amendment.as_mut());
        amendment.expect("only an amendment has tasks after a lookup")
    }

    /// Drops the stored answers that a response proves wrong, also if its request lacks `?cached`.
    pub(super) fn retract(&mut self, response: &Response, snapshot: &AgentSnapshot<'_>) {
        // An unknown token also loses its answers for DNS.
        if (response.outcome() == Outcome::Denied
            || snapshot.has_stored_answers && Retraction::is_possible(&self.route, response))
            && let Some(request) = self.incoming.http()
            && let Some(retraction) = Retraction::of(&request, response, &snapshot.view.context)
        {
            self.actions.push_back(Action::Retract(retraction));
        }
    }

    /// Stores the answer to a request with `?cached` that has needed no lookup, unless a view has it.
    pub(super) fn record(
        &mut self,
        Answer { response, pieces }: &mut Answer,
        snapshot: &AgentSnapshot<'_>,
    ) {
        if let Some(cached) = self.cached.as_ref().filter(|_| !CachedRead::is_from_view(response))
            && let Some(request) = self.incoming.http()
            && let Ok(read) = CachedRead::new(&request, &cached.cache_control, snapshot.view)
            && let Ok(Some((key, terms))) = read.terms()
        {
            if terms.uses_store() {
                let is_whole = pieces.is_none() && response.next.is_none();
                self.actions.push_back(Action::Record {
                    verdict: Verdict::of_http(&key, response, is_whole),
                    key: key.into(),
                    asked: cached.asked,
                    response: response.clone().into(),
                });
            }
            CachedRead::mark_miss(response);
        }
    }
}
