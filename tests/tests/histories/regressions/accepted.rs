//! The outcomes that may be worse than in the last release. Empty the list after each release.

/// A difference that is worth its price.
#[derive(Debug)]
pub(super) struct Accepted {
    /// The name of the workload, as the judge's table has it.
    pub(super) workload: &'static str,
    /// The whole names of its outcomes.
    pub(super) outcomes: &'static [&'static str],
    /// The worst value of the new binary that is accepted, in the unit of the table: %, s, µs or points.
    pub(super) at_most: f64,
    /// The users who pay for it, and what they lose.
    pub(super) paid_by: &'static str,
}

pub(super) const ACCEPTED: &[Accepted] = &[
    Accepted {
        workload: "rollouts/bad values",
        outcomes: &[
            "-service, 2 hang and get SIGTERM: time",
            "-service, 3 hang and get SIGTERM: time",
            "-service, 3 keep crashing: time",
            "-service, 3 keep crashing, a dead instance: time",
            "-verify, 2 hang and get SIGTERM: time",
            "-verify, 3 hang and get SIGTERM: time",
        ],
        at_most: 55.0,
        paid_by: "users of a value that makes instances restart: -timeout counts from the first restart of the last one, as in a \
              rolling replacement",
    },
    Accepted {
        workload: "restarts",
        outcomes: &["clock 2 days behind; restart 1: reads of a valid token that fail"],
        at_most: 100.0,
        paid_by: "programs whose tokens expire, in an outage and until the clock is right: the agent cannot tell a valid token \
              from an expired one",
    },
];

#[test]
fn each_accepted_difference_names_its_outcome_its_size_and_who_pays() {
    let workloads = super::workloads();
    for entry in ACCEPTED {
        assert!(workloads.iter().any(|it| it.name == entry.workload), "no workload: {entry:?}");
        assert!(!entry.outcomes.is_empty(), "no outcome: {entry:?}");
        assert!(entry.at_most.is_finite() && 0.0 < entry.at_most, "no bound: {entry:?}");
        assert!(!entry.paid_by.trim().is_empty(), "no payer: {entry:?}");
    }
}
