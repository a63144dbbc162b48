//! Routes an HTTP request, reads its body, and responds to it, even if its processing fails.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Version, header};
use hyper::body::{Body as _, Incoming};
use tokio::time::Instant;
use tribune_api::agent::Counter;
use tribune_api::endpoint::{BodyFormat, Kind, Route};
use tribune_api::error::Error;
use tribune_api::http::{Method, Request, Response};
use tribune_api::memory::{CONNECTION_LEN, Purpose};
use tribune_api::v1::dns;
use tribune_api::{acl, cached, flags, traffic};
use tribune_base::secret::Secret;
use tribune_base::time::Duration;
use tribune_core::Reception;
use tribune_core::admission::Origin;
use tribune_core::request::rebinding::Exposure;
use tribune_core::request::relay;

use super::head::{Field, Head};
use super::uncancelled::Uncancelled;
use super::{response, restore, ui};
use crate::admission::lock;
use crate::edge::api::Api;
use crate::edge::client;
use crate::edge::protection::guard::guard;
use crate::edge::streamed::Streamed;
use crate::edge::traffic::{CountedRequest, OpenRequest};
use crate::http_server::{BodyLimit, RequestInfo, ResponseFuture, discard_body, read_body};
use crate::platform::socket::{AGE_ERROR_MAX, input_age};

/// The body of a request.
enum Payload {
    Read(Bytes),
    Refused(Box<Error>),
    /// A backup has any length, so it is read while it is restored.
    Backup(Incoming),
}

/// What is known about the client of a request before its head is interpreted.
#[derive(Clone, Copy)]
struct Client {
    address: SocketAddr,
    /// Whether its connection is one of those that are kept for operators.
    is_spare: bool,
    has_tls: bool,
    /// Whether the traffic of the agent has its body already.
    is_body_counted: bool,
    reception: Option<Reception>,
}

/// Reads the body of a request, and responds to it.
pub(super) fn handle(
    request: http::Request<Incoming>,
    socket: Option<RawFd>,
    from: SocketAddr,
    RequestInfo { is_spare, last_write }: RequestInfo,
    has_tls: bool,
    api: Arc<Api>,
) -> ResponseFuture {
    let (parts, mut body) = request.into_parts();
    // The response reuses the memory of the headers.
    let (head, mut headers) = (Head::new(&parts), parts.headers);
    headers.clear();
    let route = Route::of(head.method, head.text(Field::Path));
    let query = head.text(Field::Query);
    let may_wait = route.may_block(query) || route.may_queue(query);
    let reception = socket
        .filter(|_| route.changes(head.method))
        .and_then(|it| reception(it, last_write, &api));
    let response = Box::pin(async move {
        let body_len = body.size_hint().exact();
        let relay = match api.agent.shared().edge.agent_thread.get() {
            Some(thread) => thread.begin(|| is_relayed(&head, &route, body_len, &api)).await,
            None => None,
        };
        let (mut body_reservation, mut upload) = (None, None);
        let payload = if route.body == BodyFormat::Archive && head.method == Method::Put {
            Payload::Backup(body)
        } else if body.is_end_stream() {
            Payload::Read(Bytes::new())
        } else {
            upload = count_upload(&head, &route, from, body.size_hint().lower(), &api);
            match read_body(&mut body, route.body, body_limit(&route, &api), api.agent.budget())
                .await
            {
                Ok((bytes, reservation)) => {
                    body_reservation = reservation;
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
        let is_body_counted = upload.take().is_some();
        let client = Client { address: from, is_spare, has_tls, is_body_counted, reception };
        let (answer, head) = match &payload {
            Payload::Read(body) if route.changes(head.method) && !may_wait => {
                let (len, own_api) = (body.len() + head.len(), Arc::clone(&api));
                let write = Box::pin(async move {
                    let _reservation = body_reservation;
                    (respond(&head, route, payload, client, &own_api).await, head)
                });
                Uncancelled::new(write, len, &api.agent).await
            }
            Payload::Read(_) | Payload::Refused(_) | Payload::Backup(_) => {
                (respond(&head, route, payload, client, &api).await, head)
            }
        };
        if let Some(relay) = relay {
            relay.finish(answer.rest.is_some() || answer.response.is_worth_compressing()).await;
        }
        if !is_read {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response::of(answer, &head, headers, &api))
    });
    ResponseFuture { response, may_wait }
}

/// When a write has reached this machine. Ask this before its body is read, which makes room for more bytes.
fn reception(socket: RawFd, last_write: Option<Instant>, api: &Api) -> Option<Reception> {
    // The agent can stall between any two of these readings.
    let before = api.agent.now();
    let age = input_age(socket)?;
    // A pipelined write follows the last one, however long it has waited for that.
    let age_max = last_write.map_or(Duration::MAX, |it| it.elapsed());
    let earliest = before - age_max.min(age + AGE_ERROR_MAX);
    Some(Reception { earliest, latest: api.agent.now() - age_max.min(age) })
}

/// Refuses a browser that has reached this agent under a name which another site may own, if it would get anything.
async fn admit_host(host: &str, request: &Request<'_>, api: &Api) -> Result<(), Error> {
    let exposure = Exposure::of(request, &api.agent.view(), api.agent.now());
    let is_exposed = match exposure {
        Exposure::Known(is_exposed) => is_exposed,
        Exposure::Ask(call) => Exposure::of_reply(&api.agent.submit(*call).await),
    };
    if is_exposed { Err(Error::UnknownHost(host.to_owned())) } else { Ok(()) }
}

fn is_relayed(head: &Head, route: &Route, body_len: Option<u64>, api: &Api) -> bool {
    let query = head.parameters(head.text(Field::Query));
    relay::is_relayed(route, head.method, &query, body_len, &api.agent.view().context)
}

/// Counts a long body from its announcement on, because it takes its memory then.
fn count_upload(
    head: &Head,
    route: &Route,
    from: SocketAddr,
    len: u64,
    api: &Api,
) -> Option<OpenRequest> {
    if len <= CONNECTION_LEN as u64 || body_limit(route, api).max < len {
        return None;
    }
    let (query, token) = acl::split_token(head.text(Field::Query));
    let request = Request {
        token: token.as_ref().map(Secret::borrowed).or_else(|| head.token().map(Secret)),
        remote: Some(from.ip()),
        ..Request::new(head.method, head.text(Field::Path), &query, Bytes::new())
    };
    Some(OpenRequest::of_upload(
        &api.agent,
        &request,
        route,
        head.text(Field::UserAgent),
        len as usize,
    ))
}

fn body_limit(route: &Route, api: &Api) -> BodyLimit {
    if route.body == BodyFormat::Value {
        let max = api.agent.view().context.kv_value_max as u64;
        return BodyLimit { max, setting: "limits.kv_max_value_size" };
    }
    BodyLimit { max: route.body_len_max.into(), setting: "This release, and no configuration," }
}

/// Processes a request. Every error becomes a response.
async fn respond(
    head: &Head,
    mut route: Route,
    payload: Payload,
    client: Client,
    api: &Arc<Api>,
) -> Streamed {
    let admission = &api.agent.protection().admission;
    let path = match admission.locate(head.text(Field::Path)) {
        Ok(path) => path,
        Err(response) => return response.into(),
    };
    // The web interface has another root at this agent.
    if let Cow::Owned(path) = &path {
        route = Route::of(head.method, path);
    }
    let (query, token) = acl::split_token(head.text(Field::Query));
    let (parameters, sender) = (parameters(head, &query, &route, api), head.sender());
    let body = if let Payload::Read(it) = &payload { it.clone() } else { Bytes::new() };
    let is_page = route.is_web_interface();
    let token = if is_page { ui::token(&path, head, &body, api).or(token) } else { token };
    // An uptime check gets the head of a page. As in Consul, the API refuses that method.
    let method = if is_page && head.method == Method::Head { Method::Get } else { head.method };
    let mut request = Request {
        token: token.as_ref().map(Secret::borrowed).or_else(|| head.token().map(Secret)),
        remote: Some(client.address.ip()),
        forwarded_for: head.forwarded_for(),
        wants_text: head.wants_text(),
        ..Request::new(method, &path, &parameters, body)
    };
    // Other endpoints ignore this header, because it may be meant for a proxy.
    if request.token.is_none() && route.kind == Kind::Flags {
        request.token = head.get(Field::ApiKey).filter(|it| !it.is_empty()).map(Secret);
    }
    let program = sender.user_agent.unwrap_or_default();
    let mut counted =
        CountedRequest::begin(&api.agent, &request, &route, traffic::Origin::Local, program);
    if client.is_body_counted {
        counted.omit_body();
    }
    let result = {
        let answering = pin!(async {
            let spare = &api.agent.shared().edge.spare_requests;
            let place = if client.is_spare { lock(spare).admit(&request) } else { Ok(None) };
            let _place = place.map_err(|_| api.agent.budget().refuse(Purpose::Connections))?;
            if let Payload::Refused(error) = payload {
                return Err(*error);
            }
            admission.admit_sender(&request, &sender)?;
            if let Some(host) = admission.foreign_host(&sender).filter(|_| !client.has_tls) {
                Box::pin(admit_host(host, &request, api)).await?;
            }
            admission.admit(&request)?;
            if let Payload::Backup(backup) = payload {
                return Ok(Box::pin(restore::restore(&request, backup, api)).await.into());
            }
            if is_page {
                let page = Box::pin(ui::answer(&request, route.kind, head, api)).await;
                return Ok(client::with_rest(page, &request, api));
            }
            let start = api.agent.now();
            let answer = if cached::may_be_asked(request.query) {
                let cache_control = head.text(Field::CacheControl);
                Box::pin(client::stream_cached(&request, route, cache_control, api)).await
            } else {
                client::stream(&request, route, client.reception, api).await
            };
            api.agent.meter().time_request(&route, head.method, api.agent.now().since(start));
            answer
        });
        guard(&api.agent, &request, Origin::Client(client.address, &sender), answering).await
    };
    let mut answer = result.unwrap_or_else(|it| Response::from(it).into());
    complete(&mut answer.response, &request, head, api);
    counted.on_response(&route, &answer.response);
    answer.rest = answer.rest.map(|it| counted.with_rest(it));
    answer
}

/// Adds what only the client's own agent knows to a response.
fn complete(response: &mut Response, request: &Request<'_>, head: &Head, api: &Api) {
    response.mark_filtered_events();
    response.redirect_with(head.text(Field::Query));
    flags::revalidate(request, head.text(Field::IfNoneMatch), response);
    api.agent.protection().admission.invite(request, response);
    if 500 <= response.status {
        api.agent.meter().count(Counter::HttpErrors, 1);
    }
}

/// The parameters of a request, with those that stand for its headers or for settings of this agent.
fn parameters<'a>(head: &Head, query: &'a str, route: &Route, api: &Api) -> Cow<'a, str> {
    let parameters = head.parameters(query);
    if route.kind == Kind::DnsStatus
        && let Some(settings) = api.agent.shared().edge.dns.get()
    {
        return dns::with_settings(&parameters, &settings.get(), &api.agent.view().context).into();
    }
    parameters
}
