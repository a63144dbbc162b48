//! Converts between flagd's files and the values of keys, for `tribune flags`.
//!
//! Flags with percentages, `cat` or `substr` get `"hash": "text"`, so that users keep their variants. Each flag gets a
//! copy of the rules that `$ref` names. The import refuses a key with a slash, a repeated key, and variants of
//! different types. An export names the flags whose users would get other variants from flagd.

use std::collections::BTreeMap;
use std::mem;

use serde_json::{Value, json};

use super::flag::{Flag, Variants};
use super::rule::operation;
use super::text::{self, DEPTH, FLAG_LEN};
use crate::yaml::{self, Dialect};

/// The values for the flags of a file, by their names. `hash` is for the percentages of flags that choose none.
/// The error has a line for each invalid flag.
pub fn import(text: &str, hash: &str) -> Result<BTreeMap<String, String>, String> {
    let file: Value = if text.trim_start().starts_with(['{', '[', '/']) {
        serde_json::from_str(text).map_err(|it| format!("The file is not JSON: {it}"))?
    } else {
        yaml::parse(text, Dialect::Flagd).map_err(|it| format!("The file is not YAML: {it}"))?
    };
    let flags: Vec<(&str, _)> = match (file["flags"].as_object(), file["flags"].as_array()) {
        (Some(map), _) => map.iter().map(|(name, it)| (name.as_str(), it)).collect(),
        (_, Some(list)) => list.iter().map(|it| (it["key"].as_str().unwrap_or(""), it)).collect(),
        _ => return Err("The file has no object or list \"flags\"".into()),
    };
    if !matches!(file["metadata"], Value::Null | Value::Object(_)) {
        return Err("The metadata of the file is not an object".into());
    }
    let (mut values, mut errors) = (BTreeMap::new(), Vec::new());
    for (name, flag) in flags {
        let value = if matches!(name, "" | "." | "..") || name.contains('/') {
            Err("The key of a flag must be a name without a slash".into())
        } else if values.contains_key(name) {
            Err("Two flags have this key".into())
        } else {
            stored(flag.clone(), &file, hash)
        };
        match value {
            Ok(value) => _ = values.insert(name.to_owned(), value),
            Err(error) => errors.push(format!("{name:?}: {error}")),
        }
    }
    if errors.is_empty() { Ok(values) } else { Err(errors.join("\n")) }
}

/// The value of a key as a flag in a file. It has the field `hash` only if flagd would divide its users differently.
pub fn export(value: &[u8]) -> Result<Value, String> {
    let mut flag = text::document(value).map_err(|it| it.details)?;
    super::edit::give_variants(&mut flag);
    if let Flag::Constant(it) = Flag::of(&flag).map_err(|it| it.details)? {
        return Ok(
            json!({ "state": "ENABLED", "variants": { "default": it }, "defaultVariant": "default" }),
        );
    }
    let hash = flag.as_object_mut().and_then(|it| it.shift_remove("hash"));
    if flag.get("targeting").is_some_and(depends_on_hash) && hash.is_none_or(|it| it != "text") {
        flag["hash"] = "cbor".into();
    }
    Ok(flag)
}

/// The text of a flag that no longer needs the rest of its file.
fn stored(mut flag: Value, file: &Value, hash: &str) -> Result<String, String> {
    let fields = flag.as_object_mut().ok_or("A flag must be an object")?;
    fields.shift_remove("key");
    if let Some(rule) = fields.get_mut("targeting") {
        expand(rule, &file["$evaluators"], 0, &[], &mut 0)?;
        if depends_on_hash(rule) && fields.get("hash").is_none_or(Value::is_null) {
            fields.insert("hash".into(), hash.into());
        }
    }
    for (name, value) in file["metadata"].as_object().into_iter().flatten() {
        let own = fields.entry("metadata").or_insert(Value::Null);
        if (own.is_null() || own.is_object()) && own.get(name).is_none() {
            own[name] = value.clone();
        }
    }
    let types = Vec::from_iter(Variants::of(fields)?.values.values().map(mem::discriminant));
    if types.iter().any(|it| *it != types[0]) {
        return Err("The variants have different types".into());
    }
    let indented = Some(format!("{flag:#}")).filter(|it| it.len() <= INDENTED_MAX);
    let text = indented.unwrap_or_else(|| flag.to_string());
    text::document(text.as_bytes()).map_err(|it| it.details)?;
    Ok(text)
}

/// Replaces each `$ref` by the shared rule that it names. `copied` counts the bytes of these, and `around` names
/// those that contain `rule`.
fn expand(
    rule: &mut Value,
    shared: &Value,
    depth: usize,
    around: &[&str],
    copied: &mut usize,
) -> Result<(), String> {
    DEPTH.check("The nesting of the expanded rule", depth).map_err(|it| it.to_string())?;
    if let Some(("$ref", [Value::String(name)])) = operation(rule) {
        let name = name.clone();
        if around.contains(&name.as_str()) {
            return Err(format!("The rule {name:?} of $evaluators refers to itself"));
        }
        *rule =
            shared.get(&name).ok_or_else(|| format!("$evaluators has no rule {name:?}"))?.clone();
        *copied += rule.to_string().len();
        FLAG_LEN.check("The expanded rule", *copied).map_err(|it| it.to_string())?;
        return expand(rule, shared, depth + 1, &[around, &[name.as_str()]].concat(), copied);
    }
    let inner = |it| expand(it, shared, depth + 1, around, copied);
    match rule {
        Value::Array(items) => items.iter_mut().try_for_each(inner),
        Value::Object(fields) => fields.values_mut().try_for_each(inner),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Ok(()),
    }
}

fn depends_on_hash(rule: &Value) -> bool {
    match operation(rule) {
        Some(("fractional" | "cat" | "substr", _)) => true,
        Some((_, arguments)) => arguments.iter().any(depends_on_hash),
        None => rule.as_array().is_some_and(|it| it.iter().any(depends_on_hash)),
    }
}

/// Longer flags are stored without white space, which would count against the size of a transaction.
const INDENTED_MAX: usize = 2 << 10;
