//! When the cache is saved. Each save rewrites the whole file, so the pause after it grows with its length.

use tribune_base::time::{Duration, Instant};

use crate::contract::saved_cache::CacheChange;

/// Decides when the next save begins.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// The greatest change that no save has taken yet.
    unsaved: Option<CacheChange>,
    is_saving: bool,
    /// When the last save has ended, and the length of its file. `None`: there has been none.
    last: Option<(Instant, usize)>,
    /// Whether that save has failed.
    has_failed: bool,
    /// Whether the file may have rows that a token has lost.
    has_revocation: bool,
}

impl Schedule {
    pub(crate) fn on_change(&mut self, change: Option<CacheChange>) {
        self.unsaved = self.unsaved.max(change);
    }

    /// When the next save is due. `is_aging`: no server confirms the cache, so its age in the file stays right.
    pub(crate) fn due(&self, is_aging: bool) -> Instant {
        let (ended, len) = match self.last {
            _ if self.is_saving => return Instant::NEVER,
            None if self.unsaved.is_some() => return Instant::START,
            None => return Instant::NEVER,
            Some(last) => last,
        };
        let for_len =
            |bytes_per_second: u64| Duration::from_millis(len as u64 * 1_000 / bytes_per_second);
        match self.unsaved {
            Some(CacheChange::Revocation) => ended,
            _ if self.has_failed => ended + RETRY,
            Some(CacheChange::Names) => ended + NAMES_PAUSE + for_len(NAMES_RATE),
            Some(CacheChange::Rows) => ended + ROWS_PAUSE + for_len(ROWS_RATE),
            None if is_aging => Instant::NEVER,
            None => ended + REFRESH + for_len(ROWS_RATE),
        }
    }

    /// A save begins. Returns whether the old file must go if it fails.
    pub(crate) fn begin(&mut self) -> bool {
        self.has_revocation |= self.unsaved.take() == Some(CacheChange::Revocation);
        self.is_saving = true;
        self.has_revocation
    }

    /// It has ended, with a file of this length or with a failure.
    pub(crate) fn end(&mut self, now: Instant, len: Option<usize>) {
        self.has_failed = len.is_none();
        self.has_revocation &= self.has_failed;
        (self.is_saving, self.last) = (false, Some((now, len.unwrap_or(0))));
    }

    /// Whether the agent has anything to save when it stops.
    pub(crate) const fn is_in_use(&self) -> bool {
        self.unsaved.is_some() || self.is_saving || self.last.is_some()
    }
}

/// The least pauses before a change is saved, and the most bytes per second that such changes write.
const NAMES_PAUSE: Duration = Duration::from_millis(100);
const NAMES_RATE: u64 = 4 << 20;
const ROWS_PAUSE: Duration = Duration::from_secs(5);
const ROWS_RATE: u64 = 200 << 10;

/// Without changes, the file is written so often. Otherwise it would look older than it is.
const REFRESH: Duration = Duration::from_secs(300);

const RETRY: Duration = Duration::from_secs(30);

#[test]
fn a_large_cache_is_saved_less_often_unless_a_token_has_lost_rows() {
    use CacheChange::{Names, Revocation, Rows};
    let pauses = |len| {
        [None, Some(Rows), Some(Names), Some(Revocation)].map(|change| {
            let mut schedule = Schedule::default();
            schedule.begin();
            schedule.on_change(change);
            assert_eq!(schedule.due(false), Instant::NEVER, "one save at a time");
            schedule.end(Instant::START, len);
            schedule.due(false).since_start().as_secs()
        })
    };
    assert_eq!(pauses(Some(1_000)), [300, 5, 0, 0]);
    assert_eq!(pauses(Some(40 << 20)), [504, 209, 10, 0]);
    assert_eq!(pauses(None), [30, 30, 30, 0]);
}

#[test]
fn a_revocation_counts_until_a_save_has_succeeded() {
    use CacheChange::{Names, Revocation};
    let mut schedule = Schedule::default();
    let saves = [(Names, None), (Revocation, None), (Names, Some(1)), (Names, None)];
    let has_revocation = saves.map(|(change, len)| {
        schedule.on_change(Some(change));
        let has_revocation = schedule.begin();
        schedule.end(Instant::START, len);
        has_revocation
    });
    assert_eq!(has_revocation, [false, true, true, false]);
}
