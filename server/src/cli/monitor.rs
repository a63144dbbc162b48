//! `tribune monitor`

use clap::Args;
use tribune_client::blocking::block_on;

use super::client::Client;
use super::target::Target;
use super::terminal::{Failure, Terminal};

/// Print new lines of the agent's log until interrupted
#[derive(Args, Debug)]
pub(crate) struct Monitor {
    /// The lowest level that is printed: trace, debug, info, warn or error.
    #[arg(long, value_name = "string", default_value = "INFO")]
    log_level: String,
    /// Print the lines as JSON.
    #[arg(long)]
    log_json: bool,
    #[command(flatten)]
    target: Target,
}

impl Monitor {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = Client::local(&self.target, terminal)?;
        let mut query = vec![("loglevel", self.log_level.as_str())];
        if self.log_json {
            query.push(("logjson", "true"));
        }
        let lines = client.api.follow("/v1/agent/monitor", &query, |it| terminal.out.write_all(it));
        let ended = block_on(&client.runtime, lines);
        ended.map_err(|error| format!("Error starting monitor: {error}"))?;
        terminal.note("The agent has closed the connection. It has probably stopped.");
        Ok(())
    }
}
