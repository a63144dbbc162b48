//! `tribune kv delete`

mod tree;

use std::fmt::Display;

use clap::Args;

use self::tree::Tree;
use super::put::{MISSING_CAS, MISSING_INDEX};
use super::{filled_folder, optional_key, path, reach};
use crate::cli::client::{Client, Reply, RequestError};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};
use crate::client::kv::cleaned;

/// Delete a key, or all keys with a prefix
#[derive(Args, Debug)]
pub(crate) struct Delete {
    /// Check-and-set: delete only if the key's ModifyIndex still equals -modify-index.
    #[arg(long)]
    cas: bool,
    /// List the keys that would be deleted, and delete nothing. The token's permission to delete is not checked.
    #[arg(long)]
    dry_run: bool,
    /// The ModifyIndex that -cas expects. Must be greater than 0.
    #[arg(long, value_name = "uint")]
    modify_index: Option<u64>,
    /// With -recurse: the prefix may end inside the name of a folder, so that `app` also takes `apple/`.
    #[arg(long, requires = "recurse")]
    partial: bool,
    /// Delete all keys that start with the given prefix. End a folder with a slash. / means all keys.
    #[arg(long)]
    recurse: bool,
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "KEY_OR_PREFIX")]
    args: Vec<String>,
}

impl Delete {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let key = optional_key(&self.args)?;
        if key.is_empty() && !self.recurse {
            return Err(Failure::new("Error! Missing KEY argument"));
        }
        if self.cas && self.recurse {
            return Err(Failure::new("Cannot specify both -cas and -recurse!"));
        }
        if self.cas && self.modify_index.unwrap_or(0) == 0 {
            return Err(Failure::new(MISSING_INDEX));
        }
        if !self.cas && self.modify_index.is_some() {
            return Err(Failure::new(MISSING_CAS));
        }
        reach::require_prefix(&self.args)?;
        // An older state would give a wrong count, and undo too much.
        let client = Client::new(&Target { stale: false, ..self.target.clone() }, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        if self.recurse {
            self.delete_tree(&client, key, terminal)
        } else {
            self.delete_key(&client, key, terminal)
        }
    }

    fn delete_key(
        &self,
        client: &Client,
        key: &str,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        let failed =
            |error: &dyn Display| Failure::new(format!("Error! Did not delete key {key}: {error}"));
        if self.dry_run {
            let pairs =
                client.get(&path(key), &[]).and_then(Reply::pairs).map_err(|it| failed(&it))?;
            match pairs.first() {
                None => terminal.note("No key has this name."),
                Some(pair) if self.modify_index.is_some_and(|it| it != pair.modify_index) => {
                    return Err(failed(&"CAS failed"));
                }
                Some(pair) => {
                    terminal.item(&pair.key);
                    terminal.note("Would delete 1 key.");
                }
            }
            return Ok(());
        }
        let index = self.modify_index.map(|it| it.to_string());
        let cas = index.as_deref().map(|it| ("cas", it));
        // With -cas, the caller has just read the key.
        let is_absent = !self.cas && lacks(client, key);
        let deleted = client.delete(&path(key), cas.as_slice()).and_then(Reply::applied);
        if !deleted.map_err(|it| failed(&it))? && self.cas {
            return Err(failed(&"CAS failed"));
        }
        terminal.line(format!("Success! Deleted key: {key}"));
        if is_absent {
            terminal.note("Warning: nothing was deleted. No key has this name.");
            let clean = cleaned(key);
            if clean != key && !clean.is_empty() {
                terminal
                    .hint(format!("Reads take this name for {clean}. A deletion needs that name."));
            }
        }
        if (is_absent || key.ends_with('/'))
            && let Some(folder) = filled_folder(client, key)
        {
            terminal.hint(format!("The keys in the folder {folder} stay. -recurse deletes them."));
        }
        Ok(())
    }

    fn delete_tree(
        &self,
        client: &Client,
        prefix: &str,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        let not_deleted =
            |error: &RequestError| format!("Error! Did not delete prefix {prefix}: {error}");
        let tree = Tree::read(client, prefix, self.partial);
        if !self.partial && !reach::is_folder(prefix) {
            let unknown = |it| format!("{}. {}", not_deleted(it), reach::spellings(prefix));
            reach::check(prefix, tree.as_ref().map_err(unknown)?.keys.iter().map(String::as_str))?;
        }
        if self.dry_run {
            tree.map_err(|it| not_deleted(&it))?.preview(terminal);
            return Ok(());
        }
        if let Err(error) =
            client.delete(&path(prefix), &[("recurse", "")]).and_then(Reply::applied)
        {
            let mut lines = vec![not_deleted(&error)];
            if let Some(tree) = tree.ok().filter(|_| error.is_transient()) {
                lines.push("The keys may have been deleted all the same.".to_owned());
                lines.extend(tree.undo_lines(&self.target));
            }
            return Err(lines.join("\n").into());
        }
        terminal.line(format!("Success! Deleted keys with prefix: {prefix}"));
        match tree {
            Ok(tree) => tree.report(client, &self.target, terminal),
            Err(error) => terminal.note(format!("The deleted keys could not be counted: {error}")),
        }
        Ok(())
    }
}

/// Whether the key is known not to exist. It is the first one with its prefix, so no value needs to be read.
fn lacks(client: &Client, key: &str) -> bool {
    let Some(reply) = client.get_for_hint(&path(key), &[("keys", ""), ("limit", "1")]) else {
        return false;
    };
    reply.status == 404
        || reply.json::<Vec<String>>().is_ok_and(|it| it.first().is_none_or(|it| it != key))
}
