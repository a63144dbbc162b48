//! The registration of containers under a faulty engine.

use tribune_golden::depth;
use tribune_sim::containers;

#[test]
fn no_seed_with_containers_breaks_an_invariant_and_all_four_are_checked() {
    let seeds = depth::seeds(depth::FULL);
    let mut counts = [0; 4];
    for seed in 0..seeds {
        let outcome = containers::run(seed);
        assert_eq!(outcome.violation, None, "seed {seed}");
        for (count, id) in counts.iter_mut().zip(["CT-1", "CT-2", "CT-3", "CT-4"]) {
            *count += outcome.checks.get(id).unwrap_or(&0);
        }
    }
    assert!(counts.iter().all(|it| seeds < *it), "{counts:?}");
}
