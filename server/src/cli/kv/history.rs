//! `tribune kv history`, `tribune kv diff` and `tribune kv rollback`

use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use serde::Deserialize;
use serde_json::Value;
use tribune_base::time::WallTime;
use tribune_base::{duration, json};
use tribune_client::blocking::block_on;
use tribune_client::hidden::{Hidden, Listed};

use super::change::Change;
use super::get::found;
use super::values::Values;
use super::{key, path, reach};
use crate::cli::client::{Client, Reply, RequestError};
use crate::cli::config::open;
use crate::cli::format::{Format, print_json};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// List the versions of a key with their authors, newest first
#[derive(Args, Debug)]
pub(crate) struct History {
    /// List at most this many versions.
    #[arg(long, value_name = "int")]
    limit: Option<u64>,
    #[command(flatten)]
    values: Values,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    keys: Keys,
}

/// Show how keys have changed since an index or a time
#[derive(Args, Debug)]
pub(crate) struct Diff {
    /// The earlier moment: an index, a time such as 2026-01-02T15:04:05Z, or an age such as 90m.
    #[arg(long, value_name = "moment")]
    from: Option<String>,
    /// The later moment. The default is now.
    #[arg(long, value_name = "moment")]
    to: Option<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    keys: Keys,
}

/// Give keys the values that they had at an index or a time
#[derive(Args, Debug)]
pub(crate) struct Rollback {
    /// An index, a time such as 2026-01-02T15:04:05Z, or an age such as 90m.
    #[arg(long, value_name = "moment")]
    to: Option<String>,
    /// Show what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// With -recurse: the prefix may end inside the name of a folder, so that `app` also takes `apple/`.
    #[arg(long, requires = "recurse")]
    partial: bool,
    #[command(flatten)]
    values: Values,
    #[command(flatten)]
    keys: Keys,
}

#[derive(Args, Debug)]
struct Keys {
    /// Include all keys that start with the given prefix.
    #[arg(long)]
    recurse: bool,
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "KEY_OR_PREFIX")]
    args: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    key: String,
    index: u64,
    time: Option<String>,
    author: Option<Author>,
    user: Option<String>,
    deleted: bool,
    value: Option<String>,
    session: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Author {
    #[serde(rename = "AccessorID")]
    accessor: Option<String>,
    address: Option<String>,
    agent: Option<String>,
}

impl History {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let limit = self.limit.map(|it| it.to_string());
        let reply = self.keys.request(terminal, "versions", &[("limit", limit)])?;
        let versions: Vec<Version> = reply.clone().json().map_err(failed)?;
        if versions.is_empty() {
            return Err(format!("Error! No versions exist at: {}", self.keys.name()?).into());
        }
        if self.format.is_json() {
            print_json(&reply.json::<Value>().map_err(failed)?, terminal);
        } else {
            let titles = ["Index", "Time", "Token", "Address", "Agent", "Key", "Value"];
            terminal.table(&titles, versions.into_iter().map(|it| it.row(&self.values)));
        }
        Ok(())
    }
}

impl Diff {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let from = self.from.as_deref().ok_or_else(|| Failure::new("Error! Missing -from flag"))?;
        let query = [("from", Some(moment(from))), ("to", self.to.as_deref().map(moment))];
        let (reply, differences) = self.keys.differences(terminal, &query)?;
        if self.format.is_json() {
            print_json(&reply.json::<Value>().map_err(failed)?, terminal);
            return Ok(());
        }
        for difference in differences {
            terminal.line(difference.unified());
        }
        Ok(())
    }
}

impl Rollback {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let to = self.to.as_deref().ok_or_else(|| Failure::new("Error! Missing -to flag"))?;
        let to = ("to", Some(moment(to)));
        if self.keys.recurse {
            reach::require_prefix(&self.keys.args)?;
        }
        let (reply, differences) = self.keys.differences(terminal, std::slice::from_ref(&to))?;
        let index = reply.index.unwrap_or_default();
        if differences.is_empty() {
            terminal.line("Nothing to roll back: the keys are as they were then");
            return Ok(());
        }
        self.check_reach(&differences, terminal)?;
        // With the condition, the rollback makes exactly the changes that are printed.
        let query =
            [to, ("cas", Some(index.to_string())), ("partial", self.partial.then(String::new))];
        if !self.dry_run
            && !self.keys.request(terminal, "rollback", &query)?.applied().map_err(failed)?
        {
            return Err(Failure::new("Error! The keys have just changed. Nothing was rolled back"));
        }
        for difference in &differences {
            self.values.print(difference, terminal);
        }
        if !self.dry_run {
            terminal
                .line(format!("Success! Rolled back. To undo this, roll back with -to={index}"));
        }
        Ok(())
    }

    /// The servers check this too, but not in a dry run, and not those of earlier releases.
    fn check_reach(&self, differences: &[Change], terminal: &Terminal<'_>) -> Result<(), Failure> {
        let prefix = self.keys.name()?;
        if !self.keys.recurse || self.partial || reach::is_folder(prefix) {
            return Ok(());
        }
        let listed = open(&self.keys.target, terminal)?.get(&path(prefix), &[("keys", "")]);
        let current: Vec<String> = found(listed.map_err(failed)?)?;
        let keys = current.iter().chain(differences.iter().map(|it| &it.key));
        Ok(reach::check(prefix, keys.map(String::as_str))?)
    }
}

impl Keys {
    /// The answer, and the differences in it. Fails if there are none only because `-recurse` is missing.
    fn differences(
        &self,
        terminal: &Terminal<'_>,
        query: &[(&str, Option<String>)],
    ) -> Result<(Reply, Vec<Change>), Failure> {
        let (reply, name) = (self.request(terminal, "diff", query)?, self.name()?);
        if !self.recurse && reply.lists_nothing() {
            let client = Client::new(&self.target, terminal).map_err(|it| it.to_string())?;
            let is_key =
                !name.ends_with('/') && client.get(&path(name), &[]).map_err(failed)?.status == 200;
            let args = vec![format!("{}/", name.trim_end_matches('/'))];
            let folder = Self { recurse: true, target: self.target.clone(), args };
            if !is_key && folder.differences(terminal, query).is_ok_and(|it| !it.1.is_empty()) {
                return Err(format!(
                    "Error! {name} is a folder, and keys in it have changed. Add -recurse"
                )
                .into());
            }
        }
        Ok((reply.clone(), reply.json().map_err(failed)?))
    }

    fn name(&self) -> Result<&str, Failure> {
        match self.args.as_slice() {
            [] => Err(Failure::new("Error! Missing KEY argument")),
            [argument] => Ok(key(argument)),
            args => Err(format!("Too many arguments (expected 1, got {})", args.len()).into()),
        }
    }

    /// Sends a request to an endpoint under `/v1/history`, with the parameters that have a value.
    fn request(
        &self,
        terminal: &Terminal<'_>,
        endpoint: &str,
        query: &[(&str, Option<String>)],
    ) -> Result<Reply, Failure> {
        let path = format!("/v1/history/{endpoint}/{}", self.name()?);
        let client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        let query = query.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?)));
        let query: Vec<_> = query.chain(self.recurse.then_some(("recurse", ""))).collect();
        let is_write = endpoint == "rollback";
        let reply =
            if is_write { client.put(&path, &query, "") } else { client.get(&path, &query) };
        let reply = reply.map_err(failed)?;
        if self.recurse
            && reply.lists_nothing()
            && client.api.hidden_in(&reply) != Hidden::No
            && block_on(&client.runtime, client.api.is_forbidden(Listed::Keys(self.name()?)))
                .map_err(failed)?
        {
            return Err(Failure::new(
                "Error! Permission denied: the token lacks key:read on the prefix",
            ));
        }
        Ok(reply)
    }
}

impl Version {
    fn row(self, values: &Values) -> Vec<String> {
        let value = json::base64_decode(&self.value.unwrap_or_default()).unwrap_or_default();
        let value = match str::from_utf8(&value) {
            _ if self.deleted => "(deleted)".to_owned(),
            _ if values.hides(&self.key) => "(hidden)".to_owned(),
            Ok(text) if text.len() <= VALUE_LEN_MAX && !text.contains(char::is_control) => {
                text.to_owned()
            }
            Ok(_) | Err(_) => format!("({} bytes)", value.len()),
        };
        let lock = self.session.map(|it| format!(" (locked by {it})")).unwrap_or_default();
        let Author { accessor, address, agent } = self.author.unwrap_or_default();
        let accessor =
            accessor.into_iter().chain(self.user).reduce(|id, user| format!("{id} ({user})"));
        let optional =
            [self.time, accessor, address, agent].map(|it| it.unwrap_or_else(|| "-".to_owned()));
        [self.index.to_string()]
            .into_iter()
            .chain(optional)
            .chain([self.key, value + &lock])
            .collect()
    }
}

/// Converts an age to a time. The agent parses indexes and times.
pub(super) fn moment(text: &str) -> String {
    match duration::parse(text) {
        Ok(age) if text != "0" => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            format!("{:#}", WallTime(0) + now.saturating_sub(age))
        }
        Ok(_) | Err(_) => text.to_owned(),
    }
}

fn failed(error: RequestError) -> Failure {
    Failure::new(format!("Error! {error}"))
}

/// The list of versions shows only the length of longer values.
const VALUE_LEN_MAX: usize = 60;
