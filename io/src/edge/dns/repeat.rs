//! Forwards the questions of a client agent to its servers, and repeats their last responses while they fail.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::dns::{Config, OwnRecords};
use tribune_api::http::Response;
use tribune_core::fallback::Verdict;
use tribune_core::rpc::Recipient;

use super::wire::{adapted, answer_key, is_complete, rcode};
use super::{ReceivedQuestion, Source, ask, plain};
use crate::edge::fallback::Served;
use crate::handle::AgentHandle;

/// Returns the response of a server, or else the last one that may be repeated.
pub(super) async fn ask_server(
    agent: &AgentHandle,
    question: &ReceivedQuestion,
    source: &impl Source,
) -> Option<Bytes> {
    let (config, asking) = (source.config(), ask(agent, question, source, Recipient::AnyServer));
    let Some(key) = answer_key(question, (source.attempt(), &agent.view()), &config) else {
        return Some(asking.await.ok()?.body);
    };
    let ask = || {
        let (question, config) = (question.clone(), Arc::clone(&config));
        async move {
            let response = asking.await.unwrap_or_else(|_| plain(Bytes::new()));
            let verdict = |it| Verdict::of_dns(it, is_complete(&response.body, &question, &config));
            (rcode(&response.body).map_or(Verdict::Failed, verdict), response.into())
        }
    };
    let terms = || key.terms(&agent.view(), &config);
    let body = match agent.shared().edge.dns_fallback.answer(&key, terms, ask).await {
        Served::New(new) if OwnRecords::may_be_outdated(&new.response) => {
            amended(agent, &new.response, question, &config).await
        }
        Served::New(new) => Some(new.response.body),
        Served::Earlier(earlier, failure) => amended(agent, &earlier.response, question, &config)
            .await
            .or_else(|| Some(failure?.body)),
    };
    body.filter(|it| !it.is_empty())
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
