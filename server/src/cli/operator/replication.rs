//! `tribune operator resume-replication`

use clap::Args;

use super::connect;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Follow a source datacenter that was rebuilt or replaced. This deletes the replicated keys and tokens that it lacks
#[derive(Args, Debug)]
pub(crate) struct ResumeReplication {
    #[command(flatten)]
    target: Target,
}

impl ResumeReplication {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let response =
            connect(&self.target, terminal)?.put("/v1/operator/replication/resume", &[], "");
        response
            .and_then(|it| it.json::<bool>())
            .map_err(|error| format!("Error resuming the replication: {error}"))?;
        terminal.line("A paused replication resumes within ten seconds");
        Ok(())
    }
}
