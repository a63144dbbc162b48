//! A log file that is rotated by size and by age.
//!
//! New lines always go to the configured path, such as `audit.json`. A rotation renames that file to
//! `audit-<nanoseconds since 1970>.json`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use crate::clock;

/// The path of a log file, and when it is rotated.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Rotation {
    /// The file that gets new lines. Its directory must exist.
    pub path: PathBuf,
    /// The permissions of new files.
    pub mode: u32,
    /// The maximum length of a file in bytes. Only a single write can exceed it. Zero: no limit.
    pub len_max: u64,
    /// The age at which a file is rotated, before the next write. Zero: no limit.
    pub age_max: Duration,
    /// How many rotated files are kept. `None`: all.
    pub rotated_max: Option<usize>,
}

/// An open log file without a buffer. Each write goes to one file completely, or fails and leaves nothing.
/// Devices and pipes, such as `/dev/stdout`, are not rotated.
#[derive(Debug)]
pub struct RotatingFile {
    rotation: Rotation,
    file: File,
    inode: u64,
    /// The time since 1970 at which the file was created.
    created: Duration,
}

impl RotatingFile {
    /// Opens the file for appending, and creates it if necessary.
    ///
    /// # Errors
    ///
    /// The file cannot be opened.
    pub fn open(rotation: Rotation) -> io::Result<Self> {
        let file = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(rotation.mode)
            .open(&rotation.path)?;
        let metadata = file.metadata()?;
        let created = metadata.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        Ok(Self { rotation, file, inode: metadata.ino(), created: created.unwrap_or_else(now) })
    }

    fn append(&mut self, now: Duration, lines: &[u8]) -> io::Result<()> {
        // Another program may have moved or deleted the file.
        if !fs::metadata(&self.rotation.path).is_ok_and(|it| it.ino() == self.inode) {
            *self = Self::open(self.rotation.clone())?;
        }
        let (mut len, Rotation { len_max, age_max, .. }) =
            (self.file.metadata()?.len(), &self.rotation);
        let is_full = *len_max != 0 && *len_max < len + lines.len() as u64;
        let is_old = !age_max.is_zero() && *age_max <= now.saturating_sub(self.created);
        if len != 0 && (is_full || is_old) && fs::symlink_metadata(&self.rotation.path)?.is_file() {
            self.rotate(now)?;
            len = 0;
        }
        // On a full disk, a part of a line would corrupt the next line too.
        self.file.write_all(lines).inspect_err(|_| _ = self.file.set_len(len))
    }

    fn rotate(&mut self, now: Duration) -> io::Result<()> {
        let path = std::path::absolute(&self.rotation.path)?;
        let prefix = format!("{}-", path.file_stem().unwrap_or_default().display());
        let suffix = path.extension().map(|it| format!(".{}", it.display())).unwrap_or_default();
        let path_of = |stamp: u128| path.with_file_name(format!("{prefix}{stamp:019}{suffix}"));
        let stamp_of = |name: &str| {
            let digits = name.strip_prefix(&prefix)?.strip_suffix(&suffix)?;
            digits.parse::<u128>().ok().filter(|_| digits.len() == 19)
        };
        let entries = fs::read_dir(path.with_file_name(""))?.flatten();
        let mut stamps: Vec<_> =
            entries.filter_map(|it| stamp_of(it.file_name().to_str()?)).collect();
        stamps.sort_unstable();
        // Names keep their order if the clock stands still or goes back.
        let stamp = now.as_nanos().max(stamps.last().map_or(0, |it| it + 1));
        fs::rename(&path, path_of(stamp))?;
        stamps.push(stamp);
        for stamp in stamps.into_iter().rev().skip(self.rotation.rotated_max.unwrap_or(usize::MAX))
        {
            // The next rotation tries again.
            _ = fs::remove_file(path_of(stamp));
        }
        *self = Self { created: now, ..Self::open(self.rotation.clone())? };
        Ok(())
    }
}

impl Write for RotatingFile {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.append(now(), lines).map(|()| lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn now() -> Duration {
    Duration::from_millis(clock::wall().0)
}

#[test]
fn a_file_is_rotated_by_size_and_age_and_only_its_oldest_copies_are_deleted() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path().join("logs");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("a-0.log"), "other").unwrap();
    let contents = || {
        let mut paths: Vec<_> =
            fs::read_dir(&directory).unwrap().map(|it| it.unwrap().path()).collect();
        paths.sort();
        paths.iter().map(|it| fs::read_to_string(it).unwrap()).collect::<Vec<_>>()
    };
    let (path, age_max, start) = (directory.join("a.log"), Duration::from_secs(3_600), now());
    let rotation =
        Rotation { path: path.clone(), mode: 0o600, len_max: 4, age_max, rotated_max: Some(2) };
    RotatingFile::open(rotation.clone()).unwrap().append(start, b"ab").unwrap();
    let mut file = RotatingFile::open(rotation).unwrap();
    for lines in ["cd", "too long", "e"] {
        file.append(start, lines.as_bytes()).unwrap();
    }
    assert_eq!(contents(), ["other", "abcd", "too long", "e"]);
    file.append(start + age_max, b"f").unwrap();
    file.append(start + age_max, b"g").unwrap();
    assert_eq!(contents(), ["other", "too long", "e", "fg"]);
    fs::remove_file(path).unwrap();
    file.append(start, b"h").unwrap();
    assert_eq!(contents(), ["other", "too long", "e", "h"]);
}
