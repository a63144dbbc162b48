//! The runs with access control check DNS and the replication of keys, and those of secure clusters check
//! certificates and the rotation of keys.

use tribune_sim::world::access::{self, Summary};

fn assert_checked(summary: &Summary, ids: &[&str]) {
    assert_eq!(summary.failures.first_key_value(), None, "repeat it with `sim access`");
    for id in ids {
        assert!(summary.counts.iter().any(|(check, count)| check.0 == *id && 5 < *count), "{id}");
    }
}

#[test]
fn no_seed_breaks_an_invariant_of_dns_or_of_the_replication_of_keys() {
    assert_checked(&access::swarm(0..100, 1, |_| {}), &["DN-1", "DN-2", "KR-1", "KR-2"]);
}

#[test]
fn no_seed_of_a_secure_cluster_breaks_an_invariant() {
    let summary = access::swarm_of(access::run_secure, 0..20, 1, |_| {});
    assert_checked(&summary, &["SE-1", "SE-2", "SE-3", "SE-4", "SE-5", "SE-6", "SE-7"]);
    assert_eq!(access::run_secure(1, false).hash, access::run_secure(1, true).hash);
}

#[cfg(feature = "planted-bugs")]
mod planted {
    use tribune_base::bug::{self, Bug};

    use super::{Summary, access};

    fn assert_caught(run: fn(u64, bool) -> Summary, bug: Bug, id: &str) {
        let breaks = |seed| run(seed, false).failures.values().any(|it| it.id == id);
        assert!(bug::with(bug, || (0..300).any(breaks)), "{bug:?} does not break {id}");
    }

    #[test]
    fn the_planted_bugs_of_dns_and_of_the_replication_of_keys_are_caught() {
        for (bug, id) in [(Bug::D07, "DN-1"), (Bug::D08, "DN-2"), (Bug::D09, "KR-2")] {
            assert_caught(access::run, bug, id);
        }
    }

    #[test]
    fn the_planted_bugs_of_secure_clusters_are_caught() {
        for (bug, id) in [
            (Bug::S08, "SE-1"),
            (Bug::S09, "SE-2"),
            (Bug::S10, "SE-3"),
            (Bug::S11, "SE-4"),
            (Bug::S12, "SE-7"),
        ] {
            assert_caught(access::run_secure, bug, id);
        }
    }
}
