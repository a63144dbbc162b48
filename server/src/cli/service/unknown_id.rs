//! Says which instances a user may have meant by an id that an agent does not have.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use tribune_base::text::shell_word;

use crate::cli::client::Client;

#[derive(Deserialize)]
struct Instance {
    #[serde(rename = "Node")]
    node: String,
    #[serde(rename = "ServiceID")]
    id: String,
}

/// Names the instances in the catalog with this id, or of the service with this name. `flag` is the one that takes an id.
pub(in crate::cli) fn hint(client: &Client, id: &str, flag: &str) -> String {
    let filter = format!("ServiceID == {}", json!(id));
    let names = client.get_for_hint("/v1/catalog/services", &[("stale", ""), ("filter", &filter)]);
    let mut names: BTreeMap<String, Value> =
        names.and_then(|it| it.json().ok()).unwrap_or_default();
    let is_id = !names.is_empty();
    if !is_id {
        names.insert(id.to_owned(), Value::Null);
    }
    let mut found = Vec::new();
    for name in names.keys().take(NAMES_MAX) {
        let reply = client.get_for_hint(&format!("/v1/catalog/service/{name}"), &[("stale", "")]);
        let instances: Vec<Instance> = reply.and_then(|it| it.json().ok()).unwrap_or_default();
        found.extend(instances.into_iter().filter(|it| !is_id || it.id == id));
    }
    let Some(first) = found.first() else {
        return "`tribune services show NAME` lists the ids of a service's instances, with their nodes.".to_owned();
    };
    let places: Vec<_> = found.iter().map(|it| format!("{} on {}", it.id, it.node)).collect();
    format!(
        "The catalog has {}. Name one as in -node={} -{flag}={}",
        tribune_api::diagnosis::list(&places),
        shell_word(&first.node),
        shell_word(&first.id)
    )
}

const NAMES_MAX: usize = 3;
