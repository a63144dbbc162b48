//! What a recursive delete removes, and how to get it back.

use std::collections::{BTreeSet, VecDeque};

use serde_json::Value;
use tribune_base::text::shell_word;
use tribune_client::blocking::block_on;
use tribune_client::hidden::Listed;
use tribune_client::kv::path;

use crate::cli::client::{Client, Reply, RequestError};
use crate::cli::counted;
use crate::cli::kv::reach;
use crate::cli::target::Target;
use crate::cli::terminal::Terminal;

/// The keys with a prefix, just before their deletion.
pub(super) struct Tree {
    prefix: String,
    is_partial: bool,
    pub(super) keys: Vec<String>,
    /// The parts of the tree for which a history was found.
    histories: Vec<History>,
}

/// The history of all keys with a prefix.
struct History {
    prefix: String,
    /// An index at which they still existed.
    index: u64,
}

impl Tree {
    pub(super) fn read(
        client: &Client,
        prefix: &str,
        is_partial: bool,
    ) -> Result<Self, RequestError> {
        let reply = client.get(&path(prefix), &[("keys", "")])?;
        block_on(&client.runtime, client.api.refuse_hidden(&reply, Listed::Keys(prefix)))?;
        let keys: Vec<String> = if reply.status == 404 { Vec::new() } else { reply.json()? };
        let mut histories = Vec::new();
        // A rollback needs a history for its whole prefix. If that has none, the folders in it may have theirs.
        let folder = format!("{prefix}/");
        let widest = if keys.iter().all(|it| it.starts_with(&folder)) { &folder } else { prefix };
        let mut unknown = VecDeque::from_iter((!keys.is_empty()).then_some(widest));
        for _ in 0..HISTORY_REQUESTS_MAX {
            let Some(&next) = unknown.front() else { break };
            let query = [("recurse", ""), ("limit", "1")];
            match client
                .get(&format!("/v1/history/versions/{next}"), &query)
                .map(|it| (it.status, it.index))
            {
                Ok((200, Some(index))) => {
                    histories.push(History { prefix: next.to_owned(), index });
                }
                Ok((400, _)) => {
                    let names = children(&keys, next).into_iter();
                    unknown.extend(names.filter(|it| it.ends_with('/') && *it != next));
                }
                Ok(_) | Err(_) => break,
            }
            unknown.pop_front();
        }
        Ok(Self { prefix: prefix.to_owned(), is_partial, keys, histories })
    }

    /// Lists the keys, and says what their deletion would mean.
    pub(super) fn preview(&self, terminal: &mut Terminal<'_>) {
        for key in &self.keys {
            terminal.item(key);
        }
        self.summarise("Would delete", terminal);
        if !self.histories.is_empty() {
            let count = counted(self.restorable(), "key");
            terminal.note(format!("The history can restore {count}."));
        }
        self.note_unrestorable(terminal);
        if let Some(hint) = terminal.hints.for_result() {
            terminal.hint(hint);
        }
    }

    /// Says what the deletion has removed, and how to undo it.
    pub(super) fn report(mut self, client: &Client, target: &Target, terminal: &mut Terminal<'_>) {
        // Another client may have written a key between the reading and the deletion.
        if let Some(deleted) = self.deletion_index(client) {
            for history in &mut self.histories {
                history.index = history.index.max(deleted - 1);
            }
        }
        self.summarise("Deleted", terminal);
        for line in self.undo_lines(target) {
            terminal.note(line);
        }
        self.note_unrestorable(terminal);
    }

    /// The index at which a key with a history was first deleted after the reading.
    fn deletion_index(&self, client: &Client) -> Option<u64> {
        let History { prefix, index } = self.histories.last()?;
        let key = self.keys.iter().find(|it| it.starts_with(prefix))?;
        let reply = client.get(&format!("/v1/history/versions/{key}"), &[("limit", "10")]);
        let versions: Vec<Value> = reply.and_then(Reply::json).ok()?;
        let deletions = versions.iter().filter(|it| it["Deleted"] == true);
        deletions.filter_map(|it| it["Index"].as_u64()).filter(|it| index < it).min()
    }

    /// The commands that restore the keys, each after its explanation.
    pub(super) fn undo_lines(&self, target: &Target) -> Vec<String> {
        let flags = target.to_flags();
        let token = if target.token.is_some() { ", with your -token" } else { "" };
        let line = |History { prefix, index }: &History| {
            // Commands remove one leading slash, and take a leading dash for a flag.
            let slash = if prefix.is_empty() || prefix.starts_with(['/', '-']) { "/" } else { "" };
            let partial =
                if self.is_partial && !reach::is_folder(prefix) { " -partial" } else { "" };
            let prefix = format!("{slash}{prefix}");
            format!(
                "To undo this and all later changes there{token}: tribune kv rollback{flags} -recurse{partial} -to={index} {}",
                shell_word(&prefix)
            )
        };
        self.histories.iter().map(line).collect()
    }

    fn summarise(&self, verb: &str, terminal: &mut Terminal<'_>) {
        if self.keys.is_empty() {
            return terminal.note("No key has this prefix.");
        }
        let scope = if self.prefix.is_empty() { ": all of the datacenter" } else { "" };
        terminal.note(format!("{verb} {}{scope}.", counted(self.keys.len(), "key")));
    }

    fn restorable(&self) -> usize {
        self.keys
            .iter()
            .filter(|key| self.histories.iter().any(|it| key.starts_with(&it.prefix)))
            .count()
    }

    fn note_unrestorable(&self, terminal: &mut Terminal<'_>) {
        let count = self.keys.len() - self.restorable();
        if count != 0 {
            terminal.note(format!("No history was found for {}.", counted(count, "key")));
        }
    }
}

/// The keys with this prefix, each cut after the next slash.
fn children<'a>(keys: &'a [String], prefix: &str) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    for key in keys {
        let Some(rest) = key.strip_prefix(prefix) else { continue };
        let len = rest.find('/').map_or(key.len(), |at| prefix.len() + at + 1);
        names.insert(&key[..len]);
    }
    names
}

/// Each request delays the deletion.
const HISTORY_REQUESTS_MAX: usize = 20;
