//! `toTOML`, with the bytes of the original.

use gotmpl::Value;

use super::rows::items;
use super::value::{Map, Text, entries, is_nil, key, string};
use super::{Outcome, Run, unfit};

pub(super) fn to_toml(_: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let [Value::Map(map)] = args else { return Err(unfit(args)) };
    let mut out = Text::default();
    table(map, "", "", &mut out)?;
    Ok(string(out.0.trim()))
}

/// `path` is empty or ends with a dot.
fn table(map: &Map, path: &str, margin: &str, out: &mut Text) -> Result<(), String> {
    for (name, value) in members(map)? {
        let Some(tables) = tables(value) else {
            out.add(&format!("{margin}{name} = "))?;
            inline(value, out).and_then(|()| out.add("\n"))?;
            continue;
        };
        let head = if let Value::List(_) = value {
            format!("\n{margin}[[{path}{name}]]\n")
        } else {
            format!("{}[{path}{name}]\n", if path.is_empty() { "\n" } else { margin })
        };
        for inner in tables {
            out.add(&head)?;
            table(inner, &format!("{path}{name}."), &format!("{margin}  "), out)?;
        }
    }
    Ok(())
}

/// The maps of a value that is a map or a list of maps.
fn tables(value: &Value) -> Option<Vec<&Map>> {
    let all = if items(value).is_empty() { std::slice::from_ref(value) } else { items(value) };
    all.iter().map(|it| if let Value::Map(map) = it { Some(&**map) } else { None }).collect()
}

/// The entries with their written names. Tables come last, and TOML has no nil.
fn members(map: &Map) -> Result<Vec<(String, &Value)>, &'static str> {
    let mut entries = entries(map);
    entries.retain(|it| !is_nil(it.1));
    entries.sort_by_cached_key(|it| tables(it.1).is_some());
    let is_bare = |it: char| it.is_ascii_alphanumeric() || "-_".contains(it);
    let written = |name: &str| match key(name).as_str() {
        Some(it) if !it.is_empty() && it.chars().all(is_bare) => Ok(it.to_owned()),
        other => other.map(quoted).ok_or("a key is not a text"),
    };
    entries.into_iter().map(|it| Ok((written(it.0)?, it.1))).collect()
}

fn inline(value: &Value, out: &mut Text) -> Result<(), String> {
    let (brackets, members): (_, Vec<_>) = match value {
        Value::Nil | Value::Function(_) => return Err("a list contains nil".into()),
        Value::String(it) => return out.add(&quoted(it)),
        Value::Float(it) if it.fract() == 0.0 => return out.add(&format!("{it}.0")),
        Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Float(_) => {
            return out.add(&value.to_string().to_lowercase());
        }
        Value::List(items) => ("[]", items.iter().map(|it| (String::new(), it)).collect()),
        Value::Map(map) => {
            ("{}", members(map)?.into_iter().map(|it| (it.0 + " = ", it.1)).collect())
        }
    };
    out.add(&brackets[..1])?;
    for (n, (label, member)) in members.into_iter().enumerate() {
        out.add(if n == 0 { "" } else { ", " })?;
        out.add(&label).and_then(|()| inline(member, out))?;
    }
    out.add(&brackets[1..])
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\x7f', r"\u007f")
}
