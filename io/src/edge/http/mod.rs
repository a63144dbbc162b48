//! The HTTP server of the agent. It limits the size of requests, and responds to every
//! request, even if its processing fails.

mod body;
pub(crate) mod cached;
mod connection;
mod framing;
mod head;
mod held;
mod limit;
mod pieces;
mod receive;
mod response;
mod restore;
mod socket;
pub(super) mod spare;
#[cfg(test)]
mod tests;
mod ui;

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use tracing::debug;
use tribune_api::admission::HttpAdmission;
use tribune_api::agent::{AgentCall, Counter};
use tribune_api::cached::Retraction;
use tribune_api::error::Error;
use tribune_api::http::{Request, Response};
use tribune_api::memory::{CONNECTION_LEN, Purpose, Rank};
use tribune_api::{acl, flags};
use tribune_base::secret::Secret;
use tribune_core::{Answer, Call, PoolKind, Reply, Step};

use crate::accept::Acceptor;
use crate::account::Share;
use crate::address;
use crate::edge::execute::{Execution, execute_counted};
use crate::edge::protection::{self, Origin};
use crate::handle::AgentHandle;
use crate::limit::{Admitted, Connections, Refusal};
use crate::net::{Listener, Stream};
use crate::observe::monitor::Monitor;
use connection::serve;
use head::Head;
use limit::Refusals;
use pieces::LaterPieces;

pub(super) use held::abandon;
pub use receive::Timeouts;

/// The settings and the other components that HTTP connections need.
#[derive(Debug)]
pub struct Api {
    /// The agent that answers requests.
    pub agent: AgentHandle,
    /// Additional headers of every response: `http_config.response_headers`.
    pub headers: Vec<(String, String)>,
    /// The limits on open connections, which all listeners share. A client that exceeds a limit gets an error
    /// and is disconnected.
    pub connections: Connections,
    /// The maximum length of a request's head in bytes, within [`HEAD_LEN`].
    pub head_len_max: usize,
    /// The time limits of each connection.
    pub timeouts: Timeouts,
    /// The channel to the task that reloads the configuration, if there is one.
    pub reloads: Option<Reloads>,
    /// The log of the process, if clients may read it.
    pub log: Option<Monitor>,
    /// The default port of agents in the LAN pool, for requests to join one.
    pub join_port: u16,
    /// The default port of servers in the WAN pool, for requests to join one.
    pub join_port_wan: u16,
    /// Whether responses have a `Date` header. Simulations turn it off, because it shows the real clock.
    pub date: bool,
}

impl Api {
    /// Admits a connection until the result is dropped. With TLS, it takes twice the memory.
    fn admit(&self, from: SocketAddr, has_tls: bool) -> Result<(Admitted, Option<Share>), Refusal> {
        let account = self.agent.protection().account();
        let share =
            has_tls.then(|| account.take(Purpose::Connections, Rank::Urgent, CONNECTION_LEN));
        let has_room = share.as_ref().map_or_else(|| account.admits_connection(), Result::is_ok);
        let admitted = self.connections.admit_with(from.ip(), has_room)?;
        Ok((admitted, share.and_then(Result::ok)))
    }

    fn admission(&self) -> &HttpAdmission {
        &self.agent.protection().admission
    }
}

/// A channel for requests to reload the configuration. The receiver replies when the new
/// configuration is in use, or with its error. A request fails if the channel is full.
pub type Reloads = mpsc::Sender<oneshot::Sender<Result<(), String>>>;

/// Accepts and serves connections until `stop` is true. Returns when all responses are sent.
pub async fn listen<L>(listener: L, api: Arc<Api>, mut stop: watch::Receiver<bool>)
where
    L: Listener,
    L::Stream: Stream,
{
    let mut refusals = Refusals::default();
    let mut acceptor = Acceptor::new(listener, "HTTP");
    let mut is_refusing = false;
    while let Some((stream, from)) = acceptor.next_until(&mut stop).await {
        let admitted = match api.admit(from, L::HAS_TLS) {
            Err(Refusal::Agent) if !is_refusing => spare::admit_later(&api, from, L::HAS_TLS).await,
            admitted => admitted,
        };
        is_refusing = matches!(admitted, Err(Refusal::Agent));
        match admitted {
            Ok(admitted) => {
                let (api, stop) = (Arc::clone(&api), stop.clone());
                acceptor.spawn(async move {
                    let remote = Remote { from, is_spare: admitted.0.is_spare };
                    serve(Box::pin(stream), remote, api, stop).await;
                    drop(admitted);
                });
            }
            Err(refusal) => {
                if let Some(response) = refusals.refuse(stream, refusal) {
                    acceptor.spawn(response);
                }
            }
        }
    }
    // Requests in progress still get their responses.
    acceptor.drain().await;
}

/// The other end of an admitted connection.
#[derive(Clone, Copy)]
struct Remote {
    from: SocketAddr,
    /// A spare connection serves one request, which must not wait.
    is_spare: bool,
}

/// Processes a request, and sets its `outcome`, which is too large to be returned through several futures. Every error
/// becomes a response. `backup` is the body of a restore, which is still to be read.
async fn respond(
    head: &Head<'_>,
    body: Result<Bytes, Error>,
    backup: Option<restore::Parts>,
    Remote { from, is_spare }: Remote,
    api: &Arc<Api>,
    outcome: &mut Option<response::Outcome>,
) {
    let path = match api.admission().locate(head.path) {
        Ok(path) => path,
        Err(response) => return *outcome = Some((response.into(), None)),
    };
    let (method, sent, headers) = (head.method(), head.query, &head.headers);
    let (query, token) = acl::split_token(sent);
    let parameters = headers.parameters(&query);
    let token = ui::token(&path, headers, body.as_deref().unwrap_or_default(), api).or(token);
    let (body, failure) = match body {
        Ok(body) => (body, None),
        Err(error) => (Bytes::new(), Some(Box::new(error))),
    };
    let mut request = Request {
        token: token.as_ref().map(Secret::borrowed).or_else(|| headers.token().map(Secret)),
        remote: Some(from.ip()),
        forwarded_for: headers.forwarded_for(),
        wants_text: headers.wants_text(),
        ..Request::new(method, &path, &parameters, body)
    };
    // Other endpoints ignore this header, because it may be meant for a proxy.
    if request.token.is_none() && request.is_for_flags() {
        request.token = headers.api_key.filter(|it| !it.is_empty()).map(Secret);
    }
    let (answer, later) = {
        let answering = pin!(async {
            let lists = &api.agent.shared().edge.spare_lists;
            let _place = if is_spare { lists.admit(&request)? } else { None };
            if let Some(error) = failure {
                return Err(*error);
            }
            api.admission().admit_sender(&request, &headers.sender)?;
            api.admission().admit(&request)?;
            if let Some(backup) = backup {
                return Ok(Box::pin(restore::restore(&request, backup, api)).await.into());
            }
            let start = api.agent.now();
            let answer = if path.starts_with("/ui/") {
                Ok(Box::pin(ui::answer(&request, headers, api)).await)
            } else if !request.query.is_empty() && request.query.contains("cached") {
                Box::pin(cached::answer(&request, headers.cache_control.unwrap_or_default(), api))
                    .await
            } else {
                answer_in_pieces(&request, api).await
            };
            api.agent.meter().request(method, request.path, api.agent.now().since(start));
            answer
        });
        let origin = Origin::Client(from, &headers.sender);
        match protection::guard(&api.agent, &request, origin, answering).await {
            Ok(answer) => outcome.insert((answer, None)),
            Err(error) => outcome.insert((error.into(), None)),
        }
    };
    if Retraction::may_follow(&request, &answer.response) {
        cached::retract(&request, &answer.response, &api.agent);
    }
    *later = answer.response.next.take().map(|next| later_pieces(next, &request, api));
    answer.response.mark_filtered_events();
    answer.response.redirect_with(sent);
    flags::revalidate(&request, headers.if_none_match.unwrap_or_default(), &mut answer.response);
    api.admission().invite(&request, &mut answer.response);
    let status = answer.response.status;
    if 500 <= status {
        api.agent.meter().count(Counter::HttpErrors, 1);
    }
    debug!(method = %head.method, path = without_secret(head.path), status, "answered a request");
}

/// Removes the id from a path of access control. Old clients put a token's secret there, and people do by mistake.
fn without_secret(path: &str) -> &str {
    let id = path.split_once("/v1/acl/").and_then(|it| it.1.split_once('/'));
    &path[..path.len() - id.map_or(0, |it| it.1.len())]
}

/// Returns the pieces of a body after the first one. `next` has the parameters of the second piece.
fn later_pieces(next: String, request: &Request<'_>, api: &Arc<Api>) -> LaterPieces {
    let (request, api) = (request.to_owned(&api.agent.view().context.node), Arc::clone(api));
    if tribune_api::held::continues(&next) {
        return held::later_pieces(next, request, api.agent.clone());
    }
    LaterPieces::new(next, move |parameters| {
        let (request, api) = (request.for_next(parameters), Arc::clone(&api));
        Box::pin(async move {
            answer(&request.as_request(), &api).await.map(|mut it| {
                it.response.mark_filtered_events();
                it.into()
            })
        })
    })
}

/// Answers a request from the view if possible, and otherwise submits a call to the agent.
async fn answer(request: &Request<'_>, api: &Api) -> Result<Answer, Error> {
    api.agent.answer(request, None, |step| admit(step, request, api)).await
}

/// Like [`answer`], but a server may send only the first piece of a long list.
fn answer_in_pieces<'a>(
    request: &'a Request<'a>,
    api: &'a Api,
) -> impl Future<Output = Result<Answer, Error>> {
    api.agent.answer(request, None, move |mut step| {
        held::offer(&mut step);
        admit(step, request, api)
    })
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
                let (lines, last) = log.read(&call).await;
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
        Ok(parked) => execute_counted(agent, (step, request), None).keeping(parked),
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

/// The allowed values of [`Api::head_len_max`].
pub const HEAD_LEN: RangeInclusive<usize> = 8 << 10..=400 << 10;
