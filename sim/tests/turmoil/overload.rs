//! Agents with small memory budgets.

use tribune_sim::turmoil::overload;

use super::{assert_repeats, for_each_seed};

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn overload_delays_or_refuses_only_large_requests() {
    for_each_seed(20, |seed| assert!(5 < overload::run(seed).acknowledged));
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn equal_seeds_give_equal_runs() {
    assert_repeats(|| overload::run(2));
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn the_planted_bugs_of_admission_control_are_caught() {
    use tribune_base::bug::Bug;

    super::assert_caught(
        "tests/seeds/overload.txt",
        overload::run,
        &[(Bug::O01, "AD-1"), (Bug::O02, "AD-2"), (Bug::O03, "AD-3"), (Bug::O04, "AD-4")],
    );
}
