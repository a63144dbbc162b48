//! Checks the history of one key for linearizability, and finds a small set of operations that explains a
//! violation.
//!
//! The search of [`linearize`] takes exponential time in the number of operations with an unknown outcome.
//! If every value is written at most once, most of them can be resolved before the search:
//!
//! * A write whose value no client saw can be left out, as if it had no effect.
//! * A write whose value a client saw took effect before the end of that client's request.
//!
//! Neither rule applies to removals, because no client can see which removal emptied the key. They stay in
//! the search.

use std::collections::{BTreeMap, BTreeSet};

use crate::linearize::{self, Call, Operation, Verdict};
use crate::time::SimTime;

/// Why a history was not accepted.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Violation {
    /// No order explains the results. Contains the positions of a few operations in the history
    /// that contradict each other.
    Impossible(Vec<usize>),
    /// The search gave up.
    TooHard,
}

/// Checks whether the history is linearizable. Each value must be written at most once.
///
/// # Errors
///
/// Fails if no order explains the results, or if the search gave up.
pub fn check(history: &[Operation]) -> Result<(), Violation> {
    let placed: Vec<Placed<'_>> = history.iter().enumerate().collect();
    match search(&placed) {
        Verdict::Linearizable => Ok(()),
        Verdict::TooHard => Err(Violation::TooHard),
        Verdict::Impossible => {
            let conflict = shrink(placed);
            Err(Violation::Impossible(conflict.into_iter().map(|(n, _)| n).collect()))
        }
    }
}

/// An operation and its position in the history.
type Placed<'a> = (usize, &'a Operation);

fn search(history: &[Placed<'_>]) -> Verdict {
    match linearize::check(&relevant(history, Refusals::Explained), STEPS_MAX) {
        Verdict::TooHard => linearize::check(&relevant(history, Refusals::Trusted), STEPS_MAX),
        verdict @ (Verdict::Linearizable | Verdict::Impossible) => verdict,
    }
}

/// How to treat a refusal ([`Call::Differs`]) that a write of unknown outcome may explain, if no
/// client saw the value of that write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Refusals {
    /// Keep the write in the search.
    Explained,
    /// Leave out the write and the refusal. Violations that are found are still real, but a few are
    /// missed.
    Trusted,
}

/// Returns the operations to search. Leaves out writes of unknown outcome whose values no client
/// saw. The other ones end when their values were first known to be written.
fn relevant(history: &[Placed<'_>], refusals: Refusals) -> Vec<Operation> {
    let seen_by = seen_by(history);
    let needed = needed(history);
    let unseen = |it: &Operation| {
        it.returned.is_none() && it.call.writes().is_some_and(|value| !needed.contains(&value))
    };
    let explains = |it: &Operation| history.iter().any(|(_, other)| may_explain(it, other));
    let dropped = |it: &Operation| unseen(it) && (refusals == Refusals::Trusted || !explains(it));
    let lost: Vec<&Operation> =
        history.iter().map(|(_, it)| *it).filter(|it| dropped(it)).collect();
    let mut relevant = Vec::with_capacity(history.len());
    for (_, it) in history {
        let may_be_explained = lost.iter().any(|unknown| may_explain(unknown, it));
        if dropped(it) || may_be_explained {
            continue;
        }
        let mut it = Operation::clone(it);
        if it.returned.is_none() {
            it.returned = it.call.writes().and_then(|value| seen_by.get(&value).copied());
        }
        relevant.push(it);
    }
    relevant
}

/// Returns the values that must have been written: those that an operation with a known outcome or
/// a removal depends on, directly or through other writes.
fn needed(history: &[Placed<'_>]) -> BTreeSet<u32> {
    let mut needed = BTreeSet::new();
    loop {
        let before = needed.len();
        for (_, it) in history {
            let happened = it.returned.is_some() || it.call.removes();
            if happened || it.call.writes().is_some_and(|value| needed.contains(&value)) {
                needed.extend(it.call.sees());
            }
            if let Call::Remove(value) = it.call {
                needed.insert(value);
            }
        }
        if needed.len() == before {
            return needed;
        }
    }
}

/// Returns the time by which each value had certainly been written: a client had seen it, or had
/// seen a value that replaced it.
fn seen_by(history: &[Placed<'_>]) -> BTreeMap<u32, SimTime> {
    let mut seen_by: BTreeMap<u32, SimTime> = BTreeMap::new();
    loop {
        let before = seen_by.clone();
        for (_, it) in history {
            let happened = it.call.writes().and_then(|value| before.get(&value).copied());
            if let (Some(value), Some(by)) = (it.call.sees(), it.returned.or(happened)) {
                let known = seen_by.entry(value).or_insert(by);
                *known = by.min(*known);
            }
        }
        if seen_by == before {
            return seen_by;
        }
    }
}

/// Returns whether `unknown`, if it took effect, may be the reason for the refusal `other`.
fn may_explain(unknown: &Operation, other: &Operation) -> bool {
    let Call::Differs(value) = other.call else { return false };
    let in_time = other.returned.is_none_or(|it| unknown.invoked < it);
    let replaces = match unknown.call {
        Call::Write(_) => true,
        Call::Swap(from, _) => from == value,
        Call::Read(_) | Call::Remove(_) | Call::Differs(_) => false,
    };
    in_time && replaces
}

/// Leaves out the operations that began after the first contradiction, and then each one that the
/// contradiction does not need.
fn shrink(mut operations: Vec<Placed<'_>>) -> Vec<Placed<'_>> {
    let mut ends: Vec<_> = operations.iter().map(|(_, it)| it.invoked).collect();
    ends.sort();
    let prefix =
        ends.partition_point(|end| search(&until(&operations, *end)) != Verdict::Impossible);
    if let Some(end) = ends.get(prefix) {
        operations = until(&operations, *end);
    }
    for at in (0..operations.len()).rev() {
        if let Some(fewer) = without(&operations, at)
            && search(&fewer) == Verdict::Impossible
        {
            operations = fewer;
        }
    }
    operations
}

/// Returns the operations that began at `end` or before.
fn until<'a>(operations: &[Placed<'a>], end: SimTime) -> Vec<Placed<'a>> {
    operations.iter().filter(|(_, it)| it.invoked <= end).copied().collect()
}

/// Returns the operations without the one at `at`, and without those whose results may depend on
/// it. If the given history is linearizable, the result is, too. Returns `None` if that would leave
/// out a removal, because it is unknown which results depend on it.
fn without<'a>(operations: &[Placed<'a>], at: usize) -> Option<Vec<Placed<'a>>> {
    let (_, dropped) = operations.get(at)?;
    // The values that may not be written without this operation.
    let mut uncertain: BTreeSet<u32> = dropped.call.writes().into_iter().collect();
    loop {
        let before = uncertain.len();
        let dependent = operations.iter().filter(|(_, it)| it.call.names_any(&uncertain));
        uncertain.extend(dependent.filter_map(|(_, it)| it.call.writes()).collect::<Vec<_>>());
        if uncertain.len() == before {
            break;
        }
    }
    let depends = |(n, (_, it)): &(usize, &Placed<'_>)| {
        *n == at || it.call.names_any(&uncertain) || may_explain(dropped, it)
    };
    let (left_out, kept): (Vec<_>, Vec<_>) = operations.iter().enumerate().partition(depends);
    if left_out.iter().any(|(_, (_, it))| it.call.removes()) {
        return None;
    }
    Some(kept.into_iter().map(|(_, it)| *it).collect())
}

impl Call {
    /// Returns the value that the register must have had before.
    const fn sees(self) -> Option<u32> {
        match self {
            Self::Read(value) | Self::Swap(value, _) => value,
            Self::Write(_) | Self::Remove(_) | Self::Differs(_) => None,
        }
    }

    /// Returns the value that the operation wrote.
    const fn writes(self) -> Option<u32> {
        match self {
            Self::Write(value) | Self::Swap(_, value) => value,
            Self::Read(_) | Self::Remove(_) | Self::Differs(_) => None,
        }
    }

    /// Returns whether the register is empty afterwards.
    const fn removes(self) -> bool {
        matches!(self, Self::Write(None) | Self::Swap(_, None) | Self::Remove(_))
    }

    /// Returns whether the operation refers to one of these values.
    fn names_any(self, values: &BTreeSet<u32>) -> bool {
        let [one, two] = match self {
            Self::Swap(from, to) => [from, to],
            Self::Write(value) | Self::Read(value) | Self::Differs(value) => [value, None],
            Self::Remove(value) => [Some(value), None],
        };
        [one, two].into_iter().flatten().any(|it| values.contains(&it))
    }
}

/// The maximum number of steps of a search. They take seconds in builds with all checks.
const STEPS_MAX: u64 = 1_000_000;

#[cfg(test)]
mod tests;
