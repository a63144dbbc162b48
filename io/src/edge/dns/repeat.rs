//! Forwards the questions of a client agent to its servers, and repeats their last responses while they fail.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::timeout;
use tribune_api::dns::{Config, OwnRecords, Rcode};
use tribune_api::http::Response;
use tribune_api::repeated;
use tribune_core::rpc::Recipient;

use super::wire::{adapted, answer_key, is_complete, rcode};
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
    let own = (agent.clone(), key.clone(), question.clone(), Arc::clone(&config));
    let recording = async move {
        let ((agent, key, question, config), response) = (own, asking.await.ok()?);
        let has = |it: Rcode| rcode(&response.body) == Some(it as u8);
        if let Some(rcode) = [Rcode::NoError, Rcode::NxDomain].into_iter().find(|it| has(*it)) {
            let replaces =
                rcode == Rcode::NoError && is_complete(&response.body, &question, &config);
            let mut last = agent.shared().edge.last_answers();
            if replaces {
                last.replace_formats(&key, asked);
            }
            last.record(key, asked, rcode, &response);
        }
        Some(response)
    };
    let edge = &agent.shared().edge;
    let patience = edge.last_answers().patience(&key, (&agent.view(), asked), &config);
    let response = match patience {
        None => recording.await,
        Some(it) if it.is_zero() => None,
        // A slow response is still recorded after its client has got the earlier one.
        Some(it) => timeout(it, tokio::spawn(recording)).await.ok().and_then(Result::ok).flatten(),
    };
    let is_answered = response.as_ref().is_some_and(|it| {
        rcode(&it.body) != Some(Rcode::ServFail as u8) && !repeated::lacks_datacenters(it)
    });
    if is_answered {
        let response = response?;
        if OwnRecords::may_be_outdated(&response) {
            return amended(agent, &response, question, &config).await;
        }
        return Some(response.body);
    }
    let response = response.map(|it| it.body);
    let last = edge.last_answers().repeat(&key, (&agent.view(), agent.now()), &config);
    let Some(last) = last else { return response };
    amended(agent, &last, question, &config).await.or(response)
}

/// Returns a response without the agent's own instances that clients should no longer use. `None`: no other is left.
async fn amended(
    agent: &AgentHandle,
    response: &Response,
    question: &ReceivedQuestion,
    config: &Config,
) -> Option<Bytes> {
    let own = OwnRecords::of(response);
    let ids = own.iter().flat_map(OwnRecords::ids).collect();
    let health = agent.own_health(ids).await;
    let withdrawn: BTreeSet<_> = own.iter().flat_map(|it| it.withdrawn(&health)).collect();
    adapted((&response.body, &withdrawn), question, config).map(Bytes::from)
}
