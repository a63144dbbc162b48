//! Gives the definitions of configuration files the form of request bodies.
//!
//! A file may repeat a name or spell it in two ways, write one block for a list or a list for one block, and has
//! its own defaults. Mistakes stay in the result, where the decoder of bodies reports them.

use std::collections::BTreeMap;
use std::mem;

use serde_json::{Map, Value};
use tribune_base::hcl::{Nesting, add_up, one_block};

use super::as_items;
use super::decode::normalized;

/// Converts the definition of a service.
pub fn service(value: &mut Value) {
    let Some(fields) = merge_spellings(value) else { return };
    let mut checks = Vec::new();
    // The order determines the numbers in the ids of the checks.
    for name in ["checks", "check"] {
        let Some(found) = field(fields, name) else { continue };
        if as_items(found).iter().all(Value::is_object) {
            let is_filled = |it: &&Value| name == "checks" || !is_blank(it);
            checks.extend(as_items(&found.take()).iter().filter(is_filled).cloned());
        }
    }
    checks.iter_mut().for_each(convert_check);
    if !checks.is_empty() {
        // A single check keeps its name, for error messages.
        let is_single = checks.len() == 1 && field(fields, "checks").is_none();
        let (name, checks) =
            if is_single { ("check", checks.remove(0)) } else { ("checks", checks.into()) };
        fields.retain(|other, it| !it.is_null() || normalized(other) != name);
        add_up(fields.entry(name).or_insert(Value::Null), checks);
    }
    if let Some(weights) = field(fields, "weights").and_then(merge_spellings) {
        for name in ["passing", "warning"] {
            set_default(weights, name, 1.into());
        }
    }
    if let Some(Value::Object(addresses)) = field(fields, "taggedaddresses") {
        addresses.values_mut().for_each(|it| _ = merge_spellings(it));
    }
    if let Some(connect) = field(fields, "connect").and_then(merge_spellings) {
        field(connect, "sidecarservice").into_iter().for_each(service);
    }
}

/// Converts the definition of a check that stands outside of a service.
pub fn check(value: &mut Value) {
    convert_check(value);
    let Some(fields) = value.as_object_mut() else { return };
    if let Some(id) = field(fields, "id").cloned() {
        set_default(fields, "name", id);
    }
}

/// Says how the objects of the field `name` combine, in a service or a check.
pub fn nesting(name: &str) -> Nesting {
    match normalized(name).as_str() {
        "meta" | "taggedaddresses" | "header" | "config" => Nesting::Map,
        "weights" | "connect" | "sidecarservice" | "proxy" | "locality" => Nesting::Group,
        _ => Nesting::Element,
    }
}

fn convert_check(value: &mut Value) {
    let Some(fields) = merge_spellings(value) else { return };
    for name in ["interval", "timeout", "ttl", "deregistercriticalserviceafter"] {
        // A number counts nanoseconds, so a small one lacks its unit. The decoder says so about a text.
        let lacks_unit = |it: &&mut Value| it.as_f64().is_some_and(|it| 0.0 < it && it < 1e6);
        field(fields, name)
            .filter(lacks_unit)
            .into_iter()
            .for_each(|it| *it = it.to_string().into());
    }
}

/// Makes `value` one object, in which each field has one spelling, and returns its fields.
fn merge_spellings(value: &mut Value) -> Option<&mut Map<String, Value>> {
    *value = one_block(value.take());
    let fields = value.as_object_mut()?;
    let mut spellings = BTreeMap::new();
    for (name, value) in mem::take(fields) {
        let first = spellings.entry(normalized(&name)).or_insert(name);
        add_up(fields.entry(first.as_str()).or_insert(Value::Null), value);
    }
    for (name, value) in fields.iter_mut() {
        if nesting(name) != Nesting::Element {
            *value = one_block(value.take());
        } else if let Some(number) =
            value.as_f64().filter(|it| it.fract() == 0.0 && it.abs() < 9e15)
        {
            *value = (number as i64).into();
        }
    }
    Some(fields)
}

fn field<'a>(fields: &'a mut Map<String, Value>, name: &str) -> Option<&'a mut Value> {
    fields.iter_mut().find(|it| normalized(it.0) == name).map(|it| it.1)
}

fn set_default(fields: &mut Map<String, Value>, name: &str, default: Value) {
    match field(fields, name) {
        Some(value) if value.is_null() => *value = default,
        Some(_) => {}
        None => _ = fields.insert(name.to_owned(), default),
    }
}

/// Whether `check` sets nothing. Generated files have such a block for a service without a check.
fn is_blank(check: &Value) -> bool {
    let read = super::CheckDefinition::from_value(check, super::UnknownFields::Refused);
    read.is_ok_and(|it| super::is_blank(&(check, it)))
}

#[cfg(test)]
mod tests {
    use tribune_base::hcl::{Format, parse};

    use super::super::{CheckDefinition, ServiceDefinition, UnknownFields};

    fn read(text: &str) -> Result<ServiceDefinition, String> {
        let mut value = parse(text, Format::Hcl).unwrap();
        super::service(&mut value);
        ServiceDefinition::from_value(&value, UnknownFields::Refused).map_err(|it| it.to_string())
    }

    #[test]
    fn a_service_in_a_file_equals_its_request_body() {
        let cases = [
            (r#"checks { ttl = "1m" }"#, r#"{"Checks": [{"TTL": "1m"}]}"#),
            (r#"checks = [{ ttl = "1s" }] Checks = [{ ttl = "2s" }]"#, BOTH),
            (r#"check = { ttl = "1s" } check = { ttl = "2s" }"#, BOTH),
            (r#"check { ttl = "2s" } Checks = [{ ttl = "1s" }]"#, BOTH),
            (r#"check { ttl = "" } checks = null"#, "{}"),
            ("check { ttl = 60000000000 }", r#"{"Check": {"TTL": "1m"}}"#),
            ("weights { passing = 3 }", r#"{"Weights": {"Passing": 3, "Warning": 1}}"#),
            ("weights { warning = 0 }", r#"{"Weights": {"Passing": 1, "Warning": 0}}"#),
            (r#"{"meta": [{"a": "b"}], "port": 80.0}"#, r#"{"Meta": {"a": "b"}, "Port": 80}"#),
            (r#"meta = { a = "1" } meta { A = "2" }"#, r#"{"Meta": {"a": "1", "A": "2"}}"#),
            (r#"socket_path = "/run/a""#, r#"{"SocketPath": "/run/a"}"#),
            (
                r#"ports { name = "a" port = 1 } ports { name = "b" port = 2 default = true }"#,
                r#"{"Port": 2, "Ports": [{"Name": "a", "Port": 1}, {"Name": "b", "Port": 2, "Default": true}]}"#,
            ),
            (r#"tags = ["a"] Tags = ["b"]"#, r#"{"Tags": ["a", "b"]}"#),
            (
                r#"tagged_addresses "lan" { port = 1 } tagged_addresses = { lan = { address = "a" } }"#,
                r#"{"TaggedAddresses": {"lan": {"Address": "a", "Port": 1}}}"#,
            ),
            (
                r#"check { header { a = ["1"] } header { a = ["2"] } }"#,
                r#"{"Check": {"Header": {"a": ["1", "2"]}}}"#,
            ),
        ];
        for (file, body) in cases {
            assert_eq!(
                read(file),
                Ok(ServiceDefinition::from_json(body.as_bytes()).unwrap()),
                "{file}"
            );
        }
    }

    const BOTH: &str = r#"{"Checks": [{"TTL": "1s"}, {"TTL": "2s"}]}"#;

    #[test]
    fn mistakes_reach_the_decoder() {
        assert!(read("check { interval = 10 }").unwrap_err().contains("missing unit"));
        assert!(read("checks = [1] check { ttl = \"1s\" }").unwrap_err().contains("number"));
    }

    #[test]
    fn a_check_without_a_name_is_named_after_its_id() {
        let mut value = parse(r#"id = "a" ttl = "1m""#, Format::Hcl).unwrap();
        super::check(&mut value);
        assert_eq!(CheckDefinition::from_value(&value, UnknownFields::Refused).unwrap().name, "a");
    }
}
