//! Servers that differ in the settings which a leader stores for all of them.

use tribune_api::plan::Context;
use tribune_state::history::HEALTH_MAX;
use tribune_state::mass_failure::Settings;

use crate::world::{World, secs};

fn relax(context: &mut Context) {
    let (window, duration) = (secs(30), secs(300));
    context.health_history_max = 1;
    context.mass_failure =
        Some(Settings { keeps: true, percent: 50, instances_min: 3, window, duration });
}

fn restart(world: &mut World, name: &str, pause: u64) {
    world.stop(name);
    world.run(secs(pause));
    world.start(name);
    world.run(secs(10));
}

#[test]
fn one_leader_neither_forgets_changes_of_health_nor_keeps_failed_instances() {
    let mut world = World::of(3);
    world.run(secs(10));
    let stored = |world: &World| {
        let state = world.agent("n3").store().view();
        (state.health_history_max(), state.mass_failure_settings().is_some_and(|it| it.keeps))
    };
    world.changes.insert("n3".to_owned(), relax);
    restart(&mut world, "n3", 0);
    for _ in 0..30 {
        let Some(leader) = world.leader().filter(|it| it != "n3") else { break };
        restart(&mut world, &leader, 15);
    }
    assert_eq!((world.leader().as_deref(), stored(&world)), (Some("n3"), (HEALTH_MAX, false)));

    for (name, expected) in [("n1", (HEALTH_MAX, false)), ("n2", (1, true))] {
        world.changes.insert(name.to_owned(), relax);
        restart(&mut world, name, 0);
        assert_eq!(stored(&world), expected);
    }
}
