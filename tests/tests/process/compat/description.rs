//! Checks requests and answers against the OpenAPI description that an agent serves.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tribune_tests::agent::Agent;

use super::normal;
use super::recorder::split;
use super::vector::Vector;

pub(super) struct Description {
    document: Value,
    /// The ids of the operations that have answered with the status 200.
    succeeded: BTreeSet<String>,
    problems: Vec<String>,
}

impl Description {
    pub(super) fn fetch() -> Self {
        Self::new(serde_json::from_slice(&Agent::dev().get("/v1/openapi").body).unwrap())
    }

    const fn new(document: Value) -> Self {
        Self { document, succeeded: BTreeSet::new(), problems: Vec::new() }
    }

    /// Checks the answer of a vector, if that is an HTTP response.
    pub(super) fn check_vector(&mut self, vector: &Vector) {
        let request = vector.steps.iter().rfind(|it| it.starts_with(char::is_uppercase));
        let answer = vector.answer.as_ref().filter(|it| it.starts_with(char::is_numeric));
        if let Some((request, answer)) = request.zip(answer) {
            self.check(request, answer);
        }
    }

    pub(super) fn check(&mut self, request: &str, answer: &str) {
        match self.conforms(request, answer) {
            Ok(id) => self.succeeded.extend(id),
            Err(problem) => self.problems.push(format!("OpenAPI: {request:.200}: {problem}")),
        }
    }

    pub(super) fn problems(mut self) -> Vec<String> {
        let operations = entries(&self.document["paths"]).flat_map(|it| entries(it.1));
        for id in operations.filter_map(|it| it.1["operationId"].as_str()) {
            if !self.succeeded.contains(id) && !UNTRIED.contains(&id) {
                self.problems.push(format!("OpenAPI: {id} never succeeds; add it to tour.txt"));
            }
        }
        self.problems
    }

    /// Returns the id of the operation if that has succeeded.
    fn conforms(&self, request: &str, answer: &str) -> Result<Option<String>, String> {
        let ([method, target, body], status) = (split(request), &answer[..3]);
        let Some(operation) = self.operation(method, target) else {
            let is_unrouted = method == "OPTIONS" || ["301", "404", "405", "501"].contains(&status);
            return if is_unrouted { Ok(None) } else { Err("no operation".to_owned()) };
        };
        let response =
            operation["responses"].get(status).ok_or_else(|| format!("status {status}"))?;
        if let Some(media) = answer.lines().find_map(|it| it.strip_prefix("content-type: ")) {
            let content = self.resolve(response)["content"].get(media.split(';').next().unwrap());
            let schema = &content.ok_or_else(|| format!("{status} with {media}"))?["schema"];
            normal::json(answer).map_or(Ok(()), |it| self.validate(&it, schema))?;
        }
        if status != "200" {
            return Ok(None);
        }
        if let Some(content) = operation["requestBody"]["content"].get("application/json")
            && let Ok(json) = serde_json::from_str(body)
            && !TOLERATED.contains(&body)
        {
            self.validate(&json, &content["schema"]).map_err(|it| format!("request: {it}"))?;
        }
        Ok(operation["operationId"].as_str().map(str::to_owned))
    }

    /// Of the operations that match, the one with the most segments that are not parameters.
    fn operation(&self, method: &str, target: &str) -> Option<&Value> {
        let path = target.split('?').next()?;
        let matching = entries(&self.document["paths"]).filter(|(template, _)| {
            let has_slashes = template.ends_with("{key}") || template.ends_with("{folder}");
            let count = if has_slashes { template.split('/').count() } else { usize::MAX };
            let mut parts = path.splitn(count, '/');
            let fits =
                |it: &str| parts.next().is_some_and(|part| part == it || it.starts_with('{'));
            template.split('/').all(fits) && parts.next().is_none()
        });
        matching.min_by_key(|it| it.0.matches('{').count())?.1.get(method.to_lowercase())
    }

    /// Unlike JSON Schema, this refuses fields that the schema does not name.
    fn validate(&self, value: &Value, schema: &Value) -> Result<(), String> {
        let schema = self.resolve(schema);
        if value.is_null() && schema["nullable"] == true {
            return Ok(());
        }
        if let Some(variants) =
            ["allOf", "anyOf", "oneOf"].iter().find_map(|it| schema[it].as_array())
        {
            return variants.iter().map(|it| self.validate(value, it)).reduce(Result::or).unwrap();
        }
        let is_right = match (schema["type"].as_str().unwrap_or("any"), value) {
            ("array", Value::Array(items)) => {
                return items.iter().try_for_each(|it| self.validate(it, &schema["items"]));
            }
            ("object", Value::Object(_)) => return self.validate_fields(value, schema),
            ("integer", Value::Number(it)) => !it.is_f64(),
            ("any", _) | ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => true,
            ("string", Value::String(_)) => {
                schema["enum"].as_array().is_none_or(|it| it.contains(value))
            }
            _ => false,
        };
        if is_right { Ok(()) } else { Err(format!("{value} is not {schema}")) }
    }

    fn validate_fields(&self, object: &Value, schema: &Value) -> Result<(), String> {
        let mut required =
            schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
        if let Some(name) = required.find(|it| object.get(it).is_none()) {
            return Err(format!("{name} is missing"));
        }
        entries(object).try_for_each(|(name, value)| {
            match schema["properties"].get(name).or_else(|| schema.get("additionalProperties")) {
                Some(field) => self.validate(value, field).map_err(|it| format!("{name}: {it}")),
                None if schema["properties"].is_null() => Ok(()),
                None => Err(format!("{name} is not described")),
            }
        })
    }

    fn resolve<'a>(&'a self, it: &'a Value) -> &'a Value {
        it["$ref"].as_str().map_or(it, |name| self.document.pointer(&name[1..]).unwrap())
    }
}

/// For an operation that the tour cannot reach: its JSON response matches the description.
pub(crate) fn assert_described(agent: &Agent, request: &str, body: &str) {
    let answer = format!("200\ncontent-type: application/json\njson {body}");
    Description::new(agent.get("/v1/openapi").json()).conforms(request, &answer).unwrap();
}

fn entries(it: &Value) -> impl Iterator<Item = (&String, &Value)> {
    it.as_object().into_iter().flatten()
}

/// Endless responses, and operations that need more agents, an issuer of credentials or a binary body.
const UNTRIED: &[&str] = &[
    "abandonCluster",
    "beginOidcLogin",
    "evictNode",
    "finishOidcLogin",
    "followLog",
    "followMetrics",
    "forceLeave",
    "login",
    "logout",
    "repeatLostAclRow",
    "repeatLostMember",
    "removePeer",
    "transferLeader",
    "transferLeaderWithPut",
];

/// Wrong bodies that vectors send because Consul accepts them.
const TOLERATED: &[&str] = &[
    "null",
    r#"{"NodeChecks":["serfHealth"],"Bogus":1}"#,
    r#"[{"KV":{"Verb":"set","Key":"a/b","Value":[104,105]}}]"#,
];

#[test]
fn a_missing_an_unknown_or_a_mistyped_field_does_not_match_its_schema() {
    let schema = json!({ "type": "object", "required": ["A"], "properties": { "A": { "type": "integer" } } });
    let matches =
        |it: &str| Description::new(Value::Null).validate(&it.parse().unwrap(), &schema).is_ok();
    assert!(matches(r#"{"A":1}"#));
    for wrong in ["{}", "[]", r#"{"A":1,"B":1}"#, r#"{"A":1.5}"#, r#"{"A":null}"#] {
        assert!(!matches(wrong), "{wrong}");
    }
}
