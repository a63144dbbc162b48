//! HTTP requests and responses as plain data.

use std::fmt;
use std::net::IpAddr;

use bytes::Bytes;
use minicbor::decode::{Decoder, Error as DecodeError};
use minicbor::{Decode, Encode};
use tribune_base::cbor;
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::Secret;
use tribune_base::time::Duration;

/// The client of a request.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(map)]
pub struct QuerySource {
    /// The node of the agent that received the request first. `near=_agent` means this node.
    #[n(1)]
    pub agent: String,
    /// The address of the client, if it is known. `near=_ip` means the node with this address.
    #[n(2)]
    pub ip: Option<IpAddr>,
}

/// A complete HTTP request.
#[derive(Clone)]
pub struct Request<'a> {
    /// The method.
    pub method: Method,
    /// The path, still percent-encoded.
    pub path: &'a str,
    /// The parameters after the question mark, still percent-encoded.
    pub query: &'a str,
    /// The parameter `token`, `X-Consul-Token`, or the bearer token of `Authorization`.
    pub token: Option<Secret<&'a str>>,
    /// The body. The HTTP server has checked its length.
    pub body: Bytes,
    /// The address of the client. `None`: it uses a Unix socket.
    pub remote: Option<IpAddr>,
    /// The address of the client behind a proxy: the first one in `X-Forwarded-For`.
    pub forwarded_for: Option<IpAddr>,
    /// Whether the client prefers text to JSON: `Accept: text/plain`.
    pub wants_text: bool,
    /// The node whose agent received the request first. `None`: it is this agent.
    pub agent: Option<&'a str>,
}

/// A [`Request`] that one agent forwards to another.
#[derive(Clone, Eq, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct OwnedRequest {
    /// The method.
    #[n(1)]
    pub method: Method,
    /// The path, still percent-encoded.
    #[n(2)]
    pub path: String,
    /// The parameters after the question mark, still percent-encoded; empty if there are none.
    #[n(3)]
    pub query: String,
    /// The token, if there is one.
    #[n(4)]
    pub token: Option<Secret>,
    /// The body.
    #[cbor(n(5), with = "cbor::bytes")]
    pub body: Bytes,
    /// The client, and the agent that received the request first.
    #[n(6)]
    pub query_source: QuerySource,
    /// The address of the client's connection. Unlike that in `query_source`, no header can change it.
    #[n(7)]
    pub remote: Option<IpAddr>,
}

/// HTTP methods.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(index_only)]
pub enum Method {
    /// Reads.
    #[n(1)]
    Get,
    /// Writes.
    #[n(2)]
    Put,
    /// Creates.
    #[n(3)]
    Post,
    /// Deletes.
    #[n(4)]
    Delete,
    /// Lists the methods of a path.
    #[n(5)]
    Options,
    /// No endpoint has this method.
    #[n(6)]
    Head,
    /// No endpoint has this method.
    #[n(7)]
    Patch,
    /// Any other method.
    #[n(8)]
    Other,
}

impl Method {
    /// Whether a request with this method may change something.
    pub const fn changes(self) -> bool {
        match self {
            Self::Get | Self::Head | Self::Options => false,
            Self::Put | Self::Post | Self::Delete | Self::Patch | Self::Other => true,
        }
    }
}

/// An HTTP response. The HTTP server compresses it, and adds headers such as `Date`.
#[derive(Clone, Debug, Eq, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Response {
    /// The status code.
    #[cbor(n(1), decode_with = "decode_status")]
    pub status: u16,
    /// The type of the body.
    #[n(2)]
    pub content: Content,
    /// How fresh the answer to a query is.
    #[n(3)]
    pub meta: Option<ReadMeta>,
    /// Further headers: `Allow`, `Location`, `X-Consul-…`.
    #[cbor(n(4), decode_with = "decode_headers")]
    pub headers: Vec<(&'static str, String)>,
    /// The body, or its first piece.
    #[cbor(n(5), with = "cbor::bytes")]
    pub body: Bytes,
    /// If there are more pieces: the parameters for the next one. The HTTP server makes the same
    /// request again with these in front of its parameters, once the client has read this piece. So
    /// a piece is an ordinary request, which any agent may answer or forward.
    #[n(6)]
    pub next: Option<String>,
    /// The public id of the caller's token, for the audit log.
    #[n(7)]
    pub accessor: Option<Uuid>,
    /// The index of the write that this response acknowledges, if it was made in this datacenter. The client does
    /// not get it: its agent needs it to show the client its own write.
    #[n(8)]
    pub committed: Option<Index>,
}

/// The type of a body, which determines `Content-Type` and related headers.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(index_only)]
pub enum Content {
    /// No body.
    #[n(1)]
    None,
    /// `application/json`.
    #[n(2)]
    Json,
    /// `text/plain; charset=utf-8`: errors.
    #[n(3)]
    Text,
    /// The value of a key as `text/plain`. Headers keep browsers from executing it (`nosniff`,
    /// `sandbox`).
    #[n(4)]
    Raw,
    /// A page of the web interface. Headers forbid the browser to keep it, and to load anything from
    /// other servers.
    #[n(5)]
    Html,
    /// A stylesheet of the web interface.
    #[n(6)]
    Style,
    /// A script of the web interface.
    #[n(7)]
    Script,
    /// `text/event-stream`: server-sent events.
    #[n(8)]
    Events,
    /// `application/x-gzip`: a backup.
    #[n(12)]
    Archive,
}

/// The headers `X-Consul-Index`, `X-Consul-Knownleader`, `X-Consul-Lastcontact` and, where the
/// endpoint says so, `X-Consul-Effective-Consistency`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct ReadMeta {
    /// The version of the answer. Never zero.
    #[n(1)]
    pub index: Index,
    /// Whether the server knows a leader.
    #[n(2)]
    pub known_leader: bool,
    /// The time since the last message of that leader. Zero on the leader.
    #[n(3)]
    pub last_contact: Duration,
    /// The consistency of the answer. Only queries for service discovery have it.
    #[n(4)]
    pub effective: Option<Effective>,
}

/// The consistency with which a query was answered.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(index_only)]
pub enum Effective {
    /// By the leader, during its lease.
    #[n(1)]
    Leader,
    /// By the leader, after a quorum confirmed it.
    #[n(2)]
    Consistent,
    /// By any server.
    #[n(3)]
    Stale,
}

/// Shows neither tokens nor the body, which may contain some.
impl fmt::Debug for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_secret = |it: &&str| it.starts_with("token=");
        let query: Vec<_> = self.query.split('&').filter(|it| !is_secret(it)).collect();
        f.debug_struct("Request")
            .field("method", &self.method)
            .field("path", &self.path)
            .field("query", &query.join("&"))
            .field("token", &self.token)
            .field("body_len", &self.body.len())
            .field("remote", &self.remote)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for OwnedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_request().fmt(f)
    }
}

impl<'a> Request<'a> {
    /// A request without a client address and optional headers.
    pub const fn new(method: Method, path: &'a str, query: &'a str, body: Bytes) -> Self {
        let (token, remote, forwarded_for, agent) = (None, None, None, None);
        Self { method, path, query, token, body, remote, forwarded_for, wants_text: false, agent }
    }

    /// The request in the form in which agents forward it. `node` is the node of this agent.
    pub fn to_owned(&self, node: &str) -> OwnedRequest {
        OwnedRequest {
            method: self.method,
            path: self.path.to_owned(),
            query: self.query.to_owned(),
            token: self.token.map(|it| Secret(it.0.to_owned())),
            body: self.body.clone(),
            remote: self.remote,
            query_source: QuerySource {
                agent: self.agent.unwrap_or(node).to_owned(),
                ip: self.forwarded_for.or(self.remote),
            },
        }
    }
}

impl OwnedRequest {
    /// The request for the next piece of a body: [`Response::next`] contains its `parameters`.
    #[must_use]
    pub fn for_next(&self, parameters: &str) -> Self {
        let separator = if self.query.is_empty() { "" } else { "&" };
        Self { query: format!("{parameters}{separator}{}", self.query), ..self.clone() }
    }

    /// The request in the form that [`plan`](crate::plan::plan) accepts.
    pub fn as_request(&self) -> Request<'_> {
        Request {
            token: self.token.as_ref().map(|it| Secret(it.0.as_str())),
            remote: self.remote,
            forwarded_for: self.query_source.ip,
            agent: Some(self.query_source.agent.as_str()).filter(|it| !it.is_empty()),
            ..Request::new(self.method, &self.path, &self.query, self.body.clone())
        }
    }
}

impl Method {
    /// The name of the method.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Delete => "DELETE",
            Self::Options => "OPTIONS",
            Self::Head => "HEAD",
            Self::Patch => "PATCH",
            Self::Other => "of that name",
        }
    }
}

impl Response {
    /// Gives a redirect to the right form of a path the parameters that the client has sent. Those of a [`Request`]
    /// lack the token.
    #[inline]
    pub fn redirect_with(&mut self, query: &str) {
        let locations = self.headers.iter_mut().filter(|it| it.0 == "Location");
        for (_, location) in locations.filter(|_| self.status == 301 && !query.is_empty()) {
            *location = format!("{}?{query}", location.split('?').next().unwrap_or_default());
        }
    }

    /// A response without a body.
    pub const fn empty(status: u16) -> Self {
        Self {
            status,
            content: Content::None,
            meta: None,
            headers: Vec::new(),
            body: Bytes::new(),
            next: None,
            accessor: None,
            committed: None,
        }
    }

    /// A JSON document.
    pub fn json(status: u16, body: impl Into<Bytes>) -> Self {
        Self { content: Content::Json, body: body.into(), ..Self::empty(status) }
    }

    /// A plain text.
    pub fn text(status: u16, text: impl Into<Bytes>) -> Self {
        Self { content: Content::Text, body: text.into(), ..Self::empty(status) }
    }

    /// Whether a limit has refused the request, and the client should try again.
    pub fn is_limited(&self) -> bool {
        self.headers.iter().any(|it| it.0 == "Retry-After")
    }

    /// Whether a client that accepts gzip gets it. Programs are usually near, and browsers may be far away.
    pub const fn is_worth_compressing(&self) -> bool {
        match self.content {
            Content::Html | Content::Style | Content::Script => 1 << 10 <= self.body.len(),
            Content::Json | Content::Text | Content::Raw => 32 << 10 <= self.body.len(),
            Content::None | Content::Events | Content::Archive => false,
        }
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: String) -> Self {
        debug_assert!(HEADERS.contains(&name), "other agents would omit the header {name}");
        self.headers.push((name, value));
        self
    }
}

/// The header that tells a client where the next page begins.
pub(crate) const NEXT_AFTER: &str = "X-Next-After";

/// The headers that responses have besides those of [`ReadMeta`]. Agents omit others when they
/// forward a response.
const HEADERS: &[&str] = &[
    "Allow",
    "Cache-Control",
    "Location",
    "Retry-After",
    MASS_FAILURE,
    "X-Consul-ContentHash",
    "X-Consul-Reason",
    "X-Consul-Index",
    NEXT_AFTER,
    FENCING_TOKEN,
    FILTERED,
    OWN_RECORDS,
    FOUND_IN,
    UNREACHABLE,
    KNOWN,
    UNCHANGED,
    PRIMARY_ANSWER,
];

/// The body is the answer of the primary datacenter for the server that has passed a write on. No client gets it.
pub(crate) const PRIMARY_ANSWER: &str = "X-Primary-Answer";

/// A deregistration or a switch of maintenance had no effect.
pub(crate) const UNCHANGED: &str = "X-Unchanged";

/// The other datacenter in which a prepared query has found its instances.
pub(crate) const FOUND_IN: &str = "X-Failover-Datacenter";

/// The datacenters that have not answered a prepared query without instances, with commas between them.
pub(crate) const UNREACHABLE: &str = "X-Failover-Unreachable";

/// The other datacenters that a server knows, if a prepared query without instances asks for more of the nearest ones.
pub(crate) const KNOWN: &str = "X-Failover-Known";

/// Goes with the response to a DNS question that a client agent has forwarded. No client gets it.
pub(crate) const OWN_RECORDS: &str = "X-Own-Records";

/// Tells a caller with a token that an answer lacks rows which it may not see.
pub const FILTERED: &str = "X-Consul-Results-Filtered-By-ACLs";

/// The number of an acquisition of a lock. Later acquisitions of the same key have greater ones.
pub(crate) const FENCING_TOKEN: &str = "X-Fencing-Token";

/// Most instances of the service have failed together, or all of one that fails open.
pub const MASS_FAILURE: &str = "X-Mass-Failure";

/// Whether a value of that header says that `?passing` has instances that do not pass.
pub fn keeps_failed(value: &str) -> bool {
    matches!(value, "keep" | "fail-open")
}

/// Decodes the status, and refuses numbers that are not an HTTP status.
fn decode_status<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<u16, DecodeError> {
    let at = decoder.position();
    let status = decoder.u16()?;
    let valid = (100..=999).contains(&status);
    if valid { Ok(status) } else { Err(DecodeError::message("not an HTTP status").at(at)) }
}

/// Decodes the headers, and omits those that this release does not know.
fn decode_headers<C>(
    decoder: &mut Decoder<'_>,
    _: &mut C,
) -> Result<Vec<(&'static str, String)>, DecodeError> {
    let headers: Vec<(String, String)> = decoder.decode()?;
    let known = |(name, value)| Some((HEADERS.iter().copied().find(|it| *it == name)?, value));
    Ok(headers.into_iter().filter_map(known).collect())
}

#[cfg(test)]
mod tests;
