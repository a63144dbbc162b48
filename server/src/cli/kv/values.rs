//! The flag `-show-values` of the commands that print values which the user has not asked for.

use clap::Args;
use tribune_api::history::suggests_secret;

use super::change::Change;
use crate::cli::terminal::Terminal;

#[derive(Args, Debug)]
pub(super) struct Values {
    /// Print all values. By default, those whose keys suggest a secret are hidden, and a diff needs a terminal.
    #[arg(long)]
    show_values: bool,
}

impl Values {
    pub(super) fn hides(&self, key: &str) -> bool {
        !self.show_values && suggests_secret(key)
    }

    /// Prints a change that the command makes. Without a terminal, the output may go into the log of a pipeline.
    pub(super) fn print(&self, change: &Change, terminal: &mut Terminal<'_>) {
        let shows = self.show_values || terminal.tty.is_out && !self.hides(&change.key);
        terminal.line(if shows { change.unified() } else { change.brief() });
    }
}
