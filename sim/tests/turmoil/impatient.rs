//! Clients that give their writes up.

use tribune_sim::turmoil::impatient;

use super::for_each_seed;

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn an_abandoned_write_is_stored_but_overwrites_no_later_one() {
    for_each_seed(50, |seed| assert!(20 < impatient::run(seed).acknowledged));
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn the_planted_bugs_of_abandoned_writes_are_caught() {
    use tribune_base::bug::Bug;
    let bugs = [(Bug::X05, "KV-5"), (Bug::X06, "KV-6"), (Bug::X07, "KV-5")];
    super::assert_caught("tests/seeds/impatient.txt", impatient::run, &bugs);
}
