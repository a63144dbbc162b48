//! JSON of prepared queries.

use tribune_state::HealthInstance;
use tribune_state::prepared_query::{Failover, PreparedQuery, ServiceQuery, Template};

use super::execute::{Executed, Execution};
use crate::limits::{Exceeded, Limit};
use crate::plan::Consistency;
use crate::wan::Translated;
use crate::wire::json::{Json, List, Or, object};

object! { PreparedQuery, it =>
    "ID": it.id,
    "Name": it.name,
    "Session": Or(it.session, r#""""#),
    "Token": it.token,
    "Template": it.template,
    "Service": it.service,
    "DNS": object! { "TTL": it.dns_ttl },
    "CreateIndex": it.create,
    "ModifyIndex": it.modify,
}

object! { Template, it =>
    "Type": it.kind,
    "Regexp": it.regexp,
    "RemoveEmptyTags": it.remove_empty_tags,
}

object! { ServiceQuery, it =>
    "Service": it.service,
    "Failover": it.failover,
    "OnlyPassing": it.only_passing,
    "IgnoreCheckIDs": it.ignore_check_ids,
    "Near": it.near,
    "Tags": it.tags,
    "NodeMeta": it.node_meta,
    "ServiceMeta": it.service_meta,
    "Connect": it.connect,
}

object! { Failover, it =>
    "NearestN": it.nearest_n,
    "Datacenters": it.datacenters.as_ref().filter(|_| it.targets().is_none()),
    "Targets"?: it.targets().into_iter().flatten().map(Target).collect::<Vec<_>>(),
}

struct Target<'a>(&'a String);

object! { Target<'_>, it => "Peer": "", "Datacenter": it.0 }

// The last four fields describe how fresh the answer is. The headers of the response are more precise,
// so the body always has the values of the original's leader.

/// The answer to `explain`.
pub(super) fn explained(query: &PreparedQuery, consistency: Consistency) -> Json {
    Json::of(&object! {
        "Query": query,
        "Index": 0_u64,
        "LastContact": 0_u64,
        "KnownLeader": true,
        "ConsistencyLevel": level(consistency),
    })
}

/// The answer to `execute`.
pub(super) fn executed(
    it: &Executed<'_>,
    execution: &Execution,
    limit: Limit,
) -> Result<Json, Exceeded> {
    let wan = execution.wan_addresses_outside.as_ref().is_some_and(|own| own != it.datacenter);
    let document = object! {
        "Service": it.query.service.service,
        "Nodes": List(it.instances.iter().map(|row| Found { row, wan })),
        "DNS": object! { "TTL": it.query.dns_ttl },
        "Datacenter": it.datacenter,
        "Failovers": it.failovers,
        "Index": 0_u64,
        "LastContact": 0_u64,
        "KnownLeader": true,
        "ConsistencyLevel": level(execution.consistency),
    };
    Json::limited(&document, limit)
}

/// An instance as `execute` shows it: the original writes `null` instead of an empty list of
/// checks.
struct Found<'a> {
    row: &'a HealthInstance<'a>,
    /// Whether to show the addresses for other datacenters.
    wan: bool,
}

object! { Found<'_>, it =>
    "Node": Translated { row: it.row.node, wan: it.wan },
    "Service": Translated { row: it.row.service, wan: it.wan },
    "Checks": Some(&it.row.checks).filter(|it| !it.is_empty()),
}

const fn level(consistency: Consistency) -> &'static str {
    match consistency {
        Consistency::Default => "leader",
        Consistency::Consistent => "consistent",
        Consistency::Stale => "stale",
    }
}
