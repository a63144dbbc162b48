//! Tokens and certificates whose files may be replaced while a command runs.
//!
//! `template`, `env`, `lock`, `elect`, `watch`, `snapshot agent`, `import -follow` and `sync` all read these files
//! again.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// A value that is loaded again when its files have changed.
pub(crate) struct Reloaded<T, E> {
    paths: Vec<PathBuf>,
    load: Box<dyn Fn() -> Result<T, E> + Send>,
    /// That of the files before the value was loaded.
    version: Option<Version>,
    value: T,
}

/// The inode, the length and the time of the last change of each file.
type Version = Vec<(u64, u64, i64, i64)>;

impl<T: Clone, E> Reloaded<T, E> {
    pub(crate) fn new(
        paths: Vec<PathBuf>,
        load: impl Fn() -> Result<T, E> + Send + 'static,
    ) -> Result<Self, E> {
        Ok(Self { version: version(&paths), value: load()?, paths, load: Box::new(load) })
    }

    /// The last valid value stays while a file is missing or half written.
    pub(crate) fn get(&mut self) -> T {
        let version = version(&self.paths);
        if version.is_some()
            && version != self.version
            && let Ok(value) = (self.load)()
        {
            (self.version, self.value) = (version, value);
        }
        self.value.clone()
    }
}

/// `None`: a file is missing, or is a pipe, which can be read only once.
fn version(paths: &[PathBuf]) -> Option<Version> {
    let of_file = |path: &Path| {
        let it = fs::metadata(path).ok().filter(|it| it.is_file() || it.is_dir())?;
        Some((it.ino(), it.len(), it.ctime(), it.ctime_nsec()))
    };
    let inside = paths
        .iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten()
        .filter_map(|it| of_file(&it.path()));
    paths.iter().map(|it| of_file(it)).chain(inside.map(Some)).collect()
}

#[test]
fn a_value_follows_its_file_unless_that_is_invalid_or_missing() {
    let dir = tempfile::tempdir().unwrap();
    let (path, own) = (dir.path().join("a"), dir.path().join("a"));
    fs::write(&path, "1").unwrap();
    let mut number =
        Reloaded::new(vec![path.clone()], move || fs::read_to_string(&own).unwrap().parse::<u32>())
            .unwrap();
    for (text, want) in [("", 1), ("22", 22), ("bad", 22)] {
        fs::write(&path, text).unwrap();
        assert_eq!(number.get(), want);
    }
    fs::remove_file(&path).unwrap();
    assert_eq!(number.get(), 22);
}
