//! Counts the entries of maps that a thread visits, so that tests can measure work without a clock. Only a build with the
//! feature `planted-bugs` counts.

#[cfg(feature = "planted-bugs")]
thread_local! {
    static VISITS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// The number of entries that `work` looks up or iterates over.
#[cfg(feature = "planted-bugs")]
pub fn during(work: impl FnOnce()) -> u64 {
    let before = VISITS.get();
    work();
    VISITS.get() - before
}

/// Counts a visit, and returns its result.
#[inline(always)]
#[allow(clippy::missing_const_for_fn, reason = "it counts with the feature")]
pub fn counted<T>(entry: T) -> T {
    #[cfg(feature = "planted-bugs")]
    VISITS.set(VISITS.get() + 1);
    entry
}
