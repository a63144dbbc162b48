//! No field of a stored row is accepted and dropped in silence: a read returns it, or the book lists it. And each
//! one has a limit.

use std::collections::BTreeSet;
use std::fs;

use regex::Regex;
use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually, root};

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
    let agent = start();
    let page = fs::read_to_string(root().join("docs/differences.md")).unwrap().to_lowercase();
    let section = page.split("\n## ").find(|it| it.starts_with("fields without effect")).unwrap();
    let mut known: BTreeSet<_> = section.split('`').skip(1).step_by(2).map(str::to_owned).collect();
    known.extend(INSTRUCTIONS.split_whitespace().map(str::to_owned));

    let (mut sent_names, mut dropped) = (BTreeSet::new(), Vec::new());
    for Sample { method, path, reads, body } in samples(FIELDS) {
        let response = agent.call(method, path, body.as_bytes());
        assert_eq!(response.status, 200, "{path}: {}", response.text());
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

#[test]
#[ignore = "use .ci/run processes"]
fn no_field_stores_a_text_of_any_length() {
    let (agent, long, mut unlimited) = (start(), "x".repeat(600_000), Vec::new());
    for Sample { method, path, reads, body } in samples(FIELDS).chain(samples(FURTHER_ROWS)) {
        let sample: Value = serde_json::from_str(body).unwrap();
        for pointer in text_pointers(&sample, "") {
            let mut changed = sample.clone();
            *changed.pointer_mut(&pointer).unwrap() = long.as_str().into();
            let response = agent.call(method, path, changed.to_string().as_bytes());
            if response.status == 200 && reads.iter().any(|it| agent.get(it).text().contains(&long))
            {
                unlimited.push(format!("{path}: {pointer}"));
            }
        }
        // Later samples refer to this row. If the agent ignores a field, the row may exist already.
        agent.call(method, path, body.as_bytes());
        assert!(reads.iter().all(|it| 9 < agent.get(it).body.len()), "{path}");
    }
    assert_eq!(unlimited, [""; 0]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn zones_sockets_ports_and_entries_have_the_limit_of_a_name() {
    let agent = start();
    let port = |name: &str| json!({ "Name": name, "Port": 1, "Default": name == "0" });
    for (len, ports, status) in [(1_024, 256, 200), (1_025, 257, 413)] {
        let name = "x".repeat(len);
        let many: Vec<_> = (0..ports).map(|it| port(&it.to_string())).collect();
        let fields = [
            ("Locality", json!({ "Region": "r", "Zone": name })),
            ("SocketPath", json!(name)),
            ("Ports", json!([port("0"), port(&name)])),
            ("Ports", json!(many)),
        ];
        for (field, value) in fields {
            let own = json!({ "Name": "web", field: value });
            let other = json!({ "Node": "far", "Address": "a", "Service": { "Service": "web", field: value } });
            for (path, body) in
                [("/v1/agent/service/register", own), ("/v1/catalog/register", other)]
            {
                let response = agent.put(path, body.to_string());
                assert_eq!(response.status, status, "{path} {field}: {:.200}", response.text());
            }
        }
        let entry = json!({ "Kind": "service-defaults", "Name": name });
        assert_eq!(agent.put("/v1/config", entry.to_string()).status, status);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_long_output_is_cut_and_its_status_counts() {
    let agent = start();
    let output = "ü".repeat(200_000);
    let check = |status| json!({ "Node": "far", "Name": "up", "Status": status, "Output": output });
    let registration = json!({ "Node": "far", "Address": "a", "Check": check("warning") });
    let transaction = json!([{ "Check": { "Verb": "set", "Check": check("critical") } }]);
    for (path, body, status) in
        [("/v1/catalog/register", registration, "warning"), ("/v1/txn", transaction, "critical")]
    {
        assert_eq!(agent.put(path, body.to_string()).status, 200, "{path}");
        let stored = &agent.get("/v1/health/node/far").json()[0];
        let output = stored["Output"].as_str().unwrap();
        assert_eq!(stored["Status"], status);
        assert!(output.len() <= 256 << 10 && output.ends_with("of 400000 bytes)"), "{path}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn rows_from_before_a_limit_load_and_are_synced() {
    let mut agent = Agent::prepare(&["-server", "-bootstrap", "-bind=127.0.0.1"]);
    agent.add_argument("-hcl=limits { name_max_size = 100000 }");
    agent.spawn();
    agent.wait_until_ready();
    let (tags, zone) = (json!(["x".repeat(600_000)]), json!({ "Zone": "x".repeat(9_000) }));
    let service = json!({ "Name": "own", "Tags": tags, "Locality": zone });
    assert_eq!(agent.put("/v1/agent/service/register", service.to_string()).status, 200);
    let external = |status: &str| {
        let service = json!({ "Service": "far", "Tags": tags, "Locality": zone });
        let check = json!({ "Name": "up", "ServiceID": "far", "Status": status });
        json!({ "Node": "far", "Address": "a", "Service": service, "Check": check }).to_string()
    };
    assert_eq!(agent.put("/v1/catalog/register", external("passing")).status, 200);
    agent.put("/v1/catalog/deregister", r#"{"Node":"n1","ServiceID":"own"}"#);
    agent.kill();
    agent.arguments.pop();
    agent.spawn();
    agent.wait_until_ready();
    eventually("the service is synced", || {
        600_000 < agent.get("/v1/catalog/service/own").body.len()
    });
    assert_eq!(agent.put("/v1/catalog/register", external("critical")).status, 200);
}

fn start() -> Agent {
    let mut agent = Agent::prepare(&[
        "-dev",
        &format!("-hcl=acl {{ enabled = true tokens {{ initial_management = {TOKEN:?} }} }}"),
    ]);
    agent.token = Some(TOKEN.to_owned());
    agent.spawn();
    agent.wait_until_ready();
    agent
}

/// A request that writes a row, and the paths that show it.
struct Sample<'a> {
    method: &'a str,
    path: &'a str,
    reads: Vec<&'a str>,
    body: &'a str,
}

fn samples(text: &str) -> impl Iterator<Item = Sample<'_>> {
    text.split("\n\n").skip(1).map(|sample| {
        let (head, body) = sample.split_once('\n').unwrap();
        let mut words = head.split(' ');
        let (method, path) = (words.next().unwrap(), words.next().unwrap());
        Sample { method, path, reads: words.collect(), body }
    })
}

/// The JSON pointer of each text below `at`.
fn text_pointers(value: &Value, at: &str) -> Vec<String> {
    let below = |key: &dyn ToString, it| text_pointers(it, &format!("{at}/{}", key.to_string()));
    match value {
        Value::Object(object) => object.iter().flat_map(|(name, it)| below(name, it)).collect(),
        Value::Array(items) => items.iter().enumerate().flat_map(|(n, it)| below(&n, it)).collect(),
        Value::String(_) => vec![at.to_owned()],
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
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

const FIELDS: &str = include_str!("testdata/fields.txt");
const FURTHER_ROWS: &str = include_str!("testdata/further-rows.txt");

const TOKEN: &str = "0e5c1c0a-0000-4000-8000-000000000001";
