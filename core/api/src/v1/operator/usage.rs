//! `/v1/operator/usage`: how many nodes, services and instances a datacenter has.

use std::collections::BTreeMap;

use tribune_state::Reader;
use tribune_state::catalog::{Position, SERVERS_SERVICE};

use super::Query;
use crate::ask::Ask;
use crate::plan::Plan;
use crate::wire::error::Error;
use crate::wire::json::{Json, Map, object};

pub(super) fn read(ask: &Ask<'_>) -> Result<Plan, Error> {
    if ask.has("global") {
        return Err(Error::Unsupported("ask each datacenter with ?dc, because ?global is"));
    }
    ask.read(Query::Usage)
}

/// Counts all rows, also those that the caller may not see.
pub(super) fn answer(rows: Reader<'_>, datacenter: &str) -> Json {
    let rows = rows.snapshot().all();
    let mut mesh = BTreeMap::from(MESH_KINDS.map(|it| (it, 0_usize)));
    let (mut services, mut instances, mut billable) = (0_usize, 0_usize, 0_usize);
    for (name, size) in rows.service_sizes() {
        (services, instances) = (services + 1, instances + size);
        for service in rows.service_from(name, Position::default()).map(|it| it.service) {
            let is_native = service.mesh.as_ref().is_some_and(|it| it.native);
            if let Some(count) = mesh.get_mut(if is_native { NATIVE } else { &*service.kind }) {
                *count += 1;
            }
            billable += usize::from(service.kind.is_empty() && service.name != SERVERS_SERVICE);
        }
    }
    let usage = object! {
        "Nodes": rows.nodes().1.count(),
        "Services": services,
        "ServiceInstances": instances,
        "ConnectServiceInstances": mesh,
        "BillableServiceInstances": billable,
    };
    Json::of(&object! { "Usage": Map([(datacenter, &usage)]) })
}

const NATIVE: &str = "connect-native";

const MESH_KINDS: [&str; 6] = [
    "api-gateway",
    NATIVE,
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];
