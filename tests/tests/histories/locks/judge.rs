//! Checks the turns of a lock, which are sorted by their fencing tokens.

use std::time::Duration;

use super::{CONTENDERS, Turn};

/// Returns the violations of a history that lasted until `end`.
pub(super) fn check(turns: &[Turn], end: Duration) -> Vec<String> {
    let mut violations = Vec::new();
    let mut before = Turn::default();
    for (n, turn) in turns.iter().enumerate() {
        let overtakers = turns[..n].iter().rev().take_while(|it| turn.asked < it.start);
        let rules = [
            (turn.token == before.token, "two holders have one token"),
            (turn.start < before.end, "the lock was not free"),
            (before.end + FAILOVER_MAX < turn.start, "the lock was not passed on"),
            // Others can take one turn while the request travels, and one while it is in the queue.
            (2 * CONTENDERS < overtakers.count(), "the queue was not fair"),
        ];
        for (_, text) in rules.iter().filter(|it| it.0) {
            violations.push(format!("{text}: {before:?}, then {turn:?}"));
        }
        before = *turn;
    }
    if before.end + FAILOVER_MAX < end {
        violations.push(format!("the lock was not passed on: {before:?} was the last"));
    }
    violations
}

/// Describes how often the lock was held, and how long it was unused between two turns.
pub(super) fn figures(turns: &[Turn]) -> String {
    let mut gaps: Vec<_> =
        turns.windows(2).map(|it| it[1].start.saturating_sub(it[0].end)).collect();
    gaps.sort();
    let at = |percent| gaps.get(gaps.len().saturating_sub(1) * percent / 100).copied();
    let [median, p99, max] = [50, 99, 100].map(|it| at(it).unwrap_or_default());
    let counts = (0..CONTENDERS).map(|id| turns.iter().filter(|it| it.client == id).count());
    let (count, fewest) = (turns.len(), counts.min().unwrap());
    let deaths = turns.iter().filter(|it| it.died).count();
    format!(
        "{count} turns, at least {fewest} per client, {deaths} holders died; \
         hand-overs: median {median:.1?}, p99 {p99:.1?}, longest {max:.1?}"
    )
}

/// How long a free lock may be unused: an election, and the timeouts of the holder and of the next client. The
/// faults of a long run last longer.
const FAILOVER_MAX: Duration = Duration::from_secs(10);

#[test]
fn each_kind_of_violation_is_found() {
    let secs = Duration::from_secs;
    let turn =
        |token, start| Turn { token, start: secs(start), end: secs(start + 2), ..Turn::default() };
    let cases = [
        (vec![turn(1, 0), turn(1, 2)], "two holders"),
        (vec![turn(1, 0), turn(2, 1)], "not free"),
        (vec![turn(1, 0), turn(2, 13)], "not passed on"),
        (vec![turn(1, 0)], "was the last"),
        ((1..103).map(|n| turn(n, 2 * n)).collect(), "not fair"),
    ];
    for (turns, want) in cases {
        let violations = check(&turns, secs(13));
        assert!(matches!(&violations[..], [it] if it.contains(want)), "{want}: {violations:?}");
    }
}
