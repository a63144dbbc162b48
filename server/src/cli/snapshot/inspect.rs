//! `tribune snapshot inspect`

use clap::Args;
use serde_json::{Value, json};

use super::{load, open};
use crate::cli::table;
use crate::cli::terminal::{Failure, Terminal};

/// Verify a backup and show what it contains
#[derive(Args, Debug)]
pub(crate) struct Inspect {
    /// The format of the output.
    #[arg(long, default_value = "pretty", value_parser = ["pretty", "json"], value_name = "string")]
    format: String,
    #[arg(value_name = "FILE")]
    args: Vec<String>,
}

impl Inspect {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (meta, state) = load(open(&self.args)?)?;
        let report = json!({
            "Meta": meta,
            "Counts": {
                "Keys": state.key_count(),
                "Nodes": state.node_count(),
                "Services": state.service_count(),
                "Instances": state.instance_count(),
                "Checks": state.all().checks_in_state(None).1.len(),
                "Queries": state.all().prepared_queries().1.count(),
            },
        });
        if self.format == "json" {
            terminal.line(format!("{report:#}"));
            return Ok(());
        }
        let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
        let fields =
            ["Meta", "Counts"].into_iter().filter_map(|it| report[it].as_object()).flatten();
        let rows: Vec<_> = fields.map(|(name, value)| (name.as_str(), text(value))).collect();
        terminal.line(table::pairs(&rows, 3));
        Ok(())
    }
}
