//! `/v1/agent/self`, `/v1/agent/host` and `/v1/agent/version`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::NodeFacts;
use crate::wire::http::Response;
use crate::wire::json::{Json, Map, Raw, object};

/// The release of Consul whose API Tribune offers. Programs choose their features by it: Nomad places no service on
/// an agent that reports less than 1.8.
pub const API_VERSION: &str = "1.22.0";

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
        "Version": API_VERSION,
        "TribuneVersion": facts.version,
        "BuildDate": facts.build_date,
    };
    let member = facts.members.iter().find(|it| it.name == facts.node);
    let mut debug = (*runtime.config).clone();
    debug.insert("NodeID".to_owned(), facts.id.to_string().into());
    Json::of(&object! {
        "Config": config,
        "DebugConfig": Map(debug.iter().map(|(name, it)| (name, Raw(it.to_string())))),
        "Coord": facts.coordinate,
        "Member": member,
        "Stats": stats,
        "Meta": facts.meta,
    })
}

/// The answer to `/v1/agent/version`.
pub(super) fn version(facts: &NodeFacts) -> Json {
    Json::of(&object! {
        "SHA": facts.revision,
        "BuildDate": facts.build_date,
        "HumanVersion": API_VERSION,
        "TribuneVersion": facts.version,
        "FIPS": "",
    })
}

/// The response to `/v1/agent/host`, with the facts that the process has collected.
pub fn host_response(host: &Value, pretty: bool) -> Response {
    Json::of(&Raw(host.to_string())).response(pretty)
}
