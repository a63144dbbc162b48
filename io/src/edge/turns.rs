//! Lets costly reads take turns, so that they leave a thread for all other requests.
//!
//! The cost of a read is unknown until it is over. So the time of each one is recorded under its name: the path of a
//! request, or the name in a DNS question. Reads with a costly name first wait for each other, and then for a thread.
//! Many reads with one name thus hardly delay those with another one.
//!
//! A template of prepared queries has any number of names. So names also belong to families, which are measured in the
//! same way. The names of a costly family share one line, until they are known to be costly themselves.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tribune_api::error::Error;
use tribune_base::time::Duration;
use tribune_core::View;

use super::workers::wake_idle_worker;
use crate::handle::AgentHandle;

/// The costly reads of one protocol.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    names: Scores,
    families: Scores,
    lines: Mutex<BTreeMap<u64, Weak<Semaphore>>>,
    /// A permit for each thread that costly reads may use, and their number.
    threads: OnceLock<(Semaphore, usize)>,
}

/// Each slot has a hash, with its score in the lowest byte. A lost update does no harm.
#[derive(Debug)]
struct Scores([AtomicU64; 512]);

/// The hashes of a name and of its family.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Name {
    own: u64,
    family: u64,
}

/// The permission for one costly computation.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    _thread: SemaphorePermit<'a>,
    _place: Option<OwnedSemaphorePermit>,
}

impl Name {
    pub(crate) fn of(text: &[u8], family: &str) -> Self {
        Self { own: hash(text), family: !hash(family.as_bytes()) }
    }

    /// The family of a prepared query is its template.
    pub(crate) fn of_query(name: &str, view: &View) -> Self {
        Self::of(name.as_bytes(), view.snapshot.all().resolve_query(name).map_or("", |it| &it.name))
    }

    /// The family of any other path is its beginning, which tells the route.
    pub(crate) fn of_path(path: &str, agent: &AgentHandle) -> Self {
        match path.strip_prefix("/v1/query/").and_then(|it| it.strip_suffix("/execute")) {
            Some(name) => Self::of_query(name, &agent.view()),
            None => Self::of(path.as_bytes(), path.get(.."/v1/health/node/".len()).unwrap_or(path)),
        }
    }

    /// Another name, which follows from this one.
    pub(crate) const fn next(self) -> Self {
        Self { own: self.own.wrapping_add(1), family: self.family.wrapping_add(1) }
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
            it if SLOW <= time => SCORE_MAX.min(it + SLOW_SCORE),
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

impl Turns {
    /// Counts the threads of the runtime that computes answers. Until then, there is one turn at a time.
    pub(crate) fn follow(&self, runtime: &Handle) {
        let count = runtime.metrics().num_workers().saturating_sub(1).max(1);
        _ = self.threads.set((Semaphore::new(count), count));
    }

    pub(crate) fn is_costly(&self, name: Name) -> bool {
        self.names.is_costly(name.own) || self.families.is_costly(name.family)
    }

    /// A read has computed for this long.
    pub(crate) fn record(&self, name: Name, time: Duration) {
        if !self.names.is_costly(name.own) {
            self.families.record(name.family, time);
        }
        self.names.record(name.own, time);
    }

    /// Waits for the earlier reads in the line of this name.
    async fn place(&self, name: Name) -> Option<OwnedSemaphorePermit> {
        let hash = if self.names.is_costly(name.own) { name.own } else { name.family };
        let line = {
            let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
            lines.get(&hash).and_then(Weak::upgrade).unwrap_or_else(|| {
                let line = Arc::new(Semaphore::new(self.threads().1));
                lines.retain(|_, it| 0 < it.strong_count());
                lines.insert(hash, Arc::downgrade(&line));
                line
            })
        };
        line.acquire_owned().await.ok()
    }

    /// Waits for the turn of a read, if it is costly. A read that is evaluated a second time is not `is_new`, and passes
    /// its line.
    pub(crate) async fn turn(&self, name: Name, is_new: bool) -> Option<Turn<'_>> {
        let place = if is_new && self.is_costly(name) { self.place(name).await } else { None };
        // The reads before this one may have turned out to be fast.
        if !self.is_costly(name) {
            return None;
        }
        let thread = self.threads().0.acquire().await.ok()?;
        // This may be the only thread of its runtime.
        tokio::task::yield_now().await;
        wake_idle_worker();
        Some(Turn { _thread: thread, _place: place })
    }

    /// The error for a read that cannot wait any longer, if costly reads have all their threads.
    pub(crate) fn refusal(&self) -> Option<Error> {
        let limit = "the processor time for costly reads";
        let is_busy = self.threads().0.available_permits() == 0;
        is_busy.then_some(Error::Limited { limit, retry_after_secs: 1, is_last_resort: true })
    }

    fn threads(&self) -> &(Semaphore, usize) {
        self.threads.get_or_init(|| (Semaphore::new(1), 1))
    }
}

/// A read that computes for this long is slow.
pub(crate) const SLOW: Duration = Duration::from_millis(1);

/// What a slow read adds to the score of its name. A fast one subtracts one.
const SLOW_SCORE: u64 = 4;
const SCORE_MAX: u64 = 32;

#[cfg(test)]
mod tests {
    use tokio::task::JoinSet;

    use super::*;

    const NAMES: [Name; 2] = [Name { own: 1, family: 3 }, Name { own: 2, family: 4 }];

    #[test]
    fn a_name_is_costly_while_many_of_its_reads_are_slow() {
        let turns = Turns::default();
        let after = |time, count| {
            (0..count).for_each(|_| turns.record(NAMES[0], time));
            NAMES.map(|it| turns.is_costly(it))
        };
        assert_eq!([after(SLOW, 1), after(SLOW, 999)], [[false, false], [true, false]]);
        assert_eq!([after(SLOW / 2, 9), after(SLOW / 2, 30)], [[true, false], [false, false]]);
    }

    #[test]
    fn many_slow_names_make_their_family_costly_but_a_single_one_does_not() {
        let (turns, name) = (Turns::default(), |n: u32| Name::of(&n.to_be_bytes(), "x"));
        for _ in 0..9 {
            turns.record(name(0), SLOW);
            turns.record(name(1), SLOW / 2);
        }
        assert_eq!([0, 1].map(|it| turns.is_costly(name(it))), [true, false]);
        (2..9).for_each(|it| turns.record(name(it), SLOW));
        assert_eq!([name(99), NAMES[1]].map(|it| turns.is_costly(it)), [true, false]);
    }

    #[tokio::test]
    async fn other_tasks_and_other_names_pass_a_long_line() {
        let (turns, mut reads) = (Arc::new(Turns::default()), JoinSet::new());
        for name in [NAMES[0]; 50].into_iter().chain([NAMES[1]]) {
            let turns = Arc::clone(&turns);
            (0..2).for_each(|_| turns.record(name, SLOW));
            reads.spawn(async move { turns.turn(name, true).await.and(Some(name)) });
        }
        reads.spawn(async { None });
        assert_eq!(reads.join_all().await[..3], [None, Some(NAMES[0]), Some(NAMES[1])]);
    }
}
