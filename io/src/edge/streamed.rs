//! Answers whose bodies come in pieces. Each piece is rendered when the client has room for it.

use tokio::task::yield_now;
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_api::memory::{self, Purpose, Rank};
use tribune_core::Pieces;
use tribune_core::admission::Mark;

use crate::admission::MemoryBudget;
use crate::http_server::{Body, Rest};

/// A response with the beginning of its body.
pub(super) struct Streamed {
    pub(super) response: Response,
    pub(super) rest: Option<Rest>,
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
