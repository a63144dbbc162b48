//! The newest changes of one table, for clients that request all changes after an index.
//!
//! Each server keeps its own log, in memory only. Equal indexes have equal changes on all servers, so a
//! client can continue at another one.

use std::collections::VecDeque;
use std::fmt;
use std::iter;
use std::sync::Arc;

use tribune_base::id::Index;

/// The newest changes of rows of type `R`, up to about `LEN_MAX` bytes.
///
/// A push and a clone take constant time: each change points to the one before it, and readers share
/// all of them with the writer.
#[derive(Clone)]
pub struct ChangeLog<R, const LEN_MAX: usize> {
    newest: Option<Arc<Change<R>>>,
    /// The length of the changes from `newest` back to its list's beginning, in bytes.
    len: usize,
    /// The newest changes of earlier lists, oldest first. A list is discarded as a whole.
    full: Arc<VecDeque<Arc<Change<R>>>>,
    /// Changes up to this index may be missing.
    start: Index,
}

/// A row before and after a change. `None`: it did not exist.
pub type BeforeAfter<T> = [Option<T>; 2];

/// A change of a row. At least one of the old and the new row exists.
///
/// The module of the table has the look-ups.
pub struct Change<R> {
    /// The index of the log entry. Several changes may have the same.
    pub at: Index,
    /// The row before the change. `None`: the change created it.
    pub(crate) old: Option<R>,
    /// The row after the change. `None`: the change deleted it.
    pub(crate) new: Option<R>,
    earlier: Option<Arc<Self>>,
}

impl<R, const LEN_MAX: usize> ChangeLog<R, LEN_MAX> {
    /// A log of the changes after `start`.
    pub(crate) fn new(start: Index) -> Self {
        Self { newest: None, len: 0, full: Arc::default(), start }
    }

    /// Whether a log has room for `count` changes that keep `len` bytes from being released.
    pub(crate) const fn can_hold(count: usize, len: usize) -> bool {
        count * size_of::<Change<R>>() + len <= LEN_MAX
    }

    /// Adds a change. `len` is the memory in bytes that it keeps from being released.
    pub(crate) fn push(&mut self, at: Index, old: Option<R>, new: Option<R>, len: usize) {
        let earlier = self.newest.take();
        self.newest = Some(Arc::new(Change { at, old, new, earlier }));
        self.len += size_of::<Change<R>>() + len;
        if LEN_MAX / LISTS <= self.len {
            self.begin_list();
        }
    }

    fn begin_list(&mut self) {
        let full = Arc::make_mut(&mut self.full);
        full.extend(self.newest.take());
        self.len = 0;
        if LISTS <= full.len()
            && let Some(oldest) = full.pop_front()
        {
            self.start = oldest.at;
        }
    }

    /// Whether the log has all changes after the index `after`.
    pub fn covers(&self, after: Index) -> bool {
        self.start <= after
    }

    /// The changes after the index `after`, oldest first.
    pub fn since(&self, after: Index) -> impl Iterator<Item = &Change<R>> {
        let lists = self.full.iter().chain(&self.newest);
        lists.flat_map(move |newest| {
            let mut changes: Vec<_> = newest.back_to(after).collect();
            changes.reverse();
            changes
        })
    }

    /// The changes after the index `after`, newest first.
    pub fn back_to(&self, after: Index) -> impl Iterator<Item = &Change<R>> {
        let lists = self.newest.iter().chain(self.full.iter().rev());
        lists.flat_map(move |newest| newest.back_to(after))
    }
}

impl<R> Change<R> {
    /// This change and those before it in its list, down to the index `after`.
    fn back_to(&self, after: Index) -> impl Iterator<Item = &Self> {
        let changes = iter::successors(Some(self), |it| it.earlier.as_deref());
        changes.take_while(move |it| after < it.at)
    }
}

/// Releases the changes before this one in a loop, because recursion could exhaust the stack.
impl<R> Drop for Change<R> {
    fn drop(&mut self) {
        let mut earlier = self.earlier.take();
        while let Some(mut change) = earlier.and_then(Arc::into_inner) {
            earlier = change.earlier.take();
        }
    }
}

impl<R, const LEN_MAX: usize> Default for ChangeLog<R, LEN_MAX> {
    fn default() -> Self {
        Self::new(Index(0))
    }
}

/// All logs are equal, so that a comparison of tables compares only their rows.
impl<R, const LEN_MAX: usize> PartialEq for ChangeLog<R, LEN_MAX> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<R, const LEN_MAX: usize> Eq for ChangeLog<R, LEN_MAX> {}

impl<R, const LEN_MAX: usize> fmt::Debug for ChangeLog<R, LEN_MAX> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChangeLog").field("start", &self.start).finish_non_exhaustive()
    }
}

/// How many lists a full log has. Discarding one takes about a millisecond.
const LISTS: usize = 16;

#[test]
fn a_log_has_the_changes_after_any_index_that_it_covers() {
    const LEN: usize = 100 + size_of::<Change<u64>>();
    let mut log = ChangeLog::<u64, { 64 * LEN }>::default();
    for n in 1..=200 {
        // Each entry has two changes.
        let at = |n: u64| Index(n.div_ceil(2));
        log.push(at(n), (n != 1).then_some(n - 1), Some(n), 100);
        let start = log.start.0;
        assert!(start == 0 || n < 2 * start + 64, "{n}: the log begins after {start}");
        for after in (0..=n.div_ceil(2)).map(Index).filter(|it| log.covers(*it)) {
            let want: Vec<_> = (2 * after.0 + 1..=n).collect();
            let rows: Vec<_> = log.since(after).filter_map(|it| it.new).collect();
            assert_eq!(rows, want, "after {after}");
            let rows: Vec<_> = log.back_to(after).filter_map(|it| it.new).collect();
            assert!(rows.iter().eq(want.iter().rev()), "back to {after}: {rows:?}");
        }
    }
    assert!(log.covers(Index(80)) && !log.covers(Index(60)));
}

#[test]
fn a_long_log_is_released_without_recursion() {
    let mut log = ChangeLog::<u64, { 1 << 30 }>::default();
    (1..500_000).for_each(|n| log.push(Index(n), None, Some(n), 0));
    let reader = log.clone();
    drop(log);
    assert_eq!(reader.back_to(Index(0)).count(), 499_999);
}
