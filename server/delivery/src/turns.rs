//! Gets from the cluster what a [`Rollout`] needs.
//!
//! Each turn is a lock with a queue, and an instance chooses one by the hash of its id. So a handover wakes one
//! instance, where a semaphore would wake all of them.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tribune_api::delivery::rollout_of;
use tribune_base::hash::fnv1a;
use tribune_client::follow::BlockingQuery;
use tribune_client::kv::{self, Pair};
use tribune_client::retry::Retry;
use tribune_client::session::{Session, Settings};
use tribune_client::{ApiClient, RequestError};

use crate::log::Level;
use crate::report::{Address, Outbox, TTL};
use crate::rollout::{FailedChange, Need, Rollout};

/// The machine, as the parts of the process share it.
pub(crate) struct SharedRollout {
    pub(crate) machine: RefCell<Rollout>,
    /// Why its need is not met.
    pub(crate) obstacle: RefCell<Option<String>>,
    /// Wakes the delivery.
    pub(crate) has_news: Notify,
    need: watch::Sender<Need>,
}

pub(crate) struct Turns<'a> {
    shared: &'a SharedRollout,
    /// Has the client with the current settings.
    outbox: watch::Receiver<Outbox>,
    address: Address,
    lock: String,
    /// It exists only while the instance waits for its turn or has it.
    session: Option<Session>,
    releases: JoinSet<()>,
}

/// How many failures are kept. Only instances that lag, or that read other prefixes, need more than the last one.
const FAILURES_MAX: usize = 8;

/// The longest wait in the queue for one request, with the time for its answer.
const QUEUE: (&str, Duration) = ("10m", Duration::from_mins(11));

impl SharedRollout {
    pub(crate) fn new(rollout: Rollout) -> Self {
        let need = watch::Sender::new(rollout.need());
        Self { machine: rollout.into(), obstacle: None.into(), has_news: Notify::new(), need }
    }

    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut Rollout) -> T) -> T {
        let result = change(&mut self.machine.borrow_mut());
        let need = self.machine.borrow().need();
        self.need.send_if_modified(|it| std::mem::replace(it, need) != *it);
        result
    }

    /// Like [`change`](Self::change), for news that the delivery has to act on.
    pub(crate) fn tell<T>(&self, change: impl FnOnce(&mut Rollout) -> T) -> T {
        self.has_news.notify_one();
        self.change(change)
    }

    /// Returns whether the obstacle is new.
    fn set_obstacle(&self, obstacle: Option<&str>) -> bool {
        let is_new = self.obstacle.replace(obstacle.map(str::to_owned)).as_deref() != obstacle;
        is_new.then(|| self.has_news.notify_one()).is_some()
    }
}

impl<'a> Turns<'a> {
    pub(crate) fn new(
        shared: &'a SharedRollout,
        outbox: watch::Receiver<Outbox>,
        address: Address,
        count: u64,
    ) -> Self {
        let lock =
            format!("{}turn-{}", rollout_of(&address.name), fnv1a(address.id.as_bytes()) % count);
        Self { shared, outbox, address, lock, session: None, releases: JoinSet::new() }
    }

    /// Cancel safe.
    pub(crate) async fn run(&mut self) -> Infallible {
        let mut needs = self.shared.need.subscribe();
        loop {
            let need = needs.borrow_and_update().clone();
            self.shared.set_obstacle(None);
            tokio::select! {
                biased;
                _ = needs.changed() => {}
                () = self.meet(&need) => drop(needs.changed().await),
            }
        }
    }

    /// Records a failure, and only then frees the turn. If the cluster is down, the session ends by its TTL.
    pub(crate) async fn leave(mut self) {
        let need = self.shared.machine.borrow().need();
        if !matches!(need, Need::Record(_)) || timeout(TTL, self.meet(&need)).await.is_ok() {
            self.release();
            _ = timeout(Duration::from_secs(1), self.releases.join_all()).await;
        }
    }

    async fn meet(&mut self, need: &Need) {
        if matches!(need, Need::Nothing | Need::Failures) {
            self.release();
        }
        let mut retry = Retry::default();
        loop {
            retry.wait().await;
            let newest = self.outbox.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            let Some((api, _)) = newest else { return };
            let result = match need {
                Need::Nothing => Ok(()),
                Need::Failures => self.follow(&api).await.map_err(|it| it.to_string()),
                Need::Turn(_) => self.hold(&api, need).await,
                Need::Record(failure) => {
                    self.keeping_turn(in_time(TTL, self.record(&api, failure))).await
                }
            };
            let Err(error) = result else { return };
            let error =
                format!("cannot take turns through {}: {error}", rollout_of(&self.address.name));
            self.shared.change(Rollout::on_turn_lost);
            if self.shared.set_obstacle(Some(&error)) {
                Level::Warn.log(error);
            }
            if let Some(session) = &self.session
                && timeout(TTL / 3, session.renew()).await == Ok(false)
            {
                self.session = None;
            }
            retry.fail(&api);
        }
    }

    /// Returns only after an error.
    async fn follow(&self, api: &ApiClient) -> Result<(), RequestError> {
        let mut query = BlockingQuery::new(api, &kv::path(&failures_key(&self.address.name)), &[]);
        loop {
            let failures = decode(query.next().await?.pairs()?.first())?;
            self.shared.tell(|it| it.on_met(&Need::Failures, failures));
        }
    }

    /// Waits for the turn, and keeps it. Returns only after an error.
    async fn hold(&mut self, api: &ApiClient, need: &Need) -> Result<(), String> {
        let name = format!("Turn of {} in {}", self.address.id, self.address.name);
        let settings = Settings { name, ttl: TTL, lock_delay: Duration::ZERO, deletes_keys: false };
        let session = match &mut self.session {
            Some(session) => session,
            none => none.insert(in_time(TTL, Session::create(api, &settings)).await?),
        };
        session.api = api.clone();
        let id = session.id.clone();
        let query = [("acquire", &*id), ("queue", QUEUE.0)];
        let acquire =
            async || api.put_key(&self.lock, &query, self.address.id.clone()).await?.applied();
        let read =
            async { decode(api.read_key(&failures_key(&self.address.name)).await?.as_ref()) };
        self.keeping_turn(async {
            // Consul has no queue, and answers at once.
            while !in_time(QUEUE.1, acquire()).await? {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            let failures = in_time(TTL, read).await?;
            self.shared.set_obstacle(None);
            self.shared.tell(|it| it.on_met(need, failures));
            pending().await
        })
        .await
    }

    async fn record(&self, api: &ApiClient, failure: &FailedChange) -> Result<(), RequestError> {
        let key = failures_key(&self.address.name);
        loop {
            let stored = api.read_key(&key).await?;
            let mut failures = decode(stored.as_ref())?;
            failures.retain(|it| it != failure);
            failures.insert(0, failure.clone());
            failures.truncate(FAILURES_MAX);
            let index = stored.map_or(0, |it| it.modify_index).to_string();
            if api
                .put_key(&key, &[("cas", &index)], json!(failures).to_string())
                .await?
                .applied()?
            {
                self.shared.tell(|it| it.on_met(&Need::Record(failure.clone()), failures));
                return Ok(());
            }
        }
    }

    async fn keeping_turn(
        &self,
        work: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        let Some(session) = &self.session else { return work.await };
        tokio::select! {
            biased;
            why = session.keep_alive() => Err(why.to_owned()),
            result = work => result,
        }
    }

    /// No session is used after its release, because a late request could end it during the next turn.
    fn release(&mut self) {
        while self.releases.try_join_next().is_some() {}
        if let Some(session) = self.session.take() {
            self.releases.spawn_local(async move { _ = timeout(TTL, session.destroy()).await });
        }
    }
}

pub(crate) fn failures_key(application: &str) -> String {
    rollout_of(application) + "failures"
}

fn decode(stored: Option<&Pair>) -> Result<Vec<FailedChange>, RequestError> {
    Ok(stored.map(|it| serde_json::from_slice(&it.value())).transpose()?.unwrap_or_default())
}

async fn in_time<T>(
    time_max: Duration,
    request: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, String> {
    timeout(time_max, request).await.map_err(|_| "no answer")?.map_err(|it| it.to_string())
}
