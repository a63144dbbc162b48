//! Gets from the cluster what a [`Rollout`] needs.
//!
//! Each turn is a lock with a queue, and an instance chooses one by the hash of its id. So a handover wakes one
//! instance, where a semaphore would wake all of them. It uses the session of its report, so waiting costs no request.

use std::cell::RefCell;
use std::time::Duration;

use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tribune_api::delivery::{failures_key, rollout_of};
use tribune_base::hash::fnv1a;
use tribune_client::follow::BlockingQuery;
use tribune_client::kv::{self, Pair};
use tribune_client::retry::Retry;
use tribune_client::{ApiClient, RequestError};

use crate::log::Level;
use crate::report::{Address, Outbox, Reporter, TTL};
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
    session: watch::Receiver<Option<String>>,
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
        reporter: &Reporter,
        count: u64,
    ) -> Self {
        let address = reporter.address.clone();
        let lock =
            format!("{}turn-{}", rollout_of(&address.name), fnv1a(address.id.as_bytes()) % count);
        Self { shared, outbox, address, lock, session: reporter.session_id.subscribe() }
    }

    pub(crate) async fn run(&self) -> ! {
        let sharing = async {
            let mut needs = self.shared.need.subscribe();
            loop {
                self.shared.set_obstacle(None);
                tokio::select! {
                    biased;
                    _ = needs.changed() => {}
                    () = self.share_failures() => drop(needs.changed().await),
                }
            }
        };
        tokio::select! {
            never = sharing => never,
            never = self.take_turns() => never,
        }
    }

    /// Records a failure. Call this before the session ends, because that frees the turn.
    pub(crate) async fn leave(self) {
        if matches!(*self.shared.need.borrow(), Need::Record(_)) {
            _ = timeout(TTL, self.share_failures()).await;
        }
    }

    /// Records the own failure, or follows those of others, if the machine needs that.
    async fn share_failures(&self) {
        let (need, mut retry) = (self.shared.need.borrow().clone(), Retry::default());
        loop {
            retry.wait().await;
            let api = present(&mut self.outbox.clone()).await.0;
            let result = match &need {
                Need::Nothing | Need::Turn(_) => Ok(()),
                Need::Failures => self.follow(&api).await.map_err(|it| it.to_string()),
                Need::Record(failure) => in_time(TTL, self.record(&api, failure)).await,
            };
            let Err(error) = result else { return };
            self.on_error(&error);
            retry.fail(&api);
        }
    }

    /// A request whose outcome is unknown may have got the lock. So a turn is always taken and released, also if it is
    /// no longer needed.
    async fn take_turns(&self) -> ! {
        let (mut sessions, mut retry) = (self.session.clone(), Retry::default());
        loop {
            retry.wait().await;
            if retry.failures() == 0 {
                _ = self.shared.need.subscribe().wait_for(|it| matches!(it, Need::Turn(_))).await;
            }
            let (session, (api, _)) =
                (present(&mut sessions).await, present(&mut self.outbox.clone()).await);
            let result = tokio::select! {
                biased;
                _ = sessions.changed() => Err("the session may have ended".to_owned()),
                result = self.take_turn(&api, &session) => result,
            };
            if let Err(error) = result {
                self.shared.change(Rollout::on_turn_lost);
                self.on_error(&error);
                retry.fail(&api);
            }
        }
    }

    async fn take_turn(&self, api: &ApiClient, session: &str) -> Result<(), String> {
        let put = async |query: &[(&str, &str)]| {
            api.put_key(&self.lock, query, self.address.id.clone()).await?.applied()
        };
        // Consul has no queue, and answers at once.
        while !in_time(QUEUE.1, put(&[("acquire", session), ("queue", QUEUE.0)])).await? {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        self.shared.set_obstacle(None);
        let need = self.shared.need.borrow().clone();
        let is_wanted = matches!(need, Need::Turn(_));
        if is_wanted {
            let read =
                async { decode(api.read_key(&failures_key(&self.address.name)).await?.as_ref()) };
            let failures = in_time(TTL, read).await?;
            self.shared.tell(|it| it.on_met(&need, failures));
        }
        let keeps = |it: &Need| is_wanted && *it == need || matches!(it, Need::Record(_));
        _ = self.shared.need.subscribe().wait_for(|it| !keeps(it)).await;
        in_time(TTL, put(&[("release", session)])).await.map(drop)
    }

    fn on_error(&self, error: &str) {
        let error =
            format!("cannot take turns through {}: {error}", rollout_of(&self.address.name));
        if self.shared.set_obstacle(Some(&error)) {
            Level::Warn.log(error);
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
}

async fn present<T: Clone>(values: &mut watch::Receiver<Option<T>>) -> T {
    let value = values.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
    value.expect("the sender lasts as long as the process")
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
