//! `tribune event`

use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};

use super::client::Client;
use super::pattern;
use super::target::Target;
use super::terminal::{Failure, Terminal, Usage};

/// Send a user event to all agents of a datacenter
#[derive(Args, Debug)]
pub(crate) struct Event {
    /// The name of the event.
    #[arg(long, default_value = "", value_name = "string", hide_default_value = true)]
    name: String,
    #[command(flatten)]
    recipients: Recipients,
    #[command(flatten)]
    target: Target,
    /// The data that the event carries.
    #[arg(value_name = "payload")]
    args: Vec<String>,
}

/// The flags that select the agents for an event.
#[derive(Args, Debug)]
pub(super) struct Recipients {
    /// Only for nodes whose name matches this regular expression.
    #[arg(long, default_value = "", value_name = "regexp", hide_default_value = true)]
    node: String,
    /// Only for nodes with a service whose name matches this regular expression.
    #[arg(long, default_value = "", value_name = "regexp", hide_default_value = true)]
    service: String,
    /// With -service: only if the service has a tag that matches this regular expression.
    #[arg(long, default_value = "", value_name = "regexp", hide_default_value = true)]
    tag: String,
}

#[derive(Debug, Deserialize)]
struct FiredEvent {
    #[serde(rename = "ID")]
    id: String,
}

impl Event {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.name.is_empty() {
            return Err(Failure::new("Event name must be specified").with_usage(Usage::Err));
        }
        let query = self.recipients.query()?;
        if 1 < self.args.len() {
            return Err(Failure::new("Too many command line arguments.").with_usage(Usage::Err));
        }
        let (client, _) = Client::reach(&self.target, terminal)?;
        let payload = self.args.first().cloned().unwrap_or_default();
        let fired = client.put(&format!("/v1/event/fire/{}", self.name), &query, payload);
        let fired: FiredEvent = fired
            .and_then(|it| it.json())
            .map_err(|error| format!("Error firing event: {error}"))?;
        terminal.line(format!("Event ID: {}", fired.id));
        if let Some(flag) =
            self.recipients.unmatched(&client).filter(|_| terminal.hints.for_result().is_none())
        {
            terminal.note(format!(
                "Warning: -{flag} matches nothing in the catalog, so no agent may take this event."
            ));
        }
        Ok(())
    }
}

impl Recipients {
    /// The flag whose expression matches no name in the catalog.
    fn unmatched(&self, client: &Client) -> Option<&'static str> {
        let lists = [
            ("node", &self.node, "nodes", "Node"),
            ("service", &self.service, "services", "ServiceName"),
        ];
        for (flag, pattern, list, field) in lists.into_iter().filter(|it| !it.1.is_empty()) {
            let filter = format!("{field} matches {}", json!(pattern));
            let found = client.get_for_hint(
                &format!("/v1/catalog/{list}"),
                &[("stale", ""), ("filter", &filter)],
            );
            if found
                .and_then(|it| it.json::<Value>().ok())
                .is_some_and(|it| it == json!([]) || it == json!({}))
            {
                return Some(flag);
            }
        }
        None
    }

    /// Checks the flags, and returns them as parameters.
    pub(super) fn query(&self) -> Result<Vec<(&str, &str)>, Failure> {
        let filters = [("node", &*self.node), ("service", &*self.service), ("tag", &*self.tag)];
        let filters: Vec<_> = filters.into_iter().filter(|it| !it.1.is_empty()).collect();
        for (name, text) in &filters {
            pattern::compile(text)
                .map_err(|error| format!("Failed to compile {name} filter regexp: {error}"))?;
        }
        if !self.tag.is_empty() && self.service.is_empty() {
            return Err(Failure::new("Cannot provide tag filter without service filter."));
        }
        Ok(filters)
    }
}
