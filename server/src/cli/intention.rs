//! `tribune intention`: the rules for connections between services.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};

use super::client::{Client, Reply};
use super::config::{open, read_file};
use super::format::Format;
use super::target::Target;
use super::terminal::{Failure, Terminal};
use super::{assignment, table};

#[derive(Debug, Subcommand)]
pub(crate) enum Intention {
    /// Check whether a connection is allowed. Exits with 1 if it is denied, and with 2 after an error
    Check(Services),
    /// Create an intention
    Create(Create),
    /// Delete the intention with these services, or with this id
    Delete(Services),
    /// Show the intention with these services, or with this id
    Get {
        #[command(flatten)]
        format: Format,
        #[command(flatten)]
        services: Services,
    },
    /// List all intentions, by precedence
    List {
        #[command(flatten)]
        format: Format,
        #[command(flatten)]
        target: Target,
    },
    /// List the intentions that apply to a service, by precedence
    Match(Match),
}

#[derive(Args, Debug)]
pub(crate) struct Services {
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "SRC DST")]
    args: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Allow the connections. This is the default.
    #[arg(long)]
    allow: bool,
    /// Deny the connections.
    #[arg(long)]
    deny: bool,
    /// The arguments are files, each with one intention in JSON.
    #[arg(long, conflicts_with_all = ["allow", "deny", "meta"])]
    file: bool,
    /// Metadata of the intention. Can be repeated.
    #[arg(long, value_name = "key=value", value_parser = assignment)]
    meta: Vec<(String, String)>,
    /// Replace the intention between these services, if there is one.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    services: Services,
}

#[derive(Args, Debug)]
pub(crate) struct Match {
    /// The service is the destination. This is the default.
    #[arg(long)]
    destination: bool,
    /// The service is the source.
    #[arg(long)]
    source: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "SERVICE")]
    args: Vec<String>,
}

impl Intention {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Check(services) => {
                let is_allowed =
                    services.check(terminal).map_err(|it| Failure { code: 2, ..it.into() })?;
                terminal.line(if is_allowed { "Allowed" } else { "Denied" });
                if !is_allowed {
                    return Err(Failure::silent(1));
                }
            }
            Self::Create(command) => command.run(terminal)?,
            Self::Delete(services) => {
                let client = open(&services.target, terminal)?;
                let path = format!("{PATH}/{}", text(&services.find(&client)?["ID"]));
                client
                    .delete(&path, &[])
                    .and_then(Reply::ok)
                    .map_err(|error| format!("Error deleting the intention: {error}"))?;
                terminal.line("Intention deleted.");
            }
            Self::Get { format, services } => {
                let found = services.find(&open(&services.target, terminal)?)?;
                format.print(terminal, found, |found, terminal| terminal.line(details(&found)));
            }
            Self::List { format, target } => {
                let all: Vec<Value> = open(target, terminal)?
                    .get(PATH, &[])
                    .and_then(Reply::json)
                    .map_err(|error| format!("Error listing the intentions: {error}"))?;
                format.print(terminal, all, |all, terminal| {
                    let fields = ["ID", "SourceName", "Action", "DestinationName", "Precedence"];
                    let titles = ["ID", "Source", "Action", "Destination", "Precedence"];
                    terminal.table(
                        &titles,
                        all.iter().map(|row| fields.map(|it| text(&row[it])).into()),
                    );
                });
            }
            Self::Match(command) => command.run(terminal)?,
        }
        Ok(())
    }
}

impl Services {
    fn check(&self, terminal: &Terminal<'_>) -> Result<bool, String> {
        let [source, destination] = self.args.as_slice() else {
            return Err("Error: command requires exactly two arguments: src and dst".into());
        };
        let reply = open(&self.target, terminal)?
            .get(&format!("{PATH}/check"), &between(source, destination));
        let reply: Value = reply
            .and_then(Reply::json)
            .map_err(|error| format!("Error checking the connection: {error}"))?;
        Ok(reply["Allowed"] == true)
    }

    fn find(&self, client: &Client) -> Result<Value, String> {
        let (reply, name) = match self.args.as_slice() {
            [id] => (client.get(&format!("{PATH}/{id}"), &[]), format!("ID {id:?}")),
            [source, destination] => (
                client.get(EXACT, &between(source, destination)),
                format!("source {source:?} and destination {destination:?}"),
            ),
            _ => return Err("Error: command requires exactly 1 or 2 arguments".into()),
        };
        if reply.as_ref().is_ok_and(|it| it.status == 404) {
            return Err(format!("Error: Intention with {name} not found."));
        }
        reply.and_then(Reply::json).map_err(|error| format!("Error reading the intention: {error}"))
    }
}

impl Create {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), String> {
        if self.allow && self.deny {
            return Err("Only one of -allow or -deny may be specified.".into());
        }
        let intentions = match self.services.args.as_slice() {
            files @ [_, ..] if self.file => {
                files.iter().map(|it| read_file(it, terminal)).collect::<Result<_, _>>()?
            }
            [source, destination] => vec![json!({
                "SourceName": source,
                "DestinationName": destination,
                "Action": if self.deny { "deny" } else { "allow" },
                "Meta": self.meta.iter().cloned().collect::<Value>(),
            })],
            _ => return Err("Error: Must specify two arguments: source and destination".into()),
        };
        let client = open(&self.services.target, terminal)?;
        for it in intentions {
            let reply = if self.replace {
                client.put(
                    EXACT,
                    &between(&text(&it["SourceName"]), &text(&it["DestinationName"])),
                    it.to_string(),
                )
            } else {
                client.request(&Method::POST, PATH, &[], it.to_string().into())
            };
            reply
                .and_then(Reply::ok)
                .map_err(|error| format!("Error creating intention {:?}: {error}", summary(&it)))?;
            terminal.line(format!("Created: {}", summary(&it)));
        }
        Ok(())
    }
}

impl Match {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), String> {
        let [name] = self.args.as_slice() else {
            return Err("Error: command requires exactly one argument: src or dst".into());
        };
        if self.source && self.destination {
            return Err("Error: only one of -source or -destination may be specified".into());
        }
        let by = if self.source { "source" } else { "destination" };
        let reply = open(&self.target, terminal)?
            .get(&format!("{PATH}/match"), &[("by", by), ("name", name)]);
        let matches: BTreeMap<String, Vec<Value>> = reply
            .and_then(Reply::json)
            .map_err(|error| format!("Error matching the connection: {error}"))?;
        self.format.print(terminal, Vec::from_iter(matches.values().flatten()), |all, terminal| {
            for intention in all {
                terminal.item(summary(intention));
            }
        });
        Ok(())
    }
}

const fn between<'a>(source: &'a str, destination: &'a str) -> [(&'static str, &'a str); 2] {
    [("source", source), ("destination", destination)]
}

fn summary(intention: &Value) -> String {
    let [source, destination, action] =
        ["SourceName", "DestinationName", "Action"].map(|it| text(&intention[it]));
    format!("{source} => {destination} ({action})")
}

fn details(intention: &Value) -> String {
    let fields = ["SourceName", "DestinationName", "Action", "ID", "Description"]
        .map(|it| (it.replace("Name", ""), &intention[it]));
    let meta = intention["Meta"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, it)| (format!("Meta[{key}]"), it));
    let rows = fields
        .into_iter()
        .filter(|it| it.1 != "")
        .chain(meta)
        .chain([("Created At".to_owned(), &intention["CreatedAt"])]);
    table::columns(rows.map(|(name, it)| vec![name + ":", text(it)]))
}

/// A text without its quotes, or a number.
fn text(value: &Value) -> String {
    value
        .as_number()
        .map_or_else(|| value.as_str().unwrap_or_default().to_owned(), ToString::to_string)
}

const PATH: &str = "/v1/connect/intentions";
const EXACT: &str = "/v1/connect/intentions/exact";
