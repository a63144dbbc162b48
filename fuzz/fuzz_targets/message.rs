//! Three servers and two client agents get forged messages, calls, responses and packets. No agent may panic.
#![cfg_attr(fuzzing, no_main)]

use tribune_fuzz::fuzz_target;
use tribune_sim::fuzz;

fuzz_target!(|bytes: &[u8]| {
    if let Some(it) = fuzz::messages(bytes, false).violation {
        panic!("{} at {}: {}", it.id, it.at, it.text);
    }
});
