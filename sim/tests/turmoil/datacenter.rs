//! A datacenter of servers and client agents, and the services that clients find there.

use tribune_sim::turmoil::datacenter;

use crate::for_each_seed;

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
    let (first, second) = (datacenter::run(3), datacenter::run(3));
    let differs = first.lines.iter().zip(&second.lines).find(|(one, other)| one != other);
    assert_eq!(differs, None);
    assert_eq!(first.hash, second.hash);
}
