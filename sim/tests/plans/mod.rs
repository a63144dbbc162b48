//! Written plans of level A. The oracles check the invariants in each.

mod agents;
mod operations;
mod rare;
mod servers;

use tribune_base::time::Duration;
use tribune_sim::depth;
use tribune_sim::plan::{Fault, Item, Plan};
use tribune_sim::time::SimTime;
use tribune_sim::world::{self, Outcome};

/// Runs a plan with its trace, and checks that no invariant broke.
#[track_caller]
fn run(plan: &Plan) -> Outcome {
    let outcome = world::run(plan, true);
    assert_eq!(outcome.violation, None, "seed {}", plan.seed);
    outcome
}

/// Runs this number of seeds at full depth.
fn for_each_seed(count: u64, run: impl Fn(u64)) {
    (0..depth::seeds(count)).for_each(run);
}

const fn item(millis: u64, what: Fault) -> Item {
    Item { at: SimTime(millis * 1_000_000), what }
}

const SECONDS: Duration = Duration::from_secs(1);
