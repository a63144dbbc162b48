//! The data of all features, through procedures that must lose nothing.

use std::fs;

use tribune_sim::accidents::features;
use tribune_sim::depth;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[test]
fn no_procedure_changes_the_answers_of_any_feature() {
    let transcripts = transcripts();
    let (seeds, mut acknowledged) = (depth::seeds(1_000), 0);
    let mut failures = Vec::new();
    for seed in 0..seeds {
        let outcome = features::run(seed, &transcripts, false);
        acknowledged += outcome.acknowledged;
        if let Some(violation) = outcome.violation {
            if failures.is_empty() {
                println!("{}", features::run(seed, &transcripts, true).lines.join("\n"));
            }
            failures.push(format!("seed {seed}: {}: {}", violation.id, violation.text));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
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
    all
}
