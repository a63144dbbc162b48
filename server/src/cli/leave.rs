//! `tribune leave`

use clap::Args;

use super::action::Action;
use super::terminal::{Failure, Terminal};

/// Make the agent leave the cluster and stop
#[derive(Args, Debug)]
pub(crate) struct Leave {
    #[command(flatten)]
    action: Action,
}

impl Leave {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        self.action.run(terminal, "/v1/agent/leave", ("leaving", "Graceful leave complete"))
    }
}
