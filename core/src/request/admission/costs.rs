//! Learns which reads are costly.
//!
//! The cost of a read is unknown until it is over. So the time of each one is recorded under its name: the path of a
//! request, or the name in a DNS question.
//!
//! A template of prepared queries has any number of names. So names also belong to families, which are measured in the
//! same way. The names of a costly family share one queue, until they are known to be costly themselves.

use std::sync::atomic::{AtomicU64, Ordering};

use tribune_api::endpoint::Route;
use tribune_api::plan::Query;
use tribune_base::time::Duration;

use crate::view::View;

/// The recent costs of the reads of one protocol. All threads use them without a lock.
#[derive(Debug, Default)]
pub struct Costs {
    names: Scores,
    families: Scores,
}

/// Each slot has a hash, with its score in the lowest byte. A lost update does no harm.
#[derive(Debug)]
struct Scores([AtomicU64; 512]);

/// The hashes of the name of a read and of its family.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct CostKey {
    own: u64,
    family: u64,
}

impl CostKey {
    /// The key of a name in a family.
    pub fn of(name: &[u8], family: &str) -> Self {
        Self { own: hash(name), family: !hash(family.as_bytes()) }
    }

    /// The family of a prepared query is its template.
    pub fn of_prepared_query(name: &str, view: &View) -> Self {
        Self::of(name.as_bytes(), view.snapshot.all().resolve_query(name).map_or("", |it| &it.name))
    }

    /// The family of any other path is its beginning, which tells the route.
    pub(crate) fn of_request(route: &Route, path: &str, view: &View) -> Self {
        match route.executed_query(path) {
            Some(name) => Self::of_prepared_query(name, view),
            None => Self::of(path.as_bytes(), path.get(..FAMILY_LEN).unwrap_or(path)),
        }
    }

    /// The key of a query that is rendered for many clients. `None`: it reads a single row.
    pub fn of_query(query: &Query, view: &View) -> Option<Self> {
        let text = match query.execution() {
            Some(it) if let Some(rules) = &it.rules => &rules.service,
            Some(it) => return Some(Self::of_prepared_query(&it.name, view)),
            None if query.is_cacheable() || query.is_page() => &format!("{:?}", query.topic()),
            None => return None,
        };
        Some(Self::of(text.as_bytes(), text))
    }

    /// The key for a further computation of the same read.
    #[must_use]
    pub const fn next(self) -> Self {
        Self { own: self.own.wrapping_add(1), family: self.family.wrapping_add(1) }
    }
}

impl Costs {
    /// Whether such reads are often slow.
    pub fn is_costly(&self, key: CostKey) -> bool {
        self.names.is_costly(key.own) || self.families.is_costly(key.family)
    }

    /// A read has computed for this long.
    pub fn record(&self, key: CostKey, time: Duration) {
        if !self.names.is_costly(key.own) {
            self.families.record(key.family, time);
        }
        self.names.record(key.own, time);
    }

    /// Identifies the queue in which a read waits.
    pub(super) fn queue_of(&self, key: CostKey) -> u64 {
        if self.names.is_costly(key.own) { key.own } else { key.family }
    }
}

/// Each list needs two hashes, so this takes eight bytes at a time.
fn hash(text: &[u8]) -> u64 {
    let mix =
        |hash: u64, word: u64| (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(9);
    let (words, rest) = text.as_chunks();
    let hash = words.iter().map(|it| u64::from_le_bytes(*it)).fold(1, mix);
    mix(hash, rest.iter().fold(0, |word, it| word << 8 | u64::from(*it)))
}

impl Default for Scores {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; _])
    }
}

impl Scores {
    /// One slow read is not enough, because the system may have interrupted its thread.
    fn is_costly(&self, hash: u64) -> bool {
        SLOW_SCORE < self.score(hash)
    }

    fn record(&self, hash: u64, time: Duration) {
        let score = match self.score(hash) {
            it if SLOW_READ <= time => SCORE_MAX.min(it + SLOW_SCORE),
            0 => return,
            it => it - 1,
        };
        self.slot(hash).store(hash << 8 | score, Ordering::Relaxed);
    }

    fn score(&self, hash: u64) -> u64 {
        let score = self.slot(hash).load(Ordering::Relaxed) ^ hash << 8;
        if score <= SCORE_MAX { score } else { 0 }
    }

    const fn slot(&self, hash: u64) -> &AtomicU64 {
        &self.0[hash as usize % self.0.len()]
    }
}

/// A read that computes for this long is slow.
pub const SLOW_READ: Duration = Duration::from_millis(1);

/// So many bytes of a path tell its endpoint, or the first letters of a prefix of keys.
const FAMILY_LEN: usize = 16;

/// What a slow read adds to the score of its name. A fast one subtracts one.
const SLOW_SCORE: u64 = 4;
const SCORE_MAX: u64 = 32;

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [CostKey; 2] = [CostKey { own: 1, family: 3 }, CostKey { own: 2, family: 4 }];

    #[test]
    fn a_name_is_costly_while_many_of_its_reads_are_slow() {
        let costs = Costs::default();
        let after = |time, count| {
            (0..count).for_each(|_| costs.record(NAMES[0], time));
            NAMES.map(|it| costs.is_costly(it))
        };
        assert_eq!([after(SLOW_READ, 1), after(SLOW_READ, 999)], [[false, false], [true, false]]);
        assert_eq!(
            [after(SLOW_READ / 2, 9), after(SLOW_READ / 2, 30)],
            [[true, false], [false, false]]
        );
    }

    #[test]
    fn many_slow_names_make_their_family_costly_but_a_single_one_does_not() {
        let (costs, name) = (Costs::default(), |n: u32| CostKey::of(&n.to_be_bytes(), "x"));
        for _ in 0..9 {
            costs.record(name(0), SLOW_READ);
            costs.record(name(1), SLOW_READ / 2);
        }
        assert_eq!([0, 1].map(|it| costs.is_costly(name(it))), [true, false]);
        (2..9).for_each(|it| costs.record(name(it), SLOW_READ));
        assert_eq!([name(99), NAMES[1]].map(|it| costs.is_costly(it)), [true, false]);
    }
}
