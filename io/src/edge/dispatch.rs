//! Executes the requests of this agent's own clients, also those that the web interface and xDS make for them.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tribune_api::agent::AgentCall;
use tribune_api::cached::{Key, Retraction};
use tribune_api::error::Error;
use tribune_api::held;
use tribune_api::http::{Request, Response};
use tribune_core::fallback::Key as _;
use tribune_core::rpc::{self, Forward};
use tribune_core::{Answer, Call, PoolKind, Reply, Step};

use super::execute::{Execution, execute_counted};
use super::http::Api;
use super::pieces::Streamed;
use crate::address;
use crate::handle::AgentHandle;

/// Answers a request from the view if possible, and otherwise submits a call to the agent.
pub(super) async fn answer(request: &Request<'_>, api: &Api) -> Result<Answer, Error> {
    api.agent.answer(request, None, |step| admit(step, request, api)).await
}

/// Like [`answer`], but a server may send a long list in pieces.
pub(super) async fn stream(request: &Request<'_>, api: &Arc<Api>) -> Result<Streamed, Error> {
    let execute = |mut step| {
        if let Step::Submit(Call::Forward { forward, .. }) = &mut step
            && let Forward { request: rpc::Request::Http(request), .. } = forward
        {
            held::offer(request);
        }
        admit(step, request, api)
    };
    let result = api.agent.answer(request, None, execute).await;
    match &result {
        Ok(answer) => retract(request, &answer.response, &api.agent),
        Err(Error::UnknownToken) => retract(request, &Error::UnknownToken.into(), &api.agent),
        Err(_) => {}
    }
    Ok(Streamed::of(result?, request, api))
}

/// Like [`stream`], but joins the pieces unless they are too long to be kept.
pub(super) async fn collect(request: &Request<'_>, api: &Arc<Api>) -> Result<Streamed, Error> {
    let budget = api.agent.budget();
    stream(request, api).await?.collect(budget, Key::STORE_LEN_MAX.min(budget.max() / 4)).await
}

/// Drops the earlier answers that a response proves wrong.
fn retract(request: &Request<'_>, response: &Response, agent: &AgentHandle) {
    let edge = &agent.shared().edge;
    if (response.status == 403
        || Retraction::may_follow(request, response) && !edge.http_fallback.is_empty())
        && let Some(retraction) = Retraction::of(request, response, &agent.view().context)
    {
        edge.retract(&retraction);
    }
}

/// Applies what only clients of this process have to a step: limits, and access to its configuration and log.
fn admit<'a>(step: Step, request: &Request<'_>, api: &'a Api) -> Execution<'a> {
    let (agent, protection) = (&api.agent, api.agent.protection());
    let parked = match step {
        Step::Submit(Call::Agent(AgentCall::Reload, _)) if api.reloads.is_some() => {
            return Execution::of(async { reload(api).await.map(Reply::from) });
        }
        Step::Submit(Call::Agent(AgentCall::Log(call), _)) if let Some(log) = &api.log => {
            return Execution::of(async move {
                let mut reading = pin!(log.read(&call));
                let (lines, last) = tokio::select! {
                    biased;
                    read = &mut reading => read,
                    // The token may end during a wait. So the next request gets these lines, if it is authorized.
                    () = async {} => {
                        let (_, last) = reading.await;
                        (String::new(), call.after.unwrap_or(last))
                    }
                };
                Ok(call.response(lines, last).into())
            });
        }
        Step::Join { address, pool } => {
            let port = match pool {
                PoolKind::Lan => api.join_port,
                PoolKind::Wan => api.join_port_wan,
            };
            return Execution::of(async move {
                let addrs = address::resolve(&address, port).await?;
                agent.submit(Call::Join { pool, addrs }).await
            });
        }
        Step::Submit(Call::Forward { .. })
            if let Err(error) = protection.rates.admit_forward(agent, request) =>
        {
            Err(error)
        }
        Step::Submit(ref call) => protection.park(call, request.remote),
        Step::Done(_) | Step::Login(_) | Step::Download(_) => Ok(None),
    };
    match parked {
        Ok(parked) => execute_counted(agent, step, request, None).keeping(parked),
        Err(error) => Execution::failed(error),
    }
}

/// Requests a reload of the configuration, and waits for the result.
async fn reload(api: &Api) -> Result<Response, Error> {
    let (reply, result) = oneshot::channel();
    let reloads = api.reloads.as_ref().ok_or(Error::ShuttingDown)?;
    reloads.try_send(reply).map_err(|error| match error {
        mpsc::error::TrySendError::Full(_) => Error::Overloaded,
        mpsc::error::TrySendError::Closed(_) => Error::ShuttingDown,
    })?;
    match result.await {
        Ok(Ok(())) => Ok(Response::empty(200)),
        Ok(Err(text)) => Err(Error::Reload(text)),
        Err(_) => Err(Error::ShuttingDown),
    }
}
