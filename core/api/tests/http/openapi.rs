//! Compares the OpenAPI description with the router, and writes the book's HTTP reference from it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use regex::Regex;
use serde_json::Value;
use tribune_api::{endpoint, openapi};

#[test]
fn every_public_endpoint_is_described() {
    let document = openapi::document();
    for (number, (method, path)) in endpoint::all().enumerate() {
        let is_described = operations(&document)
            .any(|it| it.0 == method.name() && endpoint::number(method, it.1) == Some(number));
        let is_public = !path.starts_with("/ui/") && !path.starts_with("/v1/acl/internal/");
        assert_eq!(is_described, is_public, "{method:?} {path} in src/openapi/operations.txt");
    }
}

#[test]
fn every_parameter_that_an_endpoint_reads_is_described() {
    // Parameters that agents send to themselves, a misspelling, and three that are always refused.
    let private = ["later", "piece", "step", "seperator", "dry-run", "peer", "global"];
    let (document, source) = (openapi::document().to_string(), source(Path::new("src")));
    let read =
        Regex::new(r#"(?:ask|self)\s*\.(?:has|params?|filled|number|bytes)\("(.+?)"\)"#).unwrap();
    let names: BTreeSet<_> = read.captures_iter(&source).map(|it| it[1].to_owned()).collect();
    assert!(names.contains("recurse"), "the search finds no parameters");
    for name in names.iter().filter(|it| !private.contains(&it.as_str())) {
        assert!(document.contains(&format!(r#""name":"{name}","in":"query""#)), "{name}");
    }
}

#[test]
fn references_and_components_match() {
    let document = openapi::document();
    let text = document.to_string();
    let references = text.split("\"#/components/").skip(1).filter_map(|it| it.split('"').next());
    let defined = ["parameters", "responses", "schemas"].into_iter().flat_map(|section| {
        entries(&document["components"][section]).map(move |it| format!("{section}/{}", it.0))
    });
    assert_eq!(references.map(str::to_owned).collect::<BTreeSet<_>>(), defined.collect());
}

#[test]
fn the_reference_in_the_book_is_current() {
    tribune_golden::check("../../docs/reference/http.md", &page(&openapi::document()));
}

fn page(document: &Value) -> String {
    let components = &document["components"];
    let mut page =
        format!("# HTTP API\n\n{INTRODUCTION}\n\n{}\n", text(&document["info"]["description"]));
    page += "\n## Common parameters\n";
    page += &table("Parameter", entries(&components["parameters"]).map(|it| parameter(it.1)));
    page += "\n## Common errors\n";
    let responses = operations(document).flat_map(|it| entries(&it.2["responses"]));
    let errors =
        responses.filter_map(|it| Some(response((it.0, &components["responses"][target(it.1)?]))));
    page += &table("Status", errors.collect::<BTreeSet<_>>().into_iter());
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
        page += &table("Field", fields("", it).into_iter());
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
        + &table("Parameter", parameters.map(parameter))
        + &table("Status", responses.map(response))
}

/// The rows for the fields of an object, and for those of the unnamed objects in it.
fn fields(prefix: &str, object: &Value) -> Vec<String> {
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

fn parameter(it: &Value) -> String {
    row(text(&it["name"]), it["required"] == true, &kind(&it["schema"]), it)
}

fn response((status, it): (&String, &Value)) -> String {
    row(status, false, &content(it), it)
}

fn row(name: &str, is_required: bool, kind: &str, it: &Value) -> String {
    let required = if is_required { " (required)" } else { "" };
    format!("| `{name}`{required} | {kind} | {} |\n", text(&it["description"]))
}

fn table(title: &str, rows: impl Iterator<Item = String>) -> String {
    let rows: String = rows.collect();
    if rows.is_empty() {
        rows
    } else {
        format!("\n| {title} | Type | Meaning |\n|---|---|---|\n{rows}")
    }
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

/// The method, the path and the description of each operation.
fn operations(document: &Value) -> impl Iterator<Item = (String, &str, &Value)> {
    entries(&document["paths"]).flat_map(|(path, methods)| {
        entries(methods).map(|(method, it)| (method.to_uppercase(), path.as_str(), it))
    })
}

/// The name of the component that `it` refers to.
fn target(it: &Value) -> Option<&str> {
    it["$ref"].as_str()?.rsplit('/').next()
}

fn entries(it: &Value) -> impl Iterator<Item = (&String, &Value)> {
    it.as_object().into_iter().flatten()
}

fn items(it: &Value) -> impl Iterator<Item = &Value> {
    it.as_array().into_iter().flatten()
}

fn text(it: &Value) -> &str {
    it.as_str().unwrap_or_default()
}

/// The code below `path`, without tests and the web interface.
#[allow(clippy::disallowed_methods, reason = "the test reads the sources")]
fn source(path: &Path) -> String {
    match fs::read_dir(path) {
        _ if path.ends_with("ui") || path.ends_with("tests.rs") => String::new(),
        Ok(entries) => entries.map(|it| source(&it.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}

const INTRODUCTION: &str = "\
A test writes this page from the [OpenAPI description](../openapi.md). Send a token in the header
`X-Consul-Token` or as a bearer token; another page has [the permissions of each endpoint](../permissions.md).";
