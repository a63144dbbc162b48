//! Drives the [`Exchange`] of a question that needs the leader, a server, other datacenters or recursors.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::dns::{Config, Elsewhere, ForwardedQuestion, OwnRecords, Question, Rcode};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_api::query::Rows;
use tribune_api::repeated::OwnHealth;
use tribune_core::fallback::{Served, StoreLookup, Verdict};
use tribune_core::request::dns::{Action, Attempt, Exchange, Resolution};
use tribune_core::rpc::Recipient;
use tribune_core::{Answer, Call, Reply};

use super::costly::Cost;
use super::count::QuestionCounter;
use super::recursor::{self, failure};
use super::responder::Responder;
use super::settings::Settings;
use super::source::{Catalog, Source};
use super::wire::{self, ReceivedQuestion, Transport, caller_at};
use crate::edge::traffic::origin_of;
use crate::handle::AgentHandle;

/// A response from the data of this agent, and where a better one may be.
pub(super) struct LocalResponse {
    pub(super) body: Bytes,
    pub(super) elsewhere: Option<Elsewhere>,
}

/// Answers a question from the data of `source`, and from the instances `found` in other datacenters.
pub(super) async fn evaluate<S: Source>(
    source: &Arc<S>,
    question: &ReceivedQuestion,
    found: Option<&Rows>,
) -> LocalResponse {
    let mut responder =
        Responder::new(Arc::clone(source), source.agent().map_or(0, AgentHandle::draw));
    let (caller, mut response) = (caller_at(question.from), Vec::new());
    let ReceivedQuestion { packet, transport, .. } = question;
    let compute = || responder.respond(packet, *transport, &caller, found, &mut response);
    match Cost::of(&**source, packet).in_turn(compute).await {
        Some(_) => LocalResponse { body: response.into(), elsewhere: responder.elsewhere() },
        None => LocalResponse { body: failure(question, &source.config()), elsewhere: None },
    }
}

/// Returns the response to a question after its first evaluation.
pub(super) async fn resolve(
    source: &impl Source,
    question: &ReceivedQuestion,
    mut last: LocalResponse,
) -> Response {
    let (config, recursion) = (source.config(), source.recursion());
    if last.elsewhere.is_none() {
        return plain(last.body);
    }
    let Some(agent) = source.agent() else {
        return plain(recursor::complete(recursion, question, &config, last.body).await);
    };
    let mut exchange = Exchange::new(source.attempt().clone(), question.forwarded(&config));
    let catalog = |it: &Exchange| Catalog::at(agent, Arc::clone(&config), it.attempt.clone());
    let mut action = exchange.on_evaluated(last.elsewhere.take(), &agent.view(), agent.now());
    let body = loop {
        action = match action {
            Action::Evaluate => {
                last = evaluate(&catalog(&exchange), question, None).await;
                exchange.on_evaluated(last.elsewhere.take(), &agent.view(), agent.now())
            }
            Action::Submit(call) => {
                let result = agent.submit(call).await;
                exchange.on_reply(result, &agent.view())
            }
            Action::AskServer(call) => {
                let body = ask_server(agent, call, question, &exchange.attempt, &config).await;
                let result = body.map(|it| plain(it).into()).ok_or(Error::NoServers);
                exchange.on_reply(result, &agent.view())
            }
            Action::Respond => return plain(last.body),
            Action::RespondViaRecursors(Resolution::Local) => break last.body,
            Action::RespondViaRecursors(Resolution::Remote(body)) => break body,
            Action::RespondViaRecursors(Resolution::Instances(found)) => {
                break evaluate(&catalog(&exchange), question, Some(&found)).await.body;
            }
            Action::RespondViaRecursors(Resolution::Failure) => break failure(question, &config),
        };
    };
    let body = recursor::complete(recursion, question, &config, body).await;
    Response { headers: exchange.headers, ..plain(body) }
}

/// Returns the response of a server, or else the last one that may be repeated.
async fn ask_server(
    agent: &AgentHandle,
    call: Call,
    question: &ReceivedQuestion,
    attempt: &Attempt,
    config: &Arc<Config>,
) -> Option<Bytes> {
    let response = |reply: Reply| Response::from(Answer::from(reply));
    let Some(key) = wire::answer_key(question, attempt, &agent.view(), config) else {
        return Some(response(agent.submit(call).await.ok()?).body);
    };
    let terms = key.terms(&agent.view(), config);
    let lookup = StoreLookup::new(key, terms, agent.now());
    let refresh = {
        let (agent, question, config) = (agent.clone(), question.clone(), Arc::clone(config));
        async move {
            let new = agent.submit(call).await.map_or_else(|_| plain(Bytes::new()), response);
            let verdict =
                |it| Verdict::of_dns(it, wire::is_complete(&new.body, &question, &config));
            (wire::rcode(&new.body).map_or(Verdict::Failed, verdict), new.into())
        }
    };
    let shared = agent.shared();
    let body = match shared.edge.dns_fallback.serve(&lookup, &shared.view, refresh).await.0 {
        Served::New(new) if !OwnRecords::may_be_outdated(&new) => Some(new.body),
        Served::New(new) => amended(agent, &new, question, config).await,
        Served::Earlier(earlier, failure) => amended(agent, &earlier.response, question, config)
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
    let (own, mut health) = (OwnRecords::of(response), OwnHealth::default());
    for id in Vec::from_iter(own.iter().flat_map(OwnRecords::ids)) {
        if let Ok(reply) = agent.submit(OwnHealth::call(id).into()).await {
            health.insert(id, &Answer::from(reply).response);
        }
    }
    let withdrawn: BTreeSet<_> = own.iter().flat_map(|it| it.withdrawn(&health)).collect();
    wire::adapted(&response.body, &withdrawn, question, config).map(Bytes::from)
}

/// Answers a question that another agent has forwarded to this server. `own` are the settings of this server.
pub(crate) async fn answer_forwarded(
    agent: &AgentHandle,
    own: &Settings,
    forwarded: ForwardedQuestion,
    recipient: &Recipient,
) -> Response {
    let attempt = Attempt::forwarded(&forwarded, recipient);
    let source = Catalog::at(agent, attempt.config(&forwarded, &own.get()).into(), attempt);
    let transport = if forwarded.tcp { Transport::Tcp } else { Transport::Udp };
    let from = (forwarded.client, 0).into();
    let question = ReceivedQuestion { packet: forwarded.packet, transport, from };
    let mut response = resolve(&*source, &question, evaluate(&source, &question, None).await).await;
    if let Some(origin) = origin_of(recipient, &forwarded.node) {
        QuestionCounter::of(&*source, origin).count(
            forwarded.client,
            &question.packet,
            &response.body,
        );
    }
    if wire::rcode(&response.body) != Some(Rcode::NoError as u8) {
        return response;
    }
    let add_own_records = || {
        wire::with_question(&question.packet, |_, question| {
            let aliases = wire::aliases(&response.body);
            for name in aliases.iter().map(String::as_str).chain([question.name]) {
                let (at, question) =
                    ((&**agent.view(), agent.now()), Question { name, ..*question });
                let own = source.attempt().own_records(at, &question, &source.config());
                response.headers.extend(own.iter().map(OwnRecords::header));
            }
            Some(())
        })
    };
    Cost::of(&*source, &question.packet).of_second_part().in_turn(add_own_records).await;
    response
}

/// Returns a response without headers for the agent that has forwarded its question.
fn plain(body: Bytes) -> Response {
    Response { body, ..Response::empty(200) }
}
