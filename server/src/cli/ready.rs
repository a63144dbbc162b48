//! `tribune ready`

use clap::Args;

use super::client::Client;
use super::target::Target;
use super::terminal::{Failure, Terminal};

/// Succeed if the agent has a leader and answers with current data
#[derive(Args, Debug)]
pub(crate) struct Ready {
    #[command(flatten)]
    target: Target,
}

impl Ready {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = Client::new(&self.target, terminal).map_err(|it| it.to_string())?;
        let not_ready = |error| format!("Not ready: {error}");
        let leader: String =
            client.get("/v1/status/leader", &[]).and_then(|it| it.json()).map_err(not_ready)?;
        if leader.is_empty() {
            return Err(Failure::new("Not ready: the agent knows no leader"));
        }
        // A server answers this when it has applied all committed entries. It needs no token, because access
        // control only filters the rows.
        client
            .get("/v1/catalog/service/consul", &[("consistent", "")])
            .and_then(|it| it.ok())
            .map_err(not_ready)?;
        terminal.line(format!("Ready. The leader is {leader}"));
        Ok(())
    }
}
