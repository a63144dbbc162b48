//! `tribune kv`: keys and values.

mod delete;
mod export;
mod get;
mod history;
mod import;
mod put;
mod replication;

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use tribune_base::json;

use super::terminal::{Failure, Terminal};

/// Read, write, export and import keys
#[derive(Debug, Subcommand)]
pub(crate) enum Kv {
    Delete(delete::Delete),
    Diff(history::Diff),
    Export(export::Export),
    Get(get::Get),
    History(history::History),
    Import(import::Import),
    Put(put::Put),
    Replication(replication::Replication),
    Rollback(history::Rollback),
}

impl Kv {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Delete(command) => command.run(terminal),
            Self::Diff(command) => command.run(terminal),
            Self::Export(command) => command.run(terminal),
            Self::Get(command) => command.run(terminal),
            Self::History(command) => command.run(terminal),
            Self::Import(command) => command.run(terminal),
            Self::Put(command) => command.run(terminal),
            Self::Replication(command) => command.run(terminal),
            Self::Rollback(command) => command.run(terminal),
        }
    }
}

/// A key in a response of the HTTP API.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Pair {
    key: String,
    create_index: u64,
    modify_index: u64,
    lock_index: u64,
    flags: u64,
    #[serde(default)]
    session: Option<String>,
    /// Encoded as base64. `null` if empty.
    #[serde(default)]
    value: Option<String>,
}

/// A key as `kv export` writes it and `kv import` reads it.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Entry {
    key: String,
    #[serde(default)]
    flags: u64,
    /// Encoded as base64.
    #[serde(default)]
    value: String,
}

impl Pair {
    fn value(&self) -> Vec<u8> {
        json::base64_decode(self.value.as_deref().unwrap_or_default()).unwrap_or_default()
    }
}

/// Removes a leading slash, which users often write: `/web/port` means `web/port`.
fn key(argument: &str) -> &str {
    argument.strip_prefix('/').unwrap_or(argument)
}

fn path(key: &str) -> String {
    format!("/v1/kv/{key}")
}
