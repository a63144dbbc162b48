//! A gRPC program at a client agent.

use tribune_sim::turmoil::xds;

use super::{assert_repeats, for_each_seed};

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn a_program_gets_what_the_view_has() {
    for_each_seed(20, |seed| assert!(5 < xds::run(seed).acknowledged));
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn equal_seeds_give_equal_runs() {
    assert_repeats(|| xds::run(2));
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn the_planted_bugs_that_keep_old_endpoints_are_caught() {
    use tribune_base::bug::Bug;

    super::assert_caught(
        "tests/seeds/xds.txt",
        xds::run,
        &[(Bug::P01, "XD-2"), (Bug::P03, "XD-4")],
    );
}
