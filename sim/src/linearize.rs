//! Checks whether a history of one register is linearizable, with the search of Wing and Gong
//! (1993) and Lowe's cache of visited states (2017).
//!
//! The oracle for keys needs no search. It takes the order of the log, and checks that this order
//! explains the responses. The search relies only on what clients saw. It checks a sample of the
//! runs, because that oracle could be wrong itself.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::Record;
use crate::oracle::Outcome;
use crate::time::SimTime;
use crate::workload::{Action, KEYS, Mode};

/// An operation on a register.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Operation {
    /// When the client sent the request.
    pub invoked: SimTime,
    /// When the client received the response. `None`, if it is unknown whether the operation took
    /// effect.
    pub returned: Option<SimTime>,
    /// The operation and its result.
    pub call: Call,
}

/// An operation and its result. Numbers stand for values, and `None` for an empty register.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Call {
    /// The value was written.
    Write(Option<u32>),
    /// The value was read.
    Read(Option<u32>),
    /// The first value was replaced by the second.
    Swap(Option<u32>, Option<u32>),
    /// The value was removed, or the register was already empty.
    Remove(u32),
    /// The register had a different value than this.
    Differs(Option<u32>),
}

/// The result of a search.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// An order of the operations explains all results.
    Linearizable,
    /// No order explains all results.
    Impossible,
    /// The search gave up.
    TooHard,
}

/// Searches for an order of the operations that explains all results. Gives up after `steps_max`
/// steps.
pub fn check(operations: &[Operation], steps_max: u64) -> Verdict {
    let mut search = Search::new(operations);
    let mut state = None;
    let mut done = vec![0_u64; operations.len().div_ceil(64)];
    let mut tried: BTreeSet<(Vec<u64>, Option<u32>)> = BTreeSet::new();
    let mut path: Vec<(usize, Option<u32>)> = Vec::new();
    let mut open = operations.iter().filter(|it| it.returned.is_some()).count();
    let mut at = search.next[HEAD];
    let mut steps = 0;
    while open != 0 {
        steps += 1;
        if steps_max < steps {
            return Verdict::TooHard;
        }
        if let Some(n) = search.call_at(at)
            && let Some(after) = operations[n].call.apply(state)
        {
            done[n / 64] |= 1 << (n % 64);
            if tried.insert((done.clone(), after)) {
                path.push((n, state));
                state = after;
                open -= usize::from(operations[n].returned.is_some());
                search.remove(n);
                at = search.next[HEAD];
                continue;
            }
            done[n / 64] &= !(1 << (n % 64));
        }
        if search.call_at(at).is_some() {
            at = search.next[at];
            continue;
        }
        // The next event is the end of an operation that cannot have taken effect in this order.
        // Undo the last choice.
        let Some((n, before)) = path.pop() else { return Verdict::Impossible };
        search.put_back(n);
        done[n / 64] &= !(1 << (n % 64));
        open += usize::from(operations[n].returned.is_some());
        state = before;
        at = search.next[search.call(n)];
    }
    Verdict::Linearizable
}

impl Call {
    /// Returns the register after this operation, or `None` if the operation is impossible in
    /// `state`.
    fn apply(self, state: Option<u32>) -> Option<Option<u32>> {
        match self {
            Self::Write(value) => Some(value),
            Self::Read(value) => (value == state).then_some(state),
            Self::Swap(from, to) => (from == state).then_some(to),
            Self::Remove(value) => state.is_none_or(|it| it == value).then_some(None),
            Self::Differs(value) => (value != state).then_some(state),
        }
    }
}

/// The calls and returns in the order of time: a linked list from which the events of an operation
/// can be removed and put back.
struct Search {
    next: Vec<usize>,
    prev: Vec<usize>,
    /// The operation of each element, and whether the element is its call. `None` for the ends of the list.
    what: Vec<Option<(usize, bool)>>,
    calls: Vec<usize>,
    returns: Vec<Option<usize>>,
}

/// The list element before the first event.
const HEAD: usize = 0;

impl Search {
    fn new(operations: &[Operation]) -> Self {
        let mut events = Vec::with_capacity(operations.len() * 2);
        for (n, it) in operations.iter().enumerate() {
            events.push((it.invoked, true, n));
            events.extend(it.returned.map(|at| (at, false, n)));
        }
        // An operation that ends when another begins comes before it.
        events.sort_by_key(|(at, call, n)| (*at, *call, *n));
        let len = events.len() + 2;
        let mut this = Self {
            next: (1..=len).collect(),
            prev: (0..len).map(|it| it.saturating_sub(1)).collect(),
            what: vec![None; len],
            calls: vec![HEAD; operations.len()],
            returns: vec![None; operations.len()],
        };
        for (element, (_, call, n)) in (1..).zip(events) {
            this.what[element] = Some((n, call));
            if call {
                this.calls[n] = element;
            } else {
                this.returns[n] = Some(element);
            }
        }
        this
    }

    fn call_at(&self, element: usize) -> Option<usize> {
        self.what[element].and_then(|(n, call)| call.then_some(n))
    }

    fn call(&self, n: usize) -> usize {
        self.calls[n]
    }

    /// Removes the events of an operation from the list.
    fn remove(&mut self, n: usize) {
        self.unlink(self.calls[n]);
        if let Some(element) = self.returns[n] {
            self.unlink(element);
        }
    }

    /// Inserts the events of the operation that was removed last.
    fn put_back(&mut self, n: usize) {
        if let Some(element) = self.returns[n] {
            self.link(element);
        }
        self.link(self.calls[n]);
    }

    fn unlink(&mut self, element: usize) {
        let (prev, next) = (self.prev[element], self.next[element]);
        self.next[prev] = next;
        self.prev[next] = prev;
    }

    fn link(&mut self, element: usize) {
        let (prev, next) = (self.prev[element], self.next[element]);
        self.next[prev] = element;
        self.prev[next] = element;
    }
}

/// Returns the history of each key. It leaves out reads that may be stale, and writes of unknown
/// outcome whose values no client has seen. `trust_leases` says whether default reads must be
/// fresh, as consistent ones must.
pub fn histories(records: &[Record], trust_leases: bool) -> BTreeMap<&'static str, Vec<Operation>> {
    let mut values = BTreeMap::new();
    let mut histories: BTreeMap<&'static str, Vec<Operation>> = BTreeMap::new();
    let seen: BTreeSet<&str> = records.iter().filter_map(|it| it.seen.as_deref()).collect();
    for record in records {
        let (invoked, returned) = (record.request.sent, record.returned);
        let mut note = |key: &'static str, returned, call| {
            let operation = Operation { invoked, returned, call };
            histories.entry(key).or_default().push(operation);
        };
        let mut number = |value: &str| {
            let next = values.len() as u32;
            *values.entry(value.to_owned()).or_insert(next)
        };
        let subject = record.request.action.subject();
        match (record.request.action, record.observation.outcome) {
            (_, Outcome::Refused | Outcome::Done(false)) => {}
            (Action::Get(_, mode), Outcome::Read) => {
                if mode == Mode::Consistent || mode == Mode::Default && trust_leases {
                    note(subject, returned, Call::Read(record.seen.as_deref().map(&mut number)));
                }
            }
            (Action::Set(_) | Action::Cas(_) | Action::Create(_), outcome) => {
                let value = crate::oracle::base64(&record.request.value);
                let known = outcome != Outcome::Unknown;
                if known || seen.contains(value.as_str()) {
                    let returned = returned.filter(|_| known);
                    note(subject, returned, Call::Write(Some(number(&value))));
                }
            }
            (Action::Delete(_) | Action::DeleteCas(_), outcome) => {
                let returned = returned.filter(|_| outcome != Outcome::Unknown);
                note(subject, returned, Call::Write(None));
            }
            (Action::DeleteTree(_), outcome) => {
                let returned = returned.filter(|_| outcome != Outcome::Unknown);
                for key in KEYS.into_iter().filter(|it| it.starts_with(subject)) {
                    note(key, returned, Call::Write(None));
                }
            }
            (
                Action::Get(..)
                | Action::List(..)
                | Action::Keys(..)
                | Action::Watch(..)
                | Action::WatchTree(..)
                | Action::WatchKeys(..)
                | Action::Coordination(_)
                | Action::Local(_)
                | Action::Lookup(..),
                _,
            ) => {}
        }
    }
    // Other keys also change without a request, as when a session ends.
    histories.retain(|key, _| KEYS.contains(key));
    histories
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_base::rng::Rng;

    const STEPS: u64 = 1_000_000;

    fn operation(invoked: u64, returned: u64, call: Call) -> Operation {
        let returned = (returned != 0).then_some(SimTime(returned));
        Operation { invoked: SimTime(invoked), returned, call }
    }

    /// A name, the calls with their times of beginning and end, and whether the history is legal.
    type Case<'a> = (&'a str, &'a [(u64, u64, Call)], bool);

    #[test]
    fn short_histories_get_the_right_verdict() {
        use Call::{Read, Write};
        let (one, two) = (Some(1), Some(2));
        let cases: [Case<'_>; 9] = [
            ("no operations", &[], true),
            ("a write is seen", &[(1, 2, Write(one)), (3, 4, Read(one))], true),
            ("a write is missed", &[(1, 2, Write(one)), (3, 4, Read(None))], false),
            ("a write is missed while it happens", &[(1, 4, Write(one)), (2, 3, Read(None))], true),
            (
                "a value is seen and then missing",
                &[(1, 9, Write(one)), (2, 3, Read(one)), (4, 5, Read(None))],
                false,
            ),
            (
                "a write of unknown outcome took effect",
                &[(1, 0, Write(one)), (5, 6, Read(one))],
                true,
            ),
            (
                "a write of unknown outcome had no effect",
                &[(1, 0, Write(one)), (5, 6, Read(None))],
                true,
            ),
            ("a value that was never written", &[(5, 6, Read(two))], false),
            (
                "reads that need two different orders",
                &[
                    (1, 9, Write(one)),
                    (1, 9, Write(two)),
                    (2, 3, Read(one)),
                    (4, 5, Read(two)),
                    (6, 7, Read(one)),
                ],
                false,
            ),
        ];
        for (name, history, possible) in cases {
            let history: Vec<_> =
                history.iter().map(|&(a, b, call)| operation(a, b, call)).collect();
            let want = if possible { Verdict::Linearizable } else { Verdict::Impossible };
            assert_eq!(check(&history, STEPS), want, "{name}");
        }
    }

    /// Returns a history of concurrent operations on a correct register.
    fn legal(seed: u64, count: u64) -> Vec<Operation> {
        let mut rng = Rng::new(seed);
        let mut state = None;
        (0..count)
            .map(|n| {
                let at = n * 10;
                let call = if rng.chance(1, 2) {
                    state = Some(n as u32);
                    Call::Write(state)
                } else {
                    Call::Read(state)
                };
                operation(at + 10 - rng.below(9), at + 11 + rng.below(60), call)
            })
            .collect()
    }

    #[test]
    fn a_legal_history_passes_until_a_stale_read_is_added() {
        for seed in 0..40 {
            let mut history = legal(seed, 60);
            assert_eq!(check(&history, STEPS), Verdict::Linearizable, "seed {seed}");
            // A later read returns a value that was overwritten.
            let writes = history.iter().filter(|it| matches!(it.call, Call::Write(_)));
            let Some(Call::Write(old)) = writes.map(|it| it.call).next() else { continue };
            history.push(operation(10_000, 10_001, Call::Write(Some(9_999))));
            history.push(operation(10_002, 10_003, Call::Read(old)));
            assert_eq!(check(&history, STEPS), Verdict::Impossible, "seed {seed}");
        }
    }

    #[test]
    fn the_search_gives_up_after_the_maximum_number_of_steps() {
        assert_eq!(check(&legal(1, 60), 3), Verdict::TooHard);
    }
}
