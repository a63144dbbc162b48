//! The long lists that this server holds for other agents, see [`tribune_api::held`].
//!
//! A list keeps its view and no bytes. Each request renders one piece, so it may be repeated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, sleep};
use tribune_api::error::Error;
use tribune_api::held::{self, Fetch};
use tribune_api::http::Response;
use tribune_base::id::Uuid;
use tribune_base::time::Duration;
use tribune_core::Pieces;

use crate::handle::AgentHandle;

/// Clones share the lists.
#[derive(Clone, Debug)]
pub(crate) struct HeldLists<T = Pieces>(Arc<Mutex<Lists<T>>>);

#[derive(Debug)]
struct Lists<T> {
    /// Each list, with the time of its last request.
    by_id: BTreeMap<Uuid, (T, Instant)>,
    /// Whether the task that removes abandoned lists runs.
    is_swept: bool,
}

/// Returns the response with the first piece of a long list, and holds the rest.
pub(super) fn begin(
    agent: &AgentHandle,
    response: Response,
    mut pieces: Pieces,
) -> Result<Response, Error> {
    let (id, body) = (agent.new_id(), pieces.next_rendered().unwrap_or_default());
    let next = pieces.cursor().map(|it| held::parameters(id, it, &agent.view().context));
    agent.shared().edge.lists.insert(id, pieces.after(Bytes::new()))?;
    Ok(Response { body, next, ..response })
}

/// Answers a request about a list. `None`: this server does not hold it.
pub(super) async fn answer(agent: &AgentHandle, Fetch { list, after }: Fetch) -> Option<Response> {
    let lists = &agent.shared().edge.lists;
    let Some(after) = after else { return lists.remove(list).map(|_| Response::empty(200)) };
    let (mut pieces, mut body) = (lists.get(list)?.after(after), BytesMut::new());
    while body.len() < PIECE_LEN
        && let Some(rendered) = pieces.next_rendered()
    {
        body.extend_from_slice(&rendered);
        tokio::task::yield_now().await;
    }
    let next = pieces.cursor().map(|it| held::parameters(list, it, &agent.view().context));
    Some(Response { next, ..Response::json(200, body) })
}

impl<T: Clone + Send + 'static> HeldLists<T> {
    /// If there is no room, the list whose client has stalled for the longest time makes some.
    fn insert(&self, id: Uuid, list: T) -> Result<(), Error> {
        let mut lists = self.lock();
        if LISTS_MAX <= lists.by_id.len() {
            let oldest = lists.by_id.iter().map(|(id, (_, used))| (*used, *id)).min();
            let Some((_, stalled)) = oldest.filter(|it| STALLED <= it.0.elapsed()) else {
                let limit = "the number of long lists in progress";
                return Err(Error::Limited { limit, retry_after_secs: 1, is_last_resort: false });
            };
            lists.by_id.remove(&stalled);
        }
        lists.by_id.insert(id, (list, Instant::now()));
        if !std::mem::replace(&mut lists.is_swept, true) {
            tokio::spawn(self.clone().sweep());
        }
        Ok(())
    }

    fn get(&self, id: Uuid) -> Option<T> {
        let mut lists = self.lock();
        let (list, used) = lists.by_id.get_mut(&id)?;
        *used = Instant::now();
        Some(list.clone())
    }

    fn remove(&self, id: Uuid) -> Option<T> {
        self.lock().by_id.remove(&id).map(|it| it.0)
    }

    /// Removes abandoned lists, until no list is left.
    async fn sweep(self) {
        loop {
            sleep(STALLED).await;
            let mut lists = self.lock();
            let abandoned = lists.by_id.extract_if(.., |_, it| IDLE_MAX <= it.1.elapsed());
            let abandoned: Vec<_> = abandoned.collect();
            let is_empty = lists.by_id.is_empty();
            lists.is_swept = !is_empty;
            // Freeing the rows of a view can take long, so the lock ends first.
            drop((lists, abandoned));
            if is_empty {
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Lists<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Default for HeldLists<T> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Lists { by_id: BTreeMap::new(), is_swept: false })))
    }
}

/// A piece ends with the rows that bring it to this length. Each one costs a round trip.
const PIECE_LEN: usize = 960 << 10;

const LISTS_MAX: usize = 4_096;

/// A list without a request for this long may lose its place to a new one.
const STALLED: Duration = Duration::from_secs(10);

/// A list ends if its agent neither requests a piece for this long, nor releases it.
const IDLE_MAX: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_stalled_or_released_list_makes_room_for_a_new_one() {
        let lists = HeldLists::default();
        let insert = |id: usize| lists.insert(Uuid(id as u128), id).map_err(|it| it.status());
        (0..LISTS_MAX).for_each(|it| insert(it).unwrap());
        assert_eq!(insert(LISTS_MAX), Err(429));
        assert_eq!((lists.remove(Uuid(2)), insert(LISTS_MAX)), (Some(2), Ok(())));
        sleep(STALLED).await;
        assert_eq!((lists.get(Uuid(0)), insert(LISTS_MAX + 1)), (Some(0), Ok(())));
        assert_eq!([0, 1].map(|it| lists.get(Uuid(it))), [Some(0), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_abandoned_list_is_freed_without_a_further_request() {
        let (lists, list) = (HeldLists::default(), Arc::new(()));
        for _ in 0..2 {
            lists.insert(Uuid(1), Arc::clone(&list)).unwrap();
            for _ in 0..3 {
                sleep(IDLE_MAX / 2).await;
                assert!(lists.get(Uuid(1)).is_some());
            }
            sleep(IDLE_MAX + 2 * STALLED).await;
            assert_eq!(Arc::strong_count(&list), 1);
        }
    }
}
