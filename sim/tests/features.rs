//! The data of all features, through procedures that must lose nothing.

use std::fs;

use tribune_sim::accidents::features;
use tribune_sim::depth;

#[test]
fn no_procedure_changes_the_answers_of_any_feature() {
    let transcripts = transcripts();
    let (seeds, mut acknowledged) = (depth::seeds(1_000), 0);
    for seed in 0..seeds {
        let outcome = features::run(seed, &transcripts, false);
        acknowledged += outcome.acknowledged;
        if let Some(violation) = outcome.violation {
            let trace = features::run(seed, &transcripts, true).lines.join("\n");
            panic!("{trace}\nseed {seed}: {}: {}", violation.id, violation.text);
        }
    }
    assert!(10 * seeds < acknowledged, "only {acknowledged} changes have succeeded");
}

/// Those of this folder, and those of the HTTP API.
fn transcripts() -> Vec<String> {
    let mut all = Vec::new();
    for folder in ["sim/tests/transcripts", "core/api/tests/testdata"] {
        let files = fs::read_dir(tribune_golden::root().join(folder)).expect("the folder exists");
        let mut paths: Vec<_> = files.map(|it| it.expect("it can be read").path()).collect();
        paths.sort();
        all.extend(paths.iter().map(|it| fs::read_to_string(it).expect("a transcript is text")));
    }
    if !depth::is_shallow() {
        all.push(large());
    }
    all
}

/// More keys than fit into a block of the table or a piece of an answer, and a service of which most instances fail.
fn large() -> String {
    let (mut stanzas, value) = (Vec::new(), "dmFs".repeat(120));
    for batch in (0..80).rev() {
        let set =
            |n| format!(r#"{{"KV":{{"Verb":"set","Key":"large/{batch}/{n}","Value":"{value}"}}}}"#);
        let operations: Vec<_> = (0..64).map(set).collect();
        stanzas.push(format!("PUT /v1/txn\n[{}]", operations.join(",")));
    }
    for (status, count) in [("passing", 8), ("critical", 6)] {
        for n in 0..count {
            let service = format!(
                r#"{{"Service":"many","Weights":{{"Passing":{},"Warning":1}}}}"#,
                1 + n % 2
            );
            let check = format!(r#"{{"Name":"up","ServiceID":"many","Status":"{status}"}}"#);
            let body = format!(
                r#"{{"Node":"m{n}","Address":"10.8.0.{n}","Service":{service},"Check":{check}}}"#
            );
            stanzas.push(format!("PUT /v1/catalog/register\n{body}"));
        }
    }
    let others = [
        "DELETE /v1/kv/large/7?recurse",
        "GET /v1/kv/large/?recurse",
        "GET /v1/kv/large/?keys&limit=100",
        "GET /v1/kv/large/3?keys",
        "GET /v1/health/service/many?passing",
    ];
    stanzas.extend(others.map(str::to_owned));
    stanzas.join("\n\n")
}
