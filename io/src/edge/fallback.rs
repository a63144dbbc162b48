//! Runs a [`Store`] of last answers: asks the servers, and keeps its timeouts.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::time::timeout;
use tribune_api::http::Response;
use tribune_base::time::Instant;
use tribune_core::View;
use tribune_core::fallback::{Key, Plan, Served, Store, StoreLookup, Verdict};
use tribune_core::saved_cache::CacheChange;

use super::streamed::Streamed;
use crate::admission::{MemoryBudget, lock};
use crate::clock::Clock;
use crate::http_server::Rest;

/// The last answers for one protocol.
#[derive(Debug)]
pub(crate) struct Fallback<K> {
    store: Mutex<Store<K>>,
    /// Whether the store is empty, for readers without the lock.
    is_empty: AtomicBool,
    /// For each key that is being refreshed, a channel that closes afterwards.
    refreshes: Mutex<BTreeMap<K, watch::Sender<()>>>,
    budget: MemoryBudget,
    clock: Clock,
    /// Set if the agent saves this store.
    pub(super) on_change: OnceLock<ChangeListener>,
}

/// Learns that a store differs from its saved copy.
pub(crate) struct ChangeListener(pub(crate) Box<dyn Fn(CacheChange) + Send + Sync>);

impl fmt::Debug for ChangeListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ChangeListener")
    }
}

/// The one request for a key that goes on after its client has got an earlier answer.
struct Refresh<K: Key>(Arc<Fallback<K>>, K);

impl<K: Key + Send + Sync + 'static> Fallback<K> {
    /// A store that is the cache of this budget.
    pub(super) fn new(clock: Clock, budget: MemoryBudget) -> Arc<Self> {
        let (store, refreshes) = (Mutex::default(), Mutex::default());
        let (is_empty, on_change) = (true.into(), OnceLock::new());
        let this = Arc::new(Self { store, is_empty, refreshes, budget, clock, on_change });
        let weak = Arc::downgrade(&this);
        this.budget
            .set_cache(move |len| _ = weak.upgrade().map(|it| it.change(|it| it.shrink(len))));
        this
    }

    pub(super) fn is_empty(&self) -> bool {
        self.is_empty.load(Relaxed)
    }

    pub(super) fn store(&self) -> MutexGuard<'_, Store<K>> {
        lock(&self.store)
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Store<K>)) {
        let store = &mut *self.store();
        change(store);
        self.is_empty.store(store.memory_len() == 0, Relaxed);
        self.budget.set_cache_len(store.memory_len());
        if let Some((listener, change)) = self.on_change.get().zip(store.take_change()) {
            (listener.0)(change);
        }
    }

    pub(super) fn record(&self, key: &K, asked: Instant, verdict: Verdict, response: &Response) {
        let len_max = self.budget.ask(|it, _| it.cache_len_max());
        self.change(|it| it.record(key, asked, verdict, response, len_max));
    }

    /// Runs a lookup. `ask` gets a new answer from the servers. Also returns the rest of its body.
    pub(super) async fn serve(
        self: &Arc<Self>,
        lookup: &StoreLookup<K>,
        view: &ArcSwap<View>,
        ask: impl Future<Output = (Verdict, Streamed)> + Send + 'static,
    ) -> (Served, Option<Rest>) {
        let limit = loop {
            let refresh = lock(&self.refreshes).get(&lookup.key).map(watch::Sender::subscribe);
            let plan =
                lookup.plan(&mut self.store(), &view.load(), self.clock.now(), refresh.is_some());
            match (plan, refresh) {
                (Plan::Use(earlier), _) => return (Served::Earlier(earlier, None), None),
                (Plan::Ask(limit), _) => break limit,
                (Plan::Join(limit), Some(mut it)) => _ = timeout(limit, it.changed()).await,
                (Plan::Join(_), None) => unreachable!("a lookup joins only a refresh"),
            }
        };
        let (refresh, asked) = (self.begin_refresh(&lookup.key), self.clock.now());
        let (this, key) = (Arc::clone(self), lookup.key.clone());
        let mut recording = Box::pin(async move {
            let (verdict, new) = ask.await;
            this.record(&key, asked, verdict, &new.response);
            (verdict, new)
        });
        let repeat = || lookup.on_timeout(&mut self.store(), &view.load(), self.clock.now());
        let (verdict, Streamed { response, rest }) = match limit {
            None => recording.await,
            Some(limit) => match timeout(limit, &mut recording).await {
                Ok(recorded) => recorded,
                Err(_) if let Some(earlier) = repeat() => {
                    if refresh.is_some() {
                        tokio::spawn(async move { drop((recording.await, refresh)) });
                    }
                    return (Served::Earlier(earlier, None), None);
                }
                Err(_) => recording.await,
            },
        };
        let now = self.clock.now();
        let served = lookup.on_response(&mut self.store(), &view.load(), now, verdict, response);
        let rest = rest.filter(|_| matches!(served, Served::New(_)));
        (served, rest)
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

    let view = View::new(tribune_api::plan::Context::new("dc1", "c1").into());
    let request = Request::new(Method::Get, "/v1/catalog/nodes", "cached", Default::default());
    let read = tribune_core::fallback::CachedRead::new(&request, "", &view).unwrap();
    let (key, terms) = read.terms().unwrap().unwrap();
    let (clock, view) = (Clock::simulated(), ArcSwap::from_pointee(view));
    let fallback = Fallback::new(clock, MemoryBudget::default());
    let get = async |millis, body: &'static str| {
        sleep(Duration::from_secs(4)).await;
        let ask = async move {
            sleep(Duration::from_millis(millis)).await;
            (Verdict::Found, Response::text(200, body).into())
        };
        let lookup = StoreLookup::new(key.clone(), terms, clock.now());
        match fallback.serve(&lookup, &view, ask).await.0 {
            Served::New(it) => it.body,
            Served::Earlier(it, _) => it.response.body,
        }
    };
    assert_eq!(get(9_000, "a").await, "a");
    assert_eq!(tokio::join!(biased; get(100, "b"), get(0, "c")), ("b".into(), "b".into()));
    assert_eq!([get(3_000, "d").await, get(3_000, "e").await], ["b", "d"]);
}
