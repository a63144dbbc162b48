//! A model of the rows of one node, with transactions, a lock and a token.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tribune_kubernetes::{Lock, Mapping, Mirror, Selection};

/// The id of the cluster that owns the node.
pub(crate) const CLUSTER: &str = "own";

#[derive(Default)]
pub(crate) struct Catalog {
    /// Each instance, with its check.
    pub(crate) rows: BTreeMap<String, (Value, Option<Value>)>,
    /// The checks that put instances into maintenance.
    pub(crate) maintenance: BTreeMap<String, Value>,
    /// The number of transactions that have taken effect.
    pub(crate) index: u64,
    /// How often a check has turned critical. The servers detect mass failures by that.
    pub(crate) failures: u64,
    session: u64,
}

impl Catalog {
    /// Gives the lock to a new session.
    pub(crate) fn new_mirror(&mut self, selection: Selection, mapping: Mapping) -> Mirror {
        self.session += 1;
        let lock = Lock { node: "k".into(), key: "lock".into(), session: self.session.to_string() };
        Mirror::of_cluster(lock, CLUSTER.to_owned(), selection, mapping)
    }

    pub(crate) fn read_into(&self, mirror: &mut Mirror) {
        let services = json!({ "Services": Vec::from_iter(self.rows.values().map(|it| &it.0)) });
        let checks = self.rows.values().filter_map(|it| it.1.as_ref());
        let checks = json!(Vec::from_iter(self.maintenance.values().chain(checks)));
        mirror.on_rows(services.to_string().as_bytes(), checks.to_string().as_bytes()).unwrap();
    }

    /// Returns the status and the body of the response. The token may not write the service `secret`.
    pub(crate) fn transact(&mut self, body: &str) -> (u16, Vec<u8>) {
        let operations: Vec<Value> = serde_json::from_str(body).unwrap();
        assert!(operations.len() <= 128 && body.len() <= 512 << 10);
        // The transaction works on a copy of the rows that it names.
        let ids = operations
            .iter()
            .flat_map(|it| [&it["Service"]["Service"]["ID"], &it["Check"]["Check"]["ServiceID"]]);
        let ids: BTreeSet<_> = ids.filter_map(Value::as_str).collect();
        let rows = ids
            .iter()
            .filter_map(|id| Some(((*id).to_owned(), self.rows.get(*id)?.clone())))
            .collect();
        let mut next =
            Self { rows, maintenance: self.maintenance.clone(), index: self.index + 1, ..*self };
        let mut results = Vec::new();
        for (at, operation) in operations.iter().enumerate() {
            match next.execute(operation) {
                Ok(result) => results.push(result),
                Err(what) => {
                    return (
                        409,
                        json!({ "Errors": [{ "OpIndex": at, "What": what }] }).to_string().into(),
                    );
                }
            }
        }
        next.rows.extend(self.rows.extract_if(.., |id, _| !ids.contains(&**id)));
        *self = next;
        (200, json!({ "Results": results }).to_string().into())
    }

    fn execute(&mut self, operation: &Value) -> Result<Value, &'static str> {
        if let Some(session) = operation["KV"]["Session"].as_str() {
            return (session == self.session.to_string())
                .then_some(Value::Null)
                .ok_or("failed session check");
        }
        let check = &operation["Check"]["Check"];
        if let Some(id) = check["ServiceID"].as_str() {
            let row = self.rows.get_mut(id).ok_or("Missing service registration")?;
            if check["CheckID"] != format!("_service_maintenance:{id}") {
                let old = row.1.replace(check.clone()).unwrap_or_default();
                self.failures +=
                    u64::from(old["Status"] == "passing" && check["Status"] == "critical");
            } else if operation["Check"]["Verb"] == "set" {
                self.maintenance.insert(id.to_owned(), check.clone());
            } else {
                self.maintenance.remove(id);
            }
            return Ok(json!({ "Check": check }));
        }
        let mut row = operation["Service"]["Service"].clone();
        let id = row["ID"].as_str().unwrap().to_owned();
        if row["Service"] == "secret" {
            return Err("Permission denied");
        }
        let old = self.rows.remove(&id);
        if row["ModifyIndex"]
            != old.as_ref().map_or_else(|| json!(0), |it| it.0["ModifyIndex"].clone())
        {
            return Err("index is stale");
        }
        row["ModifyIndex"] = json!(self.index);
        if operation["Service"]["Verb"] == "cas" {
            self.rows.insert(id, (row.clone(), old.and_then(|it| it.1)));
        } else {
            self.maintenance.remove(&id);
        }
        Ok(json!({ "Service": row }))
    }

    pub(crate) fn is_passing(&self, id: &str) -> Option<bool> {
        Some(
            self.rows.get(id)?.1.as_ref()?["Status"] == "passing"
                && !self.maintenance.contains_key(id),
        )
    }

    /// A line for each instance: its name, its address and its health.
    pub(crate) fn lines(&self) -> Vec<String> {
        let line = |(row, check): &(Value, Option<Value>)| {
            let check = self.maintenance.get(row["ID"].as_str().unwrap()).or(check.as_ref());
            let status = check.map_or(&Value::Null, |it| &it["Status"]);
            format!("{} {}:{} {status}", row["Service"], row["Address"], row["Port"])
                .replace('"', "")
        };
        self.rows.values().map(line).collect()
    }
}
