//! `tribune kv replication`

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::cli::client::Client;
use crate::cli::format::Format;
use crate::cli::table;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Show the state of the replication of keys from another datacenter
#[derive(Args, Debug)]
pub(crate) struct Replication {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Status {
    enabled: bool,
    source_datacenter: String,
    prefixes: Vec<Prefix>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Prefix {
    prefix: String,
    replicated_index: u64,
    source_index: u64,
    lag_index: u64,
    lag_seconds: u64,
    keys: u64,
    errors: u64,
    last_error: String,
}

impl Replication {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if !self.args.is_empty() {
            let count = self.args.len();
            return Err(Failure::new(format!("Too many arguments (expected 0, got {count})")));
        }
        let client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        let status = client.get(PATH, &[]).and_then(|it| it.json::<Status>());
        let status = status.map_err(|it| Failure::new(format!("Error querying agent: {it}")))?;
        self.format.print(terminal, status, Status::print);
        Ok(())
    }
}

impl Status {
    fn print(self, terminal: &mut Terminal<'_>) {
        if !self.enabled {
            return terminal.line("No keys are replicated into this datacenter");
        }
        terminal.line(table::pairs(&[("Source datacenter:", self.source_datacenter)], 1) + "\n");
        terminal.table(HEADING, self.prefixes.into_iter().map(Prefix::row));
    }
}

impl Prefix {
    fn row(self) -> Vec<String> {
        let numbers = [self.keys, self.replicated_index, self.source_index, self.lag_index];
        let lag = format!("{}s", self.lag_seconds);
        let prefix = if self.prefix.is_empty() { "(all keys)".to_owned() } else { self.prefix };
        let numbers = numbers.into_iter().map(|it| it.to_string());
        let row = std::iter::once(prefix).chain(numbers);
        row.chain([lag, self.errors.to_string(), self.last_error]).collect()
    }
}

const HEADING: &[&str] =
    &["Prefix", "Keys", "Replicated", "Source", "Behind", "For", "Errors", "Last error"];

const PATH: &str = "/v1/operator/kv/replication";
