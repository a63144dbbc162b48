//! Runs of one mode, with a short summary. [`Swarm`](crate::swarm::Swarm) runs the same plans, and reports more.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Check;
use crate::oracle::Violation;
use crate::plan::{Mode, Plan};
use crate::swarm::each_seed;
use crate::trace::Line;

/// The result of one or more runs.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of runs.
    pub seeds: u64,
    /// The first violation of each seed that has one.
    pub failures: BTreeMap<u64, Violation>,
    /// How often each check was made.
    pub counts: BTreeMap<Check, u64>,
    /// A hash of the traces.
    pub hash: u64,
    /// The lines of the trace, if they were kept.
    pub lines: Vec<Line>,
}

/// Runs a seed with tokens. `keep` says whether to keep the lines of the trace.
pub fn run(seed: u64, keep: bool) -> Summary {
    run_in(Mode::Tokens, seed, keep)
}

/// Runs a seed of a secure cluster.
pub fn run_secure(seed: u64, keep: bool) -> Summary {
    run_in(Mode::Secure, seed, keep)
}

fn run_in(mode: Mode, seed: u64, keep: bool) -> Summary {
    let it = crate::world::run(&Plan::in_mode(mode, seed, None, None), keep);
    let failures = it.violation.map(|it| (seed, it)).into_iter().collect();
    Summary { seeds: 1, failures, counts: it.counts, hash: it.hash, lines: it.lines }
}

/// Runs many seeds, unless twenty fail. Calls `progress` with the number of completed ones.
pub fn swarm(seeds: Range<u64>, threads: usize, progress: impl Fn(u64)) -> Summary {
    swarm_of(run, seeds, threads, progress)
}

/// Like [`swarm`], with [`run`] or [`run_secure`].
pub fn swarm_of(
    run: fn(u64, bool) -> Summary,
    seeds: Range<u64>,
    threads: usize,
    progress: impl Fn(u64),
) -> Summary {
    let mut all = Summary::default();
    let take = |_, one: Summary| {
        (all.seeds, all.hash) = (all.seeds + 1, all.hash ^ one.hash);
        all.failures.extend(one.failures);
        one.counts.into_iter().for_each(|it| *all.counts.entry(it.0).or_default() += it.1);
        progress(all.seeds);
        20 <= all.failures.len()
    };
    each_seed((seeds.start, seeds.end - seeds.start), threads, |it| run(it, false), take);
    all
}
