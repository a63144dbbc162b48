//! The answers of the API as consul-template's structs, with their fields and their order.

use std::sync::{Arc, LazyLock};

use gotmpl::Value;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribune_base::json::base64_decode;

use super::value::{NIL_MAP, Shape, from_bytes, list, nil_list, record, string};
use crate::source::What;

/// A key in the answer of a request.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Row {
    pub(crate) key: String,
    value: Option<String>,
    create_index: u64,
    pub(crate) modify_index: u64,
    lock_index: u64,
    flags: u64,
    session: Option<String>,
}

pub(crate) fn decode(what: &What, answer: &str) -> Result<Value, String> {
    if let What::File { .. } = what {
        return Ok(string(answer));
    }
    let invalid = |it| format!("unexpected answer: {it}");
    if let Some(prefix) = what.path() {
        let rows: Vec<Row> = serde_json::from_str(answer).map_err(invalid)?;
        return Ok(list(rows.iter().map(|it| pair(prefix, it))));
    }
    let json: Json = serde_json::from_str(answer).map_err(invalid)?;
    let rows = json.as_array().map_or(&[][..], Vec::as_slice).iter();
    Ok(match what {
        What::Health { near, .. } if near.is_empty() => sorted(rows.map(instance), ["Node", "ID"]),
        What::Health { .. } => list(rows.map(instance)),
        What::Nodes { near } if near.is_empty() => sorted(rows.map(node), ["Node", "Address"]),
        What::Nodes { .. } => list(rows.map(node)),
        What::Services => {
            let service = |(name, it): (&String, _)| {
                record([("Name", string(name.as_str())), ("Tags", sorted_texts(it))])
            };
            sorted(json.as_object().into_iter().flatten().map(service), ["Name", "Name"])
        }
        What::Node(_) if json.is_null() => record([("Node", Value::Nil), ("Services", nil_list())]),
        What::Node(_) => {
            let services = json["Services"].as_object().into_iter().flatten();
            record([
                ("Node", node(&json["Node"])),
                ("Services", sorted(services.map(|it| service(it.1)), ["Service", "ID"])),
            ])
        }
        What::Datacenters { .. } => sorted_texts(&json),
        What::Key(_) | What::Prefix(_) | What::File { .. } => {
            unreachable!("these are decoded above")
        }
    })
}

pub(crate) fn items(value: &Value) -> &[Value] {
    if let Value::List(items) = value { items } else { &[] }
}

pub(crate) fn get<'a>(row: &'a Value, field: &str) -> &'a Value {
    row.field(field).unwrap_or(&Value::Nil)
}

pub(crate) fn text<'a>(row: &'a Value, field: &str) -> &'a str {
    get(row, field).as_str().unwrap_or_default()
}

fn pair(prefix: &str, row: &Row) -> Value {
    static SHAPE: LazyLock<Shape> = LazyLock::new(|| {
        Shape::new("Path Key Value CreateIndex ModifyIndex LockIndex Flags Session")
    });
    let bytes = base64_decode(row.value.as_deref().unwrap_or_default()).unwrap_or_default();
    SHAPE.fill(&[
        string(row.key.as_str()),
        string(row.key.strip_prefix(prefix).unwrap_or(&row.key).trim_start_matches('/')),
        string(from_bytes(&bytes)),
        Value::Uint(row.create_index),
        Value::Uint(row.modify_index),
        Value::Uint(row.lock_index),
        Value::Uint(row.flags),
        string(row.session.as_deref().unwrap_or_default()),
    ])
}

fn instance(row: &Json) -> Value {
    let (node, service) = (&row["Node"], &row["Service"]);
    let checks = list(row["Checks"].as_array().into_iter().flatten().map(check));
    let has_address = service["Address"].as_str().is_some_and(|it| !it.is_empty());
    let address = |it: &Json| record([("Address", word(&it["Address"])), number(it, "Port")]);
    let weights = &service["Weights"];
    record(
        [
            ("Node", word(&node["Node"])),
            ("NodeID", word(&node["ID"])),
            ("NodeAddress", word(&node["Address"])),
            ("NodeTaggedAddresses", map(&node["TaggedAddresses"], word)),
            ("NodeMeta", map(&node["Meta"], word)),
            ("ServiceMeta", map(&service["Meta"], word)),
            ("Address", word(&if has_address { service } else { node }["Address"])),
            ("ServiceTaggedAddresses", map(&service["TaggedAddresses"], address)),
            ("ID", word(&service["ID"])),
            ("Name", word(&service["Service"])),
            ("Tags", sorted_texts(&service["Tags"])),
            ("Checks", checks.clone()),
            ("Status", string(status(items(&checks)))),
            number(service, "Port"),
            ("Weights", record([number(weights, "Passing"), number(weights, "Warning")])),
        ]
        .into_iter()
        .chain(ports(service)),
    )
}

/// Only an instance with named ports has this field, so that the others are printed as by consul-template.
fn ports(service: &Json) -> Option<(&'static str, Value)> {
    let port = |it: &Json| {
        let is_default = Value::Bool(it["Default"] == true);
        record([("Name", word(&it["Name"])), number(it, "Port"), ("Default", is_default)])
    };
    Some(("Ports", list(service["Ports"].as_array()?.iter().map(port))))
}

fn check(row: &Json) -> Value {
    let names = "Node CheckID Name Status Notes Output ServiceID ServiceName".split(' ');
    let unsigned = |name| (name, Value::Uint(row[name].as_u64().unwrap_or_default()));
    record(names.map(|it| (it, word(&row[it]))).chain([
        ("ServiceTags", words(&row["ServiceTags"])),
        ("Type", word(&row["Type"])),
        number(row, "ExposedPort"),
        ("Definition", definition(&row["Definition"])),
        unsigned("CreateIndex"),
        unsigned("ModifyIndex"),
    ]))
}

fn definition(row: &Json) -> Value {
    let names = "Interval Timeout DeregisterCriticalServiceAfter HTTP Header Method Body TLSServerName \
        TLSSkipVerify TCP TCPUseTLS UDP GRPC OSService GRPCUseTLS";
    let field = |name| match name {
        "Interval" | "Timeout" | "DeregisterCriticalServiceAfter" => {
            string(row[name].as_str().unwrap_or("0s"))
        }
        "Header" => map(&row[name], words),
        "TLSSkipVerify" | "TCPUseTLS" | "GRPCUseTLS" => Value::Bool(row[name] == true),
        _ => word(&row[name]),
    };
    record(names.split(' ').map(|it| (it, field(it))))
}

/// The status of an instance with these checks. An unknown status counts as critical.
pub(super) fn status(checks: &[Value]) -> &'static str {
    let is_maintenance =
        |id: &str| id == "_node_maintenance" || id.starts_with("_service_maintenance:");
    if checks.iter().any(|it| is_maintenance(text(it, "CheckID"))) {
        return "maintenance";
    }
    let are_all = |known: &[&str]| checks.iter().all(|it| known.contains(&text(it, "Status")));
    match (are_all(&["passing"]), are_all(&["passing", "warning"])) {
        (true, _) => "passing",
        (_, true) => "warning",
        _ => "critical",
    }
}

fn node(row: &Json) -> Value {
    let words = ["ID", "Node", "Address", "Datacenter"].map(|it| (it, word(&row[it])));
    record(words.into_iter().chain(["TaggedAddresses", "Meta"].map(|it| (it, map(&row[it], word)))))
}

fn service(row: &Json) -> Value {
    record([
        ("ID", word(&row["ID"])),
        ("Service", word(&row["Service"])),
        ("Tags", sorted_texts(&row["Tags"])),
        ("Meta", map(&row["Meta"], word)),
        number(row, "Port"),
        ("Address", word(&row["Address"])),
        ("EnableTagOverride", Value::Bool(row["EnableTagOverride"] == true)),
    ])
}

fn word(json: &Json) -> Value {
    string(json.as_str().unwrap_or_default())
}

fn words(json: &Json) -> Value {
    list(json.as_array().into_iter().flatten().map(word))
}

fn number(row: &Json, name: &'static str) -> (&'static str, Value) {
    (name, Value::Int(row[name].as_i64().unwrap_or_default()))
}

fn map(json: &Json, value: impl Fn(&Json) -> Value) -> Value {
    let Some(entries) = json.as_object() else { return Value::Map(Arc::clone(&NIL_MAP)) };
    let entries = entries.iter().map(|(name, it)| (name.as_str().into(), value(it)));
    Value::Map(Arc::new(entries.collect()))
}

fn sorted_texts(json: &Json) -> Value {
    let mut texts: Vec<_> =
        json.as_array().into_iter().flatten().filter_map(Json::as_str).collect();
    texts.sort_unstable();
    list(texts.into_iter().map(string))
}

fn sorted(rows: impl Iterator<Item = Value>, fields: [&str; 2]) -> Value {
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by(|a, b| fields.map(|it| text(a, it)).cmp(&fields.map(|it| text(b, it))));
    list(rows)
}
