//! `tribune delivery resume`.

use clap::Args;
use tribune_client::blocking::block_on;
use tribune_delivery::report;

use crate::cli::client::Client;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal, Usage};

/// Let the instances try keys again that have failed in one of them
#[derive(Args, Debug)]
pub(crate) struct Resume {
    #[command(flatten)]
    target: Target,
    /// The name of the application.
    #[arg(value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
}

impl Resume {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let name = &self.name;
        if name.is_empty() {
            return Err(Failure::new("Application name must be specified").with_usage(Usage::Err));
        }
        let client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        terminal.item(match block_on(&client.runtime, report::resume(&client.api, name)) {
            Ok(true) => format!("Success! The failures of {name} are cleared"),
            Ok(false) => format!("No failure halts {name}"),
            Err(error) => return Err(format!("Error clearing the failures: {error}").into()),
        });
        Ok(())
    }
}
