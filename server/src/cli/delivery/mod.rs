//! `tribune template`, `tribune env` and `tribune delivery`. The crate `tribune-delivery` does their work.

mod flags;
mod status;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};
use tribune_delivery::{CONFIG_ERROR, Kind, Settings};

use super::client::Client;
use super::target::Target;
use super::terminal::{Failure, Terminal};
use flags::Flags;

/// Write files from templates and keep them current, like consul-template
#[derive(Args, Debug)]
pub(crate) struct Template {
    /// A template, its destination, and a command to run after each change. May be repeated.
    #[arg(long, value_name = "in:out[:command]")]
    template: Vec<String>,
    #[command(flatten)]
    flags: Flags<{ flags::FILES }>,
}

/// Run a program with keys as its variables, like envconsul
#[derive(Args, Debug)]
pub(crate) struct Env {
    /// The prefix of the keys. May be repeated, and a later one wins.
    #[arg(long, value_name = "prefix")]
    prefix: Vec<String>,
    #[command(flatten)]
    flags: Flags<{ flags::VARIABLES }>,
    /// The program and its arguments.
    #[arg(value_name = "program")]
    args: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Delivery {
    Status(status::Status),
}

impl Template {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<ExitCode, Failure> {
        let block = |text: &String| {
            let names = ["source", "destination", "command"].into_iter();
            names.zip(text.splitn(3, ':')).collect::<Value>()
        };
        let mut flags = self.flags.settings.clone();
        flags["template"] = self.template.iter().map(block).collect();
        deliver(Kind::Files, &self.flags.files, &flags, terminal)
    }
}

impl Env {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<ExitCode, Failure> {
        let mut flags = self.flags.settings.clone();
        flags["prefix"] = self.prefix.iter().map(|it| json!({ "path": it })).collect();
        if !self.args.is_empty() {
            flags["exec"]["command"] = json!(self.args);
        }
        deliver(Kind::Variables, &self.flags.files, &flags, terminal)
    }
}

impl Delivery {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let Self::Status(command) = self;
        command.run(terminal)
    }
}

fn deliver(
    kind: Kind,
    files: &[String],
    flags: &Value,
    terminal: &mut Terminal<'_>,
) -> Result<ExitCode, Failure> {
    _ = tribune_delivery::SOCKADDR.set(tribune_agent::config::expand_address);
    let mut inherited = terminal.env.clone();
    // consul-template has second names for the variables of the token.
    for name in ["TOKEN", "TOKEN_FILE"] {
        let value = terminal.env(&format!("CONSUL_{name}")).map(str::to_owned);
        inherited.extend(value.map(|it| (format!("CONSUL_HTTP_{name}"), it)));
    }
    let mut load = || {
        let settings =
            Settings::read(kind, files, flags.as_object().cloned().unwrap_or_else(Map::new))?;
        terminal.env.clone_from(&inherited);
        terminal.env.extend(settings.connection.iter().map(|it| (it.0.to_owned(), it.1.clone())));
        let api = Client::api(&Target::default(), terminal).map_err(|it| it.to_string())?;
        Ok((settings, api))
    };
    let (settings, api) =
        load().map_err(|it: String| Failure { code: CONFIG_ERROR, ..it.into() })?;
    Ok(tribune_delivery::run(settings, api, &mut load).into())
}
