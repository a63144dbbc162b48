//! A report as JSON. Times are in seconds.

use serde_json::{Value, json};
use tribune_base::time::Duration;

use super::{ActionResult, Invariant, Period, Report, Row};
use crate::scenario::Scenario;
use crate::scenario::timeline::Timeline;
use crate::scenario::workload::Expectation;

impl Report {
    /// Has all periods of all programs.
    pub fn json(&self, scenario: &Scenario) -> Value {
        let expectations =
            scenario.workload.expectations.iter().map(|it| self.expectation_json(it, scenario));
        json!({
            "Seed": self.timeline.seed,
            "Passed": self.has_passed(scenario),
            "Length": number(self.timeline.length),
            "NotSimulated": scenario.left_out_json(),
            "Faults": self.timeline.json(scenario),
            "Actions": Value::from_iter(self.actions.iter().map(|it| action(it, self.timeline.length))),
            "Lost": Value::from_iter(scenario.topology.datacenter_names().zip(self.listed.iter().map(|it| json!(it)))),
            "Clients": Value::from_iter(self.rows.iter().map(|it| row(it, scenario))),
            "Expectations": Value::from_iter(expectations),
            "Invariants": Value::from_iter(self.invariants.iter().map(Invariant::json)),
        })
    }

    pub(in crate::scenario) fn expectation_json(
        &self,
        expectation: &Expectation,
        scenario: &Scenario,
    ) -> Value {
        let judgement = self.judge(expectation);
        json!({
            "Line": expectation.line,
            "Text": expectation.describe(&scenario.workload),
            "Met": judgement.is_met,
            "Limit": number(expectation.limit),
            "Longest": number(judgement.worst.map(|it| it.0.length()).unwrap_or_default()),
            "Seed": self.timeline.seed,
        })
    }
}

impl Scenario {
    pub(in crate::scenario) fn left_out_json(&self) -> Value {
        self.settings
            .left_out
            .iter()
            .map(|(what, line)| json!({ "Setting": what, "Line": line }))
            .collect()
    }
}

impl Timeline {
    /// Lists the faults.
    pub fn json(&self, scenario: &Scenario) -> Value {
        let mut all = Vec::new();
        for step in &self.steps {
            all.push(json!({
                "Line": scenario.faults[step.fault].line,
                "Text": step.text,
                "Machines": Value::from_iter(step.machines.iter().map(|it| scenario.topology.name(*it))),
                "Begin": number(step.begin),
                "End": (step.end < self.length).then(|| number(step.end)),
            }));
        }
        all.into()
    }
}

impl Invariant {
    pub(in crate::scenario) fn json(&self) -> Value {
        json!({ "ID": self.id, "Text": self.what, "Violation": self.violation })
    }
}

impl Period {
    pub(in crate::scenario) fn json(&self) -> Value {
        let Self { kind, begin, end, detail } = self;
        json!({ "Kind": kind.name(), "Begin": number(*begin), "End": number(*end), "Detail": detail })
    }
}

fn action(ActionResult { text, begin, end, error }: &ActionResult, length: Duration) -> Value {
    let end = (*end < length).then(|| number(*end));
    json!({ "Text": text, "Begin": number(*begin), "End": end, "Error": error })
}

fn row(row: &Row, scenario: &Scenario) -> Value {
    json!({
        "Client": scenario.workload.clients[row.client].name,
        "Machine": row.machine.map(|it| scenario.topology.name(it)),
        "Slowest": number(row.slowest),
        "Periods": Value::from_iter(row.periods.iter().map(Period::json)),
    })
}

fn number(time: Duration) -> f64 {
    time.as_millis() as f64 / 1e3
}
