//! The answers for requests with `?cached` that no local view can answer. [`Policy`] decides which of them a client
//! may get.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tribune_api::cached::{Key, Policy, Retraction, ViewTerms};
use tribune_api::error::Error;
use tribune_api::http::{Request, Response};
use tribune_api::memory::{self, Purpose, Rank};
use tribune_api::repeated::{OwnRows, outlasts};
use tribune_base::time::Duration;
use tribune_core::Answer;

use super::Api;
use crate::account::{Account, Share};
use crate::handle::AgentHandle;

/// The last answers of the servers. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResponseCache(Arc<Mutex<BTreeMap<Key, Slot>>>);

#[derive(Debug)]
struct Slot {
    response: Response,
    /// When the request for `response` was sent.
    asked: Instant,
    /// See [`Key::lists_nothing`].
    is_empty: bool,
    /// Whether a client has since got `response` because the servers did not answer.
    has_failed: bool,
    /// One client at a time asks for a newer answer.
    refresh: Arc<Semaphore>,
    _share: Share,
}

/// Answers a request that may have the parameter `cached`.
pub(super) async fn answer(
    request: &Request<'_>,
    cache_control: &str,
    api: &Arc<Api>,
) -> Result<Answer, Error> {
    let (context, is_server, has_views, is_cut_off) = {
        let view = api.agent.view();
        let is_cut_off = view.local_views.as_ref().is_some_and(|it| it.is_cut_off());
        (Arc::clone(&view.context), view.is_server, view.local_views.is_some(), is_cut_off)
    };
    let (cache, account) = (&api.agent.shared().edge.responses, api.agent.protection().account());
    let of_view = has_views
        .then(|| ViewTerms::parameters(request, cache_control, &context))
        .transpose()?
        .flatten();
    let sent = Request { query: of_view.as_deref().unwrap_or(request.query), ..request.clone() };
    let policy =
        || {
            let policy = Policy::of(request, cache_control, &context, is_server)?;
            // The answers that a view could give are only for an outage.
            Ok::<_, Error>(policy.map(|it| {
                if of_view.is_some() { Policy { fresh: Duration::ZERO, ..it } } else { it }
            }))
        };
    let is_used = |it: &Policy| !it.fresh.max(it.fallback).is_zero();
    if of_view.is_some()
        && (cache.is_empty() || policy()?.is_none_or(|it| !cache.contains(&it.key)))
    {
        let asked = Instant::now();
        let answer = super::answer_in_pieces(&sent, api).await?;
        if !is_local(&answer.response)
            && is_whole(&answer)
            && let Some(policy) = policy()?.filter(is_used)
        {
            cache.store(policy.key, &answer.response, asked, account);
        }
        return Ok(Answer { response: miss(answer.response), ..answer });
    }
    let Some(policy) = policy()? else { return super::answer_in_pieces(request, api).await };
    if is_used(&policy) {
        let (owned, own_api) = (sent.to_owned(&context.node), Arc::clone(api));
        let ask = async move {
            let request = owned.as_request();
            let response = whole(&request, &own_api).await.unwrap_or_else(Response::from);
            // The client may have got an earlier answer by now.
            if response.status == 403 {
                retract(&request, &response, &own_api.agent);
            }
            response
        };
        let is_guarded = request.token.is_some() || context.acl.is_on();
        // Servers that are only busy still decide about a token.
        let patience = if is_guarded && !is_cut_off { GUARDED_WAIT_MAX } else { WAIT_MAX };
        let response = cache.answer(policy, (is_guarded, patience, account), ask).await;
        if response.meta.is_some_and(|it| !it.known_leader)
            && !is_server
            && let Some(rows) = OwnRows::of(request, &response.body, &context)
        {
            return with_own_health(response, &rows, api).await.map(Answer::from);
        }
        if response.status != TOO_LONG {
            return Ok(response.into());
        }
    }
    let answer = super::answer_in_pieces(&sent, api).await?;
    Ok(Answer { response: miss(answer.response), ..answer })
}

/// Drops the earlier answers that a response proves wrong.
pub(super) fn retract(request: &Request<'_>, response: &Response, agent: &AgentHandle) {
    let edge = &agent.shared().edge;
    if (response.status == 403 || !edge.responses.is_empty())
        && let Some(retraction) = Retraction::of(request, response, &agent.view().context)
    {
        edge.retract(&retraction);
    }
}

/// Applies the agent's own services and checks to an answer that no leader has confirmed.
async fn with_own_health(response: Response, rows: &OwnRows, api: &Api) -> Result<Response, Error> {
    let (account, len) = (api.agent.protection().account(), response.body.len());
    let purpose = (Purpose::Answers, Rank::of("", len));
    let _copy = if memory::CONNECTION_LEN < len {
        Some(account.wait_for(purpose, len, Instant::now() + crate::account::WAIT_MAX).await?)
    } else {
        None
    };
    let mut body = rows.amended(&api.agent.own_health(rows.ids().collect()).await)?;
    account.hold(&mut body, None);
    Ok(Response { body, ..response })
}

const fn is_whole(answer: &Answer) -> bool {
    answer.pieces.is_none() && answer.response.next.is_none()
}

/// Gets the whole body of an answer, unless it is too long for the cache.
pub(in crate::edge) async fn whole(
    request: &Request<'_>,
    api: &Arc<Api>,
) -> Result<Response, Error> {
    let answer = super::answer_in_pieces(request, api).await?;
    if is_whole(&answer) {
        return Ok(answer.response);
    }
    let (Answer { mut response, mut pieces }, account) = (answer, api.agent.protection().account());
    let mut later = response.next.take().map(|it| super::later_pieces(it, request, api));
    let (mut body, mut share) = (Vec::new(), account.record(Purpose::Answers, 0));
    let mut piece = Some(std::mem::take(&mut response.body));
    while let Some(next) = piece {
        let len = body.len() + next.len();
        if LEN_MAX.min(account.max() / 4) < len
            || share.grow_to(Rank::Large, memory::cost(len)).is_err()
        {
            return Ok(Response::empty(TOO_LONG));
        }
        body.extend_from_slice(&next);
        drop(next);
        piece = match (&mut pieces, &mut later) {
            (Some(pieces), _) => pieces.next(),
            (None, Some(later)) => poll_fn(|cx| later.poll_piece(cx))
                .await
                .transpose()
                .map_err(|_| Error::Refused("The server has not sent the whole list".into()))?,
            (None, None) => None,
        };
    }
    response.body = body.into();
    account.hold(&mut response.body, None);
    Ok(response)
}

/// Stands for a list that has to be sent in pieces. No client gets this status.
pub(in crate::edge) const TOO_LONG: u16 = 206;

impl ResponseCache {
    /// Returns an earlier answer, or the one that `ask` gets from the servers within the `patience`. If the request
    /// `is_guarded` by access control, only an outage brings back an old answer.
    async fn answer(
        &self,
        Policy { key, fresh, fallback }: Policy,
        (is_guarded, patience, account): (bool, Duration, &Account),
        ask: impl Future<Output = Response> + Send + 'static,
    ) -> Response {
        let hit = |age_max, has_failed| self.hit(&key, (age_max, has_failed), account);
        if let Some(response) = hit(fresh, false) {
            return response;
        }
        let (refresh, has_failed) =
            self.lock().get(&key).map(|it| (Arc::clone(&it.refresh), it.has_failed)).unzip();
        let patience = if has_failed == Some(true) { WAIT_MAX } else { patience };
        let permit = timeout(patience, async { refresh?.acquire_owned().await.ok() }).await;
        if let Some(response) =
            if permit.is_ok() { hit(fresh, false) } else { hit(fresh.max(fallback), true) }
        {
            return response;
        }
        // A slow answer still arrives in the cache after its client has got the earlier one.
        let (cache, own_key, asked, own_account) =
            (self.clone(), key.clone(), Instant::now(), account.clone());
        let mut task = tokio::spawn(async move {
            let response = ask.await;
            cache.store(own_key, &response, asked, &own_account);
            drop(permit);
            response
        });
        let result = match timeout(patience, &mut task).await {
            Ok(result) => result,
            Err(_) if let Some(response) = hit(fallback, true) => return response,
            Err(_) => task.await,
        };
        let response = result.unwrap_or_else(|_| Error::ShuttingDown.into());
        let is_outage = if is_guarded { response.status == 500 } else { is_transient(&response) };
        let is_outage =
            is_outage || self.lock().get(&key).is_some_and(|it| outlasts(&it.response, &response));
        is_outage.then(|| hit(fallback, true)).flatten().unwrap_or_else(|| miss(response))
    }

    fn hit(
        &self,
        key: &Key,
        (age_max, has_failed): (Duration, bool),
        account: &Account,
    ) -> Option<Response> {
        let mut slots = self.lock();
        let slot = slots.get_mut(key).filter(|it| it.asked.elapsed() < age_max)?;
        slot.has_failed |= has_failed;
        let (mut response, age) = (slot.response.clone(), slot.asked.elapsed());
        if has_failed && let Some(meta) = &mut response.meta {
            meta.known_leader = false;
        }
        response
            .headers
            .extend([("X-Cache", "HIT".to_owned()), ("Age", age.as_secs().to_string())]);
        // A client may still read this body after the cache has dropped it.
        account.hold(&mut response.body, None);
        Some(response)
    }

    /// Stores an answer. A refusal removes the earlier one.
    fn store(&self, key: Key, response: &Response, asked: Instant, account: &Account) {
        let mut slots = self.lock();
        let is_better = |it: &Slot| asked < it.asked || outlasts(&it.response, response);
        if is_transient(response) || slots.get(&key).is_some_and(is_better) {
            return;
        }
        let refresh =
            slots.remove(&key).map_or_else(|| Arc::new(Semaphore::new(1)), |it| it.refresh);
        if response.status != 200 || is_local(response) {
            return;
        }
        let len = cost(response);
        let take = || {
            let fits = account.read().0.used(Purpose::Cache) + len <= LEN_MAX;
            fits.then(|| account.take_spare(Purpose::Cache, Rank::Large, len)).flatten()
        };
        // Answers for unknown names give way first, and never displace others.
        let mut displace = |may_go: fn(&Slot) -> bool| {
            let mut times: Vec<_> =
                slots.values().filter(|it| may_go(it)).map(|it| it.asked).collect();
            times.sort_unstable();
            let middle = *times.get(times.len().checked_sub(1)? / 2)?;
            slots.retain(|_, it| !may_go(it) || middle < it.asked);
            take()
        };
        let is_empty = key.lists_nothing(response);
        let mut share = take().or_else(|| displace(|it| it.is_empty));
        if share.is_none() && !is_empty {
            share = displace(|_| true);
        }
        if let Some(_share) = share {
            // The answer itself counts as one that is being sent.
            let response = Response { body: response.body.to_vec().into(), ..response.clone() };
            slots.insert(
                key,
                Slot { response, asked, is_empty, has_failed: false, refresh, _share },
            );
        }
    }

    /// An empty answer stays right, unless its token is gone.
    pub(crate) fn retract(&self, retraction: &Retraction) {
        let mut slots = self.lock();
        let wrong =
            retraction.among(&slots).filter(|it| !it.1.is_empty || retraction.token().is_some());
        for key in Vec::from_iter(wrong.map(|it| it.0.clone())) {
            slots.remove(&key);
        }
    }

    /// Returns a function that drops the empty and then the longest answers, until the others have at most the given size.
    pub(crate) fn shrinker(&self) -> impl Fn(usize) + Send + Sync + use<> {
        let slots = Arc::downgrade(&self.0);
        move |len_max| _ = slots.upgrade().map(|it| Self(it).shrink(len_max))
    }

    fn shrink(&self, mut room: usize) {
        let mut slots = self.lock();
        let mut all = Vec::from_iter(std::mem::take(&mut *slots));
        all.sort_by_cached_key(|(_, it)| (it.is_empty, it.response.body.len()));
        slots.extend(all.into_iter().take_while(|(_, it)| {
            room.checked_sub(cost(&it.response)).inspect(|rest| room = *rest).is_some()
        }));
    }

    fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    fn contains(&self, key: &Key) -> bool {
        self.lock().contains_key(key)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Slot>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const fn cost(response: &Response) -> usize {
    response.body.len() + 1_024
}

/// Whether a view has given the response.
fn is_local(response: &Response) -> bool {
    response.headers.iter().any(|it| it.0 == "X-Cache")
}

fn miss(mut response: Response) -> Response {
    if !is_local(&response) {
        response.headers.push(("X-Cache", "MISS".to_owned()));
    }
    response
}

const fn is_transient(response: &Response) -> bool {
    matches!(response.status, 429 | 500..)
}

/// How long a client waits for a newer answer if it may get an earlier one.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// The same with access control, until the servers have failed once. That is long enough to ask another one.
const GUARDED_WAIT_MAX: Duration = Duration::from_secs(3);

/// The maximum size of the cache in bytes. Beyond it, the older half of the answers is discarded.
const LEN_MAX: usize = 32 << 20;

#[cfg(test)]
mod tests {
    use tokio::time::sleep;
    use tribune_api::http::Method;
    use tribune_api::plan::Context;

    use super::*;

    fn policy(query: &str) -> Policy {
        policy_at("/v1/catalog/nodes", query)
    }

    fn policy_at(path: &str, query: &str) -> Policy {
        let request = Request::new(Method::Get, path, query, Default::default());
        Policy::of(&request, "", &Context::new("dc1", "n1"), false).unwrap().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_answer_is_used_while_it_is_fresh_or_the_servers_fail() {
        // The pause before the request, the servers' delay, status and body, and what the client gets.
        let steps = [
            (0, 0, 200, "a", "a MISS"),
            (0, 0, 200, "b", "a HIT 0"),
            (1, 0, 200, "c", "c MISS"),
            (5, 0, 500, "d", "c HIT 5"),
            (0, 3, 200, "e", "c HIT 5"),
            (0, 0, 200, "f", "c HIT 6"),
            (3, 0, 500, "g", "e HIT 4"),
            (0, 0, 403, "h", "h MISS"),
            (0, 0, 500, "i", "i MISS"),
        ];
        check(&steps, false).await;
    }

    #[tokio::test(start_paused = true)]
    async fn with_access_control_only_an_outage_brings_back_an_old_answer() {
        let steps = [
            (0, 0, 200, "a", "a MISS"),
            (2, 2, 200, "b", "b MISS"),
            (2, 0, 429, "c", "c MISS"),
            (0, 9, 500, "d", "b HIT 7"),
            (0, 9, 500, "e", "b HIT 7"),
            (9, 0, 403, "f", "f MISS"),
            (0, 0, 500, "g", "g MISS"),
        ];
        check(&steps, true).await;
    }

    async fn check(steps: &[(u64, u64, u16, &'static str, &str)], is_guarded: bool) {
        let (cache, account) = (ResponseCache::default(), Account::default());
        let patience = if is_guarded { GUARDED_WAIT_MAX } else { WAIT_MAX };
        for &(pause, delay, status, body, want) in steps {
            sleep(Duration::from_secs(pause)).await;
            let ask = async move {
                sleep(Duration::from_secs(delay)).await;
                Response::text(status, body)
            };
            let got = cache.answer(policy("cached"), (is_guarded, patience, &account), ask).await;
            let body = got.body.escape_ascii().to_string();
            assert_eq!(got.headers.iter().fold(body, |text, it| text + " " + &it.1), want);
        }
    }

    #[test]
    fn short_answers_outlast_a_lack_of_room() {
        let (cache, account) = (ResponseCache::default(), Account::new(16 << 20));
        let key = |n| policy(&format!("cached={n}")).key;
        account.set_cache(cache.shrinker());
        for len in [10, 2 << 20, 1_000] {
            cache.store(key(len), &Response::text(200, vec![0; len]), Instant::now(), &account);
        }
        let _requests = account.record(Purpose::Bodies, 16 << 20);
        assert!(account.take(Purpose::Bodies, Rank::Large, 1).is_err());
        assert_eq!([10, 2 << 20, 1_000].map(|it| cache.contains(&key(it))), [true, false, true]);
    }

    #[test]
    fn answers_for_unknown_names_displace_no_other() {
        for (path, empty) in [
            ("/v1/health/service/a", "[]"),
            ("/v1/catalog/node/a", "null\n"),
            ("/v1/catalog/node-services/a", r#"{"Node":null,"Services":null}"#),
            ("/v1/connect/intentions/match", r#"{"a":[]}"#),
            ("/v1/query/a/execute", r#"{"Service":"a","Nodes":[]}"#),
        ] {
            let (cache, account, start) =
                (ResponseCache::default(), Account::new(64 << 10), Instant::now());
            let key = |n| policy_at(path, &format!("cached={n}")).key;
            let store = |n, body| {
                let asked = start + Duration::from_secs(n);
                cache.store(key(n), &Response::text(200, body), asked, &account);
            };
            (0..100)
                .for_each(|n| store(n, if n % 50 == 0 { r#"[{"CreateIndex":1}]"# } else { empty }));
            assert_eq!([0, 1, 50, 99].map(|n| cache.contains(&key(n))), [true, false, true, true]);
            cache.shrink(2_100);
            assert_eq!([0, 50, 99].map(|n| cache.contains(&key(n))), [true, true, false]);
        }
    }

    #[test]
    fn a_full_cache_discards_its_older_answers() {
        let (cache, account, start) =
            (ResponseCache::default(), Account::default(), Instant::now());
        let key = |n| policy(&format!("cached={n}")).key;
        let response = Response::text(200, vec![0; LEN_MAX / 4]);
        (0..4)
            .for_each(|n| cache.store(key(n), &response, start + Duration::from_secs(n), &account));
        assert_eq!([0, 1, 2, 3].map(|n| cache.contains(&key(n))), [false, false, true, true]);
    }
}
