//! `tribune force-leave`

use clap::Args;
use serde_json::{Value, json};

use super::client::Client;
use super::target::Target;
use super::terminal::{Failure, Terminal, Usage};

/// Mark a failed member as left
#[derive(Args, Debug)]
pub(crate) struct ForceLeave {
    /// Remove the member from the list at once, instead of showing it as left.
    #[arg(long)]
    prune: bool,
    /// Search the WAN pool, where members are called `node.datacenter`.
    #[arg(long)]
    wan: bool,
    #[command(flatten)]
    target: Target,
    /// The name of the member.
    #[arg(value_name = "name")]
    args: Vec<String>,
}

impl ForceLeave {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let [name] = self.args.as_slice() else {
            let message = "A single node name must be specified to force leave.";
            return Err(Failure::new(message).with_usage(Usage::Err));
        };
        let client = Client::local(&self.target, terminal)?;
        let flags = [(self.prune, ("prune", "1")), (self.wan, ("wan", "1"))];
        let query: Vec<_> = flags.iter().filter(|it| it.0).map(|it| it.1).collect();
        let left = client.put(&format!("/v1/agent/force-leave/{name}"), &query, "");
        left.and_then(|it| it.ok()).map_err(|error| format!("Error force leaving: {error}"))?;
        if self.is_alive(&client, name) {
            terminal.note(format!(
                "Warning: {name:?} is listed as alive. If its agent runs, it stays a member."
            ));
            terminal.hint("Run `tribune leave` on its machine, or stop its agent first.");
        }
        Ok(())
    }

    fn is_alive(&self, client: &Client, name: &str) -> bool {
        let filter = format!("Name == {}", json!(name));
        let mut query = vec![("filter", &*filter)];
        query.extend(self.wan.then_some(("wan", "1")));
        let members = client.get_for_hint("/v1/agent/members", &query);
        let members: Vec<Value> = members.and_then(|it| it.json().ok()).unwrap_or_default();
        // It is listed as leaving until it has objected.
        members.iter().any(|it| it["Name"] == name && matches!(it["Status"].as_u64(), Some(1 | 2)))
    }
}
