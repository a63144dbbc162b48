//! `tribune kv get`

use clap::Args;

use super::{Pair, filled_folder, history, optional_key, read};
use crate::cli::client::{Client, Reply, RequestError};
use crate::cli::format::{Format, print_json};
use crate::cli::table;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};
use crate::text::one_line;

/// Print the value of a key, or list keys
#[derive(Args, Debug)]
pub(crate) struct Get {
    /// Read the history: an index, a time such as 2026-01-02T15:04:05Z, or an age such as 90m.
    #[arg(long, value_name = "moment", conflicts_with = "keys")]
    at: Option<String>,
    /// Print the value encoded as base64.
    #[arg(long)]
    base64: bool,
    /// Also print the indexes, flags and session of each key.
    #[arg(long)]
    detailed: bool,
    /// List the names of the keys that start with the given prefix.
    #[arg(long, conflicts_with_all = ["base64", "detailed"])]
    keys: bool,
    /// Print all keys that start with the given prefix, with their values. With -keys, list the names in all folders.
    #[arg(long)]
    recurse: bool,
    /// With -keys: list names only up to this separator after the prefix.
    #[arg(
        long,
        requires = "keys",
        conflicts_with = "recurse",
        default_value = "/",
        value_name = "string"
    )]
    separator: String,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "KEY_OR_PREFIX")]
    args: Vec<String>,
}

impl Get {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let key = optional_key(&self.args)?;
        if key.is_empty() && !self.keys && !self.recurse {
            return Err(Failure::new("Error! Missing KEY argument"));
        }
        let client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        let failed = |error| Failure::new(format!("Error querying Consul agent: {error}"));
        if self.keys {
            let keys = self.list_keys(&client, key).map_err(failed)?;
            self.format.print(terminal, keys, |keys, terminal| {
                for key in keys {
                    terminal.item(key);
                }
            });
            return Ok(());
        }
        let query: &[_] = if self.recurse { &[("recurse", "")] } else { &[] };
        let reply = match self.at.as_deref().map(history::moment) {
            Some(at) => {
                client.get(&format!("/v1/history/kv/{key}"), &[query, &[("at", &at)]].concat())
            }
            None => read(&client, key, query),
        };
        let reply = reply.map_err(|error| failed(error.to_string()))?;
        let pairs: Vec<Pair> = found(reply).map_err(failed)?;
        match pairs.as_slice() {
            [] if !self.recurse => {
                let message = format!("Error! No key exists at: {key}");
                // A script that waits for a key gets no second request.
                if (key.ends_with('/') || terminal.tty.is_err)
                    && let Some(folder) = filled_folder(&client, key)
                {
                    let hint = format!(
                        "{folder} is a folder. -keys lists it, and -recurse prints its values."
                    );
                    client.api.hints().explain(&message, &hint);
                }
                return Err(message.into());
            }
            [pair] if !self.recurse && self.format.is_json() => print_json(pair, terminal),
            pairs if self.format.is_json() => print_json(&pairs, terminal),
            [pair] if !self.recurse && !self.detailed => {
                _ = terminal.out.write_all(&self.value(pair));
                terminal.line("");
            }
            pairs => self.show(pairs, terminal),
        }
        Ok(())
    }

    fn list_keys(&self, client: &Client, prefix: &str) -> Result<Vec<String>, String> {
        let mut query = vec![("keys", "")];
        if !self.separator.is_empty() && !self.recurse {
            query.push(("separator", &self.separator));
        }
        found(read(client, prefix, &query).map_err(|error| error.to_string())?)
    }

    fn show(&self, pairs: &[Pair], terminal: &mut Terminal<'_>) {
        for (n, pair) in pairs.iter().enumerate() {
            if self.detailed && 0 < n {
                terminal.line("");
            }
            let head = if self.detailed { details(pair) } else { one_line(&pair.key) + ":" };
            // A value is data for programs, so it is not escaped.
            let mut line = [head.into_bytes(), self.value(pair)].concat();
            while self.detailed && line.pop_if(|it| *it == b' ').is_some() {}
            line.push(b'\n');
            _ = terminal.out.write_all(&line);
        }
    }

    fn value(&self, pair: &Pair) -> Vec<u8> {
        if self.base64 { pair.value.clone().unwrap_or_default().into_bytes() } else { pair.value() }
    }
}

/// The fields of a key, up to the place of its value.
fn details(pair: &Pair) -> String {
    let session = pair.session.clone().filter(|it| !it.is_empty());
    let rows = [
        ("CreateIndex", pair.create_index.to_string()),
        ("Flags", pair.flags.to_string()),
        ("Key", pair.key.clone()),
        ("LockIndex", pair.lock_index.to_string()),
        ("ModifyIndex", pair.modify_index.to_string()),
        ("Session", session.unwrap_or_else(|| "-".to_owned())),
        ("Value", String::new()),
    ];
    table::pairs(&rows, 6)
}

/// Returns the rows of a successful response. Status 404 means that no key matches.
pub(super) fn found<T: serde::de::DeserializeOwned>(reply: Reply) -> Result<Vec<T>, String> {
    if reply.status == 404 {
        return Ok(Vec::new());
    }
    reply.json().map_err(|error: RequestError| error.to_string())
}
