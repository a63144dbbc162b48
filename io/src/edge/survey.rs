//! Drives the [`Survey`] with which a server asks the agents about their traffic, and answers its questions.

use std::sync::Arc;

use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, timeout};
use tribune_acl::Caller;
use tribune_api::agent::AgentCall;
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_api::traffic::{Question, Report, Survey, TrafficCall};
use tribune_base::cbor;
use tribune_base::time::Duration;
use tribune_core::rpc::{Forward, Recipient, Request};
use tribune_core::{Answer, Call, PoolKind, Reply};

use super::shared_surveys::FinishedSurvey;
use super::traffic::traffic;
use crate::handle::AgentHandle;

/// Answers a client's request about traffic.
pub(super) async fn respond(
    agent: &AgentHandle,
    call: &TrafficCall,
    caller: &Caller,
) -> Result<Response, Error> {
    let survey = match call.question() {
        None => {
            let (view, report) = (agent.view(), traffic(agent).load(agent.now()));
            let survey = Survey::of_agent(&view.context.node, report, &view.snapshot);
            Some((Arc::new(survey), Duration::ZERO))
        }
        Some(_) if call.skips_survey(&agent.view().snapshot) => None,
        Some(question) => {
            let finished = shared(agent, question).await?;
            Some((finished.survey, agent.now().since(finished.began)))
        }
    };
    let (view, survey) = (agent.view(), survey.as_ref().map(|(survey, age)| (&**survey, *age)));
    Ok(call.response(survey, caller, &view.snapshot, &view.coordinates, &view.context))
}

/// Answers the question of a server.
pub(super) async fn answer(agent: &AgentHandle, question: &Question) -> Result<Answer, Error> {
    if *question == Question::Refusals {
        return Ok(agent.submit(AgentCall::Refusals.into()).await?.into());
    }
    let report = traffic(agent).report(agent.now(), question);
    Ok(report.response().into())
}

/// Returns a recent survey with this question, or else runs one.
async fn shared(agent: &AgentHandle, question: &Question) -> Result<FinishedSurvey, Error> {
    let slot = agent.shared().edge.surveys.slot(agent.now(), question)?;
    let mut slot = slot.lock().await;
    if let Some(finished) = slot.clone().filter(|it| agent.now() < it.valid_until) {
        return Ok(finished);
    }
    let began = agent.now();
    let Reply::Members(members) = agent.submit(Call::Members { pool: PoolKind::Lan }).await? else {
        unreachable!("the agent replies to this call with its members")
    };
    let mut survey = Survey::new(question.clone(), &members, &agent.view().snapshot);
    drop(members);
    // The survey names the agents that have not answered by then.
    _ = timeout(TrafficCall::SURVEY_MAX, ask_all(agent, question, &mut survey)).await;
    let valid_until = agent.now() + survey.lifetime();
    Ok(slot.insert(FinishedSurvey { survey: Arc::new(survey), began, valid_until }).clone())
}

async fn ask_all(agent: &AgentHandle, question: &Question, survey: &mut Survey) {
    let (mut calls, names) = (JoinSet::new(), survey.agents_to_ask());
    let mut on_reply = |ended: Result<(String, _), JoinError>| {
        if let Ok((node, result)) = ended {
            survey.on_reply(&node, result, &agent.view().snapshot);
        }
    };
    for (number, node) in names.into_iter().enumerate() {
        if number != 0 && number % BATCH_LEN == 0 {
            sleep(BATCH_PAUSE).await;
        }
        let Ok(permit) = Arc::clone(&agent.shared().edge.surveys.calls).acquire_owned().await
        else {
            return;
        };
        let (agent, question) = (agent.clone(), question.clone());
        calls.spawn(async move {
            let result = timeout(CALL_MAX, ask(&agent, &node, question)).await;
            drop(permit);
            (node, result.unwrap_or(Err(Error::Timeout)))
        });
        while let Some(ended) = calls.try_join_next() {
            on_reply(ended);
        }
    }
    while let Some(ended) = calls.join_next().await {
        on_reply(ended);
    }
}

async fn ask(agent: &AgentHandle, node: &str, question: Question) -> Result<Report, Error> {
    let answer = if node == agent.view().context.node {
        answer(agent, &question).await?
    } else {
        let recipient = Recipient::Agent(node.to_owned());
        let forward = Forward { request: Request::Survey(question), recipient };
        agent.submit(Call::Forward { forward, wait: Duration::ZERO }).await?.into()
    };
    cbor::decode(&answer.response.body).map_err(|_| Error::AgentUnreachable)
}

/// Each call needs a connection with a handshake, so a survey makes at most a thousand calls a second.
const BATCH_LEN: usize = 16;
const BATCH_PAUSE: Duration = Duration::from_millis(16);

/// How long a server waits for one agent.
const CALL_MAX: Duration = Duration::from_secs(2);
