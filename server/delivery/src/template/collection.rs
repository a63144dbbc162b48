//! The functions for lists, maps and JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::Value;
use serde_json::Value as Json;
use tribune_api::yaml::{self, Dialect};

use super::member::DEPTH_MAX;
use super::rows::{get, items, text};
use super::value::{
    LEN_MAX, Map, NIL_MAP, Style, TOO_LONG, Text, is_record, list, nil_list, numbered, string,
};
use super::{Outcome, Run, texts, unfit};

pub(super) fn group(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let mut groups = BTreeMap::<Arc<str>, Vec<Value>>::new();
    let mut add = |group: &str, row| groups.entry(group.into()).or_default().push(row);
    match (name, args) {
        ("byKey", [Value::List(pairs)]) => return Ok(by_folder(run, pairs)),
        ("byTag", [rows @ (Value::List(_) | Value::Nil)]) => {
            for row in items(rows) {
                let tags = items(get(row, "Tags")).iter().filter_map(Value::as_str);
                tags.for_each(|it| add(it, row.clone()));
            }
        }
        ("byPort", [rows @ (Value::List(_) | Value::Nil)]) => {
            for row in items(rows) {
                add(&numbered(get(row, "Port").as_int().ok_or_else(|| unfit(args))?), row.clone());
            }
        }
        ("byMeta", [Value::String(names), Value::List(rows)]) => {
            for row in rows.iter() {
                let parts = names.split(',').map(|it| meta_part(get(row, "ServiceMeta"), it));
                add(&parts.collect::<Result<Vec<_>, _>>()?.join("_"), row.clone());
            }
        }
        _ => return Err(unfit(args)),
    }
    let groups = groups.into_iter().map(|(name, rows)| (name, list(rows)));
    Ok(run.typed(Arc::new(groups.collect()), nil_list()))
}

/// A part of the name of a group. With `|int`, it is a number of five digits, so that groups sort by it.
fn meta_part(meta: &Value, name: &str) -> Result<String, String> {
    let part = match (name.strip_suffix("|int").map(|it| text(meta, it)), text(meta, name)) {
        (Some(""), _) => "00000".to_owned(),
        (Some(number), _) => {
            let number: i64 = number.parse().map_err(|_| format!("{number:?} is not a number"))?;
            format!("{number:05}")
        }
        (None, "") => format!("_no_{name}_"),
        (None, value) => value.to_owned(),
    };
    Ok(part.replace(|it: char| !it.is_ascii_alphanumeric() && it != '-', "_"))
}

fn by_folder(run: &mut Run, pairs: &[Value]) -> Value {
    let mut folders = BTreeMap::<Arc<str>, Map>::new();
    for pair in pairs {
        if let Value::Map(fields) = pair
            && let Some((folder, key)) = text(pair, "Key").split_once('/')
        {
            let mut fields = Map::clone(fields);
            fields.insert("Key".into(), string(key));
            folders.entry(folder.into()).or_default().insert(key.into(), Value::Map(fields.into()));
        }
    }
    let folders = folders.into_iter().map(|(name, pairs)| (name, Value::Map(pairs.into())));
    run.typed(Arc::new(folders.collect()), Value::Map(Arc::clone(&NIL_MAP)))
}

pub(super) fn explode(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let entries: Vec<_> = match (name, args) {
        ("explode", [Value::List(pairs)]) => {
            pairs.iter().map(|it| (text(it, "Key"), get(it, "Value"))).collect()
        }
        ("explodeMap", [Value::Map(map)]) if !is_record(map) => {
            map.iter().map(|(key, it)| (&**key, it)).collect()
        }
        _ => return Err(unfit(args)),
    };
    let mut top = Map::new();
    for (path, value) in entries {
        let mut names: Vec<_> = path.split('/').collect();
        if DEPTH_MAX < names.len() {
            return Err(format!("a key is more than {DEPTH_MAX} folders deep"));
        }
        let (last, mut folder) = (names.pop().unwrap_or_default(), &mut top);
        for name in names {
            let entry = folder.entry(name.into()).or_insert_with(|| Value::Map(Arc::default()));
            let Value::Map(inner) = entry else {
                return Err(format!("{name:?} in {path:?} is both a key and a folder"));
            };
            *inner = run.maps.latest(inner);
            folder = Arc::make_mut(inner);
        }
        if !last.is_empty() {
            folder.insert(last.into(), value.clone());
        }
    }
    Ok(Value::Map(top.into()))
}

pub(super) fn merge(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let (old, new) = match args {
        [Value::Map(old), Value::Map(new)] if run.is_open(old) && !is_record(new) => {
            (Arc::clone(old), new)
        }
        [Value::Map(_), Value::Map(_)] => {
            return Err("an argument is a row, or a map for one type of values".into());
        }
        [Value::Nil, Value::Map(new)] => (Arc::default(), new),
        [map @ Value::Map(_), Value::Nil] => return Ok(map.clone()),
        _ => return Err(unfit(args)),
    };
    merge_into(run, [&old, new], name != "mergeMap", 0)?;
    Ok(Value::Map(old))
}

/// An old value that is empty, zero or false always gives way.
fn merge_into(
    run: &mut Run,
    [map, other]: [&Arc<Map>; 2],
    overrides: bool,
    depth: usize,
) -> Result<(), String> {
    if DEPTH_MAX < depth {
        return Err(format!("the maps are nested more than {DEPTH_MAX} deep"));
    }
    for (name, new) in run.maps.latest(other).iter() {
        let old = run.maps.latest(map).get(name).map(|it| run.maps.current(it.clone()));
        let stays = match (&old, new) {
            (Some(Value::Map(old)), Value::Map(new)) if !Arc::ptr_eq(old, &NIL_MAP) => {
                merge_into(run, [old, new], overrides, depth + 1)?;
                !run.maps.latest(old).is_empty()
            }
            _ => !overrides && (*new == Value::Nil || old.is_some_and(|it| it.is_truthy())),
        };
        if !stays {
            run.maps.insert(map, name, new);
        }
    }
    Ok(())
}

pub(super) fn search(_: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let has = |all: &Value, one: &Value| match (all, one) {
        (Value::String(all), Value::String(one)) => all.contains(&**one),
        (_, Value::String(_) | Value::Int(_) | Value::Float(_)) => items(all).contains(one),
        _ => false,
    };
    Ok(Value::Bool(match (name, args) {
        ("in", [all, one]) | ("contains", [one, all]) => has(all, one),
        (_, [Value::List(wanted), all]) => {
            let found = wanted.iter().filter(|it| has(all, it)).count();
            match name {
                "containsAll" => found == wanted.len(),
                "containsNotAll" => found != wanted.len(),
                "containsAny" => found != 0,
                _ => found == 0,
            }
        }
        _ => return Err(unfit(args)),
    }))
}

pub(super) fn split(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    if let ("join", [Value::String(separator), Value::List(parts)]) = (name, args) {
        if LEN_MAX < separator.len().saturating_mul(parts.len()) {
            return Err(TOO_LONG.to_owned());
        }
        return Ok(string(texts(parts)?.join(separator)));
    }
    match (name, &texts(args)?[..]) {
        ("split", [separator, text]) => Ok(list(parts(text, separator).map(string))),
        ("splitToMap", [separator, equals, text]) => {
            let pairs = parts(text, separator).filter_map(|it| it.split_once(equals));
            let map = pairs.map(|(key, value)| (key.into(), string(value))).collect();
            Ok(run.typed(Arc::new(map), string("")))
        }
        _ => Err(unfit(args)),
    }
}

/// An empty text has no parts, and an empty separator stands between all characters.
fn parts<'a>(text: &'a str, separator: &'a str) -> impl Iterator<Item = &'a str> {
    let text = text.trim();
    let keeps_empty = !text.is_empty() && !separator.is_empty();
    text.split(separator).filter(move |it| keeps_empty || !it.is_empty())
}

pub(super) fn parse(_: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let [text] = texts(args)?[..] else { return Err(unfit(args)) };
    if text.is_empty() {
        return Ok(Value::Map(Arc::default()));
    }
    if name == "parseYAML" {
        return yaml::parse(text, Dialect::ConsulTemplate).map(|it| from_json(it, true));
    }
    let text = tribune_base::json::repair(&super::value::to_bytes(text));
    serde_json::from_str(&text).map(|it| from_json(it, false)).map_err(|it| it.to_string())
}

/// In Go, YAML has integers, and all numbers of JSON are floats.
fn from_json(json: Json, has_integers: bool) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(it) => Value::Bool(it),
        Json::Number(it) => match (it.as_i64(), it.as_u64()) {
            (Some(it), _) if has_integers => Value::Int(it),
            (_, Some(it)) if has_integers => Value::Uint(it),
            _ => Value::Float(it.as_f64().unwrap_or_default()),
        },
        Json::String(it) => string(it),
        Json::Array(items) => list(items.into_iter().map(|it| from_json(it, has_integers))),
        Json::Object(entries) => {
            let entries =
                entries.into_iter().map(|(key, it)| (key.into(), from_json(it, has_integers)));
            Value::Map(Arc::new(entries.collect()))
        }
    }
}

pub(super) fn to_json(_: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let [value] = args else { return Err(unfit(args)) };
    let style =
        Style { is_pretty: name.ends_with("Pretty"), escapes_html: !name.contains("Unescaped") };
    let mut out = Text::default();
    style
        .write(value, 0, &mut out)
        .map_err(|_| format!("a number is not finite, or {TOO_LONG}"))?;
    Ok(string(out.0))
}
