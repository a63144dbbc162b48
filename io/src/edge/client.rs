//! Answers the requests of this agent's own clients, also those that xDS makes for them. Each further piece of a body is
//! requested when the client has room for it.

use std::sync::Arc;

use tribune_api::cached::Key;
use tribune_api::endpoint::Route;
use tribune_api::error::{Error, Outcome};
use tribune_api::held;
use tribune_api::http::{OwnedRequest, Request, Response};
use tribune_api::memory::Purpose;
use tribune_core::fallback::{CachedRead, Key as _, Verdict};
use tribune_core::request::{IncomingRequest, Requester};
use tribune_core::{Answer, Reception};

use super::api::Api;
use super::exchange::{self, ask_holder, release_list, with_snapshot};
use super::streamed::Streamed;
use crate::http_server::{Body, Rest};

/// Answers a request that has this route.
pub(super) async fn stream(
    request: &Request<'_>,
    route: Route,
    reception: Option<Reception>,
    api: &Arc<Api>,
) -> Result<Streamed, Error> {
    let incoming = IncomingRequest::Http(request.clone());
    let exchange = &mut exchange::begin(&api.agent, incoming, route, Requester::Client);
    exchange.on_received(reception);
    Ok(with_rest(exchange::run(&api.agent, exchange, Some(api)).await?, request, api))
}

/// Like [`stream`], but joins the pieces unless they are too long to be kept.
pub(super) async fn collect(
    request: &Request<'_>,
    route: Route,
    api: &Arc<Api>,
) -> Result<Streamed, Error> {
    let budget = api.agent.budget();
    let len_max = Key::STORE_LEN_MAX.min(budget.max() / 4);
    stream(request, route, None, api).await?.collect(budget, len_max).await
}

/// Like [`stream`], for a request that may have the parameter `cached`.
pub(super) async fn stream_cached(
    request: &Request<'_>,
    route: Route,
    cache_control: &str,
    api: &Arc<Api>,
) -> Result<Streamed, Error> {
    let (agent, fallback) = (&api.agent, &api.agent.shared().edge.http_fallback);
    let read = CachedRead::new(request, cache_control, &agent.view())?;
    let exchange = &mut exchange::begin(
        agent,
        IncomingRequest::Http(request.clone()),
        route,
        Requester::Client,
    );
    let lookup = exchange.look_up(&read, &fallback.store(), agent.now())?;
    let mut rest = None;
    if let Some(lookup) = lookup {
        let request = read.request().to_owned(&agent.view().context.node);
        let (key, api) = (lookup.key.clone(), Arc::clone(api));
        let refresh = async move {
            let new = Box::pin(collect(&request.as_request(), route, &api)).await;
            let new = new.unwrap_or_else(|it| Response::from(it).into());
            (Verdict::of_http(&key, &new.response, new.rest.is_none()), new)
        };
        let served;
        (served, rest) = Box::pin(fallback.serve(&lookup, &agent.shared().view, refresh)).await;
        with_snapshot(agent, |snapshot| exchange.on_served(served, rest.is_none(), snapshot));
    }
    let answer = with_rest(exchange::run(agent, exchange, Some(api)).await?, request, api);
    Ok(Streamed { rest: rest.or(answer.rest), ..answer })
}

/// Adds the means to get the rest of an answer's body.
pub(super) fn with_rest(answer: Answer, request: &Request<'_>, api: &Arc<Api>) -> Streamed {
    let Answer { mut response, pieces } = answer;
    if let Some(pieces) = pieces {
        return Streamed::of_list(response, pieces, api.agent.budget());
    }
    let rest = response.next.take().map(|next| {
        let request = request.to_owned(&api.agent.view().context.node);
        let release = held::continues(&next).then(|| held::release(&request, &next));
        RemainingPieces { api: Arc::clone(api), request, release }.piece(next)
    });
    Streamed { response, rest }
}

/// Requests the [further pieces](Response::next) of a body.
struct RemainingPieces {
    api: Arc<Api>,
    request: OwnedRequest,
    /// If a server [holds](held) the list: the request that frees it, which is sent when this is dropped.
    release: Option<OwnedRequest>,
}

impl RemainingPieces {
    fn piece(self, parameters: String) -> Rest {
        Box::pin(async move {
            tokio::task::yield_now().await;
            let agent = &self.api.agent;
            let mut response = if self.release.is_some() {
                ask_holder(agent.clone(), held::request(&self.request, &parameters)).await
            } else {
                let request = self.request.for_next(&parameters);
                exchange::answer(agent, &request.as_request(), Some(&self.api)).await?.into()
            };
            match response.outcome() {
                Outcome::Answered => response.mark_filtered_events(),
                // The server has dropped the list, or has no room for its piece.
                Outcome::NotFound | Outcome::Declined => return Err(Purpose::Answers.refusal()),
                Outcome::Denied | Outcome::Failed | Outcome::Other => {
                    return Err(Error::Refused("The server has not sent the whole list".into()));
                }
            }
            Ok(Body { first: response.body, rest: response.next.map(|it| self.piece(it)) })
        })
    }
}

impl Drop for RemainingPieces {
    fn drop(&mut self) {
        if let Some(release) = self.release.take() {
            release_list(&self.api.agent, release);
        }
    }
}
