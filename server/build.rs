//! Tells `tribune version` the commit that is checked out. It is empty without Git or without the repository.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let commit = git(&["--short=8", "HEAD"]).unwrap_or_default();
    println!("cargo::rustc-env=TRIBUNE_COMMIT={commit}");
    let branch = git(&["--symbolic-full-name", "HEAD"]);
    // A packed branch has no file, but the log of HEAD still shows each new commit.
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // A missing file would cause a new build each time.
        if let Some(path) = git(&["--git-path", name]).filter(|it| Path::new(it).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
}

/// Runs `git rev-parse`. It names the repository, because unpacked sources may lie inside another one.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .args(["--git-dir=../.git", "rev-parse"])
        .args(arguments)
        .output()
        .ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
