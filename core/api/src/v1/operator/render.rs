//! Responses about the servers.

use tribune_base::duration;

use super::{Health, OperatorReply, Server, ServerHealth};
use crate::v1::replication;
use crate::wire::http::Response;
use crate::wire::json::{Json, Map, Or, object};

impl OperatorReply {
    /// The response to the client, with indented JSON if `pretty`.
    pub fn response(&self, pretty: bool) -> Response {
        let json = match self {
            // The original always answers with index 0 too.
            Self::Servers(servers) => Json::of(&object! { "Servers": servers[..], "Index": 0_u64 }),
            Self::PeerRemoved => return Response::empty(200),
            Self::LeaderTransferred => Json::of(&object! { "Success": true }),
            Self::Abandoned(shared) => Json::of(&shared.unwrap_or_default().0),
            Self::Health(it) => return health(it, pretty),
            Self::State(it) => state(it),
            Self::KvReplication(status) => return replication::status(status, pretty),
            Self::Session(status) => return status.response(pretty),
            Self::Page(view) => return view.response(pretty),
        };
        json.response(pretty)
    }
}

object! { Server, it =>
    "ID": it.id,
    "Node": it.name.as_deref().unwrap_or("(unknown)"),
    "Address": it.address,
    "Leader": it.leader,
    "ProtocolVersion": PROTOCOL,
    "Voter": it.voter,
    "LastIndex": it.last_index,
}

/// The response about the health of all servers. If a server is unhealthy, the status is 429, for
/// monitors that check nothing else. The body is then the same document as text, which is never
/// indented.
fn health(health: &Health, pretty: bool) -> Response {
    let json = Json::of(&object! {
        "Healthy": health.healthy,
        "FailureTolerance": health.failure_tolerance,
        "Servers": health.servers,
    });
    if health.healthy { json.response(pretty) } else { Response::text(429, json.into_bytes()) }
}

object! { ServerHealth, it =>
    "ID": it.server.id,
    "Name": it.server.name.as_deref().unwrap_or_default(),
    "Address": it.server.address,
    "SerfStatus": it.status.as_str(),
    "Version": it.version,
    "Leader": it.server.leader,
    "LastContact": last_contact(it),
    "LastTerm": it.last_log.term.0,
    "LastIndex": it.last_log.index,
    "Healthy": it.healthy,
    "Voter": it.server.voter,
    "StableSince": it.stable_since.to_string(),
}

/// The health and the roles of all servers. The status is 200 even if servers are unhealthy.
fn state(health: &Health) -> Json {
    let leader = health.servers.iter().find(|it| it.server.leader);
    let voters = health.servers.iter().filter(|it| it.server.voter);
    let document = object! {
        "Healthy": health.healthy,
        "FailureTolerance": health.failure_tolerance,
        // Differs from the former only with redundancy zones, which this release does not have.
        "OptimisticFailureTolerance": health.failure_tolerance,
        "Servers": Map(health.servers.iter().map(|it| (it.server.id, ServerState(it)))),
        "Leader": Or(leader.map(|it| it.server.id), r#""""#),
        "Voters": voters.clone().map(|it| it.server.id).collect::<Vec<_>>(),
    };
    Json::of(&document)
}

/// A server as `/v1/operator/autopilot/state` shows it.
struct ServerState<'a>(&'a ServerHealth);

impl ServerState<'_> {
    fn is_read_replica(&self) -> bool {
        self.0.meta.contains_key(super::READ_REPLICA_TAG)
    }
}

object! { ServerState<'_>, it =>
    "ID": it.0.server.id,
    "Name": it.0.server.name.as_deref().unwrap_or_default(),
    "Address": it.0.server.address,
    "NodeStatus": it.0.status.as_str(),
    "Version": it.0.version,
    "LastContact": last_contact(it.0),
    "LastTerm": it.0.last_log.term.0,
    "LastIndex": it.0.last_log.index,
    "Healthy": it.0.healthy,
    "StableSince": it.0.stable_since.to_string(),
    "ReadReplica": it.is_read_replica(),
    "Status": role(it.0),
    "Meta": it.0.meta,
    "NodeType": if it.is_read_replica() { "read-replica" } else { "voter" },
}

/// How long ago the leader received a message from the server. The original writes "never" as -1
/// ns.
fn last_contact(server: &ServerHealth) -> String {
    server.last_contact.map_or_else(|| "-1ns".to_owned(), duration::format)
}

pub(crate) fn role(server: &ServerHealth) -> &'static str {
    match (server.server.leader, server.server.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "non-voter",
    }
}

/// The version of the original's Raft protocol with the same features: servers have ids, and
/// non-voters exist.
const PROTOCOL: &str = "3";
