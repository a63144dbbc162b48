//! The long answers that this server holds for other agents, see [`tribune_api::held`].
//!
//! A list keeps its view and no bytes. Each request renders one piece, so it may be repeated.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, sleep};
use tribune_api::error::Error;
use tribune_api::held::{self, Fetch};
use tribune_api::http::Response;
use tribune_api::memory::{Purpose, Rank};
use tribune_base::id::Uuid;
use tribune_base::time::Duration;
use tribune_core::{Answer, Pieces};

use crate::account::{Account, Mark, WAIT_MAX};
use crate::handle::AgentHandle;

/// Clones share the lists.
#[derive(Clone, Debug)]
pub(crate) struct HeldLists<T = Rest>(Arc<Mutex<Lists<T>>>);

/// What follows the first piece of an answer.
#[derive(Clone, Debug)]
pub(crate) enum Rest {
    List(Pieces),
    /// The whole body. Its cursors are offsets.
    Body(Bytes),
}

#[derive(Debug)]
struct Lists<T> {
    /// Each list, with the time of its last request, and with its beginning.
    by_id: BTreeMap<Uuid, (T, Instant, Mark)>,
    /// Whether the task that removes abandoned lists runs.
    is_swept: bool,
}

/// Whether an answer is better sent in pieces. The other agent cannot refuse that to a write, so it gets less at once.
pub(super) fn is_long(Answer { response, pieces }: &Answer) -> bool {
    let len_max = if response.committed.is_some() { WRITTEN_LEN_MAX } else { WHOLE_LEN_MAX };
    pieces.is_some() || response.next.is_none() && len_max < response.body.len()
}

/// Returns the response with the first piece of a long answer, and holds the rest.
pub(super) fn begin(
    agent: &AgentHandle,
    Answer { response, pieces }: Answer,
) -> Result<Answer, Error> {
    let (body, cursor, rest) = match pieces {
        Some(mut pieces) => {
            let body = pieces.next_rendered().unwrap_or_default();
            (body, pieces.cursor().map(<[u8]>::to_vec), Rest::List(pieces.after(Bytes::new())))
        }
        None => {
            let cursor = WRITTEN_LEN_MAX.to_string().into();
            (
                response.body.slice(..WRITTEN_LEN_MAX),
                Some(cursor),
                Rest::Body(response.body.clone()),
            )
        }
    };
    let id = agent.new_id();
    let next = cursor.map(|it| held::parameters(id, &it, &agent.view().context));
    match agent.shared().edge.lists.insert(id, rest, agent.protection().account()) {
        Ok(()) => Ok(Response { body, next, ..response }.into()),
        Err(_) if response.committed.is_some() => Ok(response.into()),
        Err(error) => Err(error),
    }
}

/// Answers a request about a list. `None`: this server does not hold it.
pub(super) async fn answer(agent: &AgentHandle, Fetch { list, after }: Fetch) -> Option<Response> {
    let (lists, account) = (&agent.shared().edge.lists, agent.protection().account());
    let Some(after) = after else { return lists.remove(list).map(|_| Response::empty(200)) };
    let rest = lists.get(list)?;
    // The end of a whole body returns more memory than its pieces take.
    let waiting = account.wait_for(
        (Purpose::Answers, Rank::Urgent),
        2 * PIECE_LEN,
        Instant::now() + WAIT_MAX,
    );
    let _share = match matches!(rest, Rest::List(_)).then_some(waiting) {
        Some(waiting) => match waiting.await {
            Ok(share) => Some(share),
            Err(error) => return Some(error.into()),
        },
        None => None,
    };
    let (body, cursor) = match rest {
        Rest::List(pieces) => render(pieces.after(after)).await,
        Rest::Body(body) => {
            let start = str::from_utf8(&after).ok()?.parse().ok().filter(|it| *it < body.len())?;
            let end = body.len().min(start + PIECE_LEN);
            (body.slice(start..end), (end < body.len()).then(|| end.to_string().into()))
        }
    };
    let next = cursor.map(|it| held::parameters(list, &it, &agent.view().context));
    Some(Response { next, ..Response::json(200, body) })
}

/// Returns the next piece of a list, and the cursor after it.
async fn render(mut pieces: Pieces) -> (Bytes, Option<Vec<u8>>) {
    let mut body = BytesMut::new();
    while body.len() < PIECE_LEN
        && let Some(rendered) = pieces.next_rendered()
    {
        body.extend_from_slice(&rendered);
        tokio::task::yield_now().await;
    }
    (body.freeze(), pieces.cursor().map(<[u8]>::to_vec))
}

impl<T: Clone + Send + 'static> HeldLists<T> {
    /// If there is no room, the list whose client has stalled for the longest time makes some.
    fn insert(&self, id: Uuid, list: T, account: &Account) -> Result<(), Error> {
        let mut lists = self.lock();
        if LISTS_MAX <= lists.by_id.len() {
            let oldest = lists.by_id.iter().map(|(id, (_, used, _))| (*used, *id)).min();
            let Some((_, stalled)) = oldest.filter(|it| STALLED <= it.0.elapsed()) else {
                let limit = "the number of long lists in progress";
                return Err(Error::Limited { limit, retry_after_secs: 1, is_last_resort: false });
            };
            lists.by_id.remove(&stalled);
        }
        lists.by_id.insert(id, (list, Instant::now(), account.mark()));
        if !std::mem::replace(&mut lists.is_swept, true) {
            tokio::spawn(self.clone().sweep(account.clone()));
        }
        Ok(())
    }

    fn get(&self, id: Uuid) -> Option<T> {
        let mut lists = self.lock();
        let (list, used, _) = lists.by_id.get_mut(&id)?;
        *used = Instant::now();
        Some(list.clone())
    }

    fn remove(&self, id: Uuid) -> Option<T> {
        self.lock().by_id.remove(&id).map(|it| it.0)
    }

    /// Removes abandoned lists, until no list is left.
    async fn sweep(self, account: Account) {
        loop {
            sleep(SWEEP).await;
            let mut lists = self.lock();
            let abandoned =
                lists.by_id.extract_if(.., |_, it| account.gives_up_on(it.1.elapsed(), it.2));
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

/// Longer bodies are sent in pieces.
const WHOLE_LEN_MAX: usize = 3 << 20;

/// The same for the answer to a write. The first piece of a body has this length too.
const WRITTEN_LEN_MAX: usize = 64 << 10;

const SWEEP: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::account::STALL_MAX;

    #[tokio::test(start_paused = true)]
    async fn only_a_stalled_or_released_list_makes_room_for_a_new_one() {
        let lists = HeldLists::default();
        let insert = |id: usize| {
            lists.insert(Uuid(id as u128), id, &Account::default()).map_err(|it| it.status())
        };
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
            lists.insert(Uuid(1), Arc::clone(&list), &Account::default()).unwrap();
            for _ in 0..3 {
                sleep(STALL_MAX / 2).await;
                assert!(lists.get(Uuid(1)).is_some());
            }
            sleep(STALL_MAX + 2 * STALLED).await;
            assert_eq!(Arc::strong_count(&list), 1);
        }
    }
}
