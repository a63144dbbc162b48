//! Executes the [`Task`] of a request. The agent does most of them, and this module those about the process.

use std::pin::pin;

use tokio::sync::{mpsc, oneshot};
use tribune_api::agent::{AgentCall, Counter, LogCall};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_api::operator::OperatorReply;
use tribune_core::request::{Exchange, Requester, Task};
use tribune_core::{Call, PoolKind, Reply, Step};

use super::api::{Api, Reloads};
use super::{download, login, observation};
use crate::address;
use crate::handle::AgentHandle;
use crate::limit::Admitted;
use crate::observe::meter;
use crate::observe::monitor::Monitor;

/// Executes a task within its limits. Only the clients of an `api` may join, reload, and read the log.
pub(super) async fn execute(
    agent: &AgentHandle,
    exchange: &mut Exchange<'_>,
    task: Box<Task>,
    api: Option<&Api>,
) -> Result<Reply, Error> {
    let _parked = admit(agent, exchange, &task.step, api.is_some())?;
    let reservation = task.claim.map(|it| agent.budget().try_reserve(it)).transpose()?;
    let Some(reservation) = reservation.as_ref().filter(|_| task.is_sheddable) else {
        return perform(agent, task, api).await;
    };
    tokio::select! {
        biased;
        reply = perform(agent, task, api) => reply,
        error = reservation.shed() => Err(error),
    }
}

/// Applies the limits that depend on the call. The result counts a waiting request of its client.
fn admit(
    agent: &AgentHandle,
    exchange: &Exchange<'_>,
    step: &Step,
    is_client: bool,
) -> Result<Option<Admitted>, Error> {
    let (Step::Submit(call), Some(request)) = (step, exchange.request()) else { return Ok(None) };
    let protection = agent.protection();
    if matches!(exchange.requester(), Requester::Agent { .. })
        && matches!(call, Call::Agent(..) | Call::ForceLeave { .. })
    {
        protection.admission.admit_forwarded(&request)?;
    }
    if is_client && matches!(call, Call::Forward { .. }) {
        protection.rates.admit_forward(agent, &request)?;
    }
    protection.park(call, request.remote.filter(|_| is_client))
}

async fn perform(agent: &AgentHandle, task: Box<Task>, api: Option<&Api>) -> Result<Reply, Error> {
    if !matches!(&task.step, Step::Submit(call) if !matches!(call, Call::Agent(..))) {
        // Few requests come here, and the futures of the others stay small.
        return Box::pin(perform_in_process(agent, *task, api)).await;
    }
    let (timer, start, submitted) = {
        let Task { step: Step::Submit(call), wait_max, order, .. } = *task else {
            unreachable!("see above")
        };
        agent.meter().count(Counter::RpcQuery, matches!(call, Call::Read { .. }).into());
        let timer = meter::write_timer(&call);
        (timer, timer.map(|_| agent.now()), agent.submit_within(call, wait_max, order))
    };
    let mut reply = submitted.await;
    if let (Some(timer), Some(start)) = (timer, start) {
        agent.meter().time(timer, agent.now().since(start));
    }
    if let Ok(Reply::Operator { reply: OperatorReply::Page(view), .. }) = &mut reply {
        view.diagnosis = agent.observer().diagnosis();
    }
    reply
}

async fn perform_in_process(
    agent: &AgentHandle,
    task: Task,
    api: Option<&Api>,
) -> Result<Reply, Error> {
    match (task.step, api) {
        (Step::Submit(Call::Agent(AgentCall::Reload, _)), Some(Api { reloads: Some(it), .. })) => {
            reload(it).await
        }
        (Step::Submit(Call::Agent(AgentCall::Log(call), _)), Some(Api { log: Some(log), .. })) => {
            Ok(read_log(log, &call).await.into())
        }
        (Step::Submit(mut call), _) => {
            if let Call::Agent(call, caller) = &mut call
                && let Some(response) = observation::answer(agent, call, caller).await?
            {
                return Ok(response.into());
            }
            agent.submit_within(call, task.wait_max, task.order).await
        }
        (Step::Login(login), _) => login::answer(agent, &login, task.tracking).await,
        (Step::Download(step), _) => download::answer(agent, step).await.map(Reply::Answer),
        (Step::Join { address, pool }, Some(api)) => {
            let port = if pool == PoolKind::Lan { api.join_port } else { api.join_port_wan };
            agent.submit(Call::Join { pool, addrs: address::resolve(&address, port).await? }).await
        }
        (Step::Join { .. } | Step::Done(_), _) => unreachable!("no such task is made"),
    }
}

async fn read_log(log: &Monitor, call: &LogCall) -> Response {
    let mut reading = pin!(log.read(call));
    let (lines, last) = tokio::select! {
        biased;
        read = &mut reading => read,
        // The token may end during a wait. So the next request gets these lines, if it is authorized.
        () = async {} => {
            let (_, last) = reading.await;
            (String::new(), call.after.unwrap_or(last))
        }
    };
    call.response(lines, last)
}

/// Requests a reload of the configuration, and waits for the result.
async fn reload(reloads: &Reloads) -> Result<Reply, Error> {
    let (reply, result) = oneshot::channel();
    reloads.try_send(reply).map_err(|error| match error {
        mpsc::error::TrySendError::Full(_) => Error::Overloaded,
        mpsc::error::TrySendError::Closed(_) => Error::ShuttingDown,
    })?;
    result.await.map_err(|_| Error::ShuttingDown)?.map_err(Error::Reload)?;
    Ok(Reply::Done)
}
