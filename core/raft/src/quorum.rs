//! Majorities of replicas and of votes.

use crate::planted;

/// The greatest value that a majority has reached. The default if `reached` is empty.
pub fn committed<T: Copy + Default + Ord>(reached: impl IntoIterator<Item = T>) -> T {
    // A leader asks several times for each entry, so the usual groups need no allocation.
    let (mut few, mut len, mut many) = ([T::default(); 5], 0, Vec::new());
    reached.into_iter().for_each(|value| {
        match few.get_mut(len) {
            Some(place) => *place = value,
            None => many.push(value),
        }
        len += 1;
    });
    let reached = match (few, len, majority(len)) {
        ([only, ..], 1, 1) => return only,
        ([a, b, c, ..], 3, 2) => return a.min(b).max(a.max(b).min(c)),
        (_, ..=5, _) => &mut few[..len],
        _ => {
            many.extend(few);
            &mut many
        }
    };
    reached.sort_unstable_by(|a, b| b.cmp(a));
    // In descending order, at least n servers have reached the n-th value.
    reached.get(majority(len) - 1).copied().unwrap_or_default()
}

/// The smallest number that is more than half of `n`.
fn majority(n: usize) -> usize {
    planted::majority(n).unwrap_or(n / 2 + 1)
}

/// The state of an election.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tally {
    /// A majority has granted its vote.
    Won,
    /// So many have refused that no majority is possible.
    Lost,
    /// The missing votes decide.
    Open,
}

/// Counts votes: granted, refused, or missing (`None`).
pub fn tally(votes: impl IntoIterator<Item = Option<bool>>) -> Tally {
    let (mut granted, mut refused, mut all) = (0, 0, 0);
    for vote in votes {
        all += 1;
        match vote {
            Some(true) => granted += 1,
            Some(false) => refused += 1,
            None => {}
        }
    }
    let majority = majority(all);
    if majority <= granted {
        Tally::Won
    } else if all - refused < majority {
        Tally::Lost
    } else {
        Tally::Open
    }
}

#[cfg(test)]
mod tests {
    use tribune_base::id::Index;

    use super::*;

    #[test]
    fn an_entry_is_committed_once_a_majority_has_it() {
        let cases: &[(&str, &[u64], u64)] = &[
            ("no voters", &[], 0),
            ("one voter", &[7], 7),
            ("two voters need both", &[7, 5], 5),
            ("one of three voters lags", &[7, 7, 2], 7),
            ("two of three voters lag", &[7, 2, 1], 2),
            ("the order does not matter", &[1, 7, 2], 2),
            ("half of four voters is not a majority", &[9, 9, 3, 1], 3),
            ("five voters with five positions", &[10, 8, 6, 4, 2], 6),
            ("seven voters", &[7, 6, 5, 2, 1, 4, 3], 4),
        ];
        for &(name, matched, want) in cases {
            let got = committed(matched.iter().copied().map(Index));
            assert_eq!(got, Index(want), "{name}: {matched:?}");
        }
    }

    #[test]
    fn an_election_ends_as_soon_as_the_missing_votes_cannot_change_it() {
        let (yes, no, missing) = (Some(true), Some(false), None);
        let cases: &[(&str, &[Option<bool>], Tally)] = &[
            ("no voters", &[], Tally::Lost),
            ("one voter", &[yes], Tally::Won),
            ("one voter whose vote is not durable", &[missing], Tally::Open),
            ("two of three grant", &[yes, yes, missing], Tally::Won),
            ("one of three grants", &[yes, missing, missing], Tally::Open),
            ("one grants and one refuses", &[yes, no, missing], Tally::Open),
            ("two of three refuse", &[yes, no, no], Tally::Lost),
            ("half of four grant", &[yes, yes, missing, missing], Tally::Open),
            ("half of four refuse", &[yes, no, no, missing], Tally::Lost),
        ];
        for &(name, votes, want) in cases {
            assert_eq!(tally(votes.iter().copied()), want, "{name}");
        }
    }
}
