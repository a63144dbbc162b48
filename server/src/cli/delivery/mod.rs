//! `tribune template`, `tribune env` and `tribune delivery`. The crate `tribune-delivery` does their work.

mod flags;
mod resume;
mod status;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};
use tribune_delivery::{CONFIG_ERROR, Kind, Settings};

use super::client::Client;
use super::shell::operator_in;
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
    Resume(resume::Resume),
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
        let block = |path: &String| json!({ "path": path, "name": path.strip_prefix('/') });
        flags["prefix"] = self.prefix.iter().map(block).collect();
        let refuse = |why: String| Err(Failure { code: CONFIG_ERROR, ..why.into() });
        match (self.args.first(), flags.pointer("/exec/command").filter(|it| *it != "")) {
            (None, _) => {}
            (Some(word), Some(_)) => {
                return refuse(format!("-exec names a program, and so does {word:?}. Remove one"));
            }
            (Some(_), None) => {
                if let Some(word) = operator_in(&self.args) {
                    return refuse(format!(
                        "No shell reads several words, so {word:?} would be an argument. Quote the whole command as one word"
                    ));
                }
                if needs_shell(&self.args) {
                    terminal.note("Warning: no shell reads several words. For a shell, quote the whole command");
                }
                flags["exec"]["command"] = json!(self.args);
            }
        }
        deliver(Kind::Variables, &self.flags.files, &flags, terminal)
    }
}

/// Whether a word needs the shell to which envconsul passes several words. A script after `-c` has its own.
fn needs_shell(words: &[String]) -> bool {
    let [program, _, ..] = words else { return false };
    let is_script = |it: &str| it.starts_with('-') && it.ends_with('c') && program.ends_with("sh");
    let is_syntax = |it: &str| it.contains(['$', '`']);
    program.contains('=')
        || words.iter().map(String::as_str).take_while(|it| !is_script(it)).any(is_syntax)
}

impl Delivery {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Resume(command) => command.run(terminal),
            Self::Status(command) => command.run(terminal),
        }
    }
}

fn deliver(
    kind: Kind,
    files: &[String],
    flags: &Value,
    terminal: &mut Terminal<'_>,
) -> Result<ExitCode, Failure> {
    _ = tribune_delivery::SOCKADDR.set(tribune_agent::config::expand_address);
    let mut flags = flags.as_object().cloned().unwrap_or_else(Map::new);
    if flags.shift_remove("version").is_some_and(|it| it == "true") {
        super::version::pretty(terminal);
        return Ok(ExitCode::SUCCESS);
    }
    let inherited = terminal.env.clone();
    let mut load = || {
        let settings = Settings::read(kind, files, flags.clone())?;
        terminal.env.clone_from(&inherited);
        terminal.env.extend(settings.connection.iter().map(|it| (it.0.to_owned(), it.1.clone())));
        let api = Client::api(&Target::default(), terminal).map_err(|it| it.to_string())?;
        Ok((settings, api))
    };
    let (settings, api) =
        load().map_err(|it: String| Failure { code: CONFIG_ERROR, ..it.into() })?;
    Ok(tribune_delivery::run(settings, api, &mut load).into())
}
