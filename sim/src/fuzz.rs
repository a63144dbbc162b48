//! Runs that the input of a fuzzer decides, in place of a seed. These items may change in any release.
//!
//! * [`cluster`] turns an input into a plan of level A, whose invariants judge the run.
//! * [`messages`] sends agents messages that no agent would send. Then only a panic is a fault.

mod plan;

use tribune_base::bug::Bug;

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

/// Calls `run` with the bug that `TRIBUNE_BUG` names, unless that is unset or empty.
///
/// # Errors
///
/// There is no such bug, or this build cannot plant it.
pub fn with_planted_bug<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    let id = std::env::var("TRIBUNE_BUG").unwrap_or_default();
    if id.is_empty() {
        return Ok(run());
    }
    match Bug::ALL.iter().copied().find(|it| it.id().eq_ignore_ascii_case(&id)) {
        None => Err(format!("TRIBUNE_BUG: sim/bugs.md has no bug {id:?}")),
        #[cfg(feature = "planted-bugs")]
        Some(bug) => Ok(tribune_base::bug::with(bug, run)),
        #[cfg(not(feature = "planted-bugs"))]
        Some(_) => Err("TRIBUNE_BUG needs a build with `--features planted-bugs`".to_owned()),
    }
}
