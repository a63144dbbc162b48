//! The answers of `/v1/agent/xds`.
//!
//! They have the names of the services that the token may read. A name is `waiting` while its current endpoints are
//! unknown, and `sent` until the client has `accepted` or `rejected` them.

use serde::{Deserialize, Serialize};

/// An address at which an agent serves streams.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Listener {
    /// `HOST:PORT`, or `unix://` and a path.
    #[serde(rename = "Address")]
    pub address: String,
    /// Whether its connections use TLS.
    #[serde(rename = "TLS")]
    pub has_tls: bool,
}

/// An open stream.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Client {
    /// The id in its bootstrap.
    #[serde(rename = "ID")]
    pub id: String,
    /// Where its connection comes from.
    pub address: String,
    /// Its library or program, as it names itself.
    pub program: String,
    /// How many updates it has rejected.
    pub rejections: u64,
    /// What it asks for and does not get.
    pub problems: Vec<String>,
    /// What it follows.
    pub names: Vec<Name>,
}

/// A name that a stream follows.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Name {
    /// As the client has written it.
    pub name: String,
    /// What has become of the last update.
    pub state: State,
    /// The number of addresses, in all priorities.
    pub endpoints: usize,
    /// What the endpoints lack, and the reason for a rejection.
    pub problems: Vec<String>,
}

/// What has become of the last update of a name.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The current endpoints are unknown. The client keeps those that it has.
    Waiting,
    /// The client has not responded yet.
    Sent,
    /// The client uses it.
    Accepted,
    /// The client keeps what it had before.
    Rejected,
}

impl State {
    /// The word in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Sent => "sent",
            Self::Accepted => "accepted",
            Self::Rejected => "rejected",
        }
    }
}
