//! Decodes the requests of a stream from its bytes.

use std::net::SocketAddr;

use prost::Message as _;
use tribune_base::secret::Secret;
use tribune_state::Locality;

use crate::proto::{DiscoveryRequest, HEAD_LEN};

/// The only method that an agent serves.
pub const PATH: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";

/// The bytes of a stream that are not yet a whole request.
#[derive(Debug, Default)]
pub struct Requests(Vec<u8>);

/// A client's list of the names that it wants. It also confirms or rejects the last update of that kind.
#[derive(Debug)]
pub struct Request {
    pub(crate) type_url: String,
    /// Sorted, and without duplicates.
    pub(crate) names: Vec<String>,
    pub(crate) nonce: Option<u64>,
    pub(crate) rejection: Option<String>,
    /// Only the first request of a stream needs the following.
    pub(crate) id: String,
    pub(crate) program: String,
    pub(crate) token: Option<Secret>,
    /// Where the client says that it is.
    pub(crate) locality: Option<Locality>,
}

/// Why the agent ends a stream.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct End {
    /// The status for the client.
    pub code: Code,
    /// The reason, for people.
    pub message: String,
}

/// The statuses of gRPC with which an agent ends a stream.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Code {
    /// The client has ended its side.
    Ok = 0,
    /// The bytes are no request.
    InvalidArgument = 3,
    /// The stream exceeds a limit.
    ResourceExhausted = 8,
    /// The agent lacks the method, or the compression.
    Unimplemented = 12,
    /// The agent is about to stop.
    Unavailable = 14,
}

impl End {
    /// An end with this status and reason.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// The end of a stream for another method than [`PATH`].
    pub fn of_other_method() -> Self {
        let message = "Tribune serves only StreamAggregatedResources of xDS version 3. In Envoy, use \
            ads_config with the api_type GRPC";
        Self::new(Code::Unimplemented, message)
    }
}

impl Requests {
    /// Adds the next bytes of the stream, and returns the requests that they complete.
    ///
    /// # Errors
    ///
    /// A request is invalid or too long.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<Request>, End> {
        self.0.extend_from_slice(bytes);
        let (mut requests, mut rest) = (Vec::new(), &self.0[..]);
        while let Some(([flag, len @ ..], after)) = rest.split_first_chunk::<HEAD_LEN>() {
            let len = u32::from_be_bytes(*len) as usize;
            if *flag != 0 {
                return Err(End::new(Code::Unimplemented, "requests must not be compressed"));
            }
            if LEN_MAX < len {
                return Err(End::new(Code::ResourceExhausted, "a request is longer than 1 MiB"));
            }
            let Some((message, after)) = after.split_at_checked(len) else { break };
            requests.push(Request::decode(message)?);
            rest = after;
        }
        if !requests.is_empty() {
            self.0 = rest.to_vec();
        }
        Ok(requests)
    }

    /// The memory that the incomplete request takes, in bytes.
    pub const fn memory_len(&self) -> usize {
        self.0.capacity()
    }
}

impl Request {
    fn decode(bytes: &[u8]) -> Result<Self, End> {
        let message = DiscoveryRequest::decode(bytes)
            .map_err(|error| End::new(Code::InvalidArgument, error.to_string()))?;
        let (mut names, node) = (message.resource_names, message.node.unwrap_or_default());
        if NAMES_MAX < names.len() {
            let message = format!("a stream may follow at most {NAMES_MAX} names");
            return Err(End::new(Code::ResourceExhausted, message));
        }
        names.sort_unstable();
        names.dedup();
        let token = node.metadata.and_then(|mut it| it.fields.remove(TOKEN_FIELD));
        Ok(Self {
            type_url: shortened(&message.type_url),
            names,
            nonce: message.response_nonce.parse().ok(),
            rejection: message
                .error_detail
                .map(|it| shortened(&String::from_utf8_lossy(&it.message))),
            id: shortened(&node.id),
            program: shortened(&[node.user_agent_name, node.user_agent_version].join(" ")),
            token: token.map(|it| Secret(it.string_value)).filter(|it| !it.0.is_empty()),
            locality: node
                .locality
                .and_then(|it| Locality::new(&shortened(&it.region), &shortened(&it.zone))),
        })
    }
}

/// A text of a client as the log and the status show it: short, and on one line.
pub(crate) fn shortened(text: &str) -> String {
    let shown = |it| if tribune_base::text::is_control_or_bidi(it) { ' ' } else { it };
    text.trim().chars().take(512).map(shown).collect()
}

/// Where a client is, for people. Those of a Unix socket have no port.
pub(crate) fn place_of(client: SocketAddr) -> String {
    if client.port() == 0 { "a Unix socket".to_owned() } else { client.to_string() }
}

/// The field of a node's metadata with its token. The bootstrap of gRPC cannot set a header.
pub(crate) const TOKEN_FIELD: &str = "token";

/// Envoy lists all its extensions in its first request, which takes 61 kB.
const LEN_MAX: usize = 1 << 20;

const NAMES_MAX: usize = 4_096;
