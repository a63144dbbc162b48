//! Converts between the types of hyper and those of the API.

use std::borrow::Cow;
use std::net::IpAddr;

use bytes::Bytes;
use hyper::header::{self, AsHeaderName, HeaderMap, HeaderName, HeaderValue};
use tribune_acl::Access;
use tribune_api::admission::Sender;
use tribune_api::http::{Content, Effective, Method};
use tribune_core::{Answer, View};

use super::Api;
use super::body::{Body, ResponseBody};
use super::pieces::LaterPieces;
use super::receive::ResponseGuard;

pub(super) fn method(method: &hyper::Method) -> Method {
    match *method {
        hyper::Method::GET => Method::Get,
        hyper::Method::PUT => Method::Put,
        hyper::Method::POST => Method::Post,
        hyper::Method::DELETE => Method::Delete,
        hyper::Method::OPTIONS => Method::Options,
        hyper::Method::HEAD => Method::Head,
        hyper::Method::PATCH => Method::Patch,
        _ => Method::Other,
    }
}

/// The headers that matter for every request. One pass over all headers is faster than a look-up of each.
#[derive(Debug, Default)]
pub(super) struct RequestHeaders<'a> {
    token: Option<&'a str>,
    authorization: Option<&'a str>,
    /// `X-API-Key`, in which providers of feature flags can send the token.
    pub(super) api_key: Option<&'a str>,
    pub(super) if_none_match: Option<&'a str>,
    accept: Option<&'a str>,
    forwarded_for: Option<&'a str>,
    last_event_id: Option<&'a str>,
    pub(super) sender: Sender<'a>,
}

impl<'a> RequestHeaders<'a> {
    /// Finds the first value of each header. One that is not text becomes `?`, so that it still counts as sent.
    pub(super) fn new(headers: &'a HeaderMap) -> Self {
        let mut found = Self::default();
        for (name, value) in headers {
            let field = match name.as_str() {
                "x-consul-token" => &mut found.token,
                "authorization" => &mut found.authorization,
                "x-api-key" => &mut found.api_key,
                "if-none-match" => &mut found.if_none_match,
                "accept" => &mut found.accept,
                "x-forwarded-for" => &mut found.forwarded_for,
                "last-event-id" => &mut found.last_event_id,
                "sec-fetch-site" => &mut found.sender.site,
                "sec-fetch-mode" => &mut found.sender.mode,
                "sec-fetch-dest" => &mut found.sender.destination,
                "origin" => &mut found.sender.origin,
                "host" => &mut found.sender.host,
                "accept-language" => &mut found.sender.language,
                "user-agent" => &mut found.sender.user_agent,
                _ => continue,
            };
            *field = field.or_else(|| Some(value.to_str().unwrap_or("?")));
        }
        found
    }

    /// Returns the value of `X-Consul-Token`, or else the bearer token of `Authorization`. The name of the
    /// scheme is case-insensitive.
    pub(super) fn token(&self) -> Option<&'a str> {
        self.token.filter(|it| !it.is_empty()).or_else(|| {
            let (scheme, token) = self.authorization?.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
        })
    }

    /// Returns the parameters of a request. A browser that reconnects to an event stream (`EventSource`)
    /// repeats the same URL and adds headers. These headers become the parameters `index` and `stream`.
    pub(super) fn parameters(&self, query: &'a str) -> Cow<'a, str> {
        if !self.accept.is_some_and(|it| it.contains("text/event-stream")) {
            return Cow::Borrowed(query);
        }
        let index = self.last_event_id.and_then(|it| it.parse::<u64>().ok());
        let index = index.map_or_else(String::new, |it| format!("index={it}&"));
        Cow::Owned(format!("{index}stream&{query}"))
    }

    /// Returns the first address in `X-Forwarded-For`.
    pub(super) fn forwarded_for(&self) -> Option<IpAddr> {
        self.forwarded_for?.split(',').next()?.trim().parse().ok()
    }

    /// Returns whether the `Accept` header starts with `text/plain`.
    pub(super) fn wants_text(&self) -> bool {
        let accept = self.accept.unwrap_or_default().trim_start();
        accept.starts_with("text/plain") || accept.starts_with("application/openmetrics-text")
    }
}

/// Returns whether `Accept-Encoding` lists `gzip` without a weight, as all browsers do.
pub(super) fn accepts_gzip(headers: &HeaderMap) -> bool {
    text(headers, header::ACCEPT_ENCODING)
        .is_some_and(|it| it.split(',').any(|it| it.trim() == "gzip"))
}

/// Returns the value of a header, if there is one and it is text.
fn text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// Returns the response for hyper. `later_pieces` follow the body of `response`. `request` is the head of
/// the request, whose memory for headers is used again.
pub(super) fn response(
    Answer { response, pieces }: Answer,
    later_pieces: Option<LaterPieces>,
    Api { agent, headers: configured, .. }: &Api,
    request: http::request::Parts,
    guard: ResponseGuard,
) -> hyper::Response<ResponseBody> {
    let body = match (pieces, later_pieces) {
        _ if request.method == hyper::Method::HEAD => Body::Full(Bytes::new()),
        (Some(pieces), _) => {
            let account = agent.protection().account();
            Body::List(pieces, account.clone(), account.mark())
        }
        (None, Some(later)) => Body::Stream { first: response.body, later },
        (None, None) => Body::Full(response.body),
    };
    let mut out = hyper::Response::new(ResponseBody::new(body, guard));
    *out.status_mut() =
        hyper::StatusCode::from_u16(response.status).expect("the API uses known status codes");
    let headers = out.headers_mut();
    *headers = request.headers;
    headers.clear();
    let content = match response.content {
        Content::None => None,
        Content::Json => Some("application/json"),
        Content::Text => Some("text/plain; charset=utf-8"),
        Content::Events => Some("text/event-stream"),
        Content::Archive => Some("application/x-gzip"),
        Content::Raw => {
            headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
            Some("text/plain")
        }
        Content::Html => Some(protect_page(headers, "text/html; charset=utf-8")),
        Content::Style => Some(protect_page(headers, "text/css; charset=utf-8")),
        Content::Script => Some(protect_page(headers, "text/javascript; charset=utf-8")),
    };
    if response.content == Content::Events {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    }
    if let Some(content) = content {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content));
    }
    headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    if let Some(meta) = response.meta {
        let millis = u64::try_from(meta.last_contact.as_millis()).unwrap_or(u64::MAX);
        let known = if meta.known_leader { "true" } else { "false" };
        headers.insert(INDEX, HeaderValue::from(meta.index.0));
        if response.content == Content::Html {
            // The scripts of a page can read this header, but no other header of the page's response.
            let timing = HeaderValue::try_from(format!("index;desc={}", meta.index));
            timing.into_iter().for_each(|it| _ = headers.insert("server-timing", it));
        }
        headers.insert(KNOWN_LEADER, HeaderValue::from_static(known));
        // Responses of the leader always have this value. A static value needs no allocation.
        let contact = if millis == 0 { HeaderValue::from_static("0") } else { millis.into() };
        headers.insert(LAST_CONTACT, contact);
        if let Some(effective) = meta.effective {
            let effective = match effective {
                Effective::Leader => "leader",
                Effective::Consistent => "consistent",
                Effective::Stale => "stale",
            };
            headers.insert(EFFECTIVE, HeaderValue::from_static(effective));
        }
    }
    let own = response.headers.iter().map(|(name, value)| (*name, value));
    let configured = configured.iter().map(|(name, value)| (name.as_str(), value));
    for (name, value) in own.chain(configured) {
        // The headers of the API are valid, and those of the configuration were checked when it was loaded.
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            headers.insert(name, value);
        }
    }
    out
}

/// Tells clients what applies where there is no rule, if access control is on.
pub(super) fn add_default_policy(headers: &mut HeaderMap, view: &View) {
    let settings = &view.context.acl;
    if settings.is_on() {
        let policy = if settings.default == Access::Deny { "deny" } else { "allow" };
        headers.insert(DEFAULT_POLICY, HeaderValue::from_static(policy));
    }
}

/// Adds the security headers for pages, styles and scripts of the web interface. Returns `content_type`.
fn protect_page(headers: &mut HeaderMap, content_type: &'static str) -> &'static str {
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(PAGE_POLICY));
    content_type
}

/// Forbids pages to load anything from other servers, and forbids other sites to embed pages.
const PAGE_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
    img-src 'self' data:; connect-src 'self'; form-action 'self'; base-uri 'none'; \
    frame-ancestors 'none'";

const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
const EFFECTIVE: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
const DEFAULT_POLICY: HeaderName = HeaderName::from_static("x-consul-default-acl-policy");
