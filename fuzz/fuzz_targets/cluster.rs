//! A whole cluster of production agents. The input chooses its requests, its faults, and the fates of single messages. The
//! invariants of the simulator judge the run.
#![cfg_attr(fuzzing, no_main)]

use tribune_fuzz::fuzz_target;
use tribune_sim::fuzz;

fuzz_target!(|bytes: &[u8]| {
    let outcome = fuzz::with_planted_bug(|| fuzz::cluster(bytes, false));
    if let Some(it) = outcome.expect("the bug can be planted").violation {
        panic!("{} at {}: {}", it.id, it.at, it.text);
    }
});
