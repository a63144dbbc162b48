//! An instance as a typed record. Servers and the agent itself send their rows as JSON, in several layouts.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::endpoint::Listing;

/// The parts of an instance that its agent knows better than an old answer.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Instance {
    /// Only its id is set in a list of checks. That id is empty for a check of the node.
    pub(crate) service: Service,
    pub(crate) checks: Vec<Check>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Service {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) address: String,
    pub(crate) port: i64,
    #[serde(deserialize_with = "null_as_empty")]
    pub(crate) tags: Vec<String>,
    #[serde(deserialize_with = "null_as_empty")]
    meta: BTreeMap<String, String>,
    #[serde(deserialize_with = "null_as_empty")]
    tagged_addresses: BTreeMap<String, Value>,
    weights: Value,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Check {
    pub(crate) id: String,
    pub(crate) status: String,
    /// All its fields, as they were sent.
    json: Value,
}

impl Instance {
    /// Decodes a row of any list.
    pub(super) fn decode(row: &Value, listing: Listing) -> Option<Self> {
        let service = match listing {
            Listing::Health | Listing::Execution => Service::deserialize(&row["Service"]),
            Listing::NodeServices => Service::deserialize(row),
            Listing::Instances => {
                let fields = row.as_object()?.iter();
                let fields =
                    fields.filter_map(|it| Some((it.0.strip_prefix("Service")?, it.1.clone())));
                Service::deserialize(fields.collect::<Value>())
            }
            Listing::Checks | Listing::ChecksInState => {
                let service =
                    Service { id: row["ServiceID"].as_str()?.into(), ..Service::default() };
                return Some(Self { service, checks: vec![Check::decode(row)?] });
            }
            Listing::Other | Listing::Keys | Listing::Intentions => return None,
        };
        let checks = row["Checks"].as_array().into_iter().flatten();
        Some(Self { service: service.ok()?, checks: checks.filter_map(Check::decode).collect() })
    }

    /// Renders this in place of `listed`, which was decoded from `row`. All other fields stay as they were sent.
    pub(super) fn render(&self, listed: &Self, mut row: Value, listing: Listing) -> String {
        if listing == Listing::Checks {
            for field in ["Status", "Output"] {
                row[field] = self.checks[0].json[field].clone();
            }
        } else if self.checks != listed.checks {
            row["Checks"] = self.checks.iter().map(|it| it.json.clone()).collect();
        }
        let prefix = if listing == Listing::Instances { "/Service" } else { "/Service/" };
        let [now, before] = [self, listed].map(|it| serde_json::json!(it.service));
        for (name, value) in now.as_object().into_iter().flatten() {
            if *value != before[name]
                && let Some(field) = row.pointer_mut(&format!("{prefix}{name}"))
            {
                field.clone_from(value);
            }
        }
        row.to_string()
    }

    /// The status of each check, by its id.
    pub(super) fn statuses(&self) -> BTreeMap<&str, &str> {
        self.checks.iter().map(|it| (&*it.id, &*it.status)).collect()
    }

    /// Whether it has these tags, and lacks those with `!`.
    pub(crate) fn has_tags(&self, wanted: &[String]) -> bool {
        let has = |tag: &str| self.service.tags.iter().any(|it| it.eq_ignore_ascii_case(tag));
        wanted.iter().all(|it| has(it) || it.strip_prefix('!').is_some_and(|it| !has(it)))
    }
}

impl Check {
    pub(super) fn decode(json: &Value) -> Option<Self> {
        let (id, status) = (json["CheckID"].as_str()?.into(), json["Status"].as_str()?.into());
        Some(Self { id, status, json: json.clone() })
    }
}

/// The catalog and the agent write empty lists differently.
fn null_as_empty<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    json: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(json)?.unwrap_or_default())
}
