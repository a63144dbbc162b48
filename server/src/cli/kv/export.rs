//! `tribune kv export`

use std::path::{Path, PathBuf};

use clap::Args;
use tribune_api::delivery::is_reserved;

use super::{Entry, Pair, directory, folder, list, optional_key};
use crate::cli::client::Client;
use crate::cli::format::indented;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Print all keys with a prefix as JSON for `kv import`, or write them as files
#[derive(Args, Debug)]
pub(crate) struct Export {
    /// Write a file for each key of the folder into this directory, for `kv apply`.
    #[arg(long, value_name = "path")]
    dir: Option<PathBuf>,
    /// Leave out the keys that the token may not read, instead of failing.
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "KEY_OR_PREFIX")]
    args: Vec<String>,
}

impl Export {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let prefix = optional_key(&self.args)?;
        let client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        let prefix = if self.dir.is_some() { folder(prefix)? } else { prefix.to_owned() };
        let (pairs, hides_some) = list(&client, &prefix)?;
        if hides_some && !self.partial {
            return Err(Failure::new(
                "Error! The token may not read all keys with this prefix, or there is no token. To export only what is \
                 visible, add -partial",
            ));
        }
        if let Some(root) = &self.dir {
            return write_files(root, &prefix, &pairs, terminal);
        }
        let entry =
            |it: Pair| Entry { key: it.key, flags: it.flags, value: it.value.unwrap_or_default() };
        let entries: Vec<_> = pairs.into_iter().map(entry).collect();
        terminal.line(indented(&entries, b"\t"));
        Ok(())
    }
}

fn write_files(
    root: &Path,
    prefix: &str,
    pairs: &[Pair],
    terminal: &mut Terminal<'_>,
) -> Result<(), Failure> {
    // An empty key that ends with a slash only marks a folder.
    let settings = pairs
        .iter()
        .filter(|it| !(is_reserved(&it.key) || it.key.ends_with('/') && it.value.is_none()));
    let files: directory::Files = settings
        .filter_map(|it| Some((it.key.strip_prefix(prefix)?.to_owned(), it.value())))
        .collect();
    if files.is_empty() {
        return Err(format!("Error! There are no keys in {prefix:?}").into());
    }
    let left_out = directory::write(root, &files).map_err(|it| format!("Error! {it}"))?;
    for (name, why) in &left_out {
        terminal.note(format!("The key {:?} is left out: {why}", format!("{prefix}{name}")));
    }
    terminal.item(format!(
        "Exported {} of {} keys to {}",
        files.len() - left_out.len(),
        files.len(),
        root.display()
    ));
    if left_out.is_empty() { Ok(()) } else { Err(Failure::silent(2)) }
}
