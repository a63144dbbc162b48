//! Writes two pages of the book from the OpenAPI description.

use std::collections::BTreeSet;

use regex::Regex;
use serde_json::Value;
use tribune_api::openapi;
use tribune_golden::{check_page, table};

use crate::openapi::{entries, items, operations, target, text};

const SOURCE: &str = "core/api/src/v1/openapi and core/api/tests/http/reference.rs";

#[test]
fn the_page_of_the_http_api_is_current() {
    check_page("http.md", SOURCE, &http_page(&openapi::document()));
}

#[test]
fn the_page_of_the_definitions_is_current() {
    check_page("definitions.md", SOURCE, &definitions_page(&openapi::document()));
}

fn definitions_page(document: &Value) -> String {
    let mut page = DEFINITIONS_INTRODUCTION.to_owned();
    for name in DEFINITIONS {
        let object = &document["components"]["schemas"][name];
        page += &format!("\n## {name}\n\n{}\n", text(&object["description"]));
        let rows = entries(&object["properties"]).map(|(field, it)| {
            let names = format!("`{}`<br>`{field}`", snake_case(field));
            [names, kind(it), text(&it["description"]).to_owned()]
        });
        page += &table(["In a file, in a request", "Type", "Meaning"], rows);
    }
    page.replace("(#proxy)", "(http.md#proxy)").replace("(#connect)", "(http.md#connect)")
}

/// Turns `TCPUseTLS` into `tcp_use_tls`.
fn snake_case(name: &str) -> String {
    let boundary = Regex::new("([a-z])([A-Z])|([A-Z])([A-Z][a-z])").unwrap();
    boundary.replace_all(name, "${1}${3}_${2}${4}").to_lowercase()
}

fn http_page(document: &Value) -> String {
    let components = &document["components"];
    let mut page = HTTP_INTRODUCTION.to_owned();
    page += "\n## Common parameters\n";
    page += &table(
        ["Parameter", "Type", "Meaning"],
        entries(&components["parameters"]).map(|it| parameter(it.1)),
    );
    page += "\n## Common errors\n";
    let responses = operations(document).flat_map(|it| entries(&it.2["responses"]));
    let errors =
        responses.filter_map(|it| Some(response((it.0, &components["responses"][target(it.1)?]))));
    page += &table(["Status", "Type", "Meaning"], errors.collect::<BTreeSet<_>>());
    let mut tags = BTreeSet::new();
    for (method, path, it) in operations(document) {
        if tags.insert(text(&it["tags"][0])) {
            page += &format!("\n## /v1/{}\n", text(&it["tags"][0]));
        }
        page += &format!("\n### `{method} {path}`\n\n{}", operation(it));
    }
    page += "\n## Objects\n";
    for (name, it) in entries(&components["schemas"]) {
        page += &format!("\n### {name}\n\n{}\n", text(&it["description"]));
        if it["oneOf"].is_array() {
            page += &format!("It is {}.\n", kind(it));
        }
        page += &table(["Field", "Type", "Meaning"], fields("", it));
    }
    page
}

fn operation(it: &Value) -> String {
    let mut section = format!("{}\n", text(&it["summary"]));
    if let Some(body) = it.get("requestBody") {
        let optional = if body["required"] == true { "" } else { " (optional)" };
        section += &format!("Body: {}{optional}.\n", content(body));
    }
    let common: Vec<_> = items(&it["parameters"]).filter_map(target).collect();
    if !common.is_empty() {
        section += &format!("Common parameters: `{}`.\n", common.join("`, `"));
    }
    let headers: Vec<_> = entries(&it["responses"]["200"]["headers"]).map(|it| &**it.0).collect();
    if !headers.is_empty() {
        section += &format!("Response headers: `{}`.\n", headers.join("`, `"));
    }
    let parameters = items(&it["parameters"]).filter(|it| target(it).is_none());
    let responses = entries(&it["responses"]).filter(|it| target(it.1).is_none());
    section
        + &table(["Parameter", "Type", "Meaning"], parameters.map(parameter))
        + &table(["Status", "Type", "Meaning"], responses.map(response))
}

/// The rows for the fields of an object, and for those of the unnamed objects in it.
fn fields(prefix: &str, object: &Value) -> Vec<[String; 3]> {
    let mut rows = Vec::new();
    for (name, it) in entries(&object["properties"]) {
        let is_required = items(&object["required"]).any(|it| it == name);
        rows.push(row(&format!("{prefix}{name}"), is_required, &kind(it), it));
        for (step, inner) in [("", it), ("[]", &it["items"]), (".*", &it["additionalProperties"])] {
            rows.extend(fields(&format!("{prefix}{name}{step}."), inner));
        }
    }
    rows
}

fn parameter(it: &Value) -> [String; 3] {
    row(text(&it["name"]), it["required"] == true, &kind(&it["schema"]), it)
}

fn response((status, it): (&String, &Value)) -> [String; 3] {
    row(status, false, &content(it), it)
}

fn row(name: &str, is_required: bool, kind: &str, it: &Value) -> [String; 3] {
    let required = if is_required { " (required)" } else { "" };
    [format!("`{name}`{required}"), kind.to_owned(), text(&it["description"]).to_owned()]
}

fn content(it: &Value) -> String {
    let kinds = entries(&it["content"]).map(|(media, it)| match media.as_str() {
        "application/json" => kind(&it["schema"]),
        _ => format!("`{media}`"),
    });
    either(kinds).unwrap_or_else(|| "empty".to_owned())
}

fn kind(it: &Value) -> String {
    let variants =
        ["allOf", "anyOf", "oneOf"].into_iter().flat_map(|key| items(&it[key])).map(kind);
    let values = items(&it["enum"]).map(|it| format!("`{it}`").replace('"', ""));
    let name = either(variants.chain(values))
        .or_else(|| target(it).map(|name| format!("[{name}](#{})", name.to_lowercase())))
        .or_else(|| it.get("items").map(|it| format!("list of {}", kind(it))))
        .or_else(|| it.get("additionalProperties").map(|it| format!("map of {}", kind(it))))
        .or_else(|| it.get("pattern").map(|_| "duration".to_owned()))
        .or_else(|| it["format"].as_str().map(|it| it.replace("byte", "Base64")))
        .unwrap_or_else(|| it["type"].as_str().unwrap_or("any").to_owned());
    if it["nullable"] == true { name + ", or null" } else { name }
}

fn either(names: impl Iterator<Item = String>) -> Option<String> {
    names.reduce(|all, it| format!("{all} or {it}"))
}

const HTTP_INTRODUCTION: &str = "\
# HTTP endpoints

This page lists all endpoints, and then [the objects](#objects) in their requests and answers. Begin with
[Using the HTTP API](../api.md). Other pages have [the filter language](../filters.md) and
[the permissions of each endpoint](../permissions.md).
";

const DEFINITIONS: [&str; 6] = [
    "ServiceDefinition",
    "CheckDefinition",
    "Weights",
    "ServicePort",
    "ServiceAddress",
    "Locality",
];

const DEFINITIONS_INTRODUCTION: &str = r#"# Service and check definitions

A definition tells an agent about [a service](../discovery.md) or [a health check](../checks.md) on its machine. Put it
into the agent's configuration, give its file to `tribune services register`, or send it as JSON to
`PUT /v1/agent/service/register` or `PUT /v1/agent/check/register`.

```hcl
service {
  name = "web"
  id   = "web-1"
  port = 8080
  tags = ["v2"]
  meta { team = "shop" }
  weights { passing = 10, warning = 1 }

  check {
    http     = "http://localhost:8080/health"
    header   = { Accept = ["application/json"] }
    interval = "10s"
    timeout  = "2s"

    failures_before_critical          = 3
    deregister_critical_service_after = "1h"
  }
}

# A check outside of a service belongs to the node. Only the agent's configuration can have one.
check {
  name     = "gateway"
  tcp      = "10.0.0.1:443"
  interval = "30s"
}
```

A request has the content of the block, such as `{ "Name": "web", "Port": 8080 }`. Case and underscores do not matter in
the names of fields, and an unknown field is an error. A duration is a text with a unit, such as `"500ms"`, `"10s"` or `"1h30m"`.
"#;
