//! `tribune maint`

use std::collections::BTreeMap;

use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};
use tribune_state::catalog::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};

use super::client::{Client, Reply, RequestError};
use super::config::open;
use super::format::{Format, print_json};
use super::service::unknown_id;
use super::target::Target;
use super::terminal::{Failure, Terminal};
use crate::text::one_line;

/// Show and change maintenance mode of a node or one of its services
#[derive(Args, Debug)]
pub(crate) struct Maint {
    /// List all nodes and services of the datacenter that are in maintenance.
    #[arg(long)]
    all: bool,
    /// End maintenance mode.
    #[arg(long, conflicts_with = "format")]
    disable: bool,
    /// Start maintenance mode: DNS and health queries leave the node or service out.
    #[arg(long, conflicts_with = "format")]
    enable: bool,
    /// The name of the node. It may be in another -datacenter. [default: this agent's]
    #[arg(long, value_name = "name")]
    node: Option<String>,
    /// The reason, which other users see.
    #[arg(long, default_value = "", value_name = "string")]
    reason: String,
    /// The id of a service on that node. Without it, the whole node is meant.
    #[arg(long, default_value = "", value_name = "serviceID")]
    service: String,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "CheckID")]
    id: String,
    #[serde(default)]
    node: String,
    #[serde(default)]
    notes: String,
    #[serde(rename = "ServiceID", default)]
    service_id: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentInfo {
    config: AgentConfig,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentConfig {
    node_name: String,
}

impl Maint {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.enable && self.disable {
            return Err(Failure::new("Only one of -enable or -disable may be provided"));
        }
        if !self.enable && !self.reason.is_empty() {
            return Err(Failure::new("Reason may only be provided with -enable"));
        }
        if !self.enable && !self.disable && !self.service.is_empty() {
            return Err(Failure::new("Service requires either -enable or -disable"));
        }
        if self.all && (self.enable || self.disable || self.node.is_some()) {
            return Err(Failure::new(
                "-all only lists, and takes none of -enable, -disable and -node",
            ));
        }
        // A variable that is not set must not drain this agent's node.
        if self.node.as_deref() == Some("") {
            return Err(Failure::new("-node is empty"));
        }
        let client = if self.all || self.node.is_some() {
            open(&self.target, terminal)?
        } else {
            Client::local(&self.target, terminal)?
        };
        if self.enable || self.disable {
            self.switch(&client, terminal)
        } else if self.all || self.node.is_some() {
            self.list_from_catalog(&client, terminal)
        } else {
            list(&client, &self.format, terminal)
        }
    }

    fn switch(&self, client: &Client, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (mut query, verb, done): (Vec<_>, _, _) = if self.enable {
            (vec![("enable", "true"), ("reason", self.reason.as_str())], "enabling", "enabled")
        } else {
            (vec![("enable", "false")], "disabling", "disabled")
        };
        query.extend(self.node.as_deref().map(|it| ("agent", it)));
        let service = &self.service;
        let (path, what) = if service.is_empty() {
            ("/v1/agent/maintenance".to_owned(), "node")
        } else {
            (format!("/v1/agent/service/maintenance/{service}"), "service")
        };
        let reply = client.put(&path, &query, "").and_then(Reply::ok).map_err(|error| {
            let message = format!("Error {verb} {what} maintenance: {error}");
            if matches!(error, RequestError::Status { status: 404, .. }) {
                let hint = match &**service {
                    "" => "`tribune members` lists the agents. Maintenance needs one that runs."
                        .to_owned(),
                    id => unknown_id::hint(client, id, "service"),
                };
                client.api.hints().explain(&message, &hint);
            }
            message
        })?;
        terminal.line(if service.is_empty() {
            format!("Node maintenance is now {done}")
        } else {
            format!("Service maintenance is now {done} for {service:?}")
        });
        if reply.is_unchanged {
            terminal.note(format!("Warning: maintenance of this {what} was {done} already."));
            terminal.hint("`tribune maint -all` lists all that is in maintenance, and -node names another node.");
        }
        Ok(())
    }

    fn list_from_catalog(
        &self,
        client: &Client,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        let reply = match &self.node {
            Some(node) => client.get(&format!("/v1/health/node/{node}"), &[]),
            None => {
                client.get("/v1/health/state/critical", &[("filter", r#"CheckID matches "^_""#)])
            }
        };
        let mut checks: Vec<Check> = reply
            .and_then(Reply::json)
            .map_err(|error| format!("Error listing the checks: {error}"))?;
        if let Some(node) = self.node.as_ref().filter(|_| checks.is_empty()) {
            return Err(format!("Error: no agent has the name {node:?}").into());
        }
        checks.retain(|it| {
            it.id == NODE_MAINTENANCE || it.id.starts_with(SERVICE_MAINTENANCE_PREFIX)
        });
        if self.format.is_json() {
            print_json(&Vec::from_iter(checks.iter().map(|it| it.entry(&it.node))), terminal);
            return Ok(());
        }
        let row = |it: Check| {
            let service = if it.service_id.is_empty() { "(all)".to_owned() } else { it.service_id };
            vec![it.node, service, it.notes]
        };
        terminal.table(&["Node", "Service", "Reason"], checks.into_iter().map(row));
        Ok(())
    }
}

impl Check {
    fn entry(&self, node: &str) -> Value {
        json!({ "Node": node, "ServiceID": self.service_id, "Reason": self.notes })
    }
}

fn list(client: &Client, format: &Format, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
    let failed = |error| format!("Error querying Consul agent: {error}");
    let info: AgentInfo =
        client.get("/v1/agent/self", &[]).and_then(|it| it.json()).map_err(failed)?;
    let checks: BTreeMap<String, Check> =
        client.get("/v1/agent/checks", &[]).and_then(|it| it.json()).map_err(failed)?;
    let name = &info.config.node_name;
    let mut entries = Vec::new();
    for check in checks.values() {
        let reason = one_line(&check.notes);
        let text = if check.id == NODE_MAINTENANCE {
            format!("Node:\n  Name:   {name}\n  Reason: {reason}\n")
        } else if check.id.starts_with(SERVICE_MAINTENANCE_PREFIX) {
            format!("Service:\n  ID:     {}\n  Reason: {reason}\n", one_line(&check.service_id))
        } else {
            continue;
        };
        if format.is_json() {
            entries.push(check.entry(name));
        } else {
            terminal.line(text);
        }
    }
    if format.is_json() {
        print_json(&entries, terminal);
    }
    Ok(())
}
