//! Which names need no name server. Their addresses still come from the C library.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::SystemTime;

/// The names in a file with the format of `/etc/hosts`.
pub(super) struct Hosts {
    path: PathBuf,
    /// The time of the file's last change, and its names in lower case.
    read: Mutex<(Option<SystemTime>, BTreeSet<String>)>,
}

impl Hosts {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, read: Mutex::default() }
    }

    /// Whether `host` is in the file, is `localhost`, or is an IPv6 address with a zone.
    pub(super) fn contains(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        if host == "localhost" || host.contains(':') {
            return true;
        }
        let changed = self.path.metadata().and_then(|it| it.modified()).ok();
        let mut read = super::lock(&self.read);
        let mut bytes = Vec::new();
        if read.0 != changed
            && File::open(&self.path)
                .and_then(|it| it.take(LEN_MAX).read_to_end(&mut bytes))
                .is_ok()
        {
            *read = (changed, names(&String::from_utf8_lossy(&bytes)));
        }
        read.1.contains(&host)
    }
}

fn names(text: &str) -> BTreeSet<String> {
    let entries = text.lines().filter_map(|it| it.split('#').next());
    entries.flat_map(|it| it.split_whitespace().skip(1)).map(str::to_ascii_lowercase).collect()
}

/// A longer file is a list of blocked names.
const LEN_MAX: u64 = 1 << 20;

#[test]
fn the_names_follow_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = Hosts::new(dir.path().join("hosts"));
    let listed =
        || ["localhost", "db", "DB.example", "old", "10.0.0.1"].map(|it| hosts.contains(it));
    assert_eq!(listed(), [true, false, false, false, false]);
    std::fs::write(&hosts.path, "# 10.0.0.2 old\n10.0.0.1\tdb db.Example # old\n").unwrap();
    assert_eq!(listed(), [true, true, true, false, false]);
}
