//! Parses one source according to the table of keys. Reports unknown keys and values of the wrong type.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value};
use tribune_base::duration;
use tribune_base::hcl::{Nesting, one_block};
use tribune_local::definition::file;

use super::key::{self, Key, Kind};

/// A parsed value, of the type that its key requires.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Setting {
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    Duration(Duration),
    Texts(Vec<String>),
    TextMap(BTreeMap<String, String>),
    DurationMap(BTreeMap<String, Duration>),
    Blocks(Vec<Value>),
    Raw(Value),
}

/// The path of a key, and what is wrong with it.
type KeyProblem = (String, String);

/// Returns the valid settings in `value`, and the problems with the others.
pub(crate) fn read(value: Value) -> (Vec<(&'static Key, Setting)>, Vec<KeyProblem>) {
    let mut reader = Reader::default();
    if let Value::Object(fields) = value {
        reader.group("", fields);
    } else {
        reader.problems.push((String::new(), not_a_map("", &value)));
    }
    (reader.settings, reader.problems)
}

/// Says how the objects at `path` combine.
pub(crate) fn nesting(path: &str) -> Nesting {
    match key::find(path).map(|it| it.kind) {
        Some(Kind::TextMap | Kind::DurationMap) => Nesting::Map,
        Some(Kind::Raw) => Nesting::Group,
        Some(_) => Nesting::Element,
        None if key::is_group(path) => Nesting::Group,
        None => file::nesting(path.rsplit('.').next().unwrap_or(path)),
    }
}

#[derive(Default)]
struct Reader {
    settings: Vec<(&'static Key, Setting)>,
    problems: Vec<KeyProblem>,
}

impl Reader {
    fn group(&mut self, prefix: &str, fields: Map<String, Value>) {
        for (name, value) in fields {
            let path = if prefix.is_empty() { name } else { format!("{prefix}.{name}") };
            if let Some(key) = key::find(&path) {
                self.leaf(key, value);
            } else if key::is_group(&path) {
                // A file may have several blocks of a group.
                for value in if let Value::Array(blocks) = value { blocks } else { vec![value] } {
                    if let Value::Object(fields) = value {
                        self.group(&path, fields);
                    } else if !value.is_null() {
                        self.problems.push((path.clone(), not_a_map(&path, &value)));
                    }
                }
            } else {
                let hint = key::nearest(&path)
                    .map(|it| format!(". Did you mean {it}?"))
                    .unwrap_or_default();
                self.problems.push((path.clone(), format!("invalid config key {path}{hint}")));
            }
        }
    }

    fn leaf(&mut self, key: &'static Key, value: Value) {
        // `null` means that this source does not set the key.
        if value.is_null() {
            return;
        }
        match convert(key, value) {
            Ok(setting) => self.settings.push((key, setting)),
            Err(problem) => self.problems.push((key.path.to_owned(), problem)),
        }
    }
}

fn convert(key: &Key, value: Value) -> Result<Setting, String> {
    let path = key.path;
    match key.kind {
        Kind::Bool => value.as_bool().map(Setting::Bool).ok_or_else(|| wrong(path, "bool", &value)),
        Kind::Int => integer(path, "int", &value).map(Setting::Int),
        Kind::Uint => {
            let number = integer(path, "uint32", &value)?;
            if (0..=i64::from(u32::MAX)).contains(&number) {
                Ok(Setting::Int(number))
            } else {
                Err(format!("cannot parse '{path}', {number} overflows uint"))
            }
        }
        Kind::Float => {
            value.as_f64().map(Setting::Float).ok_or_else(|| wrong(path, "float64", &value))
        }
        Kind::Text => text(path, single(value)).map(Setting::Text),
        Kind::Duration => span(path, value).map(Setting::Duration),
        Kind::Texts => texts(path, value).map(Setting::Texts),
        Kind::TextMap => map(path, value, text).map(Setting::TextMap),
        Kind::DurationMap => map(path, value, |_, it| Ok(it))
            .and_then(|it| spans(path, it))
            .map(Setting::DurationMap),
        Kind::Blocks => blocks(path, value).map(Setting::Blocks),
        Kind::Raw => Ok(Setting::Raw(one_block(value))),
    }
}

fn integer(path: &str, wanted: &str, value: &Value) -> Result<i64, String> {
    // JSON does not distinguish 8500 from 8500.0, so both are accepted.
    let whole = |it: &f64| it.fract() == 0.0 && it.abs() < 9e15;
    let number = value.as_i64().or_else(|| value.as_f64().filter(whole).map(|it| it as i64));
    number.ok_or_else(|| wrong(path, wanted, value))
}

fn text(path: &str, value: Value) -> Result<String, String> {
    if let Value::String(text) = value { Ok(text) } else { Err(wrong(path, "string", &value)) }
}

fn span(path: &str, value: Value) -> Result<Duration, String> {
    let text = text(path, value)?;
    duration::parse(&text).map_err(|error| format!("{path}: invalid duration: {text:?}: {error}"))
}

fn spans(
    path: &str,
    values: BTreeMap<String, Value>,
) -> Result<BTreeMap<String, Duration>, String> {
    let named = |(name, value)| {
        let span = span(&format!("{path}[{name:?}]"), value)?;
        Ok((name, span))
    };
    values.into_iter().map(named).collect()
}

fn texts(path: &str, value: Value) -> Result<Vec<String>, String> {
    let Value::Array(items) = value else {
        let got = type_name(&value);
        return Err(format!("'{path}': source data must be an array or slice, got {got}"));
    };
    let item = |(n, it)| text(&format!("{path}[{n}]"), it);
    items.into_iter().enumerate().map(item).collect()
}

fn map<T>(
    path: &str,
    value: Value,
    item: impl Fn(&str, Value) -> Result<T, String>,
) -> Result<BTreeMap<String, T>, String> {
    let value = one_block(single(value));
    let Value::Object(fields) = value else { return Err(not_a_map(path, &value)) };
    let field = |(name, it)| {
        let value = item(&format!("{path}[{name}]"), it)?;
        Ok((name, value))
    };
    fields.into_iter().map(field).collect()
}

fn blocks(path: &str, value: Value) -> Result<Vec<Value>, String> {
    let mut items = if let Value::Array(items) = value { items } else { vec![value] };
    let stray = items.iter().enumerate().find(|(_, it)| !it.is_object());
    if let Some((n, it)) = stray {
        return Err(not_a_map(&format!("{path}[{n}]"), it));
    }
    match path {
        "service" | "services" => items.iter_mut().for_each(file::service),
        "check" | "checks" => items.iter_mut().for_each(file::check),
        _ => {}
    }
    Ok(items)
}

/// Unwraps a list with one element, because some JSON writers wrap blocks in a list.
fn single(value: Value) -> Value {
    if value.as_array().is_some_and(|it| it.len() == 1)
        && let Value::Array(mut items) = value
    {
        return items.remove(0);
    }
    value
}

fn wrong(path: &str, wanted: &str, value: &Value) -> String {
    let got = type_name(value);
    format!("'{path}' expected type '{wanted}', got unconvertible type '{got}'")
}

fn not_a_map(path: &str, value: &Value) -> String {
    format!("'{path}' expected a map, got '{}'", type_name(value))
}

/// Returns the type's name as in the messages of the original, because people search for these.
fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "float64",
        Value::Number(_) => "int",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}

#[test]
fn problems_are_described_like_in_the_original() {
    use tribune_base::hcl::{Format, parse};
    let cases = [
        ("bogus_key = 1", "invalid config key bogus_key"),
        ("ports { bogus = 1 }", "invalid config key ports.bogus"),
        (
            "ports { http = \"x\" }",
            "'ports.http' expected type 'int', got unconvertible type 'string'",
        ),
        ("server = \"yes\"", "'server' expected type 'bool', got unconvertible type 'string'"),
        ("data_dir = 1", "'data_dir' expected type 'string', got unconvertible type 'int'"),
        ("ports = 3", "'ports' expected a map, got 'int'"),
        ("node_meta = [1]", "'node_meta' expected a map, got 'int'"),
        (
            "node_meta { a = 1 }",
            "'node_meta[a]' expected type 'string', got unconvertible type 'int'",
        ),
        ("retry_join = \"a\"", "'retry_join': source data must be an array or slice, got string"),
        (
            "retry_join = [1]",
            "'retry_join[0]' expected type 'string', got unconvertible type 'int'",
        ),
        (
            "check_update_interval = \"zz\"",
            "check_update_interval: invalid duration: \"zz\": time: invalid duration \"zz\"",
        ),
        (
            "check_update_interval = 5",
            "'check_update_interval' expected type 'string', got unconvertible type 'int'",
        ),
        (
            "dns_config {\n service_ttl { a = \"x\" }\n}",
            "dns_config.service_ttl[\"a\"]: invalid duration: \"x\": time: invalid duration \"x\"",
        ),
        (
            "dns_config {\n soa { refresh = \"x\" }\n}",
            "'dns_config.soa.refresh' expected type 'uint32', got unconvertible type 'string'",
        ),
        (
            "limits { kv_max_value_size = -1 }",
            "cannot parse 'limits.kv_max_value_size', -1 overflows uint",
        ),
        ("service = 1", "'service[0]' expected a map, got 'int'"),
    ];
    for (text, want) in cases {
        let got: Vec<_> =
            read(parse(text, Format::Hcl).unwrap()).1.into_iter().map(|it| it.1).collect();
        assert_eq!(got, [want], "{text}");
    }
}

#[test]
fn all_problems_of_a_source_are_reported() {
    let value = serde_json::json!({ "a": 1, "server": 1, "ports": { "http": [] } });
    assert_eq!(read(value).1.len(), 3);
}

#[test]
fn a_list_with_one_element_is_unwrapped() {
    let value = serde_json::json!({ "ports": [{ "http": 1 }], "client_addr": ["::1"] });
    let settings: Vec<_> = read(value).0.into_iter().map(|it| (it.0.path, it.1)).collect();
    let want = [("ports.http", Setting::Int(1)), ("client_addr", Setting::Text("::1".into()))];
    assert_eq!(settings, want);
}
