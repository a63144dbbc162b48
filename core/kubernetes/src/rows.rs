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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) locality: Option<Locality>,
}

/// An endpoint names no region.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Locality {
    pub(crate) zone: String,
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
    pub(crate) health: Option<Health>,
}

/// An instance that stands for several pods has the greatest of their values.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Health {
    /// The instance is in maintenance, so that a scale-down is no mass failure.
    Stopping,
    Failing,
    Passing,
}

/// A change of one instance.
#[derive(Debug)]
pub(crate) enum Change {
    Put(Instance, Health),
    Health(String, Health),
    Remove(String),
}

impl Change {
    pub(crate) fn id(&self) -> &str {
        let (Self::Put(Instance { id, .. }, _) | Self::Health(id, _) | Self::Remove(id)) = self;
        id
    }

    /// Its place among the changes of a Service. Removals come last, so that the service is not empty in between.
    pub(crate) fn position(&self) -> (bool, String) {
        (matches!(self, Self::Remove(_)), self.id().to_owned())
    }

    /// `old` is the row that the catalog must have.
    pub(crate) fn operations(&self, node: &str, old: Option<&Row>) -> Vec<Value> {
        let id = self.id();
        let service = |verb, mut row: Value| {
            row["ModifyIndex"] = json!(old.map_or(0, |it| it.index));
            json!({ "Service": { "Verb": verb, "Node": node, "Service": row } })
        };
        let check = |verb, prefix, mut row: Value| {
            (row["Node"], row["ServiceID"]) = (json!(node), json!(id));
            row["CheckID"] = json!(format!("{prefix}{id}"));
            json!({ "Check": { "Verb": verb, "Check": row } })
        };
        let (mut operations, health) = match self {
            Self::Put(it, health) => (vec![service("cas", json!(it))], *health),
            Self::Health(_, health) => (Vec::new(), *health),
            Self::Remove(_) => return vec![service("delete-cas", json!({ "ID": id }))],
        };
        if health == Health::Stopping {
            let row = json!({ "Name": "Service Maintenance Mode", "Status": "critical", "Notes": STOPPING });
            operations.push(check("set", MAINTENANCE_PREFIX, row));
            // A check that turns critical counts towards a mass failure, even during maintenance.
            if old.is_some() {
                return operations;
            }
        }
        let (status, output) = match health {
            Health::Passing => ("passing", "Ready"),
            Health::Failing => ("critical", "Not ready"),
            Health::Stopping => ("critical", "Terminating"),
        };
        let row = json!({ "Name": "Readiness in Kubernetes", "Status": status, "Output": output });
        operations.push(check("set", CHECK_PREFIX, row));
        if health != Health::Stopping && old.is_some_and(|it| it.health == Some(Health::Stopping)) {
            operations.push(check("delete", MAINTENANCE_PREFIX, json!({})));
        }
        operations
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
        #[serde(default, rename = "Notes")]
        notes: String,
    }
    let all = serde_json::from_slice::<Option<Services>>(services)?.unwrap_or_default().all;
    let mut rows: BTreeMap<_, _> = all.into_iter().map(|it| (it.instance.id.clone(), it)).collect();
    for Check { id, status, notes } in serde_json::from_slice::<Vec<Check>>(checks)? {
        let (prefix, health) = match (&*notes, &*status) {
            (STOPPING, _) => (MAINTENANCE_PREFIX, Health::Stopping),
            (_, "critical") => (CHECK_PREFIX, Health::Failing),
            (_, "passing") => (CHECK_PREFIX, Health::Passing),
            _ => continue,
        };
        if let Some(row) = id.strip_prefix(prefix).and_then(|it| rows.get_mut(it)) {
            row.health = row.health.into_iter().chain([health]).min();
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
const MAINTENANCE_PREFIX: &str = "_service_maintenance:";

/// This reason tells the sync's maintenance from that of an operator.
const STOPPING: &str = "Kubernetes is stopping its pods";
