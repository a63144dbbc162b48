//! The private parsers of the commands, for the fuzz targets.

use std::sync::LazyLock;

use clap::FromArgMatches as _;
pub use tribune_import::fuzz::import;

use super::shim::{self, Line};
use super::{Cli, command_at, explain, full_name, root, unknown};

/// Parses a command line, and runs nothing.
pub fn command_line(args: &[String]) {
    static ROOT: LazyLock<clap::Command> = LazyLock::new(root);
    match shim::translate(&ROOT, args) {
        Line::Run(words) => {
            let parsed = ROOT.clone().try_get_matches_from(words);
            _ = parsed.and_then(|it| Cli::from_arg_matches(&it)).map_err(|it| explain(&it));
        }
        Line::UnknownCommand { path, name } => {
            unknown::explain(command_at(&ROOT, &path), &full_name(&path), &name);
        }
        Line::Version | Line::Help(_) | Line::NoCommand(_) | Line::BadFlag { .. } => {}
    }
}
