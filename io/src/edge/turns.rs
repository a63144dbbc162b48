//! Lets costly reads take turns, so that they leave a thread for all other requests.
//!
//! The cost of a read is unknown until it is over. So the time of each one is recorded under its name: the path of a
//! request, or the name in a DNS question. Reads with a costly name first wait for each other, and then for a thread.
//! Many reads with one name thus hardly delay those with another one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tribune_api::error::Error;
use tribune_base::hash::fnv1a;
use tribune_base::time::Duration;

use super::workers::wake_idle_worker;

/// The costly reads of one protocol.
#[derive(Debug)]
pub(crate) struct Turns {
    /// Each has a [`Name`], with its score in the lowest byte. A lost update does no harm.
    scores: [AtomicU64; 512],
    lines: Mutex<BTreeMap<Name, Weak<Semaphore>>>,
    /// A permit for each thread that costly reads may use, and their number.
    threads: OnceLock<(Semaphore, usize)>,
}

/// The hash of a name. Invariant: its lowest byte is zero.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Name(u64);

/// The permission for one costly computation.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    _thread: SemaphorePermit<'a>,
    _place: Option<OwnedSemaphorePermit>,
}

impl Name {
    pub(crate) const fn of(text: &[u8]) -> Self {
        Self(fnv1a(text) << 8)
    }

    /// Another name, which follows from this one.
    pub(crate) const fn next(self) -> Self {
        Self::of(&self.0.to_be_bytes())
    }
}

impl Default for Turns {
    fn default() -> Self {
        let scores = [const { AtomicU64::new(0) }; _];
        Self { scores, lines: Mutex::default(), threads: OnceLock::new() }
    }
}

impl Turns {
    /// Counts the threads of the runtime that computes answers. Until then, there is one turn at a time.
    pub(crate) fn follow(&self, runtime: &Handle) {
        let count = runtime.metrics().num_workers().saturating_sub(1).max(1);
        _ = self.threads.set((Semaphore::new(count), count));
    }

    /// One slow read is not enough, because the system may have interrupted its thread.
    pub(crate) fn is_costly(&self, name: Name) -> bool {
        SLOW_SCORE < self.score(name)
    }

    /// A read has computed for this long.
    pub(crate) fn record(&self, name: Name, time: Duration) {
        let score = match self.score(name) {
            it if SLOW <= time => SCORE_MAX.min(it + SLOW_SCORE),
            0 => return,
            it => it - 1,
        };
        self.slot(name).store(name.0 | score, Ordering::Relaxed);
    }

    /// Waits for the earlier reads with this name.
    pub(crate) async fn place(&self, name: Name) -> Option<OwnedSemaphorePermit> {
        let line = {
            let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
            lines.get(&name).and_then(Weak::upgrade).unwrap_or_else(|| {
                let line = Arc::new(Semaphore::new(self.threads().1));
                lines.retain(|_, it| 0 < it.strong_count());
                lines.insert(name, Arc::downgrade(&line));
                line
            })
        };
        line.acquire_owned().await.ok()
    }

    /// Waits for a thread, unless the reads before this one have turned out to be fast. A read that is evaluated a second
    /// time needs no `place`.
    pub(crate) async fn turn(
        &self,
        name: Name,
        place: Option<OwnedSemaphorePermit>,
    ) -> Option<Turn<'_>> {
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

    fn score(&self, name: Name) -> u64 {
        let score = self.slot(name).load(Ordering::Relaxed) ^ name.0;
        if score <= SCORE_MAX { score } else { 0 }
    }

    const fn slot(&self, name: Name) -> &AtomicU64 {
        &self.scores[(name.0 >> 8) as usize % self.scores.len()]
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

    const NAMES: [Name; 2] = [Name::of(b"a"), Name::of(b"b")];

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

    #[tokio::test]
    async fn other_tasks_and_other_names_pass_a_long_line() {
        let (turns, mut reads) = (Arc::new(Turns::default()), JoinSet::new());
        for name in [NAMES[0]; 50].into_iter().chain([NAMES[1]]) {
            let turns = Arc::clone(&turns);
            (0..2).for_each(|_| turns.record(name, SLOW));
            reads.spawn(
                async move { turns.turn(name, turns.place(name).await).await.and(Some(name)) },
            );
        }
        reads.spawn(async { None });
        assert_eq!(reads.join_all().await[..3], [None, Some(NAMES[0]), Some(NAMES[1])]);
    }
}
