//! What the machine reads from the HTTP API of its agent, and what the responses mean.

use std::fmt::{self, Write as _};
use std::net::SocketAddr;

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tribune_api::acl::DownPolicy;
use tribune_api::balance::TagAndPort;
use tribune_api::error::Error;
use tribune_api::http::{FILTERED, MASS_FAILURE, Method, Request, Response, keeps_failed};
use tribune_api::plan::Context;
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::Duration;
use tribune_state::Locality;

use crate::entries::Entries;
use crate::instances::Instances;
use crate::request::shortened;

/// What a query asks for.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Source {
    /// All configuration entries of a kind.
    Entries(&'static str),
    Instances(Selection),
    /// The names of the drained datacenters.
    Drained,
}

/// Instances of a service. An empty text selects all, or the own datacenter.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Selection {
    pub(crate) service: String,
    /// It may [name a port](TagAndPort::in_tag).
    pub(crate) tag: String,
    pub(crate) filter: String,
    pub(crate) datacenter: String,
}

/// What the streams have in common that share their queries and their endpoints.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct AudienceKey {
    pub(crate) token: Option<Digest>,
    /// `None`: that of the agent.
    pub(crate) locality: Option<Locality>,
}

/// The number of a query. A machine does not use a number twice.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct QueryId(pub(crate) u64);

/// A request for the shell to make at its own agent.
#[derive(Debug)]
pub struct Query {
    /// Its number.
    pub id: QueryId,
    /// How long the shell waits before it.
    pub pause: Duration,
    /// A client that needs the answer, for limits and the audit log.
    pub client: SocketAddr,
    pub(crate) token: Option<Secret>,
    pub(crate) audience: AudienceKey,
    pub(crate) source: Source,
    pub(crate) path: String,
    pub(crate) parameters: String,
}

/// The outcome of a [`Query`].
#[derive(Debug)]
pub struct Reading {
    pub(crate) id: QueryId,
    pub(crate) audience: AudienceKey,
    pub(crate) source: Source,
    /// The public id of the token, if a server has said it.
    pub(crate) accessor: Option<Uuid>,
    pub(crate) result: Result<Answer, Failure>,
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) index: Index,
    pub(crate) has_leader: bool,
    /// Whether the servers still offer instances that do not pass.
    pub(crate) keeps_failed: bool,
    pub(crate) body_len: usize,
    pub(crate) rows: Rows,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Rows {
    Entries(Entries),
    Instances(Instances),
    Drained(Vec<String>),
}

/// Why a query has no rows. Each variant has the text of the error.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The token may no longer read anything.
    Revoked(String),
    /// This query is invalid or forbidden, so it has no instances.
    Refused(String),
    /// The rows are unknown for now.
    Unavailable(String),
}

impl Source {
    pub(crate) fn is_remote(&self) -> bool {
        matches!(self, Self::Instances(it) if !it.datacenter.is_empty())
    }

    /// The path and the parameters. `?stale` lets the views of a client agent answer.
    pub(crate) fn target(&self) -> (String, String) {
        let mut parameters = "stale".to_owned();
        let path = match self {
            Self::Entries(kind) => format!("/v1/config/{kind}"),
            Self::Drained => "/v1/federation/drained".to_owned(),
            Self::Instances(Selection { service, tag, filter, datacenter }) => {
                // The API knows no named ports.
                let tag = if TagAndPort::in_tag(tag).is_some() { "" } else { tag };
                for (name, value) in [("tag", tag), ("filter", filter), ("dc", datacenter)] {
                    if !value.is_empty() {
                        _ = write!(parameters, "&{name}={}", utf8_percent_encode(value, RESERVED));
                    }
                }
                format!("/v1/health/service/{}", utf8_percent_encode(service, RESERVED))
            }
        };
        (path, parameters)
    }
}

/// Writes the name in the form that clients dial.
impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, tag, datacenter, .. } = self;
        let dot = if tag.is_empty() { "" } else { "." };
        let infix = if datacenter.is_empty() { "" } else { ".service." };
        write!(f, "{tag}{dot}{service}{infix}{datacenter}")
    }
}

impl Query {
    /// The request.
    pub fn request(&self) -> Request<'_> {
        Request {
            token: self.token.as_ref().map(Secret::borrowed),
            remote: Some(self.client.ip()),
            ..Request::new(Method::Get, &self.path, &self.parameters, Bytes::new())
        }
    }

    /// Whether the client gets to see the rows, so that `http_config.block_endpoints` applies.
    pub const fn shows_rows(&self) -> bool {
        matches!(self.source, Source::Instances(_))
    }

    /// Parses the whole response. That can take long, and needs no access to the machine.
    pub fn read(self, response: &Response, agent: &Context) -> Reading {
        let result = match response.meta.filter(|_| response.status == 200) {
            Some(meta) => self.rows(response).map(|rows| Answer {
                index: meta.index,
                has_leader: meta.known_leader,
                keeps_failed: response
                    .headers
                    .iter()
                    .any(|it| it.0 == MASS_FAILURE && keeps_failed(&it.1)),
                body_len: response.body.len(),
                rows,
            }),
            None => Err(self.failure(response, agent)),
        };
        Reading {
            id: self.id,
            audience: self.audience,
            source: self.source,
            accessor: response.accessor,
            result,
        }
    }

    fn rows(&self, response: &Response) -> Result<Rows, Failure> {
        let rows = match &self.source {
            Source::Entries(kind) => Entries::parse(kind, &response.body).map(Rows::Entries),
            Source::Drained => serde_json::from_slice(&response.body).map(Rows::Drained),
            Source::Instances(Selection { tag, .. }) => {
                let is_filtered = response.headers.iter().any(|it| it.0 == FILTERED);
                let fails_open =
                    response.headers.iter().any(|it| it.0 == MASS_FAILURE && it.1 == "fail-open");
                Instances::parse(&response.body, tag, fails_open, is_filtered).map(Rows::Instances)
            }
        };
        rows.map_err(|error| Failure::Unavailable(format!("the answer is invalid: {error}")))
    }

    fn failure(&self, response: &Response, agent: &Context) -> Failure {
        let text = shortened(&String::from_utf8_lossy(&response.body));
        let is = |error: Error| text == error.to_string();
        let is_strict = agent.acl.is_on() && agent.acl.down_policy == DownPolicy::Deny;
        // Other datacenters know no local token.
        let is_local = !self.source.is_remote();
        match response.status {
            403 if is_local && is(Error::UnknownToken) => {
                Failure::Revoked(format!("the servers refuse the token: {text}"))
            }
            500 if is_local && is_strict && !is(Error::ReadInterrupted) => Failure::Revoked(
                format!("no server confirms the token, and acl.down_policy is deny: {text}"),
            ),
            400 | 403 if self.shows_rows() => Failure::Refused(text),
            _ => Failure::Unavailable(text),
        }
    }
}

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
