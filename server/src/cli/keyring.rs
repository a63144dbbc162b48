//! `tribune keyring`: the gossip encryption keys of all members.

use std::collections::BTreeMap;

use clap::Args;
use hyper::Method;
use serde::{Deserialize, Serialize};
use tribune_base::json;

use super::client::Client;
use super::format::Format;
use super::target::Target;
use super::terminal::{Failure, Terminal};

/// Manage the gossip encryption keys of all members
#[derive(Args, Debug)]
pub(crate) struct Keyring {
    /// Install a new key on all members. They can decrypt with it, but do not encrypt with it yet.
    #[arg(
        long,
        conflicts_with = "format",
        default_value = "",
        value_name = "string",
        hide_default_value = true
    )]
    install: String,
    /// List all installed keys.
    #[arg(long)]
    list: bool,
    /// List only the primary keys.
    #[arg(long)]
    list_primary: bool,
    /// With -list or -list-primary: show only the keys of this agent.
    #[arg(long)]
    local_only: bool,
    /// The number of members that also relay each response, from 0 to 5.
    #[arg(long, default_value = "0", value_name = "int", allow_negative_numbers = true)]
    relay_factor: i64,
    /// Remove a key from all members. The primary key cannot be removed.
    #[arg(
        long,
        conflicts_with = "format",
        default_value = "",
        value_name = "string",
        hide_default_value = true
    )]
    remove: String,
    /// Make an installed key the primary key, with which all members encrypt.
    #[arg(
        long = "use",
        conflicts_with = "format",
        default_value = "",
        value_name = "string",
        hide_default_value = true
    )]
    primary: String,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

/// The response of one gossip pool.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Pool {
    #[serde(rename = "WAN", default)]
    wan: bool,
    datacenter: String,
    #[serde(default)]
    segment: String,
    #[serde(default, deserialize_with = "json::null_is_empty")]
    keys: BTreeMap<String, u64>,
    #[serde(default, deserialize_with = "json::null_is_empty", skip_serializing)]
    primary_keys: BTreeMap<String, u64>,
    num_nodes: u64,
}

impl Keyring {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let changes = [
            (&self.install, Method::POST, "Installing new gossip encryption key"),
            (&self.primary, Method::PUT, "Changing primary gossip encryption key"),
            (&self.remove, Method::DELETE, "Removing gossip encryption key"),
        ];
        let mut changes: Vec<_> = changes.into_iter().filter(|it| !it.0.is_empty()).collect();
        let lists = self.list || self.list_primary;
        if 1 < changes.len() + usize::from(self.list) + usize::from(self.list_primary) {
            return Err(Failure::new("Only a single action is allowed"));
        }
        let change = changes.pop();
        if change.is_none() && !lists {
            return Err(Failure::usage());
        }
        if !(0..=RELAY_MAX).contains(&self.relay_factor) {
            let range = format!("[0, {RELAY_MAX}]");
            let message = "Error parsing relay factor: Relay factor must be in range:";
            return Err(Failure::new(format!("{message} {range}")));
        }
        if self.local_only && !lists {
            let message =
                "Error validating local-only: local-only can only be set for list requests";
            return Err(Failure::new(message));
        }
        let client = Client::local(&self.target, terminal)?;
        let relay = self.relay_factor.to_string();
        let mut query = Vec::new();
        if self.relay_factor != 0 {
            query.push(("relay-factor", relay.as_str()));
        }
        if self.local_only {
            query.push(("local-only", "true"));
        }
        let failed = |error| format!("error: {error}");
        if let Some((key, method, what)) = change {
            terminal.line(format!("==> {what}..."));
            let is_absent = method == Method::DELETE && lacks(&client, key);
            let body = serde_json::json!({ "Key": key }).to_string() + "\n";
            let changed = client.request(&method, PATH, &query, body.into());
            changed.and_then(|it| it.ok()).map_err(failed)?;
            if is_absent {
                terminal
                    .note("Warning: this agent had no such key. -list shows the installed ones.");
            }
            return Ok(());
        }
        if !self.format.is_json() {
            let kind = if self.list_primary { "primary " } else { "" };
            terminal.line(format!("==> Gathering installed {kind}encryption keys..."));
        }
        let pools = client.get(PATH, &query).and_then(|it| it.json());
        let mut pools: Vec<Pool> = pools.map_err(failed)?;
        if self.list_primary {
            pools.iter_mut().for_each(|it| it.keys.clone_from(&it.primary_keys));
        }
        self.format.print(terminal, pools, |pools, terminal| {
            for pool in &pools {
                show(pool, terminal);
            }
        });
        Ok(())
    }
}

/// Whether the agent is known not to have a key.
fn lacks(client: &Client, key: &str) -> bool {
    let pools = client
        .get_for_hint(PATH, &[("local-only", "true")])
        .and_then(|it| it.json::<Vec<Pool>>().ok());
    pools.is_some_and(|all| all.iter().all(|it| !it.keys.contains_key(key)))
}

fn show(pool: &Pool, terminal: &mut Terminal<'_>) {
    let mut name = if pool.wan { "WAN".to_owned() } else { format!("{} (LAN)", pool.datacenter) };
    if !pool.segment.is_empty() {
        name += &format!(" [{}]", pool.segment);
    }
    terminal.line(format!("\n{name}:"));
    for (key, count) in &pool.keys {
        terminal.line(format!("  {key} [{count}/{}]", pool.num_nodes));
    }
}

const PATH: &str = "/v1/operator/keyring";
const RELAY_MAX: i64 = 5;
