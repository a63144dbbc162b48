//! `tribune snapshot inspect`

use std::cmp::Reverse;
use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use tribune_state::Snapshot;

use super::{load, open};
use crate::cli::format::Format;
use crate::cli::table;
use crate::cli::terminal::{Failure, Terminal};

/// Verify a backup and show what it contains
#[derive(Args, Debug)]
pub(crate) struct Inspect {
    #[command(flatten)]
    format: Format,
    /// Also show the number and the size of the keys in each folder.
    #[arg(long)]
    kvdetails: bool,
    /// The number of parts in the names of those folders. The default is 2. Implies -kvdetails.
    #[arg(long, value_name = "int")]
    kvdepth: Option<usize>,
    /// Count only keys with this prefix. Implies -kvdetails.
    #[arg(long, value_name = "string")]
    kvfilter: Option<String>,
    #[arg(value_name = "FILE")]
    args: Vec<String>,
}

/// The keys whose names begin with the same parts.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Folder {
    name: String,
    count: usize,
    /// The bytes of their names and values.
    sum: usize,
}

impl Inspect {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (meta, state) = load(open(&self.args)?)?;
        let mut report = json!({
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
        let folders = self.folders(&state);
        if self.format.is_json() {
            if let Some(folders) = &folders {
                report["StatsKV"] = json!(folders);
            }
            terminal.line(format!("{report:#}"));
            return Ok(());
        }
        let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
        let fields =
            ["Meta", "Counts"].into_iter().filter_map(|it| report[it].as_object()).flatten();
        let rows: Vec<_> = fields.map(|(name, value)| (name.as_str(), text(value))).collect();
        terminal.line(table::pairs(&rows, 3));
        if let Some(folders) = folders {
            let heading = ["Key Name", "Count", "Size"].map(str::to_owned).to_vec();
            let row = |it: Folder| vec![it.name, it.count.to_string(), it.sum.to_string()];
            terminal.line("");
            terminal
                .line(table::columns([heading].into_iter().chain(folders.into_iter().map(row))));
        }
        Ok(())
    }

    /// The folders that the flags ask for, the largest first.
    fn folders(&self, state: &Snapshot) -> Option<Vec<Folder>> {
        if !self.kvdetails && self.kvdepth.is_none() && self.kvfilter.is_none() {
            return None;
        }
        let mut folders: BTreeMap<String, Folder> = BTreeMap::new();
        let prefix = self.kvfilter.as_deref().unwrap_or_default();
        for (key, entry) in state.all().kv_list(prefix.as_bytes()).1 {
            let parts = key.split(|it| *it == b'/').take(self.kvdepth.unwrap_or(2).max(1));
            let name = parts.map(String::from_utf8_lossy).collect::<Vec<_>>().join("/");
            let folder = folders.entry(name.clone()).or_insert(Folder { name, count: 0, sum: 0 });
            folder.count += 1;
            folder.sum += key.len() + entry.value().len();
        }
        let mut folders: Vec<_> = folders.into_values().collect();
        folders.sort_by_key(|it| Reverse(it.sum));
        Some(folders)
    }
}
