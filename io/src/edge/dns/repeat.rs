//! Forwards the questions of a client agent to its servers, and repeats their last responses while they fail.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::time::timeout;
use tribune_api::dns::{OwnRecords, Rcode};
use tribune_api::error::Error;
use tribune_api::repeated;
use tribune_core::Call;
use tribune_core::request::dns::{AnswerKey, LastAnswers};
use tribune_core::rpc::Recipient;

use super::wire::{adapted, answer_key, rcode};
use super::{ReceivedQuestion, Source, ask};
use crate::handle::AgentHandle;

/// Returns the response of a server, or else the last one that may be repeated.
pub(super) async fn ask_server(
    agent: &AgentHandle,
    question: &ReceivedQuestion,
    source: &impl Source,
) -> Option<Bytes> {
    let (config, asked) = (source.config(), agent.now());
    let asking = ask(agent, question, source, Recipient::AnyServer);
    let Some(key) = answer_key(question, (source.attempt(), &agent.view()), &config) else {
        return Some(asking.await.ok()?.body);
    };
    let (own_agent, own_key) = (agent.clone(), key.clone());
    let recording = async move {
        let response = asking.await.ok()?;
        let rcode = [Rcode::NoError, Rcode::ServFail]
            .into_iter()
            .find(|it| rcode(&response.body) == Some(*it as u8));
        if rcode == Some(Rcode::ServFail) {
            forget_if_revoked(&own_agent, &own_key).await;
        }
        lock(&own_agent).record(own_key, asked, rcode.unwrap_or(Rcode::NxDomain), &response);
        Some(response)
    };
    let patience = lock(agent).patience(&key, (&agent.view(), asked), &config);
    let response = match patience {
        None => return Some(recording.await?.body),
        Some(it) if it.is_zero() => None,
        // A slow response is still recorded after its client has got the earlier one.
        Some(it) => timeout(it, tokio::spawn(recording)).await.ok().and_then(Result::ok).flatten(),
    };
    let is_answered = response.as_ref().is_some_and(|it| {
        rcode(&it.body) != Some(Rcode::ServFail as u8) && !repeated::lacks_datacenters(it)
    });
    let response = response.map(|it| it.body);
    if is_answered {
        return response;
    }
    let last = lock(agent).repeat(&key, (&agent.view(), agent.now()), &config);
    let Some(last) = last else { return response };
    let own = OwnRecords::of(&last);
    let ids = own.iter().flat_map(OwnRecords::ids).collect();
    let health = agent.own_health(ids).await;
    let withdrawn = own.iter().flat_map(|it| it.withdrawn(&health)).collect();
    adapted((&last.body, &withdrawn), question, &config).map(Bytes::from).or(response)
}

/// A server also fails a question whose token it does not know.
async fn forget_if_revoked(agent: &AgentHandle, key: &AnswerKey) {
    let is_guarded = agent.view().context.acl.is_on();
    if is_guarded
        && matches!(agent.submit(Call::Confirm(key.token())).await, Err(Error::UnknownToken))
    {
        lock(agent).forget(key.token());
    }
}

fn lock(agent: &AgentHandle) -> MutexGuard<'_, LastAnswers> {
    let last: &Mutex<_> = &agent.shared().edge.last_answers;
    last.lock().unwrap_or_else(PoisonError::into_inner)
}
