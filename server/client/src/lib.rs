//! A small HTTP client for the API of agents. Each request uses a connection of its own, unless it is
//! sent through a [`connection::Connection`].
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! The commands, delivery and the watches of an agent use it. They also share [`program`], which runs the programs that
//! users name, and [`text`].

#![forbid(unsafe_code)]
#![allow(missing_docs)] // Only the other parts of the binary call these items.

pub mod blocking;
pub mod command;
pub mod connection;
pub mod events;
pub mod follow;
pub mod hidden;
pub mod kv;
pub mod own;
pub mod pid;
mod platform;
pub mod program;
mod reload;
pub mod retry;
pub mod rows;
pub mod session;
mod state;
pub mod supervisor;
pub mod systemd;
pub mod text;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{self, Write as _};
use std::io;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tribune_base::secret::RedactedUrl;
use tribune_io::tls::Connector;
use tribune_local::definition::Tls;

pub use self::state::ClientState;

/// Sends requests to one agent.
#[derive(Clone)]
pub struct ApiClient {
    pub endpoint: Endpoint,
    /// Headers of each request.
    pub headers: Vec<(&'static str, String)>,
    /// Query parameters of each request.
    pub shared: Vec<(&'static str, String)>,
    /// Opens the connections.
    pub connector: Connector,
    /// How to verify the agent's certificate if the connection uses TLS.
    pub tls: Tls,
    pub state: ClientState,
}

/// Omits the headers, which have the token.
impl fmt::Debug for ApiClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiClient").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

/// The address of an agent's HTTP API.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Endpoint {
    /// `host:port`.
    Tcp(String),
    /// `host:port`, with TLS.
    Tls(String),
    /// The path of a Unix socket.
    Unix(String),
    /// The agent in this process.
    Own,
}

/// The scheme of an address is not supported. The user has to choose another address.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("Unknown protocol scheme: {0}")]
pub struct UnknownScheme(String);

/// The body of a request.
pub trait RequestBody: Body<Data = Bytes, Error: Error + Send + Sync> + Send + 'static {}

impl<T: Body<Data = Bytes, Error: Error + Send + Sync> + Send + 'static> RequestBody for T {}

/// A response of an agent.
#[derive(Clone, Debug)]
pub struct Reply {
    pub status: u16,
    /// The index for the next blocking query, if the response has one.
    pub index: Option<u64>,
    /// The fencing token, if the request has acquired a lock.
    pub fencing_token: Option<u64>,
    /// Whether rows are missing that the token may not see.
    pub is_filtered: bool,
    pub has_access_control: bool,
    /// Whether access control is on, and denies what no rule permits.
    pub denies_by_default: bool,
    /// Whether `?passing` would return instances of this service that do not pass.
    pub keeps_failed: bool,
    /// Whether the agent says that a deregistration or a switch of maintenance had no effect.
    pub is_unchanged: bool,
    /// How many tokens of a backup a restore has left out, because the cluster had deleted them.
    pub tokens_left_out: Option<u64>,
    pub body: Bytes,
}

/// The body of a response. Dropping it closes its connection.
#[derive(Debug)]
pub struct Stream(Incoming);

/// The reason why a request has no usable response.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The agent could not be reached, or the connection failed.
    #[error("{verb} \"{url}\": {reason}")]
    Transport {
        /// The method, capitalized like a word (`Get`).
        verb: String,
        /// The URL of the request.
        url: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The response has a status other than 200. Most commands print its body.
    #[error("Unexpected response code: {status} ({body})")]
    Status {
        /// The status code.
        status: u16,
        /// The body of the response.
        body: String,
    },
    /// The body of the response cannot be decoded.
    #[error("Unexpected response: {0}")]
    Body(#[from] serde_json::Error),
}

impl ApiClient {
    /// Creates a client for `endpoint` that sends no token.
    pub fn new(endpoint: Endpoint) -> Self {
        let (headers, shared, connector, tls, state) = Default::default();
        Self { endpoint, headers, shared, connector, tls, state }
    }

    /// The token that the client has begun with.
    pub fn token(&self) -> Option<&str> {
        self.headers.iter().find(|it| it.0 == TOKEN).map(|it| it.1.as_str())
    }

    /// Sends a request and returns the response, including those with an error status.
    pub async fn request(
        &self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Reply, RequestError> {
        loop {
            let token = self.token_from_file();
            let reply = self.upload(method, path, query, Full::new(body.clone())).await?;
            // The token was replaced and deleted while the request waited.
            if reply.status != 403 || self.token_from_file() == token {
                return Ok(reply);
            }
        }
    }

    /// Sends a request like [`request`](Self::request), with a body that need not be in memory.
    pub async fn upload(
        &self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: impl RequestBody,
    ) -> Result<Reply, RequestError> {
        let target = self.target(path, query);
        let reply = async { Reply::read(self.send(method, &target, body).await?).await };
        let reply = reply.await.map_err(|reason| self.failed(method, &target, reason))?;
        self.on_reply(&target, &reply);
        Ok(reply)
    }

    /// Sends a GET request and passes each piece of the body to `out`, until the body ends or `out` fails.
    pub async fn follow(
        &self,
        path: &str,
        query: &[(&str, &str)],
        out: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<(), RequestError> {
        self.download(path, query, out).await.map(drop)
    }

    /// Like [`follow`](Self::follow). Returns whether `out` has taken the whole body.
    pub async fn download(
        &self,
        path: &str,
        query: &[(&str, &str)],
        mut out: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<bool, RequestError> {
        let mut body = self.stream(&Method::GET, path, query, Bytes::new()).await?;
        loop {
            match body.next().await {
                Ok(Some(piece)) if out(&piece).is_ok() => {}
                end => return Ok(end == Ok(None)),
            }
        }
    }

    /// Sends a request, and returns the body of a response with a status of success while it still arrives.
    pub async fn stream(
        &self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Stream, RequestError> {
        let target = self.target(path, query);
        let failed = |reason| self.failed(method, &target, reason);
        let response = self.send(method, &target, Full::new(body)).await.map_err(failed)?;
        let (status, body) = (response.status(), Stream(response.into_body()));
        if status.is_success() {
            return Ok(body);
        }
        let body = String::from_utf8_lossy(&body.collect(1 << 20).await.map_err(failed)?)
            .trim_end()
            .to_owned();
        self.on_refusal(&body);
        Err(RequestError::Status { status: status.as_u16(), body })
    }

    fn target(&self, path: &str, query: &[(&str, &str)]) -> String {
        let shared = self.shared.iter().map(|(name, value)| (*name, value.as_str()));
        uri(path, shared.chain(query.iter().copied()))
    }

    fn failed(&self, method: &Method, target: &str, reason: String) -> RequestError {
        self.on_transport_error(method, &reason);
        let (first, rest) = method.as_str().split_at(1);
        let verb = format!("{first}{}", rest.to_lowercase());
        let scheme = if matches!(self.endpoint, Endpoint::Tls(_)) { "https" } else { "http" };
        let url = format!("{scheme}://{}{target}", self.endpoint.host());
        RequestError::Transport { verb, url: RedactedUrl::new(&url).to_string(), reason }
    }

    async fn send(
        &self,
        method: &Method,
        uri: &str,
        body: impl RequestBody,
    ) -> Result<Response<Incoming>, String> {
        let request = self.build(method, uri, body)?;
        let response = self.open().await?.send_request(request).await;
        response
            .inspect(|it| self.state.on_response(it.headers()))
            .map_err(|error| error.to_string())
    }

    fn build<B>(&self, method: &Method, uri: &str, body: B) -> Result<Request<B>, String> {
        let mut request = Request::builder().method(method).uri(uri);
        request =
            request.header("Host", self.endpoint.host().as_bytes()).header("User-Agent", AGENT);
        for (name, value) in &self.headers {
            let current = (*name == TOKEN).then(|| self.token_from_file()).flatten();
            request = request.header(*name, current.as_ref().map_or(value, |it| &it.0).as_bytes());
        }
        request.body(body).map_err(|error| error.to_string())
    }

    async fn open<B: RequestBody>(&self) -> Result<http1::SendRequest<B>, String> {
        match &self.endpoint {
            Endpoint::Tcp(address) | Endpoint::Tls(address) if address.contains('@') => {
                Err("an address cannot have a user and a password: use CONSUL_HTTP_AUTH".to_owned())
            }
            Endpoint::Tcp(address) | Endpoint::Tls(address) => {
                let tls = matches!(self.endpoint, Endpoint::Tls(_)).then_some(&self.tls);
                let connected = self.current_connector().connect(address, tls).await;
                let (stream, _) = connected.map_err(|error| error.to_string())?;
                handshake(stream).await
            }
            Endpoint::Own => handshake(own::connect().await.map_err(|it| describe(&it))?).await,
            Endpoint::Unix(path) => {
                let failed = |error| format!("dial unix {path}: connect: {}", describe(&error));
                handshake(UnixStream::connect(path).await.map_err(failed)?).await
            }
        }
    }
}

impl Stream {
    /// Returns the next piece, or `None` at the end of a complete body.
    pub async fn next(&mut self) -> Result<Option<Bytes>, String> {
        let frame = self.0.frame().await.transpose().map_err(|it| it.to_string())?;
        Ok(frame.map(|it| it.into_data().unwrap_or_default()))
    }

    /// Returns the whole body, unless it is longer than `len_max`.
    pub async fn collect(self, len_max: usize) -> Result<Bytes, String> {
        Ok(Limited::new(self.0, len_max).collect().await.map_err(|it| it.to_string())?.to_bytes())
    }
}

impl Reply {
    async fn read(response: Response<Incoming>) -> Result<Self, String> {
        let status = response.status().as_u16();
        let number = |name| response.headers().get(name)?.to_str().ok()?.parse().ok();
        let (index, fencing_token) = (number("X-Consul-Index"), number("X-Fencing-Token"));
        let tokens_left_out = number("X-Tokens-Left-Out");
        let has = |name, value| response.headers().get(name).is_some_and(|it| it == value);
        let is_filtered = has("X-Consul-Results-Filtered-By-ACLs", "true");
        let denies_by_default = has("X-Consul-Default-ACL-Policy", "deny");
        let has_access_control = denies_by_default || has("X-Consul-Default-ACL-Policy", "allow");
        let keeps_failed = has("X-Mass-Failure", "keep") || has("X-Mass-Failure", "fail-open");
        let is_unchanged = has("X-Unchanged", "true");
        let body = response.into_body().collect().await.map_err(|error| error.to_string())?;
        Ok(Self {
            status,
            index,
            fencing_token,
            is_filtered,
            has_access_control,
            denies_by_default,
            keeps_failed,
            is_unchanged,
            tokens_left_out,
            body: body.to_bytes(),
        })
    }

    /// Returns the response if its status is 200, and an error otherwise.
    pub fn ok(self) -> Result<Self, RequestError> {
        if self.status == 200 {
            return Ok(self);
        }
        let body = String::from_utf8_lossy(&self.body).trim_end().to_owned();
        Err(RequestError::Status { status: self.status, body })
    }

    /// Decodes the body as `T` if the status is 200, and returns an error otherwise.
    pub fn json<T: DeserializeOwned>(self) -> Result<T, RequestError> {
        Ok(serde_json::from_slice(&self.ok()?.body)?)
    }

    /// Returns whether a conditional write was applied. The body is `true` or `false`.
    pub fn applied(self) -> Result<bool, RequestError> {
        let body = self.ok()?.body;
        Ok(String::from_utf8_lossy(&body).contains("true"))
    }
}

impl RequestError {
    /// Whether the same request may succeed later.
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::Transport { .. } | Self::Status { status: 429 | 500.., .. })
    }

    /// Whether the token is unknown, or lacks a permission.
    pub const fn is_forbidden(&self) -> bool {
        matches!(self, Self::Status { status: 403, .. })
    }
}

impl Endpoint {
    /// Parses an address as users write it: `host:port`, `http://host:port`, `https://host:port` or
    /// `unix:///path`.
    pub fn parse(address: &str) -> Result<Self, UnknownScheme> {
        let Some((scheme, rest)) = address.split_once("://") else {
            return Ok(Self::Tcp(complete(address, 80)));
        };
        let address = rest.trim_end_matches('/');
        match scheme {
            "http" => Ok(Self::Tcp(complete(address, 80))),
            "https" => Ok(Self::Tls(complete(address, 443))),
            "unix" => Ok(Self::Unix(rest.to_owned())),
            _ => Err(UnknownScheme(scheme.to_owned())),
        }
    }

    /// Returns the same address with TLS.
    pub fn over_tls(self) -> Self {
        match self {
            Self::Tcp(address) => Self::Tls(address),
            Self::Tls(_) | Self::Unix(_) | Self::Own => self,
        }
    }

    pub fn host(&self) -> &str {
        match self {
            Self::Tcp(address) | Self::Tls(address) => address,
            Self::Unix(_) | Self::Own => "localhost",
        }
    }
}

/// Completes `address` to `host:port`. The default host is 127.0.0.1, and the default port is `port`.
fn complete(address: &str, port: u16) -> String {
    let host = if address.starts_with(':') { "127.0.0.1" } else { "" };
    tribune_io::address::with_port(&format!("{host}{address}"), port)
}

async fn handshake<S, B: RequestBody>(stream: S) -> Result<http1::SendRequest<B>, String>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (sender, connection) = handshake.map_err(|error| error.to_string())?;
    // This task transfers the data. If it fails, the response or its body has the error.
    tokio::spawn(connection);
    Ok(sender)
}

/// Encodes path and parameters. The parameters are sorted by name.
fn uri<'a>(path: &str, query: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut uri = String::new();
    let mut separator = "";
    // The agent redirects a path with the segments `.` and `..` or an empty one, unless they are escaped.
    for (n, segment) in path.split('/').enumerate() {
        uri.push_str(separator);
        match segment {
            "." | ".." => uri.push_str(&segment.replace('.', "%2E")),
            _ => encode(segment, b"$&+,:;=@", &mut uri),
        }
        separator = if segment.is_empty() && n != 0 { "%2F" } else { "/" };
    }
    let mut by_name: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, value) in query {
        by_name.entry(name).or_default().push(value);
    }
    let mut separator = '?';
    for (name, values) in by_name {
        for value in values {
            uri.push(separator);
            encode(name, b"", &mut uri);
            uri.push('=');
            encode(value, b"", &mut uri);
            separator = '&';
        }
    }
    uri
}

/// Percent-encodes all bytes except unreserved ones (RFC 3986, section 2.3) and those in `keep`.
fn encode(text: &str, keep: &[u8], out: &mut String) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) || keep.contains(&byte) {
            out.push(char::from(byte));
        } else {
            write!(out, "%{byte:02X}").expect("writing to a string cannot fail");
        }
    }
}

/// The name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns the system's text for `error`, in lower case and without the error number.
pub fn describe(error: &io::Error) -> String {
    let text = error.to_string().to_lowercase();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

const TOKEN: &str = "X-Consul-Token";
const AGENT: &str = concat!("tribune/", env!("CARGO_PKG_VERSION"));

#[test]
fn an_endpoint_is_parsed_from_each_form_of_address() {
    let tcp = |it: &str| Some(Endpoint::Tcp(it.to_owned()));
    let cases = [
        ("127.0.0.1:8500", tcp("127.0.0.1:8500")),
        (":8500", tcp("127.0.0.1:8500")),
        ("http://10.0.0.1:80", tcp("10.0.0.1:80")),
        ("http://agent:8500/", tcp("agent:8500")),
        ("agent", tcp("agent:80")),
        ("[::1]:8500", tcp("[::1]:8500")),
        ("[::1]", tcp("[::1]:80")),
        ("unix:///run/t.sock", Some(Endpoint::Unix("/run/t.sock".to_owned()))),
        ("https://agent:8501", Some(Endpoint::Tls("agent:8501".to_owned()))),
        ("https://agent", Some(Endpoint::Tls("agent:443".to_owned()))),
        ("foo://agent", None),
    ];
    for (address, want) in cases {
        assert_eq!(Endpoint::parse(address).ok(), want, "{address}");
    }
}

#[test]
fn uris_are_encoded_with_parameters_sorted_by_name() {
    let query = [("separator", "/"), ("keys", ""), ("node-meta", "b:1"), ("node-meta", "a b")];
    let want = "/v1/kv/a%20b/%C3%A4?keys=&node-meta=b%3A1&node-meta=a%20b&separator=%2F";
    assert_eq!(uri("/v1/kv/a b/ä", query.into_iter()), want);
}

#[test]
fn a_token_may_have_any_letter_but_no_line_break() {
    let request_with = |token: &str| {
        let mut client = ApiClient::new(Endpoint::Tcp("agent:8500".to_owned()));
        client.headers.push((TOKEN, token.to_owned()));
        client.build(&Method::GET, "/", ())
    };
    assert_eq!(request_with("clé").unwrap().headers()[TOKEN], "clé");
    assert!(request_with("a\r\nX-A: 1").is_err());
}
