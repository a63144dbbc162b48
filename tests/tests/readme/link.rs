//! Builds the book, and looks for the target of each link in the result.

use std::fs;
use std::path::{Path, PathBuf};

use tribune_tests::agent::{root, scratch};
use tribune_tests::child::clean_command;

use crate::page::Page;

pub(crate) fn check_all() {
    let dir = scratch();
    let book = dir.join("book");
    let built =
        clean_command("mdbook").args(["build", "--dest-dir"]).arg(&book).arg(root()).output();
    let built = built.expect("mdbook is installed");
    let log = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success() && !log.contains("WARN") && !log.contains("ERROR"), "{log}");

    let mut problems = Vec::new();
    for page in Page::all() {
        let path = &page.path;
        if !locate(&book, Path::new(path)).exists() {
            problems.push(format!("{path} is not in SUMMARY.md"));
        }
        let broken = page.links().filter(|it| !it.contains("://") && !has_target(&book, path, it));
        problems.extend(broken.map(|link| format!("{path}: {link}")));
    }
    for link in ["missing.md", "tls.md#missing", "#missing", "../README.md"] {
        assert!(!has_target(&book, "docs/acl.md", link), "the check accepts {link}");
    }
    fs::remove_dir_all(dir).unwrap();
    assert!(problems.is_empty(), "{problems:#?}");
}

fn has_target(book: &Path, page: &str, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let path = if file.is_empty() { page.into() } else { Path::new(page).with_file_name(file) };
    // The README is read in the repository, where all files exist.
    if page == "README.md" && anchor.is_empty() {
        return root().join(path).exists();
    }
    let Ok(bytes) = fs::read(locate(book, &path)) else { return false };
    anchor.is_empty() || String::from_utf8_lossy(&bytes).contains(&format!(" id=\"{anchor}\""))
}

/// Returns what a file of the repository has become in the built book.
fn locate(book: &Path, path: &Path) -> PathBuf {
    match path.strip_prefix("docs") {
        Ok(it) if it.extension() == Some("md".as_ref()) => book.join(it).with_extension("html"),
        Ok(it) => book.join(it),
        Err(_) => root().join(path),
    }
}
