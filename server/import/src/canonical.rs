//! Gives an object the same JSON, whether it is from Consul's API, its snapshot or Tribune's API.

use std::time::Duration;

use chrono::{DateTime, SubsecRound as _};
use serde_json::{Value, json};
use tribune_base::duration;

use super::object::{ANONYMOUS, Kind, text};

/// Removes computed fields and default values, and sorts the rest.
pub(super) fn normalize(kind: Kind, body: &mut Value) {
    remove(body, "CreateIndex ModifyIndex Hash CreateTime CreatedAt UpdatedAt");
    remove(
        body,
        match kind {
            Kind::Policy => "ID Syntax",
            Kind::Token if body["AccessorID"] == ANONYMOUS => "Type SecretID",
            Kind::Token => "Type Legacy ExpirationTTL",
            Kind::Node => "Datacenter",
            Kind::Service => "Datacenter LocallyRegisteredAsSidecar",
            Kind::Check => "ServiceName ServiceTags Interval Timeout",
            Kind::Role | Kind::BindingRule | Kind::Query => "ID",
            Kind::Intention => "ID Precedence SourceType",
            // A snapshot repeats the protocol that is in `Config`.
            Kind::ConfigEntry if body["Kind"] == "proxy-defaults" => "Protocol",
            Kind::AuthMethod | Kind::Key | Kind::ConfigEntry => "",
        },
    );
    // Some releases of the catalog accept these fields and do not store them, so their copy would look changed.
    if let Some(definition) = body.get_mut("Definition") {
        remove(definition, "SessionName OSService");
    }
    if let Ok(time) = DateTime::parse_from_rfc3339(text(body, "ExpirationTime")) {
        body["ExpirationTime"] = json!(format!("{:?}", time.to_utc().trunc_subsecs(0)));
    }
    simplify(body);
    if kind == Kind::Service && body.get("Weights").is_none() {
        body["Weights"] = json!({ "Passing": 1, "Warning": 1 });
    }
    // The catalog shows the default among `Ports` as `Port` too.
    let ports = body.get("Ports").and_then(Value::as_array).filter(|_| kind == Kind::Service);
    if let Some(default) = ports.into_iter().flatten().find(|it| it["Default"] == true)
        && body.get("Port").is_none()
    {
        body["Port"] = default["Port"].clone();
    }
    body.sort_all_objects();
}

/// Removes fields, whose names are separated by spaces.
pub(super) fn remove(body: &mut Value, names: &str) {
    if let Value::Object(fields) = body {
        fields.retain(|name, _| !names.split(' ').any(|it| it == name));
    }
}

fn simplify(value: &mut Value) {
    if let Value::Array(items) = value {
        items.iter_mut().for_each(simplify);
    }
    let Value::Object(fields) = value else { return };
    fields.retain(|name, value| {
        match (name.as_str(), &mut *value) {
            // Users choose the names in these maps, and an empty value has a meaning.
            (
                "Meta" | "NodeMeta" | "ServiceMeta" | "Config" | "Header" | "TaggedAddresses",
                Value::Object(_),
            ) => {}
            ("Subsets", Value::Object(subsets)) => subsets.values_mut().for_each(simplify),
            (_, value) => simplify(value),
        }
        if ["Timeout", "Interval", "TTL", "After"].iter().any(|it| name.ends_with(it))
            && let Some(nanos) = value.as_u64().filter(|it| *it != 0)
        {
            *value = json!(duration::format(Duration::from_nanos(nanos)));
        }
        !is_default(name, value)
    });
}

fn is_default(name: &str, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(it) => !it,
        Value::Number(it) => it.as_f64() == Some(0.0),
        Value::String(it) => matches!(
            (name, it.as_str()),
            (_, "")
                | ("Namespace" | "Partition" | "SourceNS" | "DestinationNS", "default")
                | ("SourcePartition" | "DestinationPartition", "default")
                | ("DestinationType", "service")
                | ("TemplateID", _)
        ),
        Value::Array(it) => it.is_empty(),
        Value::Object(it) => it.is_empty(),
    }
}

#[test]
fn empty_values_are_kept_only_where_they_have_a_meaning() {
    let mut body = json!({ "Subsets": { "all": { "Filter": "" } }, "Meta": { "a": "" }, "Redirect": { "Service": "" } });
    normalize(Kind::ConfigEntry, &mut body);
    assert_eq!(body.to_string(), r#"{"Meta":{"a":""},"Subsets":{"all":{}}}"#);
}
