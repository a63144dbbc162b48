//! Fetches a long list from the server that holds it, see [`tribune_api::held`].

use tokio::runtime::Handle;
use tribune_api::error::Error;
use tribune_api::held;
use tribune_api::http::{self, OwnedRequest, Response};
use tribune_base::time::Duration;
use tribune_core::rpc::{Forward, Request};
use tribune_core::{Answer, Call, Step};

use super::pieces::{LaterPieces, ResponseFuture};
use crate::edge::execute::execute;
use crate::handle::AgentHandle;

/// If the step forwards a request, lets the server answer in pieces. The caller must continue with [`later_pieces`].
pub(super) fn offer(step: &mut Step) {
    if let Step::Submit(Call::Forward { forward, .. }) = step
        && let Forward { request: Request::Http(request), .. } = forward
    {
        held::offer(request);
    }
}

/// The pieces of the answer to `request` after the first one. Dropping them releases the list.
pub(super) fn later_pieces(next: String, request: OwnedRequest, agent: AgentHandle) -> LaterPieces {
    let list = List { agent, request, second: next.clone() };
    LaterPieces::new(next, move |next| list.fetch(next))
}

/// Releases the list that `response` begins, if it does, because the request is repeated.
pub(in crate::edge) fn abandon(
    agent: &AgentHandle,
    request: &http::Request<'_>,
    response: Response,
) {
    if let Some(second) =
        response.next.filter(|it| held::continues(it) && held::Fetch::of(request).is_none())
    {
        drop(List {
            agent: agent.clone(),
            request: request.to_owned(&agent.view().context.node),
            second,
        });
    }
}

struct List {
    agent: AgentHandle,
    request: OwnedRequest,
    /// The parameters of the second piece.
    second: String,
}

impl List {
    fn fetch(&self, next: &str) -> ResponseFuture {
        Box::pin(send(self.agent.clone(), held::request(&self.request, next)))
    }
}

impl Drop for List {
    fn drop(&mut self) {
        // If the request is not sent or fails, the server releases the list later by itself.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(send(self.agent.clone(), held::release(&self.request, &self.second)));
        }
    }
}

/// The limits of this agent have counted the list once. A server that passes pieces on counts each of them, and its
/// limits must slow the list down instead of breaking it.
async fn send(agent: AgentHandle, request: OwnedRequest) -> Result<Response, Error> {
    let request = request.as_request();
    let mut attempts = 1;
    loop {
        let answer = agent.answer(&request, None, |step| execute(&agent, step, None)).await;
        let answer = answer.unwrap_or_else(Answer::from);
        if !matches!(answer.response.status, 429 | 503) || attempts == ATTEMPTS_MAX {
            return Ok(answer.response);
        }
        attempts += 1;
        tokio::time::sleep(RETRY).await;
    }
}

const ATTEMPTS_MAX: u32 = 60;

const RETRY: Duration = Duration::from_millis(500);

#[tokio::test]
async fn a_list_is_released_when_its_reader_goes() {
    use tribune_api::http::Method;
    use tribune_api::plan::Context;
    use tribune_base::id::Uuid;

    use crate::{clock::Clock, entropy::Ids, handle::ToAgent};

    let view = tribune_core::View::new(Context::new("dc1", "c1").into());
    let (agent, mut queue) =
        AgentHandle::new(Clock::start(), Ids::seeded(1), view, Default::default());
    let request = http::Request::new(Method::Get, "/v1/kv/", "keys", Default::default());
    let next = held::parameters(Uuid(7), b"a", &Context::new("dc1", "n1"));
    drop(later_pieces(next, request.to_owned("c1"), agent));
    let Some(ToAgent::Request { call: Call::Forward { forward, .. }, .. }) = queue.recv().await
    else {
        panic!("no request is forwarded")
    };
    let Request::Http(sent) = forward.request else { panic!("{forward:?}") };
    assert_eq!(
        held::Fetch::of(&sent.as_request()),
        Some(held::Fetch { list: Uuid(7), after: None })
    );
}
