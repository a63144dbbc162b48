//! When a client that reads or sends slowly has to give its memory and its connection to others.

use tribune_api::memory::{Purpose, Rank};
use tribune_base::bug;
use tribune_base::time::{Duration, Instant};

use super::Budget;

/// A moment, both in time and in the history of the state.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    /// The time.
    pub at: Instant,
    /// The length of all entries that the log has got, and of the rows that the state has dropped. An answer that is in
    /// progress may keep all rows that are replaced after its beginning.
    pub written: u64,
}

/// A client that has not taken all bytes that there are for it.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    began: Mark,
    /// When it has last taken any.
    pub(super) active_at: Instant,
}

/// A client that has not sent its whole body. It may take any time while it makes progress.
#[derive(Clone, Copy, Debug)]
pub struct Upload {
    began: Instant,
    active_at: Instant,
    /// The body must have reached this length at this time.
    goal: (usize, Instant),
}

impl Reader {
    /// The client falls behind now.
    pub const fn new(now: Mark) -> Self {
        Self { began: now, active_at: now.at }
    }

    /// It has taken some bytes.
    pub const fn on_progress(&mut self, now: Mark) {
        (self.active_at, self.began.written) = (now.at, now.written);
    }
}

impl Upload {
    /// The agent begins to wait for a body.
    pub fn new(now: Instant) -> Self {
        Self { began: now, active_at: now, goal: (BODY_STEP, now + BODY_TIMEOUT) }
    }

    /// The body has grown to `len` bytes.
    pub fn on_progress(&mut self, now: Instant, len: usize) {
        self.active_at = now;
        if self.goal.0 <= len {
            self.goal = (len + BODY_STEP, now + BODY_TIMEOUT);
        }
    }
}

impl Budget {
    /// Whether a reader loses its answer.
    pub fn drops_reader(&self, now: Mark, reader: &Reader) -> bool {
        let stalled = now.at.since(reader.active_at);
        STALL_MAX <= stalled
            || CHECK_INTERVAL <= stalled && self.is_crowded(now.at)
            || SHORT_STALL <= stalled && self.ledger.is_short()
            || STALL <= stalled && self.is_exhausted(now.at) && !bug!(O03)
            || self.drops_list(now, reader.began)
    }

    /// Whether a long list ends even if its client reads, because it keeps too many replaced rows or a restore needs
    /// the memory.
    pub fn drops_list(&self, now: Mark, began: Mark) -> bool {
        self.is_replaced(now, began) || self.hinders_restore(now.at.since(began.at))
    }

    /// Whether a backup keeps too many replaced rows, and the process or a restore of `restore_len` bytes needs their
    /// memory.
    pub fn drops_backup(&self, now: Mark, began: Mark, restore_len: usize) -> bool {
        let is_needed = self.ledger.max() / 8 < restore_len || self.ledger.is_short();
        is_needed && self.is_replaced(now, began)
    }

    /// Whether an upload is refused as too slow.
    pub fn drops_upload(&self, now: Instant, upload: &Upload, has_reservation: bool) -> bool {
        let age = now.since(upload.began);
        let is_slow = CHECK_INTERVAL <= now.since(upload.active_at) || SHORT_STALL <= age;
        let is_needed = STALL <= age && self.is_exhausted(now) || self.hinders_restore(age);
        upload.goal.1 <= now || is_slow && self.is_crowded(now) || has_reservation && is_needed
    }

    /// How long the rest of a refused body is discarded, so that its client can read the refusal.
    pub fn linger_timeout(&self, now: Instant, is_spare: bool) -> Duration {
        if is_spare || self.is_crowded(now) { CHECK_INTERVAL } else { Duration::from_secs(2) }
    }

    /// A follower cannot let a restore wait, so its clients give way sooner, even if they read.
    fn hinders_restore(&self, age: Duration) -> bool {
        SHORT_STALL <= age && !self.ledger.admits(Purpose::Restore, Rank::Urgent, 0)
    }

    fn is_replaced(&self, now: Mark, began: Mark) -> bool {
        (self.ledger.max() / 2).max(REPLACED_MIN) as u64
            <= now.written.saturating_sub(began.written)
    }
}

/// How often the shell asks whether a slow client is dropped. While all connections are taken, one such pause is enough.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A client may stall for this long while the process runs out of memory, while the budget is exhausted, and otherwise.
const SHORT_STALL: Duration = Duration::from_secs(1);
const STALL: Duration = Duration::from_secs(5);
const STALL_MAX: Duration = Duration::from_secs(300);

/// The time for the next kibibyte of a body, or for its end.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const BODY_STEP: usize = 1 << 10;

/// A long answer outlasts writes of this many bytes, however small the budget is.
const REPLACED_MIN: usize = 16 << 20;

#[test]
fn a_reader_is_dropped_the_sooner_the_more_others_need_what_it_has() {
    use super::Claim;

    let dropped_after = |pressure: fn(&mut Budget, Instant), reads: bool| {
        let mut reader = Reader::new(Mark { at: Instant::START, written: 0 });
        (0..2_000).map(|it| it * CHECK_INTERVAL).find(|it| {
            let (mut budget, now) =
                (Budget::new(8 << 20), Mark { at: Instant::START + *it, written: 0 });
            budget.resize(Purpose::Answers, 0, 6 << 20);
            pressure(&mut budget, now.at);
            if reads {
                reader.on_progress(now);
            }
            budget.drops_reader(now, &reader)
        })
    };
    let both = |pressure| [false, true].map(|reads| dropped_after(pressure, reads));
    const LARGE: Claim = Claim::answer(Rank::Large, 4 << 20);
    assert_eq!(both(|_, _| {}), [Some(STALL_MAX), None]);
    assert_eq!(both(|it, now| _ = it.try_reserve(now, LARGE, 0, |_| true)), [Some(STALL), None]);
    assert_eq!(both(Budget::on_crowded), [Some(CHECK_INTERVAL), None]);
    assert_eq!(both(|it, _| it.resize(Purpose::Restore, 0, 3 << 20)), [Some(SHORT_STALL); 2]);
}
