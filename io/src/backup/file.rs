//! Backups on disk.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};

use tribune_api::diagnosis::BackupRecord;
use tribune_base::time::{Duration, WallTime};

use super::archive::{self, Meta};
use crate::disk::private;

/// A directory with regular backups of one datacenter. Their names contain their times, so the schedule
/// survives restarts, and several servers can share the directory.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Schedule {
    /// The directory. Other files in it are never deleted.
    pub directory: PathBuf,
    /// The name of the datacenter.
    pub datacenter: String,
    /// The time between two backups.
    pub interval: Duration,
    /// How many backups to keep. Zero: all.
    pub retain: usize,
}

/// Stores the archive that `write` produces at `path`, after it is durable and verified. Only its owner can
/// read the file.
///
/// # Errors
///
/// The archive is not intact, or cannot be stored. An existing file at `path` is unchanged.
pub fn save(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<Meta> {
    let context = |it: io::Error| io::Error::new(it.kind(), format!("{}: {it}", path.display()));
    // Renaming would replace a device such as /dev/null.
    if path.metadata().is_ok_and(|it| !it.is_file()) {
        return Err(context(io::Error::other("not a regular file")));
    }
    let temporary = std::path::absolute(path)?
        .with_added_extension(format!("{}.{TEMPORARY}", std::process::id()));
    let mut file = private::create(&temporary).map_err(context)?;
    let saved = write(&mut file).and_then(|()| {
        file.sync_all()?;
        file.rewind()?;
        let meta = archive::read(&file, |_, _| Ok(())).map_err(io::Error::other)?;
        fs::rename(&temporary, path).map_err(context)?;
        File::open(temporary.with_file_name(""))?.sync_all()?;
        Ok(meta)
    });
    saved.inspect_err(|_| _ = fs::remove_file(&temporary))
}

impl Schedule {
    /// The default for [`interval`](Self::interval).
    pub const INTERVAL: &str = "1h";
    /// The default for [`retain`](Self::retain).
    pub const RETAIN: usize = 30;
    /// The longest pause after a failure.
    pub const RETRY_MAX: Duration = Duration::from_secs(60);

    /// The time until the next backup is due.
    pub fn remaining(&self, now: WallTime) -> Duration {
        let newest = self.files(now, EXTENSION).pop();
        newest.map_or(Duration::ZERO, |(at, _)| {
            self.interval.saturating_sub(Duration::from_millis(now.0 - at.0))
        })
    }

    /// The file of the newest backup.
    pub fn newest(&self, now: WallTime) -> Option<PathBuf> {
        self.files(now, EXTENSION).pop().map(|it| it.1)
    }

    /// Describes the newest backup, as one of the server with this name.
    pub fn newest_record(&self, now: WallTime, server: &str) -> Option<BackupRecord> {
        let (time, file) = self.files(now, EXTENSION).pop()?;
        let (size, path) = (file.metadata().ok()?.len(), std::path::absolute(file).ok()?);
        let (server, path) = (server.to_owned(), Some(path.display().to_string()));
        Some(BackupRecord { time, server, path, size, interval: Some(self.interval) })
    }

    /// Stores a backup like [`save`], and then deletes the oldest ones and those that a crash left incomplete.
    /// Unreadable files stay. So does the last backup of an earlier cluster, whose new name goes to `warn`.
    ///
    /// # Errors
    ///
    /// The backup was not stored and none was deleted, or an old one cannot be deleted.
    pub fn save(
        &self,
        now: WallTime,
        write: impl FnOnce(&mut File) -> io::Result<()>,
        warn: impl FnMut(String),
    ) -> io::Result<(PathBuf, Meta)> {
        private::create_folder(&self.directory)?;
        let path = self.directory.join(format!("{}{}.{EXTENSION}", self.prefix(), now.0));
        let meta = save(&path, write)?;
        if self.retain != 0 {
            self.rotate(now, &meta, warn)?;
        }
        self.files(now, TEMPORARY).into_iter().try_for_each(|it| fs::remove_file(it.1))?;
        Ok((path, meta))
    }

    /// Goes from old to new, so each backup is compared with its successor before that is deleted.
    fn rotate(&self, now: WallTime, newest: &Meta, mut warn: impl FnMut(String)) -> io::Result<()> {
        let mut files = [EXTENSION, KEPT].map(|it| self.files(now, it)).concat();
        files.sort();
        let read = |path: PathBuf| Some((archive::meta_of(File::open(&path).ok()?)?, path));
        let files: Vec<_> = files.into_iter().filter_map(|it| read(it.1)).collect();
        let surplus = files.iter().take(files.len().saturating_sub(self.retain));
        for ((meta, path), (next, _)) in surplus.zip(files.iter().skip(1)) {
            if path.extension().is_some_and(|it| it == KEPT) {
                continue;
            }
            let is_rebuilt =
                meta.founded.is_some() && next.founded.is_some() && meta.founded != next.founded;
            if is_rebuilt || next.index < meta.index || next.term < meta.term {
                let kept = path.with_added_extension(KEPT);
                fs::rename(path, &kept)?;
                warn(format!(
                    "{} looks like the last backup of an earlier cluster. It stays until you delete it",
                    kept.display()
                ));
            } else if meta.index <= newest.index {
                // A new cluster has yet to restore the backups that are ahead of it.
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// The files of this schedule, oldest first. Those from the future of a wrong clock are left out.
    fn files(&self, now: WallTime, extension: &str) -> Vec<(WallTime, PathBuf)> {
        let time = |path: PathBuf| {
            let name = path.file_name()?.to_str()?.strip_prefix(&self.prefix())?;
            let at = WallTime(name.split_once(&format!(".{EXTENSION}"))?.0.parse().ok()?);
            (at <= now && path.extension()? == extension).then_some((at, path))
        };
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let mut files: Vec<_> = entries.filter_map(|it| time(it.path())).collect();
        files.sort();
        files
    }

    fn prefix(&self) -> String {
        format!("tribune-{}-", self.datacenter)
    }
}

const EXTENSION: &str = "snap";
const KEPT: &str = "kept";
const TEMPORARY: &str = "unverified";

#[test]
fn a_schedule_deletes_only_its_oldest_backups_and_only_after_a_success() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path().join("backups");
    let interval = Duration::from_millis(10);
    let schedule =
        Schedule { directory: directory.clone(), datacenter: "dc".into(), interval, retain: 2 };
    assert_eq!(schedule.remaining(WallTime(1)), Duration::ZERO);
    fs::create_dir(&directory).unwrap();
    for name in ["tribune-dc-2-1.snap", "tribune-dc-1.snap.7.unverified"] {
        fs::write(directory.join(name), "").unwrap();
    }
    for now in [80, 90, 100] {
        schedule.save(WallTime(now), |file| archive::tests::backup().write(file), drop).unwrap();
    }
    schedule.save(WallTime(101), |_| Ok(()), drop).unwrap_err();
    assert_eq!(schedule.remaining(WallTime(103)), Duration::from_millis(7));
    let mut names: Vec<_> =
        fs::read_dir(&directory).unwrap().map(|it| it.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["tribune-dc-100.snap", "tribune-dc-2-1.snap", "tribune-dc-90.snap"]);
}

#[test]
fn the_last_backup_of_a_predecessor_stays_after_it_is_overtaken() {
    let temporary = tempfile::tempdir().unwrap();
    let (directory, interval) = (temporary.path().to_owned(), Duration::ZERO);
    let schedule = Schedule { directory, datacenter: "dc".into(), interval, retain: 1 };
    // The time, term and index of a backup, and the times of the regular and the kept files after it.
    let steps: [(_, _, _, &[u64], &[u64]); 6] = [
        (3, 2, 1, &[1, 3], &[2]),
        (4, 2, 2, &[1, 4], &[2]),
        (5, 2, 60, &[5], &[2]),
        (6, 3, 60, &[6], &[2]),
        (7, 2, 70, &[7], &[2, 6]),
        (8, 2, 80, &[8], &[2, 6]),
    ];
    let (keeps_all, mut warnings) = (Schedule { retain: 0, ..schedule.clone() }, 0);
    for now in [1, 2] {
        keeps_all
            .save(WallTime(now), |file| archive::tests::backup_at(2, 50).write(file), drop)
            .unwrap();
    }
    for (now, term, index, regular, kept) in steps {
        let backup = archive::tests::backup_at(term, index);
        schedule.save(WallTime(now), |file| backup.write(file), |_| warnings += 1).unwrap();
        let times = |it| Vec::from_iter(schedule.files(WallTime(now), it).iter().map(|it| it.0.0));
        assert_eq!([EXTENSION, KEPT].map(times), [regular, kept]);
        assert_eq!(warnings, kept.len());
    }
}

#[test]
fn unreadable_files_are_neither_deleted_nor_counted() {
    let temporary = tempfile::tempdir().unwrap();
    let (directory, interval) = (temporary.path().to_owned(), Duration::ZERO);
    std::os::unix::fs::symlink("unmounted", directory.join("tribune-dc-1.snap")).unwrap();
    fs::write(directory.join("tribune-dc-4.snap"), "damaged").unwrap();
    let schedule = Schedule { directory, datacenter: "dc".into(), interval, retain: 2 };
    for now in [2, 3, 5] {
        schedule.save(WallTime(now), |file| archive::tests::backup().write(file), drop).unwrap();
    }
    let left = schedule.files(WallTime(5), EXTENSION);
    assert_eq!(Vec::from_iter(left.iter().map(|it| it.0.0)), [1, 3, 4, 5]);
}
