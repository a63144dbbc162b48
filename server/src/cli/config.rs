//! `tribune config`: configuration entries.

use clap::{Args, Subcommand};
use serde_json::Value;
use tribune_base::hcl;

use super::client::{Client, Reply};
use super::format::Format;
use super::target::Target;
use super::terminal::{Failure, Terminal};
use super::xds;

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Delete a configuration entry
    Delete {
        #[command(flatten)]
        entry: Entry,
        /// A file with the entry, instead of -kind and -name.
        #[arg(long, value_name = "file")]
        filename: Option<String>,
        #[command(flatten)]
        condition: Condition,
    },
    /// List the names of the configuration entries of a kind
    List {
        #[command(flatten)]
        kind: Kind,
        /// List only the entries that match this expression.
        #[arg(long, default_value = "", hide_default_value = true, value_name = "string")]
        filter: String,
        #[command(flatten)]
        format: Format,
    },
    Migrate(super::migrate::Migrate),
    /// Print a configuration entry as JSON
    Read {
        #[command(flatten)]
        entry: Entry,
        // Both formats are JSON.
        #[command(flatten)]
        format: Format,
    },
    /// Create or replace a configuration entry
    Write(Write),
}

#[derive(Args, Debug)]
pub(crate) struct Kind {
    /// The kind of entry, such as service-defaults.
    #[arg(long, value_name = "string")]
    kind: Option<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
pub(crate) struct Entry {
    /// The name of the entry.
    #[arg(long, value_name = "string")]
    name: Option<String>,
    #[command(flatten)]
    kind: Kind,
}

#[derive(Args, Debug)]
pub(crate) struct Condition {
    /// Change the entry only if its ModifyIndex is that of -modify-index.
    #[arg(long)]
    cas: bool,
    /// The index for -cas. Without it, the entry must not exist.
    #[arg(long, value_name = "uint")]
    modify_index: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct Write {
    #[command(flatten)]
    condition: Condition,
    #[command(flatten)]
    target: Target,
    /// A file with the entry in HCL or JSON, or - for the standard input.
    #[arg(value_name = "FILE")]
    args: Vec<String>,
}

impl Config {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Delete { entry, filename, condition } => {
                let name = match filename {
                    Some(file) => entry.full_name_in(file, terminal)?,
                    None => entry.full_name()?,
                };
                let cas = condition.index()?;
                let cas = cas.as_deref().map(|it| ("cas", it));
                let client = open(&entry.kind.target, terminal)?;
                let is_absent =
                    client.get_for_hint(&path(&name), &[]).is_some_and(|it| it.status == 404);
                let reply = client.delete(&path(&name), cas.as_slice());
                let reply: Value = reply
                    .and_then(Reply::json)
                    .map_err(|error| format!("Error deleting config entry {name}: {error}"))?;
                if reply == false {
                    return Err(format!("Config entry not deleted: {name}").into());
                }
                terminal.line(format!("Config entry deleted: {name}"));
                if is_absent {
                    terminal.note("Warning: nothing was deleted. No entry has this kind and name.");
                    terminal.hint("`tribune config list -kind=KIND` lists the names.");
                }
                xds::warn_of_entries(&client, &name, terminal);
            }
            Self::Migrate(command) => command.run(terminal)?,
            Self::List { kind, filter, format } => {
                let name = kind.name()?;
                let reply = open(&kind.target, terminal)?.get(&path(name), &[("filter", filter)]);
                let entries: Vec<Value> = reply.and_then(Reply::json).map_err(|error| {
                    format!("Error listing config entries for kind {name:?}: {error}")
                })?;
                format.print(terminal, entries, |entries, terminal| {
                    for name in entries.iter().filter_map(|it| it["Name"].as_str()) {
                        terminal.item(name);
                    }
                });
            }
            Self::Read { entry, .. } => {
                let name = entry.full_name()?;
                let reply =
                    open(&entry.kind.target, terminal)?.get(&path(&name), &[("pretty", "")]);
                let reply = reply
                    .and_then(Reply::ok)
                    .map_err(|error| format!("Error reading config entry {name}: {error}"))?;
                terminal.line(String::from_utf8_lossy(&reply.body).trim_end());
            }
            Self::Write(command) => command.run(terminal)?,
        }
        Ok(())
    }
}

impl Write {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let [file] = self.args.as_slice() else {
            return Err(Failure::new(
                "Must provide exactly one positional argument to specify the config entry to write",
            ));
        };
        let entry = tribune_api::config::parse(&read_file(file, terminal)?)
            .map_err(|error| format!("Failed to decode config entry input: {error}"))?;
        let (name, cas) = (format!("{}/{}", entry.kind, entry.name), self.condition.index()?);
        let cas = cas.as_deref().map(|it| ("cas", it));
        let client = open(&self.target, terminal)?;
        let reply = client.put("/v1/config", cas.as_slice(), entry.json);
        let is_written = reply
            .and_then(Reply::applied)
            .map_err(|error| format!("Error writing config entry {name}: {error}"))?;
        if !is_written {
            return Err(format!("Config entry not updated: {name}").into());
        }
        terminal.line(format!("Config entry written: {name}"));
        xds::warn_of_entries(&client, &name, terminal);
        Ok(())
    }
}

impl Kind {
    fn name(&self) -> Result<&str, Failure> {
        self.kind.as_deref().ok_or_else(|| Failure::new("Must specify the -kind parameter"))
    }
}

impl Entry {
    fn full_name(&self) -> Result<String, Failure> {
        let kind = self.kind.name()?;
        let name =
            self.name.as_ref().ok_or_else(|| Failure::new("Must specify the -name parameter"))?;
        Ok(format!("{kind}/{name}"))
    }

    fn full_name_in(&self, file: &str, terminal: &mut Terminal<'_>) -> Result<String, Failure> {
        if self.kind.kind.is_some() || self.name.is_some() {
            return Err(Failure::new("Cannot specify -filename with -kind or -name"));
        }
        let entry = tribune_api::config::parse(&read_file(file, terminal)?)
            .map_err(|error| format!("Failed to decode config entry input: {error}"))?;
        Ok(format!("{}/{}", entry.kind, entry.name))
    }
}

impl Condition {
    fn index(&self) -> Result<Option<String>, Failure> {
        if !self.cas && self.modify_index.is_some() {
            return Err(Failure::new("Cannot specify -modify-index without -cas"));
        }
        Ok(self.cas.then(|| self.modify_index.unwrap_or(0).to_string()))
    }
}

fn path(name: &str) -> String {
    format!("/v1/config/{name}")
}

pub(super) fn open(target: &Target, terminal: &Terminal<'_>) -> Result<Client, String> {
    Client::new(target, terminal)
        .map_err(|error| format!("Error connecting to Consul agent: {error}"))
}

/// Parses a file in HCL or JSON, or the standard input for `-`.
pub(super) fn read_file(file: &str, terminal: &mut Terminal<'_>) -> Result<Value, String> {
    let text = terminal.text(&if file == "-" { file.to_owned() } else { format!("@{file}") })?;
    hcl::parse(&text, hcl::Format::Hcl).map_err(|error| format!("Failed to parse {file}: {error}"))
}
