//! `/v1/agent/self`, `/v1/agent/host` and `/v1/agent/version`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::NodeFacts;
use crate::http::Response;
use crate::json::{Json, Map, Raw, object};

/// The parts of `/v1/agent/self` that only the process knows.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Runtime {
    /// `DebugConfig`: the configuration in use, without secrets.
    pub config: Arc<BTreeMap<String, Value>>,
    /// The group `runtime` of `Stats`.
    pub stats: BTreeMap<&'static str, String>,
}

/// The answer to `/v1/agent/self`.
pub(super) fn itself(facts: &NodeFacts, runtime: &Runtime) -> Json {
    let build = [
        ("prerelease", String::new()),
        ("revision", facts.revision.clone()),
        ("version", facts.version.clone()),
    ];
    let mut stats = facts.stats.groups();
    stats.extend([("build", build.into()), ("runtime", runtime.stats.clone())]);
    let config = object! {
        "Datacenter": facts.datacenter,
        "PrimaryDatacenter": facts.primary_datacenter,
        "NodeName": facts.node,
        "NodeID": facts.id,
        "Revision": facts.revision,
        "Server": facts.server,
        "Version": facts.version,
        "BuildDate": facts.build_date,
    };
    Json::of(&object! {
        "Config": config,
        "DebugConfig": Map(runtime.config.iter().map(|(name, it)| (name, Raw(it.to_string())))),
        "Coord": facts.coordinate,
        "Member": facts.members.iter().find(|it| it.name == facts.node),
        "Stats": stats,
        "Meta": facts.meta,
    })
}

/// The answer to `/v1/agent/version`.
pub(super) fn version(facts: &NodeFacts) -> Json {
    Json::of(&object! {
        "SHA": facts.revision,
        "BuildDate": facts.build_date,
        "HumanVersion": facts.version,
        "FIPS": "",
    })
}

/// The response to `/v1/agent/host`, with the facts that the process has collected.
pub fn host_response(host: &Value, pretty: bool) -> Response {
    Json::of(&Raw(host.to_string())).response(pretty)
}
