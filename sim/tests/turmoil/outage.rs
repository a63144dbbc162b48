//! A client agent that loses its servers.

use tribune_sim::turmoil::outage;

use super::{assert_repeats, for_each_seed};

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn an_agent_answers_what_it_knew_in_each_outage() {
    for_each_seed(10, |seed| assert!(100 < outage::run(seed).acknowledged));
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn equal_seeds_give_equal_runs() {
    assert_repeats(|| outage::run(2));
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn it_does_so_with_tls_and_equal_seeds_give_equal_runs_there_too() {
    for_each_seed(4, |seed| assert!(100 < outage::run_with_tls(seed).acknowledged));
    assert_repeats(|| outage::run_with_tls(1));
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn the_planted_bugs_that_lose_known_names_are_caught() {
    use tribune_base::bug::Bug;

    super::assert_caught(
        "tests/seeds/outage.txt",
        outage::run,
        &[
            (Bug::V11, "VW-5"),
            (Bug::V12, "VW-6"),
            (Bug::V13, "VW-5"),
            (Bug::V14, "VW-5"),
            (Bug::V15, "VW-5"),
            (Bug::V16, "VW-7"),
        ],
    );
}
