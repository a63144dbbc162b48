//! The invariants of the scenarios with several datacenters, and the results of their checks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;

use tribune_base::time::Duration;

/// The id of an invariant, and what it requires.
pub type Invariant = (&'static str, &'static str);

/// All invariants, in the order of the table.
pub const INVARIANTS: &[Invariant] = &[
    (
        "MD-1",
        "a request for a datacenter is answered from the state of that datacenter, with its index",
    ),
    (
        "MD-2",
        "a lost datacenter slows no other; requests for it fail in time, with the right error",
    ),
    (
        "MD-3",
        "a write to another datacenter takes effect at most once, and never if it was refused",
    ),
    ("MD-4", "members and nodes of a datacenter do not appear in another"),
    (
        "MD-5",
        "the WAN pool has only servers, and requests between datacenters work soon after a fault",
    ),
    ("MD-6", "the list of datacenters is complete and returned at once"),
    ("KV-2", "acknowledged writes are visible, also after crashes"),
    ("BQ-2", "an index is never zero and never goes back"),
    ("BQ-4", "each request is answered in time"),
    ("CH-2", "queries over HTTP and DNS return exactly the healthy instances"),
    ("LV-1", "after the last fault, each datacenter has a leader"),
    ("LV-2", "after the last fault, each datacenter accepts writes and reaches all others"),
    ("LV-3", "many clients that send requests at once are answered"),
    ("panic", "no assertion in the program fails"),
];

/// Only the clients of a scenario file check these.
pub(crate) const FILE_INVARIANTS: &[Invariant] = &[
    ("LK-4", "each new holder of a lock gets a greater fencing token"),
    ("FD-3", "each acknowledged write survives, is superseded, or is listed as lost"),
];

/// The results of the checks so far. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Verdicts(Rc<RefCell<State>>);

#[derive(Debug, Default)]
struct State {
    now: Duration,
    counts: BTreeMap<&'static str, u64>,
    broken: Vec<Violation>,
}

/// A violated invariant.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Violation {
    /// The id of the invariant.
    pub id: &'static str,
    /// When it was detected.
    pub at: Duration,
    /// A description of the violation.
    pub text: String,
}

impl Verdicts {
    /// Counts a check of the invariant `id`, and records a violation unless it `holds`.
    pub fn check(&self, id: &'static str, holds: bool, text: impl FnOnce() -> String) {
        let mut all = INVARIANTS.iter().chain(FILE_INVARIANTS);
        debug_assert!(all.any(|it| it.0 == id), "{id} is not in the list");
        let mut state = self.0.borrow_mut();
        *state.counts.entry(id).or_default() += 1;
        if !holds {
            let at = turmoil::sim_elapsed().unwrap_or(state.now);
            state.broken.push(Violation { id, at, text: text() });
        }
    }

    /// Sets the time for checks outside of the simulated hosts.
    pub(crate) fn at(&self, now: Duration) {
        self.0.borrow_mut().now = now;
    }

    /// Whether there was a violation.
    pub fn are_broken(&self) -> bool {
        !self.0.borrow().broken.is_empty()
    }

    /// Returns all violations, in the order of their detection.
    pub fn violations(&self) -> Vec<Violation> {
        self.0.borrow().broken.clone()
    }

    /// Returns the number of checks of the invariant `id`.
    pub fn count(&self, id: &str) -> u64 {
        self.0.borrow().counts.get(id).copied().unwrap_or_default()
    }

    /// Returns the number of all checks.
    pub fn sum(&self) -> u64 {
        self.0.borrow().counts.values().sum()
    }

    /// Renders the results as a table.
    pub fn table(&self) -> String {
        let mut text =
            format!("{:<6} {:>8}  {:<9} {}\n", "", "checked", "verdict", "what must hold");
        for (id, what) in INVARIANTS {
            let broken = self.0.borrow().broken.iter().any(|it| it.id == *id);
            let count = self.count(id);
            let verdict = match count {
                _ if broken => "VIOLATED",
                0 => "-",
                _ => "holds",
            };
            let _ = writeln!(text, "{id:<6} {count:>8}  {verdict:<9} {what}");
        }
        text
    }
}

#[test]
fn the_table_shows_the_number_of_checks_and_the_result() {
    let verdicts = Verdicts::default();
    verdicts.check("MD-1", true, || unreachable!("it holds"));
    verdicts.check("MD-1", true, || unreachable!("it holds"));
    assert!(!verdicts.are_broken());
    verdicts.at(Duration::from_secs(3));
    verdicts.check("MD-6", false, || "dc2 is missing".into());
    let table = verdicts.table();
    assert!(table.contains("MD-1          2  holds"), "{table}");
    assert!(table.contains("MD-6          1  VIOLATED"), "{table}");
    assert!(table.contains("MD-5          0  -"), "{table}");
    assert_eq!(verdicts.violations()[0].at, Duration::from_secs(3));
}
