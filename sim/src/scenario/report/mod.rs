//! What the clients of a run have seen, and whether that meets the expectations.

mod html;
mod json;
pub(super) mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tribune_api::federation::LostChange;
use tribune_base::time::Duration;

use super::Scenario;
use super::timeline::Timeline;
use super::workload::Expectation;
use crate::turmoil::wan::Verdicts;
use crate::turmoil::wan::verdict::{FILE_INVARIANTS, INVARIANTS};

/// The result of one seed.
#[derive(Clone, Debug)]
pub struct Report {
    /// With the machines that each fault has hit.
    pub timeline: Timeline,
    /// In the order of the clients in the file.
    pub rows: Vec<Row>,
    /// Those that the run has checked.
    pub(super) invariants: Vec<Invariant>,
    pub(super) actions: Vec<ActionResult>,
    /// What each datacenter lists as lost at the end. `None`: it does not answer.
    pub(super) listed: Vec<Option<Vec<LostChange>>>,
    /// The clients of which it is unknown whether they have lost writes, because no datacenter with their rows answers.
    pub(super) unread: Vec<usize>,
}

/// How an action of the operator has ended.
#[derive(Clone, Debug)]
pub(super) struct ActionResult {
    pub(super) text: String,
    pub(super) begin: Duration,
    pub(super) end: Duration,
    pub(super) error: Option<String>,
}

/// What one program has seen, or what has happened to the lock of a client.
#[derive(Clone, Debug)]
pub struct Row {
    /// The position of the client in the file.
    pub client: usize,
    /// `None`: the lock.
    pub machine: Option<usize>,
    /// In the order of their beginnings. Those of different kinds may overlap.
    pub periods: Vec<Period>,
    /// The longest time that a request has taken which did not fail.
    slowest: Duration,
}

/// A time in which a program has seen the same, but for pauses below a second.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Period {
    /// What it has seen.
    pub kind: Kind,
    /// When it sent the first such request.
    pub begin: Duration,
    /// When it sent the next request with another result.
    pub end: Duration,
    /// More about the first request.
    pub detail: String,
}

/// What a program can see, other than a correct answer.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Kind {
    /// An error, no answer in time, or no instance.
    Failed,
    /// Its acknowledged writes were undone later.
    Lost,
    /// The primary has not confirmed the copy of a datacenter.
    Lag,
    /// An instance that it cannot use.
    Dead,
    /// An old value, or a list that lacks a usable instance which it had before the faults.
    Stale,
    /// No program believes to hold the lock.
    NoHolder,
    /// Several do.
    TwoHolders,
    /// It holds its lock.
    Holds,
    /// Its machine has no power.
    Off,
}

/// What a request has shown. That counts until the next sample of the program.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Duration,
    pub(super) took: Duration,
    /// Each with its detail.
    pub(super) seen: Vec<(Kind, String)>,
}

#[derive(Clone, Debug)]
pub(super) struct Invariant {
    pub(super) id: &'static str,
    pub(super) what: &'static str,
    pub(super) violation: Option<String>,
}

/// The result of an expectation in one run.
#[derive(Clone, Debug)]
pub(super) struct ExpectationResult {
    pub(super) is_met: bool,
    /// The period that decides, with the machine of its row.
    pub(super) worst: Option<(Period, Option<usize>)>,
}

impl Report {
    pub(super) fn new(timeline: &Timeline, verdicts: &Verdicts) -> Self {
        let (violations, mut invariants) = (verdicts.violations(), Vec::new());
        for &(id, what) in FILE_INVARIANTS.iter().chain(INVARIANTS) {
            if 0 < verdicts.count(id) {
                let violation = violations.iter().find(|it| it.id == id).map(|it| it.text.clone());
                invariants.push(Invariant { id, what, violation });
            }
        }
        let (rows, actions, listed, unread) = Default::default();
        Self { timeline: timeline.clone(), rows, invariants, actions, listed, unread }
    }

    /// Whether all expectations are met, and all invariants hold.
    pub fn has_passed(&self, scenario: &Scenario) -> bool {
        self.first_unmet(scenario).is_none() && self.breaks_no_invariant()
    }

    /// Whether all invariants hold.
    pub fn breaks_no_invariant(&self) -> bool {
        self.invariants.iter().all(|it| it.violation.is_none())
    }

    /// The kinds of the changes that the datacenters list as lost, such as `key` and `revocation`.
    pub fn lost_kinds(&self) -> BTreeSet<&str> {
        self.listed.iter().flatten().flat_map(|it| count_by_kind(it).into_keys()).collect()
    }

    /// The position of the first expectation that is not met.
    pub fn first_unmet(&self, scenario: &Scenario) -> Option<usize> {
        scenario.workload.expectations.iter().position(|it| !self.judge(it).is_met)
    }

    /// `origin` is the time of the samples at which the timeline began.
    pub(super) fn add_row(
        &mut self,
        client: usize,
        machine: Option<usize>,
        mut samples: Vec<Sample>,
        origin: Duration,
    ) {
        samples.sort_by_key(|it| it.at);
        let length = self.timeline.length;
        let relative = |at: Duration| at.saturating_sub(origin).min(length);
        let mut row = Row { client, machine, periods: Vec::new(), slowest: Duration::ZERO };
        for (number, sample) in samples.iter().enumerate() {
            let begin = relative(sample.at);
            let end = samples.get(number + 1).map_or(length, |it| relative(it.at));
            if begin == end {
                continue;
            }
            if sample.seen.iter().all(|it| it.0 != Kind::Failed) {
                row.slowest = row.slowest.max(sample.took);
            }
            for (kind, detail) in &sample.seen {
                match row.periods.iter_mut().rfind(|it| it.kind == *kind) {
                    Some(last) if begin < last.end + GAP_MAX => last.end = end,
                    _ => {
                        row.periods.push(Period {
                            kind: *kind,
                            begin,
                            end,
                            detail: detail.clone(),
                        });
                    }
                }
            }
        }
        self.rows.push(row);
    }

    /// Adds periods to the last row.
    pub(super) fn add_periods(
        &mut self,
        kind: Kind,
        times: Vec<Range<Duration>>,
        origin: Duration,
    ) {
        let relative = |at: Duration| at.saturating_sub(origin).min(self.timeline.length);
        let row = self.rows.last_mut().expect("a row was added");
        for time in times {
            let (begin, end) = (relative(time.start), relative(time.end));
            row.periods.extend((begin < end).then(|| Period {
                kind,
                begin,
                end,
                detail: String::new(),
            }));
        }
        row.periods.sort_by_key(|it| it.begin);
    }

    pub(super) fn add_actions(&mut self, results: &[ActionResult], origin: Duration) {
        for result in results {
            let [begin, end] = [result.begin, result.end].map(|it| it.saturating_sub(origin));
            self.actions.push(ActionResult { begin, end, ..result.clone() });
        }
    }

    /// A period that lasts until the end of the run may be longer than any limit.
    pub(super) fn judge(&self, expectation: &Expectation) -> ExpectationResult {
        let breaks = |it: &Period| expectation.limit < it.length() || self.is_unfinished(it);
        let periods = self.periods(expectation.client, expectation.kind);
        let worst = periods.into_iter().rev().max_by_key(|it| (breaks(&it.0), it.0.length()));
        let is_unknown =
            expectation.kind == Kind::Lost && self.unread.contains(&expectation.client);
        let is_met = !is_unknown && !worst.as_ref().is_some_and(|it| breaks(&it.0));
        ExpectationResult { is_met, worst }
    }

    /// The periods of a client that have this kind, each with the machine of its row, in the order of time.
    pub(super) fn periods(&self, client: usize, kind: Kind) -> Vec<(Period, Option<usize>)> {
        let mut all = Vec::new();
        for row in self.rows.iter().filter(|it| it.client == client) {
            let periods = row.periods.iter().filter(|it| it.kind == kind);
            all.extend(periods.map(|it| (it.clone(), row.machine)));
        }
        all.sort_by_key(|it| it.0.begin);
        all
    }

    pub(super) fn is_unfinished(&self, period: &Period) -> bool {
        period.end == self.timeline.length
    }
}

impl Period {
    /// The time from its beginning to its end.
    pub fn length(&self) -> Duration {
        self.end - self.begin
    }
}

impl Kind {
    /// Those that no program wants.
    pub const TROUBLES: [Self; 7] = [
        Self::Failed,
        Self::Lost,
        Self::Lag,
        Self::Dead,
        Self::Stale,
        Self::NoHolder,
        Self::TwoHolders,
    ];

    /// In JSON, and in the names of expectations.
    pub(super) const fn name(self) -> &'static str {
        self.words()[0]
    }

    /// In a report.
    pub(super) const fn label(self) -> &'static str {
        self.words()[1]
    }

    /// After the name of a client and "never".
    pub(super) const fn verb(self) -> &'static str {
        self.words()[2]
    }

    const fn words(self) -> [&'static str; 3] {
        match self {
            Self::Failed => ["failed", "failed", "fails"],
            Self::Lost => ["lost", "lost writes", "loses writes"],
            Self::Lag => ["lag", "lag", "sees a lag"],
            Self::Dead => ["dead", "dead instances", "gets dead instances"],
            Self::Stale => ["stale", "stale answers", "gets stale answers"],
            Self::NoHolder => ["no_holder", "no holder", "lacks a holder"],
            Self::TwoHolders => ["two_holders", "two holders", "has two holders"],
            Self::Holds => ["holds", "holds the lock", "holds the lock"],
            Self::Off => ["off", "no power", "is without power"],
        }
    }
}

fn count_by_kind(changes: &[LostChange]) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for change in changes {
        let kind = if change.is_revocation { "revocation" } else { &change.kind };
        *counts.entry(kind).or_default() += 1;
    }
    counts
}

/// A shorter pause does not end a period. A single correct answer would otherwise halve an outage.
const GAP_MAX: Duration = Duration::from_secs(1);
