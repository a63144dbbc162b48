//! The rows of the sync's node in the catalog, and the operations that change them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tribune_base::json::null_is_empty;

use crate::objects::Name;

/// The key in the metadata of each instance of the sync.
pub(crate) const MARK: &str = "tribune-sync";

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Instance {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    #[serde(rename = "Service")]
    pub(crate) name: String,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) tags: Vec<String>,
    pub(crate) address: String,
    pub(crate) port: i64,
    #[serde(deserialize_with = "null_is_empty")]
    pub(crate) meta: BTreeMap<String, String>,
    pub(crate) weights: Weights,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Weights {
    pub(crate) passing: i64,
    pub(crate) warning: i64,
}

/// An instance in the catalog.
#[derive(Debug, Deserialize)]
pub(crate) struct Row {
    #[serde(flatten)]
    pub(crate) instance: Instance,
    #[serde(rename = "ModifyIndex")]
    pub(crate) index: u64,
    /// `None`: it lacks its check, or that has a status which the sync never writes.
    #[serde(skip)]
    pub(crate) is_passing: Option<bool>,
}

/// A change of one instance. Each number is the index that the instance must have, or zero for none.
#[derive(Debug)]
pub(crate) enum Change {
    Put(Instance, u64, bool),
    Health(String, bool),
    Remove(String, u64),
}

impl Change {
    pub(crate) fn operations(&self, node: &str) -> Vec<Value> {
        let service = |verb, mut row: Value, index| {
            row["ModifyIndex"] = json!(index);
            json!({ "Service": { "Verb": verb, "Node": node, "Service": row } })
        };
        let check = |id: &str, is_passing| {
            let (status, output) = if is_passing {
                ("passing", "Ready")
            } else {
                ("critical", "Not ready, or terminating")
            };
            json!({ "Check": { "Verb": "set", "Check": {
                "Node": node, "CheckID": format!("{CHECK_PREFIX}{id}"), "ServiceID": id,
                "Name": "Readiness in Kubernetes", "Status": status, "Output": output,
            } } })
        };
        match self {
            Self::Put(it, index, is_passing) => {
                vec![service("cas", json!(it), index), check(&it.id, *is_passing)]
            }
            Self::Health(id, is_passing) => vec![check(id, *is_passing)],
            Self::Remove(id, index) => vec![service("delete-cas", json!({ "ID": id }), index)],
        }
    }
}

/// Parses the answers of `/v1/catalog/node-services/NODE` and `/v1/health/node/NODE`.
pub(crate) fn parse(services: &[u8], checks: &[u8]) -> serde_json::Result<BTreeMap<String, Row>> {
    #[derive(Default, Deserialize)]
    struct Services {
        #[serde(rename = "Services", deserialize_with = "null_is_empty")]
        all: Vec<Row>,
    }
    #[derive(Deserialize)]
    struct Check {
        #[serde(rename = "CheckID")]
        id: String,
        #[serde(rename = "Status")]
        status: String,
    }
    let all = serde_json::from_slice::<Option<Services>>(services)?.unwrap_or_default().all;
    let mut rows: BTreeMap<_, _> = all.into_iter().map(|it| (it.instance.id.clone(), it)).collect();
    for Check { id, status } in serde_json::from_slice::<Vec<Check>>(checks)? {
        if let Some(row) = id.strip_prefix(CHECK_PREFIX).and_then(|it| rows.get_mut(it)) {
            row.is_passing = (status != "warning").then(|| status == "passing");
        }
    }
    Ok(rows)
}

/// The beginning of the ids of a Service's instances. Neither part of its name can contain a dot.
pub(crate) fn id_prefix((namespace, service): &Name) -> String {
    format!("{namespace}.{service}.")
}

/// The Service that an instance belongs to.
pub(crate) fn service_of(id: &str) -> Option<Name> {
    let (namespace, rest) = id.split_once('.')?;
    Some((namespace.to_owned(), rest.split_once('.')?.0.to_owned()))
}

const CHECK_PREFIX: &str = "kubernetes:";
