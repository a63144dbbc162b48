//! What operators do to servers: stops, leaves, new disks, new addresses, restores and recoveries. Each kind has a
//! random stream of its own.

use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::{Fault, Item, Target, draw_target, draw_times, millis, pick};
use crate::time::SimTime;

/// Draws the faults.
pub(super) fn draw(
    seed: u64,
    (servers, agents): (usize, usize),
    end: SimTime,
    items: &mut Vec<Item>,
) {
    let any = |rng: &mut Rng| rng.below((servers + agents) as u64) as usize;
    let mut add = |name, one_in, gaps: &[u64], fault: &dyn Fn(&mut Rng, Duration) -> Fault| {
        let rng = &mut Rng::stream(seed, name);
        if rng.chance(1, one_in) {
            let (gap, down) = (millis(rng, gaps), millis(rng, &[10, 500, 3_000, 15_000]));
            for at in draw_times(rng, gap, end) {
                let down = rng.up_to(down);
                items.push(Item { at, what: fault(rng, down) });
            }
        }
    };
    add("stops", 8, &[1_000, 5_000], &|rng, down| {
        let target =
            if rng.chance(1, 4) { Target::Host(any(rng)) } else { draw_target(rng, servers) };
        Fault::Stop { target, down }
    });
    add("leaves", 10, &[2_000, 10_000], &|rng, down| Fault::Leave {
        target: draw_target(rng, servers),
        down,
    });
    add("moves", 12, &[5_000, 20_000], &|_, down| Fault::Move { down });
    add("restores", 8, &[500, 2_000, 5_000], &|rng, _| Fault::Restore {
        host: any(rng),
        age: pick(rng, &[0, 5, 20, 100]),
        is_damaged: rng.chance(1, 6),
    });
    if servers < 3 {
        return;
    }
    add("wipes", 8, &[2_000, 5_000], &|rng, down| Fault::Wipe {
        target: draw_target(rng, servers),
        keeps_id: rng.chance(1, 2),
        down,
    });
    add("recoveries", 10, &[3_000, 10_000], &|rng, down| Fault::Recover {
        survivors: [draw_target(rng, servers), draw_target(rng, servers)],
        down,
    });
}
