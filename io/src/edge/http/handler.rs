//! Routes an HTTP request, reads its body, and responds to it, even if its processing fails.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Version, header};
use hyper::body::{Body as _, Incoming};
use tracing::debug;
use tribune_api::agent::Counter;
use tribune_api::endpoint::{BodyFormat, Kind, Route, without_acl_id};
use tribune_api::error::Error;
use tribune_api::http::{Method, Request, Response};
use tribune_api::memory::Purpose;
use tribune_api::{acl, cached, flags};
use tribune_base::secret::Secret;
use tribune_core::admission::Origin;

use super::head::{Field, Head};
use super::{response, restore, ui};
use crate::admission::lock;
use crate::edge::api::Api;
use crate::edge::client;
use crate::edge::protection::guard::guard;
use crate::edge::streamed::Streamed;
use crate::http_server::{BodyLimit, ResponseFuture, discard_body, read_body};

/// The body of a request.
enum Payload {
    Read(Bytes),
    Refused(Box<Error>),
    /// A backup has any length, so it is read while it is restored.
    Backup(Incoming),
}

/// Reads the body of a request, and responds to it.
pub(super) fn handle(
    request: http::Request<Incoming>,
    from: SocketAddr,
    is_spare: bool,
    api: Arc<Api>,
) -> ResponseFuture {
    let (parts, mut body) = request.into_parts();
    // The response reuses the memory of the headers.
    let (head, mut headers) = (Head::new(&parts), parts.headers);
    headers.clear();
    let route = Route::of(head.method, head.text(Field::Path));
    let query = head.text(Field::Query);
    let may_wait = route.may_block(query) || route.may_queue(query);
    let response = Box::pin(async move {
        let mut _reservation = None;
        let payload = if route.body == BodyFormat::Archive && head.method == Method::Put {
            Payload::Backup(body)
        } else if body.is_end_stream() {
            Payload::Read(Bytes::new())
        } else {
            match read_body(&mut body, route.body, body_limit(&route, &api), api.agent.budget())
                .await
            {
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
        let answer = respond(&head, route, payload, from, is_spare, &api).await;
        if !is_read {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response::of(answer, &head, headers, &api))
    });
    ResponseFuture { response, may_wait }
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
    from: SocketAddr,
    is_spare: bool,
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
    let (parameters, sender) = (head.parameters(&query), head.sender());
    let body = if let Payload::Read(it) = &payload { it.clone() } else { Bytes::new() };
    let is_page = route.is_web_interface();
    let token = if is_page { ui::token(&path, head, &body, api).or(token) } else { token };
    // An uptime check gets the head of a page. As in Consul, the API refuses that method.
    let method = if is_page && head.method == Method::Head { Method::Get } else { head.method };
    let mut request = Request {
        token: token.as_ref().map(Secret::borrowed).or_else(|| head.token().map(Secret)),
        remote: Some(from.ip()),
        forwarded_for: head.forwarded_for(),
        wants_text: head.wants_text(),
        ..Request::new(method, &path, &parameters, body)
    };
    // Other endpoints ignore this header, because it may be meant for a proxy.
    if request.token.is_none() && route.kind == Kind::Flags {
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
            admission.admit_sender(&request, &sender)?;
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
                client::stream(&request, route, api).await
            };
            api.agent.meter().time_request(&route, head.method, api.agent.now().since(start));
            answer
        });
        guard(&api.agent, &request, Origin::Client(from, &sender), answering).await
    };
    let mut answer = result.unwrap_or_else(|it| Response::from(it).into());
    let response = &mut answer.response;
    response.mark_filtered_events();
    response.redirect_with(head.text(Field::Query));
    flags::revalidate(&request, head.text(Field::IfNoneMatch), response);
    admission.invite(&request, response);
    if 500 <= response.status {
        api.agent.meter().count(Counter::HttpErrors, 1);
    }
    debug!(target: "tribune_io::edge::http", method = %head.method.name(), path = without_acl_id(&path), status = response.status, "answered a request");
    answer
}
