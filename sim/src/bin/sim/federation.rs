//! `sim federation`: promotions among three datacenters, with agents without their shells.

use tribune_sim::federation;
use tribune_sim::swarm::processors;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Run only this seed, and print its events.
    #[arg(long, conflicts_with_all = ["seeds", "first"])]
    seed: Option<u64>,
    /// The number of seeds.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// The number of threads. The default is the number of processors.
    #[arg(long, default_value_t = processors(), hide_default_value = true)]
    threads: usize,
}

impl Arguments {
    /// Returns whether all invariants have held.
    pub(crate) fn run(&self) -> bool {
        if let Some(seed) = self.seed {
            let outcome = federation::run(seed, true);
            for line in &outcome.lines {
                println!("{line}");
            }
            if let Some(it) = &outcome.violation {
                println!("{} at {}: {}", it.id, it.at, it.text);
            }
            return outcome.violation.is_none();
        }
        let seeds = self.first..self.first.saturating_add(self.seeds);
        let summary = federation::swarm(seeds, self.threads);
        for (kind, count) in &summary.counts {
            println!("{count:>9} {kind}");
        }
        for (seed, it) in &summary.failures {
            println!("seed {seed}: {} at {}: {}", it.id, it.at, it.text);
        }
        println!("{} seeds, {} failed", self.seeds, summary.failures.len());
        summary.failures.is_empty()
    }
}
