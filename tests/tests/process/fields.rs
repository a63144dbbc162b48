//! No field of a stored row is accepted and dropped in silence: a read returns it, or the book lists it.

use std::collections::BTreeSet;
use std::fs;

use regex::Regex;
use serde_json::Value;
use tribune_tests::agent::{Agent, root};

/// The files with the names of the fields that requests can have.
const PARSERS: [&str; 5] = [
    "catalog/registration.rs",
    "catalog/definition.rs",
    "session.rs",
    "query/definition.rs",
    "acl/draft.rs",
];

/// The fields whose effect is no stored value of the same name. Other tests have each.
const INSTRUCTIONS: &str = "skipnodeupdate checks lockdelay expirationttl expirationtime bootstrapsecret \
    createindex modifyindex";

#[test]
#[ignore = "use .ci/run processes"]
fn each_field_of_a_row_is_read_back_or_listed_as_without_effect() {
    let mut agent = Agent::prepare(&[
        "-dev",
        &format!("-hcl=acl {{ enabled = true tokens {{ initial_management = {TOKEN:?} }} }}"),
    ]);
    agent.token = Some(TOKEN.to_owned());
    agent.spawn();
    agent.wait_until_ready();
    let page = fs::read_to_string(root().join("docs/differences.md")).unwrap().to_lowercase();
    let section = page.split("\n## ").find(|it| it.starts_with("fields without effect")).unwrap();
    let mut known: BTreeSet<_> = section.split('`').skip(1).step_by(2).map(str::to_owned).collect();
    known.extend(INSTRUCTIONS.split_whitespace().map(str::to_owned));

    let (mut sent_names, mut dropped) = (BTreeSet::new(), Vec::new());
    for sample in include_str!("testdata/fields.txt").split("\n\n").skip(1) {
        let (head, body) = sample.split_once('\n').unwrap();
        let [method, path, reads @ ..] = &head.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{head}")
        };
        let response = agent.call(method, path, body.as_bytes());
        assert_eq!(response.status, 200, "{head}: {}", response.text());
        let stored: Value = reads.iter().map(|it| agent.get(it).json()).collect();
        let (sent, stored) =
            (fields("", &serde_json::from_str(body).unwrap()), fields("", &stored));
        for field @ (name, value) in &sent {
            sent_names.insert(name.clone());
            if value.is_some() && !stored.contains(field) && !known.contains(name) {
                dropped.push(format!("{path}: {name} = {value:?}"));
            }
        }
    }
    assert_eq!(dropped, [""; 0]);
    let names = accepted_names();
    let untried: Vec<_> =
        names.iter().filter(|it| !sent_names.contains(*it) && !known.contains(*it)).collect();
    assert!(100 < names.len() && untried.is_empty(), "testdata/fields.txt lacks {untried:?}");
}

/// The name in lower case of each field at any depth, and its value unless that has fields itself.
fn fields(name: &str, value: &Value) -> BTreeSet<(String, Option<String>)> {
    match value {
        Value::Object(object) => {
            let inner = object.iter().flat_map(|(name, it)| fields(&name.to_lowercase(), it));
            inner.chain([(name.to_owned(), None)]).collect()
        }
        Value::Array(items) => items.iter().flat_map(|it| fields(name, it)).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            [(name.to_owned(), Some(value.to_string()))].into()
        }
    }
}

/// The texts in the patterns of each `match name`.
fn accepted_names() -> BTreeSet<String> {
    let arms =
        Regex::new(r#"(?ms)^( +)(?:\S[^\n]*)?match \(?name\b.*?\{\n(.*?)^ *(?:\(?_ =>)"#).unwrap();
    let (pattern, word) = (
        Regex::new(r#"(?m)^ *[|( ]*("[^=\n]*?)(?: if |=>|$)"#).unwrap(),
        Regex::new(r#""([a-z0-9]+)""#).unwrap(),
    );
    let mut names = BTreeSet::new();
    for file in PARSERS {
        let source = fs::read_to_string(root().join("core/api/src/v1").join(file)).unwrap();
        for block in arms.captures_iter(&source) {
            for arm in pattern.captures_iter(&block[2]) {
                names.extend(word.captures_iter(&arm[1]).map(|it| it[1].to_owned()));
            }
        }
    }
    names
}

const TOKEN: &str = "0e5c1c0a-0000-4000-8000-000000000001";
