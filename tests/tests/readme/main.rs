//! Tests of the README and the book. Each page that is found becomes a test, as `docs/writing.md` describes.

#![allow(clippy::unwrap_used)]

mod example;
mod link;
mod page;
mod shell;

use libtest_mimic::{Arguments, Completion, Trial};
use tribune_tests::agent::root;

use page::{Block, Page};

fn main() {
    let mut arguments = Arguments::from_args();
    let mut tests = vec![
        test("skipped_blocks_are_counted", check_skipped),
        test("readers_see_no_loop_that_waits", check_waiting),
        test("only_ids_times_and_marked_parts_of_an_output_may_differ", example::check_comparison),
        slow_test(&arguments, "all_links_have_a_target", link::check_all),
    ];
    for page in Page::all() {
        tests.push(slow_test(&arguments, &page.path.clone(), move || shell::run(&page)));
    }
    // Pages mostly wait, so more of them than processors can run at once, unless they share their ports.
    arguments.test_threads.get_or_insert_with(|| if shell::can_isolate() { 6 } else { 1 });
    libtest_mimic::run(&arguments, tests).exit();
}

fn test(name: &str, body: impl FnOnce() + Send + 'static) -> Trial {
    Trial::test(name, move || {
        body();
        Ok(())
    })
}

/// Returns an ignored test. The library prints a reason only for a test that ignores itself when it runs.
fn slow_test(arguments: &Arguments, name: &str, body: impl FnOnce() + Send + 'static) -> Trial {
    if arguments.list || arguments.ignored || arguments.include_ignored {
        test(name, body).with_ignored_flag(true)
    } else {
        Trial::ignorable_test(name, || Ok(Completion::ignored_with("use .ci/run processes")))
    }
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

fn check_waiting() {
    for page in Page::all() {
        for commands in page.blocks().iter().flat_map(Block::visible_commands) {
            let waits = commands.contains("until ") || commands.contains("do sleep");
            assert!(!waits, "{}: hide this as in docs/writing.md:\n{commands}", page.path);
        }
    }
}
