//! `tribune kv consumers`, and the table of consumers that `tribune services show` has too.

use clap::Args;
use tribune_api::traffic::{ConsumerRow, Consumers};

use super::client::Reply;
use super::config::open;
use super::format::Format;
use super::table;
use super::target::Target;
use super::terminal::{Failure, Terminal};

/// List who reads the keys with a prefix, at all agents
#[derive(Args, Debug)]
pub(crate) struct KvConsumers {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    /// A folder, such as config/shop/.
    #[arg(value_name = "PREFIX")]
    args: Vec<String>,
}

impl KvConsumers {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let [prefix] = &self.args[..] else {
            return Err(Failure::new("Name one prefix, such as config/shop/, after the flags"));
        };
        let prefix = prefix.strip_prefix('/').unwrap_or(prefix);
        let path = format!("/v1/operator/consumers/kv/{prefix}");
        let failed = |error| format!("Error listing the consumers: {error}");
        let reply = open(&self.target, terminal)?.get(&path, &[("pretty", "")]);
        let reply = reply.and_then(Reply::ok).map_err(failed)?;
        if self.format.is_json() {
            terminal.line(String::from_utf8_lossy(&reply.body).trim_end());
        } else {
            print(&reply.json().map_err(failed)?, terminal);
        }
        Ok(())
    }
}

pub(super) fn print(found: &Consumers, terminal: &mut Terminal<'_>) {
    let row = |it: &ConsumerRow| {
        let program = Some(&*it.identity.program).filter(|it| !it.is_empty()).unwrap_or("-");
        vec![
            it.caller(),
            program.to_owned(),
            it.identity.by(),
            it.nodes_text(),
            it.reads_text(),
            it.rate_text(),
            it.last_text(),
        ]
    };
    if !found.consumers.is_empty() {
        let titles = ["Caller", "Program", "By", "Nodes", "Reads", "Rate", "Last"];
        terminal.line(table::titled(&titles, found.consumers.iter().map(row)));
    }
    terminal.item(found.summary());
}
