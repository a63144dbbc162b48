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

use super::client::{Client, Reply, RequestError};
use super::terminal::{Failure, Terminal};
use crate::client::kv::{Pair, cleaned, path};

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

/// Removes a leading slash, which users often write: `/web/port` means `web/port`.
fn key(argument: &str) -> &str {
    argument.strip_prefix('/').unwrap_or(argument)
}

/// Reads a key or a prefix. If there is no `a//b`, that name means `a/b`, as in Consul.
fn read(client: &Client, key: &str, query: &[(&str, &str)]) -> Result<Reply, RequestError> {
    let (reply, clean) = (client.get(&path(key), query)?, cleaned(key));
    let is_missed = matches!(reply.status, 403 | 404) && clean != key && !clean.is_empty();
    if is_missed { client.get(&path(&clean), query) } else { Ok(reply) }
}
