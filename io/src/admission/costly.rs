//! Runs a [`FairQueue`].

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tribune_api::error::Error;
use tribune_core::admission::{CostKey, Costs, FairQueue, Ticket};

use super::{lock, wake_idle_worker};

/// The costly reads of one protocol.
#[derive(Debug, Default)]
pub(crate) struct CostlyReads {
    costs: Costs,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    queue: FairQueue,
    waiters: BTreeMap<Ticket, oneshot::Sender<()>>,
}

/// The permission for one costly computation.
#[derive(Debug)]
pub(crate) struct Permit<'a>(&'a CostlyReads, Ticket);

impl CostlyReads {
    /// Counts the threads of the runtime that computes answers.
    pub(crate) fn follow(&self, runtime: &Handle) {
        self.step(|it| it.queue.set_threads(runtime.metrics().num_workers()));
    }

    pub(crate) fn is_costly(&self, key: CostKey) -> bool {
        self.costs.is_costly(key)
    }

    /// Computes an answer, and records its time if it has a key.
    pub(crate) fn measure<T>(&self, key: Option<CostKey>, compute: impl FnOnce() -> T) -> T {
        let start = key.map(|it| (it, Instant::now()));
        let answer = compute();
        start.inspect(|(key, at)| self.costs.record(*key, at.elapsed()));
        answer
    }

    /// Waits until a read may run, if it is costly. See [`FairQueue::enqueue`] for `is_new`.
    pub(crate) async fn permit(&self, key: Option<CostKey>, is_new: bool) -> Option<Permit<'_>> {
        let key = key.filter(|it| self.is_costly(*it))?;
        let (sender, ready) = oneshot::channel();
        let permit = self.step(|state| {
            let ticket = state.queue.enqueue(&self.costs, key, is_new);
            state.waiters.insert(ticket, sender);
            Permit(self, ticket)
        });
        _ = ready.await;
        // This may be the only thread of its runtime.
        tokio::task::yield_now().await;
        wake_idle_worker();
        Some(permit)
    }

    /// See [`FairQueue::refusal`].
    pub(crate) fn refusal(&self) -> Option<Error> {
        lock(&self.state).queue.refusal()
    }

    fn step<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let state = &mut *lock(&self.state);
        let result = change(state);
        while let Some(ticket) = state.queue.poll_ready(&self.costs) {
            _ = state.waiters.remove(&ticket).map(|it| it.send(()));
        }
        result
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.step(|state| {
            state.queue.remove(self.1);
            state.waiters.remove(&self.1);
        });
    }
}

#[tokio::test]
async fn other_tasks_and_other_names_pass_a_long_queue() {
    let [many, other] = ["a", "b"].map(|it| CostKey::of(it.as_bytes(), it));
    let (reads, mut tasks) =
        (std::sync::Arc::new(CostlyReads::default()), tokio::task::JoinSet::new());
    for key in [many; 50].into_iter().chain([other]) {
        let reads = std::sync::Arc::clone(&reads);
        (0..2).for_each(|_| reads.costs.record(key, tribune_core::admission::SLOW_READ));
        tasks.spawn(async move { reads.permit(Some(key), true).await.and(Some(key)) });
    }
    tasks.spawn(async { None });
    assert_eq!(tasks.join_all().await[..3], [None, Some(many), Some(other)]);
}
