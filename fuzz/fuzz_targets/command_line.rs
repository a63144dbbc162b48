//! The command line, with one argument in each line of the input. It is parsed, and no command runs.
#![cfg_attr(fuzzing, no_main)]

use tribune_fuzz::fuzz_target;

fuzz_target!(|text: &str| {
    tribune_server::cli::fuzz::command_line(&text.lines().map(str::to_owned).collect::<Vec<_>>());
});
