//! A report as text for a terminal.

use std::fmt::Write as _;

use tribune_base::time::Duration;

use super::{ActionResult, ExpectationResult, Invariant, Kind, Period, Report, count_by_kind};
use crate::scenario::Scenario;
use crate::scenario::timeline::{Step, Timeline};
use crate::scenario::topology::Machines;

/// The periods of several machines that overlap.
struct Outage {
    all: Period,
    /// Of any single machine.
    longest: Duration,
    machines: Machines,
}

impl Report {
    /// Renders the faults, what each client has seen, the expectations and the invariants.
    pub fn text(&self, scenario: &Scenario, title: &str) -> String {
        let (seed, length) = (self.timeline.seed, seconds(self.timeline.length));
        let mut text = heading(scenario, &format!("{title}, seed {seed}"), &length);
        let mut faults = self.timeline.clone();
        faults.steps.retain(|it| !scenario.faults[it.fault].is_action());
        text += &section("Faults", fault_lines(scenario, &faults));
        text += &section("Actions", self.action_lines());
        let mut lines = Vec::new();
        for number in 0..scenario.workload.clients.len() {
            lines.push(client_line(scenario, number));
            lines.extend(self.outage_lines(scenario, number).iter().map(|it| format!("  {it}")));
        }
        text += &section("What the clients saw", lines);
        text += &section("Changes that are listed as lost", self.listed_lines(scenario));
        text += &section("Expectations", self.expectation_lines(scenario));
        text + &section("Invariants", self.invariants.iter().map(Invariant::line))
    }

    fn action_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for ActionResult { text, begin, end, error } in &self.actions {
            let error = error.as_ref().map(|it| format!(" (WARNING: it has failed: {it})"));
            let times = range(*begin, *end, self.timeline.length);
            lines.push(format!("{times}  {text}{}", error.unwrap_or_default()));
        }
        lines
    }

    fn listed_lines(&self, scenario: &Scenario) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, changes) in scenario.topology.datacenters.iter().zip(&self.listed) {
            let Some(changes) = changes else {
                lines.extend((!self.actions.is_empty()).then(|| format!("{name} does not answer")));
                continue;
            };
            for (kind, count) in count_by_kind(changes) {
                lines.push(format!("{name}: {count} {kind}{}", if count == 1 { "" } else { "s" }));
            }
        }
        lines
    }

    pub(super) fn expectation_lines(&self, scenario: &Scenario) -> Vec<String> {
        let mut lines = Vec::new();
        for expectation in &scenario.workload.expectations {
            let judgement = self.judge(expectation);
            let (what, result) =
                (expectation.describe(&scenario.workload), self.explain(&judgement, scenario));
            lines.push(format!("{}{what}{result}", mark(judgement.is_met)));
        }
        lines
    }

    /// The end of the line of an expectation.
    pub(in crate::scenario) fn explain(
        &self,
        judgement: &ExpectationResult,
        scenario: &Scenario,
    ) -> String {
        let Some((period, machine)) = &judgement.worst else { return String::new() };
        let mut text = format!(": {}", seconds(period.length()));
        text.extend(machine.map(|it| format!(" on {}", scenario.topology.name(it))));
        if self.is_unfinished(period) { text + ", and not over when the run ends" } else { text }
    }

    fn outage_lines(&self, scenario: &Scenario, client: usize) -> Vec<String> {
        let mut lines = Vec::new();
        for kind in Kind::TROUBLES.into_iter().chain([Kind::Holds, Kind::Off]) {
            let mut outages = outages(self.periods(client, kind), kind != Kind::Holds);
            outages.sort_by_key(|it| std::cmp::Reverse(it.longest));
            let rest = outages.split_off(outages.len().min(LINES_MAX));
            let line = |it| self.outage_line(it, client, scenario);
            lines.extend(outages.iter().map(|it| (it.all.begin, line(it))));
            if let Some(next) = rest.first() {
                let (label, count, longest) = (kind.label(), rest.len(), seconds(next.longest));
                lines.push((Duration::MAX, format!("{label}: {count} more, of up to {longest}")));
            }
        }
        lines.sort();
        let mut lines: Vec<_> = lines.into_iter().map(|it| it.1).collect();
        if self.unread.contains(&client) {
            lines.push(
                "lost writes are unknown: their datacenter does not answer at the end".to_owned(),
            );
        }
        if lines.is_empty() {
            lines.push("no trouble".to_owned());
        }
        let slowest = self.rows.iter().filter(|it| it.client == client).map(|it| it.slowest).max();
        let slowest = slowest.filter(|it| SLOW <= *it).map(seconds);
        lines.extend(slowest.map(|it| format!("the slowest answer took {it}")));
        lines
    }

    fn outage_line(
        &self,
        Outage { all, longest, machines }: &Outage,
        client: usize,
        scenario: &Scenario,
    ) -> String {
        let times = range(all.begin, all.end, self.timeline.length);
        let mut line = format!("{times} {:>8}  {}", seconds(*longest), all.kind.label());
        if !machines.is_empty() && 1 < scenario.workload.clients[client].machines.len() {
            _ = write!(line, " on {}", scenario.topology.list(machines));
        }
        if all.detail.is_empty() { line } else { format!("{line}: {}", all.detail) }
    }
}

impl Invariant {
    pub(in crate::scenario) fn line(&self) -> String {
        let violation = self.violation.as_ref().map(|it| format!(" ({}): {it}", self.id));
        format!("{}{}{}", mark(violation.is_none()), self.what, violation.unwrap_or_default())
    }
}

impl Step {
    /// What it does, with the machines that its selectors stand for.
    pub(super) fn describe(&self, scenario: &Scenario) -> String {
        let is_named = |it: &usize| self.text.contains(scenario.topology.name(*it));
        if self.machines.is_empty() {
            return format!("{} (WARNING: no machine had this role then)", self.text);
        }
        if self.machines.iter().all(is_named) {
            return self.text.clone();
        }
        format!("{} ({})", self.text, scenario.topology.list(&self.machines))
    }
}

/// `periods` are in the order of time.
fn outages(periods: Vec<(Period, Option<usize>)>, joins: bool) -> Vec<Outage> {
    let mut outages: Vec<Outage> = Vec::new();
    for (period, machine) in periods {
        match outages.last_mut() {
            Some(last) if joins && period.begin < last.all.end => {
                last.all.end = last.all.end.max(period.end);
                last.longest = last.longest.max(period.length());
                last.machines.extend(machine);
            }
            _ => {
                let (longest, machines) = (period.length(), machine.into_iter().collect());
                outages.push(Outage { all: period, longest, machines });
            }
        }
    }
    outages
}

/// The first line, and the settings that the run leaves out.
pub(in crate::scenario) fn heading(scenario: &Scenario, title: &str, rest: &str) -> String {
    let text = format!("{title}: {} machines, {rest}\n", scenario.topology.machines.len());
    text + &section("Settings that are not simulated", left_out(scenario))
}

pub(super) fn left_out(scenario: &Scenario) -> Option<String> {
    let all = &scenario.settings.left_out;
    let named: Vec<_> = all.iter().map(|(what, line)| format!("{what} (line {line})")).collect();
    (!named.is_empty()).then(|| named.join("; "))
}

pub(in crate::scenario) fn fault_lines(scenario: &Scenario, timeline: &Timeline) -> Vec<String> {
    let mut steps: Vec<_> = timeline.steps.iter().collect();
    steps.sort_by_key(|it| it.begin);
    let line = |it: &&Step| {
        format!("{}  {}", range(it.begin, it.end, timeline.length), it.describe(scenario))
    };
    steps.iter().map(line).collect()
}

pub(in crate::scenario) fn client_line(scenario: &Scenario, client: usize) -> String {
    let client = &scenario.workload.clients[client];
    let what = scenario.workload.describe(client, &scenario.topology);
    format!("{} {what}, on {}", client.name, scenario.topology.list(&client.machines))
}

/// Is empty without lines.
pub(in crate::scenario) fn section(title: &str, lines: impl IntoIterator<Item = String>) -> String {
    let body: String = lines.into_iter().map(|it| format!("  {it}\n")).collect();
    if body.is_empty() { body } else { format!("\n{title}\n{body}") }
}

pub(in crate::scenario) const fn mark(is_good: bool) -> &'static str {
    if is_good { "ok      " } else { "FAILED  " }
}

pub(in crate::scenario) fn seconds(time: Duration) -> String {
    if time < Duration::from_millis(50) && !time.is_zero() {
        return format!("{} ms", time.as_millis().max(1));
    }
    format!("{:.1} s", time.as_secs_f64())
}

pub(super) fn range(begin: Duration, end: Duration, length: Duration) -> String {
    let end =
        if length <= end { "the end".to_owned() } else { format!("{:.1} s", end.as_secs_f64()) };
    format!("{:5.1} to {end:>7}", begin.as_secs_f64())
}

/// How many outages of one kind are listed for a client.
const LINES_MAX: usize = 4;

/// Shorter waits are not worth a line.
const SLOW: Duration = Duration::from_millis(300);
