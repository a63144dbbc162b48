//! A directory with one file for each key.
//!
//! The files of version control, CI, editors and file managers are skipped. `*.orig`, `*.bak` and `*.rej` are skipped
//! with a warning. A committed file does not count as ignored, if `git` is installed. An empty directory is refused,
//! and so are a submodule that is not checked out and a link that leads out of the directory. A directory may have 256
//! MiB and 200,000 entries.

mod git;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use regex::bytes::Regex;
use tribune_base::text::shell_word;
use tribune_client::describe;

use git::Checkout;

/// The content of each file by its path below the directory.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// What a directory holds.
#[derive(Default)]
pub(super) struct Directory {
    pub(super) files: Files,
    /// The paths of the files that [`Exclusions`] match.
    pub(super) excluded: Vec<String>,
    /// The paths of the folders without any file, each with a final slash.
    pub(super) empty_folders: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// One for each file that may be a local secret.
    pub(super) errors: Vec<String>,
}

/// The patterns of `-exclude`, after those for backups.
pub(super) struct Exclusions(Gitignore);

/// Why a path is excluded.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Exclusion {
    Backup,
    Requested,
}

/// What merges, patches and people leave beside a file. Unlike the names in [`IGNORED`], a key may well have such a name.
const BACKUPS: [&str; 3] = ["*.bak", "*.orig", "*.rej"];

/// What version control, editors and file managers leave in a directory.
const IGNORED: [&str; 20] = [
    ".DS_Store",
    ".bzr",
    ".circleci",
    ".editorconfig",
    ".git",
    ".gitattributes",
    ".github",
    ".gitignore",
    ".gitkeep",
    ".gitlab-ci.yml",
    ".gitmodules",
    ".hg",
    ".hgignore",
    ".hgtags",
    ".idea",
    ".jj",
    ".svn",
    ".vscode",
    "Thumbs.db",
    "desktop.ini",
];

/// The first line of a key for TLS, SSH or PGP.
static PRIVATE_KEY: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new("--- ?BEGIN [A-Z0-9 ]*PRIVATE KEY|PuTTY-User-Key-File-")
        .expect("the pattern is valid")
});

const LEN_MAX: u64 = 256 << 20;
const ENTRIES_MAX: usize = 200_000;

/// Kubernetes keeps a second copy of a mounted directory under names that begin with two dots.
fn is_ignored(name: &str) -> bool {
    let patterns = [
        ("", "~"),
        (".", ".swp"),
        (".", ".swo"),
        ("#", "#"),
        (".#", ""),
        ("._", ""),
        ("..", ""),
        ("", ":Zone.Identifier"),
    ];
    IGNORED.iter().any(|it| it.eq_ignore_ascii_case(name))
        || patterns.iter().any(|(start, end)| name.starts_with(start) && name.ends_with(end))
}

/// Why a key with this name cannot be a file beside the others in `all`.
pub(super) fn obstacle<T>(name: &str, all: &BTreeMap<String, T>) -> Option<&'static str> {
    let folder = format!("{name}/");
    let mut inner =
        all.range(folder.clone()..).map(|it| it.0).take_while(|it| it.starts_with(&folder));
    if name
        .split('/')
        .any(|it| ["", ".", ".."].contains(&it) || it.contains('\0') || 255 < it.len())
    {
        Some("no file can have this name")
    } else if name.split('/').any(is_ignored) {
        Some("`kv apply` skips this name, because version control or editors use it")
    } else {
        inner.any(|it| !it.ends_with('/')).then_some("a folder has the same name")
    }
}

impl Exclusions {
    /// The patterns are those of `.gitignore`.
    pub(super) fn new(patterns: &[String]) -> Result<Self, String> {
        let mut builder = GitignoreBuilder::new(".");
        let failed = |error: ignore::Error| format!("-exclude: {error}");
        for pattern in BACKUPS.into_iter().chain(patterns.iter().map(String::as_str)) {
            builder.add_line(None, pattern).map_err(failed)?;
        }
        builder.build().map(Self).map_err(failed)
    }

    /// `name` is a path below the directory, or a key below the folder.
    pub(super) fn find(&self, name: &str, is_folder: bool) -> Option<Exclusion> {
        // A key can begin with slashes, and the library takes only relative paths.
        let relative = name.split('/').filter(|it| !["", "."].contains(it)).collect::<PathBuf>();
        let found = self.0.matched_path_or_any_parents(relative, is_folder);
        let pattern = found.inner().filter(|it| !it.is_whitelist())?.original();
        Some(if BACKUPS.contains(&pattern) { Exclusion::Backup } else { Exclusion::Requested })
    }

    /// Whether a pattern with `!` names the file with this path, or one of its folders.
    fn includes(&self, name: &str) -> bool {
        self.0.matched_path_or_any_parents(name, false).is_whitelist()
    }
}

pub(super) fn read(root: &Path, exclusions: &Exclusions) -> Result<Directory, String> {
    let real = root.canonicalize().map_err(|it| failed(root, &it))?;
    let mut walk = Walk {
        root,
        exclusions,
        checkout: Checkout::around(&real),
        open: vec![real],
        found: Directory::default(),
        len: 0,
        entries: 0,
    };
    walk.folder("", false)?;
    Ok(walk.found)
}

struct Walk<'a> {
    root: &'a Path,
    exclusions: &'a Exclusions,
    checkout: Checkout,
    /// The real paths of the root, and of the folders that are being read.
    open: Vec<PathBuf>,
    found: Directory,
    len: u64,
    entries: usize,
}

impl Walk<'_> {
    /// `folder` is empty or ends with a slash. `git_ignores`: git ignores all of it.
    fn folder(&mut self, folder: &str, git_ignores: bool) -> Result<(), String> {
        let (path, in_checkout) = (self.root.join(folder), self.open[0].join(folder));
        let entries = fs::read_dir(&path)
            .and_then(Iterator::collect::<io::Result<Vec<_>>>)
            .map_err(|it| failed(&path, &it))?;
        if self.checkout.is_submodule(&in_checkout)
            && entries.iter().all(|it| it.file_name() == ".git")
        {
            return Err(format!(
                "{}: the submodule is not checked out: run `git submodule update --init`, or add -exclude",
                path.display()
            ));
        }
        self.checkout.enter(&in_checkout);
        let count = self.found.files.len();
        for entry in &entries {
            let own = entry.file_name().to_string_lossy().into_owned();
            let is_folder = entry.path().is_dir();
            if is_ignored(&own) || self.excludes(format!("{folder}{own}"), is_folder) {
                continue;
            }
            let git_ignores =
                git_ignores || self.checkout.ignores(&in_checkout.join(&own), is_folder);
            match self.entry(folder, entry).map_err(|it| failed(&entry.path(), &it))? {
                Some((name, real)) => {
                    self.open.push(real);
                    self.folder(&(name + "/"), git_ignores)?;
                    self.open.pop();
                }
                None => self.refuse_secret(&format!("{folder}{own}"), git_ignores),
            }
        }
        self.checkout.leave();
        if count == self.found.files.len() {
            self.found.empty_folders.push(folder.to_owned());
        }
        Ok(())
    }

    /// Adds an error if the file that was just read may be a local secret, and no pattern asks for it.
    fn refuse_secret(&mut self, name: &str, git_ignores: bool) {
        if self.exclusions.includes(name) {
            return;
        }
        let is_wanted = if git_ignores { self.checkout.tracks(name) } else { Ok(true) };
        let why = if let Err(error) = is_wanted {
            format!("git ignores this file unless it is committed, which is unknown: {error}")
        } else if is_wanted == Ok(false) {
            "git ignores this file".to_owned()
        } else if self.found.files.get(name).is_some_and(|it| PRIVATE_KEY.is_match(it)) {
            "this file has a private key".to_owned()
        } else if Path::new(name).ends_with(".envrc") {
            "this file has the variables of a local shell".to_owned()
        } else {
            return;
        };
        let [skip, apply] = ["/", "!/"].map(|it| shell_word(&format!("{it}{name}")).to_string());
        self.found.errors.push(format!(
            "{}: {why}. To skip it, add -exclude={skip}. To apply it, add -exclude={apply}",
            self.root.join(name).display()
        ));
    }

    fn excludes(&mut self, name: String, is_folder: bool) -> bool {
        let Some(exclusion) = self.exclusions.find(&name, is_folder) else { return false };
        if exclusion == Exclusion::Backup {
            let path = self.root.join(&name);
            self.found.warnings.push(format!("{}: skipped as a backup", path.display()));
        }
        if !is_folder {
            self.found.excluded.push(name);
        }
        true
    }

    /// Reads a file, or returns the name and the real path of a folder.
    fn entry(
        &mut self,
        folder: &str,
        entry: &fs::DirEntry,
    ) -> io::Result<Option<(String, PathBuf)>> {
        let refuse = |why: &str| Err(io::Error::other(why));
        let Ok(name) = entry.file_name().into_string() else {
            return refuse("the name is not UTF-8");
        };
        let (name, real) = (format!("{folder}{name}"), entry.path().canonicalize()?);
        self.entries += 1;
        if ENTRIES_MAX < self.entries {
            return refuse("the directory has more than 200,000 entries");
        }
        // `.git/config` can have the credentials of a CI job.
        if !real.strip_prefix(&self.open[0]).is_ok_and(|it| it.iter().all(|it| it != ".git")) {
            return refuse("the link leads out of the directory");
        }
        match real.metadata()? {
            _ if self.open.contains(&real) => {
                return refuse("the link leads to a folder that contains it");
            }
            it if it.is_dir() => return Ok(Some((name, real))),
            it if !it.is_file() => return refuse("not a regular file"),
            it => self.len += it.len(),
        }
        if LEN_MAX < self.len {
            return refuse("the files take more than 256 MiB");
        }
        File::open(real)?.read_to_end(self.found.files.entry(name).or_default())?;
        Ok(None)
    }
}

/// Writes the files that differ, and returns the names that it has left out, with the reasons. Other files stay.
pub(super) fn write<'a>(root: &Path, files: &'a Files) -> Result<Vec<(&'a str, String)>, String> {
    if root.as_os_str().is_empty() {
        return Err("the name of the directory is empty".to_owned());
    }
    fs::create_dir_all(root).map_err(|it| failed(root, &it))?;
    let failure = |(name, content): (&'a String, &Vec<u8>)| match obstacle(name, files) {
        Some(why) => Some((name.as_str(), why.to_owned())),
        None => write_file(root, name, content)
            .err()
            .map(|it| (name.as_str(), failed(&root.join(name), &it))),
    };
    Ok(files.iter().filter_map(failure).collect())
}

fn write_file(root: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let path = root.join(name);
    if path.is_file() && fs::read(&path)? == content {
        return Ok(());
    }
    for part in path.ancestors().take(name.split('/').count()) {
        match part.symlink_metadata() {
            Ok(it) if !it.is_file() && !it.is_dir() => {
                return Err(io::Error::other("a link or a special file is in the way"));
            }
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    fs::create_dir_all(path.with_file_name(""))?;
    File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)?
        .write_all(content)
}

fn failed(path: &Path, error: &io::Error) -> String {
    let why = if error.raw_os_error().is_some() { describe(error) } else { error.to_string() };
    format!("{}: {why}", path.display())
}
