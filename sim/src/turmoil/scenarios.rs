//! All scenarios of level B by name, and runs of many seeds.

use std::panic;
use std::time::Instant;

use tribune_base::hash::fnv1a;
use tribune_base::time::Duration;

use super::cluster::{SCENARIOS, Scenario};
use super::tap::Tap;
use super::wan::{Progress, Run, Size, WAN_SCENARIOS, WanScenario};
use super::{datacenter, federation, impatient, outage, overload, scenario, xds};
use crate::swarm::each_seed;

/// The result of a run of any scenario.
#[derive(Debug)]
pub struct RunResult {
    /// A hash of the run. Runs with the same seed have the same hash.
    pub hash: u64,
    /// The trace, with a line for each event. Empty if the events were reported during the run.
    pub lines: Vec<String>,
    /// The violations: the id of the invariant, and a description.
    pub violations: Vec<(String, String)>,
    /// Simulated time.
    pub elapsed: Duration,
    /// The full result, if the scenario has several datacenters.
    pub run: Option<Run>,
}

/// Returns the names of all scenarios, each with a description.
pub fn all() -> Vec<(&'static str, String)> {
    let single = [
        ("crash", "a server loses power repeatedly".to_owned()),
        (DATACENTER, "three servers and five client agents: crashes, failed checks".to_owned()),
        (FEDERATION, "three datacenters: the primary moves, also by force".to_owned()),
        (IMPATIENT, "clients give up their writes during faults, and write again".to_owned()),
        (OUTAGE, "a client agent loses its servers, and answers what it knew".to_owned()),
        (OUTAGE_TLS, "the same with access control, and TLS between all agents".to_owned()),
        (OVERLOAD, "large requests and stalled clients exhaust small memory budgets".to_owned()),
        (XDS, "a gRPC program follows services at a client agent through faults".to_owned()),
    ];
    let clusters = SCENARIOS.iter().map(|it| {
        let kinds: Vec<_> = it.kinds.iter().map(|it| format!("{it:?}").to_lowercase()).collect();
        let what = if kinds.is_empty() { "no faults".to_owned() } else { kinds.join(", ") };
        (it.name, format!("{} servers: {what}", it.servers))
    });
    let wan = WAN_SCENARIOS.iter().map(|it| (it.name, it.what.to_owned()));
    single.into_iter().chain(clusters).chain(wan).collect()
}

/// Runs a seed of the scenario with this name. In scenarios with several datacenters, `size` is the
/// size of each, `progress` receives the events, and `tap` records the messages between agents.
pub fn run(
    name: &str,
    seed: u64,
    size: Size,
    tap: &Tap,
    progress: &mut dyn FnMut(Progress<'_>),
) -> RunResult {
    if let Some(scenario) = WanScenario::find(name) {
        let run = scenario.run(seed, size, tap, progress);
        let violations = run.verdicts.violations().into_iter();
        let at = |it: Duration| it.as_secs_f64();
        let violations =
            violations.map(|it| (it.id.to_owned(), format!("at {:.3} s: {}", at(it.at), it.text)));
        return RunResult {
            hash: run.journal.hash(),
            lines: Vec::new(),
            violations: violations.collect(),
            elapsed: run.elapsed,
            run: Some(run),
        };
    }
    if name == FEDERATION {
        let crate::federation::Outcome { violation, lines, elapsed, .. } = federation::run(seed);
        let violations = violation.map(|it| (it.id, format!("at {}: {}", it.at, it.text)));
        let (hash, violations) = (fnv1a(lines.join("\n").as_bytes()), Vec::from_iter(violations));
        return RunResult { hash, lines, violations, elapsed, run: None };
    }
    let outcome = panic::catch_unwind(|| match Scenario::find(name) {
        Some(scenario) => scenario.run(seed),
        None if name == DATACENTER => datacenter::run(seed),
        None if name == IMPATIENT => impatient::run(seed),
        None if name == OUTAGE => outage::run(seed),
        None if name == OUTAGE_TLS => outage::run_with_tls(seed),
        None if name == OVERLOAD => overload::run(seed),
        None if name == XDS => xds::run(seed),
        None => scenario::crash_restart(seed),
    });
    match outcome {
        Ok(scenario::Outcome { hash, lines, elapsed, .. }) => {
            RunResult { hash, lines, violations: Vec::new(), elapsed, run: None }
        }
        Err(panicked) => {
            let text = panicked.downcast_ref::<String>().cloned();
            let violations = vec![("panic".to_owned(), text.unwrap_or_default())];
            RunResult { hash: 0, lines: Vec::new(), violations, elapsed: Duration::ZERO, run: None }
        }
    }
}

/// A range of seeds of one scenario.
#[derive(Clone, Copy, Debug)]
pub struct Swarm<'a> {
    /// The name of the scenario.
    pub scenario: &'a str,
    /// The first seed.
    pub first: u64,
    /// The number of seeds.
    pub seeds: u64,
    /// The size of each datacenter, in scenarios with several.
    pub size: Size,
    /// The number of threads.
    pub threads: usize,
    /// The real time after which no more seeds are started.
    pub longest: Option<Duration>,
}

/// The results of many seeds.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of completed runs.
    pub seeds: u64,
    /// The failed seeds, each with the id of the first violated invariant and a description.
    pub failures: Vec<(u64, String, String)>,
    /// The total simulated time.
    pub simulated: Duration,
    /// The real time.
    pub elapsed: Duration,
    /// The number of checks.
    pub checked: u64,
}

impl Swarm<'_> {
    fn run_seed(&self, seed: u64) -> RunResult {
        run(self.scenario, seed, self.size, &Tap::default(), &mut |_| {})
    }

    /// Runs all seeds, and continues after failures. Calls `progress` with the number of completed
    /// runs.
    pub fn run(&self, progress: impl Fn(u64)) -> Summary {
        let (start, mut summary) = (Instant::now(), Summary::default());
        // Threads drop most of the result, because it contains all events of the run.
        let run = |seed| {
            let result = self.run_seed(seed);
            let checked = result.run.as_ref().map_or(1, |it| it.verdicts.sum());
            (result.elapsed, checked, result.violations.into_iter().next())
        };
        let record = |seed, (elapsed, checked, violation): (_, _, Option<_>)| {
            summary.seeds += 1;
            summary.simulated += elapsed;
            summary.checked += checked;
            summary.failures.extend(violation.map(|(id, text)| (seed, id, text)));
            progress(summary.seeds);
            self.longest.is_some_and(|it| it <= start.elapsed())
        };
        each_seed((self.first, self.seeds), self.threads, run, record);
        summary.failures.sort();
        summary.elapsed = start.elapsed();
        summary
    }
}

/// The name of the scenario with servers and client agents.
const DATACENTER: &str = "datacenter";

/// The name of the scenario with promotions.
const FEDERATION: &str = "federation";

/// The name of the scenario with clients that give up.
const IMPATIENT: &str = "impatient";

/// The name of the scenario with a client agent without servers.
const OUTAGE: &str = "outage";

/// The name of the scenario with small memory budgets.
const OUTAGE_TLS: &str = "outage-tls";
const OVERLOAD: &str = "overload";

/// The name of the scenario with a client of xDS.
const XDS: &str = "xds";

#[test]
fn each_scenario_has_a_unique_name_and_a_description_in_one_line() {
    let all = all();
    let names: std::collections::BTreeSet<_> = all.iter().map(|it| it.0).collect();
    assert_eq!(names.len(), all.len());
    assert!(all.iter().all(|(_, what)| !what.is_empty() && !what.contains('\n')));
}
