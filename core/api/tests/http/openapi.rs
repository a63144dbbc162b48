//! Compares the OpenAPI description with the router and with the decoder of definitions.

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
fn every_field_has_a_meaning_or_its_object_says_that_it_is_only_stored() {
    let document = openapi::document();
    for (name, object) in entries(&document["components"]["schemas"]) {
        let description = text(&object["description"]);
        if description.ends_with("only stored.") {
            continue;
        }
        for (field, it) in entries(&object["properties"]) {
            assert!(text(&it["description"]).ends_with('.'), "{name}.{field} has no meaning");
        }
    }
}

#[test]
fn every_field_that_a_definition_accepts_is_described() {
    // Other names for `Args` and for the only namespace, and a field of the agent's own files.
    let private = ["scriptargs", "namespace", "partition", "issidecar"];
    let document = openapi::document();
    let schemas = &document["components"]["schemas"];
    let arm = Regex::new(r#"(?m)^ +((?:"\w+"(?: \| )?)+) (?:if .*)?=>"#).unwrap();
    let cases = [
        ("definition.rs", &["ServiceDefinition", "ServiceAddress", "Weights"][..]),
        ("definition/check.rs", &["CheckDefinition"]),
    ];
    for (file, objects) in cases {
        let code = source(&Path::new("../local/src").join(file));
        let arms: Vec<_> = arm.captures_iter(&code).map(|it| it[1].replace('"', "")).collect();
        let accepted = arms.iter().flat_map(|it| it.split(" | "));
        let accepted: BTreeSet<_> =
            accepted.filter(|it| !private.contains(it)).map(str::to_owned).collect();
        let described = objects.iter().flat_map(|it| entries(&schemas[it]["properties"]));
        assert_eq!(accepted, described.map(|it| it.0.to_lowercase()).collect(), "{file}");
    }
}

/// The method, the path and the description of each operation.
pub(crate) fn operations(document: &Value) -> impl Iterator<Item = (String, &str, &Value)> {
    entries(&document["paths"]).flat_map(|(path, methods)| {
        entries(methods).map(|(method, it)| (method.to_uppercase(), path.as_str(), it))
    })
}

/// The name of the component that `it` refers to.
pub(crate) fn target(it: &Value) -> Option<&str> {
    it["$ref"].as_str()?.rsplit('/').next()
}

pub(crate) fn entries(it: &Value) -> impl Iterator<Item = (&String, &Value)> {
    it.as_object().into_iter().flatten()
}

pub(crate) fn items(it: &Value) -> impl Iterator<Item = &Value> {
    it.as_array().into_iter().flatten()
}

pub(crate) fn text(it: &Value) -> &str {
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
