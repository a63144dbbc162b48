//! Backups on disk.

use std::fs::{self, File};
use std::io::{self, Seek as _};
use std::path::{Path, PathBuf};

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
        let meta = archive::read(&file, |_| Ok(())).map_err(io::Error::other)?;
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

    /// Stores a backup like [`save`], and then deletes the oldest ones and those that a crash left incomplete.
    ///
    /// # Errors
    ///
    /// The backup was not stored and none was deleted, or an old one cannot be deleted.
    pub fn save(
        &self,
        now: WallTime,
        write: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<(PathBuf, Meta)> {
        private::create_folder(&self.directory)?;
        let path = self.directory.join(format!("{}{}.{EXTENSION}", self.prefix(), now.0));
        let meta = save(&path, write)?;
        let surplus = self.files(now, EXTENSION).into_iter().rev().skip(self.retain);
        // A new cluster has yet to restore the backups that are ahead of it. A restore moves its index past them.
        let is_ahead = |path: &Path| {
            File::open(path).ok().and_then(archive::index_of).is_some_and(|it| meta.index < it)
        };
        for (_, path) in surplus
            .filter(|it| self.retain != 0 && !is_ahead(&it.1))
            .chain(self.files(now, TEMPORARY))
        {
            fs::remove_file(path)?;
        }
        Ok((path, meta))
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
        schedule.save(WallTime(now), |file| archive::tests::backup().write(file)).unwrap();
    }
    schedule.save(WallTime(101), |_| Ok(())).unwrap_err();
    assert_eq!(schedule.remaining(WallTime(103)), Duration::from_millis(7));
    let mut names: Vec<_> =
        fs::read_dir(&directory).unwrap().map(|it| it.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["tribune-dc-100.snap", "tribune-dc-2-1.snap", "tribune-dc-90.snap"]);
}

#[test]
fn an_empty_cluster_deletes_no_backup_of_its_predecessor() {
    use tribune_api::plan::Context;

    let temporary = tempfile::tempdir().unwrap();
    let (directory, interval) = (temporary.path().to_owned(), Duration::ZERO);
    let schedule = Schedule { directory, datacenter: "dc".into(), interval, retain: 1 };
    let view = tribune_core::View::new(Context::new("dc", "n1").into());
    let (empty, full) =
        (archive::Backup::of(&view, tribune_base::time::Instant::START), archive::tests::backup());
    let save = |now, backup: &archive::Backup| {
        schedule.save(WallTime(now), |file| backup.write(file)).unwrap();
        Vec::from_iter(schedule.files(WallTime(now), EXTENSION).iter().map(|it| it.0.0))
    };
    assert_eq!(
        [save(1, &full), save(2, &empty), save(3, &empty), save(4, &full)],
        [&[1][..], &[1, 2], &[1, 3], &[4]]
    );
}
