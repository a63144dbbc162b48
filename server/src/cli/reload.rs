//! `tribune reload`

use clap::Args;

use super::action::Action;
use super::terminal::{Failure, Terminal};

/// Make the agent read its configuration files again
#[derive(Args, Debug)]
pub(crate) struct Reload {
    #[command(flatten)]
    action: Action,
}

impl Reload {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let texts = ("reloading", "Configuration reload triggered");
        self.action.run(terminal, "/v1/agent/reload", texts)
    }
}
