//! The private parsers of the commands, for the fuzz targets.

use std::sync::LazyLock;

use clap::FromArgMatches as _;
pub use tribune_import::fuzz::import;

use super::shim::{self, Line};
use super::{Cli, mistake, root};

/// Parses a command line, and runs nothing.
pub fn command_line(args: &[String]) {
    static ROOT: LazyLock<clap::Command> = LazyLock::new(root);
    match shim::translate(&ROOT, args) {
        Line::Run(words) => {
            mistake::misplaced_flag(shim::find_command(&ROOT, args).0, args, &words);
            let parsed = ROOT.clone().try_get_matches_from(words);
            _ = parsed
                .and_then(|it| Cli::from_arg_matches(&it))
                .map_err(|it| mistake::explain(&it));
        }
        Line::UnknownCommand { path, name } => _ = mistake::unknown_command(&ROOT, &path, &name),
        Line::UnknownFlag { path, name } => _ = mistake::unknown_flag(&ROOT, &path, &name),
        Line::Version | Line::Help { .. } | Line::NoCommand(_) | Line::BadFlag { .. } => {}
    }
}
