//! The HTTP API of the agent. It responds to every request, even if its processing fails.
//!
//! ```text
//!   listener ──> hyper ──> head, body ──> protection ──> [ restore | ui | cached ] ──> dispatch ──> response
//! ```

mod cached;
mod head;
mod listener;
mod response;
mod restore;
#[cfg(test)]
mod tests;
mod ui;

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Version, header};
use hyper::body::{Body as _, Incoming};
use tokio::sync::{mpsc, oneshot};
use tracing::debug;
use tribune_api::admission::HttpAdmission;
use tribune_api::agent::Counter;
use tribune_api::error::Error;
use tribune_api::http::{Method, Request, Response};
use tribune_api::memory::Purpose;
use tribune_api::{acl, flags, snapshot};
use tribune_base::secret::Secret;

use self::head::{Field, Head};
pub use self::listener::listen;
use super::dispatch;
use super::pieces::Streamed;
use super::protection::{self, Origin};
use crate::admission::lock;
use crate::handle::AgentHandle;
pub use crate::http_server::Timeouts;
use crate::http_server::{BodyLimit, Responding, discard_body, read_body};
use crate::limit::Connections;
use crate::observe::monitor::Monitor;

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
    fn admission(&self) -> &HttpAdmission {
        &self.agent.protection().admission
    }

    fn body_limit(&self, path: &str) -> BodyLimit {
        if path.starts_with("/v1/kv/") {
            let max = self.agent.view().context.kv_value_max as u64;
            return BodyLimit { max, setting: "limits.kv_max_value_size" };
        }
        BodyLimit { max: 4 << 20, setting: "This release, and no configuration," }
    }
}

/// A channel for requests to reload the configuration. The receiver replies when the new
/// configuration is in use, or with its error. A request fails if the channel is full.
pub type Reloads = mpsc::Sender<oneshot::Sender<Result<(), String>>>;

/// The body of a request.
enum Payload {
    Read(Bytes),
    Refused(Box<Error>),
    /// A backup has any length, so it is read while it is restored.
    Backup(Incoming),
}

/// Reads the body of a request, and responds to it.
fn handle(
    request: http::Request<Incoming>,
    from: SocketAddr,
    is_spare: bool,
    api: Arc<Api>,
) -> Responding {
    let (parts, mut body) = request.into_parts();
    // The response reuses the memory of the headers.
    let (head, mut headers) = (Head::new(&parts), parts.headers);
    headers.clear();
    Box::pin(async move {
        let (path, mut _reservation) = (head.text(Field::Path), None);
        let payload = if path == snapshot::PATH && head.method == Method::Put {
            Payload::Backup(body)
        } else if body.is_end_stream() {
            Payload::Read(Bytes::new())
        } else {
            match read_body(&mut body, path, api.body_limit(path), api.agent.budget()).await {
                Ok((bytes, reservation)) => {
                    _reservation = reservation;
                    Payload::Read(bytes)
                }
                Err(error) => {
                    // With HTTP/1.1, the whole connection lingers.
                    if parts.version == Version::HTTP_2 {
                        let linger =
                            api.agent.budget().ask(|it, now| it.linger_timeout(now.at, is_spare));
                        tokio::spawn(discard_body(body, linger));
                    }
                    Payload::Refused(error.into())
                }
            }
        };
        let is_read = matches!(payload, Payload::Read(_));
        // Other bodies mean nothing. They are read only because the next request comes after them.
        let payload = if head.method.changes() { payload } else { Payload::Read(Bytes::new()) };
        let answer = respond(&head, payload, from, is_spare, &api).await;
        if !is_read {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response::of(answer, &head, headers, &api))
    })
}

/// Processes a request. Every error becomes a response.
async fn respond(
    head: &Head,
    payload: Payload,
    from: SocketAddr,
    is_spare: bool,
    api: &Arc<Api>,
) -> Streamed {
    let path = match api.admission().locate(head.text(Field::Path)) {
        Ok(path) if path == "*" && head.method == Method::Options => {
            return Response::empty(200).into();
        }
        Ok(path) => path,
        Err(response) => return response.into(),
    };
    let (query, token) = acl::split_token(head.text(Field::Query));
    let (parameters, sender) = (head.parameters(&query), head.sender());
    let body = if let Payload::Read(it) = &payload { it.clone() } else { Bytes::new() };
    let token = ui::token(&path, head, &body, api).or(token);
    // An uptime check gets the head of a page. As in Consul, the API refuses that method.
    let is_page_check = head.method == Method::Head && path.starts_with("/ui/");
    let method = if is_page_check { Method::Get } else { head.method };
    let mut request = Request {
        token: token.as_ref().map(Secret::borrowed).or_else(|| head.token().map(Secret)),
        remote: Some(from.ip()),
        forwarded_for: head.forwarded_for(),
        wants_text: head.wants_text(),
        ..Request::new(method, &path, &parameters, body)
    };
    // Other endpoints ignore this header, because it may be meant for a proxy.
    if request.token.is_none() && request.is_for_flags() {
        request.token = head.get(Field::ApiKey).filter(|it| !it.is_empty()).map(Secret);
    }
    let result = {
        let answering = pin!(async {
            let spare = &api.agent.shared().edge.spare_requests;
            let place = if is_spare { lock(spare).admit(&request) } else { Ok(None) };
            let _place = place.map_err(|_| api.agent.budget().refuse(Purpose::Connections))?;
            if let Payload::Refused(error) = payload {
                return Err(*error);
            }
            api.admission().admit_sender(&request, &sender)?;
            api.admission().admit(&request)?;
            if let Payload::Backup(backup) = payload {
                return Ok(Box::pin(restore::restore(&request, backup, api)).await.into());
            }
            let start = api.agent.now();
            let answer = if path.starts_with("/ui/") {
                Ok(Streamed::of(Box::pin(ui::answer(&request, head, api)).await, &request, api))
            } else if !request.query.is_empty() && request.query.contains("cached") {
                Box::pin(cached::answer(&request, head.text(Field::CacheControl), api)).await
            } else {
                dispatch::stream(&request, api).await
            };
            api.agent.meter().request(head.method, request.path, api.agent.now().since(start));
            answer
        });
        protection::guard(&api.agent, &request, Origin::Client(from, &sender), answering).await
    };
    let mut answer = result.unwrap_or_else(|it| Response::from(it).into());
    let response = &mut answer.response;
    response.mark_filtered_events();
    response.redirect_with(head.text(Field::Query));
    flags::revalidate(&request, head.text(Field::IfNoneMatch), response);
    api.admission().invite(&request, response);
    if 500 <= response.status {
        api.agent.meter().count(Counter::HttpErrors, 1);
    }
    debug!(method = %head.method.name(), path = without_secret(&path), status = response.status, "answered a request");
    answer
}

/// Removes the id from a path of access control. Old clients put a token's secret there, and people do by mistake.
fn without_secret(path: &str) -> &str {
    let id = path.split_once("/v1/acl/").and_then(|it| it.1.split_once('/'));
    &path[..path.len() - id.map_or(0, |it| it.1.len())]
}

/// The allowed values of [`Api::head_len_max`].
pub const HEAD_LEN: RangeInclusive<usize> = 8 << 10..=400 << 10;
