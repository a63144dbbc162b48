//! Items of earlier releases that the simulator no longer uses.

use tribune_base::bug::Bug;

/// Returns the seed of a bug in a document with a [`table`](crate::bugs::table).
#[deprecated(since = "0.3.0", note = "tests read their seeds with `tribune_golden::seeds`")]
pub fn seed_in(document: &str, bug: Bug) -> Option<u64> {
    let start = format!("| {} |", bug.id());
    document.lines().find(|it| it.starts_with(&start))?.rsplit('|').nth(3)?.trim().parse().ok()
}

/// Checks the history of one key.
pub mod register {
    #![allow(deprecated)]

    use crate::linearize::{self, Operation, Verdict};

    /// Why a history was not accepted.
    #[deprecated(since = "0.4.0", note = "use `linearize::Verdict`")]
    #[derive(Clone, Debug, Eq, PartialEq)]
    pub enum Violation {
        /// No order explains the results of the operations at these positions.
        Impossible(Vec<usize>),
        /// The search gave up.
        TooHard,
    }

    /// Checks whether the history is linearizable.
    ///
    /// # Errors
    ///
    /// Fails if no order explains the results, or if the search gave up.
    #[deprecated(since = "0.4.0", note = "use `linearize::check`")]
    pub fn check(history: &[Operation]) -> Result<(), Violation> {
        match linearize::check(history, 1_000_000) {
            Verdict::Linearizable => Ok(()),
            Verdict::Impossible => Err(Violation::Impossible((0..history.len()).collect())),
            Verdict::TooHard => Err(Violation::TooHard),
        }
    }
}
