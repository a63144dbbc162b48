//! The errors of the API with their status codes.
//!
//! The original responds with status 500 to many invalid requests. Its newer releases, and this
//! one, respond with 400 and the same text:
//!
//! | request | original | here | reason |
//! | --- | --- | --- | --- |
//! | `?cas=`, `?flags=` that are not numbers | 500 | 400 | the request is invalid |
//! | catalog/register without node, address or service name | 500 | 400 | the same |
//! | catalog/register with a malformed node id | 500 | 400 | the same |
//! | catalog/deregister without node | 500 | 400 | the same |
//! | an invalid filter | 500 | 400 | the same |
//! | a check that names an unknown service | 500 | 400 | the same |
//! | script checks where they are disabled | 500 | 400 | the same |
//! | pass, warn, fail of a check without TTL | 500 | 404 | as newer releases do |
//! | an event with an invalid filter or a payload that is too long | 500 | 400 | the same |
//! | an invalid coordinate | 500, or no response | 400 | the same |
//! | catalog/register that conflicts with the state | 500 | 500 | clients retry it |
//! | an invalid prepared query | 500 | 400 | the request is invalid |
//! | a prepared query that conflicts with the state | 500 | 500 | as catalog/register |
//! | a session with a TTL out of range | 500 | 500 | clients recognise it and adjust their TTL |
//! | an invalid token, policy, role, auth method or binding rule | 500 | 400 | the request is invalid |
//! | a policy with an unknown block | 200 | 400 | a misspelt `deny` would permit access |
//! | endpoints that only the original has, such as peering | 200 | 501 | clients need the result |
//! | `/v1/changes` after an index that is too old | – | 410 | the client has to list the rows again |
//! | an unknown policy | 403 | 404 | as newer releases do |
//! | a login with an invalid credential | 500 | 403 | a retry fails too |
//! | unknown datacenter, no leader | 500 | 500 | clients recognise the text and retry |

use std::borrow::Cow;

use tribune_base::id::{Index, UuidError};
use tribune_local::{MaintenanceError, RegisterError, UpdateCheckError};
use tribune_raft::{ChangeError, ProposeError, TransferError};
use tribune_state::kv_history::Gap;
use tribune_state::limits::Exceeded;
use tribune_state::{Reason, Refusal};

use crate::wire::http::Response;

/// Why a request failed. The response has the status [`Error::status`] and the message as plain
/// text.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Error {
    /// The request is invalid. Nothing changed. A retry fails too.
    #[error("{0}")]
    BadRequest(Cow<'static, str>),

    /// The path contains an unprintable character.
    #[error(
        "The path has a control character, an invisible character, or a space other than U+0020"
    )]
    UnprintablePath,

    /// Another agent has refused the request, because its token or its sender lacks a permission.
    #[error("Permission denied")]
    PermissionDenied,
    /// The token lacks the permission that the text names. Nothing changed.
    #[error("Permission denied: {0}")]
    Denied(String),
    /// The token of the request does not exist, or the token or policy that it asks for.
    #[error("ACL not found")]
    UnknownToken,

    /// No endpoint has this path.
    #[error("Invalid URL path: not a recognized HTTP API endpoint")]
    UnknownPath,

    /// Only the original has this endpoint. Nothing changed. This is not a 404, which clients
    /// interpret as an absent row: a client without a session would write without its lock.
    #[error("{0} not supported by this release of Tribune")]
    Unsupported(&'static str),

    /// Access control is off; see `acl.enabled`.
    #[error("ACL support disabled")]
    NoAcl,

    /// A page of another site has requested a change. Nothing changed.
    #[error(
        "Pages of other sites may not make changes. A reverse proxy must pass on the header Host, with its port"
    )]
    OtherSite,

    /// The agent's configuration does not enable the web interface.
    #[error("The web interface is disabled. Enable it with -ui, or with ui_config.enabled")]
    NoWebInterface,

    /// The agent's configuration disables coordinates; see `disable_coordinates`.
    #[error("Coordinate support disabled")]
    NoCoordinates,

    /// The row does not exist. The text says which.
    #[error("{0}")]
    NotFound(Cow<'static, str>),

    /// The server does not remember all changes after the client's index.
    #[error(
        "Compacted: the changes after index {after} are incomplete; list the rows again, and continue \
         from the X-Consul-Index of this answer"
    )]
    Compacted {
        /// The client's index.
        after: Index,
    },

    /// The history of keys does not go back to the requested moment. Nothing changed.
    #[error("{0}")]
    Forgotten(String),

    /// The endpoint does not have this method. The response's header `Allow` lists its methods.
    #[error("method {0} not allowed")]
    MethodNotAllowed(&'static str),

    /// The body exceeds a limit. Nothing changed.
    #[error("Request body({len} bytes) too large, max size: {max} bytes. {setting} sets the limit")]
    BodyTooLarge {
        /// The length of the body, or its `Content-Length`.
        len: u64,
        /// The limit.
        max: u64,
        /// The configuration key that sets it.
        setting: &'static str,
    },

    /// A part of the body exceeds a limit, which the text names. Nothing changed.
    #[error("{0}")]
    TooLarge(String),

    /// The body arrives too slowly. Nothing changed; send it again.
    #[error("the request's body arrives too slowly")]
    BodyTooSlow,

    /// The agent's configuration blocks this path; see `http_config.block_endpoints`. Nothing
    /// changed.
    #[error("Endpoint is blocked by agent configuration")]
    Blocked,

    /// Clients of this network may not write; see `http_config.allow_write_http_from`. Nothing
    /// changed.
    #[error("Access is restricted")]
    Restricted,

    /// Writes arrive faster than the quorum commits them. Nothing changed. Retry later.
    #[error("rate limit exceeded, try again later or against a different server")]
    Overloaded,

    /// The request exceeds a limit. Nothing changed. Retry later.
    #[error("rate limit exceeded, try again later: the limit is {limit}")]
    Limited {
        /// The setting, or a description.
        limit: &'static str,
        /// The value of the header `Retry-After`.
        retry_after_secs: u64,
        /// Whether all clients have to wait, and not only this one or those of this server.
        is_last_resort: bool,
    },

    /// A browser has used a name that may belong to another site. Nothing changed.
    #[error(
        "Browsers may not reach this agent as {0:?}. If the name is yours, add it to http_config.allowed_hosts"
    )]
    UnknownHost(String),

    /// The audit log is enforced and cannot be written. Nothing changed. Ask another agent.
    #[error("this agent executes no requests, because it cannot write its audit log")]
    AuditFailed,

    /// The command conflicts with the state. Nothing changed. The text says what to correct.
    #[error("{0}")]
    Refused(String),

    /// The agent has the maximum number of services, checks or backups in progress. Nothing changed.
    #[error("{0}")]
    TooMany(String),

    /// The gossip pool has no member with this name. Nothing changed.
    #[error("{UNKNOWN_MEMBER} '{0}'")]
    UnknownMember(String),
    /// The Raft configuration does not contain this server. Nothing changed.
    #[error("{kind} {name:?} was not found in the Raft configuration")]
    UnknownPeer {
        /// The type of the name: `id` or `address`.
        kind: &'static str,
        /// The name.
        name: String,
    },

    /// The Raft configuration cannot be changed like this, or not now. Nothing changed. The text
    /// says what to do.
    #[error("{0}")]
    Membership(&'static str),

    /// The cluster has no leader. Nothing changed. Retry.
    #[error("No cluster leader")]
    NoClusterLeader,

    /// This client agent knows no server. Nothing changed. Retry.
    #[error("No known Consul servers")]
    NoServers,

    /// This client agent has no server to ask about a token that it does not know. Nothing changed.
    #[error(
        "{0}: this agent cannot verify the token. Its recovery token needs no server: see recovery.token in \
         its data directory, or acl.tokens.agent_recovery"
    )]
    Unverified(Box<Self>),

    /// The servers refuse this agent. Nothing changed. A retry fails too.
    #[error(
        "this agent was evicted, so the servers refuse it. It can join again only with an empty data \
         directory and a join token"
    )]
    Evicted,

    /// A change of this agent's services, checks or tokens is not on its disk yet, for this reason.
    #[error(
        "this agent cannot write to its data_dir: {0}. The change is in effect, but a restart undoes it \
         until the agent has written it"
    )]
    Unsaved(String),

    /// The connection to the server broke. It may have executed the request.
    #[error(
        "rpc error making call: EOF; a write may still take effect, read back before repeating it"
    )]
    ServerLost,

    /// Agents do not pass on answers of this length. Nothing changed. A retry fails too.
    #[error(
        "agents pass on answers of at most {max} bytes: read the list in pages with ?limit=, or ask a \
         server of that datacenter directly"
    )]
    AnswerTooLong {
        /// The limit.
        max: usize,
    },

    /// The agent could not join any of the addresses. The text has the reason for each.
    #[error("{0}")]
    Join(String),

    /// Some members did not execute an operation on their keys. The text names them with the
    /// reasons. Other members did execute it: check the list of keys and repeat the request.
    #[error("{0}")]
    Keyring(String),

    /// The new configuration is invalid. Nothing changed. The text says what to correct.
    #[error("{0}")]
    Reload(String),

    /// Only servers execute operations on keys.
    #[error("keyring operations must run against a server node")]
    ServersOnly,

    /// This agent knows no server of the datacenter. Nothing changed.
    #[error("No path to datacenter")]
    NoPathToDatacenter,

    /// An operator has retired the datacenter with this name, which the request is for or comes from. Nothing changed.
    #[error("{}", tribune_state::federation::retired_text(.0))]
    Retired(String),

    /// No server of the datacenter is reachable. Nothing changed. Retry.
    #[error("Remote DC has no server currently reachable")]
    DatacenterUnreachable,

    /// The agent that the request names is in the pool, but accepts no connection. Nothing changed. Retry.
    #[error("The agent cannot be reached")]
    AgentUnreachable,

    /// This agent is not in the WAN pool. Nothing changed. Ask a server.
    #[error("this agent is in no WAN pool")]
    NoWanPool,

    /// The leader lost its leadership before it committed the write. The next leader may still
    /// commit it: read before you repeat the write.
    #[error(
        "leadership lost while committing log; the write may still take effect, \
         read back before repeating it"
    )]
    LeadershipLost,

    /// The leader did not respond in time. It may have executed the request.
    #[error(
        "rpc error: deadline exceeded; a write may still take effect, read back before repeating it"
    )]
    Timeout,

    /// A server has accepted a read, but its answer has not arrived in time. Nothing changed. Retry.
    #[error(
        "rpc error: deadline exceeded; the server or the network to it is too busy to answer this read"
    )]
    ReadTimeout,

    /// A server does not know the request or its format. Nothing changed.
    #[error("this request needs a later release: all servers must be upgraded and running")]
    NeedsUpgrade,

    /// The answer to an agent that asks what became of a write.
    #[error("the write was not executed")]
    NotExecuted,

    /// A write was delayed, and must not overwrite a later one. Nothing changed. A client gets this only if it has ended
    /// its input.
    #[error("the write was not executed, because a later one may have changed the same object")]
    Superseded,

    /// The disk of the log is full. Nothing changed. Free space in the server's data directory.
    #[error("no space left for the log on the leader; free space in its data_dir")]
    DiskFull,

    /// The write would make the state exceed its quota. Nothing changed.
    #[error("{0}")]
    StateFull(String),

    /// The server is leaving or stopping. Nothing changed. Ask another server.
    #[error("the agent is shutting down; ask another one")]
    ShuttingDown,

    /// The agent has stopped before it answered a read. The status is 500, because Go's client repeats no other:
    /// a holder that watches its lock would give it up whenever its agent restarts.
    #[error("{}", Self::ShuttingDown)]
    ReadInterrupted,

    /// A client agent has stopped before it knew the result of a write.
    #[error(
        "the agent has stopped; the write may still take effect, read back before repeating it"
    )]
    WriteInterrupted,

    /// A quorum did not confirm the leader for a consistent read. Retry.
    #[error("Not ready to serve consistent reads")]
    NotReady,
}

/// What became of a request. Agents pass errors to each other as responses, so this is all that the receiver learns.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The response has the answer.
    Answered,
    /// The token or the client lacks a permission.
    Denied,
    /// The row does not exist.
    NotFound,
    /// The agent works, but does not answer this request now.
    Declined,
    /// The request has failed, usually because no server could answer it.
    Failed,
    /// Anything else, such as a redirect or an invalid request.
    Other,
}

impl Outcome {
    const fn of(status: u16) -> Self {
        match status {
            200 => Self::Answered,
            403 => Self::Denied,
            404 => Self::NotFound,
            500 => Self::Failed,
            429 | 501.. => Self::Declined,
            _ => Self::Other,
        }
    }
}

impl Response {
    /// What became of the request.
    pub const fn outcome(&self) -> Outcome {
        Outcome::of(self.status)
    }
}

/// The text by which clients recognise [`Error::UnknownMember`], because its status says nothing.
pub(crate) const UNKNOWN_MEMBER: &str = "agent: No node found with name";

impl Error {
    /// An invalid request, and the reason.
    pub fn bad(text: impl Into<Cow<'static, str>>) -> Self {
        Self::BadRequest(text.into())
    }

    /// An absent row; `text` says which.
    pub fn not_found(text: impl Into<Cow<'static, str>>) -> Self {
        Self::NotFound(text.into())
    }

    /// An unknown server. `kind` says whether `name` is an `id` or an `address`.
    pub(crate) fn unknown_peer(kind: &'static str, name: &str) -> Self {
        Self::UnknownPeer { kind, name: name.to_owned() }
    }

    /// What the error means for another agent.
    pub const fn outcome(&self) -> Outcome {
        Outcome::of(self.status())
    }

    /// The HTTP status.
    pub const fn status(&self) -> u16 {
        match self {
            Self::BadRequest(_)
            | Self::UnprintablePath
            | Self::NoWanPool
            | Self::NeedsUpgrade
            | Self::Retired(_) => 400,
            Self::NoAcl | Self::NoCoordinates => 401,
            Self::PermissionDenied
            | Self::Denied(_)
            | Self::UnknownToken
            | Self::Blocked
            | Self::Restricted
            | Self::OtherSite => 403,
            Self::UnknownPath | Self::NoWebInterface | Self::NotFound(_) => 404,
            Self::UnknownHost(_) => 403,
            Self::MethodNotAllowed(_) => 405,
            Self::BodyTooSlow => 408,
            Self::Compacted { .. } | Self::Forgotten(_) => 410,
            Self::BodyTooLarge { .. } | Self::TooLarge(_) => 413,
            Self::Overloaded | Self::TooMany(_) | Self::Limited { is_last_resort: false, .. } => {
                429
            }
            Self::Refused(_)
            | Self::UnknownPeer { .. }
            | Self::UnknownMember(_)
            | Self::Membership(_)
            | Self::NoClusterLeader
            | Self::NoServers
            | Self::Unverified(_)
            | Self::Evicted
            | Self::Unsaved(_)
            | Self::ServerLost
            | Self::AnswerTooLong { .. }
            | Self::Join(_)
            | Self::Keyring(_)
            | Self::Reload(_)
            | Self::ServersOnly
            | Self::NoPathToDatacenter
            | Self::DatacenterUnreachable
            | Self::AgentUnreachable
            | Self::LeadershipLost
            | Self::Timeout
            | Self::ReadTimeout
            | Self::NotExecuted
            | Self::Superseded
            | Self::ReadInterrupted
            | Self::WriteInterrupted
            | Self::NotReady => 500,
            Self::Unsupported(_) => 501,
            Self::DiskFull
            | Self::ShuttingDown
            | Self::AuditFailed
            | Self::Limited { is_last_resort: true, .. } => 503,
            Self::StateFull(_) => 507,
        }
    }
}

/// The original's message for an invalid id.
pub(crate) fn uuid_error_text(text: &str, why: UuidError) -> String {
    let stray = text.chars().find(|it| !it.is_ascii_hexdigit() && *it != '-');
    match (why, stray) {
        (UuidError::Length, _) => "UUID must be 36 characters".to_owned(),
        (UuidError::Format, Some(it)) => {
            format!("Invalid UUID: encoding/hex: invalid byte: U+{:04X} {it:?}", u32::from(it))
        }
        (UuidError::Format, None) => "UUID must have 4 hyphens".to_owned(),
    }
}

impl From<Exceeded> for Error {
    fn from(exceeded: Exceeded) -> Self {
        Self::TooLarge(exceeded.to_string())
    }
}

impl From<Error> for Response {
    fn from(error: Error) -> Self {
        match error.to_string() {
            text if text.is_empty() => Self::empty(error.status()),
            text if let Error::Limited { retry_after_secs, .. } = error => {
                Self::text(error.status(), text)
                    .with_header("Retry-After", retry_after_secs.to_string())
            }
            text if error == Error::Overloaded => {
                Self::text(error.status(), text).with_header("Retry-After", "1".to_owned())
            }
            text => Self::text(error.status(), text),
        }
    }
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        match error {
            // A server forwards writes to the leader, so it did not know any.
            ProposeError::NotLeader { .. } | ProposeError::Transferring => Self::NoClusterLeader,
            ProposeError::Overloaded { .. } => Self::Overloaded,
        }
    }
}

impl From<ChangeError> for Error {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::NotLeader { .. } | ChangeError::Transferring => Self::NoClusterLeader,
            ChangeError::NotEstablished => {
                Self::Membership("the leader is not ready to change the servers yet; try again")
            }
            ChangeError::Pending => {
                Self::Membership("another change of the servers is not finished; try again")
            }
            ChangeError::NotApplicable => {
                Self::Membership("the servers have changed meanwhile; look at the list again")
            }
            ChangeError::LastVoter => {
                Self::Membership("the last voter cannot be removed; add another server first")
            }
        }
    }
}

impl From<TransferError> for Error {
    fn from(error: TransferError) -> Self {
        match error {
            TransferError::NotLeader { .. } => Self::NoClusterLeader,
            TransferError::InProgress => {
                Self::Membership("leadership is being transferred already; try again")
            }
            TransferError::NoTarget => {
                Self::Membership("there is no such other voter to transfer leadership to")
            }
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        match refusal.reason {
            _ if refusal.text.starts_with(tribune_state::quota::FULL) => {
                Self::StateFull(refusal.text)
            }
            Reason::Invalid => Self::bad(refusal.text),
            Reason::Forgotten => Self::Forgotten(refusal.text),
            Reason::Conflict | Reason::NameReserved | Reason::NotPrimary => {
                Self::Refused(refusal.text)
            }
        }
    }
}

impl From<Gap> for Error {
    fn from(gap: Gap) -> Self {
        // Receipts replicate the text of a refusal, so that keeps its escapes.
        let (Gap::Off(key) | Gap::Forgotten(key) | Gap::Unplaced(key)) = &gap;
        let escaped = key.escape_ascii().to_string();
        let readable = str::from_utf8(key)
            .map_or_else(|_| escaped.clone(), |it| it.escape_debug().to_string());
        let refusal = Refusal::from(gap);
        let text = refusal.text.replacen(&format!("\"{escaped}\""), &format!("\"{readable}\""), 1);
        Refusal { text, ..refusal }.into()
    }
}

impl From<RegisterError> for Error {
    fn from(error: RegisterError) -> Self {
        match error {
            RegisterError::Service(_)
            | RegisterError::MissingCheckName
            | RegisterError::CheckStatus
            | RegisterError::Check(_)
            | RegisterError::ReservedCheck(_)
            | RegisterError::RemoteScripts
            | RegisterError::LocalScripts
            | RegisterError::UnknownService(_) => Self::bad(error.to_string()),
            RegisterError::TooManyServices(_) | RegisterError::TooManyChecks(_) => {
                Self::TooMany(error.to_string())
            }
        }
    }
}

impl From<UpdateCheckError> for Error {
    fn from(error: UpdateCheckError) -> Self {
        match error {
            UpdateCheckError::NoTtl(_) => Self::not_found(error.to_string()),
        }
    }
}

impl From<MaintenanceError> for Error {
    fn from(error: MaintenanceError) -> Self {
        match error {
            MaintenanceError::UnknownService(_) => Self::not_found(error.to_string()),
        }
    }
}

/// One text for several errors, in the format of the original.
pub(crate) fn list(errors: &[String]) -> String {
    let (count, plural) = (errors.len(), if errors.len() == 1 { "" } else { "s" });
    format!("{count} error{plural} occurred:\n\t* {}\n\n", errors.join("\n\t* "))
}
