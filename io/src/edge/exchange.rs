//! Drives the [`Exchange`] of a request: waits for what it asks for, and reports the results.

use std::pin::Pin;
use std::sync::Arc;

use tokio::runtime::Handle;
use tribune_api::agent::Counter;
use tribune_api::endpoint::{Kind, Route};
use tribune_api::error::Error;
use tribune_api::http::{OwnedRequest, Request, Response};
use tribune_base::id::Index;
use tribune_core::Answer;
use tribune_core::request::forwarded::pause_after;
use tribune_core::request::{Action, AgentSnapshot, Exchange, IncomingRequest, Requester};

use super::api::Api;
use super::execute::execute;
use crate::admission::Reservation;
use crate::handle::AgentHandle;
use crate::http_server::{await_input_read, has_input_ended};

/// Begins the exchange of a request.
pub(super) fn begin<'a>(
    agent: &AgentHandle,
    incoming: IncomingRequest<'a>,
    route: Route,
    requester: Requester,
) -> Exchange<'a> {
    let mut exchange =
        with_snapshot(agent, |snapshot| Exchange::new(incoming, route, requester, snapshot));
    if route.kind == Kind::Bootstrap
        && let Some(file) = &agent.view().context.acl.reset_file
    {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        exchange.on_reset_file(Index(text.trim().parse().unwrap_or(0)));
    }
    exchange
}

/// Executes the actions of an exchange until it responds. With an `api`, the request is that of a client of this process.
pub(super) async fn run(
    agent: &AgentHandle,
    exchange: &mut Exchange<'_>,
    api: Option<&Api>,
) -> Result<Answer, Error> {
    let (edge, budget) = (&agent.shared().edge, agent.budget());
    let mut reservations = Vec::new();
    loop {
        match exchange.poll() {
            Action::Reserve { claim, timeout } => {
                let reservation = match timeout {
                    Some(timeout) => budget.reserve_within(claim, timeout).await,
                    None => budget.try_reserve(claim),
                };
                match reservation {
                    Ok(reservation) => reservations.push(reservation),
                    Err(error) => exchange.on_refused(error),
                }
            }
            Action::ReleaseMemory => reservations.retain(Reservation::is_for_body),
            Action::Evaluate { cost, is_new } => {
                let _permit = edge.http_reads.permit(cost, is_new).await;
                edge.http_reads.measure(cost, || {
                    with_snapshot(agent, |snapshot| {
                        exchange.evaluate(snapshot, &mut || agent.new_id());
                    });
                });
            }
            Action::Execute(task) => {
                let result = execute(agent, exchange, task, api).await;
                if matches!(result, Err(Error::Superseded)) {
                    await_input_read().await;
                }
                if result.is_err() && has_input_ended() {
                    exchange.on_input_ended();
                }
                with_snapshot(agent, |snapshot| exchange.on_reply(result, snapshot));
            }
            Action::Hold { mut answer, rank } => {
                let fits = budget.hold(answer.first_piece_mut(), rank);
                with_snapshot(agent, |snapshot| exchange.on_held(answer, fits, snapshot));
            }
            Action::Tolerate(text) => agent.tolerate(text),
            Action::ReleaseList(request) => release_list(agent, request),
            Action::Retract(retraction) => edge.retract(&retraction),
            Action::Record { key, asked, verdict, response } => {
                edge.http_fallback.record(&key, asked, verdict, &response);
            }
            Action::Respond(result) => {
                // Only answers from the replicated state have metadata.
                if exchange.is_from_view()
                    && result.as_ref().is_ok_and(|it| it.response.meta.is_some())
                {
                    agent.meter().count(Counter::RpcQuery, 1);
                }
                let context = || Arc::clone(&agent.view().context);
                if let Ok(answer) = &result
                    && let Some(service) = exchange.missed_service(answer, context)
                {
                    agent.on_missed(&agent.view(), service);
                }
                return result;
            }
        }
    }
}

/// Passes an input to an exchange, with the agent as it is now.
pub(super) fn with_snapshot<T>(
    agent: &AgentHandle,
    input: impl FnOnce(&AgentSnapshot<'_>) -> T,
) -> T {
    let (view, now) = agent.leased_view();
    input(&AgentSnapshot {
        view: &view,
        now,
        answers: agent.answers(),
        budget_max: agent.budget().max(),
        has_stored_answers: !agent.shared().edge.http_fallback.is_empty(),
    })
}

/// Answers a request that the agent makes itself. With an `api`, it does so in the name of a client.
pub(crate) async fn answer(
    agent: &AgentHandle,
    request: &Request<'_>,
    api: Option<&Api>,
) -> Result<Answer, Error> {
    let incoming = IncomingRequest::Http(request.clone());
    run(agent, &mut begin(agent, incoming, request.route(), Requester::Internal), api).await
}

/// Sends a request about a list that a server holds. The limits of this agent have counted the list once.
pub(super) fn ask_holder(
    agent: AgentHandle,
    request: OwnedRequest,
) -> Pin<Box<dyn Future<Output = Response> + Send>> {
    Box::pin(async move {
        let mut attempts = 1;
        loop {
            let answer = answer(&agent, &request.as_request(), None).await;
            let response = answer.unwrap_or_else(Answer::from).response;
            let Some(pause) = pause_after(&response, attempts) else { return response };
            attempts += 1;
            tokio::time::sleep(pause).await;
        }
    })
}

/// Frees a list at its server. If this request is not sent or fails, the server does that later by itself.
pub(super) fn release_list(agent: &AgentHandle, release: OwnedRequest) {
    if let Ok(runtime) = Handle::try_current() {
        runtime.spawn(ask_holder(agent.clone(), release));
    }
}
