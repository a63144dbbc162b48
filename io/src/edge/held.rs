//! The long answers that this server holds for other agents, see [`tribune_api::held`].
//!
//! A list keeps its view and no bytes. Each request renders one piece, so it may be repeated.

use bytes::{Bytes, BytesMut};
use tokio::time::sleep;
use tribune_api::error::Error;
use tribune_api::held::{self, Fetch};
use tribune_api::http::Response;
use tribune_api::memory::Purpose;
use tribune_base::id::Uuid;
use tribune_core::admission::{CHECK_INTERVAL, Claim};
use tribune_core::{Answer, Pieces};

use super::state::HeldAnswer;
use crate::admission::lock;
use crate::handle::AgentHandle;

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
            (
                body,
                pieces.cursor().map(<[u8]>::to_vec),
                HeldAnswer::List(pieces.after(Bytes::new())),
            )
        }
        None => {
            let cursor = WRITTEN_LEN_MAX.to_string().into();
            (
                response.body.slice(..WRITTEN_LEN_MAX),
                Some(cursor),
                HeldAnswer::Body(response.body.clone()),
            )
        }
    };
    let id = agent.new_id();
    let next = cursor.map(|it| held::parameters(id, &it, &agent.view().context));
    match lock(&agent.shared().edge.lists).insert(agent.budget().mark(), id, rest) {
        Ok(()) => {
            tokio::spawn(remove_when_abandoned(agent.clone(), id));
            Ok(Response { body, next, ..response }.into())
        }
        Err(_) if response.committed.is_some() => Ok(response.into()),
        Err(error) => Err(error),
    }
}

/// Answers a request about a list. `None`: this server does not hold it.
pub(super) async fn answer(agent: &AgentHandle, Fetch { list, after }: Fetch) -> Option<Response> {
    let Some(after) = after else { return remove(agent, list).map(|_| Response::empty(200)) };
    let rest = lock(&agent.shared().edge.lists).get(agent.budget().now(), list)?.clone();
    let (body, cursor) = match rest {
        HeldAnswer::List(pieces) => match agent.budget().reserve(PIECE).await {
            Ok(_reservation) => render(pieces.after(after)).await,
            Err(error) => return Some(error.into()),
        },
        // The end of a whole body returns more memory than its pieces take.
        HeldAnswer::Body(body) => {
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

async fn remove_when_abandoned(agent: AgentHandle, id: Uuid) {
    let is_kept = || {
        let lists = lock(&agent.shared().edge.lists);
        agent.budget().ask(|budget, now| lists.keeps(now, id, budget))
    };
    while is_kept() {
        sleep(CHECK_INTERVAL).await;
    }
    remove(&agent, id);
}

/// Freeing the rows of a view can take long, so the caller does that without the lock.
fn remove(agent: &AgentHandle, id: Uuid) -> Option<HeldAnswer> {
    lock(&agent.shared().edge.lists).remove(id)
}

/// A piece ends with the rows that bring it to this length. Each one costs a round trip.
const PIECE_LEN: usize = 960 << 10;
const PIECE: Claim = Claim::urgent(Purpose::Answers, 2 * PIECE_LEN);

/// Longer bodies are sent in pieces.
const WHOLE_LEN_MAX: usize = 3 << 20;

/// The same for the answer to a write. The first piece of a body has this length too.
const WRITTEN_LEN_MAX: usize = 64 << 10;
