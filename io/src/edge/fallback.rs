//! Runs a [`Store`] of last answers: asks the servers, and keeps its timeouts.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::watch;
use tokio::time::timeout;
use tribune_api::http::Response;
use tribune_base::time::Instant;
use tribune_core::fallback::{Earlier, Key, Plan, Store, Terms, Verdict};

use super::pieces::Streamed;
use crate::admission::{MemoryBudget, lock};
use crate::clock::Clock;

/// The last answers for one protocol.
#[derive(Debug)]
pub(crate) struct Fallback<K> {
    store: Mutex<Store<K>>,
    /// For each key that is being refreshed, a channel that closes afterwards.
    refreshes: Mutex<BTreeMap<K, watch::Sender<()>>>,
    budget: MemoryBudget,
    clock: Clock,
}

/// What a lookup has got.
#[allow(clippy::large_enum_variant)] // A result exists only for a moment.
pub(super) enum Served {
    New(Streamed),
    /// An earlier answer, and the response that it replaces.
    Earlier(Earlier, Option<Response>),
}

/// The one request for a key that goes on after its client has got an earlier answer.
struct Refresh<K: Key>(Arc<Fallback<K>>, K);

impl<K: Key + Send + Sync + 'static> Fallback<K> {
    /// A store that is the cache of this budget.
    pub(super) fn new(clock: Clock, budget: MemoryBudget) -> Arc<Self> {
        let this =
            Arc::new(Self { store: Mutex::default(), refreshes: Mutex::default(), budget, clock });
        let weak = Arc::downgrade(&this);
        this.budget
            .set_cache(move |len| _ = weak.upgrade().map(|it| it.change(|it| it.shrink(len))));
        this
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.store).memory_len() == 0
    }

    pub(super) fn contains(&self, key: &K) -> bool {
        lock(&self.store).contains(key)
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Store<K>)) {
        let store = &mut *lock(&self.store);
        change(store);
        self.budget.set_cache_len(store.memory_len());
    }

    pub(super) fn record(&self, key: &K, asked: Instant, verdict: Verdict, response: &Response) {
        let len_max = self.budget.ask(|it, _| it.cache_len_max());
        self.change(|it| it.record(key, asked, verdict, response, len_max));
    }

    /// Returns an earlier answer, or the one that `ask` gets from the servers. The `terms` can change meanwhile.
    pub(super) async fn answer<F>(
        self: &Arc<Self>,
        key: &K,
        terms: impl Fn() -> Terms,
        ask: impl FnOnce() -> F,
    ) -> Served
    where
        F: Future<Output = (Verdict, Streamed)> + Send + 'static,
    {
        let began = self.clock.now();
        let left = |limit| (began + limit).since(self.clock.now());
        let repeat = || lock(&self.store).repeat(self.clock.now(), key, &terms());
        let limit = loop {
            let refresh = lock(&self.refreshes).get(key).map(watch::Sender::subscribe);
            let plan = lock(&self.store).plan(self.clock.now(), key, &terms(), refresh.is_some());
            match plan {
                Plan::Use(earlier) => return Served::Earlier(earlier, None),
                Plan::Ask(limit) => break limit,
                Plan::Join(limit) => {
                    if let Some(mut refresh) = refresh
                        && timeout(left(limit), refresh.changed()).await.is_err()
                    {
                        break Some(limit);
                    }
                }
            }
        };
        if limit.is_some_and(|it| left(it).is_zero())
            && let Some(earlier) = repeat()
        {
            return Served::Earlier(earlier, None);
        }
        let (refresh, asked, asking) = (self.begin_refresh(key), self.clock.now(), Box::pin(ask()));
        let (this, own_key) = (Arc::clone(self), key.clone());
        let mut recording = Box::pin(async move {
            let (verdict, new) = asking.await;
            this.record(&own_key, asked, verdict, &new.response);
            (verdict, new)
        });
        let (verdict, new) = match limit {
            None => recording.await,
            Some(limit) => match timeout(left(limit), &mut recording).await {
                Ok(recorded) => recorded,
                Err(_) if let Some(earlier) = repeat() => {
                    if refresh.is_some() {
                        tokio::spawn(async move { drop((recording.await, refresh)) });
                    }
                    return Served::Earlier(earlier, None);
                }
                Err(_) => recording.await,
            },
        };
        let earlier =
            lock(&self.store).replacement(self.clock.now(), key, &terms(), verdict, &new.response);
        match earlier {
            Some(earlier) => Served::Earlier(earlier, Some(new.response)),
            None => Served::New(new),
        }
    }

    fn begin_refresh(self: &Arc<Self>, key: &K) -> Option<Refresh<K>> {
        let mut refreshes = lock(&self.refreshes);
        (!refreshes.contains_key(key)).then(|| {
            refreshes.insert(key.clone(), watch::Sender::default());
            Refresh(Arc::clone(self), key.clone())
        })
    }
}

impl<K: Key> Drop for Refresh<K> {
    fn drop(&mut self) {
        lock(&self.0.refreshes).remove(&self.1);
    }
}

#[tokio::test(start_paused = true)]
async fn clients_share_a_refresh_and_its_late_answer_is_recorded() {
    use tokio::time::{Duration, sleep};
    use tribune_api::http::{Method, Request};

    let view = tribune_core::View::new(tribune_api::plan::Context::new("dc1", "c1").into());
    let request = Request::new(Method::Get, "/v1/catalog/nodes", "cached", Default::default());
    let read = tribune_core::fallback::CachedRead::new(&request, "", &view).unwrap();
    let (key, terms) = read.terms().unwrap().unwrap();
    let fallback = Fallback::new(Clock::simulated(), MemoryBudget::default());
    let get = async |millis, body: &'static str| {
        sleep(Duration::from_secs(4)).await;
        let ask = move || async move {
            sleep(Duration::from_millis(millis)).await;
            (Verdict::Found, Response::text(200, body).into())
        };
        match fallback.answer(&key, || terms, ask).await {
            Served::New(it) => it.response.body,
            Served::Earlier(it, _) => it.response.body,
        }
    };
    assert_eq!(get(9_000, "a").await, "a");
    assert_eq!(tokio::join!(biased; get(100, "b"), get(0, "c")), ("b".into(), "b".into()));
    assert_eq!([get(3_000, "d").await, get(3_000, "e").await], ["b", "d"]);
}
