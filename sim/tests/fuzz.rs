//! Random inputs for the fuzz targets that run whole agents. The fuzzer begins with such inputs.

use tribune_base::rng::Rng;
use tribune_sim::oracle::Violation;
use tribune_sim::{depth, fuzz};

#[test]
fn a_cluster_keeps_its_invariants_for_random_inputs() {
    search("cluster", |input| fuzz::cluster(input, false).violation);
}

#[test]
fn no_forged_message_makes_an_agent_panic() {
    search("message", |input| fuzz::messages(input, false).violation);
}

fn search(target: &str, run: impl Fn(&[u8]) -> Option<Violation>) {
    let mut failures = Vec::new();
    for seed in 0..depth::seeds(500) {
        let mut rng = Rng::new(seed);
        let input: Vec<_> = (0..rng.below(600)).map(|_| rng.draw() as u8).collect();
        if let Some(violation) = run(&input) {
            let file = std::env::temp_dir().join(format!("tribune-{target}-{seed}"));
            std::fs::write(&file, input).expect("a temporary file can be written");
            failures.push(format!("{}: {}: {}", file.display(), violation.id, violation.text));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
