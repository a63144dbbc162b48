//! Prints the objects of access control like the original does.

use serde_json::Value;
use tribune_base::json;
use tribune_base::json::items;

use super::kind::{Field, GRANT_LISTS, Kind, POLICY, ROLE, Show};
use crate::cli::format::{Format, indented};
use crate::cli::terminal::{Failure, Terminal};

/// Prints `value` as JSON, or else the text for people.
pub(super) fn either(format: &Format, terminal: &mut Terminal<'_>, value: &Value, pretty: &str) {
    if format.is_json() {
        terminal.line(indented(value, b"    "));
    } else if !pretty.is_empty() {
        terminal.line(pretty);
    }
}

/// Prints the secret of a new token.
pub(super) fn secret(token: &Value, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
    let secret = token["SecretID"].as_str().filter(|it| !it.is_empty());
    terminal.line(secret.ok_or_else(|| Failure::new("The response has no secret"))?);
    Ok(())
}

pub(super) fn object(kind: &Kind, value: &Value, meta: bool) -> String {
    let mut out = fields(value, kind.fields, meta) + &grants(value);
    if let Some(rules) = value["Rules"].as_str() {
        out += &format!("Rules:\n{rules}");
    }
    if let Some(config) = value.get("Config") {
        out += &format!("Config:\n{config:#}");
    }
    for (label, kind) in [("Expanded Roles", &ROLE), ("Expanded Policies", &POLICY)] {
        out += &section(value, label, &|it| object(kind, it, meta));
    }
    out
}

pub(super) fn list(kind: &Kind, all: &Value, meta: bool) -> String {
    let Some(heading) = kind.heading else {
        return items(all).iter().map(|it| object(kind, it, meta)).collect::<Vec<_>>().join("\n");
    };
    let is_listed = |it: &&Field| ![heading, "MaxTokenTTL", "TokenLocality"].contains(&it.0);
    let listed: Vec<_> = kind.fields.iter().filter(is_listed).copied().collect();
    let entry = |it: &Value| {
        format!("{}:\n{}", text(&it[heading]), indent(&(fields(it, &listed, meta) + &grants(it))))
    };
    items(all).iter().map(entry).collect()
}

/// Returns a line for each field, with the values in one column.
pub(super) fn fields(value: &Value, fields: &[Field], meta: bool) -> String {
    // The original leaves one more space after the labels of tokens.
    let width = |it: &Field| it.0.len() + if it.0.ends_with(" Time") { 3 } else { 2 };
    let width = fields.iter().map(width).max().unwrap_or_default();
    let line = |&(label, show): &Field| {
        let mut text = text(&value[label.replace(' ', "")]);
        if label.ends_with(" Time") {
            text = text.replace('T', " ").replace('Z', " +0000 UTC");
        } else if label == "Hash" {
            let bytes = json::base64_decode(&text).unwrap_or_default();
            text = data_encoding::HEXLOWER.encode(&bytes);
        }
        let is_shown = match show {
            Show::Always => true,
            Show::IfSet => !text.is_empty(),
            Show::Meta => meta,
        };
        is_shown.then(|| format!("{:width$}{text}\n", format!("{label}:")))
    };
    fields.iter().filter_map(line).collect()
}

pub(super) fn grants(value: &Value) -> String {
    GRANT_LISTS.map(|label| section(value, label, &grant)).concat()
}

fn grant(item: &Value) -> String {
    let datacenters = text(&item["Datacenters"]);
    let datacenters = if datacenters.is_empty() { "all" } else { &datacenters };
    if let Some(name) = item["ServiceName"].as_str() {
        format!("{name} (Datacenters: {datacenters})")
    } else if let Some(name) = item["NodeName"].as_str() {
        format!("{name} (Datacenter: {})", text(&item["Datacenter"]))
    } else if let Some(name) = item["TemplateName"].as_str() {
        let variables = indent(&text(&item["TemplateVariables"]).replacen("name:", "Name:", 1));
        format!("{name}\n{variables}   Datacenters: {datacenters}")
    } else {
        format!("{} - {}", text(&item["ID"]), text(&item["Name"]))
    }
}

/// Returns the elements of a list below its label, or nothing if there are none.
fn section(value: &Value, label: &str, show: &dyn Fn(&Value) -> String) -> String {
    let lines: String =
        items(&value[label.replace(' ', "")]).iter().map(|it| indent(&show(it))).collect();
    if lines.is_empty() { lines } else { format!("{label}:\n{lines}") }
}

fn indent(lines: &str) -> String {
    lines.lines().map(|it| format!("   {it}\n")).collect()
}

/// Returns a value without the punctuation of JSON.
pub(super) fn text(value: &Value) -> String {
    let parts = match value {
        Value::Null => Vec::new(),
        Value::String(text) => vec![crate::text::one_line(text)],
        Value::Bool(_) | Value::Number(_) => vec![value.to_string()],
        Value::Array(all) => all.iter().map(text).collect(),
        Value::Object(all) => {
            all.iter().map(|(name, it)| format!("{name}: {}", text(it))).collect()
        }
    };
    parts.join(", ")
}
