//! `/v1/status/*`: the servers that this agent knows.

use crate::ask::Ask;
use crate::endpoint::{Cost, Endpoint, Priority, Properties};
use crate::plan::Plan;
use crate::wire::error::Error;
use crate::wire::http::Method::Get;
use crate::wire::http::Response;
use crate::wire::json::Json;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/status/leader", |ask| status(ask, StatusCall::Leader { pretty: ask.pretty() })),
    Get.at("/v1/status/peers", |ask| status(ask, StatusCall::Peers { pretty: ask.pretty() })),
];

/// The properties of the endpoints above.
pub(crate) const DEFAULT: Properties =
    Properties { cost: Cost::Body, priority: Priority::Essential, ..Properties::DEFAULT };

/// A question about servers that an agent answers without the replicated state. `pretty`: the
/// client wants indented JSON.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The fields are described above.
pub enum StatusCall {
    /// The address of the leader.
    Leader { pretty: bool },
    /// The addresses of all voters.
    Peers { pretty: bool },
    /// The names of all datacenters.
    Datacenters { pretty: bool },
}

impl StatusCall {
    /// The response. Addresses are those for servers, as `ip:port`; `peers` and `datacenters` are
    /// in their order.
    pub fn response(
        self,
        leader: Option<&str>,
        peers: &[String],
        datacenters: &[&str],
    ) -> Response {
        let (json, pretty) = match self {
            Self::Leader { pretty } => (Json::of(leader.unwrap_or_default()), pretty),
            Self::Peers { pretty } => (Json::of(peers), pretty),
            Self::Datacenters { pretty } => (Json::of(datacenters), pretty),
        };
        json.response(pretty)
    }
}

fn status(ask: &Ask<'_>, call: StatusCall) -> Result<Plan, Error> {
    Ok(ask.other_datacenter("").unwrap_or(Plan::Status(call)))
}
