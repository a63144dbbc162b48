//! The result of one workload, and its table.

use super::accepted::Accepted;
use super::outcome::{Comparison, Comparisons, Scale, Verdict};

pub(super) struct Report {
    name: String,
    accepted: Vec<&'static Accepted>,
    pub(super) runs: usize,
    pub(super) comparisons: Comparisons,
    /// Why a side has not finished.
    pub(super) errors: Vec<String>,
}

impl Report {
    pub(super) fn new(name: &str, accepted: &'static [Accepted]) -> Self {
        Self {
            name: name.to_owned(),
            accepted: accepted.iter().filter(|it| it.workload == name).collect(),
            runs: 0,
            comparisons: Comparisons::default(),
            errors: Vec::new(),
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.problems().is_empty() || 0 < self.failure_count()
    }

    pub(super) fn summary(&self) -> String {
        let (Self { name, runs, .. }, count) = (self, self.comparisons.0.len());
        let result = match (self.problems().first(), self.failure_count()) {
            (Some(problem), _) => format!("NOT JUDGED: {problem}"),
            (None, 0) => format!("none of {count} outcomes fails"),
            (None, failures) => format!("{failures} of {count} outcomes FAIL"),
        };
        format!("{name}: {result} (runs: {runs})")
    }

    /// A line for each outcome, or only for those that differ.
    pub(super) fn table(&self, is_whole: bool) -> String {
        let mut lines =
            String::from_iter(self.problems().iter().map(|it| format!("  NOT JUDGED: {it}\n")));
        for (name, comparison) in &self.comparisons.0 {
            let accepted = self.acceptance(name, comparison);
            let verdict = match comparison.verdict() {
                Verdict::Same if !is_whole => continue,
                Verdict::Same => "same",
                Verdict::Better => "better",
                Verdict::Worse if accepted.is_some() => "accepted",
                Verdict::Worse => "WORSE",
                Verdict::Suspect => "SUSPECT",
                Verdict::Unknown => "UNKNOWN",
            };
            let [old, new] =
                [&comparison.old, &comparison.new].map(|it| cell(comparison.scale, it));
            let payer = accepted.map(|it| format!(" (paid by {})", it.paid_by)).unwrap_or_default();
            lines += &format!("  {verdict:<8} {old:>15} {new:>15}  {name}{payer}\n");
        }
        if lines.is_empty() {
            return lines;
        }
        format!("\n{}\n  {:>24} {:>15}\n{lines}", self.name, "old", "new")
    }

    /// Why the outcomes do not suffice for a verdict.
    fn problems(&self) -> Vec<String> {
        let (mut all, outcomes) = (self.errors.clone(), &self.comparisons.0);
        if outcomes.is_empty() {
            all.push("there are no outcomes".to_owned());
        }
        let accepted = self.accepted.iter().flat_map(|it| it.outcomes);
        let unknown = accepted.filter(|it| !outcomes.contains_key(**it));
        all.extend(unknown.map(|it| format!("{it:?} is accepted, but is no outcome")));
        all
    }

    fn failure_count(&self) -> usize {
        let fails = |(name, comparison): &(&String, &Comparison)| match comparison.verdict() {
            Verdict::Same | Verdict::Better => false,
            Verdict::Worse => self.acceptance(name, comparison).is_none(),
            Verdict::Suspect | Verdict::Unknown => true,
        };
        self.comparisons.0.iter().filter(fails).count()
    }

    /// The entry that covers an outcome which is worse.
    fn acceptance(&self, name: &str, comparison: &Comparison) -> Option<&Accepted> {
        (comparison.verdict() == Verdict::Worse).then_some(())?;
        let value = comparison.scale.value(&comparison.new.concat());
        self.accepted.iter().copied().find(|it| it.outcomes.contains(&name) && value <= it.at_most)
    }
}

fn cell(scale: Scale, runs: &[Vec<f64>]) -> String {
    let samples = runs.concat();
    if samples.is_empty() {
        return "no samples".to_owned();
    }
    let value = scale.value(&samples);
    match scale {
        Scale::Share => format!("{value:.0} % of {:<4}", samples.len()),
        Scale::Seconds => format!("{value:.1} s"),
        Scale::Processor => format!("{value:.0} µs"),
        Scale::Points => format!("{value:.0} points"),
    }
}

#[test]
fn only_outcomes_with_samples_and_within_their_bounds_pass() {
    use super::outcome::{Outcomes, Samples};

    const SLOW: &[Accepted] =
        &[Accepted { workload: "w", outcomes: &["time"], at_most: 6.0, paid_by: "scripts" }];
    let cases: [(_, &[_], &[_], &[Accepted], _); 9] = [
        ("the same", &[("time", 2.0)], &[("time", 2.0)], &[], false),
        ("worse", &[("time", 2.0)], &[("time", 5.0)], &[], true),
        ("accepted", &[("time", 2.0)], &[("time", 5.0)], SLOW, false),
        ("beyond the bound", &[("time", 2.0)], &[("time", 7.0)], SLOW, true),
        ("another outcome", &[("time", 2.0), ("b", 2.0)], &[("time", 2.0), ("b", 5.0)], SLOW, true),
        ("an entry without an outcome", &[("b", 2.0)], &[("b", 2.0)], SLOW, true),
        ("no new samples", &[("time", 2.0)], &[], SLOW, true),
        ("no old samples", &[], &[("time", 2.0)], &[], true),
        ("no outcomes", &[], &[], &[], true),
    ];
    let outcomes = |all: &[(&str, f64)]| -> Outcomes {
        let samples = |value| Samples { scale: Scale::Seconds, values: vec![value] };
        all.iter().map(|(name, value)| ((*name).to_owned(), samples(*value))).collect()
    };
    for (name, old, new, accepted, has_failed) in cases {
        let mut report = Report::new("w", accepted);
        report.comparisons.add(outcomes(old), outcomes(new), None);
        while let suspects = report.comparisons.suspects()
            && !suspects.is_empty()
        {
            report.comparisons.add(outcomes(old), outcomes(new), Some(&suspects));
        }
        assert_eq!(report.has_failed(), has_failed, "{name}: {}", report.table(true));
        report.errors.push("a side has not started".to_owned());
        assert!(report.has_failed(), "{name}");
    }
}
