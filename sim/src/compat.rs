//! Items of earlier releases that the simulator no longer uses.

use tribune_base::bug::Bug;

/// Returns the seed of a bug in a document with a [`table`](crate::bugs::table).
#[deprecated(since = "0.3.0", note = "tests read their seeds with `tribune_golden::seeds`")]
pub fn seed_in(document: &str, bug: Bug) -> Option<u64> {
    let start = format!("| {} |", bug.id());
    document.lines().find(|it| it.starts_with(&start))?.rsplit('|').nth(3)?.trim().parse().ok()
}
