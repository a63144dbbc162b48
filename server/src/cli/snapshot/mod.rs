//! `tribune snapshot`: backups.

mod agent;
mod inspect;
mod name;
mod restore;

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use clap::{Args, Subcommand};
use tribune_api::snapshot::PATH;
use tribune_client::blocking::block_on;
use tribune_io::backup::archive::{self, Meta};
use tribune_io::backup::file;

use super::client::Client;
use super::target::Target;
use super::terminal::{Failure, Terminal, describe};

/// Save, restore and inspect backups of the servers' state
#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot {
    Agent(agent::Agent),
    Inspect(inspect::Inspect),
    Restore(restore::Restore),
    Save(Save),
}

/// Save a backup of the servers' state in a file, and verify it
#[derive(Args, Debug)]
pub(crate) struct Save {
    /// Add these to the name of the file, separated by commas: version, dc, node, status (leader or follower).
    #[arg(long, value_name = "list", value_delimiter = ',', value_parser = name::PARTS)]
    append_filename: Vec<String>,
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "FILE")]
    args: Vec<String>,
}

impl Snapshot {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Agent(command) => command.run(terminal),
            Self::Inspect(command) => command.run(terminal),
            Self::Restore(command) => command.run(terminal),
            Self::Save(command) => command.run(terminal),
        }
    }
}

impl Save {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (path, client) = (path(&self.args)?, connect(&self.target, terminal)?);
        let path = name::with_parts(Path::new(path), &self.append_filename, &client)
            .map_err(|error| format!("Error querying Consul agent: {error}"))?;
        save(&client, &path, terminal)
    }
}

/// Saves a backup in a file, and says so.
pub(super) fn save(
    client: &Client,
    path: &Path,
    terminal: &mut Terminal<'_>,
) -> Result<(), Failure> {
    let save = || file::save(path, |file| download(client, &[], file));
    // After the loss of its server, the agent asks another one.
    let meta = save().or_else(|it| if it.kind() == BROKEN_OFF { save() } else { Err(it) });
    let meta = meta.map_err(|error| format!("Error saving snapshot: {error}"))?;
    terminal.line(format!("Saved and verified snapshot to index {}", meta.index));
    Ok(())
}

/// Writes a backup to `out`.
fn download(client: &Client, query: &[(&str, &str)], mut out: impl Write) -> io::Result<()> {
    let mut failure = None;
    let write = |bytes: &[u8]| out.write_all(bytes).map_err(|it| failure.insert(it).kind().into());
    let is_whole = block_on(&client.runtime, client.api.download(PATH, query, write))
        .map_err(io::Error::other)?;
    let broken_off =
        || io::Error::new(BROKEN_OFF, "the download broke off; its server may have failed");
    if is_whole { Ok(()) } else { Err(failure.unwrap_or_else(broken_off)) }
}

const BROKEN_OFF: ErrorKind = ErrorKind::ConnectionAborted;

fn connect(target: &Target, terminal: &Terminal<'_>) -> Result<Client, String> {
    Client::new(target, terminal)
        .map_err(|error| format!("Error connecting to Consul agent: {error}"))
}

fn path(args: &[String]) -> Result<&str, String> {
    match args {
        [] => Err("Missing FILE argument".to_owned()),
        [path] => Ok(path),
        _ => Err(format!("Too many arguments (expected 1, got {})", args.len())),
    }
}

fn open(args: &[String]) -> Result<File, String> {
    let path = path(args)?;
    let is_directory = Path::new(path).is_dir();
    let file = if is_directory { Err(ErrorKind::IsADirectory.into()) } else { File::open(path) };
    file.map_err(|it| format!("Error opening snapshot file: open {path}: {}", describe(&it)))
}

pub(super) fn load(input: impl io::Read) -> Result<(Meta, tribune_state::Snapshot), String> {
    archive::load(input).map_err(|error| format!("Error verifying snapshot: {error}"))
}
