//! Tests of the README and the book. Each page that is found becomes a test, as `docs/writing.md` describes.

#![allow(clippy::unwrap_used)]

mod link;
mod page;
mod shell;

use libtest_mimic::{Arguments, Completion, Trial};
use tribune_tests::agent::root;

use page::{Block, Page};

fn main() {
    let mut tests = vec![
        test(
            "all_links_have_a_target",
            cfg!(lacks = "mdbook").then_some("mdBook"),
            link::check_all,
        ),
        test("skipped_blocks_are_counted", None, check_skipped),
    ];
    for page in Page::all() {
        let missing = shell::missing_program(&page);
        tests.push(test(&page.path.clone(), missing, move || shell::run(&page)));
    }
    let mut arguments = Arguments::from_args();
    // Pages mostly wait, so more of them than processors can run at once, unless they share their ports.
    arguments.test_threads.get_or_insert_with(|| if shell::can_isolate() { 6 } else { 1 });
    libtest_mimic::run(&arguments, tests).exit();
}

fn test(name: &str, missing: Option<&'static str>, body: impl FnOnce() + Send + 'static) -> Trial {
    Trial::ignorable_test(name, move || {
        if let Some(program) = missing {
            return Ok(Completion::ignored_with(format!("needs {program}")));
        }
        body();
        Ok(Completion::Completed)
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
    tribune_golden::check(path, &found);
}
