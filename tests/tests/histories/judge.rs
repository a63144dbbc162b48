//! Checks whether a history is linearizable.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tribune_sim::linearize::{Call, Operation};
use tribune_sim::register::{self, Violation};
use tribune_sim::time::SimTime;

use crate::clients::{Outcome, Record};

/// Returns all violations in a history.
pub(crate) fn check(records: &[Record]) -> Vec<String> {
    let mut keys: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
    for it in records {
        keys.entry(&it.key).or_default().push(it);
    }
    let mut violations = Vec::new();
    for (key, records) in keys {
        violations.extend(impossible_order(key, &records));
        violations.extend(unwritten_values(key, &records));
    }
    violations
}

/// Returns a violation if the operations on a key have no linearizable order.
fn impossible_order(key: &str, records: &[&Record]) -> Option<String> {
    let checked = records.iter().filter_map(|it| Some((*it, operation(it)?)));
    let (records, operations): (Vec<_>, Vec<_>) = checked.unzip();
    match register::check(&operations) {
        Ok(()) => None,
        Err(Violation::TooHard) => Some(format!("{key} takes too long to check")),
        Err(Violation::Impossible(conflict)) => {
            let lines: Vec<_> = conflict.into_iter().map(|it| records[it].to_string()).collect();
            Some(format!("{key} is not linearizable:\n{}", lines.join("\n")))
        }
    }
}

fn operation(record: &Record) -> Option<Operation> {
    let sim_time = |it: Duration| SimTime(it.as_nanos() as u64);
    let (call, known) = match record.outcome {
        Outcome::Done(call) => (call, true),
        Outcome::Unknown(call) => (call, false),
        Outcome::Stale(_) | Outcome::Refused(..) => return None,
    };
    let returned = known.then(|| sim_time(record.returned));
    Some(Operation { invoked: sim_time(record.invoked), returned, call })
}

/// Returns the reads of values that no write had requested before. This also covers stale reads.
fn unwritten_values(key: &str, records: &[&Record]) -> Vec<String> {
    let mut written = BTreeMap::new();
    for it in records {
        if let Outcome::Done(call) | Outcome::Unknown(call) = it.outcome
            && let Call::Write(Some(value)) | Call::Swap(_, Some(value)) = call
        {
            written.insert(value, it.invoked);
        }
    }
    let mut violations = Vec::new();
    for it in records {
        if let Outcome::Stale(Some(value)) | Outcome::Done(Call::Read(Some(value))) = it.outcome
            && written.get(&value).is_none_or(|invoked| it.returned < *invoked)
        {
            violations.push(format!("{key} has a value that no client had written: {it}"));
        }
    }
    violations
}

/// Returns the longest time between two acknowledged writes.
pub(crate) fn longest_pause(records: &[Record]) -> Duration {
    let wrote = |it: &&Record| {
        matches!(it.outcome, Outcome::Done(Call::Write(_) | Call::Swap(..) | Call::Remove(_)))
    };
    let mut ends: Vec<_> = records.iter().filter(wrote).map(|it| it.returned).collect();
    ends.sort();
    ends.windows(2).map(|it| it[1] - it[0]).max().unwrap_or_default()
}

/// The numbers of operations in a history, by result.
pub(crate) struct Figures {
    done: usize,
    unknown: usize,
    refused: usize,
}

impl Figures {
    pub(crate) fn of(records: &[Record]) -> Self {
        let count =
            |which: fn(&Outcome) -> bool| records.iter().filter(|it| which(&it.outcome)).count();
        Self {
            done: count(|it| matches!(it, Outcome::Done(_) | Outcome::Stale(_))),
            unknown: count(|it| matches!(it, Outcome::Unknown(_))),
            refused: count(|it| matches!(it, Outcome::Refused(..))),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { done, unknown, refused } = self;
        write!(f, "{done} done, {unknown} unknown, {refused} refused")
    }
}
