//! Finds the worst case among many seeds, and the faults that an unmet expectation needs.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::{Value, json};

use super::report::text::{client_line, fault_lines, heading, mark, seconds, section};
use super::report::{Invariant, Kind, Period, Report};
use super::{Mistake, Scenario, Timeline, world};
use crate::swarm::each_seed;
use crate::turmoil::tap::Tap;

/// The reports of many seeds, in their order.
#[derive(Debug)]
pub struct WorstCase(Vec<Report>);

/// The longest period of one kind that a client has had.
struct LongestPeriod<'a> {
    period: Period,
    machine: Option<usize>,
    report: &'a Report,
    /// How many seeds have a period of this kind.
    count: usize,
}

impl WorstCase {
    /// Runs `seeds` seeds from `first` on, at least one. `progress` is called after each.
    ///
    /// # Errors
    ///
    /// As [`run`](super::run).
    pub fn search(
        scenario: &Scenario,
        first: u64,
        seeds: u64,
        threads: usize,
        progress: impl Fn(),
    ) -> Result<Self, Mistake> {
        let mut results = BTreeMap::new();
        let run = |seed| report(scenario, Timeline::draw(scenario, seed));
        each_seed((first, seeds.max(1)), threads, run, |seed, result| {
            progress();
            let is_mistake = result.is_err();
            results.insert(seed, result);
            is_mistake
        });
        results.into_values().collect::<Result<_, _>>().map(Self)
    }

    /// Whether each seed has passed.
    pub fn has_passed(&self, scenario: &Scenario) -> bool {
        self.0.iter().all(|it| it.has_passed(scenario))
    }

    /// Returns the worst run for the first unmet expectation. Without one, a run that breaks an invariant, or else that
    /// with the longest trouble.
    pub fn worst(&self, scenario: &Scenario) -> &Report {
        if let Some(unmet) = self.0.iter().filter_map(|it| it.first_unmet(scenario)).min() {
            return self.worst_for(scenario, unmet);
        }
        let longest = |report: &Report| {
            let periods = report.rows.iter().flat_map(|it| &it.periods);
            periods.filter(|it| Kind::TROUBLES.contains(&it.kind)).map(Period::length).max()
        };
        self.first_max(|it| (!it.has_passed(scenario), longest(it)))
    }

    /// Renders the longest trouble of each client, and the worst result of each expectation and invariant.
    pub fn text(&self, scenario: &Scenario, title: &str) -> String {
        let (first, count) = (self.0[0].timeline.seed, self.0.len());
        let text = heading(scenario, title, &format!("{count} seeds from {first} on"));
        let mut clients = Vec::new();
        for client in 0..scenario.workload.clients.len() {
            clients.push(client_line(scenario, client));
            let all = self.longest(client);
            clients.extend(all.is_empty().then(|| "  no trouble".to_owned()));
            for LongestPeriod { period, machine, report, count } in all {
                let (length, label) = (seconds(period.length()), period.kind.label());
                let place = machine
                    .map(|it| format!(" on {}", scenario.topology.name(it)))
                    .unwrap_or_default();
                let end = if report.is_unfinished(&period) { " until the end" } else { "" };
                let seed = report.timeline.seed;
                clients.push(format!(
                    "  {length:>8}  {label}{place}{end}, with seed {seed} (seen in {count} seeds)"
                ));
            }
        }
        let mut expectations = Vec::new();
        for (number, expectation) in scenario.workload.expectations.iter().enumerate() {
            let report = self.worst_for(scenario, number);
            let judgement = report.judge(expectation);
            let what = expectation.describe(&scenario.workload);
            let mut line =
                format!("{}{what}{}", mark(judgement.is_met), report.explain(&judgement, scenario));
            line.extend(judgement.worst.map(|_| format!(", with seed {}", report.timeline.seed)));
            expectations.push(line);
        }
        let invariants = self.invariants().into_iter().map(|(it, seed)| match it.violation {
            Some(_) => format!("{}, with seed {seed}", it.line()),
            None => it.line(),
        });
        let missed = self.missed_faults().into_iter();
        let missed = missed.map(|(what, seeds)| format!("{what}: in {seeds} of {count} seeds"));
        text + &section(
            "WARNING: faults that hit no machine, because none had the role then",
            missed,
        ) + &section("The worst that the clients saw", clients)
            + &section("Expectations", expectations)
            + &section("Invariants", invariants)
    }

    /// The same as JSON.
    pub fn json(&self, scenario: &Scenario) -> Value {
        let mut worst = Vec::new();
        for (number, client) in scenario.workload.clients.iter().enumerate() {
            for LongestPeriod { period, machine, report, count } in self.longest(number) {
                let machine = machine.map(|it| scenario.topology.name(it));
                let (period, seed) = (period.json(), report.timeline.seed);
                worst.push(json!({ "Client": client.name, "Machine": machine, "Period": period, "Seed": seed, "Seeds": count }));
            }
        }
        let expectations = scenario.workload.expectations.iter().enumerate();
        let expectations = expectations
            .map(|(number, it)| self.worst_for(scenario, number).expectation_json(it, scenario));
        let mut invariants = Vec::new();
        for (invariant, seed) in self.invariants() {
            let mut value = invariant.json();
            value["Seed"] = json!(seed);
            invariants.push(value);
        }
        json!({
            "Seeds": self.0.len(),
            "Passed": self.has_passed(scenario),
            "NotSimulated": scenario.left_out_json(),
            "MissedFaults": self.missed_faults(),
            "Worst": worst,
            "Expectations": Value::from_iter(expectations),
            "Invariants": invariants,
        })
    }

    /// The faults that have hit no machine, each with the number of such seeds.
    fn missed_faults(&self) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for report in &self.0 {
            let missed = report.timeline.steps.iter().filter(|it| it.machines.is_empty());
            for text in BTreeSet::from_iter(missed.map(|it| it.text.as_str())) {
                *counts.entry(text).or_default() += 1;
            }
        }
        counts
    }

    fn worst_for(&self, scenario: &Scenario, expectation: usize) -> &Report {
        self.first_max(|report| {
            let judgement = report.judge(&scenario.workload.expectations[expectation]);
            (!judgement.is_met, judgement.worst.map(|it| it.0.length()))
        })
    }

    fn longest(&self, client: usize) -> Vec<LongestPeriod<'_>> {
        let mut all = Vec::new();
        for kind in Kind::TROUBLES.into_iter().chain([Kind::Off]) {
            let longest =
                |it: &Report| it.periods(client, kind).into_iter().max_by_key(|it| it.0.length());
            let report = self.first_max(|it| longest(it).map(|it| it.0.length()));
            let count = self.0.iter().filter_map(longest).count();
            all.extend(longest(report).map(|(period, machine)| LongestPeriod {
                period,
                machine,
                report,
                count,
            }));
        }
        all
    }

    /// Each checked invariant with a seed: the first that breaks it, or else the first that checks it.
    fn invariants(&self) -> Vec<(&Invariant, u64)> {
        let mut all: Vec<(&Invariant, u64)> = Vec::new();
        for report in &self.0 {
            for invariant in &report.invariants {
                let own = (invariant, report.timeline.seed);
                match all.iter_mut().find(|it| it.0.id == invariant.id) {
                    None => all.push(own),
                    Some(known) if known.0.violation.is_none() && invariant.violation.is_some() => {
                        *known = own;
                    }
                    Some(_) => {}
                }
            }
        }
        all
    }

    /// Among equal reports, the lowest seed wins.
    fn first_max<K: Ord>(&self, key: impl Fn(&Report) -> K) -> &Report {
        self.0.iter().rev().max_by_key(|it| key(it)).expect("at least one seed has run")
    }
}

/// Removes faults from a run as long as its first unmet expectation stays unmet. Returns the rest with its
/// description, unless all expectations are met. `progress` is called after each run.
pub fn shrink(
    scenario: &Scenario,
    failed: &Report,
    progress: impl Fn(),
) -> Option<(Timeline, String)> {
    let expectation = &scenario.workload.expectations[failed.first_unmet(scenario)?];
    let (mut smallest, mut next) = (failed.timeline.clone(), 0);
    while next < smallest.steps.len() {
        let mut smaller = smallest.clone();
        smaller.steps.remove(next);
        if report(scenario, smaller.clone()).is_ok_and(|it| !it.judge(expectation).is_met) {
            smallest = smaller;
        } else {
            next += 1;
        }
        progress();
    }
    let (what, seed) = (expectation.describe(&scenario.workload), smallest.seed);
    let (needed, all) = (smallest.steps.len(), failed.timeline.steps.len());
    let text = match needed {
        0 => format!("\n\"{what}\" fails without any fault.\n"),
        _ => {
            let title =
                format!("\"{what}\" fails with {needed} of the {all} faults of seed {seed}");
            section(&title, fault_lines(scenario, &smallest))
        }
    };
    Some((smallest, text))
}

fn report(scenario: &Scenario, timeline: Timeline) -> Result<Report, Mistake> {
    world::run(Rc::new(scenario.clone()), timeline, &Tap::default(), &mut |_| {}).map(|it| it.0)
}
