//! `tribune flags import` and `tribune flags export`

use clap::{Args, Subcommand};
use serde_json::{Map, json};
use tribune_api::flags::{FOLDER, file};
use tribune_client::blocking::block_on;
use tribune_client::kv::path;

use crate::cli::client::Client;
use crate::cli::kv::change::{Change, FlagRules};
use crate::cli::kv::hides_some;
use crate::cli::kv::transaction::Writer;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

#[derive(Debug, Subcommand)]
pub(crate) enum Flags {
    Export(Export),
    Import(Import),
}

#[derive(Args, Debug)]
pub(crate) struct Set {
    /// The set of the flags, which is a folder below flags/.
    #[arg(long, default_value = "", value_name = "string")]
    set: String,
    #[command(flatten)]
    target: Target,
}

/// Print the flags of a set as a file for flagd, in JSON
#[derive(Args, Debug)]
pub(crate) struct Export {
    /// Leave out the flags that the token may not read, instead of failing.
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    set: Set,
}

/// Write the flags of a file of flagd, in one transaction
#[derive(Args, Debug)]
pub(crate) struct Import {
    /// How percentages divide users: text, like flagd itself, or cbor, like its evaluator for Python.
    #[arg(long, default_value = "text", value_parser = ["text", "cbor"], value_name = "string")]
    hash: String,
    /// Allow several transactions, for a file with more than 128 flags.
    #[arg(long)]
    in_parts: bool,
    #[command(flatten)]
    rules: FlagRules,
    #[command(flatten)]
    set: Set,
    /// The file in JSON or YAML, or - for the standard input.
    #[arg(value_name = "FILE")]
    args: Vec<String>,
}

impl Flags {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Export(command) => command.run(terminal),
            Self::Import(command) => command.run(terminal),
        }
    }
}

impl Set {
    fn folder(&self) -> String {
        let names = self.set.split('/').filter(|it| !it.is_empty());
        names.fold(FOLDER.to_owned(), |folder, name| folder + name + "/")
    }
}

impl Export {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = Client::new(&self.set.target, terminal).map_err(|it| it.to_string())?;
        let (folder, mut flags) = (self.set.folder(), Map::new());
        let failed = |error| format!("Error reading the flags: {error}");
        let reply = client.get(&path(&folder), &[("recurse", "")]).map_err(failed)?;
        let hides_some = hides_some(&client, &folder, &reply).map_err(failed)?;
        let pairs = reply.pairs().map_err(failed)?;
        for pair in pairs {
            let name = pair.key.strip_prefix(&folder).unwrap_or_default();
            if name.is_empty() || name.contains('/') {
                continue;
            }
            let flag = file::export(&pair.value()).map_err(|it| format!("{name:?}: {it}"))?;
            if flag.get("hash").is_some() {
                terminal
                    .note(format!("{name:?} has the hash cbor: flagd will divide its users anew"));
            }
            flags.insert(name.to_owned(), flag);
        }
        if flags.is_empty() {
            return Err(format!("{folder} has no flags that the token may read").into());
        }
        if hides_some && !self.partial {
            return Err(format!(
                "Error! The token may not read all of {folder}, or there is no token. To export only the visible flags, add -partial"
            )
            .into());
        }
        let file = json!({ "$schema": "https://flagd.dev/schema/v0/flags.json", "flags": flags });
        if let Err(why) = file::import(&file.to_string(), "text") {
            terminal.note(format!("An import will refuse this file:\n{why}"));
        }
        terminal.line(format!("{file:#}"));
        Ok(())
    }
}

impl Import {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let text = match self.args.as_slice() {
            [it] if it == "-" || it.starts_with('@') => terminal.text(it)?,
            [path] => terminal.text(&format!("@{path}"))?,
            _ => return Err(Failure::new("Expected one FILE, after the options")),
        };
        let flags =
            file::import(&text, &self.hash).map_err(|it| format!("No flag is imported:\n{it}"))?;
        if flags.is_empty() {
            terminal.note("Warning: nothing was imported. The file has no flags.");
        }
        if OPERATIONS_MAX < flags.len() && !self.in_parts {
            let count = flags.len();
            return Err(Failure::new(format!(
                "The file has {count} flags, and a transaction takes {OPERATIONS_MAX}. -in-parts allows several."
            )));
        }
        let client = Client::new(&self.set.target, terminal).map_err(|it| it.to_string())?;
        let folder = self.set.folder();
        let mut writer = Writer::new(&client.api, &folder, self.in_parts);
        let mut stored = block_on(&client.runtime, writer.stored())
            .map_err(|it| format!("Error reading the flags: {it}"))?;
        let (mut changes, mut imported) = (Vec::new(), Vec::new());
        for (name, value) in flags {
            let key = format!("{folder}{name}");
            let old = stored.remove(&key);
            let is_equal = old.as_ref().is_some_and(|it| it.value == value.as_bytes());
            let change = Change::deploying(key.clone(), old, value.into());
            if let Some(why) = self.rules.protection(&change).filter(|_| !is_equal) {
                terminal.note(format!("Warning: {key} stays as it is: {why}"));
                continue;
            }
            imported.push(key);
            if !is_equal || change.is_adoption() {
                changes.push(change);
            }
        }
        if let Err(error) = block_on(&client.runtime, writer.write(&mut changes)) {
            for change in &changes[..writer.written] {
                terminal.item(format!("Imported: {}", change.key));
            }
            return Err(format!("Error writing the flags: {error}").into());
        }
        for key in imported {
            terminal.item(format!("Imported: {key}"));
        }
        Ok(())
    }
}

/// The limit of the servers for one transaction.
const OPERATIONS_MAX: usize = 128;
