//! Applies the rate limits to a request, and writes its records in the audit log.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tracing::warn;
use tribune_api::acl::AgentToken;
use tribune_api::agent::Counter;
use tribune_api::error::Error;
use tribune_api::http::{Request, Response};
use tribune_core::admission::{Origin, RateCounters};
use tribune_state::acl::Kind;

use super::Protection;
use super::audit::{Auth, Operation};
use super::rate::RateLimiter;
use crate::handle::AgentHandle;

/// Runs `execute` unless a limit forbids it, between the request's two records in the audit log.
pub(crate) async fn guard<A: AsRef<Response>>(
    agent: &AgentHandle,
    request: &Request<'_>,
    origin: Origin<'_>,
    execute: impl Future<Output = Result<A, Error>> + Unpin,
) -> Result<A, Error> {
    let Protection { rates, audit, .. } = agent.protection();
    let admitted = rates.admit(agent, request, origin);
    let mut operation = None;
    if audit.is_enabled() {
        let start = async {
            let (auth, view) = (auth(agent, request), Arc::clone(&agent.view()));
            Operation::start(audit, request, origin, auth, view.redactor(request.token)).await
        };
        operation = Some(Box::pin(start).await?);
    }
    let network = origin.network().filter(|_| admitted.is_ok());
    let mut credential = CredentialCheck { agent, request, network };
    let mut result = match admitted {
        Ok(()) => execute.await,
        Err(error) => Err(error),
    };
    if let Err(error) = credential.finish(Some(result.as_ref().map(A::as_ref))) {
        result = Err(error);
    }
    if let Some(operation) = operation {
        let view = agent.view();
        let redactor = view.redactor(request.token);
        match &result {
            Ok(answer) => operation.complete(answer.as_ref(), redactor),
            Err(error) => operation.complete(&error.clone().into(), redactor),
        }
        agent.meter().count(Counter::AuditDropped, audit.take_dropped());
    }
    result
}

/// Describes the request's token, if the view has it. That of a client agent has no tokens.
fn auth(agent: &AgentHandle, request: &Request<'_>) -> Auth {
    let view = agent.view();
    let default =
        view.context.acl.token(&[AgentToken::Default]).filter(|_| request.agent.is_none());
    let token = request.token.map(|it| it.digest()).or_else(|| Some(default?.digest));
    let accessor = view.caller(token, agent.now()).and_then(|it| it.accessor);
    let row = accessor.and_then(|it| view.snapshot.all().acl_row((Kind::Token, it)));
    let description = view.redactor(request.token).text(row.map_or("", |it| &it.description));
    Auth { accessor, description: description.into_owned() }
}

impl RateLimiter {
    pub(super) fn admit(
        &self,
        agent: &AgentHandle,
        request: &Request<'_>,
        origin: Origin<'_>,
    ) -> Result<(), Error> {
        if !self.is_used.load(Relaxed) && !self.counters.is_used() {
            return Ok(());
        }
        let (now, view, report) =
            (agent.now(), agent.view(), |it: &Error| self.report(agent, request, it));
        if let Some(network) = origin.network() {
            self.counters.admit_credential(now, &view, request, network).inspect_err(report)?;
        }
        self.counters
            .admit(now, &self.rates.load(), &view, request, origin, report)
            .inspect_err(report)
    }

    pub(crate) fn admit_forward(
        &self,
        agent: &AgentHandle,
        request: &Request<'_>,
    ) -> Result<(), Error> {
        if !self.is_used.load(Relaxed) {
            return Ok(());
        }
        let admitted = self.counters.admit_forward(agent.now(), &self.rates.load(), &agent.view());
        admitted.inspect_err(|it| self.report(agent, request, it))
    }

    fn report(&self, agent: &AgentHandle, request: &Request<'_>, error: &Error) {
        agent.meter().count(Counter::RateLimited, 1);
        if let Error::Limited { limit, .. } = error
            && self.throttle.is_due(limit)
        {
            let client = request.remote.map(tracing::field::display);
            warn!(target: "tribune_io::edge::protection::rate", client, agent = request.agent, "requests exceed {limit}");
        }
    }
}

/// Counts an invalid credential at the end of its request, also if the client disconnects.
struct CredentialCheck<'a> {
    agent: &'a AgentHandle,
    request: &'a Request<'a>,
    /// `None`: the request is not counted, or has ended.
    network: Option<IpAddr>,
}

impl CredentialCheck<'_> {
    fn finish(&mut self, result: Option<Result<&Response, &Error>>) -> Result<(), Error> {
        let (agent, request, limiter) = (self.agent, self.request, &self.agent.protection().rates);
        let network =
            self.network.take().filter(|_| RateCounters::has_invalid_credential(request, result));
        let counted =
            network.map_or(Ok(()), |it| limiter.counters.count_invalid_credential(agent.now(), it));
        counted.inspect_err(|it| limiter.report(agent, request, it))
    }
}

impl Drop for CredentialCheck<'_> {
    fn drop(&mut self) {
        _ = self.finish(None);
    }
}
