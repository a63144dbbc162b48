//! A whole cluster of production agents. The input chooses its requests, its faults, and the fates of single messages. The
//! invariants of the simulator judge the run.
#![cfg_attr(fuzzing, no_main)]

use tribune_fuzz::fuzz_target;
use tribune_sim::fuzz;

fuzz_target!(|bytes: &[u8]| {
    if let Some(it) = fuzz::with_planted_bug(|| fuzz::cluster(bytes, false)).violation {
        panic!("{} at {}: {}", it.id, it.at, it.text);
    }
});
