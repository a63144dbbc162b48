//! Runs that the input of a fuzzer decides, in place of a seed. These items may change in any release.
//!
//! * [`cluster`] turns an input into a plan of level A, whose invariants judge the run.
//! * [`messages`] sends agents messages that no agent would send. Then only a panic is a fault.

mod plan;

use tribune_base::bug::{Bug, PLANTABLE};

pub use crate::accidents::forgery::run as messages;
use crate::swarm;
use crate::world::{self, Outcome};

/// Runs a whole cluster. `keep` says whether to keep the lines of the trace.
pub fn cluster(input: &[u8], keep: bool) -> Outcome {
    let (plan, link_faults) = plan::decode(input);
    let mut outcome = world::run_with(&plan, link_faults, keep);
    if outcome.violation.is_none() {
        swarm::search(&plan, &mut outcome);
    }
    outcome
}

/// Calls `run` with the bug that `TRIBUNE_BUG` names, if that is set.
///
/// # Panics
///
/// If there is no such bug, or this build cannot plant it.
pub fn with_planted_bug<T>(run: impl FnOnce() -> T) -> T {
    let Ok(id) = std::env::var("TRIBUNE_BUG") else { return run() };
    let bug = Bug::ALL.iter().copied().find(|it| it.id() == id);
    match bug.filter(|_| PLANTABLE) {
        #[cfg(feature = "planted-bugs")]
        Some(bug) => tribune_base::bug::with(bug, run),
        _ => panic!(
            "TRIBUNE_BUG needs `--features planted-bugs` and a bug of sim/bugs.md, not {id:?}"
        ),
    }
}
