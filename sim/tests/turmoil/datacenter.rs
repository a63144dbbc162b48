//! A datacenter of servers and client agents, and the services that clients find there.

use tribune_sim::turmoil::datacenter;

use super::{assert_repeats, for_each_seed};

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn clients_find_only_healthy_services_while_agents_and_leaders_fail() {
    for_each_seed(10, |seed| {
        datacenter::run(seed);
    });
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn equal_seeds_give_equal_runs() {
    assert_repeats(|| datacenter::run(2));
}
