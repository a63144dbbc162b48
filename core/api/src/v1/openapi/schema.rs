//! JSON schemas, from `schemas.txt`, and from the shapes that check configuration entries with `meanings.txt`.

use serde_json::{Value, json};
use tribune_local::definition::Shape;
use tribune_local::definition::mesh::PROXY;

use super::{reference, stanzas, words};
use crate::v1::config::kind;

/// All schemas that have a name.
pub(super) fn all() -> Value {
    let mut all = json!({});
    for stanza in stanzas(include_str!("schemas.txt")) {
        let [name, description] = words(stanza[0]);
        all[name] = json!({ "type": "object", "description": description });
        add_fields(&mut all[name], &stanza[1..]);
    }
    all["Proxy"] = of_shape(PROXY);
    let mut entries = Vec::new();
    for (kind, shape) in kind::ALL {
        let name: String = kind.split('-').map(|it| it[..1].to_uppercase() + &it[1..]).collect();
        let mut it = of_shape(*shape);
        let kind_field = format!("Kind! ({kind}) The kind of the entry.");
        add_fields(&mut it, &[&kind_field, "CreateIndex,ModifyIndex uint"]);
        all[&name] = it;
        entries.push(of(&name));
    }
    all["ConfigEntry"] = json!({ "description": "A configuration entry.", "oneOf": entries });
    add_meanings(&mut all);
    all
}

fn add_meanings(all: &mut Value) {
    for stanza in stanzas(include_str!("meanings.txt")) {
        let [name, description] = words(stanza[0]);
        if name == "*" {
            add_shared_meanings(all, &stanza[1..]);
            continue;
        }
        all[name]["description"] = description.into();
        for line in &stanza[1..] {
            let [path, meaning] = words(line);
            let field = all[name].pointer_mut(&pointer(path));
            field.unwrap_or_else(|| panic!("{name} lacks {path}"))["description"] = meaning.into();
        }
    }
}

fn add_shared_meanings(all: &mut Value, lines: &[&str]) {
    for object in all.as_object_mut().into_iter().flat_map(|it| it.values_mut()) {
        for line in lines {
            let [path, meaning] = words(line);
            if let Some(Value::Object(field)) = object.pointer_mut(&pointer(path)) {
                field.entry("description").or_insert_with(|| meaning.into());
            }
        }
    }
}

/// The JSON pointer to the schema of a field, from its path in `meanings.txt`.
fn pointer(path: &str) -> String {
    let step = |name| match name {
        "[]" => "/items".to_owned(),
        "*" => "/additionalProperties".to_owned(),
        _ => format!("/properties/{name}"),
    };
    path.split('.').map(step).collect()
}

/// The schema of a type in the notation of `schemas.txt`.
pub(super) fn of(kind: &str) -> Value {
    let is_one_list = kind.find(']') == Some(kind.len() - 1) && kind.starts_with('[');
    if kind.contains('|') && !is_one_list {
        return json!({ "anyOf": kind.split('|').map(of).collect::<Value>() });
    }
    if let Some(kind) = kind.strip_suffix('?') {
        return nullable(of(kind));
    }
    let inner = &kind[1..kind.len() - 1];
    match kind {
        "string" | "number" | "boolean" | "object" => json!({ "type": kind }),
        "binary" | "byte" | "date-time" | "uuid" => json!({ "type": "string", "format": kind }),
        "int" => json!({ "type": "integer", "format": "int64" }),
        "uint" => json!({ "type": "integer", "format": "uint64", "minimum": 0 }),
        "any" => json!({}),
        "flag" => json!({ "type": "boolean", "enum": [true] }),
        "duration" => json!({ "type": "string", "pattern": DURATION, "example": "10s" }),
        _ if kind.starts_with('[') => json!({ "type": "array", "items": of(inner) }),
        _ if kind.starts_with('{') => {
            json!({ "type": "object", "additionalProperties": of(inner) })
        }
        _ if kind.starts_with('(') => {
            json!({ "type": "string", "enum": inner.split(',').collect::<Value>() })
        }
        _ => reference("schemas", kind),
    }
}

fn add_fields(object: &mut Value, lines: &[&str]) {
    let mut required = Vec::new();
    for line in lines {
        let [names, kind, description] = words(line);
        let field = if description.is_empty() {
            of(kind)
        } else {
            with(of(kind), "description", description.into())
        };
        for name in names.split(',') {
            required.extend(name.strip_suffix('!'));
            object["properties"][name.trim_end_matches('!')] = field.clone();
        }
    }
    if !required.is_empty() {
        object["required"] = required.into();
    }
}

fn of_shape(shape: Shape) -> Value {
    match shape {
        Shape::Text => of("string"),
        Shape::Int => of("int"),
        Shape::Float => of("number"),
        Shape::Bool => of("boolean"),
        Shape::Duration => of("duration"),
        Shape::Opaque => of("object"),
        Shape::List(it) => json!({ "type": "array", "items": of_shape(*it) }),
        Shape::Map(it) => with(of("object"), "additionalProperties", of_shape(*it)),
        Shape::Object(fields) => with(
            of("object"),
            "properties",
            fields.iter().map(|it| (it.0, of_shape(it.1))).collect(),
        ),
        Shape::Always(it @ (Shape::List(_) | Shape::Opaque)) => nullable(of_shape(*it)),
        Shape::Always(it) => of_shape(*it),
    }
}

fn nullable(schema: Value) -> Value {
    with(schema, "nullable", true.into())
}

/// Adds a keyword. OpenAPI 3.0 ignores keywords beside a reference, so that needs a wrapper.
fn with(schema: Value, keyword: &str, value: Value) -> Value {
    let mut it = if schema["$ref"].is_string() { json!({ "allOf": [schema] }) } else { schema };
    it[keyword] = value;
    it
}

const DURATION: &str = r"^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))*$";
