//! The newest backup of a datacenter.
//!
//! It is no part of the replicated state. Each server knows the files that it has saved and the downloads that it has
//! served, and its report has the newest backup that it has heard of. So a record outlasts its server.

use minicbor::{Decode, Encode};
use tribune_base::time::{Duration, WallTime};

use super::Journal;

/// A backup that was completed.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(map)]
pub struct BackupRecord {
    /// When it began.
    #[n(1)]
    pub time: WallTime,
    /// The server that has written it.
    #[n(2)]
    pub server: String,
    /// The file on that server. `None`: a client has downloaded it.
    #[n(3)]
    pub path: Option<String>,
    /// In bytes.
    #[n(4)]
    pub size: u64,
    /// When the next one is due, if it belongs to a schedule.
    #[n(5)]
    pub interval: Option<Duration>,
}

impl BackupRecord {
    pub(crate) const fn age(&self, now: WallTime) -> Duration {
        Duration::from_millis(now.0.saturating_sub(self.time.0))
    }

    /// Whether its schedule has missed a whole turn.
    pub(super) fn is_overdue(&self, now: WallTime) -> bool {
        self.interval
            .is_some_and(|it| it.saturating_mul(2).saturating_add(DELAY_MAX) < self.age(now))
    }
}

impl Journal {
    /// Keeps the newer of this backup and the known one. One from the future would hide all others.
    #[doc(hidden)]
    pub fn on_backup_known(&mut self, now: WallTime, record: BackupRecord) {
        let all = [record].into_iter().chain(self.newest_backup.take());
        self.newest_backup = all.filter(|it| it.time <= now + SKEW_MAX).max_by_key(|it| it.time);
    }

    /// This server takes backups at this interval while it leads.
    #[doc(hidden)]
    pub const fn set_backup_interval(&mut self, interval: Duration) {
        self.backup_interval = Some(interval);
    }

    /// The newest backup. The own schedule says when the next is due, also after one by hand.
    #[doc(hidden)]
    pub fn newest_backup(&self) -> Option<BackupRecord> {
        let record = self.newest_backup.clone()?;
        Some(BackupRecord { interval: self.backup_interval.or(record.interval), ..record })
    }
}

/// The time for an election, and for the backup itself.
const DELAY_MAX: Duration = Duration::from_secs(30);

const SKEW_MAX: Duration = Duration::from_secs(60);

#[test]
fn the_newest_backup_stays_unless_it_is_from_the_future() {
    let record = |minute: u64, interval| BackupRecord {
        time: WallTime(minute * 60_000),
        server: "n1".to_owned(),
        path: None,
        size: minute,
        interval,
    };
    let (mut journal, hour) = (Journal::default(), Duration::from_hours(1));
    for minute in [20, 900, 10] {
        journal.on_backup_known(record(30, None).time, record(minute, None));
    }
    assert_eq!(journal.newest_backup(), Some(record(20, None)));
    let is_overdue = |journal: &Journal, minute| {
        journal.newest_backup().is_some_and(|it| it.is_overdue(record(minute, None).time))
    };
    assert!(!is_overdue(&journal, 9_000));
    journal.set_backup_interval(hour);
    assert_eq!([140, 141].map(|it| is_overdue(&journal, it)), [false, true]);
}
