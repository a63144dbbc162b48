//! `/v1/openapi`: the OpenAPI description of the HTTP API.
//!
//! Each endpoint has one or more operations in `openapi/operations.txt`, and tests fail if the two lists differ.
//! That file and those beside it begin with their format. As text, they cost no compile time.

mod schema;

use std::sync::LazyLock;

use serde_json::{Map, Value, json};

use crate::endpoint::{self, Endpoint};
use crate::plan::Plan;
use crate::v1::flags;
use crate::wire::http::Method::Get;
use crate::wire::json::{Json, Raw};

pub(crate) const ENDPOINTS: &[Endpoint] = &[Get.at("/v1/openapi", |ask| {
    static TEXT: LazyLock<String> = LazyLock::new(|| document().to_string());
    Ok(Plan::Answer(Json::of(&Raw(&*TEXT)).response(ask.pretty())))
})];

/// The description, in OpenAPI 3.0.
pub fn document() -> Value {
    let mut paths = json!({});
    for stanza in stanzas(OPERATIONS) {
        let [verb, path, id] = words(stanza[0]);
        let method = endpoint::all().map(|it| it.0).find(|it| it.name() == verb);
        let number = method.and_then(|it| endpoint::number(it, path));
        assert!(number.is_some(), "{verb} {path} is not an endpoint");
        paths[path][verb.to_lowercase()] = operation(path, id, &stanza[1..]);
    }
    let groups = PARAMETERS.lines().filter(|it| it.starts_with('@'));
    let shared = groups.flat_map(|it| it.split(' ').skip(1));
    let errors = ERRORS.iter().map(|it| (it.1, response(&format!("text: {}", it.2))));
    json!({
        "openapi": "3.0.3",
        "info": { "title": "Tribune", "version": env!("CARGO_PKG_VERSION"), "description": ABOUT },
        "servers": [{ "url": "/" }],
        "security": [{}, { "token": [] }, { "bearer": [] }],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": { "type": "apiKey", "in": "header", "name": "X-Consul-Token" },
                "bearer": { "type": "http", "scheme": "bearer" },
            },
            "parameters": shared.map(|it| (it, parameter(it))).collect::<Value>(),
            "responses": errors.collect::<Value>(),
            "schemas": schema::all(),
        },
    })
}

fn operation(path: &str, id: &str, lines: &[&str]) -> Value {
    let tag =
        if path.starts_with(flags::PROTOCOL) { Some("flags") } else { path.split('/').nth(2) };
    let mut it = json!({ "operationId": id, "tags": [tag], "summary": lines[0] });
    let mut parameters: Vec<_> =
        path.split('/').filter(|it| it.starts_with('{')).map(parameter).collect();
    let (mut responses, mut errors, mut headers) = (Map::new(), Vec::new(), Vec::new());
    if !parameters.is_empty() {
        errors.extend(["301", "404"]);
    }
    if endpoint::Route::of(Get, path).needs_acl {
        errors.push("401");
    }
    for line in &lines[1..] {
        match words(line) {
            ["query", names] => parameters.extend(names.split(' ').flat_map(query)),
            [word @ ("body" | "body?"), kind] => {
                it["requestBody"] = json!({ "required": word == "body", "content": content(kind) });
                errors.extend(["408", "413"]);
            }
            ["headers", names] => headers.extend(names.split(' ')),
            ["errors", statuses] => errors.extend(statuses.split(' ')),
            [status, rest] => _ = responses.insert(status.to_owned(), response(rest)),
        }
    }
    if parameters.contains(&reference("parameters", "stale")) {
        headers.extend(["X-Consul-Index", "X-Consul-KnownLeader", "X-Consul-LastContact"]);
    }
    for name in headers {
        responses["200"]["headers"][name] = described(name);
    }
    errors.extend(["400", "403", "429", "500", "503"]);
    for (status, name, _) in ERRORS.iter().filter(|it| errors.contains(&it.0)) {
        responses.entry(*status).or_insert_with(|| reference("responses", name));
    }
    responses.sort_keys();
    (it["parameters"], it["responses"]) = (parameters.into(), responses.into());
    it
}

/// One parameter, or references to those of a group.
fn query(key: &str) -> Vec<Value> {
    if !key.starts_with('@') {
        return vec![parameter(key)];
    }
    definition(key).split(' ').map(|it| reference("parameters", it)).collect()
}

fn parameter(key: &str) -> Value {
    let is_in_path = key.starts_with('{');
    let mut it = described(key.trim_end_matches('!'));
    it["name"] = key.trim_matches(['{', '}', '!']).split('.').next().into();
    it["in"] = if is_in_path { "path" } else { "query" }.into();
    it["required"] = (is_in_path || key.ends_with('!')).into();
    it
}

/// The type and the meaning of a parameter or a header.
fn described(key: &str) -> Value {
    let [kind, description] = words(definition(key));
    json!({ "description": description, "schema": schema::of(kind) })
}

fn definition(key: &str) -> &'static str {
    let found = PARAMETERS.lines().find_map(|it| it.strip_prefix(key)?.strip_prefix(' '));
    found.unwrap_or_else(|| panic!("parameters.txt lacks {key}"))
}

fn response(line: &str) -> Value {
    let (kinds, description) = line.split_once(": ").unwrap_or((line, "Success."));
    let mut it = json!({ "description": description });
    if kinds != "empty" {
        it["content"] = content(kinds);
    }
    it
}

fn content(kinds: &str) -> Value {
    let media = kinds.split(' ').map(|kind| match kind {
        "text" => ("text/plain", "string"),
        "events" => ("text/event-stream", "string"),
        "bytes" => ("application/octet-stream", "binary"),
        "archive" => ("application/x-gzip", "binary"),
        _ => ("application/json", kind),
    });
    media.map(|(name, kind)| (name, json!({ "schema": schema::of(kind) }))).collect()
}

fn reference(section: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{section}/{name}") })
}

/// The lines of each paragraph that is not a comment.
fn stanzas(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.split("\n\n").filter(|it| !it.starts_with('#')).map(|it| it.lines().collect())
}

/// The first words of a line, and its remainder.
fn words<const N: usize>(line: &str) -> [&str; N] {
    let mut words = line.trim_start().splitn(N, ' ');
    std::array::from_fn(|_| words.next().unwrap_or_default())
}

const OPERATIONS: &str = include_str!("openapi/operations.txt");
const PARAMETERS: &str = include_str!("openapi/parameters.txt");

const ABOUT: &str = "The HTTP API of a Tribune agent. Names of fields in requests ignore case. A parameter \
    whose only value is `true` counts by its presence, so leave it out to turn it off.";

/// The responses that many operations have.
const ERRORS: &[(&str, &str, &str)] = &[
    ("301", "Moved", "The path has an empty segment, `.` or `..`. Follow the header `Location`."),
    ("400", "Invalid", "The request is invalid. Nothing has changed."),
    ("401", "Disabled", "The agent's configuration turns this feature off."),
    ("403", "Denied", "The token is unknown or lacks a permission, or the endpoint is blocked."),
    ("404", "NotFound", "The object does not exist."),
    ("408", "TooSlow", "The body arrives too slowly."),
    ("410", "Forgotten", "The server does not remember that far back."),
    ("413", "TooLarge", "The body exceeds a limit."),
    ("429", "Limited", "The request exceeds a rate limit. Try again later."),
    ("500", "Failed", "No leader or datacenter is reachable, or the state forbids the request."),
    ("501", "Unsupported", "The request needs a feature that only Consul has."),
    ("503", "Unavailable", "The agent is stopping, overloaded or out of disk space."),
];
