//! `tribune info`

use std::collections::BTreeMap;

use clap::Args;
use serde::Deserialize;

use super::client::Client;
use super::format::Format;
use super::target::Target;
use super::terminal::{Failure, Terminal};

/// Show the agent's runtime statistics
#[derive(Args, Debug)]
pub(crate) struct Info {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentInfo {
    #[serde(default)]
    stats: BTreeMap<String, BTreeMap<String, String>>,
}

impl Info {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = Client::local(&self.target, terminal)?;
        let info = client.get("/v1/agent/self", &[]).and_then(|it| it.json());
        let info: AgentInfo = info.map_err(|error| format!("Error querying agent: {error}"))?;
        self.format.print(terminal, info.stats, |stats, terminal| {
            for (group, numbers) in stats {
                terminal.line(format!("{group}:"));
                for (name, value) in numbers {
                    terminal.line(format!("\t{name} = {value}"));
                }
            }
        });
        Ok(())
    }
}
