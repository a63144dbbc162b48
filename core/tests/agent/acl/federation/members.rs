//! The members of a federation: how they register, and what follows when one is retired.

use super::federation;
use crate::world::World;

fn registered(world: &World, at: &str) -> Vec<&'static str> {
    let view = world.agent(at).view();
    let record = view.snapshot.federation().unwrap();
    ["dc1", "dc2", "dc3"].into_iter().filter(|it| record.member(it).is_some()).collect()
}

#[test]
fn each_datacenter_registers_unless_the_bug_is_planted() {
    assert_eq!(registered(&federation(), "c1"), ["dc1", "dc2", "dc3"]);
    #[cfg(feature = "planted-bugs")]
    tribune_base::bug::with(tribune_base::bug::Bug::F20, || {
        assert_eq!(registered(&federation(), "c1"), [""; 0]);
    });
}
