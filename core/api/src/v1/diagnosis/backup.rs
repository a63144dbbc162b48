//! The newest backup of a datacenter.
//!
//! It is no part of the replicated state. Each server knows the files that it has saved and the downloads that it has
//! served, and its report has the newest of each kind that it has heard of. So a record outlasts its server.
//!
//! If all servers restart at once, they find their own files again, but forget the downloads. They do not notice that a
//! file is deleted.

use std::cmp::Reverse;

use minicbor::{Decode, Encode};
use tribune_base::time::{Duration, WallTime};

use super::Journal;
use crate::sort;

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
    pub(crate) const fn kind(&self) -> &'static str {
        if self.path.is_some() { "file" } else { "download" }
    }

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
    /// Keeps the newer of this backup and the known one of its kind. One from the future would hide all others.
    pub fn on_backup_known(&mut self, now: WallTime, record: BackupRecord) {
        self.backups.push(record);
        self.backups.retain(|it| it.time <= now + SKEW_MAX);
        sort::by_key(&mut self.backups, |it| (it.kind(), Reverse(it.time)));
        self.backups.dedup_by_key(|it| it.kind());
    }

    /// This server takes backups at this interval while it leads.
    pub const fn set_backup_interval(&mut self, interval: Duration) {
        self.backup_interval = Some(interval);
    }

    /// The newest file and the newest download, the newer one first. One schedule must not hide the end of the other.
    pub fn newest_backups(&self) -> Vec<BackupRecord> {
        let mut all = self.backups.clone();
        sort::by_key(&mut all, |it| Reverse(it.time));
        match (all.iter().position(|it| it.path.is_some()), self.backup_interval) {
            (Some(file), Some(interval)) => all[file].interval = Some(interval),
            // The operator has replaced the servers' schedule by downloads.
            (Some(1), None) => all.truncate(1),
            (_, _) => {}
        }
        all
    }
}

/// The time for an election, and for the backup itself.
const DELAY_MAX: Duration = Duration::from_secs(30);

const SKEW_MAX: Duration = Duration::from_secs(60);

#[test]
fn each_schedule_is_overdue_by_its_own_newest_backup() {
    let at = |minute: u64| WallTime(minute * 60_000);
    let record = |minute, path: Option<&str>, hours: Option<u64>| BackupRecord {
        time: at(minute),
        server: "n1".to_owned(),
        path: path.map(str::to_owned),
        size: minute,
        interval: hours.map(Duration::from_hours),
    };
    let overdue = |journal: &Journal, minute| {
        let all = journal.newest_backups();
        Vec::from_iter(all.iter().filter(|it| it.is_overdue(at(minute))).map(|it| it.size))
    };
    let mut journal = Journal::default();
    for minute in [20, 900, 10] {
        journal.on_backup_known(at(30), record(minute, None, Some(1)));
    }
    journal.on_backup_known(at(100), record(100, Some("/a"), Some(1)));
    assert_eq!([140, 141, 221].map(|it| overdue(&journal, it)), [vec![], vec![20], vec![100, 20]]);
    // A backup by hand ends both, unless this server still has a schedule.
    journal.on_backup_known(at(300), record(300, None, None));
    assert_eq!(overdue(&journal, 900), [0; 0]);
    journal.set_backup_interval(Duration::from_hours(5));
    assert_eq!([700, 701].map(|it| overdue(&journal, it)), [vec![], vec![100]]);
}
