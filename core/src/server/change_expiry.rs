//! Which changes are too old for `/v1/changes`. They have values that were deleted or overwritten since.
//!
//! A change ages from the moment at which this server applies it, by a clock that cannot be set. Only the entries that
//! the server replays at its start have no such moment, so the wall clock judges those.

use std::collections::VecDeque;

use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::Snapshot;

#[derive(Debug, Default)]
pub(super) struct ChangeExpiry {
    /// The index of the state at earlier times, oldest first. Invariant: they grow, and are greater than `expired`.
    samples: VecDeque<(Instant, Index)>,
    expired: Index,
}

impl ChangeExpiry {
    /// The changes up to this index are too old.
    pub(super) const fn expired(&self) -> Index {
        self.expired
    }

    /// The server has applied an entry from before its start.
    pub(super) fn on_replayed(&mut self, state: &Snapshot, wall: WallTime) {
        if state.all().time_of(state.index()).is_some_and(|it| it + AGE_MAX < wall) {
            self.samples.clear();
            self.expired = state.index();
        }
    }

    /// Call this about once a second, with the index of the state.
    pub(super) fn advance(&mut self, now: Instant, index: Index) {
        while let Some((_, index)) = self.samples.pop_front_if(|it| it.0 + AGE_MAX <= now) {
            debug_assert!(self.expired < index, "expired changes would return");
            self.expired = index;
        }
        if self.samples.back().map_or(self.expired, |it| it.1) < index {
            self.samples.push_back((now, index));
        }
    }
}

/// A client that has fallen further behind lists the rows again.
const AGE_MAX: Duration = Duration::from_mins(5);
