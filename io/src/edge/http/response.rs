//! Turns an answer of the API into a response for hyper.

use http::header::{
    CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE,
    REFERRER_POLICY, TRANSFER_ENCODING, VARY, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use tribune_acl::Access;
use tribune_api::http::{Content, Effective, Method, ReadMeta, Response};

use super::head::{Field, Head};
use crate::edge::api::Api;
use crate::edge::streamed::Streamed;
use crate::http_server::{Body, accepts_gzip};

pub(super) fn of(
    answer: Streamed,
    head: &Head,
    headers: HeaderMap,
    api: &Api,
) -> http::Response<Body> {
    let (Streamed { response, rest }, mut headers) = (answer, Headers(headers));
    headers.describe(&response);
    // nginx holds a piece back until its buffer is full. That suits a long list, but not changes, the log or metrics.
    if response.content == Content::Events || rest.is_some() && response.meta.is_none() {
        headers.add(ACCEL_BUFFERING, "no");
    }
    api.headers.iter().for_each(|(name, value)| headers.set(name, value));
    let settings = &api.agent.view().context.acl;
    if settings.is_on() {
        // Clients learn what applies where there is no rule.
        headers
            .add(DEFAULT_POLICY, if settings.default == Access::Deny { "deny" } else { "allow" });
    }
    let is_compressed = response.is_worth_compressing()
        && accepts_gzip(head.text(Field::AcceptEncoding))
        && api.agent.budget().ask(|it, now| it.admits_compression(now.at));
    let mut body = Body { first: response.body, rest };
    if head.method == Method::Head || matches!(response.status, 204 | 304) {
        body = Body::default();
    } else if is_compressed {
        headers.add(CONTENT_ENCODING, "gzip");
        // The configuration may have replaced this header.
        if headers.0[VARY] != "Accept-Encoding" {
            headers.0.append(VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        body = api.agent.shared().edge.gzip.compress(body);
    }
    let mut message = http::Response::new(body);
    *message.status_mut() =
        StatusCode::from_u16(response.status).expect("a status has three digits");
    *message.headers_mut() = headers.0;
    message
}

struct Headers(HeaderMap);

impl Headers {
    fn describe(&mut self, response: &Response) {
        match response.content {
            Content::None => {}
            Content::Json => self.add(CONTENT_TYPE, "application/json"),
            Content::Text => self.add(CONTENT_TYPE, "text/plain; charset=utf-8"),
            Content::Archive => self.add(CONTENT_TYPE, "application/x-gzip"),
            Content::Events => {
                self.add(CACHE_CONTROL, "no-cache");
                self.add(CONTENT_TYPE, "text/event-stream");
            }
            Content::Raw => {
                self.add(X_CONTENT_TYPE_OPTIONS, "nosniff");
                self.add(CONTENT_SECURITY_POLICY, "sandbox");
                self.add(CONTENT_TYPE, "text/plain");
            }
            Content::Html => self.protect_page("text/html; charset=utf-8"),
            Content::Style => self.protect_page("text/css; charset=utf-8"),
            Content::Script => self.protect_page("text/javascript; charset=utf-8"),
        }
        self.add(VARY, "Accept-Encoding");
        if let Some(ReadMeta { index, known_leader, last_contact, effective }) = response.meta {
            self.0.insert(INDEX, index.0.into());
            if response.content == Content::Html {
                // The scripts of a page can read this header, but no other header of the page's response.
                self.set("Server-Timing", &format!("index;desc={index}"));
            }
            self.add(KNOWN_LEADER, if known_leader { "true" } else { "false" });
            let millis = u64::try_from(last_contact.as_millis()).unwrap_or(u64::MAX);
            self.0.insert(LAST_CONTACT, millis.into());
            if let Some(effective) = effective {
                let effective = match effective {
                    Effective::Leader => "leader",
                    Effective::Consistent => "consistent",
                    Effective::Stale => "stale",
                };
                self.add(CONSISTENCY, effective);
            }
        }
        response.headers.iter().for_each(|(name, value)| self.set(name, value));
    }

    /// Adds the headers for pages, styles and scripts of the web interface.
    fn protect_page(&mut self, content_type: &'static str) {
        self.add(X_CONTENT_TYPE_OPTIONS, "nosniff");
        self.add(CACHE_CONTROL, "no-store");
        self.add(REFERRER_POLICY, "same-origin");
        self.add(CONTENT_SECURITY_POLICY, PAGE_POLICY);
        self.add(CONTENT_TYPE, content_type);
    }

    fn add(&mut self, name: HeaderName, value: &'static str) {
        self.0.insert(name, HeaderValue::from_static(value));
    }

    /// Adds a header, or replaces the one with this name. One that would break the response is left out.
    fn set(&mut self, name: &str, value: &str) {
        if let Ok(name) = HeaderName::try_from(name)
            && let Ok(value) = HeaderValue::from_bytes(value.as_bytes())
            && ![CONTENT_LENGTH, TRANSFER_ENCODING].contains(&name)
        {
            self.0.insert(name, value);
        }
    }
}

/// Forbids pages to load anything from other servers, and forbids other sites to embed pages.
const PAGE_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
    img-src 'self' data:; connect-src 'self'; form-action 'self'; base-uri 'none'; \
    frame-ancestors 'none'";

const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
const CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
const DEFAULT_POLICY: HeaderName = HeaderName::from_static("x-consul-default-acl-policy");
const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
