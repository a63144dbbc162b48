//! The runs with access control check DNS and the replication of keys.

use tribune_sim::world::access;

#[test]
fn no_seed_breaks_an_invariant_of_dns_or_of_the_replication_of_keys() {
    let summary = access::swarm(0..100, 1, |_| {});
    assert_eq!(summary.failures.first_key_value(), None, "repeat it with `sim access --seed`");
    for id in ["DN-1", "DN-2", "KR-1", "KR-2"] {
        assert!(summary.counts.iter().any(|(check, count)| check.0 == id && 10 < *count), "{id}");
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bugs_of_dns_and_of_the_replication_of_keys_are_caught() {
    use tribune_base::bug::{self, Bug};

    for (bug, id) in [(Bug::D07, "DN-1"), (Bug::D08, "DN-2"), (Bug::D09, "KR-2")] {
        let search = || (0..1_000).find_map(|seed| access::run(seed, false).failures.pop_first());
        let found = bug::with(bug, search);
        assert!(found.as_ref().is_some_and(|it| it.1.id == id), "{bug:?}: {found:?}");
    }
}
