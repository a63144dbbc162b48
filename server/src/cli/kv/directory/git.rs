//! What the files of git say about a directory. A job's image may lack git itself.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use tribune_client::text;

/// The settings that apply in the folder that was last entered. All paths are absolute.
#[derive(Default)]
pub(super) struct Checkout {
    /// The patterns of each folder, the outermost first.
    ignored: Vec<Gitignore>,
    submodules: BTreeSet<PathBuf>,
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
        let mut checkout = Self::default();
        for folder in above.into_iter().rev() {
            checkout.enter(folder);
        }
        checkout
    }

    /// Like git, this passes over a file or a line that it cannot read.
    pub(super) fn enter(&mut self, folder: &Path) {
        let mut patterns = GitignoreBuilder::new(folder);
        for name in [".git/info/exclude", ".gitignore"] {
            for line in text::read(folder.join(name)).unwrap_or_default().lines() {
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

    pub(super) fn is_submodule(&self, folder: &Path) -> bool {
        self.submodules.contains(folder)
    }
}
