//! A datacenter of servers and client agents, and the services that clients find there.

use tribune_sim::turmoil::datacenter;

use crate::{assert_repeats, for_each_seed};

#[test]
#[cfg_attr(unoptimised, ignore = "needs `--profile sim`")]
fn clients_find_only_healthy_services_while_agents_and_leaders_fail() {
    for_each_seed(10, |seed| {
        datacenter::run(seed);
    });
}

#[test]
#[cfg_attr(unoptimised, ignore = "needs `--profile sim`")]
fn equal_seeds_give_equal_runs() {
    assert_repeats(|| datacenter::run(2));
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "needs `--profile sim`")]
fn the_planted_bug_of_an_isolated_agent_that_believes_its_own_gossip_is_caught() {
    use tribune_base::bug::{self, Bug};

    let fails = |seed| std::panic::catch_unwind(|| datacenter::run(seed)).is_err();
    assert!(bug::with(Bug::V13, || (0..10).any(fails)));
}
