//! Answers whose bodies come in pieces. Each piece is rendered or requested when the client has room for it.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::task::yield_now;
use tribune_api::error::Error;
use tribune_api::held;
use tribune_api::http::{OwnedRequest, Request, Response};
use tribune_api::memory::{self, Purpose, Rank};
use tribune_base::time::Duration;
use tribune_core::admission::Mark;
use tribune_core::{Answer, Pieces};

use super::dispatch;
use super::execute::execute;
use super::http::Api;
use crate::admission::MemoryBudget;
use crate::handle::AgentHandle;
use crate::http_server::{Body, Rest};

/// A response with the beginning of its body.
pub(super) struct Streamed {
    pub(super) response: Response,
    pub(super) rest: Option<Rest>,
}

/// Who answers the requests for [further pieces](Response::next).
enum Supplier {
    Api(Arc<Api>, OwnedRequest),
    Server(HeldList),
}

/// A list that a server [holds](held). Dropping this releases it.
struct HeldList {
    agent: AgentHandle,
    request: OwnedRequest,
    /// The parameters of the second piece.
    second: String,
}

impl From<Response> for Streamed {
    fn from(response: Response) -> Self {
        Self { response, rest: None }
    }
}

impl AsRef<Response> for Streamed {
    fn as_ref(&self) -> &Response {
        &self.response
    }
}

impl Streamed {
    pub(super) fn of(
        Answer { mut response, pieces }: Answer,
        request: &Request<'_>,
        api: &Arc<Api>,
    ) -> Self {
        if let Some(pieces) = pieces {
            return Self::of_list(response, pieces, api.agent.budget());
        }
        let rest = response.next.take().map(|next| {
            let supplier = match HeldList::of(&api.agent, request, &next) {
                Some(list) => Supplier::Server(list),
                None => {
                    Supplier::Api(Arc::clone(api), request.to_owned(&api.agent.view().context.node))
                }
            };
            supplier.piece(next)
        });
        Self { response, rest }
    }

    pub(super) fn of_list(response: Response, pieces: Pieces, budget: &MemoryBudget) -> Self {
        let Body { first, rest } = render(pieces, budget.clone(), budget.mark());
        Self { response: Response { body: first, ..response }, rest }
    }

    /// Joins pieces until the body is whole or longer than `len_max`, or the budget has no room for the next one.
    pub(super) async fn collect(
        self,
        budget: &MemoryBudget,
        len_max: usize,
    ) -> Result<Self, Error> {
        let Self { mut response, mut rest } = self;
        if rest.is_none() {
            return Ok(response.into());
        }
        let mut body = std::mem::take(&mut response.body).to_vec();
        let mut reservation = budget.record(Purpose::Answers, body.len());
        while let Some(next) = rest.take_if(|_| body.len() <= len_max) {
            let next = next.await?;
            if reservation
                .grow_to(Rank::Large, memory::cost(body.len() + next.first.len()))
                .is_err()
            {
                rest = Some(Box::pin(async { Ok(next) }));
                break;
            }
            body.extend_from_slice(&next.first);
            rest = next.rest;
        }
        response.body = body.into();
        budget.hold(&mut response.body, None);
        Ok(Self { response, rest })
    }
}

fn render(mut pieces: Pieces, budget: MemoryBudget, began: Mark) -> Body {
    if pieces.current_mut().is_empty() {
        *pieces.current_mut() = pieces.next_rendered().unwrap_or_default();
        budget.hold(pieces.current_mut(), None);
    }
    let Some(first) = pieces.next() else { return Body::default() };
    let rest = async move {
        // Otherwise a long list for a fast client could occupy this thread for seconds.
        yield_now().await;
        match budget.ask(|it, now| it.drops_list(now, began)) {
            true => Err(Purpose::Answers.refusal()),
            false => Ok(render(pieces, budget, began)),
        }
    };
    Body { first, rest: Some(Box::pin(rest)) }
}

impl Supplier {
    fn piece(self, parameters: String) -> Rest {
        Box::pin(async move {
            yield_now().await;
            let mut response = match &self {
                Self::Api(api, request) => {
                    dispatch::answer(&request.for_next(&parameters).as_request(), api).await?.into()
                }
                Self::Server(list) => {
                    send(list.agent.clone(), held::request(&list.request, &parameters)).await
                }
            };
            match response.status {
                200 => response.mark_filtered_events(),
                // The server has dropped the list, or has no room for its piece.
                404 | 429 | 503 => return Err(Purpose::Answers.refusal()),
                _ => return Err(Error::Refused("The server has not sent the whole list".into())),
            }
            Ok(Body { first: response.body, rest: response.next.map(|it| self.piece(it)) })
        })
    }
}

/// Releases the list that `response` begins, if it does, because the request is repeated.
pub(super) fn abandon(agent: &AgentHandle, request: &Request<'_>, response: Response) {
    let second = response.next.filter(|_| held::Fetch::of(request).is_none());
    drop(second.and_then(|it| HeldList::of(agent, request, &it)));
}

impl HeldList {
    fn of(agent: &AgentHandle, request: &Request<'_>, second: &str) -> Option<Self> {
        let request =
            held::continues(second).then(|| request.to_owned(&agent.view().context.node))?;
        Some(Self { agent: agent.clone(), request, second: second.to_owned() })
    }
}

impl Drop for HeldList {
    fn drop(&mut self) {
        // If the request is not sent or fails, the server releases the list later by itself.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(send(self.agent.clone(), held::release(&self.request, &self.second)));
        }
    }
}

/// The limits of this agent have counted the list once. A server that passes pieces on counts each of them, and its
/// limits must slow the list down instead of breaking it.
async fn send(agent: AgentHandle, request: OwnedRequest) -> Response {
    let request = request.as_request();
    let mut attempts = 1;
    loop {
        let answer = agent.answer(&request, None, |step| execute(&agent, step, None)).await;
        let answer = answer.unwrap_or_else(Answer::from);
        if !matches!(answer.response.status, 429 | 503) || attempts == ATTEMPTS_MAX {
            return answer.response;
        }
        attempts += 1;
        tokio::time::sleep(RETRY).await;
    }
}

const ATTEMPTS_MAX: u32 = 60;

const RETRY: Duration = Duration::from_millis(500);
