//! A directory with one file for each key.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use tribune_client::describe;

/// The content of each file by its path below the directory.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// What git, editors and file managers leave in a directory.
const IGNORED: [&str; 13] = [
    ".DS_Store",
    ".editorconfig",
    ".git",
    ".gitattributes",
    ".github",
    ".gitignore",
    ".gitkeep",
    ".gitlab-ci.yml",
    ".gitmodules",
    ".idea",
    ".vscode",
    "Thumbs.db",
    "desktop.ini",
];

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
        Some("`kv apply` skips this name, because git or editors use it")
    } else {
        inner.any(|it| !it.ends_with('/')).then_some("a folder has the same name")
    }
}

pub(super) fn read(root: &Path) -> Result<Files, String> {
    let real = root.canonicalize().map_err(|it| failed(root, &it))?;
    let mut walk = Walk { root, open: vec![real], files: Files::new(), len: 0, entries: 0 };
    walk.folder("")?;
    Ok(walk.files)
}

struct Walk<'a> {
    root: &'a Path,
    /// The real paths of the root, and of the folders that are being read.
    open: Vec<PathBuf>,
    files: Files,
    len: u64,
    entries: usize,
}

impl Walk<'_> {
    /// `folder` is empty or ends with a slash.
    fn folder(&mut self, folder: &str) -> Result<(), String> {
        let path = self.root.join(folder);
        let entries = fs::read_dir(&path)
            .and_then(Iterator::collect::<io::Result<Vec<_>>>)
            .map_err(|it| failed(&path, &it))?;
        for entry in entries.iter().filter(|it| !is_ignored(&it.file_name().to_string_lossy())) {
            if let Some((name, real)) =
                self.entry(folder, entry).map_err(|it| failed(&entry.path(), &it))?
            {
                self.open.push(real);
                self.folder(&(name + "/"))?;
                self.open.pop();
            }
        }
        Ok(())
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
        File::open(real)?.read_to_end(self.files.entry(name).or_default())?;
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
    fs::write(path, content)
}

fn failed(path: &Path, error: &io::Error) -> String {
    let why = if error.raw_os_error().is_some() { describe(error) } else { error.to_string() };
    format!("{}: {why}", path.display())
}
