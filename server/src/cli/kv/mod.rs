//! `tribune kv`: keys and values.
//!
//! Most clients read `app/tmp/../db` as `app/db`. So `kv put` and the web interface refuse a new key with a segment `.`
//! or `..`. If an import or a transaction has made such a key, the commands read, change and delete it by its exact
//! name.

mod apply;
pub(super) mod change;
mod delete;
mod directory;
mod export;
mod get;
mod history;
mod import;
mod put;
mod reach;
mod replication;
pub(super) mod transaction;
mod values;
mod verify;

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use tribune_client::blocking::block_on;
use tribune_client::hidden::{Hidden, Listed};

use super::client::{Client, Reply, RequestError};
use super::terminal::{Failure, Terminal};
use crate::client::kv::{Pair, cleaned, path};

/// Read, write, export and import keys
#[derive(Debug, Subcommand)]
pub(crate) enum Kv {
    Apply(apply::Apply),
    Consumers(super::consumers::KvConsumers),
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
            Self::Apply(command) => command.run(terminal),
            Self::Consumers(command) => command.run(terminal),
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

/// The key or prefix of a command that takes at most one. It is empty if there is none.
fn optional_key(args: &[String]) -> Result<&str, Failure> {
    match args {
        [] => Ok(""),
        [argument] => Ok(key(argument)),
        _ => Err(format!("Too many arguments (expected 1, got {})", args.len()).into()),
    }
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

/// The folder with this name, if it has keys.
fn filled_folder(client: &Client, name: &str) -> Option<String> {
    let folder = format!("{}/", name.trim_end_matches('/'));
    let reply = client.get_for_hint(&path(&folder), &[("keys", ""), ("limit", "1")]);
    reply.is_some_and(|it| it.status == 200).then_some(folder)
}

/// The folder with this name, as a prefix. An empty segment often comes from a variable that is not set.
fn folder(name: &str) -> Result<String, String> {
    let inner = key(name);
    if cleaned(inner) != inner || inner.ends_with("//") {
        return Err(format!("Error! The folder {name:?} has a segment that is empty, . or .."));
    }
    Ok(if inner.is_empty() || inner.ends_with('/') {
        inner.to_owned()
    } else {
        format!("{inner}/")
    })
}

/// Reads the keys with a prefix, and whether the token hides some. Fails if it hides all.
fn list(client: &Client, prefix: &str) -> Result<(Vec<Pair>, bool), String> {
    let listed = read(client, prefix, &[("recurse", "")]).and_then(|reply| {
        block_on(&client.runtime, client.api.refuse_hidden(&reply, Listed::Keys(prefix)))?;
        let hides_some = hides_some(client, prefix, &reply)?;
        Ok((reply.pairs()?, hides_some))
    });
    listed.map_err(|error| format!("Error querying Consul agent: {error}"))
}

/// Whether access control may hide some keys from `reply`, which has those with this prefix.
pub(super) fn hides_some(
    client: &Client,
    prefix: &str,
    reply: &Reply,
) -> Result<bool, RequestError> {
    // A request without a token is not told.
    if reply.denies_by_default && client.api.hidden_in(reply) == Hidden::Perhaps {
        return Ok(true);
    }
    if !reply.is_filtered || reply.lists_nothing() {
        return Ok(reply.is_filtered);
    }
    // A long answer counts as filtered under any rules.
    Ok(read(client, prefix, &[("keys", "")])?.ok()?.is_filtered)
}
