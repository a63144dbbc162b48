//! Tests of the README and the book. Each page that is found becomes a test, as `docs/writing.md` describes.

#![allow(clippy::unwrap_used)]

mod link;
mod page;
mod shell;

use std::process::Command;
use std::{env, fs};

use libtest_mimic::{Arguments, Trial};
use tribune_tests::agent::root;

use page::{Block, Page};

fn main() {
    let lacks_mdbook = Command::new("mdbook").arg("--version").output().is_err();
    let mut tests = vec![
        test("all_links_have_a_target", link::check_all)
            .with_ignored_flag(lacks_mdbook && env::var_os("CI").is_none()),
        test("skipped_blocks_are_counted", check_skipped),
    ];
    for page in Page::all() {
        let lacks_simulator =
            page.path == "docs/simulator.md" && env::var_os("TRIBUNE_SIMULATOR").is_none();
        tests.push(
            test(&page.path.clone(), move || shell::run(&page)).with_ignored_flag(lacks_simulator),
        );
    }
    let mut arguments = Arguments::from_args();
    // Pages mostly wait, so more of them than processors can run at once.
    arguments.test_threads.get_or_insert(6);
    libtest_mimic::run(&arguments, tests).exit();
}

fn test(name: &str, body: impl FnOnce() + Send + 'static) -> Trial {
    Trial::test(name, || {
        body();
        Ok(())
    })
}

/// Compares the blocks that no test runs with a file, so that a reviewer sees each new one.
fn check_skipped() {
    let mut lines = Vec::new();
    for page in Page::all() {
        for block in page.blocks() {
            if let Block::Skipped(reason) = block {
                lines.push(format!("{}: {reason}\n", page.path));
            }
        }
    }
    let found = format!("{} blocks of commands do not run:\n\n{}", lines.len(), lines.concat());
    let path = root().join("tests/tests/readme/skipped.txt");
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, &found).unwrap();
    }
    assert!(
        fs::read_to_string(path).unwrap() == found,
        "accept this with UPDATE_GOLDEN=1: {found}"
    );
}
