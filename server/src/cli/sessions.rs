//! `tribune sessions` and `tribune locks`

use clap::Args;
use serde_json::Value;
use tribune_base::json::items;

use super::age;
use super::client::Reply;
use super::config::open;
use super::format::Format;
use super::target::Target;
use super::terminal::{Failure, Terminal};

/// List the sessions
#[derive(Args, Debug)]
pub(crate) struct Sessions {
    /// List only those of this node.
    #[arg(long, value_name = "name")]
    node: Option<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

/// List the locked keys, with their holders
#[derive(Args, Debug)]
pub(crate) struct Locks {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    /// List only the keys that start with this.
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    prefix: String,
}

impl Sessions {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let path = self
            .node
            .as_ref()
            .map_or_else(|| "/v1/session/list".to_owned(), |it| format!("/v1/session/node/{it}"));
        let reply = open(&self.target, terminal)?.get(&path, &[]).and_then(Reply::json::<Value>);
        let sessions = reply.map_err(|error| format!("Error listing the sessions: {error}"))?;
        self.format.print(terminal, sessions, |sessions, terminal| {
            let fields = ["ID", "Name", "Node", "TTL", "Behavior"];
            terminal.table(
                &fields,
                items(&sessions).iter().map(|it| fields.map(|name| cell(&it[name])).into()),
            );
        });
        Ok(())
    }
}

impl Locks {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let query = [("prefix", self.prefix.strip_prefix('/').unwrap_or(&self.prefix))];
        let reply = open(&self.target, terminal)?.get("/v1/session/locks", &query);
        let locks = reply.and_then(Reply::json::<Value>);
        let locks = locks.map_err(|error| format!("Error listing the locks: {error}"))?;
        let row = |it: &Value| {
            let held = it["Since"].as_str().and_then(age).unwrap_or_else(|| "-".to_owned());
            let mut row = Vec::from(
                ["Key", "Name", "Node", "Session", "FencingToken"].map(|name| cell(&it[name])),
            );
            row.insert(3, held);
            row
        };
        self.format.print(terminal, locks, |locks, terminal| {
            let titles = ["Key", "Holder", "Node", "Held for", "Session", "Fencing token"];
            terminal.table(&titles, items(&locks).iter().map(row));
        });
        Ok(())
    }
}

fn cell(value: &Value) -> String {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    if value.is_null() || text.is_empty() { "-".to_owned() } else { text }
}
