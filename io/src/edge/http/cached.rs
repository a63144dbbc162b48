//! The answers for requests with `?cached` that no local view can answer. [`Policy`] decides which of them a client
//! may get.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hyper::header::{CACHE_CONTROL, HeaderMap};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tribune_api::cached::{Key, Policy, ViewTerms};
use tribune_api::error::Error;
use tribune_api::http::{Request, Response};
use tribune_base::time::Duration;
use tribune_core::Answer;

use super::Api;

/// The last answers of the servers. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResponseCache(Arc<Mutex<Slots>>);

#[derive(Debug, Default)]
struct Slots {
    by_key: BTreeMap<Key, Slot>,
    /// The sum of the lengths of all slots.
    len: usize,
}

#[derive(Clone, Debug)]
struct Slot {
    response: Response,
    /// When the request for `response` was sent.
    asked: Instant,
    /// One client at a time asks for a newer answer.
    refresh: Arc<Semaphore>,
}

/// Answers a request that may have the parameter `cached`.
pub(super) async fn answer(
    request: &Request<'_>,
    headers: &HeaderMap,
    api: &Arc<Api>,
) -> Result<Answer, Error> {
    let cache_control =
        headers.get(CACHE_CONTROL).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let context = {
        let view = api.agent.view();
        view.local_views.is_some().then(|| Arc::clone(&view.context))
    };
    if let Some(context) = context
        && let Some(query) = &ViewTerms::parameters(request, cache_control, &context)?
    {
        let answer = super::answer_in_pieces(&Request { query, ..request.clone() }, api).await?;
        let is_local = answer.response.headers.iter().any(|it| it.0 == "X-Cache");
        return Ok(if is_local {
            answer
        } else {
            Answer { response: miss(answer.response), ..answer }
        });
    }
    let (policy, owned) = {
        let view = api.agent.view();
        (
            Policy::of(request, cache_control, &view.context, view.is_server)?,
            request.to_owned(&view.context.node),
        )
    };
    let Some(policy) = policy else { return super::answer_in_pieces(request, api).await };
    let own_api = Arc::clone(api);
    let ask = async move {
        super::answer(&owned.as_request(), &own_api).await.map_or_else(Response::from, whole)
    };
    let response = api.agent.shared().edge.responses.answer(policy, ask).await;
    if response.status != TOO_LONG {
        return Ok(response.into());
    }
    let answer = super::answer_in_pieces(request, api).await?;
    Ok(Answer { response: miss(answer.response), ..answer })
}

/// Renders the whole body of an answer, unless it is too long for the cache.
fn whole(Answer { mut response, pieces }: Answer) -> Response {
    let Some(pieces) = pieces else { return response };
    let mut body = Vec::new();
    for piece in pieces {
        body.extend_from_slice(&piece);
        if LEN_MAX < body.len() {
            return Response::empty(TOO_LONG);
        }
    }
    response.body = body.into();
    response
}

/// Stands for a list that has to be sent in pieces. No client gets this status.
const TOO_LONG: u16 = 206;

impl ResponseCache {
    /// Returns an earlier answer, or the one that `ask` gets from the servers.
    async fn answer(
        &self,
        policy: Policy,
        ask: impl Future<Output = Response> + Send + 'static,
    ) -> Response {
        let Policy { key, fresh, fallback } = policy;
        if fresh.is_zero() && fallback.is_zero() {
            return miss(ask.await);
        }
        if let Some(response) = self.hit(&key, fresh) {
            return response;
        }
        let refresh = self.lock().by_key.get(&key).map(|it| Arc::clone(&it.refresh));
        let permit = timeout(WAIT_MAX, async { refresh?.acquire_owned().await.ok() }).await;
        if let Some(response) =
            self.hit(&key, if permit.is_ok() { fresh } else { fresh.max(fallback) })
        {
            return response;
        }
        // A slow answer still arrives in the cache after its client has got the earlier one.
        let (cache, own_key, asked) = (self.clone(), key.clone(), Instant::now());
        let mut task = tokio::spawn(async move {
            let response = ask.await;
            cache.lock().store(own_key, &response, asked);
            drop(permit);
            response
        });
        let result = match timeout(WAIT_MAX, &mut task).await {
            Ok(result) => result,
            Err(_) if let Some(response) = self.hit(&key, fallback) => return response,
            Err(_) => task.await,
        };
        let response = result.unwrap_or_else(|_| Error::ShuttingDown.into());
        self.hit(&key, fallback)
            .filter(|_| is_transient(&response))
            .unwrap_or_else(|| miss(response))
    }

    fn hit(&self, key: &Key, age_max: Duration) -> Option<Response> {
        let Slot { mut response, asked, .. } = self.lock().by_key.get(key)?.clone();
        let age = asked.elapsed();
        response
            .headers
            .extend([("X-Cache", "HIT".to_owned()), ("Age", age.as_secs().to_string())]);
        (age < age_max).then_some(response)
    }

    fn lock(&self) -> MutexGuard<'_, Slots> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slots {
    /// Stores an answer. A refusal removes the earlier one.
    fn store(&mut self, key: Key, response: &Response, asked: Instant) {
        if is_transient(response) || self.by_key.get(&key).is_some_and(|it| asked < it.asked) {
            return;
        }
        let old = self.by_key.remove(&key);
        self.len -= old.as_ref().map_or(0, Slot::len);
        if response.status == 200 {
            let refresh = old.map_or_else(|| Arc::new(Semaphore::new(1)), |it| it.refresh);
            let slot = Slot { response: response.clone(), asked, refresh };
            self.len += slot.len();
            self.by_key.insert(key, slot);
        }
        while LEN_MAX < self.len {
            let mut times: Vec<_> = self.by_key.values().map(|it| it.asked).collect();
            times.sort_unstable();
            self.by_key.retain(|_, it| times[(times.len() - 1) / 2] < it.asked);
            self.len = self.by_key.values().map(Slot::len).sum();
        }
    }
}

impl Slot {
    /// The approximate size in memory, in bytes.
    const fn len(&self) -> usize {
        self.response.body.len() + 1_024
    }
}

fn miss(mut response: Response) -> Response {
    response.headers.push(("X-Cache", "MISS".to_owned()));
    response
}

const fn is_transient(response: &Response) -> bool {
    matches!(response.status, 429 | 500..)
}

/// How long a client waits for a newer answer if it may get an earlier one.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The maximum size of the cache in bytes. Beyond it, the older half of the answers is discarded.
const LEN_MAX: usize = 32 << 20;

#[cfg(test)]
mod tests {
    use tokio::time::sleep;
    use tribune_api::http::Method;
    use tribune_api::plan::Context;

    use super::*;

    fn policy(query: &str) -> Policy {
        let request = Request::new(Method::Get, "/v1/catalog/nodes", query, Default::default());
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
        let cache = ResponseCache::default();
        for (pause, delay, status, body, want) in steps {
            sleep(Duration::from_secs(pause)).await;
            let ask = async move {
                sleep(Duration::from_secs(delay)).await;
                Response::text(status, body)
            };
            let got = cache.answer(policy("cached"), ask).await;
            let body = got.body.escape_ascii().to_string();
            assert_eq!(got.headers.iter().fold(body, |text, it| text + " " + &it.1), want);
        }
    }

    #[test]
    fn a_full_cache_discards_its_older_answers() {
        let (mut slots, start) = (Slots::default(), Instant::now());
        let key = |n| policy(&format!("cached={n}")).key;
        let response = Response::text(200, vec![0; LEN_MAX / 4]);
        (0..4).for_each(|n| slots.store(key(n), &response, start + Duration::from_secs(n)));
        assert_eq!(
            [0, 1, 2, 3].map(|n| slots.by_key.contains_key(&key(n))),
            [false, false, true, true]
        );
    }
}
