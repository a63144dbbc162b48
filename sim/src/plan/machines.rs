//! Damaged logs and exchanged addresses. These faults have a random stream of their own.

use tribune_base::rng::Rng;

use super::{Fault, Item, Target, draw_target, draw_times, millis};
use crate::time::SimTime;

/// Draws the faults. `changes`: an operator changes the Raft group. A server that has lost such a change may
/// wait for servers that are gone, so no log is damaged then.
pub(super) fn draw(seed: u64, servers: usize, end: SimTime, changes: bool, items: &mut Vec<Item>) {
    let rng = &mut Rng::stream(seed, "machines");
    if !changes && rng.chance(1, 4) {
        let (gap, down) = (millis(rng, &[500, 2_000, 5_000]), millis(rng, &[10, 500, 3_000]));
        let with_leader = rng.chance(1, 2);
        for at in draw_times(rng, gap, end) {
            let what = Fault::Damage { target: draw_target(rng, servers), down: rng.up_to(down) };
            items.push(Item { at, what });
            // The vote of the server matters only if the leader is lost before the repair.
            if with_leader && rng.chance(1, 2) {
                let what = Fault::Crash { target: Target::Leader(0), down: rng.up_to(gap * 2) };
                items.push(Item { at, what });
            }
        }
    }
    if 1 < servers && rng.chance(1, 6) {
        let (gap, down) = (millis(rng, &[4_000, 20_000]), millis(rng, &[10, 500, 3_000]));
        for at in draw_times(rng, gap, end) {
            let servers = if rng.chance(1, 2) { u64::MAX } else { rng.draw() };
            items.push(Item { at, what: Fault::Rotate { servers, down } });
        }
    }
}
