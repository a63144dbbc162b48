//! What the files of git say about a directory. A job's image may lack git itself.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use ignore::gitignore::{Gitignore, GitignoreBuilder, gitconfig_excludes_path};
use tribune_client::text;

/// The settings that apply in the folder that was last entered. All paths are absolute.
#[derive(Default)]
pub(super) struct Checkout {
    /// The patterns of each folder, the outermost first.
    ignored: Vec<Gitignore>,
    submodules: BTreeSet<PathBuf>,
    root: PathBuf,
    /// The files of the repository, by their paths below `root`, or why git has not listed them.
    tracked: OnceCell<Result<BTreeSet<String>, String>>,
}

impl Checkout {
    /// Enters the folders above `root`, from the top of its repository down.
    pub(super) fn around(root: &Path) -> Self {
        let mut above = Vec::new();
        for (folder, parent) in root.ancestors().zip(root.ancestors().skip(1)) {
            if folder.join(".git").exists() {
                break;
            }
            above.push(parent);
        }
        let mut checkout = Self { root: root.to_owned(), ..Self::default() };
        for folder in above.into_iter().rev() {
            checkout.enter(folder);
        }
        checkout
    }

    /// Like git, this passes over a file or a line that it cannot read.
    pub(super) fn enter(&mut self, folder: &Path) {
        let mut patterns = GitignoreBuilder::new(folder);
        let of_user = folder.join(".git").exists().then(gitconfig_excludes_path).flatten();
        let files = [".git/info/exclude", ".gitignore"].map(|it| folder.join(it));
        for file in of_user.into_iter().chain(files) {
            for line in text::read(file).unwrap_or_default().lines() {
                _ = patterns.add_line(None, line);
            }
        }
        self.ignored.push(patterns.build().unwrap_or_else(|_| Gitignore::empty()));
        for line in text::read(folder.join(".gitmodules")).unwrap_or_default().lines() {
            if let Some((name, path)) = line.split_once('=')
                && name.trim().eq_ignore_ascii_case("path")
            {
                self.submodules.insert(folder.join(path.trim().trim_matches('"')));
            }
        }
    }

    pub(super) fn leave(&mut self) {
        self.ignored.pop();
    }

    /// Whether a pattern matches the path itself. Those of an inner folder override the others.
    pub(super) fn ignores(&self, path: &Path, is_folder: bool) -> bool {
        let mut matches = self.ignored.iter().rev().map(|it| it.matched(path, is_folder));
        matches.find(|it| !it.is_none()).is_some_and(|it| it.is_ignore())
    }

    /// Whether the repository has the file with this path below the root. Patterns do not apply to such a file. Only git
    /// itself can tell.
    pub(super) fn tracks(&self, name: &str) -> Result<bool, &str> {
        match self.tracked.get_or_init(|| tracked_files(&self.root)) {
            Ok(names) => Ok(names.contains(name)),
            Err(why) => Err(why),
        }
    }

    pub(super) fn is_submodule(&self, folder: &Path) -> bool {
        self.submodules.contains(folder)
    }
}

fn tracked_files(root: &Path) -> Result<BTreeSet<String>, String> {
    let mut git = Command::new("git");
    // In a hook, these variables are relative to another directory.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    // The checkout of a job often belongs to another user. Its settings must not run a monitor or a fetch. Hooks, filters
    // and pagers do not run, because this command writes no index, reads no content and prints into a pipe.
    git.env("GIT_ALLOW_PROTOCOL", "");
    git.args(["-c", "safe.directory=*", "-c", "core.fsmonitor="]);
    git.args(["ls-files", "-z", "--recurse-submodules"]);
    let output = git.current_dir(root).output().map_err(|it| format!("git cannot be run: {it}"))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(format!("`git ls-files` fails with {:?}", message.trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).split('\0').map(str::to_owned).collect())
}
