//! Suggests the names of keys, services, nodes and datacenters, which it gets from the agent.

use std::collections::BTreeMap;
use std::env;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args as _, Command, FromArgMatches as _};
use hyper::Method;
use serde_json::Value;
use tokio::time::timeout;
use tribune_base::text::is_control_or_bidi;
use tribune_client::blocking::block_on;
use tribune_client::kv::path;

use crate::cli::client::{Client, Reply};
use crate::cli::flags;
use crate::cli::shim::{self, Line};
use crate::cli::target::Target;
use crate::cli::terminal::Terminal;

#[derive(Clone, Copy)]
enum Kind {
    Key,
    Service,
    /// The id of a service of the agent.
    Instance,
    Node,
    Datacenter,
    /// The name after `-report`.
    Application,
}

/// Returns the names that complete the last of `words`. A shell cannot show an error, so any failure gives none.
pub(super) fn suggest(root: &Command, words: &[String], terminal: &Terminal<'_>) -> Vec<String> {
    try_suggest(root, words, terminal).unwrap_or_default()
}

fn try_suggest(root: &Command, words: &[String], terminal: &Terminal<'_>) -> Option<Vec<String>> {
    let (last, mut before) = words.split_last()?;
    let (command, path, _) = shim::find_command(root, before);
    flags(command).find(|it| it.0 == "http-addr")?;
    let (mut flag, mut typed) = (None, last.as_str());
    if let Line::BadFlag { .. } = shim::translate(root, before) {
        // The flag lacks its value, which is the last word.
        let (name, earlier) = before.split_last()?;
        (flag, before) = (Some(name.as_str()), earlier);
    } else if last.starts_with('-') {
        let (name, value) = last.split_once('=')?;
        (flag, typed) = (Some(name), value);
    }
    let Line::Run(translated) = shim::translate(root, before) else { return None };
    let kind = match flag {
        Some(flag) => of_flag(&path.join(" "), flag.trim_start_matches('-')),
        None => of_argument(&path.join(" "), shim::positionals(&translated).len()),
    }?;
    // Commands ignore the leading slash of a key.
    let typed =
        if matches!(kind, Kind::Key) { typed.strip_prefix('/').unwrap_or(typed) } else { typed };
    let client = Client::new(&target(&translated)?, terminal).ok()?;
    let mut names = fetch(&client, kind, typed)?;
    names.retain(|it| it.starts_with(typed) && !it.contains(is_control_or_bidi));
    let start = &last[..last.len() - typed.len()];
    Some(names.iter().map(|it| format!("{start}{it}")).collect())
}

fn of_flag(command: &str, flag: &str) -> Option<Kind> {
    match (command, flag) {
        (_, "datacenter") => Some(Kind::Datacenter),
        ("maint", "service") | ("services deregister", "id") => Some(Kind::Instance),
        (_, "service" | "service-identity") => Some(Kind::Service),
        // That node does not exist yet.
        ("join-token create", _) => None,
        (_, "node" | "near") => Some(Kind::Node),
        ("kv apply" | "kv import" | "watch", "key" | "prefix") => Some(Kind::Key),
        _ => None,
    }
}

/// `position` counts from zero.
fn of_argument(command: &str, position: usize) -> Option<Kind> {
    match (command.split_once(' ').unwrap_or((command, "")), position) {
        (("kv", "apply" | "import" | "replication"), _) => None,
        (("kv" | "lock", _), 0) => Some(Kind::Key),
        (("services", "show"), 0) | (("intention", _), 0 | 1) => Some(Kind::Service),
        (("delivery", _), 0) => Some(Kind::Application),
        (("evict" | "force-leave", _), 0) | (("rtt", _), 0 | 1) => Some(Kind::Node),
        _ => None,
    }
}

/// The agent and the token that the words before have named. Any server may answer.
fn target(translated: &[String]) -> Option<Target> {
    let command = Target::augment_args(Command::new("").no_binary_name(true));
    let is_known =
        |word: &&String| flags(&command).any(|it| word.starts_with(&format!("--{}=", it.0)));
    let own = Vec::from_iter(
        translated.iter().take_while(|it| *it != "--").filter(is_known).map(|it| expanded(it)),
    );
    let target = Target::from_arg_matches(&command.try_get_matches_from(own).ok()?).ok()?;
    Some(Target { stale: true, ..target })
}

/// Replaces `~` or an exported variable at the start of a flag's value, as the shell will.
fn expanded(flag: &str) -> String {
    let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
    let (first, rest) = value.split_at(value.find('/').unwrap_or(value.len()));
    let variable = if first == "~" { Some("HOME") } else { first.strip_prefix('$') };
    match variable.and_then(|it| env::var(it).ok()) {
        Some(start) => format!("{name}={start}{rest}"),
        None => flag.to_owned(),
    }
}

fn fetch(client: &Client, kind: Kind, typed: &str) -> Option<Vec<String>> {
    let get = |path: &str, query: &[(&str, &str)]| -> Option<Reply> {
        let request = client.api.request(&Method::GET, path, query, Bytes::new());
        block_on(&client.runtime, async { timeout(WAIT_MAX, request).await }).ok()?.ok()
    };
    let keys_of =
        |path| Some(get(path, &[])?.json::<BTreeMap<String, Value>>().ok()?.into_keys().collect());
    match kind {
        Kind::Key => get(&path(typed), &[("keys", ""), ("separator", "/")])?.json().ok(),
        Kind::Service => keys_of("/v1/catalog/services"),
        Kind::Instance => keys_of("/v1/agent/services"),
        Kind::Node => {
            let nodes: Vec<Value> = get("/v1/catalog/nodes", &[])?.json().ok()?;
            Some(nodes.iter().filter_map(|it| Some(it["Node"].as_str()?.to_owned())).collect())
        }
        Kind::Application => {
            let folders = fetch(client, Kind::Key, "delivery/")?;
            Some(folders.iter().filter_map(|it| Some(it.split('/').nth(1)?.to_owned())).collect())
        }
        Kind::Datacenter => get("/v1/catalog/datacenters", &[])?.json().ok(),
    }
}

/// The shell is blocked meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(2);
