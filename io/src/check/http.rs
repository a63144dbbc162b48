//! HTTP checks, which send a request and judge the status of the response.

use std::fmt::Display;
use std::future::poll_fn;
use std::pin::{Pin, pin};

use bytes::{Bytes, BytesMut};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use hyper::ext::ReasonPhrase;
use hyper_util::rt::TokioIo;
use tokio::time::{self, Instant};
use tribune_base::time::Duration;
use tribune_local::{CheckOutcome, CheckSpec};
use tribune_state::Status;

use super::critical;
use super::url::Url;
use crate::tls::{Connector, Stream};

/// Executes an HTTP check.
pub(super) async fn run(
    connector: &Connector,
    spec: &CheckSpec,
    timeout: Duration,
) -> CheckOutcome {
    let CheckSpec::Http { url, method, .. } = spec else { panic!("not an HTTP check: {spec:?}") };
    let mut location = url.clone();
    match send(connector, spec, &mut location, Instant::now() + timeout).await {
        Ok(FinalResponse { status, reason, body }) => {
            let code = status.as_u16();
            let output = format!("HTTP {method} {url}: {code} {reason} Output: {body}");
            CheckOutcome { status: check_status(status), output }
        }
        Err(error) => critical(format!("{} {location:?}: {error}", verb(method))),
    }
}

/// A response that is not a followed redirection.
pub(crate) struct FinalResponse {
    pub(crate) status: StatusCode,
    reason: String,
    pub(crate) body: String,
}

/// The result of a single request.
enum Exchange {
    Final(FinalResponse),
    /// A redirection to follow, with its status and location. Its body is not read.
    Redirect(StatusCode, String),
}

/// The parts of a request that a redirection can change.
struct RequestParts {
    url: Url,
    method: Method,
    headers: HeaderMap,
    body: Bytes,
}

/// Sends the request of a check, and follows redirections. Replaces `location` by that of each redirection,
/// for error messages.
pub(crate) async fn send(
    connector: &Connector,
    spec: &CheckSpec,
    location: &mut String,
    deadline: Instant,
) -> Result<FinalResponse, String> {
    let CheckSpec::Http { url, method, headers, body, follow_redirects, tls, output_max } = spec
    else {
        panic!("not an HTTP check: {spec:?}")
    };
    let mut request = RequestParts {
        url: Url::parse(url).map_err(|error| error.to_string())?,
        method: method.parse().map_err(|_| format!("net/http: invalid method {method:?}"))?,
        headers: read_headers(headers)?,
        body: Bytes::from(body.clone()),
    };
    for _ in 0..REDIRECT_COUNT_MAX {
        let tls = (request.url.scheme == "https").then_some(tls);
        let (stream, _) = within(deadline, connector.connect(&request.url.address(), tls)).await?;
        match exchange(&request, stream, deadline, *follow_redirects, *output_max).await? {
            Exchange::Final(response) => return Ok(response),
            Exchange::Redirect(status, next) => {
                location.clone_from(&next);
                redirect(&mut request, status, &next)?;
            }
        }
    }
    Err(format!("stopped after {REDIRECT_COUNT_MAX} redirects"))
}

/// Changes the request as a redirection requires (RFC 9110, section 15.4). Removes secrets if the host
/// changes.
fn redirect(request: &mut RequestParts, status: StatusCode, location: &str) -> Result<(), String> {
    let url = request.url.join(location).map_err(|error| error.to_string())?;
    let keeps_method =
        matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
    if !keeps_method && request.method != Method::HEAD {
        request.method = Method::GET;
        request.body = Bytes::new();
        request.headers.remove(header::CONTENT_TYPE);
    }
    if url.host != request.url.host {
        for secret in [header::AUTHORIZATION, header::COOKIE, header::HOST] {
            request.headers.remove(secret);
        }
    }
    // Send credentials to another host only if the new URL contains them.
    let basic =
        url.basic.clone().filter(|_| url.host == request.url.host || location.contains('@'));
    request.url = Url { basic, ..url };
    Ok(())
}

/// Sends one request, and reads the response until the deadline.
async fn exchange(
    request: &RequestParts,
    stream: Stream,
    deadline: Instant,
    follow_redirects: bool,
    len_max: usize,
) -> Result<Exchange, String> {
    let request = build(request)?;
    let builder = &mut http1::Builder::new();
    let handshake = builder.title_case_headers(true).handshake(TokioIo::new(stream));
    let (mut sender, connection) = within(deadline, handshake).await?;
    let exchange = async move {
        let response = within(deadline, sender.send_request(request)).await?;
        let location = redirect_location(&response).filter(|_| follow_redirects);
        Ok(match location {
            Some(location) => Exchange::Redirect(response.status(), location),
            None => Exchange::Final(read(response, deadline, len_max).await),
        })
    };
    // `connection` transfers the data that `exchange` waits for. It may end first, while `exchange` still has
    // to process the received data.
    let (mut exchange, mut connection) = (pin!(exchange), pin!(connection));
    tokio::select! {
        biased;
        result = &mut exchange => result,
        _ = &mut connection => exchange.await,
    }
}

/// Waits for `future`. Returns a timeout error at the deadline.
async fn within<T, E: Display>(
    deadline: Instant,
    future: impl Future<Output = Result<T, E>>,
) -> Result<T, String> {
    match time::timeout_at(deadline, future).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(TIMED_OUT.to_owned()),
    }
}

/// Returns the location, if the response is a redirection.
fn redirect_location(response: &Response<Incoming>) -> Option<String> {
    let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308);
    let location = response.headers().get(header::LOCATION).filter(|_| is_redirect)?;
    location.to_str().ok().map(str::to_owned)
}

async fn read(response: Response<Incoming>, deadline: Instant, len_max: usize) -> FinalResponse {
    let (head, body) = response.into_parts();
    let sent = head.extensions.get::<ReasonPhrase>().map(|it| it.as_bytes().to_vec());
    let standard = || head.status.canonical_reason().unwrap_or_default().as_bytes().to_vec();
    let reason = sent.unwrap_or_else(standard);
    FinalResponse {
        status: head.status,
        reason: String::from_utf8_lossy(&reason).into_owned(),
        body: collect(body, deadline, len_max).await,
    }
}

/// Reads at most `len_max` bytes of a body. The status of the check is already known, so this also returns an
/// incomplete body.
async fn collect(mut body: Incoming, deadline: Instant, len_max: usize) -> String {
    let mut bytes = BytesMut::new();
    while bytes.len() < len_max {
        let frame = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx));
        let Ok(Some(Ok(frame))) = time::timeout_at(deadline, frame).await else { break };
        let Ok(data) = frame.into_data() else { continue };
        let rest = len_max - bytes.len();
        bytes.extend_from_slice(&data[..data.len().min(rest)]);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn build(parts: &RequestParts) -> Result<Request<Full<Bytes>>, String> {
    let mut request = Request::new(Full::new(parts.body.clone()));
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() =
        parts.url.target.parse().map_err(|_| "invalid URI for request".to_owned())?;
    *request.headers_mut() = parts.headers.clone();
    let headers = request.headers_mut();
    let invalid = |_| format!("invalid URI for request: {:?}", parts.url.host);
    let host = HeaderValue::from_str(&parts.url.host).map_err(invalid)?;
    headers.entry(header::HOST).or_insert(host);
    headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
    headers.entry(header::ACCEPT).or_insert(HeaderValue::from_static(ACCEPT));
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    if let Some(basic) = &parts.url.basic {
        let value = HeaderValue::from_str(&format!("Basic {basic}"));
        let value = value.expect("base64 has only visible characters");
        headers.entry(header::AUTHORIZATION).or_insert(value);
    }
    Ok(request)
}

fn read_headers(pairs: &[(String, String)]) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        let invalid_name = |_| format!("net/http: invalid header field name {name:?}");
        let invalid_value = |_| format!("net/http: invalid header field value for {name:?}");
        let parsed = HeaderName::from_bytes(name.as_bytes()).map_err(invalid_name)?;
        headers.append(parsed, HeaderValue::from_str(value).map_err(invalid_value)?);
    }
    Ok(headers)
}

fn check_status(status: StatusCode) -> Status {
    match status.as_u16() {
        200..300 => Status::Passing,
        429 => Status::Warning,
        _ => Status::Critical,
    }
}

/// Returns a method in the form of error messages: `Get` for `GET`.
fn verb(method: &str) -> String {
    let (first, rest) = method.split_at_checked(1).unwrap_or((method, ""));
    first.to_ascii_uppercase() + &rest.to_ascii_lowercase()
}

const USER_AGENT: &str = "Consul Health Check";
const ACCEPT: &str = "text/plain, text/*, */*";
const REDIRECT_COUNT_MAX: usize = 10;
const TIMED_OUT: &str =
    "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
