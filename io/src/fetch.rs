//! The client for all HTTP requests to other programs: those of checks, of the handlers of watches, and of logins.
//!
//! It accepts the servers and the URLs that Go's client accepts, and has its error messages.

mod address;
mod exchange;
mod proxy;

use std::io;

use bytes::Bytes;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, StatusCode};
use tokio::time::{self, Instant};
use tribune_base::secret::RedactedUrl;
use tribune_base::time::Duration;
use tribune_local::definition::Tls;
use url::Url;

use crate::tls::{self, Connector};

/// A request, and how to treat its response.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The method, such as `GET`.
    pub method: String,
    /// A URL with the scheme `http` or `https`.
    pub url: String,
    /// The headers. `Host`, `User-Agent` and `Authorization` replace the defaults.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Bytes,
    /// Whether a redirection is followed. Otherwise it is the response.
    pub follows_redirects: bool,
    /// How to verify a server with HTTPS.
    pub tls: Tls,
    /// The number of bytes of the response's body to read.
    pub body_max: usize,
}

/// A response that is not a followed redirection.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status.
    pub status: StatusCode,
    /// The words after the status.
    pub reason: String,
    /// As much of the body as has arrived in time.
    pub body: String,
}

/// Why a request has no response.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{verb} {:?}: {reason}", url.to_string())]
pub struct Error {
    /// The method in the form `Get`.
    verb: String,
    /// The URL of the request, or the location of its last redirection.
    url: RedactedUrl,
    /// What has happened.
    pub reason: String,
}

/// The parts of a request that a redirection can change.
struct Hop {
    url: Url,
    method: Method,
    headers: HeaderMap,
    body: Bytes,
}

impl Request {
    /// Sends the request on a new connection.
    ///
    /// # Errors
    ///
    /// The request is invalid, or no status has arrived within `timeout`.
    pub async fn send(&self, connector: &Connector, timeout: Duration) -> Result<Response, Error> {
        let mut url = self.url.clone();
        self.follow(connector, &mut url, Instant::now() + timeout).await.map_err(|reason| {
            let (first, rest) = self.method.split_at_checked(1).unwrap_or((&self.method, ""));
            Error {
                verb: first.to_ascii_uppercase() + &rest.to_ascii_lowercase(),
                url: RedactedUrl::new(&url),
                reason,
            }
        })
    }

    /// Replaces `location` by that of each redirection.
    async fn follow(
        &self,
        connector: &Connector,
        location: &mut String,
        deadline: Instant,
    ) -> Result<Response, String> {
        let method = &self.method;
        let mut hop = Hop {
            url: address::parse(&self.url, None)?,
            method: method.parse().map_err(|_| format!("net/http: invalid method {method:?}"))?,
            headers: read_headers(&self.headers)?,
            body: self.body.clone(),
        };
        for _ in 0..REDIRECT_COUNT_MAX {
            let (head, mut body) =
                match time::timeout_at(deadline, exchange::start(connector, &self.tls, &hop)).await
                {
                    Ok(started) => started.map_err(|it| explain(&*it, &hop.url))?,
                    Err(_) => return Err(TIMED_OUT.to_owned()),
                };
            let is_redirect = matches!(head.status.as_u16(), 301 | 302 | 303 | 307 | 308);
            let next = head
                .headers
                .get(header::LOCATION)
                .filter(|_| is_redirect && self.follows_redirects);
            if let Some(next) = next {
                *location = String::from_utf8_lossy(next.as_bytes()).into_owned();
                hop.redirect(head.status, location)?;
                continue;
            }
            // The status is known, so an incomplete body is no error.
            let mut bytes = Vec::new();
            while bytes.len() < self.body_max
                && let Ok(Some(data)) = time::timeout_at(deadline, body.next()).await
            {
                bytes.extend(data.iter().take(self.body_max - bytes.len()));
            }
            let body = String::from_utf8_lossy(&bytes).into_owned();
            return Ok(Response { status: head.status, reason: exchange::reason(&head), body });
        }
        Err(format!("stopped after {REDIRECT_COUNT_MAX} redirects"))
    }
}

impl Response {
    /// Describes the response to `request`, like the output of a check.
    pub fn summary(&self, request: &Request) -> String {
        let (Self { status, reason, body }, Request { method, url, .. }) = (self, request);
        let url = RedactedUrl::new(url);
        format!("HTTP {method} {url}: {} {reason} Output: {body}", status.as_u16())
    }
}

impl Hop {
    /// Changes the request as a redirection requires (RFC 9110, section 15.4). Removes secrets if the host changes.
    fn redirect(&mut self, status: StatusCode, location: &str) -> Result<(), String> {
        let url = address::parse(location, Some(&self.url))?;
        let keeps_method =
            matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
        if !keeps_method && self.method != Method::HEAD {
            self.method = Method::GET;
            self.body = Bytes::new();
            self.headers.remove(header::CONTENT_TYPE);
        }
        if address::authority(&url) != address::authority(&self.url) {
            for secret in [header::AUTHORIZATION, header::COOKIE, header::HOST] {
                self.headers.remove(secret);
            }
        }
        self.url = url;
        Ok(())
    }
}

/// The reason why an exchange has failed. The libraries name it only in the source of their errors.
fn explain(error: &(dyn std::error::Error + 'static), url: &Url) -> String {
    let cause = match error.downcast_ref::<h2::Error>() {
        Some(error) => error.get_io(),
        None => error.source().and_then(|it| it.downcast_ref::<io::Error>()),
    };
    match cause {
        Some(cause) => tls::explain_failure(cause, url.host_str().unwrap_or_default()),
        None if url.scheme() == "http"
            && error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse) =>
        {
            format!("malformed HTTP response: {error}. The server may expect https")
        }
        None => error.to_string(),
    }
}

fn read_headers(pairs: &[(String, String)]) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        let invalid_name = |_| format!("net/http: invalid header field name {name:?}");
        let invalid_value = |_| format!("net/http: invalid header field value for {name:?}");
        let parsed = HeaderName::from_bytes(name.as_bytes()).map_err(invalid_name)?;
        headers.append(parsed, HeaderValue::from_bytes(value.as_bytes()).map_err(invalid_value)?);
    }
    // The length of the body determines it.
    headers.remove(header::CONTENT_LENGTH);
    Ok(headers)
}

/// The variables that Go's client would take a proxy from, of those that are set. Checks and handlers connect directly.
pub fn ignored_proxies() -> impl Iterator<Item = &'static str> {
    let names = ["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"];
    names.into_iter().filter(|it| std::env::var_os(it).is_some_and(|it| !it.is_empty()))
}

const REDIRECT_COUNT_MAX: usize = 10;
const TIMED_OUT: &str =
    "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
